//! Exports a sharded cluster as one RDB file, which contains the root group's functions followed by
//! the keys of each shard.
//!
//! Every group freezes a view of its data before the export starts. An unavailable shard is
//! therefore reported before the first byte is sent, and all views are from nearly the same time.

use bytes::Bytes;
use quorate_api::backup::ExportOptions;
use quorate_api::shards::ShardId;
use quorate_api::{Backup, Consistency, Error};
use quorate_env::Env;
use quorate_rdb::FileMerger;
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::ShardHost;
use crate::machine::backups::in_group;
use crate::machine::requests::ChunkReceiver;

fn stopped() -> Error {
    Error::not_applied("the node has stopped")
}

/// A stream of the remaining chunks of one group's RDB file. The first chunk has already been read.
enum RdbStream {
    Root(Receiver<Result<Bytes, Error>>),
    Shard(ShardId, ChunkReceiver),
}

impl RdbStream {
    async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        match self {
            Self::Root(pieces) => pieces.recv().await,
            Self::Shard(shard, pieces) => {
                pieces.go_on();
                pieces.next().await.map_err(|error| in_group(*shard, error)).transpose()
            }
        }
    }
}

/// Implements [`Api::export`](quorate_api::Api::export) for a sharded cluster.
pub(super) async fn export(
    env: Env,
    machine: ShardHost,
    export: ExportOptions,
    consistency: Consistency,
) -> Result<Backup, Error> {
    let freezing = machine.between_splits(async || {
        let (holding, root) = machine.root().export_part(export, consistency).await?;
        if export.is_functions_only {
            return Ok((root, Vec::new()));
        }
        Ok((root, machine.freeze_shards(&holding, (Some(export), consistency)).await?))
    });
    let (Backup { index, pieces: mut root }, shards) = freezing.await?;
    let mut first_pieces = vec![root.recv().await.ok_or_else(stopped)??];
    let mut files = vec![RdbStream::Root(root)];
    for ((first, pieces), shard) in shards.into_iter().zip((1..).map(ShardId)) {
        first_pieces.push(first);
        files.push(RdbStream::Shard(shard, pieces));
    }
    let (output, pieces) = mpsc::channel(1);
    env.tasks.spawn(Box::pin(async move {
        // If the client disconnects, `join` returns early and drops the files, which cancels the
        // groups' exports.
        join(first_pieces, files, &output).await;
    }));
    Ok(Backup { index, pieces })
}

/// Combines the groups' RDB files into one file and streams it to `output`. Returns `None` if a
/// group fails or the receiver is dropped before the file is complete.
async fn join(
    first_pieces: Vec<Bytes>,
    files: Vec<RdbStream>,
    output: &Sender<Result<Bytes, Error>>,
) -> Option<()> {
    let mut joiner = FileMerger::new(&first_pieces);
    for (mut piece, mut file) in first_pieces.into_iter().zip(files) {
        // An empty chunk marks the end of a group's file.
        while !piece.is_empty() {
            send(output, joiner.add(&piece)).await?;
            piece = match file.next().await.unwrap_or_else(|| Err(stopped())) {
                Ok(piece) => piece,
                Err(error) => {
                    send(output, joiner.break_off()).await?;
                    drop(output.send(Err(error)).await);
                    return None;
                }
            };
        }
        joiner.end_file();
    }
    send(output, joiner.finish()).await?;
    output.send(Ok(Bytes::new())).await.ok()
}

async fn send(output: &Sender<Result<Bytes, Error>>, bytes: Vec<u8>) -> Option<()> {
    if bytes.is_empty() { Some(()) } else { output.send(Ok(bytes.into())).await.ok() }
}
