//! Runs the threads that execute a node's archive requests, such as uploads, at the backup
//! location. The node decides what to archive; these threads only perform the I/O.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::backup::archive::{Errand, Point, Run};
use tokio::sync::mpsc;

use super::{ArchiveError, ends, listing, name, read_entries, watermark};
use crate::{Destination, File};

/// Each group gets a thread, up to this many. A file takes seven requests to S3, so one thread
/// would not get round all shards in an interval.
const THREADS_MAX: usize = 8;

/// Stores a node's archive, until the node has stopped.
#[derive(Debug)]
pub(crate) struct Uploader {
    shared: Arc<Shared>,
    /// The first thread starts with the first place.
    has_started: bool,
}

#[derive(Debug)]
struct Shared {
    /// Where errands are carried out; `None` while there is no archive.
    place: Mutex<Option<Arc<dyn Destination>>>,
    /// With the groups for which there is a thread. Any thread takes any errand.
    errands: Mutex<(mpsc::Receiver<Errand>, BTreeSet<String>)>,
}

impl Uploader {
    pub(crate) fn new(errands: mpsc::Receiver<Errand>) -> Self {
        let shared = Shared { place: Mutex::default(), errands: (errands, BTreeSet::new()).into() };
        Self { shared: Arc::new(shared), has_started: false }
    }

    /// Later errands go to `destination`.
    pub(crate) fn follow(&mut self, destination: Option<Arc<dyn Destination>>) -> io::Result<()> {
        let is_first = destination.is_some() && !std::mem::replace(&mut self.has_started, true);
        *self.shared.place.lock().unwrap_or_else(PoisonError::into_inner) = destination;
        if is_first { Arc::clone(&self.shared).start_thread() } else { Ok(()) }
    }
}

impl Shared {
    fn start_thread(self: Arc<Self>) -> io::Result<()> {
        let work = move || {
            while let Some(errand) = self.next() {
                let destination = self.place.lock().unwrap_or_else(PoisonError::into_inner).clone();
                // Without one, the node has given this errand up already.
                if let Some(destination) = destination {
                    carry_out(&*destination, errand);
                }
            }
        };
        thread::Builder::new().name("backup-archive".to_owned()).spawn(work).map(drop)
    }

    fn next(self: &Arc<Self>) -> Option<Errand> {
        let (errands, groups) = &mut *self.errands.lock().unwrap_or_else(PoisonError::into_inner);
        let errand = errands.blocking_recv()?;
        let (Errand::Find { cluster, .. }
        | Errand::Store { run: Run { cluster, .. }, .. }
        | Errand::StoreEnds { cluster, .. }) = &errand;
        if groups.len() < THREADS_MAX
            && groups.insert(cluster.clone())
            && groups.len() > 1
            && let Err(error) = Arc::clone(self).start_thread()
        {
            tracing::warn!("can't start another thread for the archive: {error}");
        }
        Some(errand)
    }
}

/// Does what a node has asked for, and answers it. Blocks.
pub fn carry_out(destination: &dyn Destination, errand: Errand) {
    let prepared = destination.prepare();
    // The node may have stopped, and wait for no answer.
    match errand {
        Errand::Find { cluster, since, done } => {
            let reach = prepared.and_then(|()| listing::reach(destination, &cluster, since));
            drop(done.send(reach.map_err(|error| error.to_string())));
        }
        Errand::Store { run, token, pieces, done } => {
            let prepared = prepared.map_err(ArchiveError::from);
            let stored = prepared.and_then(|()| store(destination, &run, token, pieces));
            drop(done.send(stored.map_err(|error| error.to_string())));
        }
        Errand::StoreEnds { cluster, by, ends, done } => {
            let stored = prepared.and_then(|()| match ends.as_slice() {
                // One index without a time says nothing about idle groups, so it is a watermark.
                [Point { index, at_ms: 0 }] => watermark::raise(destination, &cluster, *index),
                ends => ends::store(destination, (&cluster, &by), ends),
            });
            drop(done.send(stored.map_err(|error| error.to_string())));
        }
    }
}

/// The members cut their logs behind a file that has its name. So it is read back first, which also
/// notices if the pieces have ended early.
fn store(
    destination: &dyn Destination,
    run: &Run,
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
        // Each attempt would leave one. If this fails, too, the maker of a backup removes it.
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
