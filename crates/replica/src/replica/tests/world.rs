//! One replica with all that a node would give it: a clock, lanes, a log and clients.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::command::FORMAT_NEWEST;
use quorate_api::{AdminReply, Call, Consistency, OwnedCall, Reply, Transaction};
use quorate_consensus::log::{HardState, Log, LogConfig};
use quorate_consensus::peers::ClusterId;
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{GroupId, Index, NodeId, Pace};
use quorate_engine::{MemoryEngine, MemoryFactory};
use quorate_env::clock::Sleep;
use quorate_env::local::MemoryDisk;
use quorate_env::net::Connecting;
use quorate_env::tasks::{Job as Work, Task};
use quorate_env::{Clock, Disk, Env, Listener, Mono, Net, Rng, Tasks};
use quorate_keyspace::KeyChange;

use crate::effects::Effect;
use crate::members::Member;
use crate::snapshots::Measured;
use crate::{Jobs, Lanes, Listeners, Machine, Pipeline, Replica, Report, Settings, Start};

/// The wall clock at the beginning of every script.
const WALL_MS: u64 = 1_700_000_000_000;
pub(super) const TICK_MS: u64 = 30;

/// Time passes only when a script says so; lanes work when the replica has nothing to do.
#[derive(Default)]
pub(super) struct Outside {
    now_ms: Arc<Mutex<u64>>,
    pub(super) work: Waiting,
    /// The name of a lane that does not work.
    pub(super) held: Mutex<Option<String>>,
}

/// Jobs, each with the name of its lane.
type Waiting = Arc<Mutex<VecDeque<(String, Work)>>>;

impl Outside {
    pub(super) fn next_work(&self) -> Option<Work> {
        let (mut work, held) = (self.work.lock().unwrap(), self.held.lock().unwrap());
        let at = work.iter().position(|(lane, _)| held.as_ref() != Some(lane))?;
        work.remove(at).map(|(_, work)| work)
    }
}

impl Clock for Outside {
    fn now(&self) -> Mono {
        Mono(Duration::from_millis(*self.now_ms.lock().unwrap()))
    }

    fn sleep_until(&self, at: Mono) -> Sleep {
        let now_ms = Arc::clone(&self.now_ms);
        Box::pin(std::future::poll_fn(move |_| {
            let is_over = Duration::from_millis(*now_ms.lock().unwrap()) >= at.0;
            if is_over { Poll::Ready(()) } else { Poll::Pending }
        }))
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + *self.now_ms.lock().unwrap()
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

struct Queued(String, Waiting);

impl quorate_env::Lane for Queued {
    fn submit(&self, job: Work) {
        self.1.lock().unwrap().push_back((self.0.clone(), job));
    }
}

impl Tasks for Outside {
    fn spawn(&self, _: Task) {
        panic!("a replica starts no tasks");
    }

    fn lane(&self, name: &str) -> Box<dyn quorate_env::Lane> {
        Box::new(Queued(name.to_owned(), Arc::clone(&self.work)))
    }
}

/// Nobody has subscribed to anything.
struct Nobody;

impl Listeners for Nobody {
    fn frozen(&self) -> crate::Inquirer {
        Box::new(|_, _| Some(Reply::Int(0)))
    }
}

pub(super) fn member(name: &str) -> Member {
    let addr = format!("{name}:1");
    Member { name: name.to_owned(), instance: 1, peer_addr: addr, ..Member::default() }
}

fn settings(dir: &Path) -> Settings {
    Settings {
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
    }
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

/// See the module.
pub(super) struct World {
    pub(super) outside: Arc<Outside>,
    pub(super) replica: Replica,
    pub(super) finished: mpsc::Receiver<Report>,
    /// By the names that the script gives them.
    pub(super) clients: Vec<(String, Pipeline)>,
    current: usize,
    /// Commands of a block that is not executed yet.
    block: Option<Vec<OwnedCall>>,
    /// Entries up to here were shown.
    shown_to: Index,
    leads: bool,
    pub(super) shown: String,
}

impl World {
    pub(super) fn new() -> Self {
        Self::on(Arc::new(MemoryDisk::new()))
    }

    /// Goes on with what `disk` has.
    pub(super) fn on(disk: Arc<dyn Disk>) -> Self {
        let mut world = Self::member(disk, NodeId(1), 1);
        world.replica.set_may_lead(true);
        world.speak_as("a");
        world
    }

    /// One of the `count` voters of a cluster.
    pub(super) fn member(disk: Arc<dyn Disk>, node: NodeId, count: u64) -> Self {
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
            settings: settings(dir),
            cluster: ClusterId(5),
            node,
            name: format!("n{node}"),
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
        let initial_members: Vec<_> =
            (1..=count).map(|n| (NodeId(n), member(&format!("n{n}")))).collect();
        replica.bootstrap(&initial_members, FORMAT_NEWEST).unwrap();
        if let Some(group) = found.groups.get(&GroupId(1)) {
            replica.found_state = (group.hard_state, None);
        }
        replica.join(1, Mono::default()).unwrap();
        Self {
            outside,
            replica,
            finished,
            clients: Vec::new(),
            current: 0,
            block: None,
            shown_to: Index(1),
            leads: false,
            shown: String::new(),
        }
    }

    pub(super) fn line(&mut self, line: &str) {
        self.shown.push_str(line);
        self.shown.push('\n');
    }

    pub(super) fn speak_as(&mut self, name: &str) {
        let known = self.clients.iter().position(|(other, _)| other == name);
        self.current = known.unwrap_or(self.clients.len());
        if known.is_none() {
            self.clients.push((name.to_owned(), self.replica.open_session()));
        }
    }

    /// Drives the replica as a node's turn does.
    pub(super) fn turn(&mut self) -> bool {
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
        busy |= self.replica.apply_queued().unwrap();
        self.heed();
        busy |= self.replica.advance_tickets() | self.replica.announce_commit();
        busy |= self.replica.serve_reads().unwrap();
        busy |= self.replica.pass_reads(cx);
        busy | self.replica.release_held() | self.replica.end_turn(Default::default)
    }

    pub(super) fn heed(&mut self) {
        while let Some(effect) = self.replica.next_effect() {
            match effect {
                Effect::Applied(applied) => {
                    if let Some(before) = applied.before {
                        let count =
                            |state: &crate::apply::machine::ClusterState| state.members.len();
                        let (before, after) =
                            (count(&before), count(&self.replica.machine.cluster_state()));
                        self.line(&format!("members: {before} before, {after} now"));
                    }
                    if applied.leads {
                        self.replica.begin_to_lead();
                        self.leads = true;
                        self.line("leads");
                    }
                }
                Effect::RoleChanged => {
                    if !self.replica.is_elected() && std::mem::take(&mut self.leads) {
                        self.line("leads no more");
                    }
                }
                Effect::Publish(message) => {
                    let (topic, payload) = (message.topic.name, message.payload);
                    let text = format!(
                        "published to {}: {}",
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
                            self.line(&format!("told: {name} {}", key.1.escape_ascii()));
                        }
                    }
                }
                Effect::Installed(_) | Effect::Note(_) | Effect::PieceTaken(_) => {}
                Effect::Stop(why) => self.line(&format!("it stops: {why}")),
            }
            self.replica.proceed().unwrap();
        }
    }

    /// Lets replica and lanes work until nothing is left to do.
    pub(super) fn work_off(&mut self) {
        loop {
            let busy = self.turn();
            self.show_entries();
            match self.outside.next_work() {
                Some(work) => work(),
                None if !busy => break,
                None => {}
            }
        }
    }

    /// Shows the entries that it has appended as the leader.
    fn show_entries(&mut self) {
        let last = self.replica.group().unwrap().last().0;
        while self.shown_to < last && self.replica.is_elected() {
            // It can be read when the log has written it.
            let Ok(Some(entry)) = self.replica.group().unwrap().read_log(self.shown_to.next())
            else {
                return;
            };
            self.shown_to = entry.index;
            let AdminReply::LogEntry { index, term, kind, data } = crate::describe::entry(&entry)
            else {
                unreachable!("an entry is described as one")
            };
            let mut text = &*data;
            // The arguments of the steps of staging are records.
            if let Some(at) = text.find("STAGE.P") {
                text = &text[..text[at..].find(' ').map_or(text.len(), |end| at + end)];
            }
            let text: String =
                if text.is_empty() { kind } else { text }.chars().take(138).collect();
            self.line(&format!("entry {index} of term {term}: {}", text.trim_end()));
        }
        self.shown_to = last;
    }

    /// Works, and shows the answers that its clients have got.
    pub(super) fn settle(&mut self) {
        self.work_off();
        let cx = &mut Context::from_waker(Waker::noop());
        for (name, pipeline) in self.clients.clone() {
            while let Poll::Ready(answer) = pipeline.poll_answer(cx) {
                let text = answer.map_or_else(|error| format!("({error})"), |reply| show(&reply));
                self.line(&format!("{name} < {text}"));
            }
        }
    }

    pub(super) fn tick(&mut self) {
        *self.outside.now_ms.lock().unwrap() += TICK_MS;
        self.replica.tick_commands().unwrap();
        self.replica.tick_state().unwrap();
    }

    pub(super) fn pass_ms(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.tick();
            self.settle();
        }
    }

    /// The reads of the present client may be answered from an older state.
    pub(super) fn read_stale(&self) {
        let stale = Consistency::Stale { max_staleness: None };
        self.clients[self.current].1.set_consistency(Some(stale));
    }

    pub(super) fn command(&mut self, text: &str) {
        self.submit(text.split(' ').collect());
    }

    pub(super) fn submit(&mut self, words: Vec<&str>) {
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
                let call =
                    OwnedCall::new(&words).unwrap_or_else(|| panic!("{words:?}: no command"));
                let call = Call { consistency: Consistency::Configured, ..call.as_call() };
                self.replica.submit(&pipeline, &call);
            }
        }
    }
}
