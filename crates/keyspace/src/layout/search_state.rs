//! Defines the state of a search index, and the keys of the records that belong to that state.
//!
//! These records are stored like the elements of a collection, so housekeeping clears a dropped
//! index:
//!
//! ```text
//! queue       03 | object u64 | 00 | generation u64 | key  -> empty
//! listing     03 | object u64 | 01 | key                   -> the document's validity and terms
//! posting     03 | object u64 | 02 | term | key            -> length of the term u8 | sketch
//! frequency   03 | object u64 | 03 | word                  -> number of documents u64
//! ```
//!
//! A term starts with its field's position as a `u16`. The term of a vector has nothing else, and
//! only its postings have a sketch.

use bytes::Bytes;
use quorate_engine::{EngineError, Reader};
use quorate_search::TermFormat;

use crate::layout::codec::{Decoder, put_slice};
use crate::layout::space::{self, KeyBuf, damaged};

/// The first cluster format that indexes words and vectors, and has indexes outside database 0.
pub(crate) const WORDS_FORMAT: u64 = 6;
/// The only term of a document that is too large to index. Every search tests such a document.
pub(crate) const OVERSIZED_TERM: &[u8] = &[0xff, 0xff];

const QUEUE: u8 = 0;
const LISTING: u8 = 1;
const POSTING: u8 = 2;
const FREQUENCY: u8 = 3;

const IS_FOREIGN: u8 = 1;
const HAS_WORDS: u8 = 2;
const IS_UPGRADING: u8 = 4;

/// The state of a search index: its document counts, and the progress of background indexing.
///
/// Each indexed document has a *listing*, a record with the document's validity and terms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexProgress {
    /// The object ID of the index's records.
    pub(crate) object: u64,
    /// The number of indexed documents that are valid.
    pub(crate) documents: u64,
    /// The number of indexed documents with a value that does not fit its field's type.
    pub(crate) failures: u64,
    /// Housekeeping drains this generation of the queue of modified keys, while writes fill the
    /// next generation. The queue's start thus only advances, and never reaches a disk engine's
    /// deleted records.
    pub(crate) generation: u64,
    /// The key at which the queue starts in `generation`.
    pub(crate) queue_cursor: Bytes,
    /// False if the queue is empty.
    pub(crate) has_queue: bool,
    /// The key at which the initial scan continues, until that scan is complete.
    pub(crate) scan_cursor: Option<Bytes>,
    /// A split has assigned the index to another group, but can still be reverted.
    pub(crate) is_foreign: bool,
    /// The word statistics, or `None` in an index of cluster format 5 whose upgrade has not begun.
    pub(crate) words: Option<WordTotals>,
    /// The key at which the index's upgrade to cluster format 6 continues. This key and all later
    /// keys are indexed in format 5, even if they are written during the upgrade.
    pub(crate) upgrade_cursor: Option<Bytes>,
}

/// The number of documents whose words are indexed, and their total length in words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WordTotals {
    pub(crate) documents: u64,
    pub(crate) length: u64,
}

impl IndexProgress {
    /// Returns the lowest key whose document is still indexed in cluster format 5, or `None` if the
    /// upgrade to format 6 is complete.
    pub(crate) fn format_5_from(&self) -> Option<&[u8]> {
        if self.words.is_some() { self.upgrade_cursor.as_deref() } else { Some(b"") }
    }

    /// Returns the format in which the terms of the document `key` are indexed.
    pub(crate) fn format_of(&self, key: &[u8]) -> TermFormat {
        let is_old = self.format_5_from().is_some_and(|first| first <= key);
        if is_old { TermFormat::Five } else { TermFormat::Six }
    }

    /// Returns the oldest format in which any document is indexed, or `None` if some documents may
    /// be neither indexed nor queued for indexing.
    pub(crate) fn oldest_format(&self) -> Option<TermFormat> {
        let oldest = self.format_5_from().map_or(TermFormat::Six, |_| TermFormat::Five);
        self.scan_cursor.is_none().then_some(oldest)
    }

    pub(crate) fn queue_key(&self, generation: u64, key: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[QUEUE]);
        record.push(&generation.to_be_bytes()).push(key);
        record
    }

    pub(crate) fn listing_key(&self, key: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[LISTING]);
        record.push(key);
        record
    }

    pub(crate) fn posting_key(&self, term: &[u8], key: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[POSTING]);
        record.push(term).push(key);
        record
    }

    pub(crate) fn frequency_key(&self, word: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[FREQUENCY]);
        record.push(word);
        record
    }

    /// Returns the number of documents whose indexed words include `word`.
    pub(crate) fn frequency(&self, reader: &dyn Reader, word: &[u8]) -> Result<u64, EngineError> {
        let Some(bytes) = reader.get(self.frequency_key(word).as_slice())? else { return Ok(0) };
        Decoder::new(&bytes).u64().ok_or_else(|| damaged("frequency of a word"))
    }

    /// Encodes the state of an index of the database `db`.
    pub(crate) fn encode(&self, db: u8) -> Vec<u8> {
        let numbers = [self.object, self.documents, self.failures, self.generation];
        let mut out = numbers.map(u64::to_be_bytes).concat();
        put_slice(&mut out, &self.queue_cursor);
        let flags = (IS_FOREIGN * u8::from(self.is_foreign))
            | (HAS_WORDS * u8::from(self.words.is_some()))
            | (IS_UPGRADING * u8::from(self.upgrade_cursor.is_some()));
        out.extend([u8::from(self.has_queue), flags]);
        if let Some(WordTotals { documents, length }) = self.words {
            out.push(db);
            out.extend([documents, length].map(u64::to_be_bytes).concat());
        }
        for cursor in self.upgrade_cursor.iter().chain(&self.scan_cursor) {
            put_slice(&mut out, cursor);
        }
        out
    }

    /// Returns the state and the index's database.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, u8)> {
        let mut decoder = Decoder::new(bytes);
        let mut state = Self {
            object: decoder.u64()?,
            documents: decoder.u64()?,
            failures: decoder.u64()?,
            generation: decoder.u64()?,
            queue_cursor: Bytes::copy_from_slice(decoder.slice()?),
            has_queue: decoder.u8()? != 0,
            ..Self::default()
        };
        let flags = decoder.u8()?;
        state.is_foreign = flags & IS_FOREIGN != 0;
        let mut db = 0;
        if flags & HAS_WORDS != 0 {
            db = decoder.u8()?;
            state.words = Some(WordTotals { documents: decoder.u64()?, length: decoder.u64()? });
        }
        if flags & IS_UPGRADING != 0 {
            state.upgrade_cursor = Some(Bytes::copy_from_slice(decoder.slice()?));
        }
        if !decoder.is_empty() {
            state.scan_cursor = Some(Bytes::copy_from_slice(decoder.slice()?));
        }
        decoder.is_empty().then_some((state, db))
    }
}

/// Returns the term of an encoded `value` of the field at `position`.
pub(crate) fn term(position: usize, value: &[u8]) -> Vec<u8> {
    let position = u16::try_from(position).expect("a schema has a limited number of fields");
    [&position.to_be_bytes(), value].concat()
}
