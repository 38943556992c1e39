//! An export: one RDB file with the root's functions, and then the keys of each shard.
//!
//! All members freeze their states at the start. So a shard that can't is named before the first
//! byte, and the states are of nearly the same moment.

use bytes::Bytes;
use quorate_api::backup::Export;
use quorate_api::shards::ShardId;
use quorate_api::{Backup, Consistency, Error};
use quorate_env::Env;
use quorate_rdb::Joiner;
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::Machine;
use crate::machine::backups::in_group;
use crate::machine::requests::Pieces;

fn stopped() -> Error {
    Error::not_applied("the node has stopped")
}

/// The file of one group, after its first piece.
enum File {
    Root(Receiver<Result<Bytes, Error>>),
    Shard(ShardId, Pieces),
}

impl File {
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

/// As [`Api::export`](quorate_api::Api::export).
pub(super) async fn export(
    (env, machine): (Env, Machine),
    export: Export,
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
    let mut firsts = vec![root.recv().await.ok_or_else(stopped)??];
    let mut files = vec![File::Root(root)];
    for ((first, pieces), shard) in shards.into_iter().zip((1..).map(ShardId)) {
        firsts.push(first);
        files.push(File::Shard(shard, pieces));
    }
    let (taker, pieces) = mpsc::channel(1);
    env.tasks.spawn(Box::pin(async move {
        // If the reader has gone, dropping the files ends them.
        join(firsts, files, &taker).await;
    }));
    Ok(Backup { index, pieces })
}

/// Sends the joined file. `None` if it is not complete.
async fn join(
    firsts: Vec<Bytes>,
    files: Vec<File>,
    taker: &Sender<Result<Bytes, Error>>,
) -> Option<()> {
    let mut joiner = Joiner::new(&firsts);
    for (mut piece, mut file) in firsts.into_iter().zip(files) {
        // An empty piece is the end of a file.
        while !piece.is_empty() {
            send(taker, joiner.add(&piece)).await?;
            piece = match file.next().await.unwrap_or_else(|| Err(stopped())) {
                Ok(piece) => piece,
                Err(error) => {
                    send(taker, joiner.break_off()).await?;
                    drop(taker.send(Err(error)).await);
                    return None;
                }
            };
        }
        joiner.end_file();
    }
    send(taker, joiner.finish()).await?;
    taker.send(Ok(Bytes::new())).await.ok()
}

async fn send(taker: &Sender<Result<Bytes, Error>>, bytes: Vec<u8>) -> Option<()> {
    if bytes.is_empty() { Some(()) } else { taker.send(Ok(bytes.into())).await.ok() }
}
