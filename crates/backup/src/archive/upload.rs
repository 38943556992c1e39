//! The thread that carries out a node's errands at the destination. It decides nothing.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::backup::archive::{Errand, Run};
use tokio::sync::mpsc;

use super::{ArchiveError, listing, name, read_entries};
use crate::{Destination, File};

/// Where errands are carried out; `None` while there is no archive.
type Place = Arc<Mutex<Option<Arc<dyn Destination>>>>;

/// Stores a node's archive, until the node has stopped.
#[derive(Debug)]
pub(crate) struct Uploader {
    /// Until the thread starts, with the first place.
    errands: Option<mpsc::Receiver<Errand>>,
    place: Place,
}

impl Uploader {
    pub(crate) fn new(errands: mpsc::Receiver<Errand>) -> Self {
        Self { errands: Some(errands), place: Place::default() }
    }

    /// Later errands go to `destination`.
    pub(crate) fn follow(&mut self, destination: Option<Arc<dyn Destination>>) -> io::Result<()> {
        let errands = self.errands.take_if(|_| destination.is_some());
        *self.place.lock().unwrap_or_else(PoisonError::into_inner) = destination;
        let (Some(mut errands), place) = (errands, Arc::clone(&self.place)) else { return Ok(()) };
        let work = move || {
            while let Some(errand) = errands.blocking_recv() {
                let destination = place.lock().unwrap_or_else(PoisonError::into_inner).clone();
                // Without one, the node has given this errand up already.
                if let Some(destination) = destination {
                    carry_out(&*destination, errand);
                }
            }
        };
        thread::Builder::new().name("backup-archive".to_owned()).spawn(work).map(drop)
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
    let checked = read_entries::<ArchiveError>(destination, (run, &file), &mut |_| Ok(()));
    checked.and_then(|_| Ok(destination.rename(&file, &name::of(run))?)).inspect_err(|_| {
        // Each attempt would leave one. If this fails, too, the maker of a backup removes it.
        drop(destination.remove(&file.name));
    })
}
