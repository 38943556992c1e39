//! Encodes and decodes the tagged sections at the end of a health report. From cluster format 4,
//! they contain the memory pressure on the sender's node (`docs/design/memory.md`) and the inputs
//! for the checks before the first shard split. Tag 1 is sent in sharded clusters, and tags 2 to 4
//! and 10 in unsharded clusters.
//!
//! ```text
//! 1 | memory limit | bytes of the node's other replicas | quota with eviction | shard count
//! 2 | can run shards u8 | cross-slot request count | last seen, Unix ms | list of request names
//! 3 | memory limit | free disk bytes | memory used by the engine
//! 4 | list of cross-slot requests: (name | last seen, Unix ms | example)
//! 8 and 9: sent in every cluster format, see `cluster_settings`
//! 10 | applied index
//! 11 | always-primary u8 | cluster-direct-routing u8: in the root group, from cluster format 6
//! 12 | number of members that the sender cannot reach: only if the sender has data
//! ```

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::placement;
use quorate_api::scope::CrossSlotReport;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_consensus::peers::NodeShardingRole;
use quorate_env::Mono;
use quorate_replica::presentation::TopologySettings;
use quorate_replica::{CrossSlotHistory, NodeMemoryUsage, Replica};

use crate::context::cluster_settings::{ClusterSettings, LIMIT_VERSION, SETTINGS};
use crate::context::local::LocalNode;

const LOAD: u8 = 1;
const OBSTACLES: u8 = 2;
const CAPACITY: u8 = 3;
const CROSS_SLOT_HISTORY: u8 = 4;
const APPLIED: u8 = 10;
const PRESENTATION: u8 = 11;
const UNREACHABLE: u8 = 12;

/// How long a node's reported memory pressure stays valid. The value outlasts a restart, but
/// expires so that a node that failed while full does not block writes permanently.
const LOAD_LIFETIME: Duration = Duration::from_secs(30);

/// The conditions that can prevent the first shard split of an unsharded cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitBlockers {
    /// The members that are embedded in an application. Embedded nodes do not support shards.
    pub embedded: Vec<String>,
    /// The members that have not reported whether they support shards. Before cluster format 4,
    /// this includes every member except this node.
    pub unheard: Vec<String>,
    /// The cross-slot requests that any member has seen. A sharded cluster would reject these
    /// requests.
    pub cross_slot: CrossSlotReport,
}

/// The memory usage, capacity and settings that the other members have sent in health reports.
#[derive(Debug, Default)]
pub(crate) struct NodeReports {
    loads: BTreeMap<NodeId, (Mono, NodeMemoryUsage)>,
    /// For each member: whether it supports shards, and how many cross-slot requests it has seen.
    obstacles: BTreeMap<NodeId, (bool, u64)>,
    /// For each member: its memory limit, its free disk space and its engine's memory usage, in
    /// bytes.
    capacities: BTreeMap<NodeId, [u64; 3]>,
    /// The applied index of each member. Only members of an unsharded cluster report it.
    applied: BTreeMap<NodeId, u64>,
    /// How many members each member cannot reach. Release 0.6.0 does not report this number.
    unreachable: BTreeMap<NodeId, u64>,
    /// How each member presents the cluster's topology to Redis clients.
    pub(crate) presentations: BTreeMap<NodeId, TopologySettings>,
    /// The free space on this member's data volume. `None` until the first measurement.
    pub(crate) free_disk_bytes: Option<u64>,
    /// The memory pressure that this member sent in its last health report.
    sent_load: Option<NodeMemoryUsage>,
    /// The leader when this member sent its last health report. Extra reports go only to the
    /// leader, so a new leader may have an older value of the memory pressure.
    sent_to_leader: Option<NodeId>,
    pub(crate) settings: ClusterSettings,
}

pub(super) fn can_run_shards(local: &LocalNode) -> bool {
    local.config.sharding != NodeShardingRole::Unsupported
}

/// The number of members that this member cannot reach.
fn count_unreachable(replica: &Replica) -> u64 {
    let others = replica.members().iter().filter(|(node, _)| *node != replica.node());
    others.filter(|(node, _)| !replica.is_reachable(*node)).count() as u64
}

impl NodeReports {
    /// Encodes the tagged sections for this member's next health report.
    pub(crate) fn encode(&mut self, local: &LocalNode, replica: &Replica) -> Bytes {
        let mut out = Vec::new();
        let mut put = |tag, numbers: &[u64]| {
            out.push(tag);
            for number in numbers {
                put_varint(&mut out, *number);
            }
        };
        self.sent_load = replica.machine_load();
        self.sent_to_leader = replica.leader();
        if let Some(NodeMemoryUsage { limit_bytes, others_bytes, part_bytes, shards }) =
            self.sent_load
        {
            put(LOAD, &[limit_bytes, others_bytes, part_bytes, shards]);
        }
        let is_unsharded = replica.is_without_shards() && !local.is_shard();
        if is_unsharded {
            let CrossSlotReport { count, last_ms, names } = replica.cross_slot();
            if let Some(capacity) = self.own_capacity(replica) {
                put(CAPACITY, &capacity);
            }
            put(OBSTACLES, &[can_run_shards(local).into(), count, last_ms, names.len() as u64]);
            for name in &names {
                put_bytes(&mut out, name.as_bytes());
            }
            if !names.is_empty() {
                out.push(CROSS_SLOT_HISTORY);
                replica.cross_slot_history().encode(&mut out);
            }
        }
        // A shard member can start before the root group on its node has published the cluster
        // settings. Its report must still include a settings version, or receivers would enforce an
        // outdated memory limit.
        if local.is_shard() {
            self.settings.expect_publication();
        }
        // Earlier releases stop reading at the first unknown tag, so new sections must come last.
        self.settings.encode(&mut out);
        if is_unsharded {
            out.push(APPLIED);
            put_varint(&mut out, replica.applied().0);
        }
        if !local.is_shard() {
            let own = crate::context::presentation::of_node(&local.config, replica);
            out.extend([PRESENTATION, own.is_always_primary.into(), own.has_direct_routing.into()]);
        }
        if replica.has_state() {
            out.push(UNREACHABLE);
            put_varint(&mut out, count_unreachable(replica));
        }
        out.into()
    }

    /// Returns `Greater` if `node` reaches more members than this member does, and `Less` if `node`
    /// reaches fewer. The result is `Equal` if `node` has not reported its links.
    pub(crate) fn compare_links(&self, replica: &Replica, node: NodeId) -> Ordering {
        let theirs = self.unreachable.get(&node);
        theirs.map_or(Ordering::Equal, |theirs| count_unreachable(replica).cmp(theirs))
    }

    /// True if this node's memory pressure differs enough from the value last sent to the current
    /// leader to require an extra health report.
    pub(crate) fn needs_extra_report(&self, replica: &Replica) -> bool {
        let known_to_leader =
            if self.sent_to_leader == replica.leader() { self.sent_load } else { None };
        replica.has_load_changed(known_to_leader)
    }

    /// Decodes and stores the tagged sections of a health report from the member `from`. Stops at
    /// the first unknown tag, which a later release may have added.
    pub(crate) fn hear(
        &mut self,
        replica: &Replica,
        from: NodeId,
        bytes: Bytes,
    ) -> Result<(), DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let mut history = CrossSlotHistory::default();
        self.settings.set_limit_version(from, None);
        self.unreachable.remove(&from);
        while reader.left() > 0 {
            match reader.u8()? {
                LOAD => {
                    let limit_bytes = reader.varint()?;
                    let others_bytes = reader.varint()?;
                    let part_bytes = reader.varint()?;
                    let shards = reader.varint()?;
                    let load = NodeMemoryUsage { limit_bytes, others_bytes, part_bytes, shards };
                    self.loads.insert(from, (replica.boottime(), load));
                }
                OBSTACLES => {
                    let can_run = reader.bool()?;
                    let count = reader.varint()?;
                    // Skip the time and the names of the cross-slot requests, because the
                    // `CROSS_SLOT_HISTORY` section has the same requests.
                    reader.varint()?;
                    for _ in 0..reader.count(1)? {
                        reader.bytes()?;
                    }
                    self.obstacles.insert(from, (can_run, count));
                }
                CAPACITY => {
                    self.capacities
                        .insert(from, [reader.varint()?, reader.varint()?, reader.varint()?]);
                }
                CROSS_SLOT_HISTORY => history = CrossSlotHistory::decode(reader)?,
                LIMIT_VERSION => self.settings.set_limit_version(from, Some(reader.varint()?)),
                SETTINGS => self.settings.receive(from, reader)?,
                APPLIED => {
                    self.applied.insert(from, reader.varint()?);
                }
                PRESENTATION => {
                    let presentation = self.presentations.entry(from).or_default();
                    presentation.is_always_primary = reader.bool()?;
                    presentation.has_direct_routing = reader.bool()?;
                }
                UNREACHABLE => {
                    self.unreachable.insert(from, reader.varint()?);
                }
                _ => break,
            }
        }
        replica.merge_cross_slot_history(history);
        Ok(())
    }

    /// Discards the reported data of all nodes that are not in `members`.
    pub(crate) fn retain_members(&mut self, members: &[NodeId]) {
        self.loads.retain(|node, _| members.contains(node));
        self.obstacles.retain(|node, _| members.contains(node));
        self.settings.keep(members);
        self.capacities.retain(|node, _| members.contains(node));
        self.presentations.retain(|node, _| members.contains(node));
        self.applied.retain(|node, _| members.contains(node));
        self.unreachable.retain(|node, _| members.contains(node));
    }

    /// The highest applied index that another member of an unsharded cluster has reported.
    pub(crate) fn highest_applied(&self) -> u64 {
        self.applied.values().copied().max().unwrap_or(0)
    }

    fn own_capacity(&self, replica: &Replica) -> Option<[u64; 3]> {
        let memory_bytes = replica.keyspace().engine().stats().memory_bytes;
        Some([replica.own_memory_limit(), self.free_disk_bytes?, memory_bytes])
    }

    /// The memory limit, free disk space and memory usage of each member that has reported them.
    /// Only members of an unsharded cluster report these values.
    pub(crate) fn capacities(&self, replica: &Replica) -> Vec<placement::ReportedLoad> {
        let own = self.own_capacity(replica);
        let loads = replica.members().iter().filter_map(|(node, member)| {
            let capacity =
                if node == replica.node() { own.as_ref() } else { self.capacities.get(&node) }?;
            let name = member.name.clone();
            let &[max_memory_bytes, free_disk_bytes, root_bytes] = capacity;
            let load = placement::ReportedLoad { name, root_bytes, ..<_>::default() };
            Some(placement::ReportedLoad { max_memory_bytes, free_disk_bytes, ..load })
        });
        loads.collect()
    }

    /// The memory pressure that `node` has reported, unless that report has expired.
    pub(crate) fn load(&self, node: NodeId, now: Mono) -> Option<NodeMemoryUsage> {
        self.loads.get(&node).filter(|(at, _)| now.since(*at) < LOAD_LIFETIME).map(|it| it.1)
    }

    /// Collects the obstacles to the first shard split from this node and the other members'
    /// reports.
    pub(crate) fn obstacles(&self, local: &LocalNode, replica: &Replica) -> SplitBlockers {
        let mut found =
            SplitBlockers { cross_slot: replica.cross_slot(), ..SplitBlockers::default() };
        for (node, member) in replica.members().iter() {
            let own = (node == replica.node()).then(|| (can_run_shards(local), 0));
            let Some((can_run, count)) = own.or(self.obstacles.get(&node).copied()) else {
                found.unheard.push(member.name.clone());
                continue;
            };
            if !can_run {
                found.embedded.push(member.name.clone());
            }
            found.cross_slot.count = found.cross_slot.count.saturating_add(count);
        }
        found
    }
}
