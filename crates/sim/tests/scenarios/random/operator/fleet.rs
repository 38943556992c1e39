//! Runs the cluster for the random operator test, with a supervisor that restarts nodes and a
//! client that writes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_api::versioned::first;
use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_node::{Config, JoinMode, Node};
use quorate_sim::client::operator::RemovalReason;
use quorate_sim::cluster::{NodeSpec, OPERATOR_PORT, PORT};
use quorate_sim::world::{ExitReason, KillMode, Random, SimTime};

use super::{Profile, SECOND};
use crate::healing::order;
use crate::queues::Connection;
use crate::random::archive::place::{FakeBucket, schedule};
use crate::sim::{Sim, ok};

/// No host is used twice, so this limits the joins of a run.
const HOSTS: u64 = 12;
const NODES_MAX: usize = 6;
const SUPERVISE_EVERY: Duration = Duration::from_millis(200);

/// How a new node enters the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinMethod {
    Joins,
    /// The node waits until an operator adds it.
    Waits,
}

#[derive(Clone, Copy, Debug)]
struct NodeFlags {
    port: u16,
    entry: JoinMethod,
}

/// The state that the test shares with the nodes' start-up code and with the client.
#[derive(Default)]
pub(super) struct SharedState {
    /// The flags of each node that has not been removed, by host number.
    nodes: RefCell<BTreeMap<u64, NodeFlags>>,
    /// The keys whose writes were acknowledged. Each key is also its own value.
    pub(super) acknowledged: RefCell<BTreeSet<String>>,
    pub(super) stops_writing: Cell<bool>,
}

impl SharedState {
    fn addresses(&self) -> BTreeMap<u64, String> {
        let nodes = self.nodes.borrow();
        nodes.iter().map(|(number, flags)| (*number, format!("n{number}:{}", flags.port))).collect()
    }

    fn configure(&self, number: u64, config: &mut Config) {
        let mut others = self.addresses();
        config.peer_addr = others.remove(&number).unwrap();
        config.client_addr = config.peer_addr.clone();
        config.pace.tick = Duration::from_millis(50);
        config.scrub_every = Duration::from_hours(24);
        let others = others.into_values().collect();
        match self.nodes.borrow()[&number].entry {
            _ if number == 1 => {}
            JoinMethod::Joins => config.entrance = JoinMode::Join(others),
            JoinMethod::Waits => config.entrance = JoinMode::Wait,
        }
    }

    async fn write(self: Rc<Self>, env: Env) {
        for count in (0..).take_while(|_| !self.stops_writing.get()) {
            let key = format!("<key {count}>");
            let addresses = Vec::from_iter(self.addresses().into_values());
            let address = &addresses[count % addresses.len()];
            let set =
                async { Connection::open(&env, address).await.ask(&["SET", &key, &key]).await };
            let timeout = async {
                env.clock.sleep(SECOND / 2).await;
                None
            };
            if first(set, timeout).await == Some(ok()) {
                self.acknowledged.borrow_mut().insert(key);
            }
            env.clock.sleep(SECOND / 8).await;
        }
    }
}

pub(super) struct TestCluster {
    pub(super) sim: Sim,
    pub(super) shared: Rc<SharedState>,
    pub(super) location: FakeBucket,
    /// False if the nodes that join later have default flags, and thus no backup location.
    pub(super) all_archive: bool,
    /// The highest number of voters that any policy has specified.
    pub(super) most_voters_wanted: usize,
    /// The supervisor does not restart these nodes.
    pub(super) held_down: BTreeSet<u64>,
    /// The number of removals that were requested since the cluster last converged.
    pub(super) pending_removals: usize,
    pub(super) history: Vec<String>,
    next_host: u64,
    /// The nodes that have learned of their removal.
    removed: BTreeSet<u64>,
}

impl TestCluster {
    /// Starts three voters with an archive and a policy, and the spares of `profile`.
    pub(super) fn new(seed: u64, profile: &Profile, random: &mut Random) -> Self {
        let shards = *random.pick(profile.shards).unwrap();
        let all_archive = random.one_in(2);
        // If only one node has a backup location, some shard soon has no replica on that node. With
        // three such nodes, a shard rarely leaves all of them.
        let archivers = if seed.is_multiple_of(3) { 3 } else { 1 };
        let (shared, location) = (Rc::<SharedState>::default(), FakeBucket::default());
        let flags = NodeFlags { port: PORT, entry: JoinMethod::Joins };
        shared.nodes.borrow_mut().extend([1, 2, 3].map(|number| (number, flags)));
        let look = move |spec: &mut NodeSpec| {
            let is_on_disk = (seed + spec.number).is_multiple_of(4);
            spec.engine = if is_on_disk { EngineKind::Disk } else { EngineKind::Memory };
            (spec.shards, spec.may_grow) = (shards, true);
        };
        let (of_nodes, destination) = (Rc::clone(&shared), location.clone());
        let adjust = move |spec: &NodeSpec, config: &mut Config| {
            of_nodes.configure(spec.number, config);
            config.backups = (all_archive || spec.number <= archivers).then(schedule);
        };
        let started = move |spec: &NodeSpec, node: &Node| destination.serve(spec, node);
        let mut sim = Sim::of_hosts(seed, [3, HOSTS - 3], look, adjust, started);
        sim.start_all(3);
        sim.until("the first backup is recorded", |sim| {
            sim.status(1).backup.is_some_and(|backup| backup.history.last.is_some())
        });
        assert_eq!(order(&mut sim, "POLICY replace-after 4s"), ok());
        if shards > 0 && !random.one_in(3) {
            order(&mut sim, "BALANCE");
        }
        let (client, of_client) = (sim.world.add_host("writer"), Rc::clone(&shared));
        sim.world.start(client, move |env| Box::pin(of_client.write(env)));
        let mut fleet = Self {
            sim,
            shared,
            location,
            all_archive,
            most_voters_wanted: 3,
            held_down: BTreeSet::new(),
            pending_removals: 0,
            history: vec![format!("{shards} shards; all nodes archive: {all_archive}")],
            next_host: 4,
            removed: BTreeSet::new(),
        };
        for _ in 0..random.within(profile.spares.clone()) {
            fleet.add_node(JoinMethod::Joins);
        }
        fleet.run_for(3 * SECOND);
        fleet
    }

    pub(super) fn record(&mut self, event: &str) {
        self.history.push(format!("{:?}: {event}", self.sim.world.now()));
    }

    pub(super) fn name(&self, number: u64) -> String {
        self.sim.cluster.name(self.sim.host(number))
    }

    /// The node's address; empty after its removal.
    pub(super) fn address(&self, number: u64) -> String {
        self.shared.addresses().remove(&number).unwrap_or_default()
    }

    pub(super) fn nodes(&self) -> Vec<u64> {
        self.shared.nodes.borrow().keys().copied().collect()
    }

    pub(super) fn running(&self) -> Vec<u64> {
        let mut nodes = self.nodes();
        nodes.retain(|number| self.sim.world.is_up(self.sim.host(*number)));
        nodes
    }

    pub(super) fn add_node(&mut self, entry: JoinMethod) -> Option<u64> {
        let is_full = entry == JoinMethod::Joins && self.nodes().len() >= NODES_MAX;
        let number = Some(self.next_host).filter(|number| !is_full && *number <= HOSTS)?;
        self.next_host += 1;
        self.shared.nodes.borrow_mut().insert(number, NodeFlags { port: PORT, entry });
        crate::healing::join(&mut self.sim, number);
        Some(number)
    }

    /// Restarts with `--join` the nodes that still wait because a replacement request failed.
    pub(super) fn join_waiting_nodes(&mut self) {
        for number in self.nodes() {
            let mut nodes = self.shared.nodes.borrow_mut();
            let entry =
                std::mem::replace(&mut nodes.get_mut(&number).unwrap().entry, JoinMethod::Joins);
            if entry == JoinMethod::Waits {
                self.sim.stop(number, KillMode::Process);
            }
        }
    }

    /// Chooses a node to remove, provided that three nodes remain.
    pub(super) fn choose_leaver(&mut self, random: &mut Random) -> Option<String> {
        let members = crate::healing::members(&self.sim);
        if members.len() <= 3 + self.pending_removals {
            return None;
        }
        self.pending_removals += 1;
        random.pick(&members).map(|member| member.id.clone())
    }

    /// Sends an administrative command to a random node.
    pub(super) fn send(&mut self, random: &mut Random, command: &str) {
        self.send_words(random, &Vec::from_iter(command.split(' ')));
    }

    /// Like [`TestCluster::send`], for arguments that contain spaces.
    pub(super) fn send_words(&mut self, random: &mut Random, words: &[&str]) {
        let number = *random.pick(&self.running()).unwrap();
        self.record(&format!("{}, sent to n{number}", words.join(" ")));
        self.sim.begin_anywhere(&format!("n{number}:{OPERATOR_PORT}"), &[words]);
    }

    pub(super) fn hold_down(&mut self, number: u64, how: KillMode) {
        self.note_removals();
        self.sim.stop(number, how);
        self.held_down.insert(number);
    }

    /// Gives the node another port at its next start.
    pub(super) fn change_address(&self, number: u64) {
        if let Some(flags) = self.shared.nodes.borrow_mut().get_mut(&number) {
            flags.port += 10;
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let until = self.sim.world.now() + duration;
        while self.sim.world.now() < until {
            self.advance(until, || false);
        }
    }

    /// Runs for one interval of the supervisor, but at most until `deadline` or `is_noticed`.
    pub(super) fn advance(&mut self, deadline: SimTime, is_noticed: impl Fn() -> bool) {
        self.supervise();
        let world = &mut self.sim.world;
        world.forget_steps();
        let until = deadline.min(world.now() + SUPERVISE_EVERY);
        while !world.run_until_or(until, &is_noticed) && !is_noticed() {
            if let Some((host, ExitReason::Panicked(message))) = world.take_ending() {
                panic!("{} panicked: {message}\n{:#?}", world.name(host), self.history);
            }
        }
        self.sim.cluster.watch().look();
    }

    fn note_removals(&mut self) {
        for (host, group, node) in self.sim.cluster.watch().members() {
            if group.0 == 0 && node.was_removed() {
                self.removed.insert(host.0.into());
            }
        }
    }

    /// Restarts the nodes that have exited, unless they were removed from the cluster.
    fn supervise(&mut self) {
        self.note_removals();
        for number in self.nodes() {
            let host = self.sim.host(number);
            if self.sim.world.is_up(host) || self.held_down.contains(&number) {
                continue;
            }
            // Releases the test's handle, which holds the lock on the data directory.
            self.sim.stop(number, KillMode::Process);
            if self.removed.contains(&number) {
                self.shared.nodes.borrow_mut().remove(&number);
                self.sim.cluster.removed(&mut self.sim.world, host, RemovalReason::ForGood);
            } else {
                self.sim.start(number);
            }
        }
    }
}
