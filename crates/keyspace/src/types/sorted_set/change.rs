//! Implements the sorted set write commands ZADD, ZINCRBY, ZREM, ZREMRANGEBYRANK, ZREMRANGEBYSCORE,
//! ZREMRANGEBYLEX and ZRANGESTORE, and also ZPOPMIN, ZPOPMAX, ZMPOP and their blocking variants.

use quorate_api::{Args, CommandId as Id, Kind, Reply};

use super::members::ZsetEditor;
use super::order::Direction;
use super::request::{ImpliedOptions, RangeKind, RangeRequest, Request};
use super::score;
use super::slice::{Member, MemberRange};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::patience::BlockTimeout;
use crate::context::stop::wrong_type;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::types::dictionary::CollectionView;
use crate::types::editing::CollectionEditor;
use crate::types::gathered::MemberBuffer;

/// The number of members as a reply.
pub(super) fn length(count: usize) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

/// The options of ZADD.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "as many words as ZADD knows")]
struct AddOptions {
    only_new: bool,
    only_old: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    increments: bool,
}

/// What happened to a member.
enum AddOutcome {
    /// The member was added.
    New,
    /// The member's score was changed.
    Changed,
    /// The member already had this score.
    Same,
    /// An option has forbidden the change.
    Refused,
}

impl AddOptions {
    /// Parses the options; also returns the argument with the first score.
    fn parse(args: Args<'_>, increments: bool) -> Result<(Self, usize), EarlyExit> {
        let mut options = Self { increments, ..Self::default() };
        let mut at = 2;
        for word in args.iter_from(at) {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            match () {
                () if is("NX") => options.only_new = true,
                () if is("XX") => options.only_old = true,
                () if is("GT") => options.only_greater = true,
                () if is("LT") => options.only_less = true,
                () if is("CH") => options.counts_changed = true,
                () if is("INCR") => options.increments = true,
                () => break,
            }
            at += 1;
        }
        let rest = args.len() - at;
        if rest == 0 || !rest.is_multiple_of(2) {
            return Err(Reply::syntax().into());
        }
        let Self { only_new, only_old, only_greater, only_less, increments, .. } = options;
        let wrong = if only_new && only_old {
            "XX and NX options at the same time are not compatible"
        } else if (only_greater && only_less) || (only_new && (only_greater || only_less)) {
            "GT, LT, and/or NX options at the same time are not compatible"
        } else if increments && rest > 2 {
            "INCR option supports a single increment-element pair"
        } else {
            return Ok((options, at));
        };
        Err(Reply::err(wrong).into())
    }

    /// Adds a member, or changes its score; returns the resulting score.
    fn add(
        &self,
        on: &mut WriteContext<'_>,
        set: &mut ZsetEditor<'_>,
        member: &[u8],
        mut score: f64,
    ) -> Result<(AddOutcome, f64), EarlyExit> {
        let Some(old) = set.score(on, member)? else {
            if self.only_old {
                return Ok((AddOutcome::Refused, score));
            }
            set.put(on, member, None, score)?;
            return Ok((AddOutcome::New, score));
        };
        if self.only_new {
            return Ok((AddOutcome::Refused, old));
        }
        if self.increments {
            score += old;
            if score.is_nan() {
                return Err(Reply::err("resulting score is not a number (NaN)").into());
            }
        }
        if (self.only_less && score >= old) || (self.only_greater && score <= old) {
            return Ok((AddOutcome::Refused, old));
        }
        if score == old {
            return Ok((AddOutcome::Same, old));
        }
        set.put(on, member, Some(old), score)?;
        Ok((AddOutcome::Changed, score))
    }
}

/// ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...], ZINCRBY key increment
/// member.
pub(super) fn zadd(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let (options, at) = AddOptions::parse(args, id == Id::Zincrby)?;
    // All scores are checked before anything is changed. One score needs no allocation.
    let first = score::parse_or_error(args.at(at))?;
    let others = args.iter_from(at + 2).step_by(2).map(score::parse_or_error);
    let scores = std::iter::once(first).chain(others.collect::<Result<Vec<_>, _>>()?);
    let mut set = ZsetEditor::open(on, args.at(1))?;
    let (mut added, mut changed, mut last) = (0, 0, Reply::Nil);
    for (nth, (score, member)) in scores.zip(args.iter_from(at + 1).step_by(2)).enumerate() {
        set.all().expect(on, nth, args.iter_from(at + 1 + 2 * nth).step_by(2));
        let (what, score) = options.add(on, &mut set, member, score)?;
        last = if matches!(what, AddOutcome::Refused) { Reply::Nil } else { Reply::Double(score) };
        added += i64::from(matches!(what, AddOutcome::New));
        changed += i64::from(matches!(what, AddOutcome::Changed));
    }
    set.close_as(on, if options.increments { "zincr" } else { "zadd" })?;
    Ok(match options {
        AddOptions { increments: true, .. } => last,
        AddOptions { counts_changed: true, .. } => Reply::Int(added + changed),
        _ => Reply::Int(added),
    })
}

/// True if this ZADD or ZINCRBY is valid, and adds exactly one member to an empty set.
pub(crate) fn adds_one(id: Id, args: Args<'_>) -> bool {
    AddOptions::parse(args, id == Id::Zincrby).is_ok_and(|(options, at)| {
        !options.only_old && at + 2 == args.len() && score::parse(args.at(at)).is_some()
    })
}

/// For a valid ZADD or ZINCRBY, returns the index of the first score, and whether the command adds
/// the scores to the members' current scores.
pub(crate) fn first_score(id: Id, args: Args<'_>) -> Option<(usize, bool)> {
    AddOptions::parse(args, id == Id::Zincrby).ok().map(|(options, at)| (at, options.increments))
}

/// ZREM key member [member ...].
pub(super) fn zrem(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut set = ZsetEditor::open(on, args.at(1))?;
    let mut removed = 0;
    for member in args.iter_from(2) {
        if let Some(score) = set.score(on, member)? {
            set.remove(on, member, score)?;
            removed += 1;
        }
    }
    set.close_as(on, "zrem")?;
    Ok(Reply::Int(removed))
}

/// The range in the arguments of a ZREMRANGEBY* command.
pub(super) fn range(by: RangeKind, args: Args<'_>) -> Result<RangeRequest<'_>, EarlyExit> {
    RangeRequest::parse(by, args.at(2), args.at(3))
}

/// ZREMRANGEBYRANK key start stop, ZREMRANGEBYSCORE and ZREMRANGEBYLEX key min max.
pub(super) fn zremrange(on: &mut WriteContext<'_>, by: RangeKind, args: Args<'_>) -> CommandResult {
    let wanted = range(by, args)?;
    let mut set = ZsetEditor::open(on, args.at(1))?;
    let slice = wanted.slice(&set.view(on), Direction::Up)?;
    let removed = set.remove_range(on, slice)?;
    let event = match by {
        RangeKind::Rank => "zremrangebyrank",
        RangeKind::Score => "zremrangebyscore",
        RangeKind::Name => "zremrangebylex",
    };
    set.close_as(on, event)?;
    Ok(Reply::Int(removed.cast_signed()))
}

/// Members with their scores, as a list of pairs, which is flat in RESP2.
pub(super) fn pairs(members: Vec<Member>) -> Reply {
    let pair = |(member, score): Member| (Reply::Bulk(member.into()), Reply::Double(score));
    Reply::Map(members.into_iter().map(pair).collect())
}

fn pop(
    on: &mut WriteContext<'_>,
    mut set: ZsetEditor<'_>,
    direction: Direction,
    count: u64,
) -> Result<Vec<Member>, EarlyExit> {
    let popped = set.take(on, &MemberRange::from_end(direction, 0, count))?;
    set.close_as(on, if direction == Direction::Up { "zpopmin" } else { "zpopmax" })?;
    Ok(popped)
}

/// ZPOPMIN key [count], ZPOPMAX key [count].
pub(super) fn zpop(
    on: &mut WriteContext<'_>,
    direction: Direction,
    args: Args<'_>,
) -> CommandResult {
    if args.len() > 3 {
        return Err(Reply::syntax().into());
    }
    let count = match args.get(2) {
        None => None,
        Some(count) => {
            let wrong = || Reply::err("value is out of range, must be positive");
            let count = number::parse(count).and_then(|count| u64::try_from(count).ok());
            Some(count.ok_or_else(wrong)?)
        }
    };
    let set = ZsetEditor::open(on, args.at(1))?;
    let popped = pop(on, set, direction, count.unwrap_or(1))?;
    if count.is_some() {
        return Ok(pairs(popped));
    }
    // For a single member, the list is flat in RESP3, too.
    let flat = |(member, score): Member| [Reply::Bulk(member.into()), Reply::Double(score)];
    Ok(Reply::Array(popped.into_iter().flat_map(flat).collect()))
}

/// A number of at least 1, or the error `wrong`.
fn positive(text: &[u8], wrong: &'static str) -> Result<u64, EarlyExit> {
    let number = number::parse(text).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number > 0).ok_or_else(|| Reply::err(wrong).into())
}

/// BZPOPMIN, BZPOPMAX key [key ...] timeout.
pub(super) fn bzpop(
    on: &mut WriteContext<'_>,
    direction: Direction,
    args: Args<'_>,
) -> CommandResult {
    let keys = args.len() - 2;
    BlockTimeout::of_seconds(args.at(keys + 1))?;
    for key in args.iter_from(1).take(keys) {
        let set = ZsetEditor::open(on, key)?;
        if set.len() > 0 {
            let popped = pop(on, set, direction, 1)?;
            let flat = |(member, score): Member| [Reply::Bulk(member.into()), Reply::Double(score)];
            let of_key = std::iter::once(Reply::bulk(key));
            return Ok(Reply::Array(of_key.chain(popped.into_iter().flat_map(flat)).collect()));
        }
    }
    Ok(Reply::NilArray)
}

/// BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count].
pub(super) fn bzmpop(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let patience = BlockTimeout::of_seconds(args.at(1));
    // Errors in the other arguments are reported before an invalid timeout.
    if patience.is_err() {
        PopArgs::parse(2, args)?;
    }
    patience?;
    zmpop(on, 2, args)
}

/// The arguments of ZMPOP.
struct PopArgs {
    keys: usize,
    direction: Direction,
    count: u64,
}

impl PopArgs {
    /// Parses the arguments from `first` on, which is the number of keys.
    fn parse(first: usize, args: Args<'_>) -> Result<Self, EarlyExit> {
        let keys = positive(args.at(first), "numkeys should be greater than 0")?;
        let keys = usize::try_from(keys).unwrap_or(usize::MAX);
        let mut rest = args.iter_from(keys.saturating_add(first + 1));
        let direction = match rest.next() {
            Some(word) if word.eq_ignore_ascii_case(b"MIN") => Direction::Up,
            Some(word) if word.eq_ignore_ascii_case(b"MAX") => Direction::Down,
            _ => return Err(Reply::syntax().into()),
        };
        let count = match (rest.next(), rest.next(), rest.next()) {
            (None, ..) => 1,
            (Some(word), Some(count), None) if word.eq_ignore_ascii_case(b"COUNT") => {
                positive(count, "count should be greater than 0")?
            }
            _ => return Err(Reply::syntax().into()),
        };
        Ok(Self { keys, direction, count })
    }
}

/// ZMPOP numkeys key [key ...] <MIN | MAX> [COUNT count]; `first` is the index of numkeys.
pub(super) fn zmpop(on: &mut WriteContext<'_>, first: usize, args: Args<'_>) -> CommandResult {
    let PopArgs { keys, direction, count } = PopArgs::parse(first, args)?;
    for key in args.iter_from(first + 1).take(keys) {
        let set = ZsetEditor::open(on, key)?;
        if set.len() == 0 {
            continue;
        }
        let popped = pop(on, set, direction, count)?;
        let pair = |(member, score): Member| {
            Reply::Array(vec![Reply::Bulk(member.into()), Reply::Double(score)])
        };
        let popped = popped.into_iter().map(pair).collect();
        return Ok(Reply::Array(vec![Reply::bulk(key), Reply::Array(popped)]));
    }
    Ok(Reply::NilArray)
}

/// Replaces whatever is at `key` by `members`, the result of `id`, and returns their number.
pub(super) fn store(
    on: &mut WriteContext<'_>,
    id: Id,
    key: &[u8],
    mut members: MemberBuffer,
) -> CommandResult {
    let mut set = ZsetEditor::instead(on, key)?;
    set.fill(on, &mut members)?;
    set.close_result(on, id)?;
    Ok(length(members.len()))
}

/// The range in the arguments of ZRANGESTORE.
pub(super) fn source(args: Args<'_>) -> Result<Request<'_>, EarlyExit> {
    let preset = ImpliedOptions { at: 3, by: None, direction: None, may_have_scores: false };
    Request::parse(args, preset)
}

/// ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count].
pub(super) fn zrangestore(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let request = source(args)?;
    let place = on.place(args.at(2));
    let mut members = on.gather();
    match on.find(&place)? {
        None => {}
        Some(record) if record.kind() != Kind::Zset => return Err(wrong_type()),
        Some(record) => {
            let set = CollectionView::of(on.store.engine(), &record)?;
            request.slice(&set)?.visit(&set, &mut |member, score| members.push(member, score))?;
        }
    }
    store(on, Id::Zrangestore, args.at(1), members.whole()?)
}

/// Restores members into a sorted set. From argument `first` on, each member is followed by its
/// encoded score, as in KV.RESTORE.
pub(crate) fn restore(
    on: &mut WriteContext<'_>,
    collection: CollectionEditor<'_>,
    args: Args<'_>,
    first: usize,
) -> CommandResult {
    let (mut words, mut members) = (args.iter_from(first), Vec::new());
    while let (Some(member), Some(score)) = (words.next(), words.next()) {
        let score = score::decode(score).ok().filter(|score| !score.is_nan());
        members.push((member, score.ok_or_else(Reply::syntax)?));
    }
    let mut set = ZsetEditor::of(collection);
    for (member, score) in members {
        let old = set.score(on, member)?;
        set.put(on, member, old, score)?;
    }
    set.close(on)?;
    Ok(Reply::Ok)
}
