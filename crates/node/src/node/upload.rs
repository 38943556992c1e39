//! Runs the task that uploads this member's log entries to the archive.
//!
//! A worker thread reads and compresses the entries, and the receiver of the [`UploadRequest`]
//! requests accesses the backup location. A slow location therefore never blocks the event loop.

use std::rc::Rc;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::backup::archive::{ArchiveExtent, EntryRange, Gap, RecoveryPoint, UploadRequest};
use quorate_consensus::log::PreparedLogRead;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Index, NodeId};
use quorate_replica::Replica;
use quorate_replica::describe::logged;
use tokio::sync::{mpsc, oneshot};

use crate::cluster::archive::marks::FileBoundary;
use crate::cluster::archive::report::Progress;
use crate::cluster::archive::{ArchiveCoordinator, FailedAttempt, checked_index, log_base};
use crate::context::config::GROUP;
use crate::driver::Driver;
use crate::node::Node;
use crate::node::backup::{EntryWriter, Header, on_lane};

/// The number of log bytes to read per batch. Batches are limited because the event loop must look
/// up the position of every entry.
const READ_BYTES: u64 = 512 * 1024;
/// The number of log bytes to read per batch when searching for a client write. The batch is small
/// because the first entry usually ends the search.
const SEARCH_BYTES: u64 = 16 * 1024;
const STOPPED: &str = "the node is stopping";

/// The result of an upload step, with a human-readable error message.
type Outcome<T> = Result<T, String>;

impl Node {
    /// Starts the archive upload task, which is idle unless [`crate::Config::backups`] enables
    /// archiving. Returns the I/O requests that the caller must execute against the backup
    /// location, including the requests of this node's shards. Call this once, on the node's
    /// thread.
    pub fn archive_errands(&self) -> mpsc::Receiver<UploadRequest> {
        // An upload compresses nothing until the channel accepts its request, so a capacity of one
        // also limits the combined upload memory of all shards.
        let (errands, receiver) = mpsc::channel(1);
        self.start_upload_task(errands);
        receiver
    }

    pub(crate) fn start_upload_task(&self, errands: mpsc::Sender<UploadRequest>) {
        self.with(|it| it.health.archive.errands = Some(errands.clone()));
        let (tasks, wakeup) =
            self.with(|it| (it.local.env.tasks.clone(), Rc::clone(&it.health.archive.wakeup)));
        let mut attempt = ArchiveUpload { node: self.clone(), errands, location: None };
        tasks.spawn(Box::pin(async move {
            loop {
                wakeup.notified().await;
                attempt.location = attempt.node.with(|it| it.health.archive.location());
                let outcome = attempt.run().await;
                attempt.end(outcome);
            }
        }));
    }
}

struct ArchiveUpload {
    node: Node,
    errands: mpsc::Sender<UploadRequest>,
    /// The hash of the backup location that was configured when this attempt started.
    location: Option<u64>,
}

impl ArchiveUpload {
    /// Records that the attempt has made progress, and runs `act`. Fails if the configured backup
    /// location has changed since the attempt started.
    fn step<T>(&self, act: impl FnOnce(&mut ArchiveCoordinator, &Replica) -> T) -> Outcome<T> {
        self.node.with(|Driver { health, replica, .. }| {
            if self.location.is_none() || health.archive.location() != self.location {
                return Err("the settings have changed".to_owned());
            }
            health.archive.last_progress_at = Some(replica.now());
            Ok(act(&mut health.archive, replica))
        })
    }

    fn end(&self, outcome: Outcome<()>) {
        // If the backup location has changed, the outcome is irrelevant, so ignore the error from
        // `step`.
        drop(self.step(|ArchiveCoordinator { state, counts, .. }, replica| {
            let consecutive = state.failed.take().map_or(1, |it| it.consecutive.saturating_add(1));
            if let Err(why) = outcome {
                tracing::warn!("can't add to the archive: {why}");
                // A failed upload may still have stored its file, so list the location again next
                // time.
                state.verified_end = None;
                counts.failures += 1;
                state.failed = Some(FailedAttempt { why, at: replica.now(), consecutive });
            }
        }));
        self.node.with(|driver| {
            driver.health.archive.last_progress_at = None;
            driver.health.archive.last_report = None;
        });
    }

    async fn run(&self) -> Outcome<()> {
        self.node.with(|Driver { local, replica, .. }| {
            let history = local.backup_history(replica);
            local.config.backups.iter().try_for_each(|schedule| schedule.check_key(&history))
        })?;
        if let Some(index) = self.step(|archive, _| archive.state.shortfall.due())? {
            return self.store_watermark(index).await;
        }
        let (reach, verified_end) =
            self.step(|it, _| (it.state.progress.reach, it.state.verified_end))?;
        let Some(reported_end) = reach.map(|reach| reach.end.index) else {
            return self.find_end().await.map(drop);
        };
        if self.skip_housekeeping().await? {
            return Ok(());
        }
        // Verify the gossiped end of the archive against the backup location. The location has
        // fewer entries if files were deleted, or if the path is a different directory on this
        // host. Also list the location before skipping entries that this member lacks: another
        // member may have started the archive since the last listing, and still have those entries.
        let base = self.step(|_, replica| log_base(replica))?;
        let is_verified = verified_end == Some(reported_end) && base <= reported_end;
        let found = if is_verified { reported_end } else { self.find_end().await? };
        let next = self.step(|archive, replica| {
            // If this member installed a snapshot during the listing, another member may have begun
            // the archive with entries that precede the snapshot, so do not skip them yet. Once the
            // archive has started, `can_upload` decides whether to skip entries.
            let may_have_started = reported_end == 0 && log_base(replica) > base;
            let is_outdated = archive.archived() > reported_end || may_have_started;
            if is_outdated || !archive.can_upload(replica) {
                return None;
            }
            let after = found.max(log_base(replica));
            let mut end = archive.state.marks.end_of_file(replica, Index(after))?;
            assert!(end.index.0 > after, "an archive file contains at least one entry");
            if after > found {
                // Order matters: record the gap before uploading the file that follows it, because
                // the upload may succeed without being acknowledged.
                let missing =
                    Gap { first: if reported_end == 0 { 0 } else { found + 1 }, last: after };
                archive.merge_progress(Progress::of(
                    ArchiveExtent { missing, ..ArchiveExtent::default() },
                    NodeId(0),
                ));
            }
            if planted::is(PlantedBug::UncommittedArchived) {
                end.index = replica.group()?.last().0;
            }
            Some((Index(after), end))
        })?;
        match next {
            Some((after, end)) => self.store(after, end).await,
            None => Ok(()),
        }
    }

    fn cluster(&self) -> String {
        self.node.with(|it| it.local.identity.cluster.to_string())
    }

    /// Records in the backup location that the archive is incomplete until it reaches `index`.
    async fn store_watermark(&self, index: u64) -> Outcome<()> {
        let by = self.node.with(|it| it.local.identity.name.clone());
        let ends = vec![RecoveryPoint { index, at_ms: 0 }];
        let (done, answer) = oneshot::channel();
        let upload_request = UploadRequest::StoreEnds { cluster: self.cluster(), by, ends, done };
        self.errands.send(upload_request).await.map_err(|_| STOPPED)?;
        answer.await.map_err(|_| STOPPED)??;
        self.step(|archive, _| archive.state.shortfall.mark_recorded(index))
    }

    /// Lists the backup location, and returns the index of the last archived entry.
    async fn find_end(&self) -> Outcome<u64> {
        let since = self.node.with(|Driver { local, replica, health, .. }| {
            let checked = checked_index(local, replica);
            let archived = health.archive.archived();
            if archived == 0 { checked } else { checked.min(archived) }
        });
        let (done, answer) = oneshot::channel();
        let upload_request = UploadRequest::Find { cluster: self.cluster(), since, done };
        self.errands.send(upload_request).await.map_err(|_| STOPPED)?;
        let reach = answer.await.map_err(|_| STOPPED)??;
        self.step(|archive, _| {
            archive.state.verified_end = Some(reach.end.index);
            archive.merge_progress(Progress::of(reach, NodeId(0)));
            reach.end.index
        })
    }

    /// Skips the upload and returns true if all pending entries are housekeeping writes, which even
    /// an idle cluster produces. These entries are included in the next file.
    async fn skip_housekeeping(&self) -> Outcome<bool> {
        let waiting = self.step(|archive, replica| {
            let settled = archive.state.progress.settled;
            let may_be_idle = settled >= log_base(replica)
                && !archive.has_large_backlog(replica)
                && !archive.state.shortfall.expects_entries_after(archive.archived());
            may_be_idle.then(|| (Index(settled), replica.applied()))
        })?;
        let Some((mut after, last)) = waiting else { return Ok(false) };
        while after < last {
            let reader = self.reader(after, last, SEARCH_BYTES)?;
            let search = move || {
                let entries = reader.read().map_err(unreadable)?;
                if !entries.iter().all(logged::is_upkeep) {
                    return Ok(None);
                }
                Ok(entries.last().map(|entry| entry.index))
            };
            let Some(index) = self.on_lane(search).await? else { return Ok(false) };
            after = index;
        }
        self.step(|archive, _| {
            archive.merge_progress(Progress { settled: last.0, ..Progress::default() });
        })?;
        Ok(true)
    }

    /// Creates a reader for one batch of about `bytes` bytes from the log range (`after`, `last`].
    fn reader(&self, after: Index, last: Index, bytes: u64) -> Outcome<PreparedLogRead> {
        self.step(|_, replica| {
            let log = replica.group().ok_or(STOPPED)?.log().borrow();
            log.reader(GROUP, after.next(), last.next(), bytes).map_err(unreadable)
        })?
    }

    async fn on_lane<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let (sender, result) = oneshot::channel();
        on_lane(&self.node, Box::new(move || drop(sender.send(work()))));
        result.await.map_err(|_| STOPPED)?
    }

    async fn store(&self, after: Index, mark: FileBoundary) -> Outcome<()> {
        let end = RecoveryPoint { index: mark.index.0, at_ms: mark.timestamp_ms };
        let run = EntryRange { cluster: self.cluster(), first: after.next().0, end };
        let token = self.node.with(|it| it.local.env.rng.next_u64());
        let (sender, pieces) = mpsc::channel(1);
        let (done, answer) = oneshot::channel();
        self.errands
            .send(UploadRequest::Store { run, token, pieces, done })
            .await
            .map_err(|_| STOPPED)?;
        let packed = self.pack(after, mark, &sender).await;
        if let Err(why) = &packed {
            // Abort the upload. If the receiver has already failed, its own error is reported
            // below.
            drop(sender.send(Err(Error::not_applied(why.clone()))).await);
        }
        drop(sender);
        answer.await.map_err(|_| STOPPED)??;
        let bytes = packed?;
        tracing::debug!(first = after.next().0, last = end.index, bytes, "archived");
        self.step(|archive, replica| {
            archive.state.verified_end = Some(end.index);
            archive.counts.files += 1;
            archive.counts.bytes += bytes;
            archive.merge_progress(Progress::of(
                ArchiveExtent { end, ..ArchiveExtent::default() },
                replica.node(),
            ));
        })
    }

    /// Compresses the entries in (`after`, `end`] into an archive file, and streams the file to
    /// `pieces` with backpressure. Returns the file size.
    async fn pack(
        &self,
        mut after: Index,
        end: FileBoundary,
        pieces: &mpsc::Sender<Result<Bytes, Error>>,
    ) -> Outcome<u64> {
        let FileBoundary { index, digest, timestamp_ms, .. } = end;
        let cluster = self.node.with(|it| it.local.identity.cluster);
        let term = self.step(|_, replica| replica.group()?.term_at(index))?;
        let term = term.ok_or_else(|| unreadable("the required entries have been truncated"))?;
        let header = Header { cluster, group: GROUP.0, index, term, timestamp_ms, taken_ms: 0 };
        let (writer, mut piece) = EntryWriter::new(&header, after).map_err(|it| it.to_string())?;
        let mut writer = Some(Box::new(writer));
        let mut bytes = 0;
        while let Some(mut packing) = writer {
            let needs_more = packing.is_drained() && after < index;
            let reader = needs_more.then(|| self.reader(after, index, READ_BYTES)).transpose()?;
            let pack = move || {
                if let Some(reader) = reader {
                    let entries = reader.read().map_err(unreadable)?;
                    after = entries.last().map_or(after, |entry| entry.index);
                    packing.add(entries);
                }
                packing.pack(&mut piece).map_err(|it| it.to_string())?;
                if after < index || !packing.is_drained() {
                    return Ok((Some(packing), after, piece));
                }
                packing.finish(digest, &mut piece).map_err(|it| it.to_string())?;
                Ok((None, after, piece))
            };
            (writer, after, piece) = self.on_lane(pack).await?;
            bytes += piece.len() as u64;
            pieces.send(Ok(std::mem::take(&mut piece).into())).await.map_err(|_| STOPPED)?;
            self.step(|_, _| ())?;
        }
        Ok(bytes)
    }
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("can't read the log: {error}")
}
