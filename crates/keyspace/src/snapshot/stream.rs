//! Encodes and decodes the snapshot stream format, one record at a time.

use quorate_api::limits::ENTRY_BYTES_MAX;

use super::{END, MAGIC, RECORD, RestoreError};
use crate::layout::codec::Decoder;
use crate::layout::space;
use crate::store::once::REPLY_BYTES_MAX;

/// The longest key or value of a record. A key may be as long as a value, because it can hold the
/// name of an element. A lower limit would refuse snapshots of data that were acknowledged.
const RECORD_PART_BYTES_MAX: usize = ENTRY_BYTES_MAX;

const _: () = assert!(REPLY_BYTES_MAX + 64 < RECORD_PART_BYTES_MAX);

/// The size of a record's header: a marker byte and two lengths.
pub(super) const HEAD_BYTES: usize = 9;

/// Encodes the header of a record.
pub(super) fn head(key: &[u8], value: &[u8]) -> [u8; HEAD_BYTES] {
    let length = |bytes: &[u8]| {
        u32::try_from(bytes.len()).expect("records are far below 4 GiB").to_be_bytes()
    };
    let ([a, b, c, d], [e, f, g, h]) = (length(key), length(value));
    [RECORD, a, b, c, d, e, f, g, h]
}

/// Writes a stream; records must come in order.
#[derive(Debug, Default)]
pub struct StreamWriter {
    records: u64,
}

impl StreamWriter {
    /// Appends the start of the stream to `out`, for the state at entry `applied`.
    pub fn begin(applied: u64, out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&applied.to_be_bytes());
        Self::default()
    }

    /// Appends the next record.
    pub fn record(&mut self, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        self.records += 1;
        out.extend_from_slice(&head(key, value));
        out.extend_from_slice(key);
        out.extend_from_slice(value);
    }

    /// Appends the end marker and the record count.
    pub fn end(&self, out: &mut Vec<u8>) {
        out.push(END);
        out.extend_from_slice(&self.records.to_be_bytes());
    }

    /// Returns the number of records written so far.
    pub fn records(&self) -> u64 {
        self.records
    }
}

/// The part of the stream that comes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReaderState {
    #[default]
    Header,
    Record,
    Nothing,
}

/// A record of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamRecord<'a> {
    /// The applied log index of the state in the stream.
    pub applied: u64,
    /// The record's key.
    pub key: &'a [u8],
    /// The record's value.
    pub value: &'a [u8],
}

/// Receives the records of a stream.
pub type RecordSink<'a> = &'a mut dyn FnMut(StreamRecord<'_>) -> Result<(), RestoreError>;

/// Reads a stream that comes in parts of any size. It checks the format: the start, the end, the
/// order of the records and their lengths. It does not check what they mean.
#[derive(Debug, Default)]
pub struct StreamReader {
    expecting: ReaderState,
    /// The start of a record that is still incomplete.
    pending: Vec<u8>,
    applied: u64,
    records: u64,
    last_key: Vec<u8>,
}

impl StreamReader {
    /// Returns the applied log index of the state, or 0 until the stream's header has been read.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the number of records read so far.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Reads the next part of the stream, and passes all complete records to `take`.
    ///
    /// # Errors
    /// The stream is malformed, or `take` has failed. Reading cannot continue.
    pub fn feed(&mut self, piece: &[u8], take: RecordSink<'_>) -> Result<(), RestoreError> {
        if self.pending.is_empty() {
            let taken = self.decode(piece, take)?;
            self.pending.extend_from_slice(piece.get(taken..).unwrap_or_default());
            return Ok(());
        }
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(piece);
        let taken = self.decode(&pending, take)?;
        pending.drain(..taken);
        self.pending = pending;
        Ok(())
    }

    /// Decodes the complete records in `bytes`; returns the number of bytes consumed.
    fn decode(&mut self, bytes: &[u8], take: RecordSink<'_>) -> Result<usize, RestoreError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let mut decoder = Decoder::new(rest);
            let taken = match self.expecting {
                ReaderState::Header => self.take_header(&mut decoder)?,
                ReaderState::Record => self.take_record(&mut decoder, take)?,
                ReaderState::Nothing => {
                    return Err(RestoreError::Malformed("bytes behind its end"));
                }
            };
            if taken.is_none() {
                break;
            }
            rest = decoder.rest();
        }
        Ok(bytes.len() - rest.len())
    }

    fn take_header(&mut self, decoder: &mut Decoder<'_>) -> Result<Option<()>, RestoreError> {
        let (Some(magic), Some(applied)) = (decoder.take(MAGIC.len()), decoder.u64()) else {
            return Ok(None);
        };
        if magic != MAGIC {
            return Err(RestoreError::Malformed("it is none, or of another version"));
        }
        self.applied = applied;
        self.expecting = ReaderState::Record;
        Ok(Some(()))
    }

    fn take_record(
        &mut self,
        decoder: &mut Decoder<'_>,
        take: RecordSink<'_>,
    ) -> Result<Option<()>, RestoreError> {
        match decoder.u8() {
            Some(RECORD) => {}
            Some(END) => return self.take_end(decoder),
            Some(_) => return Err(RestoreError::Malformed("an unknown mark")),
            None => return Ok(None),
        }
        let (Some(key_bytes), Some(value_bytes)) = (decoder.u32(), decoder.u32()) else {
            return Ok(None);
        };
        let length = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        let (key_bytes, value_bytes) = (length(key_bytes), length(value_bytes));
        if key_bytes.max(value_bytes) > RECORD_PART_BYTES_MAX {
            return Err(RestoreError::Malformed("a record beyond the limits"));
        }
        let (Some(key), Some(value)) = (decoder.take(key_bytes), decoder.take(value_bytes)) else {
            return Ok(None);
        };
        if !key.first().is_some_and(|first| space::ALL.contains(first)) {
            return Err(RestoreError::Malformed("a record of no known space"));
        }
        if self.records > 0 && key <= self.last_key.as_slice() {
            return Err(RestoreError::Malformed("records out of order"));
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.records += 1;
        take(StreamRecord { applied: self.applied, key, value })?;
        Ok(Some(()))
    }

    fn take_end(&mut self, decoder: &mut Decoder<'_>) -> Result<Option<()>, RestoreError> {
        let Some(records) = decoder.u64() else { return Ok(None) };
        if records != self.records {
            return Err(RestoreError::Malformed("another number of records than it says"));
        }
        self.expecting = ReaderState::Nothing;
        Ok(Some(()))
    }

    /// Ends the stream.
    ///
    /// # Errors
    /// The stream was incomplete.
    pub fn finish(&self) -> Result<(), RestoreError> {
        if self.expecting != ReaderState::Nothing {
            return Err(RestoreError::Malformed("it ends early"));
        }
        if self.applied == 0 || self.records == 0 {
            return Err(RestoreError::Malformed("it holds no entry"));
        }
        Ok(())
    }
}
