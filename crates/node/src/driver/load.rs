//! Loads the memory engine's snapshot at startup without blocking other tasks on the node's thread.
//!
//! A worker thread reads and verifies the file, but the node's thread builds the state, because the
//! allocator manages memory per thread. State built on a worker thread would get no huge pages, and
//! memory freed from that state could not be reused for new keys.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use bytes::Bytes;
use quorate_consensus::snapshot::{SnapshotError, SnapshotReader};
use quorate_env::{Env, Lane};
use quorate_replica::snapshots::{RestoredState, SnapshotLoader};
use tokio::sync::oneshot;

use crate::context::config::Config;
use crate::context::start_error::StartError;
use crate::driver::open::{self, LoadedSnapshot, OpenedDir};

/// The number of snapshot chunks per batch. Loading a batch takes about as long as one event loop
/// iteration.
const CHUNKS_PER_BATCH: usize = 4;

/// Opens the data directory and loads its state like [`open::read`], without blocking the thread.
pub(crate) async fn read(env: &Env, config: Config) -> Result<OpenedDir, StartError> {
    let lane = env.tasks.lane("start");
    let open_directory = |config, damage| {
        let env = env.clone();
        run(&*lane, move || open::open_directory(&env, config, damage))
    };
    let mut opened = open_directory(config, None).await??;
    let Some((file, loading)) = opened.take_snapshot() else { return Ok(opened) };
    let restored = load(env, &*lane, file, loading).await?;
    match opened.with_snapshot(restored)? {
        LoadedSnapshot::Intact(opened) => Ok(*opened),
        LoadedSnapshot::Damaged(config, what) => open_directory(*config, Some(what)).await?,
    }
}

async fn load(
    env: &Env,
    lane: &dyn Lane,
    file: SnapshotReader,
    mut loading: SnapshotLoader,
) -> io::Result<Result<RestoredState, SnapshotError>> {
    let read_next = |file| run(lane, move || read_chunks(file));
    let mut next = read_next(file);
    loop {
        let (file, chunks) = match next.await? {
            Ok(read) => read,
            Err(error) => return Ok(Err(error)),
        };
        let mut feed = || chunks.iter().try_for_each(|chunk| loading.feed(chunk));
        if chunks.len() < CHUNKS_PER_BATCH {
            return Ok(feed().and_then(|()| loading.finish(&file)));
        }
        next = read_next(file);
        if let Err(error) = feed() {
            return Ok(Err(error));
        }
        yield_now(env).await;
    }
}

/// Reads the next [`CHUNKS_PER_BATCH`] snapshot chunks, or fewer at the end of the file.
fn read_chunks(mut file: SnapshotReader) -> Result<(SnapshotReader, Vec<Bytes>), SnapshotError> {
    let chunks = std::iter::from_fn(|| file.next_chunk().transpose()).take(CHUNKS_PER_BATCH);
    chunks.collect::<Result<_, _>>().map(|chunks| (file, chunks))
}

/// Submits `job` to the worker thread immediately, and returns a future for its result.
fn run<T: Send + 'static, J: FnOnce() -> T + Send + 'static>(
    lane: &dyn Lane,
    job: J,
) -> impl Future<Output = io::Result<T>> + use<T, J> {
    let (done, result) = oneshot::channel();
    // The caller may have stopped waiting.
    lane.submit(Box::new(move || drop(done.send(job()))));
    async {
        result.await.map_err(|_| io::Error::other("the thread that loads the data has panicked"))
    }
}

/// Yields to other tasks once, because this thread also handles health checks and signals.
async fn yield_now(env: &Env) {
    let mut has_waited = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        env.tasks.wake_later(cx.waker());
        Poll::Pending
    })
    .await;
}
