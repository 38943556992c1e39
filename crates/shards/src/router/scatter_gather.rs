//! Commands that go to several groups: how they are divided, and how their replies become one.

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

use super::exchange::Answered;
use super::group::Group;
use super::layout::Layout;
use super::listing::Listing;
use super::submission::{Kind, Part, PartScope, State};

/// How the replies of the parts become one.
enum Merge {
    /// The first one stands for all.
    Any,
    Sum,
    /// Lists of 0 and 1, of which the lowest counts at each position.
    Lowest,
    Concatenate,
    /// MGET.
    Values,
    /// RANDOMKEY: each part has the size and a key of its shard. This is a random number.
    Random(u64),
    Scan,
    Page(Listing),
}

/// A divided command. No two of its parts have common data.
pub(super) struct ScatterGather {
    /// Invariant: a part that is sent keeps its place.
    pub(super) parts: Vec<Part>,
    merge: Merge,
}

/// A part for each stretch that has some of the keys at `positions`.
fn by_stretch(
    layout: &Layout,
    args: Args<'_>,
    positions: impl Iterator<Item = usize>,
) -> Vec<Part> {
    let mut found = BTreeMap::<u16, (u16, u16, Vec<usize>)>::new();
    for at in positions {
        let slot = slot(args.at(at));
        let (first, last, positions) =
            found.entry(layout.range_at(slot).first).or_insert((slot, slot, Vec::new()));
        (*first, *last) = (slot.min(*first), slot.max(*last));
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

/// The last shard refuses what is no cursor, and finds nothing beyond the slots.
fn of_scan(layout: &Layout, args: Args<'_>) -> Part {
    let range = layout.range_at(slot_of_cursor(args.at(1)).unwrap_or(u16::MAX));
    Part::new(
        range.shard,
        PartScope::One(Scope::Slots { first: range.first, last: range.last }),
    )
}

/// A part for `shard`, and for each shard that has got slots of it since the layout `before`.
fn of_heirs(layout: &Rc<Layout>, before: &Layout, shard: ShardId) -> Vec<Part> {
    let heirs = layout.map.iter().filter(|(heir, slots)| {
        let first = slots.ranges().first().map(|range| before.map.shard_of(*range.start()));
        *heir == shard || (heir.0 > before.map.count() && first == Some(shard))
    });
    heirs.map(|(heir, _)| Part::new(heir, PartScope::Whole(Rc::clone(layout)))).collect()
}

impl ScatterGather {
    /// Divides a command whose keys are in several slots, or refuses it.
    #[inline(never)]
    pub(super) fn by_keys(layout: &Layout, call: &Call<'_>) -> Result<Box<Self>, Reply> {
        let &Call { spec, args, .. } = call;
        if !is_divided(spec.id) {
            return Err(several_slots());
        }
        // If only one shard refused the command, the others would still execute it.
        if args.iter_from(1).any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(Reply::err("key exceeds maximum allowed size (64 KiB)"));
        }
        let merge = if spec.id == Id::Mget { Merge::Values } else { Merge::Sum };
        Ok(Box::new(Self { parts: by_stretch(layout, args, 1..args.len()), merge }))
    }

    /// Divides a command that is about all shards.
    #[inline(never)]
    pub(super) fn by_shards(layout: &Rc<Layout>, call: &Call<'_>, rng: &dyn Rng) -> Box<Self> {
        let whole = |(shard, _)| Part::new(shard, PartScope::Whole(Rc::clone(layout)));
        let all = || layout.map.iter().map(whole);
        let root = Part::new(ShardId::ROOT, PartScope::One(Scope::Root));
        let with_root = || [root].into_iter().chain(all());
        let (parts, merge) = match call.spec.id {
            Id::Dbsize => (all().collect(), Merge::Sum),
            Id::Keys => (all().collect(), Merge::Concatenate),
            Id::KvList => (all().collect(), Merge::Page(Listing::of(call.args))),
            Id::Flushdb | Id::Flushall => (all().collect(), Merge::Any),
            // Scripts without keys run in the root, and it has the record of an import.
            Id::ScriptLoad | Id::ScriptFlush | Id::ImportEnd => (with_root().collect(), Merge::Any),
            Id::ScriptExists => (with_root().collect(), Merge::Lowest),
            Id::Randomkey => (all().collect(), Merge::Random(rng.next_u64())),
            Id::Scan => (vec![of_scan(layout, call.args)], Merge::Scan),
            _ => unreachable!("{} needs all shards, and can't be divided", call.spec.name),
        };
        Box::new(Self { parts, merge })
    }

    /// Divides the parts again that are held, and don't fit `layout`. Parts for a shard that is
    /// given up stay as they are, and fail: others may have been answered without its slots.
    pub(super) fn reroute(&mut self, layout: &Rc<Layout>, call: &Call<'_>) {
        let mut more = Vec::new();
        for part in self.parts.iter_mut().filter(|part| part.is_held() && !part.fits(layout)) {
            let new = match &part.target {
                _ if !layout.has_shards() => continue,
                PartScope::Keys(_, positions) => {
                    by_stretch(layout, call.args, positions.iter().copied())
                }
                PartScope::Whole(before) if before.map.count() > layout.map.count() => continue,
                PartScope::Whole(before) => of_heirs(layout, before, part.shard),
                PartScope::One(_) | PartScope::Unscoped { .. } => vec![of_scan(layout, call.args)],
            };
            let (routes_version, is_strict) = (part.routes_version, part.is_strict);
            let mut new = new.into_iter().map(|new| Part { routes_version, is_strict, ..new });
            new.next().into_iter().for_each(|first| *part = first);
            more.extend(new);
        }
        self.parts.append(&mut more);
    }

    /// The one answer, when all parts have theirs.
    #[inline(never)]
    pub(super) fn answer(mut self, kind: Kind, root: &dyn Group) -> Answered {
        let (mut took, mut answers) = (Duration::ZERO, Vec::with_capacity(self.parts.len()));
        for part in &mut self.parts {
            if let State::Answered(it) = std::mem::replace(&mut part.state, State::Held) {
                took = took.max(it.took);
                answers.push(it.answer);
            }
        }
        let answer = match self.failure(kind, &answers) {
            Some(failure) => {
                root.free(Box::new(answers));
                failure
            }
            None => {
                let merged = self.merge.of(answers.into_iter().flatten().collect(), &self.parts);
                merged
                    .ok_or_else(|| Error::unknown("the answers of the shards do not fit together"))
            }
        };
        Answered { answer, took, load: None }
    }

    /// The answer if a part has failed. Only a write of which no part took effect is not applied.
    fn failure(&self, kind: Kind, answers: &[Answer]) -> Option<Answer> {
        let has_failed = |answer: &Answer| answer.as_ref().map_or(true, Reply::is_error);
        let (part, failed) = self.parts.iter().zip(answers).find(|(_, it)| has_failed(it))?;
        let may_have_effect =
            |it: &Answer| !has_failed(it) || matches!(it, Err(Error::Unknown { .. }));
        let is_whole = kind == Kind::Read || planted::is(Planted::PartIsNotApplied);
        if is_whole || !answers.iter().any(may_have_effect) {
            return Some(failed.clone());
        }
        let why = match failed {
            Ok(Reply::Error(error)) => error.spelled().into_owned(),
            Ok(_) => unreachable!("it has failed"),
            Err(error) => error.to_string(),
        };
        let group = part.shard.name();
        Some(Err(Error::unknown(format!("it may have taken effect in part; in {group}: {why}"))))
    }
}

pub(super) fn list(reply: Reply) -> Option<Vec<Reply>> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

fn number(reply: &Reply) -> Option<i64> {
    if let Reply::Int(number) = reply { Some(*number) } else { None }
}

impl Merge {
    /// `None` if a reply has another shape than its command gives.
    fn of(&self, mut replies: Vec<Reply>, parts: &[Part]) -> Option<Reply> {
        let lists = |replies: Vec<Reply>| replies.into_iter().map(list).collect::<Option<Vec<_>>>();
        Some(match self {
            Self::Any => replies.into_iter().next()?,
            Self::Sum => Reply::Int(replies.iter().map(number).sum::<Option<_>>()?),
            Self::Lowest => {
                let lower = |(one, other)| if one == Reply::Int(0) { one } else { other };
                let both = |one: Vec<_>, other| one.into_iter().zip(other).map(lower).collect();
                Reply::Array(lists(replies)?.into_iter().reduce(both)?)
            }
            Self::Concatenate => Reply::Array(lists(replies)?.into_iter().flatten().collect()),
            Self::Values => values(lists(replies)?, parts)?,
            Self::Random(chance) => random_key(&lists(replies)?, *chance)?,
            Self::Scan => match parts.first()?.scope()? {
                Scope::Slots { last, .. } => scanned(list(replies.pop()?)?, last)?,
                _ => return None,
            },
            Self::Page(listing) => listing.merge(lists(replies)?)?,
        })
    }
}

/// The values of all parts, in the order of the client's keys.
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

/// The key of a shard that is chosen in proportion to its size.
fn random_key(replies: &[Vec<Reply>], chance: u64) -> Option<Reply> {
    let (mut total, mut ends) = (0, Vec::new());
    for reply in replies.iter().filter(|reply| reply.last() != Some(&Reply::Nil)) {
        let [size, key] = reply.as_slice() else { return None };
        total += number(size)?.unsigned_abs().max(1);
        ends.push((total, key));
    }
    let chosen = ends.into_iter().find(|(end, _)| chance % total < *end);
    Some(chosen.map_or(Reply::Nil, |(_, key)| key.clone()))
}

/// A page of SCAN from the shard that has the slots up to `last`. After these it leads on to the
/// next slot.
fn scanned(mut page: Vec<Reply>, last: u16) -> Option<Reply> {
    let [Reply::Bulk(cursor), Reply::Array(keys)] = page.as_mut_slice() else { return None };
    if &cursor[..] == b"0" || slot_of_cursor(cursor)? > last {
        *cursor = cursor_of_slot(last + 1).to_string().into();
        // The shard may have later slots, too. Their turn comes after those in between.
        keys.retain(|key| !matches!(key, Reply::Bulk(key) if slot(key) > last));
    }
    Some(Reply::Array(page))
}
