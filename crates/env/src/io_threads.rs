//! I/O threads: a connection's system calls and its TLS, on another thread than its protocol
//! (`docs/decisions/0050`).
//!
//! ```text
//!   the loop                          an I/O thread
//!   protocol ─ QueuedStream ─ Queues ─ Pump ─ TLS ─ socket
//! ```
//!
//! The queues are small and act like the buffers of a socket. So a protocol sees the same stream as
//! before, also when its client reads slowly. Where an [`Env`](crate::Env) has no threads, as in
//! the simulator, both sides are tasks of the same one.

mod pump;
mod queues;
mod stream;
#[cfg(test)]
mod tests;
mod wakers;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use tokio::sync::mpsc;

use self::pump::Pump;
use self::stream::QueuedStream;
use self::wakers::Wakers;
use crate::net::Stream;
use crate::tasks::Tasks;

/// A pool of threads that read and write sockets. Dropping it ends the threads, and their
/// connections.
#[derive(Debug)]
pub struct IoThreads {
    threads: Vec<IoThread>,
    /// The thread that gets the next connection.
    next: Cell<usize>,
}

#[derive(Debug)]
struct IoThread {
    /// Each is for an open connection, and those are limited.
    pumps: mpsc::UnboundedSender<Pump>,
    to_thread: Arc<Wakers>,
    to_loop: Arc<Wakers>,
}

impl IoThreads {
    /// Starts `count` threads for the connections of the calling one. With 0, they stay there.
    ///
    /// # Errors
    /// The system can't start a thread.
    pub fn start(tasks: &Arc<dyn Tasks>, count: usize) -> io::Result<Self> {
        let threads = (1..=count).map(|number| IoThread::start(tasks, &format!("io-{number}")));
        Ok(Self { threads: threads.collect::<io::Result<_>>()?, next: Cell::new(0) })
    }

    /// Moves `stream`, whose handshake is complete, to a thread. Returns what stands for it here.
    pub fn take(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        let Some(thread) = self.threads.get(self.next.get()) else { return stream };
        self.next.set((self.next.get() + 1) % self.threads.len());
        let queues = Arc::default();
        let near = QueuedStream::new(&*stream, Arc::clone(&queues), Arc::clone(&thread.to_thread));
        // If the thread has ended, the pump is dropped, which ends the connection.
        drop(thread.pumps.send(Pump::new(stream, queues, Arc::clone(&thread.to_loop))));
        Box::new(near)
    }
}

impl IoThread {
    fn start(tasks: &Arc<dyn Tasks>, name: &str) -> io::Result<Self> {
        let (pumps, mut coming) = mpsc::unbounded_channel::<Pump>();
        let (to_thread, to_loop) = <(Arc<Wakers>, Arc<Wakers>)>::default();
        let (spawner, sent, received) =
            (Arc::clone(tasks), Arc::clone(&to_loop), Arc::clone(&to_thread));
        let main = move || -> crate::tasks::Task {
            Box::pin(async move {
                Wakers::serve(&*spawner, sent, received);
                while let Some(mut pump) = coming.recv().await {
                    pump.arrive();
                    let tasks = Arc::clone(&spawner);
                    spawner.spawn(Box::pin(poll_fn(move |cx| pump.poll(cx, &*tasks))));
                }
            })
        };
        tasks.spawn_thread(name, Box::new(main))?;
        Wakers::serve(&**tasks, Arc::clone(&to_thread), Arc::clone(&to_loop));
        Ok(Self { pumps, to_thread, to_loop })
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.to_thread.close();
        self.to_loop.close();
    }
}
