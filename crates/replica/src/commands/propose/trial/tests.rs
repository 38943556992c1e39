//! Builds entries that contain scripts, and tests them by applying them on two replicas.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use quorate_api::{Call, Consistency, OwnedArgs, OwnedCall, Transaction, Watch, command};
use quorate_consensus::{CommittedEntry, EntryBody, Index, NodeId, Term};
use quorate_engine::MemoryEngine;
use quorate_script::sha1_hex;

use super::*;
use crate::commands::scripts::node::SharedScriptState;
use crate::state::machine::{ApplyOutput, StateMachine as State};

fn killed() -> Reply {
    crate::commands::scripts::code::reply_to(quorate_script::StopReason::Killed).unwrap()
}

fn no_script() -> Reply {
    Reply::error(ErrorCode::NoScript, "No matching script. Please use EVAL.")
}

/// A clock that never advances, so that no script is stopped for taking too long.
struct FrozenClock;

impl Clock for FrozenClock {
    fn now(&self) -> Mono {
        Mono(Duration::ZERO)
    }
    fn boottime(&self) -> Mono {
        self.now()
    }
    fn wall_ms(&self) -> u64 {
        0
    }
    fn sleep_until(&self, _: Mono) -> quorate_env::clock::Sleep {
        Box::pin(std::future::pending())
    }
}

/// A clock that advances by 10 ms whenever a trial reports the end of a script.
#[derive(Default)]
struct ScriptClock {
    has_ended_script: AtomicBool,
    ms: AtomicU64,
}

impl Clock for ScriptClock {
    fn now(&self) -> Mono {
        if self.has_ended_script.swap(false, Ordering::Relaxed) {
            self.ms.fetch_add(10, Ordering::Relaxed);
        }
        Mono(Duration::from_millis(self.ms.load(Ordering::Relaxed)))
    }
    fn wall_ms(&self) -> u64 {
        0
    }
    fn sleep_until(&self, at: Mono) -> quorate_env::clock::Sleep {
        FrozenClock.sleep_until(at)
    }
}

/// A leader's and a follower's state machines, and the leader's Lua VM.
struct TrialFixture {
    leader: State,
    follower: State,
    lua: Interpreter,
    timestamp_ms: u64,
    messages: Vec<Message>,
    kept: Option<usize>,
    format: u64,
    /// How many scripts have run.
    runs: u64,
    is_given_up: AtomicBool,
    lane_clock: Option<ScriptClock>,
    space: GrowthAllowance,
    large: Option<LargeTrialLimits>,
    known: Option<free_space::EntryGrowthBounds>,
}

impl Default for TrialFixture {
    fn default() -> Self {
        let state = || State::open(Box::new(MemoryEngine::new())).unwrap();
        let lua = Interpreter::new(Limits::default());
        Self {
            leader: state(),
            follower: state(),
            lua,
            timestamp_ms: 1_700_000_000_000,
            messages: Vec::new(),
            kept: None,
            format: 2,
            runs: 0,
            lane_clock: None,
            is_given_up: AtomicBool::new(false),
            space: GrowthAllowance {
                evictable: 0,
                evictable_max: 0,
                below_limit: u64::MAX,
                below_ceiling: u64::MAX,
                for_versioned: 0,
                memory: u64::MAX,
                why: "full",
            },
            large: None,
            known: Some(free_space::EntryGrowthBounds::default()),
        }
    }
}

fn reply(told: ApplyOutput) -> Option<Reply> {
    match told {
        ApplyOutput::Answer(answer) => Some(answer.unwrap()),
        ApplyOutput::Batch(_) | ApplyOutput::Took(_) | ApplyOutput::Flushed(_) => None,
        ApplyOutput::Published(_) => None,
        ApplyOutput::Waits { .. } => panic!("nobody waits"),
        ApplyOutput::Everywhere(_) => panic!("nobody changes users"),
        ApplyOutput::View(_) => panic!("no read is placed"),
        ApplyOutput::Wrote(_) => panic!("nobody listens to changes"),
    }
}

fn call(words: &[&str]) -> OwnedCall {
    let args = OwnedArgs::new(words);
    let spec = command::lookup(words[0].as_bytes()).unwrap();
    let consistency = Consistency::Configured;
    OwnedCall { spec, db: 0, args, consistency, idempotency: None }
}

fn put(out: &mut Vec<u8>, words: &[&str]) {
    let OwnedCall { spec, db, args, consistency, .. } = call(words);
    let args = args.as_args();
    entry::put_command(out, &Call { spec, db, args, consistency, idempotency: None });
}

/// Every channel has three subscribers.
struct FixedSubscriberCounts;

impl crate::SubscriberCounts for FixedSubscriberCounts {
    fn frozen(&self) -> crate::PubSubQueryFn {
        Box::new(|_, _| Some(Reply::Int(3)))
    }
}

impl TrialFixture {
    /// Runs a trial execution of `parts`, applies any staged pieces, and returns the resulting log
    /// entry.
    fn make(&mut self, parts: &[u8], killed: &AtomicBool) -> Result<Vec<u8>, ApplyError> {
        self.make_on(None, parts, killed)
    }

    /// Like `make`, but runs the trial as on the event loop if `clock` is given.
    fn make_on(
        &mut self,
        clock: Option<&dyn Clock>,
        parts: &[u8],
        killed: &AtomicBool,
    ) -> Result<Vec<u8>, ApplyError> {
        let mut input = Vec::new();
        entry::put_header(&mut input);
        input.extend_from_slice(parts);
        self.timestamp_ms += 10;
        entry::seal(&mut input, self.timestamp_ms, 0x5eed);
        let unobserved = AtomicBool::new(false);
        let inputs = TrialContext {
            loop_since: clock.map(|clock| (clock, clock.now())),
            lane_since: self.lane_clock.as_ref().map(|clock| (clock as &dyn Clock, clock.now())),
            has_ended_script: self
                .lane_clock
                .as_ref()
                .map_or(&unobserved, |it| &it.has_ended_script),
            killed,
            is_given_up: &self.is_given_up,
            time_us: &Cell::new(self.timestamp_ms * 1000),
            space: self.space,
            large: self.large,
            is_large: false,
            known: self.known,
            clients: None,
            format: self.format,
            catalog: &self.leader.catalog().clone(),
            node: &ScriptNodeInfo::new(&FixedSubscriberCounts, SharedScriptState::default()),
        };
        let scripts = count(parts);
        let state = self.leader.keyspace_mut();
        let made = make_entry(state, &mut self.lua, &input.into(), scripts, &inputs)?;
        (self.messages, self.kept) = (made.messages, made.kept);
        self.runs += inputs.time_us.get() - self.timestamp_ms * 1000;
        made.pieces.into_iter().flatten().for_each(|piece| drop(self.apply(piece)));
        Ok(made.entry)
    }

    /// Applies an entry on both replicas.
    fn apply(&mut self, entry: Vec<u8>) -> Vec<Reply> {
        let index = Index(self.leader.keyspace().applied() + 1);
        let entry = CommittedEntry { index, term: Term(1), body: EntryBody::Normal(entry.into()) };
        let mut replies = [Vec::new(), Vec::new()];
        for (state, replies) in [&mut self.leader, &mut self.follower].into_iter().zip(&mut replies)
        {
            state.apply(&entry, &[], &mut |_, told| replies.extend(reply(told))).unwrap();
        }
        assert_eq!(self.leader.keyspace().digest(), self.follower.keyspace().digest());
        let [ours, theirs] = replies;
        assert_eq!(ours, theirs);
        ours
    }

    /// Builds and applies as many entries as `parts` needs, and returns the replies.
    fn play(&mut self, mut parts: &[u8]) -> Vec<Reply> {
        let mut replies = Vec::new();
        loop {
            let entry = self.make(parts, &AtomicBool::new(false)).unwrap();
            replies.extend(self.apply(entry));
            let Some(kept) = self.kept else { return replies };
            parts = parts
                .get(entry::requests(parts).take(kept).map(|it| it.0.len()).sum::<usize>()..)
                .unwrap();
        }
    }

    fn say(&mut self, words: &[&str]) -> Reply {
        let mut parts = Vec::new();
        put(&mut parts, words);
        self.play(&parts).remove(0)
    }
}

fn count(parts: &[u8]) -> usize {
    let mut parts = PartDecoder::bare(parts, Vec::new());
    std::iter::from_fn(|| parts.next().unwrap()).filter(Part::is_tried).count()
}

const SET_AND_GET: &str = "redis.call('SET', KEYS[1], ARGV[1]); return redis.call('GET', KEYS[1])";

#[test]
fn a_script_sees_earlier_writes_of_its_entry_and_later_commands_see_its_writes() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    put(&mut parts, &["SET", "a", "5"]);
    put(&mut parts, &["EVAL", "return redis.call('INCRBY', KEYS[1], ARGV[1])", "1", "a", "2"]);
    put(&mut parts, &["INCR", "a"]);
    put(&mut parts, &["EVAL", SET_AND_GET, "1", "b", "x"]);
    put(&mut parts, &["APPEND", "b", "y"]);
    let replies = play.play(&parts);
    let expected = [Reply::Ok, Reply::Int(7), Reply::Int(8), Reply::bulk(b"x"), Reply::Int(2)];
    assert_eq!(replies, expected);
}

#[test]
fn a_script_is_known_by_its_sha1_once_it_was_seen_or_loaded() {
    let mut play = TrialFixture::default();
    let sha = sha1_hex(SET_AND_GET.as_bytes());
    let sha = std::str::from_utf8(&sha).unwrap();
    let evalsha = ["EVALSHA", sha, "1", "k", "v"];
    assert_eq!(play.say(&evalsha), no_script());
    assert_eq!(play.say(&["EVAL", SET_AND_GET, "1", "k", "v"]), Reply::bulk(b"v"));
    assert_eq!(play.say(&evalsha), Reply::bulk(b"v"));
    assert_eq!(play.say(&["SCRIPT.FLUSH"]), Reply::Ok);
    assert_eq!(play.say(&evalsha), no_script());
    assert_eq!(play.say(&["SCRIPT.LOAD", SET_AND_GET]), Reply::bulk(sha.as_bytes()));
    assert_eq!(play.say(&evalsha), Reply::bulk(b"v"));
    let wrong = play.say(&["SCRIPT.LOAD", "return return"]);
    assert!(wrong.is_error(), "{wrong:?}");
}

#[test]
fn evalsha_after_script_flush_in_the_same_log_entry_gets_noscript() {
    let mut play = TrialFixture::default();
    let sha = sha1_hex(b"return 1");
    let evalsha = ["EVALSHA", std::str::from_utf8(&sha).unwrap(), "0"];
    let (eval, flush) = (["EVAL", "return 1", "0"], ["SCRIPT.FLUSH"]);
    let mut parts = Vec::new();
    for words in [&eval[..], &evalsha, &flush, &evalsha, &eval, &evalsha] {
        put(&mut parts, words);
    }
    let one = || Reply::Int(1);
    assert_eq!(play.play(&parts), [one(), one(), Reply::Ok, no_script(), one(), one()]);
}

#[test]
fn a_transaction_with_a_script_runs_only_if_its_watched_key_is_unchanged() {
    let mut play = TrialFixture::default();
    assert_eq!(play.say(&["SET", "seen", "1"]), Reply::Ok);
    let calls = || {
        vec![
            call(&["SET", "a", "1"]),
            call(&["EVAL", SET_AND_GET, "1", "b", "2"]),
            call(&["GET", "a"]),
        ]
    };
    let watch =
        |revision| Watch { db: 0, key: Bytes::from_static(b"seen"), revision, seen: 1 << 40 };
    for (revision, expected) in [
        (1 << 20, Reply::Array(vec![Reply::Ok, Reply::bulk(b"2"), Reply::bulk(b"1")])),
        (1, Reply::NilArray),
    ] {
        let watches = vec![watch(revision)];
        let mut parts = Vec::new();
        entry::put_transaction(
            &mut parts,
            &Transaction { watches, calls: calls(), idempotency: None },
        );
        assert_eq!(play.play(&parts), [expected]);
    }
}

#[test]
fn a_completed_script_publishes_its_messages_and_a_killed_script_does_not() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let publish = "return redis.call('PUBLISH', KEYS[1], ARGV[1])";
    put(&mut parts, &["EVAL", publish, "1", "news", "one"]);
    put(&mut parts, &["EVAL", "redis.call('PUBLISH', 'news', 'never') while true do end", "0"]);
    let entry = play.make(&parts, &AtomicBool::new(true)).unwrap();
    assert_eq!(play.apply(entry), [Reply::Int(3), killed()]);
    let payloads: Vec<_> = play.messages.iter().map(|message| &message.payload[..]).collect();
    assert_eq!(payloads, [b"one"]);
}

#[test]
fn a_script_repeated_with_the_same_idempotency_key_takes_effect_once() {
    let mut play = TrialFixture::default();
    let mut script = Vec::new();
    put(&mut script, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]);
    let mut parts = Vec::new();
    for _ in 0..2 {
        entry::put_once(&mut parts, b"me", 1, 7);
        parts.extend_from_slice(&script);
    }
    assert_eq!(play.play(&parts), [Reply::Int(1), Reply::Int(1)]);
    assert_eq!(play.play(&parts), [Reply::Int(1), Reply::Int(1)]);
    assert_eq!(play.say(&["GET", "n"]), Reply::bulk(b"1"));
}

#[test]
fn a_killed_script_changes_nothing_and_the_script_before_it_takes_effect() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    put(&mut parts, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]);
    put(&mut parts, &["EVAL", "redis.call('INCR', KEYS[1]); while true do end", "1", "n"]);
    put(&mut parts, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]);
    // The first script finishes before Lua checks the kill flag.
    let entry = play.make(&parts, &AtomicBool::new(true)).unwrap();
    assert_eq!((play.apply(entry), play.kept), (vec![Reply::Int(1), killed()], Some(2)));
    assert_eq!(play.say(&["GET", "n"]), Reply::bulk(b"1"));
}

#[test]
fn a_script_whose_writes_exceed_an_entry_is_refused_and_changes_nothing() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let large = "local v = string.rep('x', 1000000) \
                 for i = 1, tonumber(ARGV[1]) do redis.call('SET', KEYS[1] .. i, v) end return 1";
    put(&mut parts, &["EVAL", large, "1", "a", "2"]);
    put(&mut parts, &["EVAL", large, "1", "b", "60"]);
    put(&mut parts, &["DBSIZE"]);
    let replies = play.play(&parts);
    assert_eq!(replies[0], Reply::Int(1));
    assert!(replies[1].is_error(), "{replies:?}");
    assert_eq!(replies[2], Reply::Int(2));
}

#[test]
fn the_entry_of_a_script_that_writes_thousands_of_keys_is_marked_as_slow_to_apply() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let many = "for i = 1, 5000 do redis.call('SET', 'k' .. i, i) end return 'done'";
    put(&mut parts, &["EVAL", many, "0"]);
    let entry = play.make(&parts, &AtomicBool::new(false)).unwrap();
    assert!(entry::is_long(&entry));
    assert_eq!(play.apply(entry), [Reply::bulk(b"done")]);
}

#[test]
fn a_script_that_copies_a_large_collection_is_deferred_to_a_worker_thread() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let fill = "for i = 1, 9000 do redis.call('RPUSH', KEYS[1], i) end return 'done'";
    put(&mut parts, &["EVAL", fill, "1", "l"]);
    assert_eq!(play.play(&parts), [Reply::bulk(b"done")]);

    parts.clear();
    put(&mut parts, &["EVAL", "return redis.call('COPY', KEYS[1], KEYS[2])", "2", "l", "copy"]);
    let killed = AtomicBool::new(false);
    let on_loop = play.make_on(Some(&FrozenClock), &parts, &killed);
    assert!(on_loop.as_ref().is_err_and(ApplyError::is_deferred), "{on_loop:?}");
    let entry = play.make(&parts, &killed).unwrap();
    assert_eq!(play.apply(entry), [Reply::Int(1)]);
}

#[test]
fn sort_runs_only_on_the_leader_and_its_stored_result_is_logged() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    for words in [
        &["RPUSH", "l", "1", "2", "3"][..],
        &["MSET", "w1", "5", "w3", "1", "v3", "three"],
        &["SORT", "l", "BY", "w*", "GET", "#", "GET", "v*", "STORE", "to"],
        &["SORT", "l", "DESC", "STORE", "l"],
        &["SORT", "nothing", "STORE", "w1"],
        &["SORT", "w3", "STORE", "to"],
        &["EVAL", "return redis.call('SORT', 'l', 'LIMIT', 0, 2, 'STORE', 'two')", "0"],
        &["EVAL", "return redis.call('SORT', 'l', 'BY', 'w*')", "0"],
    ] {
        put(&mut parts, words);
    }
    let entry = play.make(&parts, &AtomicBool::new(false)).unwrap();
    let mut commands = Vec::new();
    let (_, _, mut logged) = PartDecoder::of_entry(&entry, Vec::new()).unwrap();
    while let Some(part) = logged.next().unwrap() {
        assert!(!part.is_tried());
        if let Part::Tried { commands: written, .. } = part {
            commands.extend(written.iter().map(|command| command.spec.name));
        }
    }
    let restore = "KV.RESTORE";
    let expected = [restore, restore, "DEL", "SCRIPT.KEEP", restore, "SCRIPT.KEEP"];
    assert_eq!(commands, expected);
    let list = |words: &[&str]| {
        Reply::Array(words.iter().map(|word| Reply::bulk(word.as_bytes())).collect())
    };
    let counts = [3, 6, 3, 0].map(Reply::Int);
    let replies = play.apply(entry);
    assert_eq!(replies[0], counts[0]);
    assert_eq!(replies[2..5], counts[1..]);
    assert_eq!(replies[5], Reply::wrong_type());
    assert_eq!(replies[6], Reply::Int(2));
    assert_eq!(replies[7], list(&["1", "2", "3"]), "w1 is gone");
    assert_eq!(play.say(&["LRANGE", "to", "0", "-1"]), list(&["2", "", "3", "three", "1", ""]));
    assert_eq!(play.say(&["LRANGE", "l", "0", "-1"]), list(&["3", "2", "1"]));
    assert_eq!(play.say(&["LRANGE", "two", "0", "-1"]), list(&["1", "2"]));
}

#[test]
fn a_transaction_with_sort_sees_its_own_earlier_writes() {
    let mut play = TrialFixture::default();
    let calls = [&["RPUSH", "l", "2", "1"][..], &["SORT", "l"], &["SORT_RO", "l", "DESC"]];
    let calls = calls.into_iter().map(call).collect();
    let mut parts = Vec::new();
    let block = Transaction { watches: Vec::new(), calls, idempotency: None };
    entry::put_transaction(&mut parts, &block);
    let list = |words: [&str; 2]| Reply::Array(words.map(|it| Reply::bulk(it.as_bytes())).into());
    let expected = vec![Reply::Int(2), list(["1", "2"]), list(["2", "1"])];
    assert_eq!(play.play(&parts), [Reply::Array(expected)]);
}

#[test]
fn sort_of_a_large_list_is_deferred_from_the_event_loop_to_a_worker_thread() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let fill = "for i = 1, 9000 do redis.call('RPUSH', KEYS[1], i) end return 'done'";
    put(&mut parts, &["EVAL", fill, "1", "l"]);
    assert_eq!(play.play(&parts), [Reply::bulk(b"done")]);
    parts.clear();
    put(&mut parts, &["SORT", "l", "DESC", "STORE", "to"]);
    let killed = AtomicBool::new(false);
    let on_loop = play.make_on(Some(&FrozenClock), &parts, &killed);
    assert!(on_loop.as_ref().is_err_and(ApplyError::is_deferred), "{on_loop:?}");
    let entry = play.make(&parts, &killed).unwrap();
    assert!(entry::is_long(&entry), "so long a list is not put together on any loop");
    assert_eq!(play.apply(entry), [Reply::Int(9000)]);
    assert_eq!(play.say(&["LINDEX", "to", "0"]), Reply::bulk(b"9000"));
}

#[test]
fn a_script_and_a_following_8_mib_set_both_succeed_in_one_batch() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    put(&mut parts, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]);
    put(&mut parts, &["SET", "large", &"v".repeat(8 << 20)]);
    assert_eq!(play.play(&parts), [Reply::Int(1), Reply::Ok]);
}

#[test]
fn abandoning_a_trial_run_stops_all_of_its_endless_scripts() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    put(&mut parts, &["EVAL", "while true do end", "0"]);
    put(&mut parts, &["EVAL", "while true do end", "0"]);
    play.is_given_up = AtomicBool::new(true);
    let made = play.make(&parts, &AtomicBool::new(false));
    assert!(made.as_ref().is_err_and(ApplyError::is_deferred), "{made:?}");
}

#[test]
fn the_messages_of_a_script_have_the_same_size_limit_as_its_writes() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let publish = "local v = string.rep('x', 1000000)
        for _ = 1, tonumber(ARGV[1]) do redis.call('PUBLISH', 'c', v) end return 1";
    for (count, is_refused) in [("30", false), ("1000000000", true), ("30", false), ("1", false)] {
        put(&mut parts, &["EVAL", publish, "0", count]);
        let replies = play.play(&parts);
        assert_eq!(replies.last().unwrap().is_error(), is_refused, "{count}: {replies:?}");
    }
    assert_eq!(play.messages.len(), 1);
}

#[test]
fn a_script_that_reads_many_elements_or_keys_does_not_run_on_the_event_loop() {
    let mut play = TrialFixture::default();
    let mut parts = Vec::new();
    let fill = "for i = 1, 9000 do redis.call('RPUSH', KEYS[1], i) redis.call('SET', i, i) end";
    put(&mut parts, &["EVAL", fill, "1", "l"]);
    play.play(&parts);
    for (read, is_short) in [
        ("'LRANGE', 'l', 0, 99", true),
        ("'LRANGE', 'l', 0, -1", false),
        ("'KEYS', '*'", false),
        ("'SCAN', 0, 'COUNT', 9000", false),
    ] {
        parts.clear();
        put(&mut parts, &["EVAL", &format!("return #redis.call({read})"), "0"]);
        let killed = AtomicBool::new(false);
        let on_loop = play.make_on(Some(&FrozenClock), &parts, &killed);
        assert_eq!(on_loop.is_ok(), is_short, "{read}");
        assert!(play.make(&parts, &killed).is_ok(), "{read}");
    }
}

#[test]
fn scripts_whose_replies_together_exceed_an_entry_all_take_effect_once() {
    let mut play = TrialFixture::default();
    let large = "redis.call('INCR', KEYS[1]) return string.rep('x', 20 * 1024 * 1024)";
    let mut parts = Vec::new();
    (0..3).for_each(|_| put(&mut parts, &["EVAL", large, "1", "n"]));
    let replies = play.play(&parts);
    assert!(replies.len() == 3 && !replies.iter().any(Reply::is_error));
    assert_eq!(play.say(&["GET", "n"]), Reply::bulk(b"3"));
}

/// Runs a forwarded batch of scripts that write `sizes` kilobytes each, with 100 kilobytes free for
/// each entry. Returns the replies and the number of script runs.
fn forwarded(format: u64, sizes: &[u32]) -> (Vec<String>, u64) {
    let mut play = TrialFixture { format, known: None, ..TrialFixture::default() };
    (play.space.below_limit, play.space.below_ceiling) = (100_000, 100_000);
    let script = "return redis.call('SET', ARGV[2], string.rep('v', ARGV[1] * 1000))";
    let mut replies = Vec::new();
    while replies.len() < sizes.len() {
        let mut parts = Vec::new();
        entry::put_origin(&mut parts, NodeId(2), 1, sizes.len() - replies.len());
        for (nth, size) in sizes.iter().enumerate().skip(replies.len()) {
            put(&mut parts, &["EVAL", script, "0", &size.to_string(), &nth.to_string()]);
        }
        let entry = play.make(&parts, &AtomicBool::new(false)).unwrap();
        replies.extend(play.apply(entry));
    }
    let word = |reply: &Reply| match reply {
        Reply::Error(error) => error.spelled().split(' ').next().unwrap().to_owned(),
        _ => "OK".to_owned(),
    };
    (replies.iter().map(word).collect(), play.runs)
}

#[test]
fn an_undelivered_popped_element_is_pushed_back_even_when_memory_is_full() {
    let mut play = TrialFixture { format: 6, known: None, ..TrialFixture::default() };
    (play.space.below_limit, play.space.below_ceiling) = (0, 0);
    let args = OwnedArgs::new(["LIST.RETURN", "q", "LEFT", "job"]);
    let spec = command::spec(CommandId::ListReturn);
    let mut parts = Vec::new();
    entry::put_command(&mut parts, &OwnedCall { spec, args, ..call(&["PING"]) }.as_call());
    assert_eq!(play.play(&parts), [Reply::Int(1)]);
    assert!(play.say(&["RPUSH", "q", "other"]).is_error());
}

#[test]
fn only_a_script_too_large_by_itself_is_refused_and_no_script_runs_more_than_twice() {
    let (replies, runs) = forwarded(4, &[60, 60, 500, 500, 1, 500, 1]);
    assert_eq!(replies, ["OK", "OK", "OOM", "OOM", "OK", "OOM", "OK"]);
    // Three scripts ran twice, because they did not fit after another script in the same entry.
    assert_eq!(runs, 7 + 3);
}

#[test]
fn in_cluster_format_3_forwarded_scripts_after_an_oom_error_get_tryagain() {
    assert_eq!(forwarded(3, &[1, 500, 1]), (["OK", "OOM", "TRYAGAIN"].map(String::from).into(), 2));
}

#[test]
fn an_idempotent_write_gets_oom_if_its_saved_reply_exceeds_the_trial_run_memory() {
    let mut play = TrialFixture::default();
    play.say(&["SET", "k", &"v".repeat(60_000)]);
    (play.space.memory, play.known) = (100_000, None);
    let mut parts = Vec::new();
    entry::put_once(&mut parts, b"me", 1, 1);
    put(&mut parts, &["GETDEL", "k"]);
    let replies = play.play(&parts);
    assert!(matches!(&*replies, [Reply::Error(error)] if error.code == ErrorCode::Oom));
    assert_eq!(play.say(&["GETDEL", "k"]), Reply::bulk(&vec![b'v'; 60_000]));
}

#[test]
fn a_slow_script_batch_is_split_into_log_entries_every_50_ms_without_rerunning() {
    let mut play =
        TrialFixture { lane_clock: Some(ScriptClock::default()), ..TrialFixture::default() };
    let mut parts = Vec::new();
    for _ in 0..20 {
        put(&mut parts, &["EVAL", "return redis.call('INCR', 'n')", "0"]);
    }
    assert_eq!(play.play(&parts), Vec::from_iter((1..=20).map(Reply::Int)));
    assert_eq!((play.leader.keyspace().applied(), play.runs), (4, 20));
}

/// Moves all members of a sorted set to a list, and returns them, as Laravel's queue does.
const MOVE_DUE: &str = "local due = redis.call('ZRANGE', 'delayed', 0, -1)
    redis.call('ZREMRANGEBYRANK', 'delayed', 0, #due - 1)
    for i = 1, #due, 100 do redis.call('RPUSH', 'ready', unpack(due, i, i + 99)) end
    return due";

/// Returns a fixture with 1,000 jobs of 1,000 bytes in the sorted set `delayed`.
fn with_delayed_jobs() -> TrialFixture {
    let mut play = TrialFixture { format: 7, ..TrialFixture::default() };
    let fill = "for i = 1, 1000 do redis.call('ZADD', 'delayed', i, string.rep('j', 996) .. i) end";
    play.say(&["EVAL", fill, "0"]);
    play
}

#[test]
fn the_writes_of_an_oversized_script_are_staged_and_then_applied_atomically() {
    let ample = 64 << 20;
    for (above_bytes, memory, lua_bytes) in
        [(100_000, ample, ample), (ample, 100_000, ample), (ample, ample, 1 << 20)]
    {
        let mut play = with_delayed_jobs();
        play.large = Some(LargeTrialLimits { above_bytes, bytes: ample });
        (play.space.memory, play.lua) =
            (memory as u64, Interpreter::new(Limits::of_memory(lua_bytes)));
        let (used, mut parts) = (play.leader.keyspace().used_bytes(), Vec::new());
        put(&mut parts, &["EVAL", MOVE_DUE, "0"]);
        let entry = play.make(&parts, &AtomicBool::new(false)).unwrap();
        assert!(entry.len() < 100, "the effects are in the pieces");
        let staged = play.follower.keyspace();
        assert!(staged.used_bytes() < used + 300_000, "staged effects are not data");
        assert_eq!(staged.databases().iter().map(|it| it.keys).sum::<u64>(), 1);
        let replies = play.apply(entry);
        assert!(matches!(&*replies, [Reply::Array(jobs)] if jobs.len() == 1000), "{replies:?}");
        assert_eq!(play.say(&["LLEN", "ready"]), Reply::Int(1000));
        assert!(play.follower.keyspace().waiting_bytes() < 100_000, "the pieces are gone");
    }
}

#[test]
fn spop_in_an_oversized_script_removes_the_same_elements_that_it_returns() {
    let mut play = TrialFixture { format: 7, ..TrialFixture::default() };
    play.say(&["EVAL", "for i = 1, 1000 do redis.call('SADD', 's', i) end", "0"]);
    play.large = Some(LargeTrialLimits { above_bytes: 10, bytes: 0 });
    let mut parts = Vec::new();
    put(&mut parts, &["INCR", "n"]);
    put(&mut parts, &["EVAL", "return redis.call('SPOP', 's', 999)", "0"]);
    put(&mut parts, &["SMEMBERS", "s"]);
    let replies = play.play(&parts);
    let [_, Reply::Array(popped), Reply::Set(left)] = &*replies else { panic!("{replies:?}") };
    assert!(popped.len() == 999 && left.len() == 1 && !popped.contains(&left[0]));
}

#[test]
fn a_script_that_exceeds_even_a_large_trial_is_refused_and_stages_nothing() {
    let mut play = TrialFixture { format: 7, ..TrialFixture::default() };
    play.large = Some(LargeTrialLimits { above_bytes: ENTRY_BYTES_MAX, bytes: 50 << 20 });
    let endless = "local v = string.rep('x', 1000000) while true do redis.call('SET', 'k', v) end";
    let reply = play.say(&["EVAL", endless, "0"]);
    assert!(
        matches!(&reply, Reply::Error(it) if it.message.contains("52428800 bytes")),
        "{reply:?}"
    );
    assert!(play.leader.keyspace().applied() < large::PIECES);
}

#[test]
fn at_the_memory_limit_a_script_may_move_data_between_keys_but_not_add_data() {
    let mut play = with_delayed_jobs();
    (play.space.below_limit, play.space.below_ceiling, play.known) = (0, 0, None);
    let copy = "redis.call('ZREM', 'delayed', 'none')
        for i = 1, 1000 do redis.call('RPUSH', 'ready', string.rep('j', 1000)) end";
    assert!(
        matches!(play.say(&["EVAL", copy, "0"]), Reply::Error(it) if it.code == ErrorCode::Oom)
    );
    assert!(matches!(play.say(&["EVAL", MOVE_DUE, "0"]), Reply::Array(jobs) if jobs.len() == 1000));
}
