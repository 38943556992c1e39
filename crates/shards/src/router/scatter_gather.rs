//! Divides a command that spans several slots or shards into parts, and merges the parts' replies
//! into one reply.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::scope::{Scope, is_divided, several_slots};
use quorate_api::shards::ShardId;
use quorate_api::slot::slot;
use quorate_api::{Answer, Args, Call, CommandId as Id, Error, Reply};
use quorate_env::Rng;
use quorate_keyspace::{cursor_of_slot, slot_of_cursor};
use quorate_node::planted::{self, Planted};

use super::exchange::Response;
use super::group::Group;
use super::layout::Layout;
use super::listing::Listing;
use super::submission::{Kind, Part, PartScope, State};

/// How the replies from several groups are merged into one reply for the client.
enum Merge {
    /// All groups return the same reply, so the first reply is used.
    First,
    Sum,
    /// For `SCRIPT EXISTS`: the element-wise logical AND of arrays of 0 and 1.
    And,
    Concatenate,
    /// For `MGET`: the values are arranged in the order of the client's keys.
    Values,
    /// For `RANDOMKEY`: each shard returns its key count and one key. The stored random number
    /// selects a shard, weighted by key count.
    Random(u64),
    Scan,
    Page(Listing),
}

/// A command that is divided into several requests (parts), which access disjoint data.
pub(super) struct ScatterGather {
    /// Invariant: an in-flight part keeps its index, because responses are matched to parts by
    /// index.
    pub(super) parts: Vec<Part>,
    merge: Merge,
}

/// Groups the keys at the argument `positions` by the layout's slot ranges, and returns one part
/// for each range that contains a key.
fn parts_by_range(
    layout: &Layout,
    args: Args<'_>,
    positions: impl Iterator<Item = usize>,
) -> Vec<Part> {
    let mut found = BTreeMap::<u16, (u16, u16, Vec<usize>)>::new();
    for at in positions {
        let slot = slot(args.at(at));
        let (first, last, positions) =
            found.entry(layout.range_at(slot).first).or_insert((slot, slot, Vec::new()));
        *first = slot.min(*first);
        *last = slot.max(*last);
        positions.push(at);
    }
    let part = |(first, last, positions)| {
        Part::new(
            layout.map.shard_of(first),
            PartScope::Keys(Scope::Slots { first, last }, positions),
        )
    };
    found.into_values().map(part).collect()
}

/// Routes a `SCAN` to the shard that owns the cursor's slot. Any other cursor goes to the owner of
/// the last slot, which rejects a malformed cursor and returns no keys for an out-of-range cursor.
fn part_for_scan(layout: &Layout, args: Args<'_>) -> Part {
    let range = layout.range_at(slot_of_cursor(args.at(1)).unwrap_or(u16::MAX));
    Part::new(range.shard, PartScope::One(Scope::Slots { first: range.first, last: range.last }))
}

/// Returns a whole-shard part for `shard`, and one for each shard that has been split off from
/// `shard` since the layout `before`.
fn parts_for_descendants(layout: &Rc<Layout>, before: &Layout, shard: ShardId) -> Vec<Part> {
    let descendants = layout.map.iter().filter(|(candidate, slots)| {
        let first = slots.ranges().first().map(|range| before.map.shard_of(*range.start()));
        *candidate == shard || (candidate.0 > before.map.count() && first == Some(shard))
    });
    descendants
        .map(|(descendant, _)| Part::new(descendant, PartScope::Whole(Rc::clone(layout))))
        .collect()
}

impl ScatterGather {
    /// Divides a command whose keys are in several slots. Returns an error reply if the command
    /// does not support keys in different slots, or if a key is too long.
    #[inline(never)]
    pub(super) fn by_keys(layout: &Layout, call: &Call<'_>) -> Result<Box<Self>, Reply> {
        let &Call { spec, args, .. } = call;
        if !is_divided(spec.id) {
            return Err(several_slots());
        }
        // Validate the key lengths first. Otherwise only the shard with the oversized key would
        // reject the command, and the other shards would still execute their parts.
        if args.iter_from(1).any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(Reply::err("key exceeds maximum allowed size (64 KiB)"));
        }
        let merge = if spec.id == Id::Mget { Merge::Values } else { Merge::Sum };
        Ok(Box::new(Self { parts: parts_by_range(layout, args, 1..args.len()), merge }))
    }

    /// Divides a command that concerns all shards, such as `DBSIZE` or `FLUSHALL`.
    #[inline(never)]
    pub(super) fn by_shards(layout: &Rc<Layout>, call: &Call<'_>, rng: &dyn Rng) -> Box<Self> {
        let whole = |(shard, _)| Part::new(shard, PartScope::Whole(Rc::clone(layout)));
        let all = || layout.map.iter().map(whole);
        let root = Part::new(ShardId::ROOT, PartScope::One(Scope::Root));
        let with_root = || [root].into_iter().chain(all());
        let (parts, merge) = match call.spec.id {
            Id::Dbsize => (all().collect(), Merge::Sum),
            Id::Keys => (all().collect(), Merge::Concatenate),
            Id::KvList => (all().collect(), Merge::Page(Listing::parse(call.args))),
            Id::Flushdb | Id::Flushall => (all().collect(), Merge::First),
            // These commands also go to the root group, which runs scripts without keys and stores
            // the state of an import.
            Id::ScriptLoad | Id::ScriptFlush | Id::ImportEnd => {
                (with_root().collect(), Merge::First)
            }
            Id::ScriptExists => (with_root().collect(), Merge::And),
            Id::Randomkey => (all().collect(), Merge::Random(rng.next_u64())),
            Id::Scan => (vec![part_for_scan(layout, call.args)], Merge::Scan),
            _ => unreachable!("{} needs all shards, and can't be divided", call.spec.name),
        };
        Box::new(Self { parts, merge })
    }

    /// Divides each held part again if it is no longer valid under `layout`. If the layout has lost
    /// a shard, whole-shard parts are left unchanged and eventually fail, because other parts may
    /// already have been answered without that shard's slots.
    pub(super) fn reroute(&mut self, layout: &Rc<Layout>, call: &Call<'_>) {
        let mut more = Vec::new();
        for part in self.parts.iter_mut().filter(|part| part.is_held() && !part.is_valid_in(layout))
        {
            let new = match &part.target {
                _ if !layout.has_shards() => continue,
                PartScope::Keys(_, positions) => {
                    parts_by_range(layout, call.args, positions.iter().copied())
                }
                PartScope::Whole(before) if before.map.count() > layout.map.count() => continue,
                PartScope::Whole(before) => parts_for_descendants(layout, before, part.shard),
                PartScope::One(_) | PartScope::Unscoped { .. } => {
                    vec![part_for_scan(layout, call.args)]
                }
            };
            let routes_version = part.routes_version;
            let forbids_stale_read = part.forbids_stale_read;
            let mut new =
                new.into_iter().map(|new| Part { routes_version, forbids_stale_read, ..new });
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
    pub(super) fn into_response(mut self, kind: Kind, root: &dyn Group) -> Response {
        let mut execution_time = Duration::ZERO;
        let mut answers = Vec::with_capacity(self.parts.len());
        for part in &mut self.parts {
            if let State::Answered(response) = std::mem::replace(&mut part.state, State::Held) {
                execution_time = execution_time.max(response.execution_time);
                answers.push(response.answer);
            }
        }
        let answer = match self.failure(kind, &answers) {
            Some(failure) => {
                root.free(Box::new(answers));
                failure
            }
            None => {
                let merged = self.merge.apply(answers.into_iter().flatten().collect(), &self.parts);
                merged.ok_or_else(|| {
                    Error::unknown("the shards returned replies that can't be merged")
                })
            }
        };
        Response { answer, execution_time, reservation: None }
    }

    /// Returns the error for the whole command if any part has failed. If some part of a write may
    /// have taken effect, the error reports an unknown outcome. Otherwise the error of the first
    /// failed part is returned.
    fn failure(&self, kind: Kind, answers: &[Answer]) -> Option<Answer> {
        let has_failed = |answer: &Answer| answer.as_ref().map_or(true, Reply::is_error);
        let (part, failed) =
            self.parts.iter().zip(answers).find(|(_, answer)| has_failed(answer))?;
        let may_have_effect =
            |answer: &Answer| !has_failed(answer) || matches!(answer, Err(Error::Unknown { .. }));
        let has_no_effect = kind == Kind::Read || planted::is(Planted::PartIsNotApplied);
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

impl Merge {
    /// Merges the parts' replies into one reply. Returns `None` if a reply does not have the type
    /// that the command should return.
    fn apply(&self, mut replies: Vec<Reply>, parts: &[Part]) -> Option<Reply> {
        let lists =
            |replies: Vec<Reply>| replies.into_iter().map(into_array).collect::<Option<Vec<_>>>();
        Some(match self {
            Self::First => replies.into_iter().next()?,
            Self::Sum => Reply::Int(replies.iter().map(as_integer).sum::<Option<_>>()?),
            Self::And => {
                let lower = |(one, other)| if one == Reply::Int(0) { one } else { other };
                let both = |one: Vec<_>, other| one.into_iter().zip(other).map(lower).collect();
                Reply::Array(lists(replies)?.into_iter().reduce(both)?)
            }
            Self::Concatenate => Reply::Array(lists(replies)?.into_iter().flatten().collect()),
            Self::Values => values(lists(replies)?, parts)?,
            Self::Random(random) => random_key(&lists(replies)?, *random)?,
            Self::Scan => match parts.first()?.scope()? {
                Scope::Slots { last, .. } => clamp_scan_page(into_array(replies.pop()?)?, last)?,
                _ => return None,
            },
            Self::Page(listing) => listing.merge(lists(replies)?)?,
        })
    }
}

/// Merges the `MGET` replies of all parts into one array, in the order of the client's keys.
fn values(lists: Vec<Vec<Reply>>, parts: &[Part]) -> Option<Reply> {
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

/// Restricts a shard's `SCAN` page to the slot range that ends at `last`. If the shard has finished
/// that range, the returned cursor points to the next slot, which may belong to another shard.
fn clamp_scan_page(mut page: Vec<Reply>, last: u16) -> Option<Reply> {
    let [Reply::Bulk(cursor), Reply::Array(keys)] = page.as_mut_slice() else { return None };
    if &cursor[..] == b"0" || slot_of_cursor(cursor)? > last {
        *cursor = cursor_of_slot(last + 1).to_string().into();
        // Drop keys from later slot ranges of the same shard. The scan returns those keys when it
        // reaches their range.
        keys.retain(|key| !matches!(key, Reply::Bulk(key) if slot(key) > last));
    }
    Some(Reply::Array(page))
}
