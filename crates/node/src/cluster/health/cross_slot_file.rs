//! Persists the history of cross-slot requests, which would fail in a sharded cluster. The first
//! shard split can then warn about such requests even after all nodes have restarted. The history
//! is advisory, so I/O errors never stop the node.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_consensus::codec::WireReader;
use quorate_env::disk::{read_file, replace_file};
use quorate_env::{Disk, Lane, Mono};
use quorate_replica::{CrossSlotHistory, Replica};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::machines::can_run_shards;
use crate::context::local::LocalNode;

const FILE: &str = "cross-slot";
const FORMAT: u8 = 1;
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The minimum interval between writes of the history file, including retries. A new kind of
/// cross-slot request is exempt, and is saved at the next check.
const REFRESH_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct CrossSlotHistoryFile {
    /// The history that was most recently loaded from the file or submitted for writing.
    saved: CrossSlotHistory,
    /// True if the file may differ from `saved`, because reading or writing it failed.
    needs_rewrite: bool,
    /// Receives the result of the file write that is in progress.
    writing: Option<oneshot::Receiver<io::Result<()>>>,
    next_check: Mono,
    next_refresh: Mono,
}

impl CrossSlotHistoryFile {
    /// Reads the history file and merges its content into `replica`. Blocks on disk I/O.
    pub(crate) fn load(&mut self, local: &LocalNode, replica: &Replica) {
        if !has_file(local) {
            return;
        }
        let path = local.config.data_dir.join(FILE);
        match read(&*local.env.disk, &path) {
            Ok(history) => self.saved = history,
            Err(error) => {
                let path = path.display();
                tracing::warn!(%path, %error, "ignoring the saved history of cross-slot requests");
                self.needs_rewrite = true;
            }
        }
        replica.merge_cross_slot_history(self.saved.clone());
    }

    /// Saves the history of cross-slot requests on the worker thread `lane` if the history has
    /// changed.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &Replica, lane: &dyn Lane) {
        let now = local.now();
        if !has_file(local) || now < self.next_check || self.poll_write() {
            return;
        }
        self.next_check = now + CHECK_EVERY;
        let history = if replica.is_without_shards() {
            replica.cross_slot_history()
        } else {
            CrossSlotHistory::default()
        };
        let has_more_kinds = history.kinds().len() > self.saved.kinds().len();
        let is_outdated = self.needs_rewrite || history != self.saved;
        if has_more_kinds || (is_outdated && now >= self.next_refresh) {
            self.next_refresh = now + REFRESH_EVERY;
            self.needs_rewrite = false;
            self.saved = history.clone();
            let disk = local.env.disk.clone();
            let path = local.config.data_dir.join(FILE);
            let (done, result) = oneshot::channel();
            self.writing = Some(result);
            // Nobody receives the result if the node has stopped.
            lane.submit(Box::new(move || drop(done.send(write(&*disk, &path, &history)))));
        }
    }

    /// Collects the result of the last write. Returns true while that write is in progress.
    fn poll_write(&mut self) -> bool {
        match self.writing.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return true,
            Some(Ok(Err(error))) => {
                tracing::warn!(%error, "can't save the history of cross-slot requests; will retry");
                self.needs_rewrite = true;
            }
            None | Some(Ok(Ok(())) | Err(TryRecvError::Closed)) => {}
        }
        self.writing = None;
        false
    }
}

fn has_file(local: &LocalNode) -> bool {
    can_run_shards(local) && !local.is_shard()
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<CrossSlotHistory> {
    if !disk.exists(path)? {
        return Ok(CrossSlotHistory::default());
    }
    let mut reader = WireReader::new(read_file(disk, path)?.into());
    if reader.u8() != Ok(FORMAT) {
        return Err(io::Error::other("the file has an unknown format"));
    }
    CrossSlotHistory::decode(&mut reader).map_err(io::Error::other)
}

fn write(disk: &dyn Disk, path: &Path, history: &CrossSlotHistory) -> io::Result<()> {
    let mut bytes = vec![FORMAT];
    history.encode(&mut bytes);
    replace_file(disk, path, &bytes)
}
