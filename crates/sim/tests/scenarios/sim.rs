//! Provides the harness for scenario tests: a simulated cluster of real nodes, to which a test can
//! send commands and whose internal state it can inspect.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::slot::slot;
use quorate_api::status::{Role, Status};
use quorate_api::{Api, Consistency, Error};
use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_env::{Env, Stream};
use quorate_node::{Config, Node};
use quorate_sim::check::following;
use quorate_sim::cluster::{BootFn, Cluster, LogThresholds, NodeSpec};
use quorate_sim::member::boot_with;
use quorate_sim::resp::{Frame, Reader, encode_request};
use quorate_sim::world::{ExitReason, HostId, SimTime, TraceMode, World};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The time limit for anything that must happen eventually.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// A reply, and how long it took.
pub(crate) type TimedReply = (Frame, Duration);

type RunningNodes = Rc<RefCell<BTreeMap<u64, Node>>>;
type ReplyLog = Rc<RefCell<Vec<(Frame, SimTime)>>>;

/// A handle to commands that were sent, which collects their replies.
pub(crate) struct PendingReplies {
    book: ReplyLog,
    count: usize,
    began: SimTime,
}

impl PendingReplies {
    /// Expects only `count` replies.
    pub(crate) fn only(self, count: usize) -> Self {
        Self { count, ..self }
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.book.borrow().len() >= self.count
    }

    /// Returns the replies received so far.
    pub(crate) fn so_far(&self) -> Vec<Frame> {
        self.book.borrow().iter().map(|(frame, _)| frame.clone()).collect()
    }
}

/// A simulated cluster with a client. It is sharded if the `look` callback sets the nodes' shard
/// count.
pub(crate) struct Sim {
    pub(crate) world: World,
    pub(crate) cluster: Cluster,
    nodes: RunningNodes,
    client: HostId,
    shards: Rc<Cell<u16>>,
    /// In a sharded cluster, the Raft group that [`Sim::node`], [`Sim::leader`] and the statuses
    /// refer to.
    pub(crate) group: ShardId,
    /// Captures the nodes' logs if the test is traced.
    _logs: Option<tracing::subscriber::DefaultGuard>,
}

impl Sim {
    /// Starts `nodes` nodes, and waits until all of them are voters.
    pub(crate) fn new(seed: u64, nodes: u64) -> Self {
        Self::with(seed, nodes, |_| (), |_, _| (), |_| ())
    }

    /// Like `new`, but `look` can change each node's environment and `adjust` its configuration.
    /// `started` is called for each node that starts.
    pub(crate) fn with(
        seed: u64,
        count: u64,
        look: impl Fn(&mut NodeSpec) + 'static,
        adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
        started: impl Fn(&NodeSpec) + 'static,
    ) -> Self {
        let mut sim = Self::unstarted(seed, count, look, adjust, started);
        sim.start_all(count);
        sim
    }

    /// Three nodes with this engine and this many shards.
    pub(crate) fn of_three(
        seed: u64,
        engine: EngineKind,
        shards: u16,
        adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
    ) -> Self {
        Self::with(
            seed,
            3,
            move |spec| (spec.engine, spec.shards) = (engine, shards),
            adjust,
            |_| (),
        )
    }

    /// Like `with` for three nodes, but also passes each started node to `started`.
    pub(crate) fn with_nodes(
        seed: u64,
        look: impl Fn(&mut NodeSpec) + 'static,
        adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
        started: impl Fn(&NodeSpec, &Node) + 'static,
    ) -> Self {
        let mut sim = Self::of_hosts(seed, [3, 0], look, adjust, started);
        sim.start_all(3);
        sim
    }

    /// As [`Sim::new`], with hosts for `spares` more nodes.
    pub(crate) fn with_spares(seed: u64, count: u64, spares: u64) -> Self {
        let mut sim = Self::of_hosts(seed, [count, spares], |_| (), |_, _| (), |_, _| ());
        sim.start_all(count);
        sim
    }

    pub(crate) fn start_all(&mut self, count: u64) {
        self.cluster.start_all(&mut self.world);
        self.until("all vote", |sim| {
            let members = sim.leader().map(|leader| sim.status(leader).members);
            members.is_some_and(|all| {
                all.len() as u64 == count && all.iter().all(|member| member.voter && member.alive)
            })
        });
        self.until_shards_follow();
    }

    /// Returns the number of shards, or 0 if the cluster is not sharded.
    pub(crate) fn shards(&self) -> u16 {
        self.shards.get()
    }

    /// Selects the Raft group that owns `key`.
    pub(crate) fn look_at(&mut self, key: &str) {
        if self.shards() > 0 {
            self.group = ShardMap::even(self.shards()).shard_of(slot(key.as_bytes()));
        }
    }

    /// Runs until any shards match the root group's configuration, and asserts that no check has
    /// failed.
    #[track_caller]
    pub(crate) fn until_shards_follow(&mut self) {
        let (watch, limit) = (self.cluster.watch(), self.world.now() + following::WITHIN);
        watch.look();
        while !watch.differences().is_empty() {
            assert!(self.world.now() < limit, "{:#?}", watch.differences());
            self.run_for(Duration::from_millis(100));
            watch.look();
        }
        assert!(self.shards() == 0 || watch.violations().is_empty(), "{:#?}", watch.violations());
    }

    /// Like `with`, but starts no node.
    pub(crate) fn unstarted(
        seed: u64,
        count: u64,
        look: impl Fn(&mut NodeSpec) + 'static,
        adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
        started: impl Fn(&NodeSpec) + 'static,
    ) -> Self {
        Self::of_hosts(seed, [count, 0], look, adjust, move |spec, _| started(spec))
    }

    pub(crate) fn of_hosts(
        seed: u64,
        [count, spares]: [u64; 2],
        look: impl Fn(&mut NodeSpec) + 'static,
        adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
        started: impl Fn(&NodeSpec, &Node) + 'static,
    ) -> Self {
        let nodes = RunningNodes::default();
        let (seen, shards) = (Rc::clone(&nodes), Rc::new(Cell::new(0)));
        let told = Rc::clone(&shards);
        let watch = move |spec: &NodeSpec, node: &Node| {
            seen.borrow_mut().insert(spec.number, node.clone());
            told.set(spec.shards);
            started(spec, node);
        };
        let boot: Rc<BootFn> = boot_with(look, adjust, watch);
        let is_traced = std::env::var_os("QUORATE_TEST_TRACE").is_some();
        let recording = if is_traced { TraceMode::Story } else { TraceMode::Digest };
        let mut world = World::new(seed, recording);
        let logs = is_traced.then(|| world.capture_logs());
        let cluster = Cluster::new(&mut world, count, spares, boot, LogThresholds::default());
        let client = world.add_host("client");
        Self { world, cluster, nodes, client, shards, group: ShardId::ROOT, _logs: logs }
    }

    /// The members of the chosen group, by the numbers of their hosts.
    fn members(&self) -> BTreeMap<u64, Node> {
        if self.group == ShardId::ROOT {
            return self.nodes.borrow().clone();
        }
        let all = self.cluster.watch().members().into_iter();
        let chosen = all.filter(|(_, group, _)| *group == self.group);
        chosen.map(|(host, _, node)| (host.0.into(), node)).collect()
    }

    /// The statuses of the nodes that are running.
    pub(crate) fn statuses(&self) -> Vec<Status> {
        self.members().values().map(Api::status).collect()
    }

    pub(crate) fn host(&self, number: u64) -> HostId {
        self.cluster.hosts()[usize::try_from(number - 1).unwrap()]
    }

    pub(crate) fn node(&self, number: u64) -> Node {
        self.members()[&number].clone()
    }

    pub(crate) fn status(&self, number: u64) -> Status {
        self.node(number).status()
    }

    /// Returns the leader's host number (not its node ID), if exactly one node leads.
    pub(crate) fn leader(&self) -> Option<u64> {
        let nodes = self.members();
        let mut leading = nodes.iter().filter(|(_, node)| node.status().role == Role::Leader);
        let (number, _) = leading.next().filter(|_| leading.next().is_none())?;
        Some(*number)
    }

    pub(crate) fn stop(&mut self, number: u64, how: quorate_sim::world::KillMode) {
        let host = self.host(number);
        self.world.kill(host, how);
        self.nodes.borrow_mut().remove(&number);
    }

    pub(crate) fn start(&mut self, number: u64) {
        let host = self.host(number);
        self.cluster.start(&mut self.world, host);
    }

    pub(crate) fn cut_both_ways(&self, one: u64, two: u64) {
        let (one, two) = (self.host(one), self.host(two));
        self.world.wire().cut(one, two);
        self.world.wire().cut(two, one);
    }

    pub(crate) fn heal_both_ways(&self, one: u64, two: u64) {
        let (one, two) = (self.host(one), self.host(two));
        self.world.wire().heal(one, two);
        self.world.wire().heal(two, one);
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let until = self.world.now() + duration;
        while !self.world.run_until(until) {
            while let Some((host, ending)) = self.world.take_ending() {
                if let ExitReason::Panicked(message) = ending {
                    panic!("{} panicked: {message}", self.world.name(host));
                }
            }
        }
        assert!(!self.world.is_exhausted(), "too many steps; a long test calls `forget_steps`");
    }

    /// Lets time pass until `done` is true.
    #[track_caller]
    pub(crate) fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        let limit = self.world.now() + LONG;
        while !done(self) {
            assert!(self.world.now() < limit, "{what}: not within {LONG:?}");
            self.run_for(Duration::from_millis(10));
        }
    }

    /// Sends all `commands` to `addr` at once, on one connection, and returns the answers.
    #[track_caller]
    pub(crate) fn ask_at(&mut self, addr: &str, commands: &[&[&str]]) -> Vec<TimedReply> {
        let asked = self.begin_at(self.client, addr, commands);
        self.answers(asked)
    }

    /// Sends `commands` to node `number` from a new client, without waiting for the replies.
    pub(crate) fn begin(&mut self, number: u64, commands: &[&[&str]]) -> PendingReplies {
        let addr = self.cluster.addresses()[usize::try_from(number - 1).unwrap()].clone();
        self.begin_anywhere(&addr, commands)
    }

    /// Like `begin`, but sends to `addr`.
    pub(crate) fn begin_anywhere(&mut self, addr: &str, commands: &[&[&str]]) -> PendingReplies {
        let client = self.world.add_host("another client");
        self.begin_at(client, addr, commands)
    }

    /// Like `begin`, but pauses after each command.
    pub(crate) fn begin_in_parts(
        &mut self,
        number: u64,
        commands: &[&[&str]],
        pause: Duration,
    ) -> PendingReplies {
        let addr = self.cluster.addresses()[usize::try_from(number - 1).unwrap()].clone();
        let client = self.world.add_host("a client that takes its time");
        let (count, began) = (commands.len(), self.world.now());
        let encode = |words: &&[&str]| {
            let mut bytes = Vec::new();
            encode_request(words, &mut bytes);
            bytes
        };
        let parts: Vec<Vec<u8>> = commands.iter().map(encode).collect();
        let (book, now) = (ReplyLog::default(), self.world.clock());
        let heard = Rc::clone(&book);
        self.world.start(client, move |env| -> Task {
            Box::pin(async move {
                let mut stream = env.net.connect(&addr).await.unwrap();
                for part in parts {
                    stream.write_all(&part).await.unwrap();
                    env.clock.sleep(pause).await;
                }
                hear(&mut stream, |frame| heard.borrow_mut().push((frame, now.get()))).await;
                std::future::pending::<()>().await;
            })
        });
        PendingReplies { book, count, began }
    }

    fn begin_at(&mut self, client: HostId, addr: &str, commands: &[&[&str]]) -> PendingReplies {
        let (count, began) = (commands.len(), self.world.now());
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| encode_request(words, &mut bytes));
        let (book, now, addr) = (ReplyLog::default(), self.world.clock(), addr.to_owned());
        let heard = Rc::clone(&book);
        self.world.start(client, move |env| -> Task {
            Box::pin(async move {
                talk(&env, &addr, &bytes, |frame| heard.borrow_mut().push((frame, now.get())))
                    .await;
                std::future::pending::<()>().await;
            })
        });
        PendingReplies { book, count, began }
    }

    #[track_caller]
    pub(crate) fn answers(&mut self, asked: PendingReplies) -> Vec<TimedReply> {
        let PendingReplies { book, count, began } = asked;
        let limit = began + LONG;
        while book.borrow().len() < count {
            assert!(self.world.now() < limit, "no answer to what was asked at {began:?}");
            self.run_for(Duration::from_millis(1));
        }
        book.take().into_iter().map(|(frame, at)| (frame, at - began)).collect()
    }

    /// Starts a backup on node `number` and drops it immediately. Returns the backup's log index.
    pub(crate) fn back_up(&mut self, number: u64) -> Result<u64, Error> {
        let mut backing = self.node(number).back_up(Consistency::Linearizable);
        let limit = self.world.now() + LONG;
        loop {
            let polled = backing.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            if let Poll::Ready(begun) = polled {
                return begun.map(|backup| backup.index);
            }
            assert!(self.world.now() < limit, "no backup within {LONG:?}");
            self.run_for(Duration::from_millis(1));
        }
    }

    /// Starts a client that repeatedly sets `key` through node `number`.
    pub(crate) fn write_on(&mut self, number: u64, key: &str) {
        let addr = self.cluster.addresses()[usize::try_from(number - 1).unwrap()].clone();
        let client = self.world.add_host("a writing client");
        let mut bytes = Vec::new();
        encode_request(&["SET", key, "v"], &mut bytes);
        self.world.start(client, move |env| -> Task {
            Box::pin(async move {
                let mut stream = env.net.connect(&addr).await.unwrap();
                let (mut reader, mut buffer) = (Reader::default(), [0; 4096]);
                while stream.write_all(&bytes).await.is_ok() {
                    while reader.next_frame().unwrap().is_none() {
                        let Ok(len @ 1..) = stream.read(&mut buffer).await else { return };
                        reader.feed(&buffer[..len]);
                    }
                }
            })
        });
    }

    /// Sends a command to `addr`, without waiting for anything.
    pub(crate) fn say_at(&mut self, addr: &str, words: &[&str]) {
        let (mut bytes, addr) = (Vec::new(), addr.to_owned());
        encode_request(words, &mut bytes);
        self.world.start(self.client, move |env| -> Task {
            Box::pin(async move {
                talk(&env, &addr, &bytes, |_| ()).await;
                std::future::pending::<()>().await;
            })
        });
    }

    /// Like `ask_at`, but sends to the client address of node `number`.
    #[track_caller]
    pub(crate) fn ask_all(&mut self, number: u64, commands: &[&[&str]]) -> Vec<TimedReply> {
        let addr = self.cluster.addresses()[usize::try_from(number - 1).unwrap()].clone();
        self.ask_at(&addr, commands)
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, number: u64, words: &[&str]) -> TimedReply {
        self.ask_all(number, &[words]).remove(0)
    }
}

async fn talk(env: &Env, addr: &str, bytes: &[u8], told: impl FnMut(Frame)) {
    let Ok(mut stream): std::io::Result<Box<dyn Stream>> = env.net.connect(addr).await else {
        return;
    };
    if stream.write_all(bytes).await.is_ok() {
        hear(&mut stream, told).await;
    }
}

async fn hear(stream: &mut Box<dyn Stream>, mut told: impl FnMut(Frame)) {
    let (mut reader, mut buffer) = (Reader::default(), [0; 4096]);
    while let Ok(len @ 1..) = stream.read(&mut buffer).await {
        reader.feed(&buffer[..len]);
        while let Some(frame) = reader.next_frame().unwrap() {
            told(frame);
        }
    }
}

/// Returns true for an error code which guarantees that the command has not taken effect and never
/// will.
pub(crate) fn is_not_applied(frame: &Frame) -> bool {
    let words = ["TRYAGAIN", "CLUSTERDOWN", "MISCONF"];
    matches!(frame, Frame::Error(text) if words.iter().any(|word| text.starts_with(word)))
}

pub(crate) fn ok() -> Frame {
    Frame::Simple("OK".to_owned())
}

impl Drop for Sim {
    /// With `QUORATE_TEST_TRACE=1`, prints the nodes' logs of a failed test.
    #[expect(clippy::print_stderr, reason = "the test harness shows the output of a failed test")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprint!("{}", self.world.trace_text());
        }
    }
}
