//! Commands that go to several groups: how they are divided, and how their replies become one.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::scope::several_slots;
use quorate_api::shards::ShardId;
use quorate_api::slot::slot;
use quorate_api::{Answer, Call, CommandId as Id, Error, OwnedArgs, Reply, Spec, command};
use quorate_env::Rng;
use quorate_keyspace::{cursor_of_slot, slot_of_cursor};
use quorate_node::planted::{self, Planted};

use super::exchange::Answered;
use super::layout::{Layout, ROOT, Target};
use super::listing::Listing;
use super::sessions::Sessions;

/// One of the commands that take the place of a client's.
pub(super) struct Part {
    pub(super) target: Target,
    pub(super) spec: &'static Spec,
    /// `None`: those of the client.
    pub(super) args: Option<OwnedArgs>,
}

/// How the replies of the parts become one.
pub(super) enum Merge {
    /// The last one stands for all.
    Any,
    Sum,
    /// Lists of 0 and 1, of which the lowest counts at each position.
    Lowest,
    Concatenate,
    /// MGET: for each key, the part that has it.
    Values(Vec<usize>),
    /// RANDOMKEY: the parts are the size and a key of each shard. This is a random number.
    Random(u64),
    /// SCAN, in slots up to this one.
    Scan(u16),
    Page(Listing),
}

/// Divides a command whose keys are in several slots, or refuses it.
pub(super) fn by_keys(layout: &Layout, call: &Call<'_>) -> Result<(Vec<Part>, Merge), Reply> {
    let &Call { spec, args, .. } = call;
    if !quorate_api::scope::is_divided(spec.id) {
        return Err(several_slots());
    }
    // If only one shard refused the command, the others would still execute it.
    if args.iter_from(1).any(|key| key.len() > KEY_BYTES_MAX) {
        return Err(Reply::err("key exceeds maximum allowed size (64 KiB)"));
    }
    let (mut parts, mut places) = (Vec::new(), Vec::with_capacity(args.len()));
    let mut part_of = vec![None; layout.stretches.len()];
    for key in args.iter_from(1) {
        let at = layout.stretch_of(slot(key));
        let found = part_of.get_mut(at).zip(layout.stretches.get(at));
        let (place, stretch) = found.expect("a map has all slots");
        let place = *place.get_or_insert_with(|| {
            parts.push((stretch.target(), vec![args.at(0)]));
            parts.len() - 1
        });
        parts.get_mut(place).into_iter().for_each(|(_, words)| words.push(key));
        places.push(place);
    }
    let part = |(target, words)| Part { target, spec, args: Some(OwnedArgs::new(words)) };
    let merge = if spec.id == Id::Mget { Merge::Values(places) } else { Merge::Sum };
    Ok((parts.into_iter().map(part).collect(), merge))
}

/// Divides a command that is about all shards.
pub(super) fn by_shards(layout: &Layout, call: &Call<'_>, rng: &dyn Rng) -> (Vec<Part>, Merge) {
    let same = |target: &Target| Part { target: *target, spec: call.spec, args: None };
    let all = layout.shards.iter().map(same);
    let with_root = all.clone().chain([same(&ROOT)]);
    match call.spec.id {
        Id::Dbsize => (all.collect(), Merge::Sum),
        Id::Keys => (all.collect(), Merge::Concatenate),
        Id::KvList => (all.collect(), Merge::Page(Listing::of(call.args))),
        Id::Flushdb | Id::Flushall => (all.collect(), Merge::Any),
        // Scripts without keys run in the root, and it has the record of an import.
        Id::ScriptLoad | Id::ScriptFlush | Id::ImportEnd => (with_root.collect(), Merge::Any),
        Id::ScriptExists => (with_root.collect(), Merge::Lowest),
        Id::Randomkey => {
            let spec = command::spec(Id::Dbsize);
            let size = |target| Part { target, spec, args: Some(OwnedArgs::new([spec.name])) };
            (all.flat_map(|key| [size(key.target), key]).collect(), Merge::Random(rng.next_u64()))
        }
        Id::Scan => {
            // The last shard refuses what is no cursor, and finds nothing beyond the slots.
            let at = slot_of_cursor(call.args.at(1)).map(|slot| layout.stretch_of(slot));
            let stretch = at.and_then(|at| layout.stretches.get(at)).or(layout.stretches.last());
            let stretch = stretch.expect("a map has all slots");
            (vec![same(&stretch.target())], Merge::Scan(stretch.last))
        }
        _ => unreachable!("{} needs all shards, and can't be divided", call.spec.name),
    }
}

/// A divided command that waits for its answers.
pub(super) struct Gathering {
    asked: Vec<ShardId>,
    answers: Vec<Answered>,
    merge: Merge,
    is_write: bool,
}

impl Gathering {
    pub(super) fn new(parts: &[Part], merge: Merge, is_write: bool) -> Self {
        let asked = parts.iter().map(|part| part.target.0).collect();
        Self { asked, answers: Vec::with_capacity(parts.len()), merge, is_write }
    }

    pub(super) fn poll(&mut self, sessions: &mut Sessions, cx: &mut Context<'_>) -> Poll<Answered> {
        while let Some(shard) = self.asked.get(self.answers.len()) {
            self.answers.push(ready!(sessions.poll_answer(*shard, cx)));
        }
        let took = self.answers.iter().map(|it| it.took).max().unwrap_or(Duration::ZERO);
        let answers = Vec::from_iter(self.answers.drain(..).map(|it| it.answer));
        let answer = match self.failure(&answers) {
            Some(failure) => {
                sessions.shared.root.free(Box::new(answers));
                failure
            }
            None => {
                let merged = self.merge.of(answers.into_iter().flatten().collect());
                merged
                    .ok_or_else(|| Error::unknown("the answers of the shards do not fit together"))
            }
        };
        Poll::Ready(Answered { answer, took, load: None })
    }

    /// The answer if a part has failed. Only a write of which no part took effect is not applied.
    fn failure(&self, answers: &[Answer]) -> Option<Answer> {
        let has_failed = |answer: &Answer| answer.as_ref().map_or(true, Reply::is_error);
        let (shard, failed) = self.asked.iter().zip(answers).find(|(_, it)| has_failed(it))?;
        let may_have_effect =
            |it: &Answer| !has_failed(it) || matches!(it, Err(Error::Unknown { .. }));
        let is_whole = !self.is_write || planted::is(Planted::PartIsNotApplied);
        if is_whole || !answers.iter().any(may_have_effect) {
            return Some(failed.clone());
        }
        let why = match failed {
            Ok(Reply::Error(error)) => error.spelled().into_owned(),
            Ok(_) => unreachable!("it has failed"),
            Err(error) => error.to_string(),
        };
        let group = if *shard == ShardId::ROOT { "the root" } else { &format!("shard {shard}") };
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
    fn of(&self, mut replies: Vec<Reply>) -> Option<Reply> {
        let lists = |replies: Vec<Reply>| replies.into_iter().map(list).collect::<Option<Vec<_>>>();
        Some(match self {
            Self::Any => replies.pop()?,
            Self::Sum => Reply::Int(replies.iter().map(number).sum::<Option<_>>()?),
            Self::Lowest => {
                let lower = |(one, other)| if one == Reply::Int(0) { one } else { other };
                let both = |one: Vec<_>, other| one.into_iter().zip(other).map(lower).collect();
                Reply::Array(lists(replies)?.into_iter().reduce(both)?)
            }
            Self::Concatenate => Reply::Array(lists(replies)?.into_iter().flatten().collect()),
            Self::Values(places) => {
                let mut parts = Vec::from_iter(lists(replies)?.into_iter().map(Vec::into_iter));
                let values = places.iter().map(|place| parts.get_mut(*place)?.next());
                Reply::Array(values.collect::<Option<_>>()?)
            }
            Self::Random(chance) => random_key(&replies, *chance)?,
            Self::Scan(last) => scanned(list(replies.pop()?)?, *last)?,
            Self::Page(listing) => listing.merge(lists(replies)?)?,
        })
    }
}

/// The key of a shard that is chosen in proportion to its size.
fn random_key(replies: &[Reply], chance: u64) -> Option<Reply> {
    let (mut total, mut ends) = (0, Vec::new());
    for [size, key] in replies.as_chunks().0.iter().filter(|[_, key]| *key != Reply::Nil) {
        // The key may have been created after the size was read.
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
