//! The subscriber counts of the whole cluster, and the searches that `PUBLISH` and `PUBSUB` run on
//! them. Every search counts its work and can be aborted, so that the event loop can move a long
//! search to a worker thread.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::channels::PubSubQuery;
use quorate_api::{Reply, Topic, TopicKind, glob};
use quorate_consensus::NodeId;

use super::table::{TopicCount, TopicTable};

/// The cost of looking up a topic in a table, excluding the name comparison. Costs are measured in
/// steps of about a nanosecond.
pub(super) const LOOKUP_STEPS: usize = 256;
/// The cost of examining one row of a subscription table, in steps of about a nanosecond.
const ROW_STEPS: usize = 64;
/// Converts [`glob::Pattern::cost`] to steps of about a nanosecond.
const GLOB_STEPS: usize = 4;

/// A callback that a search calls with the cost of its next operation, before performing it.
/// Returning `None` aborts the search.
pub(super) type CostCallback<'a> = &'a mut dyn FnMut(usize) -> Option<()>;

/// The per-topic subscriber counts of all members. The cost of a clone depends only on the number
/// of members, not on the number of topics.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicDirectory {
    pub(super) own: TopicTable,
    pub(super) others: BTreeMap<NodeId, TopicTable>,
    /// Unreachable members. Their subscribers are excluded from all counts.
    pub(super) unreachable: BTreeSet<NodeId>,
}

/// The result of searching for the subscribers of a published message.
#[derive(Debug, Default)]
pub(super) struct SubscriberMatches {
    /// The patterns that have subscribers on this node and match the message's channel, sorted.
    pub(super) patterns: Vec<Bytes>,
    /// The number of matching subscriptions on all nodes that were searched.
    pub(super) count: usize,
}

pub(super) fn lookup_steps(name: &[u8]) -> usize {
    LOOKUP_STEPS + name.len()
}

fn matches(pattern: &glob::Pattern<'_>, name: &[u8], spend: CostCallback<'_>) -> Option<bool> {
    spend(pattern.cost(name).saturating_mul(GLOB_STEPS).saturating_add(ROW_STEPS))?;
    Some(pattern.matches(name))
}

/// Counts the subscriptions in `table` that match a message published to `topic`, and calls
/// `on_match` for each matching pattern. A pattern is only tested if the channel name starts with
/// the pattern's literal prefix.
fn count_receivers(
    table: &TopicTable,
    topic: &Topic,
    spend: CostCallback<'_>,
    mut on_match: impl FnMut(&TopicCount),
) -> Option<usize> {
    if table.is_empty() {
        return Some(0);
    }
    spend(lookup_steps(&topic.name))?;
    let mut count = table.count(topic.kind, &topic.name);
    let mut rest = (topic.kind == TopicKind::Channel).then_some(&*topic.name);
    while let Some(name) = rest
        && let Some(prefix) = table.prefix_up_to(name)
    {
        spend(2 * lookup_steps(name))?;
        let common = name.iter().zip(prefix).take_while(|(one, other)| one == other).count();
        if common < prefix.len() {
            // No remaining pattern can match with a literal prefix longer than the `common` bytes,
            // so continue the search with only those bytes of the channel name.
            rest = name.get(..common);
            continue;
        }
        let rows = table.with_prefix(TopicKind::Pattern, prefix);
        for row in rows.take_while(|row| row.prefix().len() == common) {
            if matches(&glob::Pattern::new(row.name()), &topic.name, spend)? {
                count += row.count;
                on_match(row);
            }
        }
        rest = common.checked_sub(1).and_then(|shorter| name.get(..shorter));
    }
    Some(count)
}

impl TopicDirectory {
    /// Returns a copy that contains only this node's subscriptions.
    pub(super) fn only_own(&self) -> Self {
        Self { own: self.own.clone(), others: BTreeMap::new(), unreachable: BTreeSet::new() }
    }

    fn reachable_tables(&self) -> impl Iterator<Item = &TopicTable> {
        self.others
            .iter()
            .filter(|(node, _)| !self.unreachable.contains(node))
            .map(|(_, table)| table)
    }

    fn tables(&self) -> impl Iterator<Item = &TopicTable> {
        std::iter::once(&self.own).chain(self.reachable_tables())
    }

    pub(super) fn find(&self, topic: &Topic, spend: CostCallback<'_>) -> Option<SubscriberMatches> {
        let mut patterns = Vec::new();
        let mut count =
            count_receivers(&self.own, topic, spend, |row| patterns.push(row.name().clone()))?;
        patterns.sort_unstable();
        for table in self.reachable_tables() {
            count += count_receivers(table, topic, spend, |_| {})?;
        }
        Some(SubscriberMatches { patterns, count })
    }

    pub(super) fn subscribers(&self, kind: TopicKind, name: &[u8]) -> usize {
        self.tables().map(|table| table.count(kind, name)).sum()
    }

    /// Returns the names of the subscribed topics of `kind`, filtered by `pattern` if one is given.
    pub(super) fn topics(
        &self,
        kind: TopicKind,
        pattern: Option<&[u8]>,
        spend: CostCallback<'_>,
    ) -> Option<BTreeSet<Bytes>> {
        spend(pattern.map_or(0, <[u8]>::len))?;
        let start =
            if kind == TopicKind::Pattern { None } else { pattern.map(glob::literal_prefix) };
        let pattern = pattern.map(glob::Pattern::new);
        let mut names = BTreeSet::new();
        for row in
            self.tables().flat_map(|table| table.with_prefix(kind, start.unwrap_or_default()))
        {
            let is_match = match &pattern {
                Some(pattern) => matches(pattern, row.name(), spend)?,
                None => true,
            };
            if is_match {
                spend(lookup_steps(row.name()))?;
                names.insert(row.name().clone());
            }
        }
        Some(names)
    }

    pub(super) fn answer(
        &self,
        pubsub_query: &PubSubQuery,
        spend: CostCallback<'_>,
    ) -> Option<Reply> {
        Some(match pubsub_query {
            PubSubQuery::Receivers(topic) => count_reply(self.find(topic, spend)?.count),
            PubSubQuery::Topics { kind, pattern } => {
                let names = self.topics(*kind, pattern.as_deref(), spend)?;
                Reply::Array(names.into_iter().map(Reply::Bulk).collect())
            }
            PubSubQuery::Patterns => {
                count_reply(self.topics(TopicKind::Pattern, None, spend)?.len())
            }
            PubSubQuery::Subscribers { kind, command } => {
                let mut rows = Vec::new();
                for name in command.as_args().iter_from(2) {
                    spend((1 + self.others.len()) * lookup_steps(name))?;
                    rows.extend([Reply::bulk(name), count_reply(self.subscribers(*kind, name))]);
                }
                Reply::Array(rows)
            }
        })
    }
}

pub(super) fn count_reply(count: usize) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}
