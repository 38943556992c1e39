//! What a machine knows about the whole cluster at one moment. Decisions are functions of this.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{Api as _, Error, MemberPolicy, Status};
use quorate_node::Node;
use quorate_node::planted::{self, Planted};
use quorate_node::shards::{Layout, NO_SHARDS, Table};

use super::Machine;
use super::placement::{Cluster, Fitness, Host, Shard};

/// A machine gets no shard that leaves less than its memory limit divided by this. At the limit,
/// all of its shards would refuse writes.
const FREE_PART: u64 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterOverview {
    pub(super) root: Status,
    pub(super) layout: Arc<Layout>,
    pub(super) table: Arc<Table>,
    /// On the root's leader: the nodes that the policy should replace, with the reasons.
    pub(super) failed: BTreeMap<u64, String>,
    /// The root group is in a joint configuration, so `root` shows one voter too many.
    pub(super) is_root_swapping: bool,
}

impl Machine {
    /// The root may be behind. The layout is empty until it has its state.
    pub(super) fn overview(&self) -> ClusterOverview {
        ClusterOverview::of(self.root())
    }

    /// The same after a linearizable read of the root.
    pub(super) async fn current_overview(&self) -> Result<ClusterOverview, Error> {
        self.root().catch_up().await?;
        self.layout().map(|_| self.overview()).ok_or_else(|| Error::not_applied(NO_SHARDS))
    }
}

/// The size of the data of a group. The disk engine's files may be smaller.
pub(super) fn size_of(group: &Status) -> u64 {
    group.data_bytes().max(group.engine_payload_bytes)
}

/// True if `row` has a vote, or gets one as soon as it has caught up.
pub(super) fn has_or_gets_vote(row: &MemberStatus) -> bool {
    row.voter || row.wish != Wish::StaysLearner
}

impl ClusterOverview {
    pub(super) fn of(root: &Node) -> Self {
        let layout = root.layout().unwrap_or_default();
        Self {
            root: root.status(),
            layout,
            table: root.table(),
            failed: root.failed_nodes(),
            is_root_swapping: root.is_swapping_voters(),
        }
    }

    /// The shards of the map. The child of a split is none of them yet.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.layout.map.count()).map(ShardId)
    }

    pub(super) fn has_shard(&self, shard: ShardId) -> bool {
        self.layout.map.slots(shard).is_some()
    }

    pub(super) fn has_placement(&self) -> bool {
        !self.layout.placement.is_empty()
    }

    pub(super) fn is_being_split(&self, shard: ShardId) -> bool {
        self.layout.split.as_ref().is_some_and(|split| split.parent == shard)
    }

    /// The root's row of a machine, by its name or an address.
    pub(super) fn machine(&self, what: &str) -> Option<&MemberStatus> {
        self.root
            .members
            .iter()
            .find(|it| [&it.id, &it.addr, &it.peer_addr].iter().any(|it| *it == what))
    }

    /// What `machine` should be in `shard`.
    pub(super) fn wanted(&self, machine: &MemberStatus, shard: ShardId) -> Wanted {
        match shard.pick(&self.layout.placement) {
            None if self.follows_with_vote(machine) => Wanted::Voter,
            Some(names) if names.contains(&machine.id) => Wanted::Voter,
            Some(_) if usize::from(shard.0) > MACHINE_SHARDS_MAX => Wanted::Nothing,
            Some(_) if !self.has_all_shards(machine) => Wanted::Nothing,
            None | Some(_) => Wanted::Learner,
        }
    }

    /// The same for this machine; `None` while the root does not list it.
    pub(super) fn own(&self, shard: ShardId) -> Option<Wanted> {
        self.machine(&self.root.id).map(|own| self.wanted(own, shard))
    }

    /// The machines that should vote in `shard`.
    pub(super) fn voters(&self, shard: ShardId) -> Vec<String> {
        shard.pick(&self.layout.placement).cloned().unwrap_or_else(|| {
            let voters = self.root.members.iter().filter(|it| self.follows_with_vote(it));
            voters.map(|it| it.id.clone()).collect()
        })
    }

    /// True if a move that waits brings `shard` to the machine `name`. A member that is there
    /// already then stays, or its data would be copied again.
    pub(super) fn is_coming(&self, shard: ShardId, name: &str) -> bool {
        let mut waiting = self.layout.moves.iter().filter(|it| !it.has_begun());
        waiting.any(|it| it.shard == shard && it.to.as_deref() == Some(name))
    }

    /// True if `machine` should vote in shards that follow the root. In a replacement they go
    /// first, because the old machine's process ends with the root's step.
    fn follows_with_vote(&self, machine: &MemberStatus) -> bool {
        let root = &self.root.members;
        let replaces = root.iter().any(|it| it.voter && machine.wish == Wish::Replaces(it.node));
        (machine.voter || replaces) && self.successor(machine).is_none()
    }

    fn successor(&self, machine: &MemberStatus) -> Option<&MemberStatus> {
        self.root.members.iter().find(|it| it.wish == Wish::Replaces(machine.node))
    }

    /// True for a replica for reads, and for a standby. A new machine has no zone for a moment.
    fn has_all_shards(&self, machine: &MemberStatus) -> bool {
        let is_outside = |policy: &MemberPolicy| !policy.may_vote_in(&machine.zone);
        let is_standby =
            !machine.zone.is_empty() && self.root.policy.as_ref().is_some_and(is_outside);
        (!has_or_gets_vote(machine) || is_standby) && !self.layout.leaving.contains(&machine.node)
    }

    /// Why the shards should leave `machine`, if it has failed. The root's leader may lack a link
    /// that all other nodes have, so the shards must confirm the failure.
    fn failure(&self, machine: &MemberStatus) -> Option<&String> {
        let reason = self.failed.get(&machine.node)?;
        let mut led = self.table.shards.values().filter(|row| row.status.leader != 0);
        let is_confirmed = planted::is(Planted::HealsOnOwnWord)
            || self.table.stalled_nodes().contains(machine.id.as_str())
            || !led.any(|row| row.member(&machine.id).is_some_and(|it| it.alive));
        is_confirmed.then_some(reason)
    }

    fn host(&self, machine: &MemberStatus, policy: &MemberPolicy) -> Host {
        let (name, load) = (&machine.id, self.table.loads.get(&machine.id));
        let successor = self.successor(machine).map(|it| it.id.clone());
        let fitness = if self.layout.leaving.contains(&machine.node) {
            Fitness::Leaving(format!("{name} is to be removed"))
        } else if !has_or_gets_vote(machine) {
            Fitness::Leaving(format!("{name} is a learner"))
        } else if let Some(successor) = &successor {
            Fitness::Unfit(format!("{successor} replaces {name}"))
        } else if let Some(reason) = self.failure(machine) {
            Fitness::Unfit(reason.clone())
        } else if !policy.may_vote_in(&machine.zone) {
            Fitness::Unfit(format!("{name} is not in {}", policy.vote_in.join(" or ")))
        } else if machine.silent_ms > 0 || load.is_none() {
            Fitness::Away
        } else {
            Fitness::Fit
        };
        let is_unheard = machine.silent_ms == 0 && load.is_none();
        let load = load.cloned().unwrap_or_default();
        // A cache is always full, and its shards make room for another one.
        let eviction = self.root.eviction.policy;
        let makes_room = eviction.evicts() && !eviction.is_volatile();
        let limit = if makes_room { u64::MAX } else { load.max_memory_bytes };
        let memory_bytes = limit - limit / FREE_PART;
        Host {
            zone: machine.zone.clone(),
            fitness,
            is_unheard,
            successor,
            memory_bytes: memory_bytes.saturating_sub(load.root_bytes),
            disk_bytes: load.free_disk_bytes.saturating_add(load.disk_bytes),
        }
    }

    /// The cluster as the planner sees it.
    pub(super) fn cluster(&self) -> Cluster {
        let policy = self.root.policy.clone().unwrap_or_default();
        let hosts = self.root.members.iter().map(|it| (it.id.clone(), self.host(it, &policy)));
        let (hosts, voters) = (hosts.collect(), policy.voters);
        let mut cluster = Cluster { hosts, voters, lead_in: policy.lead_in, ..Cluster::default() };
        for id in self.shards() {
            let status = self.table.shards.get(&id).map(|row| &*row.status);
            let shard = Shard {
                bytes: status.map_or(0, size_of),
                voters: self.voters(id),
                holders: status.iter().flat_map(|it| &it.members).map(|it| it.id.clone()).collect(),
                is_fixed: status.is_none() || self.is_being_split(id),
            };
            for name in &shard.voters {
                if !cluster.hosts.contains_key(name) {
                    let fitness = Fitness::Leaving(format!("{name} is no member any more"));
                    cluster.hosts.insert(name.clone(), Host { fitness, ..Host::default() });
                }
            }
            cluster.shards.insert(id, shard);
        }
        cluster
    }
}
