//! Who listens to what in the whole cluster, and the searches in it. Every search counts its work
//! and can be given up, so that the loop can pass a long one on to a lane.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::channels::Inquiry;
use quorate_api::{Reply, Topic, TopicKind, glob};
use quorate_consensus::NodeId;

use super::table::{Row, Table};

/// Finding a topic in a table, besides comparing its name. A step is about a nanosecond.
pub(super) const LOOKUP_STEPS: usize = 256;
/// The steps for looking at a row.
const ROW_STEPS: usize = 64;
/// The steps for one unit of [`glob::Pattern::cost`].
const GLOB_STEPS: usize = 4;

/// Is called with the number of steps before they are done. Returning `None` aborts the search.
pub(super) type Spend<'a> = &'a mut dyn FnMut(usize) -> Option<()>;

/// The subscriptions of all members. Cloning takes time only in proportion to their number.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    pub(super) own: Table,
    pub(super) others: BTreeMap<NodeId, Table>,
    /// Members that can't be reached: their subscribers don't count.
    pub(super) absent: BTreeSet<NodeId>,
}

/// Who hears a message.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// This node's patterns that match, sorted.
    pub(super) patterns: Vec<Bytes>,
    /// Subscribers of all nodes.
    pub(super) count: usize,
}

pub(super) fn lookup_steps(name: &[u8]) -> usize {
    LOOKUP_STEPS + name.len()
}

fn matches(pattern: &glob::Pattern<'_>, name: &[u8], spend: Spend<'_>) -> Option<bool> {
    spend(pattern.cost(name).saturating_mul(GLOB_STEPS).saturating_add(ROW_STEPS))?;
    Some(pattern.matches(name))
}

/// Counts the subscribers in `table` that hear a message to `topic`, and calls `show` with each
/// matching pattern. Only patterns whose prefixes begin the channel's name are tried.
fn hearing(
    table: &Table,
    topic: &Topic,
    spend: Spend<'_>,
    mut show: impl FnMut(&Row),
) -> Option<usize> {
    if table.is_empty() {
        return Some(0);
    }
    spend(lookup_steps(&topic.name))?;
    let mut count = table.count(topic.kind, &topic.name);
    let mut rest = (topic.kind == TopicKind::Channel).then_some(&*topic.name);
    while let Some((name, prefix)) = rest.and_then(|name| Some((name, table.prefix_up_to(name)?))) {
        spend(2 * lookup_steps(name))?;
        let common = name.iter().zip(prefix).take_while(|(one, other)| one == other).count();
        if common < prefix.len() {
            // No pattern has a prefix of the name that is longer than the common part, so skip to
            // it.
            rest = name.get(..common);
            continue;
        }
        let rows = table.starting(TopicKind::Pattern, prefix);
        for row in rows.take_while(|row| row.prefix().len() == common) {
            if matches(&glob::Pattern::new(row.name()), &topic.name, spend)? {
                count += row.count;
                show(row);
            }
        }
        rest = common.checked_sub(1).and_then(|shorter| name.get(..shorter));
    }
    Some(count)
}

impl Directory {
    /// A copy with only this node's subscriptions.
    pub(super) fn only_own(&self) -> Self {
        Self { own: self.own.clone(), ..Self::default() }
    }

    fn present(&self) -> impl Iterator<Item = &Table> {
        self.others.iter().filter(|(node, _)| !self.absent.contains(node)).map(|(_, table)| table)
    }

    fn tables(&self) -> impl Iterator<Item = &Table> {
        std::iter::once(&self.own).chain(self.present())
    }

    pub(super) fn find(&self, topic: &Topic, spend: Spend<'_>) -> Option<Found> {
        let mut patterns = Vec::new();
        let mut count = hearing(&self.own, topic, spend, |row| patterns.push(row.name().clone()))?;
        patterns.sort_unstable();
        for table in self.present() {
            count += hearing(table, topic, spend, |_| {})?;
        }
        Some(Found { patterns, count })
    }

    pub(super) fn subscribers(&self, kind: TopicKind, name: &[u8]) -> usize {
        self.tables().map(|table| table.count(kind, name)).sum()
    }

    /// The names of all topics of a kind, or of those that match `pattern`.
    pub(super) fn topics(
        &self,
        kind: TopicKind,
        pattern: Option<&[u8]>,
        spend: Spend<'_>,
    ) -> Option<BTreeSet<Bytes>> {
        spend(pattern.map_or(0, <[u8]>::len))?;
        let start = pattern.filter(|_| kind != TopicKind::Pattern).map(glob::literal_prefix);
        let (pattern, mut names) = (pattern.map(glob::Pattern::new), BTreeSet::new());
        for row in self.tables().flat_map(|table| table.starting(kind, start.unwrap_or_default())) {
            if pattern.as_ref().map_or(Some(true), |pattern| matches(pattern, row.name(), spend))? {
                spend(lookup_steps(row.name()))?;
                names.insert(row.name().clone());
            }
        }
        Some(names)
    }

    pub(super) fn answer(&self, inquiry: &Inquiry, spend: Spend<'_>) -> Option<Reply> {
        Some(match inquiry {
            Inquiry::Receivers(topic) => number(self.find(topic, spend)?.count),
            Inquiry::Topics { kind, pattern } => {
                let names = self.topics(*kind, pattern.as_deref(), spend)?;
                Reply::Array(names.into_iter().map(Reply::Bulk).collect())
            }
            Inquiry::Patterns => number(self.topics(TopicKind::Pattern, None, spend)?.len()),
            Inquiry::Subscribers { kind, command } => {
                let mut rows = Vec::new();
                for name in command.as_args().iter_from(2) {
                    spend((1 + self.others.len()) * lookup_steps(name))?;
                    rows.extend([Reply::bulk(name), number(self.subscribers(*kind, name))]);
                }
                Reply::Array(rows)
            }
        })
    }
}

pub(super) fn number(count: usize) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}
