//! Tests client-side caching on every node while other clients write and nodes fail. After a write
//! is acknowledged, no cache may keep the old value for longer than the manual allows.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_env::{Env, Stream};
use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::{Frame, Reader, encode_request};
use quorate_sim::world::KillMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::growth_faults::{grow_under_faults, growable};
use crate::sim::{Sim, ok};

/// The number of counters. Counters with high numbers are written rarely.
const KEYS: u64 = 24;
/// The setup commands of each caching client of a node.
const CLIENTS: [&[&[&str]]; 4] = [
    &[&["CLIENT", "TRACKING", "ON"]],
    &[&["CLIENT", "TRACKING", "ON", "NOLOOP"], &["CLIENT", "CONSISTENCY", "STALE"]],
    &[&["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "k"]],
    &[&["CLIENT", "TRACKING", "ON", "BCAST"], &["CLIENT", "CONSISTENCY", "STALE"]],
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A node can't reach the other members for a long time, but still reaches its clients.
    CutOff,
    /// A follower misses so many entries in a short time that it needs a snapshot.
    Snapshot,
    LeaderKilled,
    /// The tracking table is so small that most keys are evicted from it.
    SmallTable,
    /// The cluster gains shards and nodes while processes are killed.
    Growth,
}

type Cache = Rc<RefCell<BTreeMap<String, i64>>>;

#[derive(Clone, Default)]
struct Observations {
    /// The highest value of each counter that was acknowledged.
    acknowledged: Rc<RefCell<BTreeMap<String, i64>>>,
    /// The numbers of invalidation messages received for specific keys and for all keys.
    told: Rc<Cell<[u64; 2]>>,
    /// Whether writes have stopped, so that no later invalidation can hide a missing one.
    is_quiet: Rc<Cell<bool>>,
    has_shards: bool,
}

impl Observations {
    /// Returns a key called `name` that may be in one transaction with `key`. In a sharded cluster,
    /// it uses `key` as its hash tag.
    fn beside(&self, key: &str, name: &str) -> String {
        if self.has_shards { format!("{{{key}}}{name}") } else { name.to_owned() }
    }

    fn acknowledge(&self, key: &str, value: i64) {
        let mut acknowledged = self.acknowledged.borrow_mut();
        let highest = acknowledged.entry(key.to_owned()).or_default();
        *highest = value.max(*highest);
    }
}

struct Client {
    stream: Box<dyn Stream>,
    reader: Reader,
    cache: Cache,
    book: Observations,
}

impl Client {
    async fn send(&mut self, commands: &[&[&str]]) -> Option<()> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| encode_request(words, &mut bytes));
        self.stream.write_all(&bytes).await.ok()
    }

    /// The next reply, after the invalidations before it. `None` when the connection is broken.
    async fn reply(&mut self) -> Option<Frame> {
        let mut buffer = [0; 4096];
        loop {
            match self.reader.next_frame().unwrap() {
                Some(Frame::Array(push)) if push[0] == Frame::Bulk("invalidate".to_owned()) => {
                    self.invalidate(&push[1]);
                }
                Some(frame) => return Some(frame),
                None => {
                    let len = self.stream.read(&mut buffer).await.ok().filter(|len| *len > 0)?;
                    self.reader.feed(&buffer[..len]);
                }
            }
        }
    }

    /// Sends `commands` and returns the reply to the last one.
    async fn ask(&mut self, commands: &[&[&str]]) -> Option<Frame> {
        self.send(commands).await?;
        for _ in 1..commands.len() {
            self.reply().await?;
        }
        self.reply().await
    }

    fn invalidate(&self, keys: &Frame) {
        let [some, all] = self.book.told.get();
        let Frame::Array(keys) = keys else {
            self.book.told.set([some, all + 1]);
            return self.cache.borrow_mut().clear();
        };
        self.book.told.set([some + 1, all]);
        self.cache.borrow_mut().retain(|key, _| !keys.contains(&Frame::Bulk(key.clone())));
    }

    fn keep(&self, key: &str, reply: Frame) {
        let value = match reply {
            Frame::Array(mut replies) => return self.keep(key, replies.pop().unwrap()),
            Frame::Bulk(text) => text.parse().unwrap(),
            Frame::Nil => 0,
            _ => return,
        };
        self.cache.borrow_mut().insert(key.to_owned(), value);
    }

    /// Reads a random key unless it is cached, using one of the commands that enable tracking for
    /// it.
    async fn read(&mut self, env: &Env) -> Option<()> {
        let key = &*format!("k{}", env.rng.below(KEYS));
        if self.cache.borrow().contains_key(key) {
            return self.ask(&[&["PING"]]).await.map(drop);
        }
        let other = &*self.book.beside(key, "other");
        let reply = match env.rng.below(8) {
            0 => self.ask(&[&["MULTI"], &["SET", other, "v"], &["GET", key], &["EXEC"]]).await,
            1 => self.ask(&[&["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", key]]).await,
            2 => self.ask(&[&["EVAL", "return redis.call('GET', KEYS[1])", "1", key]]).await,
            3 if !self.book.is_quiet.get() => self.ask(&[&["INCR", key], &["GET", key]]).await,
            _ => self.ask(&[&["MGET", key]]).await,
        };
        reply.map(|reply| self.keep(key, reply))
    }

    /// Increments a key, sometimes in an entry that is large enough to be applied on a worker
    /// thread.
    async fn write(&mut self, env: &Env) -> Option<()> {
        if self.book.is_quiet.get() {
            return Some(());
        }
        let key = &*format!("k{}", env.rng.below(1 + env.rng.below(KEYS)));
        let reply = if env.rng.below(100) == 0 {
            let absent = &*self.book.beside(key, "absent");
            let long = [&["DEL"], &[absent; 8500][..]].concat();
            self.ask(&[&["MULTI"], &long, &["INCR", key], &["EXEC"]]).await?
        } else {
            self.ask(&[&["INCR", key]]).await?
        };
        let last = if let Frame::Array(replies) = &reply { &replies[1] } else { &reply };
        if let Frame::Int(value) = last {
            self.book.acknowledge(key, *value);
        }
        Some(())
    }
}

/// Runs a client forever. It reads after sending the `begin` commands, or writes if there are none.
async fn run(env: Env, addr: String, begin: &[&[&str]], cache: Cache, book: Observations) {
    loop {
        cache.borrow_mut().clear();
        env.clock.sleep(Duration::from_millis(50)).await;
        let Ok(stream) = env.net.connect(&addr).await else { continue };
        let (cache, book) = (Rc::clone(&cache), book.clone());
        let mut client = Client { stream, reader: Reader::default(), cache, book };
        let mut is_open = client.ask(&[&["HELLO", "3"]]).await.is_some();
        for words in begin {
            is_open &= client.ask(&[words]).await == Some(ok());
        }
        while is_open {
            let done =
                if begin.is_empty() { client.write(&env).await } else { client.read(&env).await };
            is_open = done.is_some();
            env.clock.sleep(Duration::from_millis(env.rng.below(60))).await;
        }
    }
}

struct Fixture {
    sim: Sim,
    book: Observations,
    caches: Vec<Cache>,
    /// For how long each outdated value has been in its cache.
    outdated: BTreeMap<(usize, String, i64), Duration>,
    longest: Duration,
}

impl Fixture {
    fn new(mut sim: Sim, has_shards: bool) -> Self {
        let (book, mut caches) = (Observations { has_shards, ..Observations::default() }, vec![]);
        sim.look_at("filler");
        for addr in sim.cluster.addresses().to_vec() {
            for begin in CLIENTS.into_iter().chain([&[][..]]) {
                let (addr, cache, book) = (addr.clone(), Cache::default(), book.clone());
                caches.push(Rc::clone(&cache));
                let host = sim.world.add_host("a client with a cache");
                let start = move |env| -> Task { Box::pin(run(env, addr, begin, cache, book)) };
                sim.world.start(host, start);
            }
        }
        Self { sim, book, caches, outdated: BTreeMap::new(), longest: Duration::ZERO }
    }

    /// Runs the simulation for `duration`, and measures how long the caches hold outdated values.
    fn watch_for(&mut self, duration: Duration) {
        const STEP: Duration = Duration::from_millis(10);
        for _ in 0..duration.as_millis() / STEP.as_millis() {
            self.sim.run_for(STEP);
            let (before, newest) =
                (std::mem::take(&mut self.outdated), self.book.acknowledged.borrow());
            for (client, cache) in self.caches.iter().enumerate() {
                for (key, value) in cache.borrow().iter() {
                    if newest.get(key).is_some_and(|newest| newest > value) {
                        let which = (client, key.clone(), *value);
                        let age = before.get(&which).copied().unwrap_or_default() + STEP;
                        self.longest = self.longest.max(age);
                        self.outdated.insert(which, age);
                    }
                }
            }
        }
    }

    fn connect(&self, node: u64, is_connected: bool) {
        for other in (1..=3).filter(|other| *other != node) {
            if is_connected {
                self.sim.heal_both_ways(node, other);
            } else {
                self.sim.cut_both_ways(node, other);
            }
        }
    }

    /// Injects `fault`. `patience` is how long a node may run without confirming that it is up to
    /// date.
    fn suffer(&mut self, fault: Fault, patience: Duration) {
        let leader = self.sim.leader().unwrap();
        let follower = leader % 3 + 1;
        match fault {
            Fault::CutOff => {
                for node in [follower, leader] {
                    self.connect(node, false);
                    self.watch_for(2 * patience);
                    self.connect(node, true);
                    self.watch_for(patience);
                }
                // Reconnecting can take longer than `patience`, and the caches refill only then.
                self.watch_for(2 * patience);
            }
            Fault::Snapshot => {
                self.connect(follower, false);
                // Wait until the connection is closed, or the entries in flight would arrive later.
                self.watch_for(Duration::from_millis(2_200));
                // The last writes of counters must be in the snapshot, and not in entries after it.
                self.book.is_quiet.set(true);
                self.watch_for(Duration::from_millis(100));
                let missed = self.sim.status(leader).applied;
                let value = "v".repeat(10_000);
                while self.sim.status(leader).log_first <= missed {
                    self.sim.begin(leader, &[&["SET", "filler", &value]]);
                    self.watch_for(Duration::from_millis(20));
                }
                self.connect(follower, true);
                self.watch_for(2 * patience);
                assert!(self.sim.status(follower).snapshots_installed > 0);
            }
            Fault::LeaderKilled => {
                self.sim.stop(leader, KillMode::Process);
                self.watch_for(patience);
                self.sim.start(leader);
                self.watch_for(2 * patience);
            }
            Fault::Growth => {
                let seed = self.sim.world.digest();
                grow_under_faults(seed, self, |host_set| &mut host_set.sim, Self::watch_for);
                self.watch_for(2 * patience);
            }
            Fault::SmallTable => {
                let set = ["CONFIG", "SET", "tracking-table-max-keys", "5"];
                (1..=3).for_each(|node| assert_eq!(self.sim.ask(node, &set).0, ok()));
                self.watch_for(2 * patience);
            }
        }
    }
}

/// Returns by how much an outdated value exceeded its allowed time in a cache, if any did.
fn overstay(seed: u64, engine: EngineKind, shards: u16, fault: Fault) -> Option<Duration> {
    // With slow ticks, the follower installs its snapshot before it suspects that its state is
    // stale.
    let tick = Duration::from_millis(if fault == Fault::Snapshot { 100 } else { 30 });
    let adjust = move |_: &NodeSpec, config: &mut Config| {
        (config.entries_kept, config.pace.tick) = (8, tick);
    };
    let mut host_set = match fault {
        Fault::Growth => Fixture::new(growable(seed, engine, shards, adjust), true),
        _ => Fixture::new(Sim::of_three(seed, engine, shards, adjust), shards > 0),
    };
    host_set.watch_for(Duration::from_secs(2));
    let [some, all] = host_set.book.told.get();
    assert!(some > 100 && all == 0, "without faults: {some} keys, {all} times everything");
    assert!(
        host_set.longest < Duration::from_millis(500),
        "without faults: {:?}",
        host_set.longest
    );
    let patience = 36 * tick;
    host_set.suffer(fault, patience);
    // Writes keep invalidating values, so the number of cached values fluctuates.
    let has_refilled = (0..10).any(|_| {
        host_set.watch_for(Duration::from_millis(100));
        host_set.caches.iter().map(|cache| cache.borrow().len()).sum::<usize>() > 50
    });
    assert!(has_refilled, "seed {seed}: the caches do not refill");
    // Allow for the node's check once per tick, and for a client's pause between reads.
    host_set.longest.checked_sub(patience + tick + Duration::from_millis(120))
}

#[test]
fn client_side_caches_keep_no_stale_value_after_node_faults_or_splits() {
    for (seed, engine, shards, fault) in [
        (1, EngineKind::Memory, 0, Fault::CutOff),
        (2, EngineKind::Memory, 0, Fault::Snapshot),
        (3, EngineKind::Disk, 0, Fault::Snapshot),
        (4, EngineKind::Disk, 0, Fault::LeaderKilled),
        (5, EngineKind::Memory, 0, Fault::SmallTable),
        (6, EngineKind::Memory, 2, Fault::CutOff),
        (7, EngineKind::Disk, 2, Fault::Snapshot),
        (8, EngineKind::Disk, 0, Fault::Growth),
    ] {
        assert_eq!(
            overstay(seed, engine, shards, fault),
            None,
            "seed {seed}, {engine:?}, {fault:?}"
        );
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_node_that_fails_to_invalidate_client_side_caches_is_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    for (bug, fault) in [
        (PlantedBug::CutOffKeepsCaches, Fault::CutOff),
        (PlantedBug::SnapshotKeepsCaches, Fault::Snapshot),
    ] {
        plant(Some(bug));
        // Not every run leaves an outdated value in a cache.
        let found = (1..9).find_map(|seed| overstay(seed, EngineKind::Memory, 0, fault));
        plant(None);
        assert!(found.is_some(), "{bug:?} was not found");
    }
}
