//! Divides a command that spans several slots or shards into parts, and merges the parts' replies
//! into one reply.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::command::Merge;
use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::reply::ReplyCause;
use quorate_api::scope::{BroadcastTargets, matched_start};
use quorate_api::shards::ShardId;
use quorate_api::{Answer, Call, Error, Reply, Transaction};
use quorate_env::Rng;
use quorate_node::planted::{self, PlantedBug};

use super::divide::{self, CommandStarts};
use super::exchange::Response;
use super::group_set::GroupSet;
use super::layout::Layout;
use super::listing::ListOptions;
use super::part::{PartScope, RequestPart, State};
use super::routes::Routes;
use super::saved_request::RequestBody;
use super::search::IndexLookup;
use super::submission::RequestKind;
use super::{scan, search};

/// Merges the replies to one request. Extends the command's [`Merge`] with the values that it
/// needs from the request.
pub(super) enum Merger {
    First,
    Sum,
    Union,
    And,
    /// The arrays are joined, and truncated to this many elements.
    Concatenate(usize),
    Values,
    /// Each shard returns its key count and one key. The stored random number selects a shard,
    /// weighted by key count.
    RandomKey(u64),
    Scan,
    Page(ListOptions),
    /// The reply of the shard that has the search index.
    Index(IndexLookup),
    Transaction(CommandStarts),
}

/// A command that is divided into several requests (parts), which access disjoint data.
pub(super) struct ScatterGather {
    /// Invariant: an in-flight part keeps its index, because responses are matched to parts by
    /// index.
    pub(super) parts: Vec<RequestPart>,
    merger: Merger,
}

/// Returns a whole-shard part for each shard that can have keys which `call` matches.
fn parts_for_matches(layout: &Rc<Layout>, call: &Call<'_>) -> Vec<RequestPart> {
    let namespaces = layout.map.namespaces().under(call.db, matched_start(call.spec, call.args));
    let shards = namespaces.into_iter().flat_map(|it| layout.map.shards_in(it, call.db));
    BTreeSet::from_iter(shards)
        .into_iter()
        .map(|shard| RequestPart::for_shard(layout, shard))
        .collect()
}

/// Returns a whole-shard part for `shard`, and one for each shard that has been split off from
/// `shard` since the layout `before`.
fn parts_for_descendants(layout: &Rc<Layout>, before: &Layout, shard: ShardId) -> Vec<RequestPart> {
    let descendants = layout.map.owners().iter().filter(|owner| {
        let is_new = owner.shard.0 > before.map.count();
        owner.shard == shard || (is_new && before.map.ancestor_of(owner) == shard)
    });
    descendants.map(|owner| RequestPart::for_shard(layout, owner.shard)).collect()
}

impl ScatterGather {
    /// [Divides](divide) a request by its keys. Returns an error reply if a key is too long.
    #[inline(never)]
    pub(super) fn by_keys(
        layout: &Rc<Layout>,
        work: &RequestBody,
        merger: Merger,
    ) -> Result<Box<Self>, Reply> {
        let keys = divide::keys_of(work);
        // Validate the key lengths first. Otherwise only the shard with the oversized key would
        // reject the command, and the other shards would still execute their parts.
        if keys.iter().any(|key| key.name.len() > KEY_BYTES_MAX) {
            return Err(ReplyCause::KeyTooLarge.reply());
        }
        Ok(Box::new(Self { parts: divide::parts(layout, &keys), merger }))
    }

    /// Creates a part for each of the `recipients` of a broadcast command, such as `DBSIZE`.
    #[inline(never)]
    pub(super) fn by_shards(
        layout: &Rc<Layout>,
        call: &Call<'_>,
        recipients: BroadcastTargets,
        merger: Merger,
    ) -> Box<Self> {
        let parts = match recipients {
            // A page needs only the shard at the cursor in each namespace.
            BroadcastTargets::Matching if matches!(merger, Merger::Scan) => {
                scan::parts(layout, call, None)
            }
            BroadcastTargets::Matching => parts_for_matches(layout, call),
            BroadcastTargets::AllShards => RequestPart::for_all_shards(layout),
            BroadcastTargets::AllGroups => [RequestPart::for_root()]
                .into_iter()
                .chain(RequestPart::for_all_shards(layout))
                .collect(),
        };
        Box::new(Self { parts, merger })
    }

    /// Creates the parts for a request that names a search index.
    pub(super) fn by_index(work: &RequestBody, routes: &Routes) -> Box<Self> {
        let (lookup, parts) = IndexLookup::begin(work, routes);
        Box::new(Self { parts, merger: Merger::Index(lookup) })
    }

    /// Creates new held parts if the responses so far show that other shards must be asked. Returns
    /// whether there are new parts.
    #[inline(never)]
    pub(super) fn widen(&mut self, routes: &Routes) -> bool {
        let Merger::Index(lookup) = &mut self.merger else { return false };
        lookup.note_early_owner(&self.parts, routes);
        lookup.widen(&mut self.parts, routes)
    }

    /// Divides each held part for `shards` again if it is no longer valid under `layout`. If the
    /// layout has lost a shard, whole-shard parts are left unchanged and eventually fail, because
    /// other parts may already have been answered without that shard's slots.
    pub(super) fn reroute(&mut self, layout: &Rc<Layout>, work: &RequestBody, shards: GroupSet) {
        let mut more = Vec::new();
        for part in self.parts.iter_mut().filter(|part| part.needs_reroute(layout, shards)) {
            let mut new = match &part.target {
                _ if !layout.has_shards() => continue,
                PartScope::Keys(_, positions) => {
                    let mut keys = divide::keys_of(work);
                    keys.retain(|key| positions.binary_search(&key.position).is_ok());
                    divide::parts(layout, &keys)
                }
                PartScope::Shard(before) if before.map.count() > layout.map.count() => continue,
                PartScope::Shard(before) => parts_for_descendants(layout, before, part.shard),
                PartScope::One(_) | PartScope::Unscoped => {
                    let RequestBody::Command(scan) = work else {
                        unreachable!("only SCAN has such parts")
                    };
                    scan::parts(layout, &scan.as_call(), Some(part))
                }
            };
            new.iter_mut().for_each(|new| new.inherit(part));
            let mut new = new.into_iter();
            if let Some(first) = new.next() {
                *part = first;
            }
            more.extend(new);
        }
        self.parts.append(&mut more);
    }

    /// Merges the responses of all parts into the response for the client. Every part must be
    /// complete.
    #[inline(never)]
    pub(super) fn into_response(mut self, kind: RequestKind, routes: &Routes) -> Response {
        let mut execution_time = Duration::ZERO;
        let mut answers = Vec::with_capacity(self.parts.len());
        for part in &mut self.parts {
            if let State::Answered(response) = std::mem::replace(&mut part.state, State::Held) {
                execution_time = execution_time.max(response.execution_time);
                answers.push(response.answer);
            }
        }
        if let Merger::Index(lookup) = self.merger {
            let answer = lookup.finish(kind, &self.parts, answers, routes);
            return Response { execution_time, ..answer.into() };
        }
        let answer = match self.failure(kind, &answers) {
            Some(failure) => {
                routes.root.free(Box::new(answers));
                failure
            }
            None => {
                let merged =
                    self.merger.apply(answers.into_iter().flatten().collect(), &self.parts);
                merged.ok_or_else(|| {
                    Error::unknown("the shards returned replies that can't be merged")
                })
            }
        };
        Response { execution_time, ..answer.into() }
    }

    /// Returns the error for the whole command if any part has failed. If some part of a write may
    /// have taken effect, the error reports an unknown outcome. Otherwise the error of the first
    /// failed part is returned.
    fn failure(&self, kind: RequestKind, answers: &[Answer]) -> Option<Answer> {
        let has_failed = |answer: &Answer| answer.as_ref().map_or(true, Reply::is_error);
        let (part, failed) =
            self.parts.iter().zip(answers).find(|(_, answer)| has_failed(answer))?;
        let may_have_effect =
            |answer: &Answer| !has_failed(answer) || matches!(answer, Err(Error::Unknown { .. }));
        let has_no_effect = kind == RequestKind::Read || planted::is(PlantedBug::PartIsNotApplied);
        if has_no_effect || !answers.iter().any(may_have_effect) {
            return Some(failed.clone());
        }
        let why = match failed {
            Ok(Reply::Error(error)) => error.spelled().into_owned(),
            Ok(_) => unreachable!("it has failed"),
            Err(error) => error.to_string(),
        };
        let group = part.shard.name();
        Some(Err(Error::unknown(format!(
            "the command may have been applied only in part, because it failed in {group}: {why}"
        ))))
    }
}

pub(super) fn into_array(reply: Reply) -> Option<Vec<Reply>> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

fn as_integer(reply: &Reply) -> Option<i64> {
    if let Reply::Int(number) = reply { Some(*number) } else { None }
}

impl Merger {
    pub(super) fn new(merge: Merge, call: &Call<'_>, rng: &dyn Rng) -> Self {
        match merge {
            Merge::First => Self::First,
            Merge::Sum => Self::Sum,
            Merge::Union => Self::Union,
            Merge::And => Self::And,
            Merge::Concatenate => Self::Concatenate(usize::MAX),
            Merge::Truncate => {
                // The shards reject an invalid count.
                let count = String::from_utf8_lossy(call.args.at(call.args.len() - 1)).parse();
                Self::Concatenate(count.unwrap_or(usize::MAX))
            }
            Merge::Values => Self::Values,
            Merge::RandomKey => Self::RandomKey(rng.next_u64()),
            Merge::Scan => Self::Scan,
            Merge::Page => Self::Page(ListOptions::parse(call.args)),
        }
    }

    pub(super) fn of_transaction(transaction: &Transaction) -> Self {
        Self::Transaction(CommandStarts::of(transaction))
    }

    /// Merges the parts' replies into one reply. Returns `None` if a reply does not have the type
    /// that the command should return.
    fn apply(&self, replies: Vec<Reply>, parts: &[RequestPart]) -> Option<Reply> {
        let lists =
            |replies: Vec<Reply>| replies.into_iter().map(into_array).collect::<Option<Vec<_>>>();
        Some(match self {
            Self::First => replies.into_iter().next()?,
            Self::Index(_) => unreachable!("the lookup merges failures, too"),
            Self::Union => search::union(replies)?,
            Self::Sum => Reply::Int(replies.iter().map(as_integer).sum::<Option<_>>()?),
            Self::And => {
                let lower = |(one, other)| if one == Reply::Int(0) { one } else { other };
                let both = |one: Vec<_>, other| one.into_iter().zip(other).map(lower).collect();
                Reply::Array(lists(replies)?.into_iter().reduce(both)?)
            }
            Self::Concatenate(most) => {
                Reply::Array(lists(replies)?.into_iter().flatten().take(*most).collect())
            }
            Self::Values => values(lists(replies)?, parts)?,
            Self::RandomKey(random) => random_key(&lists(replies)?, *random)?,
            Self::Scan => scan::merge(lists(replies)?, parts)?,
            Self::Transaction(starts) => starts.merge(lists(replies)?, parts)?,
            Self::Page(listing) => listing.merge(lists(replies)?)?,
        })
    }
}

/// Merges the `MGET` replies of all parts into one array, in the order of the client's keys.
fn values(lists: Vec<Vec<Reply>>, parts: &[RequestPart]) -> Option<Reply> {
    let mut all = vec![Reply::Nil; lists.iter().map(Vec::len).sum()];
    for (values, part) in lists.into_iter().zip(parts) {
        let PartScope::Keys(_, positions) = &part.target else { return None };
        let mut values = values.into_iter();
        for at in positions {
            *all.get_mut(at - 1)? = values.next()?;
        }
    }
    Some(Reply::Array(all))
}

/// Merges `RANDOMKEY` replies: selects a shard with a probability proportional to its key count,
/// and returns that shard's key.
fn random_key(replies: &[Vec<Reply>], random: u64) -> Option<Reply> {
    let mut total = 0;
    let mut ends = Vec::new();
    for reply in replies.iter().filter(|reply| reply.last() != Some(&Reply::Nil)) {
        let [size, key] = reply.as_slice() else { return None };
        total += as_integer(size)?.unsigned_abs().max(1);
        ends.push((total, key));
    }
    let chosen = ends.into_iter().find(|(end, _)| random % total < *end);
    Some(chosen.map_or(Reply::Nil, |(_, key)| key.clone()))
}
