//! What both ends of a link do alike: messages go in and out in order, and large ones are encoded
//! and decoded beside the loop.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_env::Env;
use quorate_env::worker::Worker;
use quorate_node::shards::client_table::{Connection, DecodeError};

use crate::machine::connections::joined;

/// A message of this weight is too much work for the loop.
pub(super) const LARGE_BYTES: usize = 1024 * 1024;

type Job<T> = Pin<Box<dyn Future<Output = T>>>;

/// One end of a connection on which messages of the type `T` arrive.
pub(super) struct Pump<T> {
    pub(super) env: Env,
    pub(super) connection: Connection,
    worker: Arc<Worker>,
    encoding: Option<Job<Vec<u8>>>,
    decoding: Option<Job<Result<T, DecodeError>>>,
}

impl<T: Send + 'static> Pump<T> {
    pub(super) fn new(env: &Env, connection: Connection, worker: Arc<Worker>) -> Self {
        Self { env: env.clone(), connection, worker, encoding: None, decoding: None }
    }

    fn job<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> Job<R> {
        let (worker, tasks) = (Arc::clone(&self.worker), Arc::clone(&self.env.tasks));
        Box::pin(async move { worker.work(&*tasks, work).await })
    }

    /// Frees a large value beside the loop, if the worker has time.
    pub(super) fn free(&self, garbage: impl Send + 'static) {
        drop(self.worker.run(&*self.env.tasks, self.worker.permit(), move || drop(garbage)));
    }

    /// The next message, if it is there.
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
        finished(&mut self.decoding, cx).transpose().map_err(invalid)
    }

    /// Queues a message. [`Pump::flush`] must have said that nothing is left.
    pub(super) fn send(
        &mut self,
        weight: usize,
        encode: impl FnOnce() -> Vec<u8> + Send + 'static,
    ) {
        if weight < LARGE_BYTES {
            self.connection.send(encode());
        } else {
            self.encoding = Some(self.job(encode));
        }
    }

    /// As [`Connection::is_beat_due`], but it beats by itself while a message is being encoded.
    pub(super) fn is_beat_due(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let is_due = self.connection.is_beat_due(cx)?;
        if is_due && self.encoding.is_some() {
            self.connection.send(Bytes::new());
        }
        Ok(is_due && self.encoding.is_none())
    }

    /// Writes what is queued. True when nothing is left.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if let Some(message) = finished(&mut self.encoding, cx) {
            self.connection.send(message);
        }
        Ok(self.connection.flush(cx)? && self.encoding.is_none())
    }
}

fn finished<T>(job: &mut Option<Job<T>>, cx: &mut Context<'_>) -> Option<T> {
    let Poll::Ready(result) = job.as_mut()?.as_mut().poll(cx) else { return None };
    *job = None;
    Some(result)
}
