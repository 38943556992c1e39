//! Offloads the system calls and TLS processing of connections to I/O threads, while protocol
//! handling stays on the event loop (`docs/design/event-loop.md`).
//!
//! ```text
//!   the loop                          an I/O thread
//!   protocol ─ QueuedStream ─ Queues ─ Pump ─ TLS ─ socket
//! ```
//!
//! The queues are small and behave like socket buffers, so protocol code sees the same behaviour as
//! with a socket, including backpressure from a slow client. If an [`Env`](crate::Env) has no
//! threads, as in the simulator, both sides run as tasks on one thread.
//!
//! Connections on different threads can reach the event loop in a different order than they reached
//! the host. The I/O threads, not the event loop, wait for sockets to become readable, because each
//! read would otherwise wake the event loop first.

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

use self::pump::SocketTask;
use self::stream::QueuedStream;
use self::wakers::WakerChannel;
use crate::net::Stream;
use crate::tasks::Tasks;

/// A pool of threads that read and write sockets. Dropping the pool stops the threads and closes
/// their connections.
#[derive(Debug)]
pub struct IoThreads {
    threads: Vec<IoThread>,
    /// The thread that gets the next connection.
    next: Cell<usize>,
}

#[derive(Debug)]
struct IoThread {
    /// Sends new connections to the thread. The channel is unbounded because open connections are
    /// limited.
    pumps: mpsc::UnboundedSender<SocketTask>,
    to_thread: Arc<WakerChannel>,
    to_loop: Arc<WakerChannel>,
}

impl IoThreads {
    /// Starts `count` I/O threads for the calling thread's connections. If `count` is 0,
    /// connections stay on the calling thread.
    ///
    /// # Errors
    /// The system can't start a thread.
    pub fn start(tasks: &Arc<dyn Tasks>, count: usize) -> io::Result<Self> {
        let threads = (1..=count).map(|number| IoThread::start(tasks, &format!("io-{number}")));
        Ok(Self { threads: threads.collect::<io::Result<_>>()?, next: Cell::new(0) })
    }

    /// Moves `stream` to an I/O thread, and returns a proxy stream for the calling thread. The
    /// stream's handshake must be complete.
    pub fn take(&self, mut stream: Box<dyn Stream>) -> Box<dyn Stream> {
        let Some(thread) = self.threads.get(self.next.get()) else { return stream };
        self.next.set((self.next.get() + 1) % self.threads.len());
        let queues = Arc::default();
        let near =
            QueuedStream::new(&mut stream, Arc::clone(&queues), Arc::clone(&thread.to_thread));
        // If the thread has ended, the pump is dropped, which ends the connection.
        drop(thread.pumps.send(SocketTask::new(stream, queues, Arc::clone(&thread.to_loop))));
        Box::new(near)
    }
}

impl IoThread {
    fn start(tasks: &Arc<dyn Tasks>, name: &str) -> io::Result<Self> {
        let (pumps, mut coming) = mpsc::unbounded_channel::<SocketTask>();
        let (to_thread, to_loop) = <(Arc<WakerChannel>, Arc<WakerChannel>)>::default();
        let (spawner, sent, received) =
            (Arc::clone(tasks), Arc::clone(&to_loop), Arc::clone(&to_thread));
        let main = move || -> crate::tasks::Task {
            Box::pin(async move {
                WakerChannel::serve(&*spawner, sent, received);
                while let Some(mut pump) = coming.recv().await {
                    pump.arrive();
                    let tasks = Arc::clone(&spawner);
                    spawner.spawn(Box::pin(poll_fn(move |cx| pump.poll(cx, &*tasks))));
                }
            })
        };
        tasks.spawn_thread(name, Box::new(main))?;
        WakerChannel::serve(&**tasks, Arc::clone(&to_thread), Arc::clone(&to_loop));
        Ok(Self { pumps, to_thread, to_loop })
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.to_thread.close();
        self.to_loop.close();
    }
}
