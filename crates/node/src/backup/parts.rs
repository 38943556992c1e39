//! The backup of a cluster with shards: one file with a part for each group
//! (`docs/decisions/0072`).
//!
//! ```text
//! header of kind 3 | the root's backup | that of shard 1 | that of shard 2 ...
//! ```
//!
//! The first header is the root's, and goes on with varints: the versioned keys, the number of
//! shards, for each its index, timestamp and keys, and then the slots: a shard and a number of
//! slots for each run. So all states are frozen before the first byte, and the start of a file
//! tells which entries of each archive follow it.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::backup::archive::Point;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::{ShardId, ShardMap, Slots};
use quorate_api::slot::SLOTS;
use quorate_api::{Consistency, Error};
use quorate_consensus::codec::{DecodeError, Reader as Decoder};
use quorate_consensus::peers::ClusterId;
use quorate_keyspace::Keyspace;
use tokio::sync::mpsc;

use super::file::{Header, Kind};
use super::stream::{PIECES_MAX, Reader, barrier, freeze, pump};
use crate::node::Node;
use crate::shards::cluster_of_shard;

/// What a backup has of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its last entry.
    pub state: Point,
    /// The keys of all its databases.
    pub keys: u64,
}

impl Part {
    /// That of a shard with this state.
    pub fn of(keyspace: &Keyspace) -> Self {
        let state = Point { index: keyspace.applied(), at_ms: keyspace.timestamp_ms() };
        Self { state, keys: keyspace.databases().iter().map(|row| row.keys).sum() }
    }
}

/// What the start of a backup says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Its header; with shards, that of the root.
    pub header: Header,
    /// The shards, shard 1 first.
    pub shards: Vec<Part>,
    /// With shards: how many versioned keys the root has.
    pub versioned_keys: u64,
    /// The slots of the shards. The root's state may be of another moment, and have another map.
    pub map: ShardMap,
}

impl Contents {
    /// The number of shards.
    pub fn count(&self) -> u16 {
        u16::try_from(self.shards.len()).unwrap_or(u16::MAX)
    }

    /// The cluster and the last entry of each group, the root first.
    pub fn groups(&self) -> impl Iterator<Item = (ClusterId, Point)> {
        let Header { cluster, index, timestamp_ms, .. } = self.header;
        let states = self.shards.iter().map(|part| part.state);
        let states = [Point { index: index.0, at_ms: timestamp_ms }].into_iter().chain(states);
        states
            .zip(0..)
            .map(move |(state, shard)| (cluster_of_shard(cluster, ShardId(shard)), state))
    }

    /// True if the part of `shard` may have this `header`.
    pub(super) fn has(&self, shard: ShardId, header: &Header) -> bool {
        let state = Point { index: header.index.0, at_ms: header.timestamp_ms };
        self.groups().nth(shard.0.into()) == Some((header.cluster, state))
    }

    /// The bytes that come before the root's part; none without shards.
    pub fn encode(&self) -> Vec<u8> {
        if self.shards.is_empty() {
            return Vec::new();
        }
        let mut numbers = vec![self.versioned_keys, self.count().into()];
        numbers.extend(self.shards.iter().flat_map(|it| [it.state.index, it.state.at_ms, it.keys]));
        let owners = Vec::from_iter((0..SLOTS).map(|slot| u64::from(self.map.shard_of(slot).0)));
        for run in owners.chunk_by(|one, next| one == next) {
            numbers.extend(run.first().copied().into_iter().chain([run.len() as u64]));
        }
        self.header.encode(Kind::WithShards, &numbers)
    }

    pub(super) fn decode_shards(&mut self, from: &mut Decoder) -> Result<(), DecodeError> {
        self.versioned_keys = from.varint()?;
        for _ in 0..from.count(3)? {
            let state = Point { index: from.varint()?, at_ms: from.varint()? };
            self.shards.push(Part { state, keys: from.varint()? });
        }
        if !(1..=SHARDS_MAX).contains(&self.shards.len()) {
            return Err(DecodeError::Range);
        }
        let (mut ranges, mut next) = (vec![Vec::new(); self.shards.len()], 0);
        while next < SLOTS {
            let at = usize::try_from(from.varint()?).ok().and_then(|shard| shard.checked_sub(1));
            let count = u16::try_from(from.varint()?).ok();
            let count = count.filter(|count| (1..=SLOTS - next).contains(count));
            let (own, count) =
                at.and_then(|at| ranges.get_mut(at)).zip(count).ok_or(DecodeError::Range)?;
            own.push(next..=next + count - 1);
            next += count;
        }
        let slots = ranges.into_iter().map(Slots::new).collect::<Option<_>>();
        self.map = slots.and_then(ShardMap::new).ok_or(DecodeError::Range)?;
        Ok(())
    }
}

/// Which keys a frozen state has.
#[derive(Clone, Debug)]
pub struct Holding {
    /// How many slots it serves. They only get fewer, so the number tells which.
    pub slots: usize,
    /// That of a root.
    pub map: Arc<ShardMap>,
}

/// The state of one group, which waits for its turn in the file. Dropping it frees the state.
#[derive(Debug)]
pub struct Frozen {
    /// The header of its part.
    pub header: Header,
    /// Its row in the table.
    pub part: Part,
    /// How many versioned keys it has.
    pub versioned_keys: u64,
    /// Its other keys.
    pub holding: Holding,
    /// Its part. Some pieces are empty.
    pub pieces: mpsc::Receiver<Result<Bytes, Error>>,
}

impl Node {
    pub(super) fn holding(&self) -> Result<Holding, Error> {
        let replica = &self.driver.borrow().replica;
        if !replica.has_state() {
            return Err(Error::not_applied("this machine has not received its state yet"));
        }
        let map = replica.catalog().shard_map().cloned().unwrap_or_default();
        Ok(Holding { slots: replica.catalog().slots().count(), map })
    }

    /// Freezes the state of this root or shard, when it is as recent as `consistency` requires.
    ///
    /// # Errors
    /// As for any read.
    pub async fn freeze(&self, consistency: Consistency, reader: Reader) -> Result<Frozen, Error> {
        barrier(self, consistency).await?;
        let holding = self.holding()?;
        // The backup is not sent when this part is.
        let reader = if reader == Reader::Client { Reader::Schedule } else { reader };
        let (header, making, beginning) = freeze(self, reader)?;
        // While the queue is full, the task only watches the memory that the state keeps. So a
        // machine packs one part at a time, however many shards it has.
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        while sender.try_send(Ok(Bytes::new())).is_ok() {}
        let driver = self.driver.borrow();
        driver.local.env.tasks.spawn(Box::pin(pump(self.clone(), making, Some(beginning), sender)));
        let keyspace = driver.replica.keyspace();
        let (part, versioned_keys) = (Part::of(keyspace), keyspace.versioned().keys);
        Ok(Frozen { header, part, versioned_keys, holding, pieces })
    }

    /// Tells this root that `reader` has taken all parts of a backup.
    pub fn note_backup(&self, reader: Reader) {
        self.with(|driver| reader.has_taken_all(driver));
    }
}
