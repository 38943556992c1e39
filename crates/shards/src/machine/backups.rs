//! Creates a backup or an export of all Raft groups. Any node can do this
//! (`docs/design/backups.md`).
//!
//! The node first freezes the root group (takes a point-in-time view of its data), and then each
//! shard in the frozen shard map, locally or on another node. A shard rejects the request unless it
//! owns exactly the keys that this map assigns to it, so the file contains every key once. The
//! node has to retry only in the interval between a SPLIT entry and the update of the shard map.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::backup::ExportOptions;
use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::shards::ShardId;
use quorate_api::{Backup, Consistency, Error};
use quorate_keyspace::snapshot::DatabaseCounts;
use quorate_node::Node;
use quorate_node::backup::{
    CENSUS_FORMAT, ConsumerKind, FrozenGroupView, OwnershipStamp, ShardSummary, TableOfContents,
    put_census, read_census,
};
use quorate_node::shards::links::{DecodeError, WireReader as Decoder, put_varint};
use tokio::sync::{mpsc, oneshot};

use super::ShardHost;
use super::requests::{ChunkReceiver, ChunkSender, ShardRequest};
use crate::member::REPORT_EVERY;

/// How long a backup retries while a split has released slots that the shard map does not assign to
/// the new shard yet.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A request for one shard's part of a backup or an export. The member sends the first chunk
/// immediately, and the remaining chunks after [`ChunkReceiver::go_on`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartRequest {
    /// The export options, or `None` for a backup. In a backup, the first chunk of the response is
    /// the shard's entry in the file's table of contents.
    pub(crate) export: Option<ExportOptions>,
    pub(crate) consistency: Consistency,
    /// The number of slots that the shard must own. The member rejects the request if the number
    /// differs.
    pub(crate) slots: usize,
    /// The [version](OwnershipStamp::version) that the shard must have.
    pub(crate) version: u32,
    pub(crate) is_remote: bool,
}

fn stopped() -> Error {
    Error::not_applied("the node has stopped")
}

/// Converts an `error` from `shard` into the error for the whole backup or export, adding the
/// shard's name where that is useful.
pub(crate) fn in_group(shard: ShardId, error: Error) -> Error {
    match error {
        error if error.is_moved() => error,
        Error::NotApplied { reason, .. } | Error::Unknown { reason } => {
            Error::not_applied(format!("{}: {reason}", shard.name()))
        }
        // Replace the message of a stopped shard member, which would wrongly tell the user that
        // this node was removed from the cluster.
        Error::Stopped { .. } if shard != ShardId::ROOT => Error::not_applied(format!(
            "{}: the replica that was being read has moved or stopped; retry",
            shard.name()
        )),
        error => error,
    }
}

impl PartRequest {
    /// Streams the shard's part of the backup or export to `sender`. Runs on the member's thread.
    pub(super) async fn serve(self, node: Node, mut sender: ChunkSender) -> Result<(), Error> {
        let (holding, head, mut pieces) = if let Some(export) = self.export {
            let (holding, mut file) = node.export_part(export, self.consistency).await?;
            (holding, file.pieces.recv().await.ok_or_else(stopped)??, file.pieces)
        } else {
            let reader =
                if self.is_remote { ConsumerKind::Machine } else { ConsumerKind::Schedule };
            let FrozenGroupView { part, census, holding, pieces, .. } =
                node.freeze(self.consistency, reader).await?;
            (holding, encode_part(part, &census), pieces)
        };
        if holding.slots != self.slots || holding.version != self.version {
            return Err(Error::moved());
        }
        sender.put(head).await?;
        sender.wait_for_resume().await?;
        while let Some(piece) = pieces.recv().await {
            sender.put(piece?).await?;
        }
        Ok(())
    }
}

/// Encodes a shard's entry in the table of contents.
fn encode_part(ShardSummary { state, keys }: ShardSummary, census: &[DatabaseCounts]) -> Bytes {
    let mut out = Vec::new();
    for number in [state.index, state.at_ms, keys] {
        put_varint(&mut out, number);
    }
    put_census(&mut out, census);
    out.into()
}

/// Decodes a shard's entry in the table of contents, as written by [`encode_part`].
fn decode_part(bytes: Bytes) -> Result<(ShardSummary, Vec<DatabaseCounts>), DecodeError> {
    let decoder = &mut Decoder::new(bytes);
    let state = RecoveryPoint { index: decoder.varint()?, at_ms: decoder.varint()? };
    let part = ShardSummary { state, keys: decoder.varint()? };
    Ok((part, read_census(decoder)?))
}

impl ShardHost {
    /// Runs `attempt`, and retries until a timeout while it fails because a split is transferring
    /// slots.
    pub(crate) async fn between_splits<T>(
        &self,
        attempt: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.is_loading() {
            return Err(Error::loading());
        }
        let clock = &self.0.env.clock;
        let deadline = clock.now() + SPLIT_TIMEOUT;
        while clock.now() < deadline {
            match attempt().await {
                Err(error) if error.is_moved() => clock.sleep(REPORT_EVERY).await,
                outcome => return outcome,
            }
        }
        Err(Error::not_applied(
            "a split has removed keys from a shard, but the shard map does not contain the new \
             shard yet: see `quorate shard list`",
        ))
    }

    /// Takes a point-in-time view of every shard in the shard map of `holding`, concurrently.
    /// Returns each shard's first chunk and the stream of its remaining chunks.
    pub(crate) async fn freeze_shards(
        &self,
        holding: &OwnershipStamp,
        (export, consistency): (Option<ExportOptions>, Consistency),
    ) -> Result<Vec<(Bytes, ChunkReceiver)>, Error> {
        if holding.map.count() == 0 && holding.slots == 0 {
            return Err(Error::moved());
        }
        let mut pending = Vec::new();
        for (shard, slots) in holding.map.iter() {
            let version = holding.map.version_of(shard);
            let request = PartRequest {
                export,
                consistency,
                slots: slots.count(),
                version,
                is_remote: false,
            };
            let machine = self.clone();
            let (sender, response) = oneshot::channel();
            self.0.env.tasks.spawn(Box::pin(async move {
                // If the caller has given up because another shard failed, the send fails, and
                // dropping the result releases this shard's point-in-time view.
                drop(sender.send(machine.freeze_shard(shard, request).await));
            }));
            pending.push((shard, response));
        }
        let mut parts = Vec::new();
        for (shard, response) in pending {
            let outcome = response.await.map_err(|_| stopped())?;
            parts.push(outcome.map_err(|error| in_group(shard, error))?);
        }
        Ok(parts)
    }

    async fn freeze_shard(
        &self,
        shard: ShardId,
        request: PartRequest,
    ) -> Result<(Bytes, ChunkReceiver), Error> {
        let mut pieces =
            if let Some(local) = self.request_local(shard, ShardRequest::Part(request)).await {
                local
            } else {
                let request = ShardRequest::Part(PartRequest { is_remote: true, ..request });
                self.request_remote(shard, &request).await?
            };
        Ok((pieces.next().await?.ok_or_else(stopped)?, pieces))
    }

    /// Starts a backup of the root group and all shards. Each group's data is consistent, but the
    /// groups are captured at slightly different times.
    pub(crate) async fn back_up(
        self,
        consistency: Consistency,
        reader: ConsumerKind,
    ) -> Result<Backup, Error> {
        let freezing = self.between_splits(async || {
            let root = self.root().freeze(consistency, reader).await?;
            let shards = self.freeze_shards(&root.holding, (None, consistency)).await?;
            Ok((root, shards))
        });
        let (FrozenGroupView { header, versioned_keys, holding, pieces: root, .. }, shards) =
            freezing.await?;
        let (heads, shards): (Vec<_>, Vec<_>) = shards.into_iter().unzip();
        let parts = heads.into_iter().map(decode_part).collect::<Result<(_, Vec<_>), _>>();
        let (parts, mut census) = parts.map_err(|it| {
            Error::not_applied(format!("a shard's response can't be decoded: {it}"))
        })?;
        // Include the census (each shard's key counts per database) only in scheduled backups,
        // whose retention policy needs it. Without a census, a client of an earlier release can
        // still check the backups that it downloads.
        let is_for_retention =
            reader == ConsumerKind::Schedule && self.root().format() >= CENSUS_FORMAT;
        if !is_for_retention || census.iter().any(Vec::is_empty) {
            census.clear();
        }
        let map = holding.map.as_ref().clone();
        let contents =
            TableOfContents { header, shards: parts, versioned_keys, map, census }.encode();
        let node = self.root().clone();
        let (output, pieces) = mpsc::channel(1);
        self.0.env.tasks.spawn(Box::pin(async move {
            // Order matters: on failure, `send_parts` releases all point-in-time views before this
            // task waits for a possibly slow reader to receive the error.
            match send_parts(contents.into(), root, shards, &output).await {
                Ok(()) => node.note_backup(reader),
                Err(error) => drop(output.send(Err(error)).await),
            }
        }));
        tracing::info!(index = header.index.0, "backup begun");
        Ok(Backup { index: header.index.0, pieces })
    }
}

async fn send_parts(
    contents: Bytes,
    mut root: mpsc::Receiver<Result<Bytes, Error>>,
    shards: Vec<ChunkReceiver>,
    output: &mpsc::Sender<Result<Bytes, Error>>,
) -> Result<(), Error> {
    let send = async |bytes: Bytes| {
        if bytes.is_empty() { Ok(()) } else { output.send(Ok(bytes)).await.map_err(|_| stopped()) }
    };
    send(contents).await?;
    while let Some(piece) = root.recv().await {
        send(piece.map_err(|error| in_group(ShardId::ROOT, error))?).await?;
    }
    for (mut pieces, shard) in shards.into_iter().zip((1..).map(ShardId)) {
        pieces.go_on();
        while let Some(piece) = pieces.next().await.map_err(|error| in_group(shard, error))? {
            send(piece).await?;
        }
    }
    Ok(())
}
