//! Streams a backup from a node. A worker thread compresses a frozen view of the state block by
//! block, as fast as the client reads. A slow client retains only the view and two queued blocks.

use std::future::poll_fn;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Api as _, Backup, Consistency, Error, OwnedCall};
use quorate_engine::{EngineError, View};
use quorate_env::tasks::Job;
use quorate_keyspace::snapshot::SnapshotExporter;
use quorate_replica::{FatalError, Replica};
use tokio::sync::{mpsc, oneshot};

use super::file::{BLOCK_BYTES, BlockWriter, Header, Kind};
use crate::context::config::GROUP;
use crate::context::internal_session::passed;
use crate::driver::Driver;
use crate::node::Node;

/// The maximum number of chunks queued for the consumer of a backup or export.
pub(super) const QUEUED_CHUNKS_MAX: usize = 2;
/// How often to check the frozen view's memory use while the consumer is not reading. This is
/// shorter than the time for which writes wait for free memory.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a backup or export was aborted.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    State(#[from] EngineError),
    #[error(transparent)]
    Packing(#[from] io::Error),
    #[error("{0}")]
    Unrepresentable(String),
    #[error(
        "the old values of keys that were overwritten during the transfer exceed the memory limit: \
         download faster, pause writes, or raise the limit"
    )]
    Memory,
}

/// Produces a backup or export file in chunks from a frozen view of the state.
pub(super) trait ChunkSource: Send + 'static {
    /// The name of this kind of file in log messages.
    const NAME: &str;

    /// Returns true if the stream should be aborted when its frozen view retains too much memory.
    fn aborts_on_memory_pressure(&self, _: &Replica) -> bool {
        true
    }

    /// Produces the next chunk, or `None` at the end of the file.
    fn next(&mut self) -> Result<Option<Bytes>, StreamError>;

    /// Called after the last chunk has been queued for the consumer.
    fn completed(&self, _: &mut Driver) {}
}

/// The consumer of a backup stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerKind {
    /// A client that has requested a backup for an operator.
    Client,
    /// The backup scheduler. A scheduled backup can still fail after the last chunk, so it only
    /// counts as successful once the scheduler records the success.
    Schedule,
    /// Another node, which cannot see how much memory the frozen view retains on this node.
    Machine,
}

impl ConsumerKind {
    pub(super) fn record_completion(self, driver: &mut Driver) {
        if self == Self::Client {
            driver.backed_up_ms = Some(driver.local.env.clock.wall_ms());
        }
    }
}

/// The state of a backup that is being streamed.
pub(super) struct BackupStream {
    reader: ConsumerKind,
    export: SnapshotExporter,
    block_writer: BlockWriter,
    /// Bytes that have been serialized from the view but not yet compressed.
    raw: Vec<u8>,
    exported: bool,
    ended: bool,
}

impl BackupStream {
    /// Returns a stream for a backup of `view`, and the encoded header as the first chunk.
    fn new(
        header: &Header,
        view: Box<dyn View>,
        reader: ConsumerKind,
    ) -> io::Result<(Self, Bytes)> {
        let (block_writer, first_chunk) = BlockWriter::new(header, Kind::State)?;
        let export = SnapshotExporter::new(view);
        let source =
            Self { reader, export, block_writer, raw: Vec::new(), exported: false, ended: false };
        Ok((source, first_chunk.into()))
    }
}

/// Writes a backup of `view` to `out` with blocking I/O, for offline tools.
///
/// # Errors
/// The engine or `out` failed.
pub fn write_backup(header: &Header, view: Box<dyn View>, out: &mut dyn Write) -> io::Result<()> {
    let (mut source, first_chunk) = BackupStream::new(header, view, ConsumerKind::Client)?;
    out.write_all(&first_chunk)?;
    while let Some(chunk) = source.next().map_err(io::Error::other)? {
        out.write_all(&chunk)?;
    }
    Ok(())
}

impl ChunkSource for BackupStream {
    const NAME: &str = "backup";

    /// Under memory pressure, a leader without eviction continues the backup and rejects writes
    /// until it completes. A cache must not reject writes and a follower cannot, so both abort the
    /// backup instead. A backup that is streamed to another node is always aborted.
    fn aborts_on_memory_pressure(&self, replica: &Replica) -> bool {
        self.reader == ConsumerKind::Machine
            || !replica.is_leading()
            || replica.keyspace().eviction_policy().evicts()
    }

    fn completed(&self, driver: &mut Driver) {
        self.reader.record_completion(driver);
    }

    fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        if self.ended {
            return Ok(None);
        }
        if !self.exported && self.raw.len() < BLOCK_BYTES {
            self.exported = !self.export.next(BLOCK_BYTES - self.raw.len(), &mut self.raw)?;
        }
        let mut chunk = Vec::new();
        let rest = self.raw.split_off(self.raw.len().min(BLOCK_BYTES));
        let raw = std::mem::replace(&mut self.raw, rest);
        if !raw.is_empty() {
            self.block_writer.block(&raw, &mut chunk)?;
        }
        if self.exported && self.raw.is_empty() {
            self.block_writer.end(&mut chunk);
            self.ended = true;
        }
        Ok(Some(chunk.into()))
    }
}

/// Starts a backup when the state is as recent as `consistency` requires.
pub(crate) async fn back_up(
    node: Node,
    consistency: Consistency,
    reader: ConsumerKind,
) -> Result<Backup, Error> {
    barrier(&node, consistency).await?;
    let (header, source, first_chunk) = freeze(&node, reader)?;
    Ok(stream(node, header.index.0, source, Some(first_chunk)))
}

/// Freezes the current state for a backup. Returns the header, the stream and the first chunk.
pub(super) fn freeze(
    node: &Node,
    reader: ConsumerKind,
) -> Result<(Header, BackupStream, Bytes), Error> {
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
    let failed = |error: io::Error| Error::not_applied(format!("can't start the backup: {error}"));
    let (source, first_chunk) = BackupStream::new(&header, view, reader).map_err(failed)?;
    Ok((header, source, first_chunk))
}

/// Spawns a task that streams `source`, the state at log index `index`, with backpressure.
pub(super) fn stream<P: ChunkSource>(
    node: Node,
    index: u64,
    source: P,
    first: Option<Bytes>,
) -> Backup {
    let (sender, pieces) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let tasks = std::sync::Arc::clone(&node.driver.borrow().local.env.tasks);
    tasks.spawn(Box::pin(pump(node, source, first, sender)));
    tracing::info!(index, "{} begun", P::NAME);
    Backup { index, pieces }
}

/// Waits until this member's state is as recent as `consistency` requires, by executing a dummy
/// read.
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
    // A follower with a full disk forwards the read to the leader, so the local state can still be
    // stale.
    if session.seen_index() > driver.replica.applied().0 {
        return Err(driver.replica.no_space("its data is missing recent writes"));
    }
    Ok(())
}

/// Produces chunks on the backup worker thread and sends them to `consumer`, until the file is
/// complete, the stream fails or the consumer disconnects.
pub(super) async fn pump<P: ChunkSource>(
    node: Node,
    mut source: P,
    mut chunk: Option<Bytes>,
    consumer: mpsc::Sender<Result<Bytes, Error>>,
) {
    let failed = loop {
        if let Some(bytes) = chunk
            && let ControlFlow::Break(failed) = send_chunk(&node, &source, &consumer, bytes).await
        {
            break failed;
        }
        let (sender, result) = oneshot::channel();
        on_lane(
            &node,
            Box::new(move || {
                let chunk = source.next();
                drop(sender.send((source, chunk)));
            }),
        );
        // The worker thread drops the job when the node stops.
        let Ok((returned, next)) = result.await else {
            return drop(consumer.send(Err(Error::not_applied("the node has stopped"))).await);
        };
        source = returned;
        match next {
            Ok(Some(bytes)) => chunk = Some(bytes),
            Ok(None) => {
                source.completed(&mut node.driver.borrow_mut());
                break None;
            }
            Err(failed) => break Some(failed),
        }
    };
    // Drop the frozen view on the worker thread, because freeing it is slow if many values have
    // been overwritten.
    on_lane(&node, Box::new(move || drop(source)));
    if let Some(failed) = failed {
        drop(consumer.send(Err(report_failure::<P>(&node, &failed))).await);
    }
}

/// Sends `bytes` once the consumer's queue has space. Returns `Break` if the consumer disconnects
/// or the frozen view retains too much memory.
async fn send_chunk<P: ChunkSource>(
    node: &Node,
    source: &P,
    consumer: &mpsc::Sender<Result<Bytes, Error>>,
    bytes: Bytes,
) -> ControlFlow<Option<StreamError>> {
    let mut sending = pin!(consumer.send(Ok(bytes)));
    while !node
        .with(|it| source.aborts_on_memory_pressure(&it.replica) && it.replica.holds_too_much())
    {
        let mut sleep = node.with(|it| it.local.env.clock.sleep(MEMORY_CHECK_INTERVAL));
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
    ControlFlow::Break(Some(StreamError::Memory))
}

fn report_failure<P: ChunkSource>(node: &Node, failed: &StreamError) -> Error {
    tracing::warn!(%failed, "{} failed", P::NAME);
    if let StreamError::State(damage @ EngineError::Damage(_)) = failed {
        node.driver.borrow_mut().replica.found_damage(FatalError::from(damage).0);
    }
    Error::not_applied(failed.to_string())
}

/// Runs `job` on the backup worker thread, which starts on first use because most nodes never need
/// it.
pub(crate) fn on_lane(node: &Node, job: Job) {
    let driver = &mut *node.driver.borrow_mut();
    let tasks = std::sync::Arc::clone(&driver.local.env.tasks);
    driver.backup_lane.get_or_insert_with(|| tasks.lane("backup")).submit(job);
}
