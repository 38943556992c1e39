//! An export: one RDB file with the root's functions, and then the keys of each shard.
//!
//! All members freeze their states at the start. So a shard that can't is named before the first
//! byte, and the states are of nearly the same moment.

use bytes::Bytes;
use quorate_api::backup::Export;
use quorate_api::{Api as _, Backup, Consistency, Error};
use quorate_env::Env;
use quorate_rdb::Joiner;
use tokio::sync::mpsc::{self, Sender};

use crate::Machine;

fn stopped() -> Error {
    Error::not_applied("the node has stopped")
}

/// As [`Api::export`](quorate_api::Api::export).
pub(super) async fn export(
    (env, machine): (Env, Machine),
    export: Export,
    consistency: Consistency,
) -> Result<Backup, Error> {
    if machine.is_loading() {
        return Err(Error::loading());
    }
    let members = machine.members().into_iter().filter(|_| !export.is_functions_only);
    let asked =
        members.map(|it| (it.shard(), it.ask(move |node| node.export(export, consistency))));
    let asked = Vec::from_iter(asked);
    let root = machine.root().export(export, consistency).await?;
    let (index, mut files) = (root.index, vec![root]);
    for (shard, file) in asked {
        files.push(file.await.ok_or_else(stopped)?.map_err(|error| match error {
            Error::NotApplied { reason, .. } => {
                Error::not_applied(format!("shard {shard}: {reason}"))
            }
            other => other,
        })?);
    }
    let mut firsts = Vec::new();
    for file in &mut files {
        firsts.push(file.pieces.recv().await.ok_or_else(stopped)??);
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
    files: Vec<Backup>,
    taker: &Sender<Result<Bytes, Error>>,
) -> Option<()> {
    let mut joiner = Joiner::new(&firsts);
    for (mut piece, mut file) in firsts.into_iter().zip(files) {
        // An empty piece is the end of a file.
        while !piece.is_empty() {
            send(taker, joiner.add(&piece)).await?;
            piece = match file.pieces.recv().await.unwrap_or_else(|| Err(stopped())) {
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
