//! The backup of a cluster with shards: one file with a part for each group
//! (`docs/decisions/0072`).
//!
//! ```text
//! header of kind 3 | the root's backup | that of shard 1 | that of shard 2 ...
//! ```
//!
//! The first header is the root's, and goes on with varints: the versioned keys, the number of
//! shards, and for each its index, timestamp and keys. So all states are frozen before the first
//! byte, and the start of a file tells which entries of each archive follow it.

use bytes::Bytes;
use quorate_api::backup::archive::Point;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_api::{Backup, Consistency, Error};
use quorate_consensus::codec::{DecodeError, Reader as Decoder};
use quorate_consensus::peers::ClusterId;
use quorate_keyspace::Keyspace;
use tokio::sync::mpsc;

use super::file::{Header, Kind};
use super::making::{PIECES_MAX, Reader, barrier, freeze, pump};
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
        self.header.encode(Kind::WithShards, &numbers)
    }

    pub(super) fn decode_shards(&mut self, from: &mut Decoder) -> Result<(), DecodeError> {
        self.versioned_keys = from.varint()?;
        for _ in 0..from.count(3)? {
            let state = Point { index: from.varint()?, at_ms: from.varint()? };
            self.shards.push(Part { state, keys: from.varint()? });
        }
        if (1..=SHARDS_MAX).contains(&self.shards.len()) { Ok(()) } else { Err(DecodeError::Range) }
    }
}

/// The state of one group, which waits for its turn in the file. Dropping it frees the state.
#[derive(Debug)]
pub struct Frozen {
    header: Header,
    part: Part,
    versioned_keys: u64,
    pieces: mpsc::Receiver<Result<Bytes, Error>>,
}

impl Node {
    /// Freezes the state of this root or shard, when it is as recent as `consistency` requires.
    ///
    /// # Errors
    /// As for any read.
    pub async fn freeze(&self, consistency: Consistency) -> Result<Frozen, Error> {
        barrier(self, consistency).await?;
        if !self.with(|it| it.replica.has_state()) {
            return Err(Error::not_applied("this machine has not received its state yet"));
        }
        // It is not sent when its own part is.
        let (header, making, beginning) = freeze(self, Reader::Schedule)?;
        // While the queue is full, the task only watches the memory that the state keeps. So a
        // machine packs one part at a time, however many shards it has.
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        while sender.try_send(Ok(Bytes::new())).is_ok() {}
        let driver = self.driver.borrow();
        driver.local.env.tasks.spawn(Box::pin(pump(self.clone(), making, Some(beginning), sender)));
        let keyspace = driver.replica.keyspace();
        let (part, versioned_keys) = (Part::of(keyspace), keyspace.versioned().keys);
        Ok(Frozen { header, part, versioned_keys, pieces })
    }

    /// Streams the backup of this root, whose state is `root`, and of its `shards`.
    pub fn back_up_with_shards(&self, root: Frozen, shards: Vec<Frozen>, reader: Reader) -> Backup {
        let Frozen { header, versioned_keys, .. } = root;
        let parts = shards.iter().map(|it| it.part).collect();
        let start = Bytes::from(Contents { header, shards: parts, versioned_keys }.encode());
        let (node, (taker, pieces)) = (self.clone(), mpsc::channel(1));
        let sending = async move {
            taker.send(Ok(start)).await.ok()?;
            for (mut part, shard) in [root].into_iter().chain(shards).zip((0..).map(ShardId)) {
                while let Some(piece) = part.pieces.recv().await {
                    match piece {
                        Ok(bytes) if bytes.is_empty() => {}
                        Ok(bytes) => taker.send(Ok(bytes)).await.ok()?,
                        Err(error) => return Some((taker, in_group(shard, error))),
                    }
                }
            }
            node.with(|driver| reader.has_taken_all(driver));
            None
        };
        self.with(|it| it.local.env.tasks.clone()).spawn(Box::pin(async move {
            // Order matters: the other states are freed before the reader is waited for.
            if let Some((taker, error)) = sending.await {
                drop(taker.send(Err(error)).await);
            }
        }));
        tracing::info!(index = header.index.0, "backup begun");
        Backup { index: header.index.0, pieces }
    }
}

/// Why a backup fails, if the group of `shard` has failed with `error`.
pub fn in_group(shard: ShardId, mut error: Error) -> Error {
    if let Error::NotApplied { reason, .. } = &mut error {
        *reason = format!("{}: {reason}", shard.name()).into();
    }
    error
}
