//! Loads the memory engine's snapshot at start, while other tasks of the thread go on.
//!
//! A lane reads and checks the file. The node's own thread builds the state, because the allocator
//! keeps memory by thread: a state that a lane has built gets no huge pages, and what the node
//! later frees of it can't be used for new keys.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use bytes::Bytes;
use quorate_consensus::snapshot::{SnapshotError, SnapshotReader};
use quorate_env::{Env, Lane};
use quorate_replica::snapshots::{Loading, Restored};
use tokio::sync::oneshot;

use crate::config::Config;
use crate::open::{self, Loaded, Opened};
use crate::start_error::StartError;

/// Chunks that are read at a time. Loading them takes about as long as a turn of the node.
const CHUNKS: usize = 4;

/// As [`open::read`], but without blocking the thread.
pub(crate) async fn read(env: &Env, config: Config) -> Result<Opened, StartError> {
    let lane = env.tasks.lane("start");
    let look = |config, damage| {
        let env = env.clone();
        run(&*lane, move || open::look(&env, config, damage))
    };
    let mut opened = look(config, None).await??;
    let Some((file, loading)) = opened.take_snapshot() else { return Ok(opened) };
    let restored = load(env, &*lane, file, loading).await?;
    match opened.with_snapshot(restored)? {
        Loaded::Whole(opened) => Ok(*opened),
        Loaded::Damaged(config, what) => look(*config, Some(what)).await?,
    }
}

async fn load(
    env: &Env,
    lane: &dyn Lane,
    file: SnapshotReader,
    mut loading: Loading,
) -> io::Result<Result<Restored, SnapshotError>> {
    let read_on = |file| run(lane, move || read_chunks(file));
    let mut next = read_on(file);
    loop {
        let (file, chunks) = match next.await? {
            Ok(read) => read,
            Err(error) => return Ok(Err(error)),
        };
        let mut feed = || chunks.iter().try_for_each(|chunk| loading.feed(chunk));
        if chunks.len() < CHUNKS {
            return Ok(feed().and_then(|()| loading.finish(&file)));
        }
        next = read_on(file);
        if let Err(error) = feed() {
            return Ok(Err(error));
        }
        let_others_run(env).await;
    }
}

/// Reads the next [`CHUNKS`] chunks, or fewer if the file ends.
fn read_chunks(mut file: SnapshotReader) -> Result<(SnapshotReader, Vec<Bytes>), SnapshotError> {
    let chunks = std::iter::from_fn(|| file.next_chunk().transpose()).take(CHUNKS);
    chunks.collect::<Result<_, _>>().map(|chunks| (file, chunks))
}

/// Starts `job` on `lane` at once.
fn run<T: Send + 'static, J: FnOnce() -> T + Send + 'static>(
    lane: &dyn Lane,
    job: J,
) -> impl Future<Output = io::Result<T>> + use<T, J> {
    let (done, result) = oneshot::channel();
    // The caller may have stopped waiting.
    lane.submit(Box::new(move || drop(done.send(job()))));
    async { result.await.map_err(|_| io::Error::other("reading the data back has panicked")) }
}

/// Yields once, because this thread also answers health checks and signals.
async fn let_others_run(env: &Env) {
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
