//! Separates the system records of a snapshot stream from its user data.
//!
//! The system records come first and are collected in a small in-memory keyspace. The user data,
//! which is by far the larger part, follows and is passed to the caller. A stream of any length can
//! therefore be verified, or restored into another cluster, in bounded memory. Most of that memory
//! holds the idempotency table, which is limited by [`crate::store::once::ONCE_BYTES_MAX`].

use bytes::Bytes;
use quorate_engine::{Engine as _, MemoryEngine};

use super::{RestoreError, StreamReader};
use crate::keyspace::Keyspace;
use crate::layout::space::SYSTEM;

/// A part of the stream.
#[derive(Debug)]
pub enum StreamPart<'a> {
    /// The system records, as a keyspace without keys. This part comes once, before all other
    /// parts.
    System(Box<Keyspace>),
    /// The key and value of a record outside the system space.
    Record(&'a [u8], &'a [u8]),
}

/// Receives the parts.
pub type PartSink<'a> = &'a mut dyn FnMut(StreamPart<'_>) -> Result<(), RestoreError>;

/// Separates the system records in a snapshot stream from the user data.
#[derive(Debug, Default)]
pub struct StreamSplitter {
    stream: StreamReader,
    collected: SystemBuffer,
}

/// The system records so far; `None` once they were passed on.
#[derive(Debug)]
struct SystemBuffer(Option<MemoryEngine>);

impl Default for SystemBuffer {
    fn default() -> Self {
        Self(Some(MemoryEngine::new()))
    }
}

impl SystemBuffer {
    /// Passes the keyspace to `take`, unless that was done before.
    fn give(&mut self, applied: u64, take: PartSink<'_>) -> Result<(), RestoreError> {
        let Some(mut engine) = self.0.take() else { return Ok(()) };
        if applied == 0 {
            return Err(RestoreError::Malformed("it holds no entry"));
        }
        engine.write(applied)?;
        take(StreamPart::System(Box::new(Keyspace::open(Box::new(engine))?)))
    }
}

impl StreamSplitter {
    /// Reads the next part of the stream.
    ///
    /// # Errors
    /// The stream is malformed or does not contain a keyspace, or `take` has failed. Reading cannot
    /// continue.
    pub fn feed(&mut self, piece: &[u8], take: PartSink<'_>) -> Result<(), RestoreError> {
        let collected = &mut self.collected;
        self.stream.feed(piece, &mut |record| match &mut collected.0 {
            Some(engine) if record.key.first() == Some(&SYSTEM) => {
                Ok(engine.put(record.key, Bytes::copy_from_slice(record.value))?)
            }
            _ => {
                collected.give(record.applied, take)?;
                take(StreamPart::Record(record.key, record.value))
            }
        })
    }

    /// Ends the stream; returns the number of records.
    ///
    /// # Errors
    /// The stream was incomplete or does not contain a keyspace, or `take` has failed.
    pub fn finish(mut self, take: PartSink<'_>) -> Result<u64, RestoreError> {
        self.stream.finish()?;
        self.collected.give(self.stream.applied(), take)?;
        Ok(self.stream.records())
    }
}
