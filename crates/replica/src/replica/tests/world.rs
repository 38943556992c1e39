//! Provides a test fixture with one replica and the services that a node would supply: a clock,
//! worker threads, a log and clients.
//!
//! It is driven only through the methods that the node calls, and in the same order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::command::FORMAT_NEWEST;
use quorate_api::settings::LiveSettings;
use quorate_api::{AdminReply, Call, Consistency, Error, OwnedCall, Reply, Status, Transaction};
use quorate_consensus::log::{Log, LogConfig};
use quorate_consensus::peers::ClusterId;
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{GroupId, Index, NodeId, Pace, SnapshotMetadata, Term};
use quorate_engine::{Engine, MemoryEngine, MemoryFactory};
use quorate_env::clock::Sleep;
use quorate_env::local::MemoryDisk;
use quorate_env::net::ConnectFuture;
use quorate_env::tasks::{Job as Work, Task};
use quorate_env::{Clock, Disk, Env, Listener, Mono, Net, Rng, Tasks};
use quorate_keyspace::KeyChange;

use crate::context::effects::NodeEffect;
use crate::encoding::members::Member;
use crate::encoding::shards::GroupShardingRole;
use crate::storage::snapshots::DiskUsage;
use crate::{
    FatalError, JobRunner, OpaqueJobResult, Replica, ReplicaInit, Settings, SharedSession,
    StateMachine, SubscriberCounts, WorkerThreads,
};

/// The wall clock at the beginning of every script.
const WALL_MS: u64 = 1_700_000_000_000;
pub(super) const TICK_MS: u64 = 30;
/// More event loop iterations or frame deliveries than this without a tick indicate a busy loop.
pub(super) const ROUNDS_MAX: u32 = 10_000;
pub(super) const DIR: &str = "/data";

/// The test environment. Time passes only on request, and jobs run when the replica is idle.
#[derive(Default)]
pub(super) struct TestEnv {
    now_ms: Arc<Mutex<u64>>,
    pub(super) work: JobQueue,
    /// The names of the worker threads that are paused.
    pub(super) held: Mutex<BTreeSet<String>>,
}

/// The queued jobs, each with the name of its worker thread.
type JobQueue = Arc<Mutex<VecDeque<(String, Work)>>>;

impl TestEnv {
    pub(super) fn next_work(&self) -> Option<Work> {
        let (mut work, held) = (self.work.lock().unwrap(), self.held.lock().unwrap());
        let at = work.iter().position(|(lane, _)| !held.contains(lane))?;
        work.remove(at).map(|(_, work)| work)
    }
}

impl Clock for TestEnv {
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

impl Rng for TestEnv {
    fn next_u64(&self) -> u64 {
        7
    }
}

impl Net for TestEnv {
    fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect(&self, _: &str) -> ConnectFuture {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

struct QueueingLane(String, JobQueue);

impl quorate_env::Lane for QueueingLane {
    fn submit(&self, job: Work) {
        self.1.lock().unwrap().push_back((self.0.clone(), job));
    }
}

impl Tasks for TestEnv {
    fn spawn(&self, _: Task) {
        panic!("a replica starts no tasks");
    }

    fn lane(&self, name: &str) -> Box<dyn quorate_env::Lane> {
        Box::new(QueueingLane(name.to_owned(), Arc::clone(&self.work)))
    }
}

/// A `SubscriberCounts` implementation without any subscribers.
struct NoSubscribers;

impl SubscriberCounts for NoSubscribers {
    fn frozen(&self) -> crate::PubSubQueryFn {
        Box::new(|_, _| Some(Reply::Int(0)))
    }
}

pub(super) fn member(name: &str) -> Member {
    let addr = format!("{name}:1");
    Member { name: name.to_owned(), instance: 1, peer_addr: addr, ..Member::default() }
}

fn settings() -> Settings {
    Settings {
        eviction_policy: quorate_api::EvictionPolicy::NoEviction,
        engine_dir: Path::new(DIR).join("engine"),
        factory: Arc::new(MemoryFactory),
        consistency: Consistency::Linearizable,
        pace: Pace::default(),
        live: LiveSettings {
            max_memory_bytes: u64::MAX,
            history_bytes: None,
            busy_reply_threshold: Duration::from_secs(5),
        },
        share: quorate_consensus::ResourceShare::WHOLE,
        host_memory_bytes: 0,
        staged_above_bytes: quorate_api::limits::ENTRY_BYTES_MAX,
        snapshot_log_bytes: 256 << 20,
        entries_kept: 1024,
        scrub_every: Duration::from_secs(86_400),
        patience: Duration::from_secs(3),
        txn_limits: quorate_api::versioned::TxnLimits::DEFAULT,
        buffers: quorate_api::buffers::Pool::with_limit(quorate_api::limits::BUFFER_POOL_BYTES_MIN),
        ledger: quorate_api::load::LoadByUser::default(),
    }
}

fn first_sentence(text: &str) -> &str {
    text.split_once(". ").map_or(text, |(first, _)| first)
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

/// The initial configuration of a member.
pub(super) struct ReplicaSetup {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) settings: Settings,
    pub(super) engine: Box<dyn Engine>,
    /// The first voters of its cluster.
    pub(super) members: Vec<(NodeId, Member)>,
    pub(super) shards: Option<GroupShardingRole>,
}

impl ReplicaSetup {
    /// Creates the setup for a member of a cluster with `count` voters.
    pub(super) fn new(count: u64) -> Self {
        Self {
            disk: Arc::new(MemoryDisk::new()),
            settings: settings(),
            engine: Box::new(MemoryEngine::new()),
            members: (1..=count).map(|n| (NodeId(n), member(&format!("n{n}")))).collect(),
            shards: None,
        }
    }
}

pub(super) struct ReplicaFixture {
    pub(super) disk: Arc<dyn Disk>,
    log: Rc<RefCell<Log>>,
    pub(super) outside: Arc<TestEnv>,
    pub(super) replica: Replica,
    pub(super) finished: mpsc::Receiver<OpaqueJobResult>,
    /// The client sessions, with the names that the test script gives them.
    pub(super) clients: Vec<(String, SharedSession)>,
    current: usize,
    /// The commands since MULTI.
    multi: Option<Vec<OwnedCall>>,
    /// The index of the last entry that was written to the test output.
    shown_to: Index,
    leads: bool,
    /// The replica's status when its changes were last written to the test output.
    status: Status,
    pub(super) shown: String,
}

impl ReplicaFixture {
    pub(super) fn new() -> Self {
        Self::on(Arc::new(MemoryDisk::new()))
    }

    /// Starts a single voter on `disk`, with any data that the disk already contains.
    pub(super) fn on(disk: Arc<dyn Disk>) -> Self {
        Self::alone(ReplicaSetup { disk, ..ReplicaSetup::new(1) })
    }

    /// Starts a replica that is the only voter of its cluster.
    pub(super) fn alone(setup: ReplicaSetup) -> Self {
        let mut world = Self::member(NodeId(1), setup);
        world.replica.set_may_lead(true);
        world.speak_as("a");
        world
    }

    /// Bootstraps a new replica, or replays the log that is already on the disk.
    pub(super) fn member(node: NodeId, setup: ReplicaSetup) -> Self {
        let ReplicaSetup { disk, settings, engine, members, shards } = setup;
        let outside = Arc::new(TestEnv::default());
        let env = Env {
            clock: Arc::clone(&outside) as Arc<dyn Clock>,
            rng: Arc::clone(&outside) as Arc<dyn Rng>,
            net: Arc::clone(&outside) as Arc<dyn Net>,
            disk: Arc::clone(&disk),
            tasks: Arc::clone(&outside) as Arc<dyn Tasks>,
        };
        let (sender, finished) = mpsc::channel();
        let sender = Mutex::new(sender);
        let jobs = JobRunner::new(Arc::new(move |job| sender.lock().unwrap().send(job).unwrap()));
        let dir = Path::new(DIR);
        let (log, found) = Log::open(&env, &dir.join("log"), LogConfig::default()).unwrap();
        let store =
            SnapshotStore::open(Arc::clone(&env.disk), &dir.join("snapshots"), GroupId(1)).unwrap();
        let (log, mut machine) = (Rc::new(RefCell::new(log)), StateMachine::open(engine).unwrap());
        let hard_state = found.groups.get(&GroupId(1)).map(|group| group.hard_state);
        let mark = hard_state.map(|_| {
            machine.bootstrap(&members, FORMAT_NEWEST, shards.clone(), None).unwrap();
            let configuration = machine.configuration().clone();
            SnapshotMetadata { index: Index(1), term: Term(1), configuration }
        });
        let start = ReplicaInit {
            id: GroupId(1),
            settings,
            cluster: ClusterId(5),
            node,
            name: format!("n{node}"),
            waits_for: String::new(),
            listeners: Rc::new(NoSubscribers),
            log: Rc::clone(&log),
            lanes: Rc::new(WorkerThreads::start(&*env.tasks, &MemoryEngine::new())),
            hard_state: hard_state.unwrap_or_default(),
            doubt: None,
            machine,
            mark,
            store,
            snapshot_bytes: 0,
            volume: DiskUsage { free: 1 << 40, used: 0 },
            verdict: None,
        };
        let mut replica = Replica::new(&env, start, jobs);
        replica.set_cluster_limits(u64::MAX, BTreeMap::new());
        if hard_state.is_none() {
            replica.bootstrap(&members, FORMAT_NEWEST, shards, None).unwrap();
        }
        replica.join(1, Mono::default()).unwrap();
        Self {
            disk,
            log,
            status: Status::default(),
            outside,
            replica,
            finished,
            clients: Vec::new(),
            current: 0,
            multi: None,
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

    /// Drives the replica as one iteration of a node's event loop does.
    pub(super) fn turn(&mut self) -> bool {
        if self.replica.stopped().is_some() {
            return self.replica.release_held();
        }
        let cx = &mut Context::from_waker(Waker::noop());
        let (mut busy, log) = (false, Rc::clone(&self.log));
        let mut poll = || log.borrow_mut().poll_done(cx);
        while let Poll::Ready(done) = poll() {
            self.replica.log_done(&done).unwrap();
            busy = true;
        }
        self.replica.send_due(cx);
        // Test scripts choose the next leader, so that node must not be missing the last entries.
        self.replica.send_all_bundles();
        while let Ok(report) = self.finished.try_recv() {
            self.replica.take_report(report).unwrap();
            self.heed();
            busy = true;
        }
        busy |= self.replica.start_fetches() | self.replica.feed_transfers();
        busy |= self.replica.send_writes(cx).unwrap();
        busy |= self.replica.ask_for_reads();
        while self.replica.advance().unwrap() {
            busy = true;
            self.heed();
        }
        busy |= self.replica.apply_queued().unwrap();
        self.heed();
        busy |= self.replica.advance_tickets(cx) | self.replica.advance_users();
        self.replica.announce_commit();
        busy |= self.replica.serve_reads().unwrap();
        busy |= self.replica.advance_relay(cx);
        busy |= self.replica.release_held() | self.replica.end_turn(Default::default);
        self.replica.free_memory();
        busy
    }

    pub(super) fn heed(&mut self) {
        while let Some(effect) = self.replica.next_effect() {
            match effect {
                NodeEffect::Applied(applied) => {
                    if let Some(before) = applied.before {
                        let (before, after) = (before.members.len(), self.replica.members().len());
                        self.line(&format!("members: {before} before, {after} now"));
                    }
                    if applied.leads {
                        self.replica.begin_to_lead();
                        self.leads = true;
                        self.line("leads");
                    }
                }
                NodeEffect::RoleChanged => {
                    if !self.replica.is_elected() && std::mem::take(&mut self.leads) {
                        self.line("leads no more");
                    }
                }
                NodeEffect::Publish(message) => {
                    let (topic, payload) = (message.topic.name, message.payload);
                    let text = format!(
                        "published to {}: {}",
                        topic.escape_ascii(),
                        payload.escape_ascii()
                    );
                    self.line(&text);
                }
                NodeEffect::Changed(changed) => {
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
                NodeEffect::Installed(installed) => {
                    self.line(&format!("installs the snapshot of entry {}", installed.1.index));
                }
                NodeEffect::Note(verdict) => {
                    verdict
                        .into_iter()
                        .for_each(|it| self.line(&format!("saves the verdict {it:?}")));
                    self.replica.verdict_noted(Ok(()));
                }
                NodeEffect::PieceTaken(_) | NodeEffect::Flushed(_) | NodeEffect::MessagesLost => {}
                NodeEffect::Stop(why) => self.stop(why),
            }
            self.replica.proceed().unwrap();
        }
    }

    pub(super) fn stop(&mut self, why: String) {
        if self.replica.stopped().is_none() {
            self.line(&format!("stops: {}", first_sentence(&why)));
            let stopped = Error::Stopped { reason: "this node has stopped".into() };
            self.replica.end(why, &stopped, &Error::unknown("this node has stopped"));
        }
    }

    /// Shows the background work that has ended since the last call.
    fn show_status(&mut self) {
        let now = self.replica.status();
        if now.snapshots_made > self.status.snapshots_made {
            let (index, first) = (now.snapshot_index, now.log_first);
            self.line(&format!("has made a snapshot of entry {index}; its log begins at {first}"));
        }
        if now.scrub_index != self.status.scrub_index {
            self.line(&format!("has hashed the state of entry {}", now.scrub_index));
        }
        if now.scrubs > self.status.scrubs {
            self.line("has checked its log");
        }
        self.status = now;
    }

    /// Runs the replica and its worker thread jobs until no work is left.
    pub(super) fn work_off(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let busy = self.turn();
            self.show_entries();
            match self.outside.next_work() {
                Some(work) => work(),
                None if !busy => return,
                None => {}
            }
        }
        panic!("the replica never comes to rest:\n{}", self.shown);
    }

    /// Adds the entries that this replica has appended as the leader to the test output.
    fn show_entries(&mut self) {
        let last = self.replica.group().unwrap().last().0;
        while self.shown_to < last && self.replica.is_elected() {
            // An entry can be read only after the log has written it.
            let Ok(Some(entry)) = self.replica.group().unwrap().read_log(self.shown_to.next())
            else {
                return;
            };
            self.shown_to = entry.index;
            let AdminReply::LogEntry { index, term, kind, data } =
                crate::encoding::describe::entry(&entry)
            else {
                unreachable!("an entry is described as one")
            };
            let mut text = &*data;
            // Omit the arguments of STAGE.PUT and STAGE.PUBLISH, which are encoded records.
            if let Some(at) = text.find("STAGE.P") {
                text = &text[..text[at..].find(' ').map_or(text.len(), |end| at + end)];
            }
            // Shorten the value that the script command `large` sets, which is a long run of dots.
            if let Some(at) = text.find("....") {
                text = &text[..at + 3];
            }
            let text: String =
                if text.is_empty() { kind } else { text }.chars().take(138).collect();
            self.line(&format!("entry {index} of term {term}: {}", text.trim_end()));
        }
        self.shown_to = last;
    }

    /// Runs the replica, and adds the replies that its clients have received to the test output.
    pub(super) fn settle(&mut self) {
        self.work_off();
        self.show_status();
        let cx = &mut Context::from_waker(Waker::noop());
        for (name, session) in self.clients.clone() {
            while let Poll::Ready(answer) = session.poll_answer(cx) {
                let text = answer.map_or_else(
                    |error| format!("({})", first_sentence(&error.to_string())),
                    |reply| show(&reply),
                );
                self.line(&format!("{name} < {text}"));
            }
        }
    }

    pub(super) fn tick(&mut self) {
        *self.outside.now_ms.lock().unwrap() += TICK_MS;
        if self.replica.stopped().is_none() {
            self.replica.tick_commands().unwrap();
            if let Err(FatalError(why)) = self.replica.tick_state() {
                self.stop(why);
            }
            self.heed();
        }
    }

    pub(super) fn pass_ms(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.tick();
            self.settle();
        }
    }

    /// Allows stale reads for the current client.
    pub(super) fn read_stale(&self) {
        let stale = Consistency::Stale { max_staleness: None };
        self.clients[self.current].1.set_consistency(Some(stale));
    }

    /// Gives the current client the permissions that this node now has on record for `user`.
    pub(super) fn log_in(&self, user: &str) {
        let users = self.replica.roster().users();
        self.clients[self.current].1.act_under(users.get(user.as_bytes()).unwrap().acl_version);
    }

    /// Closes the connection of the current client.
    pub(super) fn hang_up(&mut self) {
        let (_, session) = self.clients.remove(self.current);
        session.abandon();
        self.replica.session_left(&session);
    }

    pub(super) fn command(&mut self, text: &str) {
        self.submit(text.split(' ').collect());
    }

    pub(super) fn submit(&mut self, words: Vec<&str>) {
        let session = self.clients[self.current].1.clone();
        match (words[0], &mut self.multi) {
            ("MULTI", _) => self.multi = Some(Vec::new()),
            ("EXEC", multi) => {
                let calls = multi.take().unwrap();
                let transaction = Transaction { calls, ..Transaction::default() };
                self.replica.submit_transaction(&session, &transaction);
            }
            (_, Some(multi)) => multi.push(OwnedCall::new(words).unwrap()),
            (_, None) => {
                let call =
                    OwnedCall::new(&words).unwrap_or_else(|| panic!("{words:?}: no command"));
                let call = Call { consistency: Consistency::Configured, ..call.as_call() };
                self.replica.submit(&session, &call);
            }
        }
    }
}
