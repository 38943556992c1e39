//! Defines the backup of a sharded cluster: one file with a part for each Raft group
//! (`docs/design/backups.md`).
//!
//! ```text
//! header of kind 3 | backup of the root group | backup of shard 1 | backup of shard 2 ...
//! ```
//!
//! The first header describes the root group, and continues with these varints: the number of
//! versioned keys; the number of shards; the index, timestamp and key count of each shard; and the
//! slot map, as a shard ID and a slot count for each run of slots. All groups must therefore be
//! frozen before the first byte is written. In return, the header alone shows where replay of each
//! group's archive must begin.
//!
//! A cluster with namespaces writes a header of kind 4, which earlier versions reject. Shards of
//! different namespaces have the same slots, so this header replaces the runs with the slot ranges
//! of each shard, followed by [`ShardMap::encode_namespaces`].
//!
//! From cluster format 6, a scheduled backup has a header of kind 5, which appends each shard's key
//! counts per database (its *census*) to a header of kind 4. Retention can then compare two backups
//! database by database, without downloading the parts.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::limits::{DATABASES, SHARDS_MAX};
use quorate_api::shards::{ShardId, ShardMap, Slots};
use quorate_api::slot::SLOTS;
use quorate_api::{Consistency, Error};
use quorate_consensus::codec::{DecodeError, WireReader as Decoder, put_bytes, put_varint};
use quorate_consensus::peers::ClusterId;
use quorate_keyspace::Keyspace;
use quorate_keyspace::snapshot::DatabaseCounts;
use tokio::sync::mpsc;

use super::file::{Header, Kind};
use super::stream::{ConsumerKind, QUEUED_CHUNKS_MAX, barrier, freeze, pump};
use crate::node::Node;
use crate::node::shards::cluster_of_shard;

/// The first cluster format in which every member can read a backup header with key counts per
/// database.
pub const CENSUS_FORMAT: u64 = 6;

/// The summary of one shard in the header of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardSummary {
    /// The index and timestamp of the shard's last log entry included in the backup.
    pub state: RecoveryPoint,
    /// The number of keys in the shard, summed over all databases.
    pub keys: u64,
}

impl ShardSummary {
    /// Summarizes the current state of a shard's keyspace.
    pub fn of(keyspace: &Keyspace) -> Self {
        let state = RecoveryPoint { index: keyspace.applied(), at_ms: keyspace.timestamp_ms() };
        Self { state, keys: keyspace.databases().iter().map(|row| row.keys).sum() }
    }
}

/// The table of contents at the start of a backup file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableOfContents {
    /// The backup's header. In a sharded cluster, it describes the root group.
    pub header: Header,
    /// A summary of each shard, starting with shard 1. Empty for an unsharded cluster.
    pub shards: Vec<ShardSummary>,
    /// The number of versioned (etcd) keys in the root group. Only set for a sharded cluster.
    pub versioned_keys: u64,
    /// The slots of each shard in this backup. The shard map inside the root group's part can
    /// differ, because the groups are not frozen at the same instant.
    pub map: ShardMap,
    /// The key counts per database of each shard, starting with shard 1. Empty if the header does
    /// not contain these counts.
    pub census: Vec<Vec<DatabaseCounts>>,
}

impl TableOfContents {
    /// The number of shards.
    pub fn count(&self) -> u16 {
        u16::try_from(self.shards.len()).unwrap_or(u16::MAX)
    }

    /// Returns the cluster ID and the last included log entry of each group, root group first.
    pub fn groups(&self) -> impl Iterator<Item = (ClusterId, RecoveryPoint)> {
        let Header { cluster, index, timestamp_ms, .. } = self.header;
        let states = self.shards.iter().map(|part| part.state);
        let states =
            [RecoveryPoint { index: index.0, at_ms: timestamp_ms }].into_iter().chain(states);
        states
            .zip(0..)
            .map(move |(state, shard)| (cluster_of_shard(cluster, ShardId(shard)), state))
    }

    /// Returns true if `header` matches the cluster ID and log position listed for `shard`.
    pub(super) fn matches_part(&self, shard: ShardId, header: &Header) -> bool {
        let state = RecoveryPoint { index: header.index.0, at_ms: header.timestamp_ms };
        self.groups().nth(shard.0.into()) == Some((header.cluster, state))
    }

    /// Encodes the file header that precedes the root group's part. Empty for an unsharded cluster.
    pub fn encode(&self) -> Vec<u8> {
        if self.shards.is_empty() {
            return Vec::new();
        }
        let mut numbers = vec![self.versioned_keys, self.count().into()];
        numbers.extend(self.shards.iter().flat_map(|it| [it.state.index, it.state.at_ms, it.keys]));
        let mut fields = Vec::new();
        for number in numbers {
            put_varint(&mut fields, number);
        }
        if !self.census.is_empty() {
            assert_eq!(self.census.len(), self.shards.len(), "a census covers every shard");
            put_namespaces(&mut fields, &self.map);
            for databases in &self.census {
                put_census(&mut fields, databases);
            }
            self.header.encode(Kind::WithCensus, &fields)
        } else if self.map.namespaces().is_slots_only() {
            put_slot_runs(&mut fields, &self.map);
            self.header.encode(Kind::WithShards, &fields)
        } else {
            put_namespaces(&mut fields, &self.map);
            self.header.encode(Kind::WithNamespaces, &fields)
        }
    }

    pub(super) fn decode_shards(
        &mut self,
        from: &mut Decoder,
        kind: Kind,
    ) -> Result<(), DecodeError> {
        self.versioned_keys = from.varint()?;
        for _ in 0..from.count(3)? {
            let state = RecoveryPoint { index: from.varint()?, at_ms: from.varint()? };
            self.shards.push(ShardSummary { state, keys: from.varint()? });
        }
        if !(1..=SHARDS_MAX).contains(&self.shards.len()) {
            return Err(DecodeError::Range);
        }
        let read_map = if kind == Kind::WithShards { read_slot_runs } else { read_namespaces };
        self.map = read_map(from, self.shards.len())?;
        if kind == Kind::WithCensus {
            for _ in 0..self.shards.len() {
                self.census.push(read_census(from)?);
            }
        }
        Ok(())
    }
}

/// Appends the physical ID and the key count of each database of one shard.
pub fn put_census(out: &mut Vec<u8>, databases: &[DatabaseCounts]) {
    assert_eq!(databases.len(), usize::from(DATABASES), "a census covers every database");
    for database in databases {
        put_varint(out, database.physical.into());
        put_varint(out, database.keys);
    }
}

/// Decodes the database IDs and key counts written by [`put_census`].
///
/// # Errors
/// The bytes are malformed or end early.
pub fn read_census(from: &mut Decoder) -> Result<Vec<DatabaseCounts>, DecodeError> {
    let mut databases = Vec::new();
    for _ in 0..DATABASES {
        let physical = u32::try_from(from.varint()?).map_err(|_| DecodeError::Range)?;
        databases.push(DatabaseCounts { physical, keys: from.varint()? });
    }
    Ok(databases)
}

fn put_slot_runs(out: &mut Vec<u8>, map: &ShardMap) {
    let owners = Vec::from_iter((0..SLOTS).map(|slot| u64::from(map.shard_of(slot).0)));
    for run in owners.chunk_by(|one, next| one == next) {
        for number in run.first().copied().into_iter().chain([run.len() as u64]) {
            put_varint(out, number);
        }
    }
}

fn read_slot_runs(from: &mut Decoder, shards: usize) -> Result<ShardMap, DecodeError> {
    let mut ranges = vec![Vec::new(); shards];
    let mut next = 0;
    while next < SLOTS {
        let position = usize::try_from(from.varint()?).ok().and_then(|shard| shard.checked_sub(1));
        let count = u16::try_from(from.varint()?).ok();
        let count = count.filter(|count| (1..=SLOTS - next).contains(count));
        let count = count.ok_or(DecodeError::Range)?;
        let shard_ranges =
            position.and_then(|position| ranges.get_mut(position)).ok_or(DecodeError::Range)?;
        shard_ranges.push(next..=next + count - 1);
        next += count;
    }
    assert_eq!(next, SLOTS, "the accepted runs cover every slot exactly once");
    let slots = ranges.into_iter().map(Slots::new).collect::<Option<_>>();
    slots.and_then(ShardMap::new).ok_or(DecodeError::Range)
}

fn put_namespaces(out: &mut Vec<u8>, map: &ShardMap) {
    for (_, slots) in map.iter() {
        put_varint(out, slots.ranges().len() as u64);
        for range in slots.ranges() {
            put_varint(out, (*range.start()).into());
            put_varint(out, (*range.end()).into());
        }
    }
    put_bytes(out, &map.encode_namespaces());
}

fn read_namespaces(from: &mut Decoder, shards: usize) -> Result<ShardMap, DecodeError> {
    let slot = |number: u64| u16::try_from(number).map_err(|_| DecodeError::Range);
    let mut slots = Vec::new();
    for _ in 0..shards {
        let mut ranges = Vec::new();
        for _ in 0..from.count(2)? {
            ranges.push(slot(from.varint()?)?..=slot(from.varint()?)?);
        }
        slots.push(Slots::new(ranges).ok_or(DecodeError::Range)?);
    }
    ShardMap::with_namespaces(slots, &from.bytes()?).ok_or(DecodeError::Range)
}

/// Identifies the keys that a group owned when its state was frozen for a backup or export.
#[derive(Clone, Debug)]
pub struct OwnershipStamp {
    /// The number of slots that the group owns. A group can only lose slots, so the count
    /// identifies the set.
    pub slots: usize,
    /// The shard's [version](quorate_api::shards::Ownership::version). A split that creates a
    /// namespace changes the version instead of the slots.
    pub version: u32,
    /// The shard map. Only meaningful for the root group.
    pub map: Arc<ShardMap>,
}

/// A frozen view of one group's state, ready to be streamed into a backup file. Dropping this value
/// releases the view.
#[derive(Debug)]
pub struct FrozenGroupView {
    /// The header of this group's part of the backup file.
    pub header: Header,
    /// This group's summary for the backup's table of contents.
    pub part: ShardSummary,
    /// The group's databases, for [`TableOfContents::census`].
    pub census: Vec<DatabaseCounts>,
    /// The number of versioned (etcd) keys in the group.
    pub versioned_keys: u64,
    /// The hash slots whose Redis keys the frozen state contains.
    pub holding: OwnershipStamp,
    /// The bytes of this group's part of the backup file, in chunks. Some chunks are empty.
    pub pieces: mpsc::Receiver<Result<Bytes, Error>>,
}

impl Node {
    pub(super) fn holding(&self) -> Result<OwnershipStamp, Error> {
        let replica = &self.driver.borrow().replica;
        if !replica.has_state() {
            return Err(Error::not_applied("this node has not received its copy of the data yet"));
        }
        let map = replica.catalog().shard_map().cloned().unwrap_or_default();
        let version = replica.catalog().ownership().map_or(0, |owner| owner.version);
        Ok(OwnershipStamp { slots: replica.catalog().slots().count(), version, map })
    }

    /// Freezes this group's state for a backup, once the state is as recent as `consistency`
    /// requires.
    ///
    /// # Errors
    /// The read barrier failed, or this member has no usable state yet.
    pub async fn freeze(
        &self,
        consistency: Consistency,
        reader: ConsumerKind,
    ) -> Result<FrozenGroupView, Error> {
        barrier(self, consistency).await?;
        let holding = self.holding()?;
        // Sending one part does not complete the client's backup. `ConsumerKind::Schedule` prevents
        // the stream from recording a completed backup.
        let reader = if reader == ConsumerKind::Client { ConsumerKind::Schedule } else { reader };
        let (header, source, first_chunk) = freeze(self, reader)?;
        // Fill the queue with empty chunks, so that the task only monitors memory until the
        // consumer reaches this part. A node thus compresses one part at a time, however many
        // shards it has.
        let (sender, pieces) = mpsc::channel(QUEUED_CHUNKS_MAX);
        while sender.try_send(Ok(Bytes::new())).is_ok() {}
        let driver = self.driver.borrow();
        let task = pump(self.clone(), source, Some(first_chunk), sender);
        driver.local.env.tasks.spawn(Box::pin(task));
        let keyspace = driver.replica.keyspace();
        let part = ShardSummary::of(keyspace);
        let versioned_keys = keyspace.versioned().keys;
        let census = keyspace.database_census();
        Ok(FrozenGroupView { header, part, census, versioned_keys, holding, pieces })
    }

    /// Records on the root group's member that `reader` has received all parts of a backup.
    pub fn note_backup(&self, reader: ConsumerKind) {
        self.with(|driver| reader.record_completion(driver));
    }
}
