//! Streams a backup from a node. A lane packs a frozen view block by block, as fast as the client
//! reads. A slow client holds only the view and two blocks.

use std::future::poll_fn;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Answer, Api as _, Backup, Consistency, Error, OwnedCall};
use quorate_engine::{EngineError, View};
use quorate_env::tasks::Job;
use quorate_keyspace::snapshot::Export;
use quorate_replica::{Replica, Stop};
use tokio::sync::{mpsc, oneshot};

use super::file::{BLOCK_BYTES, Header, Kind, Packer};
use crate::config::GROUP;
use crate::driver::Driver;
use crate::node::Node;

/// The most pieces that are queued for the reader.
pub(super) const PIECES_MAX: usize = 2;
/// How often the memory is checked while the reader takes nothing. Writes wait longer for space.
const CHECKED_EVERY: Duration = Duration::from_millis(100);

/// Why a file ends early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    #[error(transparent)]
    State(#[from] EngineError),
    #[error(transparent)]
    Packing(#[from] io::Error),
    #[error("{0}")]
    NoForm(String),
    #[error(
        "the values that were overwritten meanwhile exceed the memory limit: read faster, pause \
         the writers, or raise the limit"
    )]
    Memory,
}

/// A file that is made of a frozen state.
pub(super) trait Pieces: Send + 'static {
    /// What log messages call this kind of file.
    const NAME: &str;

    /// True if the file is aborted when its frozen state takes too much memory.
    fn gives_way(&self, _: &Replica) -> bool {
        true
    }

    /// The next piece; `None` after the last.
    fn next(&mut self) -> Result<Option<Bytes>, Failed>;

    /// The last piece was handed to the reader.
    fn completed(&self, _: &mut Driver) {}
}

/// Who takes a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// An operator.
    Client,
    /// A scheduled backup may still fail after the last piece, so it counts as good only once its
    /// success is recorded.
    Schedule,
    /// Another machine, which can't see what the frozen state costs here.
    Machine,
}

impl Reader {
    pub(super) fn has_taken_all(self, driver: &mut Driver) {
        if self == Self::Client {
            driver.backed_up_ms = Some(driver.local.env.clock.wall_ms());
        }
    }
}

/// A backup in the making.
pub(super) struct BackupStream {
    reader: Reader,
    export: Export,
    packer: Packer,
    /// Bytes that are exported but not packed yet.
    raw: Vec<u8>,
    exported: bool,
    ended: bool,
}

impl BackupStream {
    /// Also returns the first piece.
    fn new(header: &Header, view: Box<dyn View>, reader: Reader) -> io::Result<(Self, Bytes)> {
        let ((packer, beginning), export) = (Packer::new(header, Kind::State)?, Export::new(view));
        let making =
            Self { reader, export, packer, raw: Vec::new(), exported: false, ended: false };
        Ok((making, beginning.into()))
    }
}

/// Writes a backup of `view`, for a tool that has no node. Blocks.
///
/// # Errors
/// The engine or `out` failed.
pub fn write_backup(header: &Header, view: Box<dyn View>, out: &mut dyn Write) -> io::Result<()> {
    let (mut making, beginning) = BackupStream::new(header, view, Reader::Client)?;
    out.write_all(&beginning)?;
    while let Some(piece) = making.next().map_err(io::Error::other)? {
        out.write_all(&piece)?;
    }
    Ok(())
}

impl Pieces for BackupStream {
    const NAME: &str = "backup";

    /// A leader that does not evict keeps the backup going, and refuses writes until it is
    /// complete. A cache must not refuse writes and a follower can't, so these abort the backup
    /// instead. So does a leader for another machine.
    fn gives_way(&self, replica: &Replica) -> bool {
        self.reader == Reader::Machine
            || !replica.is_leading()
            || replica.keyspace().eviction_policy().evicts()
    }

    fn completed(&self, driver: &mut Driver) {
        self.reader.has_taken_all(driver);
    }

    fn next(&mut self) -> Result<Option<Bytes>, Failed> {
        if self.ended {
            return Ok(None);
        }
        if !self.exported && self.raw.len() < BLOCK_BYTES {
            self.exported = !self.export.next(BLOCK_BYTES - self.raw.len(), &mut self.raw)?;
        }
        let mut piece = Vec::new();
        let rest = self.raw.split_off(self.raw.len().min(BLOCK_BYTES));
        let raw = std::mem::replace(&mut self.raw, rest);
        if !raw.is_empty() {
            self.packer.block(&raw, &mut piece)?;
        }
        if self.exported && self.raw.is_empty() {
            self.packer.end(&mut piece);
            self.ended = true;
        }
        Ok(Some(piece.into()))
    }
}

/// Starts a backup when the state is as recent as `consistency` requires.
pub(crate) async fn back_up(
    node: Node,
    consistency: Consistency,
    reader: Reader,
) -> Result<Backup, Error> {
    barrier(&node, consistency).await?;
    let (header, making, beginning) = freeze(&node, reader)?;
    Ok(stream(node, header.index.0, making, Some(beginning)))
}

/// Begins a backup of the present state. Also returns its header and its first piece.
pub(super) fn freeze(node: &Node, reader: Reader) -> Result<(Header, BackupStream, Bytes), Error> {
    let (header, view) = {
        let driver = node.driver.borrow();
        let Some(group) = driver.replica.group() else { return Err(driver.replica.no_leader()) };
        let index = driver.replica.applied();
        let mark = group.snapshot().filter(|mark| mark.index == index).map(|mark| mark.term);
        let Some(term) = group.term_at(index).or(mark) else {
            return Err(Error::not_applied("a snapshot is being installed"));
        };
        let timestamp_ms = driver.replica.keyspace().timestamp_ms();
        let cluster = driver.local.identity.cluster;
        let taken_ms = driver.local.env.clock.wall_ms();
        let header = Header { cluster, group: GROUP.0, index, term, timestamp_ms, taken_ms };
        (header, driver.replica.keyspace().view())
    };
    let failed = |error: io::Error| Error::not_applied(format!("begin a backup: {error}"));
    let (making, beginning) = BackupStream::new(&header, view, reader).map_err(failed)?;
    Ok((header, making, beginning))
}

/// Streams the state at `index`, making the pieces as fast as the reader takes them.
pub(super) fn stream<P: Pieces>(node: Node, index: u64, making: P, first: Option<Bytes>) -> Backup {
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    let tasks = std::sync::Arc::clone(&node.driver.borrow().local.env.tasks);
    tasks.spawn(Box::pin(pump(node, making, first, sender)));
    tracing::info!(index, "{} begun", P::NAME);
    Backup { index, pieces }
}

/// A dummy read. When it is answered, this node's state is recent enough.
pub(crate) async fn barrier(node: &Node, consistency: Consistency) -> Result<(), Error> {
    // Use DBSIZE, because a read of one key may be answered before entries about other keys are
    // applied.
    let call = OwnedCall::new(["DBSIZE"]).ok_or_else(|| Error::not_applied("no such command"))?;
    let mut session = node.open();
    session.submit(OwnedCall { consistency, ..call }.as_call());
    passed(&poll_fn(|cx| session.poll_answer(cx)).await)?;
    let driver = node.driver.borrow();
    if let Some(reason) = driver.replica.stopped() {
        return Err(Error::Stopped { reason: reason.to_owned().into() });
    }
    // If the disk is full the leader answers the read, and this node's state stays behind.
    if session.seen_index() > driver.replica.applied().0 {
        return Err(driver.replica.no_space("its state lacks recent writes"));
    }
    Ok(())
}

/// Whether the read with this answer has passed the barrier. A root without Redis keys refuses it
/// only after that.
pub(crate) fn passed(answer: &Answer) -> Result<(), Error> {
    answer.as_ref().err().filter(|error| !error.is_moved()).cloned().map_or(Ok(()), Err)
}

pub(super) async fn pump<P: Pieces>(
    node: Node,
    mut making: P,
    mut piece: Option<Bytes>,
    taker: mpsc::Sender<Result<Bytes, Error>>,
) {
    let failed = loop {
        if let Some(bytes) = piece
            && let ControlFlow::Break(failed) = hand_over(&node, &making, &taker, bytes).await
        {
            break failed;
        }
        let (sender, worked) = oneshot::channel();
        on_lane(
            &node,
            Box::new(move || {
                let piece = making.next();
                drop(sender.send((making, piece)));
            }),
        );
        // The lane ends with the node.
        let Ok((back, next)) = worked.await else {
            return drop(taker.send(Err(Error::not_applied("the node has stopped"))).await);
        };
        making = back;
        match next {
            Ok(Some(bytes)) => piece = Some(bytes),
            Ok(None) => {
                making.completed(&mut node.driver.borrow_mut());
                break None;
            }
            Err(failed) => break Some(failed),
        }
    };
    // Drop the view on the lane: freeing it takes time if the state has changed since.
    on_lane(&node, Box::new(move || drop(making)));
    if let Some(failed) = failed {
        drop(taker.send(Err(noted::<P>(&node, &failed))).await);
    }
}

/// Sends `bytes` once the reader has space for them. Breaks if the reader goes away, or if the
/// frozen state takes too much memory.
async fn hand_over<P: Pieces>(
    node: &Node,
    making: &P,
    taker: &mpsc::Sender<Result<Bytes, Error>>,
    bytes: Bytes,
) -> ControlFlow<Option<Failed>> {
    let mut sending = pin!(taker.send(Ok(bytes)));
    while !node.with(|it| making.gives_way(&it.replica) && it.replica.holds_too_much()) {
        let mut sleep = node.with(|it| it.local.env.clock.sleep(CHECKED_EVERY));
        let sent = poll_fn(|cx| match sending.as_mut().poll(cx) {
            Poll::Pending => sleep.as_mut().poll(cx).map(|()| None),
            Poll::Ready(sent) => Poll::Ready(Some(sent)),
        });
        match sent.await {
            Some(Ok(())) => return ControlFlow::Continue(()),
            Some(Err(_)) => return ControlFlow::Break(None),
            None => {}
        }
    }
    ControlFlow::Break(Some(Failed::Memory))
}

fn noted<P: Pieces>(node: &Node, failed: &Failed) -> Error {
    tracing::warn!(%failed, "{} failed", P::NAME);
    if let Failed::State(damage @ EngineError::Damage(_)) = failed {
        node.driver.borrow_mut().replica.found_damage(Stop::from(damage).0);
    }
    Error::not_applied(failed.to_string())
}

/// Runs `job` on the backup lane, which starts on first use because most nodes never need it.
pub(crate) fn on_lane(node: &Node, job: Job) {
    let driver = &mut *node.driver.borrow_mut();
    let tasks = std::sync::Arc::clone(&driver.local.env.tasks);
    driver.backup_lane.get_or_insert_with(|| tasks.lane("backup")).submit(job);
}
