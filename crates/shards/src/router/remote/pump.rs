//! Message I/O for both ends of a connection between a router and a remote member. Messages are
//! sent and received in order, and large messages are encoded and decoded on a worker thread.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_env::Env;
use quorate_env::worker::Worker;
use quorate_node::shards::links::{Connection, DecodeError};

use crate::machine::connections::joined;

/// Messages of at least this size are encoded and decoded on a worker thread, so that they do not
/// stall the event loop.
pub(super) const LARGE_BYTES: usize = 1024 * 1024;

type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// One end of a connection, which sends encoded messages and receives messages of type `T`.
pub(super) struct FramedLink<T> {
    pub(super) env: Env,
    pub(super) connection: Connection,
    worker: Arc<Worker>,
    encoding: Option<LocalFuture<Vec<u8>>>,
    decoding: Option<LocalFuture<Result<T, DecodeError>>>,
}

impl<T: Send + 'static> FramedLink<T> {
    pub(super) fn new(env: &Env, connection: Connection, worker: Arc<Worker>) -> Self {
        Self { env: env.clone(), connection, worker, encoding: None, decoding: None }
    }

    fn job<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> LocalFuture<R> {
        let worker = Arc::clone(&self.worker);
        let tasks = Arc::clone(&self.env.tasks);
        Box::pin(async move { worker.work(&*tasks, work).await })
    }

    /// Drops a large value on the worker thread, or on the current thread if the worker is busy.
    pub(super) fn free(&self, garbage: impl Send + 'static) {
        drop(self.worker.run(&*self.env.tasks, self.worker.permit(), move || drop(garbage)));
    }

    /// Returns the next incoming message, or `None` if no message has been fully received and
    /// decoded yet.
    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        decode: fn(Bytes) -> Result<T, DecodeError>,
    ) -> io::Result<Option<T>> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        if self.decoding.is_none() {
            let Some(parts) = self.connection.receive(cx)? else { return Ok(None) };
            if parts.iter().map(Bytes::len).sum::<usize>() < LARGE_BYTES {
                return decode(joined(parts)).map(Some).map_err(invalid);
            }
            self.decoding = Some(self.job(move || decode(joined(parts))));
        }
        poll_job(&mut self.decoding, cx).transpose().map_err(invalid)
    }

    /// Encodes and queues an outgoing message of about `weight` bytes. Call this only after
    /// [`FramedLink::flush`] has returned true, so that messages stay in order.
    pub(super) fn send(
        &mut self,
        weight: usize,
        encode: impl FnOnce() -> Vec<u8> + Send + 'static,
    ) {
        if weight < LARGE_BYTES {
            self.connection.send(encode());
        } else {
            assert!(self.encoding.is_none(), "the previous message must be flushed first");
            self.encoding = Some(self.job(encode));
        }
    }

    /// Returns whether the caller must send a heartbeat. While a large message is being encoded,
    /// this function sends the heartbeat itself and returns false.
    pub(super) fn is_beat_due(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let is_due = self.connection.is_beat_due(cx)?;
        if is_due && self.encoding.is_some() {
            self.connection.send(Bytes::new());
        }
        Ok(is_due && self.encoding.is_none())
    }

    /// Writes queued messages to the connection. Returns true when no message remains to be encoded
    /// or written.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if let Some(message) = poll_job(&mut self.encoding, cx) {
            self.connection.send(message);
        }
        Ok(self.connection.flush(cx)? && self.encoding.is_none())
    }
}

fn poll_job<T>(job: &mut Option<LocalFuture<T>>, cx: &mut Context<'_>) -> Option<T> {
    let Poll::Ready(result) = job.as_mut()?.as_mut().poll(cx) else { return None };
    *job = None;
    Some(result)
}
