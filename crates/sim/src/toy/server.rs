//! Implements the toy store's server, in which a single writer executes one request at a time.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_env::{Env, Lane, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::Defect;
use super::store::{CommandArgs, Log, Store, is_read, words};
use crate::cluster::NodeSpec;
use crate::resp::{Frame, Reader, encode};

/// The commands of a transaction, or a single one; and the channel for the replies.
type Request = (Vec<CommandArgs>, oneshot::Sender<Vec<Frame>>);

pub(super) async fn serve(spec: NodeSpec, defect: Defect) {
    let env = spec.env;
    if defect == Defect::StaysDown && spec.restarts > 0 {
        std::future::pending::<()>().await;
    }
    let Ok((log, store)) = Log::open(&env.disk, &spec.data_dir) else { return };
    let Ok(mut listener) = env.net.listen(&spec.addr) else { return };
    let (sender, receiver) = mpsc::channel(64);
    let log = Arc::new(Mutex::new(log));
    let writer = Writer { lane: env.tasks.lane("log"), env: env.clone(), log, store, defect };
    env.tasks.spawn(Box::pin(writer.run(receiver)));
    while let Ok(stream) = std::future::poll_fn(|cx| listener.poll_accept(cx)).await {
        let sender = sender.clone();
        env.tasks.spawn(Box::pin(async move {
            // `talk` returns `None` when either side closes the connection. The client then treats
            // the outcome as unknown.
            talk(stream, &sender).await.unwrap_or_default();
        }));
    }
}

struct Writer {
    env: Env,
    lane: Box<dyn Lane>,
    log: Arc<Mutex<Log>>,
    store: Store,
    defect: Defect,
}

impl Writer {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        while let Some((commands, reply)) = requests.recv().await {
            let writes = commands.iter().any(|command| !is_read(command));
            if writes && !self.persist(&commands).await {
                // Exit without replying, so that the outcome is unknown until the restart reads the
                // log.
                return;
            }
            let frames = self.execute(&commands);
            if writes && self.defect == Defect::LyingRefusal && self.env.rng.below(50) == 0 {
                drop(reply.send(vec![Frame::Error("TRYAGAIN nothing happened".to_owned())]));
            } else {
                drop(reply.send(frames));
            }
        }
    }

    fn execute(&mut self, commands: &[CommandArgs]) -> Vec<Frame> {
        let frames = commands.iter().map(|command| self.store.execute(command)).collect();
        let torn = self.defect == Defect::TornBlocks && commands.len() > 1;
        if let Some(last) = commands.last().filter(|last| torn && !is_read(last))
            && let Some(key) = last.get(1)
            && self.env.rng.below(4) == 0
        {
            self.store.execute(&vec!["DEL".to_owned(), key.clone()]);
        }
        frames
    }

    /// Writes and syncs on another thread; true when the data is durable (or the disk says so).
    async fn persist(&self, commands: &[CommandArgs]) -> bool {
        let (sender, receiver) = oneshot::channel();
        let (log, commands) = (Arc::clone(&self.log), commands.to_vec());
        let lazy = self.defect == Defect::LazySync;
        self.lane.submit(Box::new(move || {
            let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
            let written = log.append(&commands);
            drop(sender.send(if lazy { written } else { written.and_then(|()| log.sync()) }));
        }));
        matches!(receiver.await, Ok(Ok(())))
    }
}

/// Serves one connection, replying to its requests in order.
async fn talk(mut stream: Box<dyn Stream>, writer: &mpsc::Sender<Request>) -> Option<()> {
    let mut reader = Reader::default();
    let mut multi: Option<Vec<CommandArgs>> = None;
    let mut buffer = [0; 1024];
    loop {
        let len = stream.read(&mut buffer).await.ok().filter(|len| *len > 0)?;
        reader.feed(buffer.get(..len)?);
        let mut replies = Vec::new();
        while let Some(frame) = reader.next_frame().ok()? {
            let words = words(frame)?;
            let reply = match (words.first()?.as_str(), &mut multi) {
                ("MULTI", _) => {
                    multi = Some(Vec::new());
                    Frame::Simple("OK".to_owned())
                }
                ("EXEC", _) => match ask(writer, multi.take()?).await?.as_slice() {
                    [error @ Frame::Error(_)] => error.clone(),
                    frames => Frame::Array(frames.to_vec()),
                },
                (_, Some(commands)) => {
                    commands.push(words);
                    Frame::Simple("QUEUED".to_owned())
                }
                (_, None) => ask(writer, vec![words]).await?.pop()?,
            };
            encode(&reply, &mut replies);
        }
        stream.write_all(&replies).await.ok()?;
    }
}

async fn ask(writer: &mpsc::Sender<Request>, commands: Vec<CommandArgs>) -> Option<Vec<Frame>> {
    let (sender, receiver) = oneshot::channel();
    writer.send((commands, sender)).await.ok()?;
    receiver.await.ok()
}

/// How long a proxy uses an old reply.
pub(super) const STALE: Duration = Duration::from_millis(700);
