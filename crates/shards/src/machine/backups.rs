//! A backup or an export of all groups, from any machine (`docs/decisions/0072`).
//!
//! The root is frozen first, and then each shard of its map, here or on another machine. A shard
//! refuses unless it has the slots that this map gives it. So each slot is in the file once, and
//! only the moment from SPLIT to the new map makes the machine begin again.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::backup::Export;
use quorate_api::backup::archive::Point;
use quorate_api::shards::ShardId;
use quorate_api::{Backup, Consistency, Error};
use quorate_node::Node;
use quorate_node::backup::{Contents, Frozen, Holding, Part, Reader};
use quorate_node::shards::links::{DecodeError, Reader as Decoder, put_varint};
use tokio::sync::{mpsc, oneshot};

use super::Machine;
use super::requests::{Outlet, Pieces, ShardRequest};
use crate::member::REPORT_EVERY;

/// How long a split may take from SPLIT to the new map.
const SPLIT_PATIENCE: Duration = Duration::from_secs(10);

/// A request for the part of a shard. The first piece comes at once, and the others after
/// [`Pieces::go_on`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartRequest {
    /// `None` for a backup, whose first piece is its row in the table.
    pub(crate) export: Option<Export>,
    pub(crate) consistency: Consistency,
    /// How many slots the shard must have.
    pub(crate) slots: usize,
    pub(crate) is_remote: bool,
}

fn stopped() -> Error {
    Error::not_applied("the node has stopped")
}

/// Why a file fails, if the group of `shard` has failed with `error`.
pub(crate) fn in_group(shard: ShardId, error: Error) -> Error {
    match error {
        error if error.is_moved() => error,
        Error::NotApplied { reason, .. } | Error::Unknown { reason } => {
            Error::not_applied(format!("{}: {reason}", shard.name()))
        }
        // Its own reason would say that this node was removed from the cluster.
        Error::Stopped { .. } if shard != ShardId::ROOT => {
            Error::not_applied(format!("{}: its member has moved or stopped; retry", shard.name()))
        }
        error => error,
    }
}

impl PartRequest {
    /// Runs on the member's thread.
    pub(super) async fn serve(self, node: Node, mut outlet: Outlet) -> Result<(), Error> {
        let (holding, head, mut pieces) = if let Some(export) = self.export {
            let (holding, mut file) = node.export_part(export, self.consistency).await?;
            (holding, file.pieces.recv().await.ok_or_else(stopped)??, file.pieces)
        } else {
            let reader = if self.is_remote { Reader::Machine } else { Reader::Schedule };
            let Frozen { part, holding, pieces, .. } =
                node.freeze(self.consistency, reader).await?;
            (holding, encode_part(part), pieces)
        };
        if holding.slots != self.slots {
            return Err(Error::moved());
        }
        outlet.put(head).await?;
        outlet.await_turn().await?;
        while let Some(piece) = pieces.recv().await {
            outlet.put(piece?).await?;
        }
        Ok(())
    }
}

fn encode_part(Part { state, keys }: Part) -> Bytes {
    let mut out = Vec::new();
    [state.index, state.at_ms, keys].into_iter().for_each(|it| put_varint(&mut out, it));
    out.into()
}

fn decode_part(bytes: Bytes) -> Result<Part, DecodeError> {
    let from = &mut Decoder::new(bytes);
    Ok(Part { state: Point { index: from.varint()?, at_ms: from.varint()? }, keys: from.varint()? })
}

impl Machine {
    /// Repeats `attempt` while it meets a split.
    pub(crate) async fn between_splits<T>(
        &self,
        attempt: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.is_loading() {
            return Err(Error::loading());
        }
        let clock = &self.0.env.clock;
        let deadline = clock.now() + SPLIT_PATIENCE;
        while clock.now() < deadline {
            match attempt().await {
                Err(error) if error.is_moved() => clock.sleep(REPORT_EVERY).await,
                outcome => return outcome,
            }
        }
        Err(Error::not_applied(
            "a split has taken slots from a shard, and the map does not have their new shard yet: \
             see `quorate shard list`",
        ))
    }

    /// Freezes the shards of a root that has `holding`. Returns the first piece of each, and the
    /// others.
    pub(crate) async fn freeze_shards(
        &self,
        holding: &Holding,
        (export, consistency): (Option<Export>, Consistency),
    ) -> Result<Vec<(Bytes, Pieces)>, Error> {
        if holding.map.count() == 0 && holding.slots == 0 {
            return Err(Error::moved());
        }
        let mut asked = Vec::new();
        for (shard, slots) in holding.map.iter() {
            let request =
                PartRequest { export, consistency, slots: slots.count(), is_remote: false };
            let (machine, (asker, answer)) = (self.clone(), oneshot::channel());
            self.0.env.tasks.spawn(Box::pin(async move {
                // If another shard has failed, this frees the state.
                drop(asker.send(machine.freeze_shard(shard, request).await));
            }));
            asked.push((shard, answer));
        }
        let mut parts = Vec::new();
        for (shard, answer) in asked {
            parts.push(answer.await.map_err(|_| stopped())?.map_err(|it| in_group(shard, it))?);
        }
        Ok(parts)
    }

    async fn freeze_shard(
        &self,
        shard: ShardId,
        request: PartRequest,
    ) -> Result<(Bytes, Pieces), Error> {
        let mut pieces =
            if let Some(here) = self.request_here(shard, ShardRequest::Part(request)).await {
                here
            } else {
                let request = ShardRequest::Part(PartRequest { is_remote: true, ..request });
                self.request_elsewhere(shard, &request).await?
            };
        Ok((pieces.next().await?.ok_or_else(stopped)?, pieces))
    }

    /// A backup of all groups. They are frozen together, but not at one moment.
    pub(crate) async fn back_up(
        self,
        wanted: Consistency,
        reader: Reader,
    ) -> Result<Backup, Error> {
        let freezing = self.between_splits(async || {
            let root = self.root().freeze(wanted, reader).await?;
            let shards = self.freeze_shards(&root.holding, (None, wanted)).await?;
            Ok((root, shards))
        });
        let (Frozen { header, versioned_keys, holding, pieces: root, .. }, shards) =
            freezing.await?;
        let (heads, shards): (Vec<_>, Vec<_>) = shards.into_iter().unzip();
        let parts = heads.into_iter().map(decode_part).collect::<Result<_, _>>();
        let parts = parts.map_err(|it| Error::not_applied(format!("a shard's answer: {it}")))?;
        let map = holding.map.as_ref().clone();
        let start = Contents { header, shards: parts, versioned_keys, map }.encode();
        let (node, (taker, pieces)) = (self.root().clone(), mpsc::channel(1));
        self.0.env.tasks.spawn(Box::pin(async move {
            // Order matters: the other states are freed before the reader is waited for.
            match send_parts(start.into(), root, shards, &taker).await {
                Ok(()) => node.note_backup(reader),
                Err(error) => drop(taker.send(Err(error)).await),
            }
        }));
        tracing::info!(index = header.index.0, "backup begun");
        Ok(Backup { index: header.index.0, pieces })
    }
}

async fn send_parts(
    start: Bytes,
    mut root: mpsc::Receiver<Result<Bytes, Error>>,
    shards: Vec<Pieces>,
    taker: &mpsc::Sender<Result<Bytes, Error>>,
) -> Result<(), Error> {
    let send = async |bytes: Bytes| {
        if bytes.is_empty() { Ok(()) } else { taker.send(Ok(bytes)).await.map_err(|_| stopped()) }
    };
    send(start).await?;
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
