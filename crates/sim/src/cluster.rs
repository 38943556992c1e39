//! Sets up the simulated cluster: it decides which hosts run nodes, and supplies the settings that
//! each node starts with.

use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;

use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_env::tasks::Task;

use crate::client::operator::{OperatorQueue, RemovalReason, Request, RoleChange};
use crate::engines::EngineMix;
use crate::fault::act::AdminOp;
use crate::observe::RunObserver;
use crate::tuning::Tuning;
use crate::world::{HostId, World};

/// The port of every node, on its own host.
pub const PORT: u16 = 7000;
/// The data directory of every node.
pub const DATA_DIR: &str = "/data";
/// The port on which every node accepts the simulated operator's requests.
pub const OPERATOR_PORT: u16 = 7001;

/// A node that the cluster is bootstrapped with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// The node's number, starting at 1.
    pub number: u64,
    /// The node's name, which is also its host's.
    pub name: String,
    /// The address at which other nodes reach the node.
    pub addr: String,
}

/// The thresholds for starting a new log segment, compacting the log and taking a snapshot. They
/// are small, so that these events are frequent in a run of half a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogThresholds {
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// A snapshot is made when the log is larger than this.
    pub snapshot_log_bytes: u64,
    /// The number of entries that remain in the log after a snapshot.
    pub entries_kept: u64,
    /// The effects of a script are staged in several entries if they are larger than this.
    pub staged_above_bytes: usize,
}

impl Default for LogThresholds {
    fn default() -> Self {
        Self {
            segment_bytes: 256 * 1024,
            snapshot_log_bytes: 64 * 1024,
            entries_kept: 1024,
            staged_above_bytes: usize::MAX,
        }
    }
}

/// The settings for the start of a node. They are the same the first time and after each crash: the
/// node must find out from its disk whether it is new.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// The node's number, starting at 1.
    pub number: u64,
    /// The host that the node runs on.
    pub host: HostId,
    /// How the node enters the cluster.
    pub entrance: JoinMode,
    /// The node's name.
    pub name: String,
    /// The node's zone, or empty if it has none.
    pub zone: String,
    /// The node's simulated environment.
    pub env: Env,
    /// The address on which the node listens for clients and other nodes.
    pub addr: String,
    /// The address on which the node accepts the simulated operator's requests.
    pub operator_addr: String,
    /// The data directory, which the node creates.
    pub data_dir: PathBuf,
    /// All nodes that should currently be members, including this one, sorted by number.
    pub members: Rc<[InitialMember]>,
    /// The number of times that the node was started before.
    pub restarts: u64,
    /// The thresholds for log segments and snapshots.
    pub sizes: LogThresholds,
    /// The unusual settings that the seed has chosen.
    pub tuning: Tuning,
    /// The node's storage engine.
    pub engine: EngineKind,
    /// The initial number of shards, if this node bootstraps the cluster.
    pub shards: u16,
    /// Whether the node supports sharding later, as `quorate serve` does. Otherwise it behaves like
    /// an embedded node.
    pub may_grow: bool,
    /// The observer that receives the node's internal events.
    pub watch: Rc<RunObserver>,
}

/// How a node enters the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinMode {
    /// The node bootstraps the cluster alone.
    Bootstraps,
    /// The node bootstraps the cluster together with the other nodes up to this number.
    Expects(u64),
    /// The node asks the existing members to add it.
    Joins,
    /// The node waits until an operator adds it.
    Waits,
}

/// A node's program: returns the main task of one process. When the task returns, the process has
/// ended.
pub type BootFn = dyn Fn(NodeSpec) -> Task;

/// The role of a host in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HostRole {
    /// The host is unused so far.
    Spare,
    /// The host runs a node.
    Node,
    /// A node that an operator is going to remove.
    Leaving,
    /// The node was replaced, but its vote may still be needed to leave the joint configuration. It
    /// therefore keeps running, and is restarted if necessary, until all nodes have had time to
    /// learn of the change.
    Succeeded,
    /// The host's node was removed permanently.
    Gone,
}

#[derive(Clone, Debug)]
struct NodeSlot {
    host: HostId,
    part: HostRole,
    entrance: JoinMode,
    name: String,
    /// The number of times that the node on this host was replaced by a new one.
    generation: u64,
    starts: u64,
}

/// The simulated nodes and their hosts.
#[derive(Clone)]
pub struct Cluster {
    boot: Rc<BootFn>,
    sizes: LogThresholds,
    tuning: Tuning,
    engines: EngineMix,
    members: Rc<[InitialMember]>,
    has_zones: bool,
    shards: u16,
    may_grow: bool,
    slots: Vec<NodeSlot>,
    watch: Rc<RunObserver>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("slots", &self.slots).finish_non_exhaustive()
    }
}

impl Cluster {
    /// Adds a host to the world for each of `count` nodes and `spares` spare nodes. None of them
    /// runs yet.
    pub fn new(
        world: &mut World,
        count: u64,
        spares: u64,
        boot: Rc<BootFn>,
        sizes: LogThresholds,
    ) -> Self {
        let member = |number| {
            let name = format!("n{number}");
            let addr = format!("{name}:{PORT}");
            InitialMember { number, name, addr }
        };
        let members: Rc<[InitialMember]> = (1..=count + spares).map(member).collect();
        let slot = |member: &InitialMember| NodeSlot {
            host: world.add_host(&member.name),
            part: if member.number <= count { HostRole::Node } else { HostRole::Spare },
            entrance: if member.number == 1 { JoinMode::Bootstraps } else { JoinMode::Joins },
            name: member.name.clone(),
            generation: 0,
            starts: 0,
        };
        let slots = members.iter().map(slot).collect();
        let engines = EngineMix::default();
        Self {
            boot,
            sizes,
            tuning: Tuning::default(),
            engines,
            members,
            has_zones: false,
            shards: 0,
            may_grow: false,
            slots,
            watch: Rc::default(),
        }
    }

    /// Selects which nodes use the disk engine.
    #[must_use]
    pub fn with_engines(self, engines: EngineMix) -> Self {
        Self { engines, ..self }
    }

    /// Gives the nodes unusual settings.
    #[must_use]
    pub fn with_tuning(self, tuning: Tuning) -> Self {
        Self { tuning, ..self }
    }

    /// Sets the initial number of shards. Zero means not sharded.
    #[must_use]
    pub fn with_shards(self, shards: u16) -> Self {
        Self { shards, ..self }
    }

    /// Allows an unsharded cluster to become sharded.
    pub fn allow_growth(&mut self) {
        self.may_grow = true;
    }

    /// Makes all nodes bootstrap the cluster together, instead of joining the first node.
    pub fn bootstrap_together(&mut self) {
        let count = self.live().count() as u64;
        for slot in self.slots.iter_mut().filter(|slot| slot.part == HostRole::Node) {
            slot.entrance = JoinMode::Expects(count);
        }
    }

    /// Puts the hosts into the zones `z1`, `z2` and `z0`, in turn.
    pub fn give_zones(&mut self) {
        self.has_zones = true;
    }

    /// The hosts of all nodes, including spare ones.
    pub fn hosts(&self) -> Vec<HostId> {
        self.slots.iter().map(|slot| slot.host).collect()
    }

    /// The observer of the nodes.
    pub fn watch(&self) -> Rc<RunObserver> {
        Rc::clone(&self.watch)
    }

    /// The addresses for clients: those of all hosts that are nodes or may become one.
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.addr.clone()).collect()
    }

    fn live(&self) -> impl Iterator<Item = &InitialMember> {
        let live =
            |(slot, _): &(&NodeSlot, _)| matches!(slot.part, HostRole::Node | HostRole::Leaving);
        self.slots.iter().zip(self.members.iter()).filter(live).map(|(_, member)| member)
    }

    /// Returns the operator addresses of the current nodes.
    pub fn operator_addresses(&self) -> Vec<String> {
        self.live().map(|member| format!("{}:{OPERATOR_PORT}", member.name)).collect()
    }

    /// Returns the names and addresses of the current nodes that are not being removed.
    pub fn staying(&self) -> Vec<(String, String)> {
        let stays = |(slot, _): &(&NodeSlot, _)| slot.part == HostRole::Node;
        let named =
            |(slot, member): (&NodeSlot, &InitialMember)| (slot.name.clone(), member.addr.clone());
        self.slots.iter().zip(self.members.iter()).filter(stays).map(named).collect()
    }

    /// The names of the nodes that were told to join and will stay.
    pub fn joining(&self) -> Vec<String> {
        let joins =
            |slot: &&NodeSlot| slot.part == HostRole::Node && slot.entrance != JoinMode::Waits;
        self.slots.iter().filter(joins).map(|slot| slot.name.clone()).collect()
    }

    /// Returns the hosts of the nodes that were removed permanently.
    pub fn gone(&self) -> Vec<HostId> {
        self.slots.iter().filter(|slot| slot.part == HostRole::Gone).map(|slot| slot.host).collect()
    }

    fn slot(&mut self, host: HostId) -> Option<&mut NodeSlot> {
        self.slots.iter_mut().find(|slot| slot.host == host)
    }

    /// The name of the node on `host`.
    pub fn name(&self, host: HostId) -> String {
        let slot = self.slots.iter().find(|slot| slot.host == host);
        slot.map(|slot| slot.name.clone()).unwrap_or_default()
    }

    /// Turns a spare host into a node; false when it is not a spare one.
    pub fn enlist(&mut self, host: HostId) -> bool {
        let spare = self.slot(host).filter(|slot| slot.part == HostRole::Spare);
        spare.map(|slot| slot.part = HostRole::Node).is_some()
    }

    /// Converts an action of the fault plan into a request, and queues it for the operator.
    pub fn order(&mut self, world: &mut World, order: AdminOp, operator_queue: &OperatorQueue) {
        let (host, leaving) = match order {
            AdminOp::Transfer(to) => {
                let to = to.and_then(|host| self.slot(host)).map(|slot| slot.name.clone());
                return operator_queue.order(Request::Transfer(to));
            }
            AdminOp::Promote(host) | AdminOp::Demote(host) => {
                let vote = if matches!(order, AdminOp::Promote(_)) {
                    RoleChange::Given
                } else {
                    RoleChange::Taken
                };
                if self.slot(host).is_some_and(|slot| slot.part == HostRole::Node) {
                    operator_queue.order(Request::Vote { name: self.name(host), vote });
                }
                return;
            }
            AdminOp::Shards(order) => return operator_queue.order(Request::Reshape(order)),
            AdminOp::Succeed { old, new } => return self.succeed(world, old, new, operator_queue),
            AdminOp::Remove(host) => (host, RemovalReason::ForGood),
            AdminOp::Replace(host) => (host, RemovalReason::Replaced),
        };
        if let Some(slot) = self.slot(host).filter(|slot| slot.part == HostRole::Node) {
            slot.part = HostRole::Leaving;
            operator_queue.order(Request::Leave { host, name: slot.name.clone(), leaving });
        }
    }

    /// Starts a node on the spare host `new`, and asks the operator to replace the node on `old`
    /// with it.
    fn succeed(
        &mut self,
        world: &mut World,
        old: HostId,
        new: HostId,
        operator_queue: &OperatorQueue,
    ) {
        let is = |slot: &NodeSlot, host, part| slot.host == host && slot.part == part;
        let there = self.slots.iter().any(|slot| is(slot, old, HostRole::Node));
        let place = self.slots.iter().position(|slot| is(slot, new, HostRole::Spare));
        let Some(place) = place.filter(|_| there) else { return };
        let Some(addr) = self.members.get(place).map(|member| member.addr.clone()) else { return };
        let Some(slot) = self.slots.get_mut(place) else { return };
        (slot.part, slot.entrance) = (HostRole::Node, JoinMode::Waits);
        if let Some(slot) = self.slot(old) {
            slot.part = HostRole::Leaving;
        }
        let (old_name, name) = (self.name(old), self.name(new));
        operator_queue.order(Request::Succeed { host: old, old: old_name, name, addr });
        self.start(world, new);
    }

    /// Records that the node on `host` was replaced by another node.
    pub fn succeeded(&mut self, host: HostId) {
        if let Some(slot) = self.slot(host) {
            slot.part = HostRole::Succeeded;
        }
    }

    /// Stops restarting the replaced nodes. Call this once all nodes have had time to learn of the
    /// replacements.
    pub fn dismiss_succeeded(&mut self) {
        for slot in self.slots.iter_mut().filter(|slot| slot.part == HostRole::Succeeded) {
            slot.part = HostRole::Gone;
        }
    }

    /// Records that the operator could not remove the node on `host`.
    pub fn stays(&mut self, host: HostId) {
        if let Some(slot) = self.slot(host) {
            slot.part = HostRole::Node;
        }
    }

    /// Records that the operator has removed the node on `host`, and starts its replacement, if
    /// any.
    pub fn removed(&mut self, world: &mut World, host: HostId, leaving: RemovalReason) {
        let Some(slot) = self.slot(host) else { return };
        match leaving {
            RemovalReason::ForGood => slot.part = HostRole::Gone,
            RemovalReason::Replaced => {
                slot.part = HostRole::Node;
                slot.entrance = JoinMode::Joins;
                slot.generation += 1;
                slot.name = format!("n{}.{}", host.0, slot.generation);
                world.power_off(host);
                world.disk(host).wipe();
                self.start(world, host);
            }
        }
    }

    /// Starts the node on `host`, unless it runs already or the host is not a node.
    pub fn start(&mut self, world: &mut World, host: HostId) {
        let place = self.slots.iter().position(|slot| slot.host == host);
        let Some(place) = place.filter(|_| !world.is_up(host)) else { return };
        let Some(member) = self.members.get(place).cloned() else { return };
        let Some(slot) = self.slots.get_mut(place) else { return };
        if matches!(slot.part, HostRole::Spare | HostRole::Gone) {
            return;
        }
        let (restarts, name) = (slot.starts, slot.name.clone());
        slot.starts += 1;
        let entrance = slot.entrance;
        // List only hosts that run a node, because a joining node wastes about 15 seconds on each
        // address without one.
        let known = self.members.iter().zip(&self.slots);
        let known =
            known.filter(|(_, slot)| matches!(slot.part, HostRole::Node | HostRole::Leaving));
        let members = known.map(|(member, _)| member.clone()).collect();
        let (boot, tuning) = (Rc::clone(&self.boot), self.tuning.clone());
        let (sizes, shards, watch) = (self.sizes, self.shards, Rc::clone(&self.watch));
        let (engine, may_grow) = (self.engines.of(member.number), self.may_grow);
        let zone = if self.has_zones { format!("z{}", member.number % 3) } else { String::new() };
        world.start(host, move |env| {
            boot(NodeSpec {
                number: member.number,
                host,
                entrance,
                name,
                zone,
                env,
                operator_addr: format!("{}:{OPERATOR_PORT}", member.name),
                addr: member.addr,
                data_dir: PathBuf::from(DATA_DIR),
                members,
                restarts,
                sizes,
                tuning,
                engine,
                shards,
                may_grow,
                watch,
            })
        });
    }

    /// Starts every node that does not run.
    pub fn start_all(&mut self, world: &mut World) {
        for host in self.hosts() {
            self.start(world, host);
        }
    }
}
