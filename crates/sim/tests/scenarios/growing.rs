//! Tests the administrative operations that split and balance shards, and their preconditions.
//! Clients stay connected through the router, and must see no errors while the cluster grows.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::growth::SplitStep;
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::slot::slot;
use quorate_api::versioned::{LeaseGrant, Put};
use quorate_consensus::TERMS_APART;
use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_node::Config;
use quorate_node::shards::{Layout, NodeShardingRole};
use quorate_sim::check::judge;
use quorate_sim::client::{ClientContext, ReadLevel, web, within, workload};
use quorate_sim::cluster::{NodeSpec, OPERATOR_PORT};
use quorate_sim::history::Outcome;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::{Frame, Reader, encode_request};
use quorate_sim::shards::tags;
use quorate_sim::world::KillMode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::healing::{in_zones, join, members, order};
use crate::shards::watch_for;
use crate::sim::{LONG, Sim, ok};
use crate::versioned::WakeCheckedStream;

const STEP: Duration = Duration::from_millis(20);
const MIB: u64 = 1 << 20;

/// Creates three nodes with `shards` shards, and hosts for three more nodes.
pub(crate) fn three(
    seed: u64,
    shards: u16,
    adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
) -> Sim {
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        if config.sharding == NodeShardingRole::Unsupported {
            config.sharding = NodeShardingRole::None;
        }
        adjust(spec, config);
    };
    let look = move |spec: &mut NodeSpec| {
        spec.shards = shards;
        // Seed 1 has only the memory engine.
        spec.engine =
            if spec.number == seed && seed > 1 { EngineKind::Disk } else { EngineKind::Memory };
    };
    in_zones(seed, 3, look, adjust)
}

/// A connection that stays open.
#[derive(Clone, Default)]
struct OpenConnection {
    unsent: Rc<RefCell<Vec<u8>>>,
    received: Rc<RefCell<Vec<u8>>>,
}

impl OpenConnection {
    fn to(sim: &mut Sim, number: usize) -> Self {
        let (line, addr) = (Self::default(), sim.cluster.addresses()[number - 1].clone());
        let (Self { unsent, received }, host) = (line.clone(), sim.world.add_host("a client"));
        sim.world.start(host, move |env| -> Task {
            Box::pin(async move {
                let (mut stream, mut buffer) = (env.net.connect(&addr).await.unwrap(), [0; 4096]);
                loop {
                    stream.write_all(&unsent.take()).await.unwrap();
                    if let Some(len) = within(&env, STEP, stream.read(&mut buffer)).await {
                        let len = len.ok().filter(|len| *len > 0).expect("it stays open");
                        received.borrow_mut().extend(&buffer[..len]);
                    }
                }
            })
        });
        line
    }

    /// A new connection, on which these commands have been answered.
    fn after(sim: &mut Sim, number: usize, commands: &[&str]) -> Self {
        let line = Self::to(sim, number);
        let replies = line.ask(sim, commands);
        assert!(!replies.iter().any(|it| matches!(it, Frame::Error(_))), "{replies:?}");
        line
    }

    fn send(&self, command: &str) {
        encode_request(&Vec::from_iter(command.split(' ')), &mut self.unsent.borrow_mut());
    }

    fn frames(&self) -> Vec<Frame> {
        let mut reader = Reader::default();
        reader.feed(&self.received.borrow());
        std::iter::from_fn(|| reader.next_frame().unwrap()).collect()
    }

    /// Waits until at least `count` frames have arrived, and takes all frames.
    #[track_caller]
    fn take(&self, sim: &mut Sim, count: usize) -> Vec<Frame> {
        let limit = sim.world.now() + LONG;
        while self.frames().len() < count {
            assert!(sim.world.now() < limit, "only {} of {count} frames", self.frames().len());
            sim.run_for(5 * STEP);
        }
        let frames = self.frames();
        self.received.take();
        frames
    }

    #[track_caller]
    fn ask(&self, sim: &mut Sim, commands: &[&str]) -> Vec<Frame> {
        commands.iter().for_each(|command| self.send(command));
        self.take(sim, commands.len())
    }

    /// Creates `key` over HTTP, with an idempotency key. Returns the status and the entity tag.
    fn create(&self, sim: &mut Sim, key: &str) -> Vec<String> {
        let head = format!("Host: localhost\r\nIf-None-Match: *\r\nIdempotency-Key: once-{key}");
        let request = format!("PUT /v1/kv/{key} HTTP/1.1\r\n{head}\r\nContent-Length: 1\r\n\r\nv");
        self.unsent.replace(request.into());
        sim.until("an answer", |_| !self.received.borrow().is_empty());
        let answer = String::from_utf8(self.received.take()).unwrap();
        let lines = answer.lines().filter(|it| it.starts_with("HTTP") || it.starts_with("etag"));
        lines.map(str::to_owned).collect()
    }
}

/// The clients of the first three nodes: random sessions, one with a long pipeline of increments, a
/// subscriber to those increments' events, and one blocked client per hash tag.
struct Workload {
    random: ClientContext,
    tags: Vec<String>,
    counting: OpenConnection,
    rounds: usize,
    subscriber: OpenConnection,
    blocked: Vec<OpenConnection>,
}

impl Workload {
    fn start(sim: &mut Sim) -> Self {
        OpenConnection::after(sim, 1, &["CONFIG SET notify-keyspace-events K$"]);
        let subscriber = OpenConnection::after(sim, 2, &["PSUBSCRIBE __keyspace@0__:*counted"]);
        let block = |(number, tag): (usize, &String)| {
            let line = OpenConnection::to(sim, number % 3 + 1);
            line.send(&format!("BLPOP {tag}jobs 0"));
            line
        };
        let tags = tags(4);
        let blocked = tags.iter().enumerate().map(block).collect();
        let nodes = sim.cluster.addresses()[..3].to_vec();
        let random = ClientContext::new(sim.world.clock(), nodes).with_shards(4);
        for number in 1..=4 {
            let (host, clients) = (sim.world.add_host("a random client"), random.clone());
            let session = if number == 4 { web::session } else { workload::session };
            sim.world.start(host, move |env| session(clients, number, ReadLevel::Quorum, env));
        }
        Self { random, tags, counting: OpenConnection::to(sim, 3), rounds: 0, subscriber, blocked }
    }

    #[track_caller]
    fn until(&mut self, sim: &mut Sim, what: &str, done: impl Fn(&Sim) -> bool) {
        let limit = sim.world.now() + 2 * LONG;
        while !done(sim) {
            assert!(sim.world.now() < limit, "{what}: not in time; {:?}", layout(sim));
            self.tags.iter().for_each(|tag| self.counting.send(&format!("INCR {tag}counted")));
            self.rounds += 1;
            sim.run_for(STEP);
            sim.cluster.watch().look();
        }
    }

    /// Sends an operator request to node `number`, and returns the reply.
    #[track_caller]
    fn order(&mut self, sim: &mut Sim, number: u64, words: &str) -> Frame {
        let words = Vec::from_iter(words.split(' '));
        let asked = sim.begin_anywhere(&format!("n{number}:{OPERATOR_PORT}"), &[&words]);
        self.until(sim, "the answer", |_| asked.is_answered());
        asked.so_far().remove(0)
    }

    #[track_caller]
    fn until_at_rest(&mut self, sim: &mut Sim, shards: u16) {
        self.until(sim, "all is done", |sim| is_at_rest(sim, shards));
    }

    #[track_caller]
    fn check(self, sim: &mut Sim) {
        self.random.stopping.set(true);
        let count = self.rounds * self.tags.len();
        let expected = (1..).flat_map(|round| vec![Frame::Int(round); self.tags.len()]);
        for (reply, expected) in self.counting.take(sim, count).into_iter().zip(expected) {
            assert_eq!(reply, expected);
        }
        assert_eq!(self.subscriber.take(sim, count).len(), count, "one event for each write");
        for (tag, line) in self.tags.iter().zip(&self.blocked) {
            assert_eq!(line.frames(), [], "{tag}");
            let pushed = self.counting.ask(sim, &[&format!("RPUSH {tag}jobs job")]);
            let job = [format!("{tag}jobs"), "job".to_owned()].map(Frame::Bulk);
            assert_eq!(
                (pushed, line.take(sim, 1)),
                (vec![Frame::Int(1)], vec![Frame::Array(job.into())])
            );
        }
        watch_for(sim, 2);
        let history = self.random.history.borrow();
        // A transaction whose watched key has changed is no error.
        let is_answered = |outcome: &Outcome| match outcome {
            Outcome::NotApplied(why) => &**why == "aborted",
            other => matches!(other, Outcome::Done(_)),
        };
        let failed = history.operations.iter().filter(|it| !is_answered(&it.outcome));
        let failed = Vec::from_iter(failed.map(ToString::to_string));
        assert!(failed.is_empty() && history.operations.len() > 50, "{failed:#?}");
        let violations = [judge(&history).violations, sim.cluster.watch().violations()].concat();
        assert!(violations.is_empty(), "{violations:#?}");
        sim.until_shards_follow();
    }
}

pub(crate) fn layout(sim: &Sim) -> Layout {
    sim.leader().and_then(|it| sim.node(it).layout()).as_deref().cloned().unwrap_or_default()
}

fn is_at_rest(sim: &Sim, shards: u16) -> bool {
    let Some(root) = sim.leader().map(|number| sim.node(number)) else { return false };
    let (table, Some(layout)) = (root.table(), root.layout()) else { return false };
    (layout.map.count(), table.shards.len()) == (shards, shards.into())
        && layout.split.is_none()
        && layout.moves.is_empty()
        && !table.shards.values().any(|row| row.is_in_split)
}

fn until_at_rest(sim: &mut Sim, shards: u16) {
    sim.until("all is done", |sim| {
        sim.cluster.watch().look();
        is_at_rest(sim, shards)
    });
}

#[track_caller]
fn is_refused(sim: &mut Sim, words: &str, why: &str) {
    let answer = order(sim, words);
    let fits = |text: &str| text.starts_with("REFUSED") && text.contains(why);
    assert!(matches!(&answer, Frame::Error(text) if fits(text)), "{words}: {answer:?}");
}

#[test]
fn growing_to_four_shards_preserves_connections_watches_and_leases() {
    let sim = &mut three(2, 0, |_, _| ());
    let mut watcher = WakeCheckedStream::of_all(sim, 3);
    let lease = sim.run(1, &LeaseGrant { ttl: 25, id: 0 }).id;
    sim.run(1, &Put { lease, ..Put::new("leased", "v") });
    let (browser, keys) = (OpenConnection::to(sim, 2), ["k0", "k1", "k2", "k3"]);
    let created = keys.map(|key| browser.create(sim, key));
    assert!(created[0][0].contains("201") && created[0].len() == 2, "{created:?}");
    let [calm, disturbed] = ["WATCH k0", "WATCH k1"].map(|it| OpenConnection::after(sim, 1, &[it]));
    let caching = OpenConnection::after(sim, 2, &["HELLO 3", "CLIENT TRACKING ON", "GET k1"]);
    let mut load = Workload::start(sim);

    let follower = sim.leader().unwrap() % 3 + 1;
    for number in [follower, follower % 3 + 1] {
        assert_eq!(load.order(sim, number, "GROW 4"), ok());
    }
    load.until_at_rest(sim, 4);
    assert_eq!(load.order(sim, follower, "GROW 4"), ok());
    let all = |map: &ShardMap| {
        let mut slots = Vec::from_iter(map.iter().map(|(_, slots)| slots.to_string()));
        slots.sort();
        slots
    };
    assert_eq!(all(&layout(sim).map), all(&ShardMap::even(4)));

    assert_eq!(keys.map(|key| browser.create(sim, key)), created);
    assert_eq!(sim.ask(3, &["SET", "k1", "new"]).0, ok());
    for (line, key, outcome) in
        [(calm, "k0", Frame::Array(vec![ok()])), (disturbed, "k1", Frame::Nil)]
    {
        assert_eq!(line.ask(sim, &["MULTI", &format!("SET {key} mine"), "EXEC"])[2], outcome);
    }
    assert!(format!("{:?}", caching.take(sim, 1)).contains("invalidate"));
    assert_eq!(caching.ask(sim, &["GET k1"]), [Frame::Bulk("new".to_owned())]);
    assert_eq!(sim.ask(3, &["SET", "k1", "newer"]).0, ok());
    assert!(format!("{:?}", caching.take(sim, 1)).contains("k1"));
    sim.run(2, &Put::new("after", "v"));
    load.check(sim);
    let events = watcher.events(sim, 3);
    let changed = Vec::from_iter(events.iter().map(|event| &event.kv.key[..]));
    assert_eq!(changed, [&b"leased"[..], b"after", b"leased"], "the lease ends after the splits");
}

#[test]
fn new_shards_start_on_different_leaders_and_keep_them() {
    for seed in 1..=4 {
        let sim = &mut three(seed, 0, |_, _| ());
        assert_eq!(order(sim, "GROW 3"), ok());
        until_at_rest(sim, 3);
        watch_for(sim, 6);
        let mut leaders = [1, 2, 3].map(|shard| {
            sim.group = ShardId(shard);
            let leader = sim.leader().unwrap();
            let elections = sim.status(leader).term % TERMS_APART;
            assert_eq!(elections, 1, "seed {seed}, shard {shard}");
            leader
        });
        leaders.sort_unstable();
        assert_eq!(leaders, [1, 2, 3], "seed {seed}");
    }
}

#[test]
fn an_operator_can_split_one_slot_into_its_own_shard_under_load() {
    let sim = &mut three(3, 2, |_, _| ());
    let mut load = Workload::start(sim);
    let busy = slot(load.tags[3].as_bytes());
    for number in [2, 3] {
        assert_eq!(load.order(sim, number, &format!("SPLIT {busy}")), ok());
    }
    load.until_at_rest(sim, 3);
    assert_eq!(layout(sim).map.slots(ShardId(3)), Some(&busy.to_string().parse().unwrap()));
    load.check(sim);
    assert_eq!(order(sim, &format!("SPLIT {busy}")), ok());
    is_refused(sim, "SPLIT 8191-8192", "slot 8191 is in shard 1 and slot 8192 in shard 2");
    is_refused(sim, "GROW 2", "can't be merged");
    is_refused(sim, "GROW 65", "only 64 shards are possible");
    is_refused(sim, "CANCEL", "no split");
    assert_eq!(layout(sim).map.count(), 3);
}

#[test]
fn a_cluster_scales_to_six_nodes_adds_a_shard_and_shrinks_to_three_under_load() {
    let sim = &mut three(4, 3, |_, _| ());
    let mut load = Workload::start(sim);
    assert_eq!(load.order(sim, 2, "BALANCE"), Frame::Array(Vec::new()));
    (4..=6).for_each(|number| join(sim, number));
    load.until(sim, "they report", |sim| sim.node(2).table().loads.len() == 6);
    assert!(matches!(load.order(sim, 2, "BALANCE"), Frame::Array(moves) if moves.len() >= 3));
    load.until_at_rest(sim, 3);
    assert_eq!(load.order(sim, 5, "GROW 4"), ok());
    load.until_at_rest(sim, 4);
    // The new shard stays on its parent's nodes, which may be the first three.
    let placement = Vec::from_iter(layout(sim).placement.into_iter().map(BTreeSet::from_iter));
    assert!(placement[..3].contains(&placement[3]), "{placement:?}");
    assert!(placement.iter().flatten().any(|name| name.as_str() > "n3"), "{placement:?}");
    for number in 4..=6 {
        assert_eq!(load.order(sim, 1, &format!("LEAVE n{number}")), ok());
        load.until(sim, "it ends", |sim| !sim.world.is_up(sim.host(number)));
        sim.stop(number, KillMode::Process);
    }
    load.until_at_rest(sim, 4);
    assert_eq!(members(sim).len(), 3);
    load.check(sim);
}

#[test]
fn the_first_split_is_refused_while_any_precondition_fails() {
    let sim = &mut three(1, 0, |spec, config| {
        if spec.number == 4 {
            config.sharding = NodeShardingRole::Unsupported;
        }
    });
    is_refused(sim, "SPLIT 1", "no shards");
    join(sim, 4);
    sim.until("it has joined", |sim| members(sim).iter().filter(|it| it.voter).count() == 4);
    is_refused(sim, "GROW 2 FORCE", "n4 is an embedded node");
    sim.stop(4, KillMode::Power);
    watch_for(sim, 3);
    is_refused(sim, "GROW 2 FORCE", "n4 can't be reached");
    assert_eq!(order(sim, "LEAVE n4"), ok());
    OpenConnection::after(sim, 2, &["SUNION a b"]);
    watch_for(sim, 2);
    is_refused(sim, "GROW 2", "SUNION");
    assert_eq!(layout(sim).version, 0, "a refusal stores nothing");
    assert_eq!(order(sim, "GROW 2 FORCE"), ok());
    until_at_rest(sim, 2);
}

#[test]
fn growth_splits_database_0_evenly_and_counts_each_expired_key_once() {
    let sim = &mut three(1, 0, |_, config| config.scrub_every = Duration::from_hours(24));
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    let lines = [OpenConnection::to(sim, 1), OpenConnection::after(sim, 1, &["SELECT 1"])];
    for (line, key) in lines.iter().flat_map(|line| (0..32).map(move |key| (line, key))) {
        assert_eq!(line.ask(sim, &[&format!("SETRANGE k{key} 99999 x")]), [Frame::Int(100_000)]);
    }
    assert_eq!(order(sim, "GROW 4"), ok());
    let (mut brief, limit) = (0, sim.world.now() + LONG);
    while !is_at_rest(sim, 4) {
        assert!(sim.world.now() < limit, "{:?}", layout(sim));
        assert_eq!(lines[0].ask(sim, &[&format!("SET brief{brief} v PX 1")]), [ok()]);
        brief += 1;
    }
    watch_for(sim, 3);
    let table = sim.node(sim.leader().unwrap()).table();
    let keys = Vec::from_iter(table.shards.values().map(|row| row.status.keys() % 32));
    assert!(keys.iter().all(|keys| (7..=9).contains(keys)), "{keys:?}");
    let stats = format!("{:?}", lines[0].ask(sim, &["INFO stats"]));
    assert!(stats.contains(&format!("expired_keys:{brief}\\r")), "{brief}: {stats}");
}

/// Creates nodes whose memory is more than half full, mostly with keys in the upper slots.
fn more_than_half_full(shards: u16) -> Sim {
    let mut sim = three(1, shards, |_, config| {
        (config.max_memory_bytes, config.scrub_every) = (16 * MIB, Duration::from_hours(24));
        config.segment_bytes = 16 << 20;
    });
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    let keys = (0..).map(|it| format!("k{it}")).filter(|key| slot(key.as_bytes()) >= 8192);
    for key in keys.take(90) {
        assert_eq!(sim.ask(1, &["SETRANGE", &key, "99999", "x"]).0, Frame::Int(100_000));
    }
    watch_for(&mut sim, 2);
    sim
}

#[test]
fn a_first_split_without_enough_memory_needs_both_force_and_an_eviction_policy() {
    let sim = &mut more_than_half_full(0);
    is_refused(sim, "GROW 2 FORCE", "`quorate config set max-memory 24mb`");
    OpenConnection::after(sim, 1, &["CONFIG SET maxmemory-policy allkeys-lru"]);
    watch_for(sim, 1);
    is_refused(sim, "GROW 2", "evicts up to half of the keys");
    assert_eq!(order(sim, "GROW 2 FORCE"), ok());
    until_at_rest(sim, 2);
    let keys = sim.ask(1, &["DBSIZE"]).0;
    assert!(matches!(keys, Frame::Int(45..=90)), "{keys:?}");
}

#[test]
fn a_split_by_slots_is_refused_if_it_would_evict_keys_not_declared_as_cache() {
    let sim = &mut more_than_half_full(1);
    OpenConnection::after(sim, 1, &["CONFIG SET maxmemory-policy allkeys-lru"]);
    watch_for(sim, 1);
    is_refused(sim, "SPLIT 8192-16383", "`quorate cache add`");
    assert_eq!(sim.ask(1, &["DBSIZE"]).0, Frame::Int(90));
}

#[test]
fn while_nodes_have_free_memory_a_large_shard_neither_evicts_nor_refuses_writes() {
    for policy in ["volatile-lru", "allkeys-lru"] {
        let sim = &mut more_than_half_full(0);
        (1..=3).for_each(|number| {
            drop(OpenConnection::after(sim, number, &["CONFIG SET maxmemory 28mb"]));
        });
        let policy = format!("CONFIG SET maxmemory-policy {policy}");
        // Use database 1, which a split by slots never divides.
        let line = OpenConnection::after(
            sim,
            1,
            &[&policy, "SWAPDB 0 1", "SELECT 1", "SET lock 1 EX 9999"],
        );
        let mut load = Workload::start(sim);
        assert_eq!(load.order(sim, 2, "GROW 4 FORCE"), ok());
        load.until_at_rest(sim, 4);
        load.check(sim);
        assert_eq!(line.ask(sim, &["SET more 1", "EXISTS lock"]), [ok(), Frame::Int(1)]);
        let stats = format!("{:?}", line.ask(sim, &["INFO stats"]));
        assert!(stats.contains("evicted_keys:0\\r"), "{policy}: {stats}");
    }
}

#[test]
fn a_leader_with_the_disk_engine_checks_the_first_split_against_its_followers_memory() {
    let sim = &mut three(2, 0, |_, config| config.max_memory_bytes = 4 * MIB);
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    // Small keys use much more memory than their size in bytes.
    for round in 0..24 {
        let pairs = Vec::from_iter((0..1000).map(|it| format!("{round}:{it} 1")));
        OpenConnection::after(sim, 1, &["SELECT 1", &format!("MSET {}", pairs.join(" "))]);
    }
    let held = sim.status(1).engine_memory_bytes;
    let limit = format!("CONFIG SET maxmemory {}", 2 * held);
    [1, 3].into_iter().for_each(|number| drop(OpenConnection::after(sim, number, &[&limit])));
    sim.stop(2, KillMode::Power);
    sim.start(2);
    watch_for(sim, 4);
    assert_eq!(order(sim, "TRANSFER n2"), ok());
    is_refused(sim, "GROW 2", "n1 has too little memory");
}

#[test]
fn growth_uses_a_memory_limit_that_was_just_raised() {
    let sim = &mut more_than_half_full(0);
    (1..=3).for_each(|number| {
        drop(OpenConnection::after(sim, number, &["CONFIG SET maxmemory 24mb"]));
    });
    assert_eq!(order(sim, "GROW 2"), ok());
    until_at_rest(sim, 2);
    assert_eq!(sim.ask(1, &["DBSIZE"]).0, Frame::Int(90));
}

#[test]
fn splits_are_refused_during_an_import() {
    let sim = &mut three(1, 1, |_, _| ());
    OpenConnection::after(sim, 2, &["IMPORT STEP 0 1 start"]);
    for words in ["GROW 2", "SPLIT 1"] {
        is_refused(sim, words, "an import has not finished");
    }
    OpenConnection::after(sim, 2, &["IMPORT END"]);
    assert_eq!(order(sim, "GROW 2"), ok());
}

#[test]
fn a_split_refused_for_lack_of_memory_succeeds_after_new_nodes_join() {
    let sim = &mut more_than_half_full(1);
    is_refused(
        sim,
        "GROW 2",
        "n3 has too little memory. Free up space, or run `quorate shard balance`",
    );
    assert_eq!(order(sim, "BALANCE"), Frame::Array(Vec::new()));
    (4..=6).for_each(|number| join(sim, number));
    sim.until("they have joined", |sim| members(sim).len() == 6);
    assert_eq!(order(sim, "GROW 3"), ok());
    until_at_rest(sim, 3);
    let mut second = layout(sim).placement[1].clone();
    second.sort();
    assert_eq!(second, ["n4", "n5", "n6"]);
    watch_for(sim, 2);
    let table = sim.node(sim.leader().unwrap()).table();
    let mut keys = Vec::from_iter(table.shards.values().map(|row| row.status.keys()));
    keys.sort_unstable();
    assert!(keys[0] >= 20 && keys[2] <= 47, "{keys:?}");
    assert_eq!(sim.ask(5, &["DBSIZE"]).0, Frame::Int(90));
    sim.until_shards_follow();
}

#[test]
fn growth_reports_what_it_waits_for_can_be_cancelled_and_tolerates_a_lost_node() {
    let sim = &mut three(1, 1, |_, _| ());
    assert_eq!(order(sim, "POLICY replace-after 8s"), ok());
    assert_eq!(order(sim, "BALANCE"), Frame::Array(Vec::new()));
    join(sim, 4);
    let stall = |sim: &mut Sim| {
        assert_eq!(order(sim, "GROW 3"), ok());
        sim.until("a plan", |sim| layout(sim).split.is_some());
        sim.stop(3, KillMode::Power);
        sim.until("it says why it waits", |sim| {
            let table = sim.node(2).table();
            let step = table.progress.as_ref().map(|progress| progress.step);
            (table.split_obstacle.as_deref(), step)
                == (Some("n3 does not answer"), Some(SplitStep::Copying))
        });
    };
    stall(sim);
    assert_eq!(order(sim, "CANCEL"), ok());
    sim.start(3);
    watch_for(sim, 3);
    assert!(is_at_rest(sim, 1));
    stall(sim);
    until_at_rest(sim, 3);
    assert!(!layout(sim).placement.concat().contains(&"n3".to_owned()), "{:?}", layout(sim));
}
