//! Determines which data a blocking command such as BLPOP is waiting for, and which writes can
//! supply that data.
//!
//! The keyspace itself never blocks. It returns nil immediately, as Redis does in MULTI and in
//! scripts, and the replica keeps the client waiting.

use quorate_api::command::{Family, Flags};
use quorate_api::{Args, CommandId as Id, ErrorCode, OwnedArgs, Reply, Spec, command};
use quorate_engine::EngineError;

use crate::context::awaited::{AwaitedType, BlockCondition};
use crate::context::budget::ReadBudget;
use crate::context::number;
use crate::context::patience::BlockTimeout;
use crate::context::reading::ReadContext;
use crate::keyspace::frozen::ReadSource;
use crate::keyspace::{Keyspace, ReadOutcome};
use crate::types::{sorted_set, stream};

/// Returns what this command waits for after it has replied nil, or `None` if the command does not
/// block.
pub fn blocked_on(spec: &Spec, args: Args<'_>) -> Option<BlockCondition> {
    if !spec.flags.has(Flags::BLOCKING) {
        return None;
    }
    let kind = match spec.family {
        Family::List => AwaitedType::Elements,
        Family::SortedSet => AwaitedType::Members,
        Family::Versioned => return None,
        _ => return stream::awaits(spec, args),
    };
    let last = args.len() - 1;
    let most = match spec.id {
        Id::Blmpop | Id::Bzmpop if args.at(last - 1).eq_ignore_ascii_case(b"COUNT") => {
            number::parse(args.at(last)).and_then(|count| u64::try_from(count).ok())
        }
        _ => None,
    };
    let patience = BlockTimeout::of_seconds(args.at(spec.timeout_position(args)?)).ok()?;
    Some(BlockCondition { patience, kind, most: most.unwrap_or(1) })
}

/// The positions of the keys for which a command waits.
pub fn awaited_keys(spec: &Spec, args: Args<'_>) -> impl Iterator<Item = usize> + use<> {
    // A move waits only for its source, which is the first key.
    spec.key_positions(args).take(if is_move(spec.id) { 1 } else { usize::MAX })
}

fn is_move(command: Id) -> bool {
    matches!(command, Id::Lmove | Id::Blmove | Id::Rpoplpush | Id::Brpoplpush)
}

/// True for a command that takes elements from a list, a set or a sorted set.
#[inline]
fn is_pop(command: Id) -> bool {
    is_move(command)
        || matches!(command, Id::Lpop | Id::Rpop | Id::Lmpop | Id::Blpop | Id::Brpop | Id::Blmpop)
        || matches!(command, Id::Zpopmin | Id::Zpopmax | Id::Zmpop | Id::Spop)
        || matches!(command, Id::Bzpopmin | Id::Bzpopmax | Id::Bzmpop)
}

/// What a command adds to one of its keys, if it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushEffect {
    /// The argument index of the key.
    pub at: usize,
    /// The maximum number of elements that are added.
    pub count: u64,
    family: Family,
}

impl PushEffect {
    /// True if the pushed elements are of the `kind` that a blocked command waits for.
    pub fn supplies(&self, kind: &AwaitedType) -> bool {
        self.family
            == match kind {
                AwaitedType::Elements => Family::List,
                AwaitedType::Members => Family::SortedSet,
                AwaitedType::Entries(_) | AwaitedType::EntriesOrIdle(..) => Family::Stream,
            }
    }
}

/// True for a write that may supply a blocked command: at one of the write's keys, or at any key if
/// the write names none.
#[inline]
pub fn may_supply(spec: &Spec) -> bool {
    use Family as F;
    // No wildcard, so that each new family must be classified. If one were missed, a later pop
    // would overtake the blocked clients that it supplies.
    match spec.family {
        F::List | F::SortedSet | F::Geo => spec.flags.has(Flags::DENYOOM | Flags::DRAINS),
        F::Stream => spec.flags.has(Flags::DENYOOM),
        F::Generic => spec.flags.has(Flags::DENYOOM | Flags::RENAMES),
        F::Internal => {
            matches!(spec.id, Id::KvRestore | Id::KvLoad | Id::KvUsed | Id::StagePublish)
        }
        F::String
        | F::Bitmap
        | F::Hyperloglog
        | F::Hash
        | F::Set
        | F::Versioned
        | F::Json
        | F::Search => false,
        F::Scripting | F::Transaction | F::PubSub | F::Connection | F::Server => false,
    }
}

/// True for the commands for which [`push_of`] can return a result.
fn may_push(command: Id) -> bool {
    is_move(command) || matches!(command, Id::Lpush | Id::Rpush | Id::Zadd | Id::Zincrby | Id::Xadd)
}

/// The elements that a command adds for blocked clients, if its arguments show that. For other
/// commands, such as RENAME, it is known only after they are applied.
pub fn push_of(spec: &Spec, args: Args<'_>) -> Option<PushEffect> {
    if !may_push(spec.id) || !spec.arity_fits(args.len()) {
        return None;
    }
    let (at, count) = match spec.id {
        Id::Lpush | Id::Rpush => (1, args.len() - 2),
        Id::Zadd => {
            let is_option = |arg: &&[u8]| {
                ["NX", "XX", "GT", "LT", "CH", "INCR"]
                    .iter()
                    .any(|it| arg.eq_ignore_ascii_case(it.as_bytes()))
            };
            if args.iter_from(2).take_while(is_option).any(|it| it.eq_ignore_ascii_case(b"XX")) {
                return None;
            }
            (1, args.iter_from(2).skip_while(is_option).count() / 2)
        }
        Id::Zincrby | Id::Xadd => (1, 1),
        _ => (2, 1),
    };
    Some(PushEffect { at, count: count as u64, family: spec.family })
}

/// True if a [push](push_of) to an empty key is certain to add all its elements, unless the key has
/// another type. A move is not certain, because its source may be empty, and other commands may be
/// refused for their arguments.
pub fn is_sure_push(spec: &Spec, args: Args<'_>) -> bool {
    match spec.id {
        _ if !spec.arity_fits(args.len()) => false,
        Id::Lpush | Id::Rpush => true,
        Id::Zadd | Id::Zincrby => sorted_set::adds_one(spec.id, args),
        Id::Xadd => stream::adds_one(args),
        _ => false,
    }
}

impl Keyspace {
    /// True if the command is a pop, and all its source keys are known to be missing.
    ///
    /// # Panics
    /// Within an entry.
    #[inline]
    pub fn pops_nothing(&self, db: u8, spec: &Spec, args: Args<'_>) -> bool {
        let are_missing = |on: &ReadContext<'_>| {
            for at in awaited_keys(spec, args) {
                if on.peek(args.at(at))?.is_some() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        is_pop(spec.id)
            && self.look_quietly(&ReadBudget::of_one(args.len()), db, are_missing).unwrap_or(false)
    }

    /// True if `reply` to a blocked command is WRONGTYPE, and none of its keys has an element for
    /// it. The command then keeps waiting, as in Redis.
    ///
    /// # Errors
    /// As [`Keyspace::look`].
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn is_wrong_type_without_supply(
        &self,
        reply: &Reply,
        (db, spec, args): (u8, &Spec, Args<'_>),
    ) -> Result<bool, EngineError> {
        if !matches!(reply, Reply::Error(error) if error.code == ErrorCode::WrongType) {
            return Ok(false);
        }
        let counts = match spec.family {
            Family::List => command::spec(Id::Llen),
            Family::SortedSet => command::spec(Id::Zcard),
            _ => return Ok(false),
        };
        for at in awaited_keys(spec, args) {
            let asks = OwnedArgs::new([counts.name.as_bytes(), args.at(at)]);
            if matches!(self.look(db, counts, asks.as_args())?, Reply::Int(1..)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the delivery time of the longest-idle pending entry of `group`.
    ///
    /// # Errors
    /// [`EngineError::Deferred`] if there are too many entries to examine, or they are only on the
    /// disk.
    ///
    /// # Panics
    /// Within an entry.
    pub fn first_delivery_ms(
        &self,
        db: u8,
        key: &[u8],
        group: &[u8],
    ) -> Result<Option<u64>, EngineError> {
        const RECORDS_MAX: usize = 1024;
        let first = |on: &ReadContext<'_>| stream::first_delivery_ms(on, key, group);
        self.look_quietly(&ReadBudget::of_one(RECORDS_MAX), db, first)
    }

    /// How many elements of this `kind` there are at `key`, up to `most`. Returns 1 if finding out
    /// would need the disk.
    ///
    /// # Panics
    /// Within an entry.
    pub fn supply(&self, db: u8, key: &[u8], kind: &AwaitedType, most: u64) -> u64 {
        supply(&self.state(&ReadBudget::least()), (db, key), kind, most)
    }

    /// False if a command that waits for this `kind` at `key` would certainly find nothing there.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn has_supply_within(&self, db: u8, key: &[u8], kind: &AwaitedType) -> bool {
        supply(&self.state_within(&ReadBudget::least()), (db, key), kind, 1) > 0
    }
}

fn supply(state: &ReadSource<'_>, (db, key): (u8, &[u8]), kind: &AwaitedType, most: u64) -> u64 {
    let counts = match kind {
        AwaitedType::Elements => command::spec(Id::Llen),
        AwaitedType::Members => command::spec(Id::Zcard),
        AwaitedType::Entries(group) | AwaitedType::EntriesOrIdle(group, _) => {
            let supply = |on: &ReadContext<'_>| stream::supply(on, key, group, most);
            return state.look(state.timestamp_ms, db, "", supply).unwrap_or(1);
        }
    };
    let args = OwnedArgs::new([counts.name.as_bytes(), key]);
    match state.read(state.timestamp_ms, db, counts, args.as_args(), |_| ()) {
        Ok(ReadOutcome::Reply(Reply::Int(count))) => {
            u64::try_from(count).unwrap_or_default().min(most)
        }
        // The key has another type, or is about to expire.
        Ok(_) => 0,
        Err(_) => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::TestKeyspace;

    #[test]
    fn a_timeout_may_have_a_fraction_and_zero_waits_forever() {
        let of = |text: &str| BlockTimeout::of_seconds(text.as_bytes()).ok();
        assert_eq!(of("0"), Some(BlockTimeout::Forever));
        assert_eq!(of("0.0"), Some(BlockTimeout::Forever));
        assert_eq!(of("0.25"), Some(BlockTimeout::For(Duration::from_millis(250))));
        assert_eq!(of("1e3"), Some(BlockTimeout::For(Duration::from_secs(1000))));
        for wrong in ["", "x", "1 ", "nan", "-1", "-0.1", "inf", "1e30", "9999999999999999"] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn timeout_awaited_type_and_count_are_parsed_from_a_blocking_command() {
        let of = |line: &str| {
            let call = quorate_api::OwnedCall::new(line.split(' ')).unwrap();
            blocked_on(call.spec, call.args.as_args())
        };
        let second = BlockTimeout::For(Duration::from_secs(1));
        let entries = |group: &str| AwaitedType::Entries(group.as_bytes().into());
        for (line, patience, kind, most) in [
            ("BLPOP a b 0", BlockTimeout::Forever, AwaitedType::Elements, 1),
            ("BLMOVE a b LEFT LEFT 1", second, AwaitedType::Elements, 1),
            ("BLMPOP 1 1 a LEFT", second, AwaitedType::Elements, 1),
            ("BLMPOP 0 1 a LEFT COUNT 7", BlockTimeout::Forever, AwaitedType::Elements, 7),
            ("BZMPOP 0 1 a MIN COUNT 7", BlockTimeout::Forever, AwaitedType::Members, 7),
            ("XREAD BLOCK 0 STREAMS a $", BlockTimeout::Forever, entries(""), u64::MAX),
            ("XREADGROUP GROUP g c COUNT 5 BLOCK 1000 STREAMS a >", second, entries("g"), 5),
        ] {
            assert_eq!(of(line), Some(BlockCondition { patience, kind, most }), "{line}");
        }
        for line in ["LPOP a", "BLPOP a x", "XREAD STREAMS a $", "XREAD BLOCK x STREAMS a $"] {
            assert_eq!(of(line), None, "{line}");
        }
    }

    /// Executes a blocking pop, and returns the command lines that undo the pop.
    fn pop(play: &mut TestKeyspace, line: &str) -> Vec<String> {
        let call = quorate_api::OwnedCall::new(line.split(' ')).unwrap();
        let pop =
            quorate_api::delivery::BlockingPop::of(0, call.spec, call.args.as_args()).unwrap();
        let popped = pop.popped(&play.run(line)).unwrap();
        let line_of = |call: quorate_api::OwnedCall| {
            Vec::from_iter(call.args.as_args().iter_from(0).map(String::from_utf8_lossy)).join(" ")
        };
        popped.return_commands().map(line_of).collect()
    }

    #[test]
    fn undoing_any_blocking_pop_restores_the_lists_and_sorted_sets() {
        let mut play = TestKeyspace::default();
        for number in 0..600 {
            play.run(&format!("RPUSH list {number}"));
            play.run(&format!("ZADD set {} {number}", f64::from(number) / 3.0));
        }
        play.run("RPUSH other 0 x 599");
        play.run("ZADD set -inf first inf last");
        let reads = ["LRANGE list 0 -1", "LRANGE other 0 -1", "ZRANGE set 0 -1 WITHSCORES"];
        let before = reads.map(|line| play.run(line));
        for line in [
            "BLPOP none list 0",
            "BRPOP list 0",
            "BLMPOP 0 2 none list left COUNT 3",
            "BLMPOP 0 1 list RIGHT COUNT 1000",
            "BLMOVE list other LEFT RIGHT 0",
            "BLMOVE list list LEFT RIGHT 0",
            "BRPOPLPUSH list other 0",
            "BZPOPMIN none set 0",
            "BZPOPMAX set 0",
            "BZMPOP 0 1 set MAX COUNT 1000",
        ] {
            for inverse in pop(&mut play, line) {
                play.run(&inverse);
            }
            assert_eq!(reads.map(|line| play.run(line)), before, "{line}");
        }
    }

    #[test]
    fn undoing_xreadgroup_makes_entries_undelivered_unless_they_were_used_since() {
        for (option, meanwhile, new) in [
            ("", "XLEN s", 3),
            ("NOACK ", "XLEN s", 3),
            ("", "XREADGROUP GROUP g other STREAMS s >", 0),
            ("", "XREADGROUP GROUP g c COUNT 1 STREAMS s 0", 1),
            ("", "XCLAIM s g other 0 2-0 JUSTID", 1),
            ("", "XACK s g 1-0", 1),
        ] {
            let mut play = TestKeyspace::default();
            (1..=3).for_each(|n| drop(play.run(&format!("XADD s {n}-0 f v"))));
            play.run("XGROUP CREATE s g 0");
            let line = format!("XREADGROUP GROUP g c COUNT 2 BLOCK 0 {option}STREAMS s >");
            let inverse = pop(&mut play, &line).remove(0);
            play.run(meanwhile);
            play.run(&inverse);
            let supply = play.keyspace.supply(0, b"s", &AwaitedType::Entries((*b"g").into()), 9);
            assert_eq!(supply, new, "{line}, then {meanwhile}");
            let is_pending = play.run("XPENDING s g - + 9") != Reply::Array(Vec::new());
            assert_eq!(is_pending, new != 3, "{line}, then {meanwhile}");
        }
    }

    #[test]
    fn undoing_a_pop_neither_duplicates_an_element_nor_overrides_a_later_write() {
        for (line, meanwhile, read, expected) in [
            ("BRPOPLPUSH list other 0", "LPOP other", "LLEN list", Reply::Int(0)),
            ("BRPOPLPUSH list other 0", "SET list text", "LLEN other", Reply::Int(1)),
            ("BZPOPMIN set 0", "ZADD set 2 job", "ZSCORE set job", Reply::Double(2.0)),
        ] {
            let mut play = TestKeyspace::default();
            play.run("RPUSH list job");
            play.run("ZADD set 1 job");
            let inverse = pop(&mut play, line).remove(0);
            play.run(meanwhile);
            play.run(&inverse);
            assert_eq!(play.run(read), expected, "{line}, then {meanwhile}");
        }
    }

    #[test]
    fn a_stream_backlog_can_wake_many_blocked_group_consumers_at_once() {
        let mut play = TestKeyspace::default();
        play.run("XGROUP CREATE s g $ MKSTREAM");
        let supply = |play: &TestKeyspace, most| {
            play.keyspace.supply(0, b"s", &AwaitedType::Entries((*b"g").into()), most)
        };
        assert_eq!(supply(&play, 1000), 0);
        (1..=200).for_each(|n| drop(play.run(&format!("XADD s {n}-0 f v"))));
        assert_eq!(supply(&play, 5), 5);
        assert!((32..=200).contains(&supply(&play, 1000)));
    }
}
