//! The end of a health report, from cluster format 4 on: how full the sender's machine is
//! (`docs/decisions/0073`), and what speaks against a first split.
//!
//! ```text
//! 1 | limit | the other members' data | part with eviction | shards          with shards
//! 2 | can run shards u8 | requests across slots | last, Unix ms | list of names      without
//! 3 | limit for the data | free bytes of the volume | memory of the engine           without
//! 4 | list of (name | last, Unix ms | example) of requests across slots              without
//! 8 and 9: see `cluster_settings`                                             in every format
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::placement;
use quorate_api::scope::CrossSlot;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};
use quorate_consensus::peers::Sharding;
use quorate_env::Mono;
use quorate_replica::{CrossSlotHistory, MemoryPressure, Replica};

use crate::cluster_settings::{ClusterSettings, LIMIT_VERSION, SETTINGS};
use crate::local::LocalNode;
use crate::shards::FIRST_FORMAT;

const LOAD: u8 = 1;
const OBSTACLES: u8 = 2;
const ROOM: u8 = 3;
const CROSS_SLOT_HISTORY: u8 = 4;

/// A load counts for so long: through a restart, but not for a machine that has died while full.
const LOAD_LIFETIME: Duration = Duration::from_secs(30);

/// What speaks against the first split of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Obstacles {
    /// The members that run inside of a program, which can't have shards.
    pub embedded: Vec<String>,
    /// The members of which this is not known. Before cluster format 4, that is all others.
    pub unheard: Vec<String>,
    /// The requests that shards would refuse, of all members together.
    pub cross_slot: CrossSlot,
}

/// What the other members have told.
#[derive(Debug, Default)]
pub(crate) struct Machines {
    loads: BTreeMap<NodeId, (Mono, MemoryPressure)>,
    /// Whether each can run shards, and its count of requests across slots.
    obstacles: BTreeMap<NodeId, (bool, u64)>,
    /// The limit of each for the data, the free bytes of its volume, and what its engine takes.
    rooms: BTreeMap<NodeId, [u64; 3]>,
    /// The free bytes of this member's volume, once it is measured.
    pub(crate) free_disk_bytes: Option<u64>,
    /// The load in this member's last report.
    told: Option<MemoryPressure>,
    /// The leader at that time. Others may have heard only an older one.
    told_to: Option<NodeId>,
    pub(crate) settings: ClusterSettings,
}

pub(super) fn can_run_shards(local: &LocalNode) -> bool {
    local.config.sharding != Sharding::Unsupported
}

impl Machines {
    /// The end of this member's next report.
    pub(crate) fn tell(&mut self, local: &LocalNode, replica: &Replica) -> Bytes {
        let mut out = Vec::new();
        let mut put = |tag, numbers: &[u64]| {
            out.push(tag);
            numbers.iter().for_each(|number| put_varint(&mut out, *number));
        };
        (self.told, self.told_to) = (replica.machine_load(), replica.leader());
        if let Some(MemoryPressure { limit_bytes, others_bytes, part_bytes, shards }) = self.told {
            put(LOAD, &[limit_bytes, others_bytes, part_bytes, shards]);
        }
        if replica.format() >= FIRST_FORMAT && replica.is_without_shards() && !local.is_shard() {
            let CrossSlot { count, last_ms, names } = replica.cross_slot();
            if let Some(room) = self.own_room(replica) {
                put(ROOM, &room);
            }
            put(OBSTACLES, &[can_run_shards(local).into(), count, last_ms, names.len() as u64]);
            names.iter().for_each(|name| put_bytes(&mut out, name.as_bytes()));
            if !names.is_empty() {
                // Order matters: version 0.4.0 stops reading at this tag.
                out.push(CROSS_SLOT_HISTORY);
                replica.cross_slot_history().encode(&mut out);
            }
        }
        // The member of a shard can start before its root has published any settings. A report
        // without a version would make an outdated limit count.
        if local.is_shard() {
            self.settings.expect_publication();
        }
        // Earlier releases stop reading at the first unknown tag, so new parts come last.
        self.settings.encode(&mut out);
        out.into()
    }

    /// True if the leader must hear of this machine's load before the next report is due.
    pub(crate) fn has_news(&self, replica: &Replica) -> bool {
        replica.has_load_changed(self.told.filter(|_| self.told_to == replica.leader()))
    }

    /// Reads what [`Machines::tell`] wrote, up to a part of a later version.
    pub(crate) fn hear(
        &mut self,
        replica: &Replica,
        from: NodeId,
        bytes: Bytes,
    ) -> Result<(), DecodeError> {
        let reader = &mut Reader::new(bytes);
        let mut history = CrossSlotHistory::default();
        self.settings.set_limit_version(from, None);
        while reader.left() > 0 {
            match reader.u8()? {
                LOAD => {
                    let (limit_bytes, others_bytes) = (reader.varint()?, reader.varint()?);
                    let (part_bytes, shards) = (reader.varint()?, reader.varint()?);
                    let load = MemoryPressure { limit_bytes, others_bytes, part_bytes, shards };
                    self.loads.insert(from, (replica.boottime(), load));
                }
                OBSTACLES => {
                    let (can_run, count) = (reader.bool()?, reader.varint()?);
                    let last_ms = reader.varint()?;
                    let names = (0..reader.count(1)?).map(|_| reader.text());
                    let names = names.collect::<Result<_, _>>()?;
                    history = CrossSlotHistory::from_summary(&CrossSlot { count, last_ms, names });
                    self.obstacles.insert(from, (can_run, count));
                }
                ROOM => {
                    self.rooms.insert(from, [reader.varint()?, reader.varint()?, reader.varint()?]);
                }
                CROSS_SLOT_HISTORY => history = CrossSlotHistory::decode(reader)?,
                LIMIT_VERSION => self.settings.set_limit_version(from, Some(reader.varint()?)),
                SETTINGS => self.settings.receive(from, reader)?,
                _ => break,
            }
        }
        replica.merge_cross_slot_history(history);
        Ok(())
    }

    /// Forgets all others than `members`.
    pub(crate) fn keep(&mut self, members: &[NodeId]) {
        self.loads.retain(|node, _| members.contains(node));
        self.obstacles.retain(|node, _| members.contains(node));
        self.settings.keep(members);
        self.rooms.retain(|node, _| members.contains(node));
    }

    fn own_room(&self, replica: &Replica) -> Option<[u64; 3]> {
        let memory_bytes = replica.keyspace().engine().stats().memory_bytes;
        Some([replica.own_memory_limit(), self.free_disk_bytes?, memory_bytes])
    }

    /// Without shards: the limits and sizes of the members that have told theirs.
    pub(crate) fn rooms(&self, replica: &Replica) -> Vec<placement::MachineLoad> {
        let own = self.own_room(replica);
        let loads = replica.members().iter().filter_map(|(node, member)| {
            let room = if node == replica.node() { own.as_ref() } else { self.rooms.get(&node) }?;
            let (name, &[max_memory_bytes, free_disk_bytes, root_bytes]) =
                (member.name.clone(), room);
            let load = placement::MachineLoad { name, root_bytes, ..<_>::default() };
            Some(placement::MachineLoad { max_memory_bytes, free_disk_bytes, ..load })
        });
        loads.collect()
    }

    /// The load of the machine of `node`, if it has told one lately.
    pub(crate) fn load(&self, node: NodeId, now: Mono) -> Option<MemoryPressure> {
        self.loads.get(&node).filter(|(at, _)| now.since(*at) < LOAD_LIFETIME).map(|it| it.1)
    }

    pub(crate) fn obstacles(&self, local: &LocalNode, replica: &Replica) -> Obstacles {
        let mut found = Obstacles { cross_slot: replica.cross_slot(), ..Obstacles::default() };
        for (node, member) in replica.members().iter() {
            let own = (node == replica.node()).then(|| (can_run_shards(local), 0));
            let Some((can_run, count)) = own.or(self.obstacles.get(&node).copied()) else {
                found.unheard.push(member.name.clone());
                continue;
            };
            found.embedded.extend((!can_run).then(|| member.name.clone()));
            found.cross_slot.count = found.cross_slot.count.saturating_add(count);
        }
        found
    }
}
