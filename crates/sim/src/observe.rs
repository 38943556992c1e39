//! Receives the internal events that members report, and checks each event immediately.

mod seat;
mod standing;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use quorate_api::shards::ShardId;
use quorate_api::{Api, Status};
use quorate_consensus::Index;
use quorate_node::Node;
use quorate_node::shards::Layout;
use tokio::sync::oneshot;

pub use self::seat::MemberObserver;
use crate::check::bootstrap::UsedNodeIds;
use crate::check::completeness::CommittedLog;
use crate::check::election::Elections;
use crate::check::following::{self, RootConfig};
use crate::check::log_matching::AppendedEntries;
use crate::check::machine::StateReports;
use crate::check::removals::RemovalChecker;
use crate::check::splits::{self, KeyOwnership};
use crate::check::violation::Violation;
use crate::client::versioned::SharedState;
use crate::cluster::DATA_DIR;
use crate::fault::{MemoryFaults, TriggerPoint};
use crate::world::{HostId, World};

/// The maximum number of violations reported per property. Further ones have the same cause.
const TOLD_MAX: usize = 3;

/// How often all records of a member are hashed for comparison with the other members.
#[derive(Clone, Copy, Debug, Default)]
pub enum HashFrequency {
    /// Never, for measuring the cost of the product alone.
    Never,
    /// At widely spaced log indexes, for runs with megabytes of data.
    Rarely,
    /// At closely spaced log indexes.
    #[default]
    Sometimes,
    /// At every index.
    Always,
}

/// The Raft group members in one process of a sharded cluster.
#[derive(Default)]
pub(crate) struct ProcessMembers {
    pub(crate) running: RefCell<BTreeMap<ShardId, Node>>,
    /// The group and node ID of each member that has stopped since the last `RunObserver::look`.
    pub(crate) stopped: RefCell<Vec<(ShardId, u64)>>,
    /// The API that the process serves to clients.
    pub(crate) api: RefCell<Option<Rc<dyn Api>>>,
}

/// Observes the members of a run.
#[derive(Default)]
pub struct RunObserver {
    /// The checks of each Raft group, created at its first event. An unsharded cluster has one
    /// group.
    groups: RefCell<BTreeMap<ShardId, GroupChecks>>,
    violations: RefCell<Vec<Violation>>,
    processes: RefCell<BTreeMap<HostId, Weak<ProcessMembers>>>,
    /// The signal that makes the process on each host shut down.
    terminators: RefCell<BTreeMap<HostId, oneshot::Sender<()>>>,
    /// The root group's newest layout at the last call of `look`.
    layout: RefCell<Option<Arc<Layout>>>,
    /// The newest layout that any member of the root group has applied. After a power failure, all
    /// running members may have an older layout for a while, although the shards follow this one.
    applied_layout: RefCell<Option<Arc<Layout>>>,
    removals: RefCell<RemovalChecker>,
    owners: RefCell<KeyOwnership>,
    /// The parent shard that has resumed ownership of the slots that it had split off to a child.
    adopted: Cell<Option<ShardId>>,
    moments: RefCell<Vec<(HostId, TriggerPoint)>>,
    /// The hosts whose members have loaded a state or installed a snapshot since `take_installs`.
    installs: RefCell<Vec<HostId>>,
    /// Whether a leader was elected since the last call of `take_election`.
    has_election: Cell<bool>,
    /// The number of occurrences of each role change in each leader state.
    role_changes: RefCell<BTreeMap<String, u64>>,
    leased: Cell<u64>,
    most_excess: Cell<u64>,
    most_voters: Cell<usize>,
    hashing: Cell<HashFrequency>,
    pub(crate) memory: MemoryFaults,
    /// If this is set, each node that starts runs these clients.
    pub versioned: OnceCell<Rc<SharedState>>,
}

/// The checks of one Raft group.
#[derive(Debug, Default)]
struct GroupChecks {
    elections: Elections,
    logs: AppendedEntries,
    committed: CommittedLog,
    machines: StateReports,
    numbers: UsedNodeIds,
    /// In a sharded cluster, the highest applied index. `copied` holds the configuration at that
    /// index.
    newest: u64,
    copied: Option<RootConfig>,
    has_foreign: bool,
    /// The number of the split that created the group.
    made_by: Option<u64>,
}

impl fmt::Debug for RunObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RunObserver")
    }
}

impl RunObserver {
    /// Sets how often all records are hashed.
    pub fn set_hashing(&self, hashing: HashFrequency) {
        self.hashing.set(hashing);
    }

    /// Returns the protocol steps reached since the last call, with their hosts.
    pub fn take_moments(&self) -> Vec<(HostId, TriggerPoint)> {
        self.moments.take()
    }

    /// The hosts whose members have loaded a state or installed a snapshot since the last call.
    pub fn take_installs(&self) -> Vec<HostId> {
        self.installs.take()
    }

    /// True if a leader was elected since the last call.
    pub fn take_election(&self) -> bool {
        self.has_election.take()
    }

    /// Returns true if a protocol step was reached since the last call of `take_moments`.
    pub fn has_moments(&self) -> bool {
        !self.moments.borrow().is_empty()
    }

    /// Returns how often each role change occurred in each leader state, by coverage branch name.
    pub fn role_changes(&self) -> BTreeMap<String, u64> {
        self.role_changes.borrow().clone()
    }

    /// How many reads were served by a lease alone.
    pub fn leased(&self) -> u64 {
        self.leased.get()
    }

    /// Returns the most work that one event loop iteration has done beyond that of its requests,
    /// since the last call.
    pub fn take_most_excess(&self) -> u64 {
        self.most_excess.take()
    }

    /// Returns true if a leader was ever elected. Toy servers have no leaders or voters.
    pub fn has_leaders(&self) -> bool {
        self.groups.borrow().values().any(|checks| checks.elections.any())
    }

    /// Returns the root group's digest at `index`, if any member has reported one.
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        self.groups.borrow().get(&ShardId::ROOT)?.machines.digest_at(Index(index))
    }

    /// The violations that were found.
    pub fn violations(&self) -> Vec<Violation> {
        self.violations.borrow().clone()
    }

    /// Records a violation, unless its property has reached the reporting limit.
    pub(crate) fn tell(&self, violation: Violation) {
        let mut all = self.violations.borrow_mut();
        if all.iter().filter(|it| it.property == violation.property).count() < TOLD_MAX {
            all.push(violation);
        }
    }

    /// Creates the member registry of a new process on `host`. Dropping it unregisters the members.
    pub(crate) fn members_on(&self, host: HostId) -> Rc<ProcessMembers> {
        let members = Rc::default();
        self.processes.borrow_mut().insert(host, Rc::downgrade(&members));
        members
    }

    /// Returns a future that completes when the process on `host` should shut down.
    pub(crate) fn termination(&self, host: HostId) -> impl Future<Output = ()> + use<> {
        let (sender, receiver) = oneshot::channel();
        self.terminators.borrow_mut().insert(host, sender);
        async { receiver.await.expect("the sender is replaced only after its process has ended") }
    }

    /// Asks the process on `host` to shut down. Returns false if no process serves there.
    pub fn terminate(&self, host: HostId) -> bool {
        self.terminators.borrow_mut().remove(&host).is_some_and(|it| it.send(()).is_ok())
    }

    /// Returns the running members of a sharded cluster, with their hosts and groups.
    pub fn members(&self) -> Vec<(HostId, ShardId, Node)> {
        let mut all = Vec::new();
        for (host, members) in &*self.processes.borrow() {
            let members =
                members.upgrade().map(|it| it.running.borrow().clone()).unwrap_or_default();
            all.extend(members.into_iter().map(|(group, node)| (*host, group, node)));
        }
        all
    }

    /// The API of the process on `host`, if that process can have shards.
    pub fn api(&self, host: HostId) -> Option<Rc<dyn Api>> {
        self.processes.borrow().get(&host)?.upgrade()?.api.borrow().clone()
    }

    /// The most voters that any group has had. A joint configuration counts with its new voters.
    pub fn most_voters(&self) -> usize {
        self.most_voters.get()
    }

    /// Returns the number of members that run on `host` in a sharded cluster.
    pub fn count_on(&self, host: HostId) -> usize {
        let members = self.processes.borrow().get(&host).and_then(Weak::upgrade);
        members.map_or(0, |members| members.running.borrow().len())
    }

    fn statuses(&self) -> Vec<(ShardId, Status)> {
        // Skip the learners that a split has created. Their member list is that of the parent
        // shard, and does not contain them.
        let has_own_table = |(_, it): &(ShardId, Status)| {
            it.members.is_empty() || it.members.iter().any(|row| row.node == it.node)
        };
        let all = self.members().into_iter().map(|(_, group, node)| (group, node.status()));
        all.filter(|it| it.0 == ShardId::ROOT || has_own_table(it)).collect()
    }

    /// Checks the shard map and the member lists of a sharded cluster. Must be called a few times
    /// per second, between two simulation steps.
    pub fn look(&self) {
        let roots = self.members().into_iter().filter(|(_, group, _)| *group == ShardId::ROOT);
        let layouts = roots
            .filter_map(|(.., node)| node.layout())
            .chain(self.layout.take())
            .chain(self.applied_layout.take());
        let Some(layout) = layouts.max_by_key(|layout| layout.version) else { return };
        let processes = Vec::from_iter(self.processes.borrow().values().filter_map(Weak::upgrade));
        let stopped = Vec::from_iter(processes.iter().flat_map(|it| it.stopped.take()));
        let found = self.removals.borrow_mut().see(&layout, &self.statuses(), &stopped);
        found.into_iter().for_each(|violation| self.tell(violation));
        self.layout.replace(Some(layout));
    }

    /// Returns the root group's newest layout at the last call of `look`.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.layout.borrow().clone()
    }

    /// Returns the violations in which a shard's configuration differs from the root group's. The
    /// result must become empty after the faults have ended.
    pub fn differences(&self) -> Vec<Violation> {
        let Some(layout) = self.layout() else { return Vec::new() };
        let groups = self.groups.borrow();
        let copied = |group| groups.get(&group)?.copied.as_ref();
        let mut all = following::check(&layout, &self.statuses(), copied);
        all.extend(self.removals.borrow().without_reason());
        all
    }

    /// Reports unfinished splits and moves, and their leftovers. After the faults, the list must
    /// become empty.
    pub fn left_over(&self, world: &World) -> Vec<Violation> {
        let Some(layout) = self.layout() else { return Vec::new() };
        let mut all = Vec::from_iter(splits::ended(&layout));
        all.extend(self.owners.borrow().differences(&layout));
        for (host, members) in &*self.processes.borrow() {
            let Some(members) = members.upgrade() else { continue };
            let names = world.disk(*host).names_in(&Path::new(DATA_DIR).join("shards"));
            let (name, running) = (world.name(*host), members.running.borrow());
            all.extend(splits::at_rest(&layout, name, &running, &names));
        }
        all
    }

    /// Reports a parent shard that has taken back the slots of a split. Use this only in runs where
    /// no operator requests that.
    pub fn adoption(&self) -> Option<Violation> {
        let evidence =
            format!("{} has taken the slots of a split back", self.adopted.get()?.name());
        Some(Violation::new("never undone", evidence))
    }
}
