//! Replays `testscripts/*.txt`: one replica, driven without a process. `QUORATE_BLESS=1` writes
//! down what happened instead.
//!
//! `> words` is a command, `< reply` what its client hears. `! text` is something else that can be
//! seen: an entry in the log, or an effect that the replica hands back. `@ word` acts: see
//! [`World::act`].

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::acl::{DEFAULT_USER, Grade};
use quorate_api::{
    AdminReply, Call, Consistency, Error, Idempotency, OwnedCall, Reply, Transaction,
};
use quorate_consensus::log::{HardState, Log, LogConfig};
use quorate_consensus::{Change, MemberChange, Pace};
use quorate_engine::{MemoryEngine, MemoryFactory};
use quorate_env::clock::Sleep;
use quorate_env::local::MemoryDisk;
use quorate_env::net::Connecting;
use quorate_env::tasks::{Job as Work, Task};
use quorate_env::{Clock, Disk, Listener, Net, Rng, Tasks};
use quorate_keyspace::KeyChange;

use super::*;
use crate::effects::Effect;
use crate::jobs::Report;
use crate::members::{Member, Note, Wish};
use crate::read::follow::Follow;
use crate::session::{CommandKind, Reach, Turn};

/// The wall clock at the beginning of every script.
const WALL_MS: u64 = 1_700_000_000_000;
const TICK_MS: u64 = 30;

/// Time passes only when a script says so; lanes work when the replica has nothing to do.
#[derive(Default)]
struct Outside {
    now_ms: Mutex<u64>,
    work: Arc<Mutex<VecDeque<Work>>>,
}

impl Clock for Outside {
    fn now(&self) -> Mono {
        Mono(Duration::from_millis(*self.now_ms.lock().unwrap()))
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + *self.now_ms.lock().unwrap()
    }

    fn sleep_until(&self, _: Mono) -> Sleep {
        struct Never;
        impl Future for Never {
            type Output = ();
            fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
                Poll::Pending
            }
        }
        Box::pin(Never)
    }
}

impl Rng for Outside {
    fn next_u64(&self) -> u64 {
        7
    }
}

impl Net for Outside {
    fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect(&self, _: &str) -> Connecting {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

struct Queued(Arc<Mutex<VecDeque<Work>>>);

impl quorate_env::Lane for Queued {
    fn submit(&self, job: Work) {
        self.0.lock().unwrap().push_back(job);
    }
}

impl Tasks for Outside {
    fn spawn(&self, _: Task) {
        panic!("a replica starts no tasks");
    }

    fn lane(&self, _: &str) -> Box<dyn quorate_env::Lane> {
        Box::new(Queued(Arc::clone(&self.work)))
    }
}

/// Nobody has subscribed to anything.
struct Nobody;

impl Listeners for Nobody {
    fn frozen(&self) -> crate::Inquirer {
        Box::new(|_, _| Some(Reply::Int(0)))
    }
}

fn member(name: &str) -> Member {
    let addr = format!("{name}:1");
    Member { name: name.to_owned(), instance: 1, peer_addr: addr, ..Member::default() }
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::Ok => "OK".to_owned(),
        Reply::Simple(text) => text.to_string(),
        Reply::Error(error) => format!("(error) {}", error.message),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Nil | Reply::NilArray => "(nothing)".to_owned(),
        Reply::Array(items) | Reply::Set(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", "))
        }
        other => format!("{other:?}"),
    }
}

/// A replica in a group of its own, and what it needs of a node.
struct World {
    outside: Arc<Outside>,
    replica: Replica,
    finished: mpsc::Receiver<Report>,
    /// By the names that the script gives them.
    clients: Vec<(String, Pipeline)>,
    current: usize,
    /// Commands of a block that is not executed yet.
    block: Option<Vec<OwnedCall>>,
    /// Entries up to here were shown.
    shown_to: Index,
    shown: String,
}

impl World {
    fn new() -> Self {
        Self::on(Arc::new(MemoryDisk::new()))
    }

    /// Goes on with what `disk` has.
    fn on(disk: Arc<dyn Disk>) -> Self {
        let outside = Arc::new(Outside::default());
        let env = Env {
            clock: Arc::clone(&outside) as Arc<dyn Clock>,
            rng: Arc::clone(&outside) as Arc<dyn Rng>,
            net: Arc::clone(&outside) as Arc<dyn Net>,
            disk,
            tasks: Arc::clone(&outside) as Arc<dyn Tasks>,
        };
        let (sender, finished) = mpsc::channel();
        let sender = Mutex::new(sender);
        let jobs = Jobs::new(Arc::new(move |job| sender.lock().unwrap().send(job).unwrap()));
        let dir = Path::new("/data");
        let (log, found) = Log::open(&env, &dir.join("log"), LogConfig::default()).unwrap();
        let store =
            SnapshotStore::open(Arc::clone(&env.disk), &dir.join("snapshots"), GroupId(1)).unwrap();
        let start = Start {
            id: GroupId(1),
            settings: Settings {
                eviction_policy: quorate_api::EvictionPolicy::NoEviction,
                engine_dir: dir.join("engine"),
                factory: Arc::new(MemoryFactory),
                consistency: Consistency::Linearizable,
                pace: Pace::default(),
                max_memory_bytes: u64::MAX,
                snapshot_log_bytes: 256 << 20,
                entries_kept: 1024,
                scrub_every: Duration::from_secs(86_400),
                patience: Duration::from_secs(3),
                busy_reply_threshold: Duration::from_secs(5),
            },
            cluster: ClusterId(5),
            node: NodeId(1),
            name: "n1".to_owned(),
            waits_for: String::new(),
            listeners: Rc::new(Nobody),
            log: Rc::new(RefCell::new(log)),
            lanes: Rc::new(Lanes::start(&*env.tasks, &MemoryEngine::new())),
            hard_state: HardState::default(),
            doubt: None,
            machine: Machine::open(Box::new(MemoryEngine::new())).unwrap(),
            mark: None,
            store,
            snapshot_bytes: 0,
            volume: Measured { free: 1 << 40, used: 0 },
            verdict: None,
        };
        let mut replica = Replica::new(&env, start, jobs);
        replica.memory_limit = u64::MAX;
        replica.found(&[(NodeId(1), member("n1"))], 2).unwrap();
        if let Some(group) = found.groups.get(&GroupId(1)) {
            replica.found_state = (group.hard_state, None);
        }
        replica.join(1, Mono::default()).unwrap();
        replica.group.as_mut().unwrap().set_may_lead(true);
        let mut world = Self {
            outside,
            replica,
            finished,
            clients: Vec::new(),
            current: 0,
            block: None,
            shown_to: Index(1),
            shown: String::new(),
        };
        world.speak_as("a");
        world
    }

    fn line(&mut self, line: &str) {
        self.shown.push_str(line);
        self.shown.push('\n');
    }

    fn speak_as(&mut self, name: &str) {
        let known = self.clients.iter().position(|(other, _)| other == name);
        self.current = known.unwrap_or(self.clients.len());
        if known.is_none() {
            self.clients.push((name.to_owned(), self.replica.open_session()));
        }
    }

    /// Drives the replica as a node's turn does.
    fn turn(&mut self) -> bool {
        let cx = &mut Context::from_waker(Waker::noop());
        let (mut busy, log) = (false, Rc::clone(&self.replica.log));
        let mut poll = || log.borrow_mut().poll_done(cx);
        while let Poll::Ready(done) = poll() {
            self.replica.log_done(&done).unwrap();
            busy = true;
        }
        self.replica.send_due(cx);
        while let Ok(report) = self.finished.try_recv() {
            self.replica.take_report(report).unwrap();
            busy = true;
        }
        busy |= self.replica.start_fetches();
        busy |= self.replica.send_writes(cx).unwrap();
        busy |= self.replica.ask_for_reads();
        while self.replica.advance().unwrap() {
            busy = true;
            self.heed();
        }
        busy |= self.replica.tend_tickets();
        busy |= self.replica.serve_reads().unwrap();
        busy | self.replica.release_held() | self.replica.end_turn(Default::default)
    }

    fn heed(&mut self) {
        while let Some(effect) = self.replica.next_effect() {
            match effect {
                Effect::Applied(applied) => {
                    if let Some(before) = applied.before {
                        let count =
                            |state: &crate::apply::machine::ClusterState| state.members.len();
                        let (before, after) =
                            (count(&before), count(&self.replica.machine.cluster_state()));
                        self.line(&format!("! members: {before} before, {after} now"));
                    }
                    if applied.leads {
                        self.replica.begin_to_lead();
                        self.line("! it leads");
                    }
                }
                Effect::RoleChanged => {
                    let role = self.replica.group.as_ref().unwrap().role();
                    self.line(&format!("! role: {role:?}"));
                }
                Effect::Publish(message) => {
                    let (topic, payload) = (message.topic.name, message.payload);
                    let text = format!(
                        "! published to {}: {}",
                        topic.escape_ascii(),
                        payload.escape_ascii()
                    );
                    self.line(&text);
                }
                Effect::Changed(changed) => {
                    for change in changed.changes {
                        if let quorate_keyspace::Change::Key {
                            key,
                            kind: KeyChange::Event(name),
                            ..
                        } = change
                        {
                            self.line(&format!("! told: {name} {}", key.1.escape_ascii()));
                        }
                    }
                }
                Effect::Installed(_) | Effect::Note(_) | Effect::PieceTaken(_) => {}
                Effect::Stop(why) => self.line(&format!("! it stops: {why}")),
            }
            self.replica.proceed().unwrap();
        }
    }

    /// Lets replica and lanes work until nothing is left to do.
    fn work_off(&mut self) {
        loop {
            let busy = self.turn() | self.replica.apply_backlog().unwrap();
            let work = self.outside.work.lock().unwrap().pop_front();
            match work {
                Some(work) => work(),
                None if !busy => break,
                None => {}
            }
        }
    }

    /// The same, and shows what came of it.
    fn settle(&mut self) {
        self.work_off();
        let last = self.replica.group.as_ref().unwrap().last().0;
        while self.shown_to < last {
            self.shown_to = self.shown_to.next();
            let entry = self.replica.group.as_ref().unwrap().read_log(self.shown_to).unwrap();
            let Some(entry) = entry else { continue };
            let AdminReply::LogEntry { index, term, kind, data } = crate::describe::entry(&entry)
            else {
                continue;
            };
            let data = if data.is_empty() { data } else { format!(": {data}") };
            self.line(&format!("! entry {index} of term {term}, {kind}{data}"));
        }
        let cx = &mut Context::from_waker(Waker::noop());
        for at in 0..self.clients.len() {
            while let Poll::Ready(answer) = self.clients[at].1.poll_answer(cx) {
                let text = match answer {
                    Ok(reply) => show(&reply),
                    Err(error) => format!("({error})"),
                };
                let name = &self.clients[at].0;
                let line = if at == self.current {
                    format!("< {text}")
                } else {
                    format!("< {name}: {text}")
                };
                self.line(&line);
            }
        }
    }

    fn pass_ms(&mut self, ms: u64) {
        let until = *self.outside.now_ms.lock().unwrap() + ms;
        while *self.outside.now_ms.lock().unwrap() < until {
            *self.outside.now_ms.lock().unwrap() += TICK_MS;
            self.replica.tend_commands().unwrap();
            self.replica.tend_state().unwrap();
            self.settle();
        }
    }

    fn command(&mut self, text: &str) {
        let words: Vec<&str> = text.split(' ').collect();
        let pipeline = self.clients[self.current].1.clone();
        match (words[0], &mut self.block) {
            ("MULTI", _) => self.block = Some(Vec::new()),
            ("EXEC", block) => {
                let calls = block.take().unwrap();
                let transaction = Transaction { calls, ..Transaction::default() };
                self.replica.submit_transaction(&pipeline, &transaction);
            }
            (_, Some(block)) => block.push(OwnedCall::new(words).unwrap()),
            (_, None) => {
                let call = OwnedCall::new(&words).unwrap_or_else(|| panic!("{text}: no command"));
                let call = Call { consistency: Consistency::Configured, ..call.as_call() };
                self.replica.submit(&pipeline, &call);
            }
        }
    }

    fn act(&mut self, action: &str) {
        let (word, rest) = action.split_once(' ').unwrap_or((action, ""));
        match word {
            // Speaks as another client, who is connected on first mention.
            "client" => self.speak_as(rest),
            // Time passes, tick by tick.
            "pass" => self.pass_ms(rest.parse().unwrap()),
            // The reads that follow may be answered from an older state.
            "stale" => {
                let stale = Consistency::Stale { max_staleness: None };
                self.clients[self.current].1.set_consistency(Some(stale));
            }
            // The node has somebody added: it becomes a learner.
            "add" => {
                let note =
                    Note::Put(NodeId(2), Member { wish: Wish::StaysLearner, ..member(rest) });
                let steps = vec![MemberChange::AddLearner(NodeId(2))];
                let change = Change { steps, context: note.encode() };
                self.replica.group.as_mut().unwrap().change(&change).unwrap();
            }
            "snapshot" => {
                self.replica.make_snapshot();
                self.settle();
                let group = self.replica.group.as_ref().unwrap();
                let (index, first) = (group.snapshot().unwrap().index, group.first());
                self.line(&format!("! snapshot of entry {index}, the log begins at {first}"));
            }
            other => panic!("unknown action {other}"),
        }
    }

    fn run(mut self, script: &str) -> String {
        for line in script.lines() {
            if line.starts_with('<') || line.starts_with('!') {
                continue;
            }
            self.line(line);
            if let Some(text) = line.strip_prefix("> ") {
                // Commands in one line are sent at once, and one entry is made of them.
                text.split(" ; ").for_each(|text| self.command(text));
            } else if let Some(action) = line.strip_prefix("@ ") {
                self.act(action);
            } else {
                assert!(line.is_empty() || line.starts_with('#'), "what is {line:?}?");
                continue;
            }
            self.settle();
        }
        self.shown
    }
}

#[expect(clippy::disallowed_methods, reason = "test scripts are files of the repository")]
fn replay(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts").join(name);
    let script = std::fs::read_to_string(&path).unwrap();
    let shown = World::new().run(&script);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(&path, shown).unwrap();
        return;
    }
    let first = script.lines().zip(shown.lines()).position(|(expected, actual)| expected != actual);
    if let Some(at) = first {
        let line = |text: &str| text.lines().nth(at).unwrap_or_default().to_owned();
        panic!("{name}:{}: expected {}, got {}", at + 1, line(&script), line(&shown));
    }
    assert_eq!(script, shown, "{name} ends otherwise");
}

macro_rules! scripts {
    ($($name:ident)*) => {
        $(#[test] fn $name() { replay(concat!(stringify!($name), ".txt")); })*
    };
}

#[test]
fn what_has_happened_to_keys_is_not_told_again_after_a_restart() {
    let mut world = World::new();
    world.act("pass 1500");
    for line in ["KEY.EVENTS KEA", "SET before 1"] {
        world.command(line);
        world.settle();
    }
    assert!(world.shown.contains("! told: set before"), "{}", world.shown);
    let disk = Arc::clone(&world.replica.env.disk);
    drop(world);
    let mut world = World::on(disk);
    world.act("pass 1500");
    world.command("SET after 1");
    world.settle();
    let told: Vec<_> = world.shown.lines().filter(|line| line.starts_with("! told")).collect();
    assert_eq!(told, ["! told: set after"], "{}", world.shown);
}

/// Applies what it can without a lane, and returns the most entries that one step has applied.
fn longest_step(world: &mut World) -> u64 {
    let mut longest = 0;
    loop {
        let before = world.replica.machine.applied();
        let any = match world.finished.try_recv() {
            Ok(report) => world.replica.take_report(report).map(|()| true).unwrap(),
            Err(_) => world.replica.apply_backlog().unwrap() || world.replica.advance().unwrap(),
        };
        world.heed();
        longest = longest.max(world.replica.machine.applied().0 - before.0);
        if !any {
            return longest;
        }
    }
}

#[test]
fn entries_that_have_waited_for_a_long_one_or_for_a_restart_are_applied_in_small_steps() {
    let mut world = World::new();
    world.pass_ms(1500);
    let keys: Vec<_> = (0..10_000).map(|n| format!("k{n}")).collect();
    let set = format!("SET large {}", "v".repeat(200_000));
    let mut long_entry = None;
    for command in [format!("DEL {}", keys.join(" "))].iter().chain([&set; 12]) {
        world.command(command);
        // The command does not wait for others then.
        world.replica.stamp_wanted_ms = world.replica.machine.keyspace().stamp_ms() + 1;
        loop {
            let busy = world.turn();
            let work = world.outside.work.lock().unwrap().pop_back();
            match work {
                Some(work) if long_entry.is_none() && world.replica.long_entries.is_busy() => {
                    long_entry = Some(work);
                }
                Some(work) => work(),
                None if !busy => break,
                None => {}
            }
        }
    }
    assert_eq!(world.replica.long_entries.unapplied().count(), 13);
    world.replica.tend_commands().unwrap();
    long_entry.unwrap()();
    let (patience, before) = (world.replica.settings.patience, world.replica.machine.applied());
    world.replica.take_report(world.finished.try_recv().unwrap()).unwrap();
    assert_eq!(world.replica.machine.applied().0 - before.0, 3, "the long entry, and two others");
    assert!(world.replica.long_patience() > patience, "the others' clients are not given up");
    assert_eq!(longest_step(&mut world), 2);
    assert_eq!(world.replica.long_entries.unapplied().count(), 0);
    world.pass_ms(3100);
    assert_eq!(world.replica.long_patience(), patience);

    let (disk, applied) = (Arc::clone(&world.replica.env.disk), world.replica.machine.applied());
    drop(world);
    let mut world = World::on(disk);
    let mut longest = longest_step(&mut world);
    loop {
        let Some(work) = world.outside.work.lock().unwrap().pop_front() else { break };
        work();
        longest = longest.max(longest_step(&mut world));
    }
    assert!(longest <= 3 && world.replica.machine.applied() >= Index(applied.0 - 1), "{longest}");
}

#[test]
fn a_start_does_not_read_the_whole_log_into_memory_while_a_long_entry_is_applied() {
    let mut world = World::new();
    world.pass_ms(1500);
    let keys: Vec<_> = (0..10_000).map(|n| format!("k{n}")).collect();
    let set = format!("SET large {}", "v".repeat(4 << 20));
    for command in [format!("DEL {}", keys.join(" "))].iter().chain([&set; 14]) {
        world.command(command);
        world.replica.stamp_wanted_ms = world.replica.machine.keyspace().stamp_ms() + 1;
        world.work_off();
    }
    let (disk, applied) = (Arc::clone(&world.replica.env.disk), world.replica.machine.applied());
    drop(world);
    let mut world = World::on(disk);
    longest_step(&mut world);
    assert_eq!(world.replica.long_entries.unapplied().count(), 1 + 8, "the long one, and 32 MiB");
    world.work_off();
    assert!(world.replica.machine.applied() >= Index(applied.0 - 1));
}

#[test]
fn a_stale_read_does_not_overtake_one_of_its_session_that_had_to_wait() {
    let mut world = World::new();
    world.pass_ms(1500);
    world.act("stale");
    let session = world.clients[0].1.clone();
    // Another member has answered a read of this session from the next entry.
    let kind = CommandKind::Read(Consistency::Linearizable, Reach::Keys);
    let Turn::Go(earlier) = session.enter(kind) else { panic!("it is held") };
    earlier.answer(Ok(Reply::Nil), world.replica.machine.applied().0 + 1);
    let is_immediate = |world: &mut World| {
        world.speak_as("a");
        world.command("GET k");
        !world.replica.reads.immediate.waiters.is_empty()
    };
    assert!(!is_immediate(&mut world));
    let waiting = world.replica.reads.take();
    world.speak_as("b");
    world.command("SET k v");
    world.work_off();
    assert!(!is_immediate(&mut world), "the node has caught up, but the first read still waits");
    world.replica.reads.put_back(waiting);
    world.work_off();
    assert!(is_immediate(&mut world));
}

scripts! { write read transaction expiry waiting script members snapshot }

/// From now on `default` has a record, which gives it its grade.
fn put_default(world: &mut World) -> Grade {
    world.command("ACL.PUT default 0 0 on");
    world.settle();
    world.replica.machine.keyspace().users().get(DEFAULT_USER).unwrap().grade
}

#[test]
fn a_request_that_default_repeats_is_the_same_when_it_has_a_record() {
    let mut world = World::new();
    world.pass_ms(1500);
    let ask = |world: &mut World, grade| {
        let pipeline = world.replica.open_session();
        pipeline.act_under(grade);
        let name = Idempotency { client: "c".into(), sequence: 1 };
        let call = OwnedCall::new(["INCR", "n"]).unwrap();
        let call = OwnedCall { idempotency: Some(name), ..call };
        world.replica.submit(&pipeline, &call.as_call());
        world.settle();
        pipeline.poll_answer(&mut Context::from_waker(Waker::noop()))
    };
    assert_eq!(ask(&mut world, Grade::IMPLIED), Poll::Ready(Ok(Reply::Int(1))));
    let grade = put_default(&mut world);
    assert_eq!(ask(&mut world, grade), Poll::Ready(Ok(Reply::Int(1))));
}

#[test]
fn a_read_that_waits_is_not_repeated_under_rights_that_came_later() {
    let mut world = World::new();
    world.pass_ms(1500);
    let pipeline = world.replica.open_session();
    pipeline.act_under(Grade::IMPLIED);
    let call = OwnedCall::new("XREAD BLOCK 0 STREAMS s 0".split(' ')).unwrap();
    let mut follow = Follow::begin(&mut world.replica, &pipeline, &call.as_call()).unwrap();
    world.settle();
    let cx = &mut Context::from_waker(Waker::noop());
    assert!(follow.poll(&mut world.replica, &pipeline, cx).is_pending());
    let grade = put_default(&mut world);
    pipeline.act_under(grade);
    world.command("XADD s 1-1 a b");
    world.settle();
    let answer = follow.poll(&mut world.replica, &pipeline, cx);
    assert!(matches!(answer, Poll::Ready((Err(Error::NotApplied { .. }), true))), "{answer:?}");
    follow.end(&mut world.replica);
}
