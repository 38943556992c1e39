//! Runs the threads that execute a node's archive requests, such as uploads, at the backup
//! location. The node decides what to archive; these threads only perform the I/O.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::backup::archive::{EntryRange, RecoveryPoint, UploadRequest};
use tokio::sync::mpsc;

use super::{ArchiveError, ends, listing, name, read_entries, watermark};
use crate::destination::check_key;
use crate::{Destination, File};

/// The maximum number of upload threads. Below this limit, there is one thread per Raft group. A
/// file needs seven S3 requests, so one thread could not serve all shards within an archive
/// interval.
const THREADS_MAX: usize = 8;

/// Uploads a node's archive files, until the node stops.
#[derive(Debug)]
pub(crate) struct Uploader {
    shared: Arc<UploaderState>,
    /// True once the first thread has started, which happens when the first location is set.
    has_started: bool,
}

#[derive(Debug)]
struct UploaderState {
    /// The backup location for archive requests, or `None` while archiving is disabled.
    place: Mutex<Option<Arc<dyn Destination>>>,
    /// The request queue, and the cluster IDs of the groups for which a thread has been started.
    /// Any thread handles any request.
    errands: Mutex<(mpsc::Receiver<UploadRequest>, BTreeSet<String>)>,
}

impl Uploader {
    pub(crate) fn new(errands: mpsc::Receiver<UploadRequest>) -> Self {
        let shared =
            UploaderState { place: Mutex::default(), errands: (errands, BTreeSet::new()).into() };
        Self { shared: Arc::new(shared), has_started: false }
    }

    /// Sends later requests to `destination`.
    pub(crate) fn follow(&mut self, destination: Option<Arc<dyn Destination>>) -> io::Result<()> {
        let is_first = destination.is_some() && !std::mem::replace(&mut self.has_started, true);
        *self.shared.place.lock().unwrap_or_else(PoisonError::into_inner) = destination;
        if is_first { Arc::clone(&self.shared).start_thread() } else { Ok(()) }
    }
}

impl UploaderState {
    fn start_thread(self: Arc<Self>) -> io::Result<()> {
        let work = move || {
            while let Some(upload_request) = self.next() {
                let destination = self.place.lock().unwrap_or_else(PoisonError::into_inner).clone();
                // Without a destination, the node has already abandoned this request.
                if let Some(destination) = destination {
                    carry_out(&*destination, upload_request);
                }
            }
        };
        thread::Builder::new().name("backup-archive".to_owned()).spawn(work).map(drop)
    }

    fn next(self: &Arc<Self>) -> Option<UploadRequest> {
        let (errands, groups) = &mut *self.errands.lock().unwrap_or_else(PoisonError::into_inner);
        let upload_request = errands.blocking_recv()?;
        let (UploadRequest::Find { cluster, .. }
        | UploadRequest::Store { run: EntryRange { cluster, .. }, .. }
        | UploadRequest::StoreEnds { cluster, .. }) = &upload_request;
        if groups.len() < THREADS_MAX
            && groups.insert(cluster.clone())
            && groups.len() > 1
            && let Err(error) = Arc::clone(self).start_thread()
        {
            tracing::warn!("can't start another thread for the archive: {error}");
        }
        Some(upload_request)
    }
}

/// Executes a node's archive request, and sends the result to the node. Blocks.
pub fn carry_out(destination: &dyn Destination, upload_request: UploadRequest) {
    let prepared = destination.prepare();
    // Sending the result fails if the node has stopped, which is harmless.
    match upload_request {
        UploadRequest::Find { cluster, since, done } => {
            let reach = prepared.and_then(|()| {
                let reach = listing::reach(destination, &cluster, since)?;
                // An empty archive may belong to a recovered or restored cluster, which has no
                // record of whether the location is encrypted. So check the existing backups.
                if reach.end.index == 0 {
                    check_key(destination, &cluster)?;
                }
                Ok(reach)
            });
            drop(done.send(reach.map_err(|error| error.to_string())));
        }
        UploadRequest::Store { run, token, pieces, done } => {
            let prepared = prepared.map_err(ArchiveError::from);
            let stored = prepared.and_then(|()| store(destination, &run, token, pieces));
            drop(done.send(stored.map_err(|error| error.to_string())));
        }
        UploadRequest::StoreEnds { cluster, by, ends, done } => {
            let stored = prepared.and_then(|()| match ends.as_slice() {
                // A single index without a time says nothing about idle groups, so store it as a
                // watermark instead of an `.ends` file.
                [RecoveryPoint { index, at_ms: 0 }] => {
                    watermark::raise(destination, &cluster, *index)
                }
                ends => ends::store(destination, (&cluster, &by), ends),
            });
            drop(done.send(stored.map_err(|error| error.to_string())));
        }
    }
}

/// Uploads an archive file. Members truncate their logs once the file has its final name, so it is
/// read back and verified before the rename. That also detects a stream that ended early.
fn store(
    destination: &dyn Destination,
    run: &EntryRange,
    token: u64,
    mut pieces: mpsc::Receiver<Result<Bytes, Error>>,
) -> Result<(), ArchiveError> {
    let partial = name::partial(run, token);
    let mut upload = destination.create(&partial, 0)?;
    while let Some(piece) = pieces.blocking_recv() {
        let piece = piece.map_err(|error| match error {
            Error::NotApplied { reason, .. } => io::Error::other(reason),
            error => io::Error::other(error),
        })?;
        upload.write_all(&piece)?;
    }
    let file = File { name: partial, bytes: upload.finish()? };
    let remove_partial = |_: &ArchiveError| {
        // Remove the temporary file, or each failed attempt would leave one behind. If the removal
        // fails too, the next backup removes the file.
        drop(destination.remove(&file.name));
    };
    read_entries(destination, (run, &file), &mut |_| Ok(())).inspect_err(remove_partial)?;
    // The entries matter more than the watermark, so its failure is reported only after the rename.
    let raised = watermark::raise(destination, &run.cluster, run.end.index);
    let renamed = destination.rename(&file, &name::of(run));
    renamed.map_err(ArchiveError::from).inspect_err(remove_partial)?;
    raised?;
    if let Err(error) = watermark::remove(destination, &run.cluster, run.first - 1) {
        tracing::debug!(%error, "the previous watermark stays until the next backup removes it");
    }
    Ok(())
}
