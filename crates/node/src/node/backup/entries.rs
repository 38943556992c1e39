//! Encodes and decodes archive files, which store consecutive committed log entries in the block
//! format of a [backup](super::file).
//!
//! ```text
//! { term u64 | entry kind u8 | length u32 | entry } ...     one for each index after the base
//! digest u64                                                of the state after the last entry
//! ```
//!
//! Numbers are little endian. An entry may span many blocks.

use std::collections::VecDeque;
use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use quorate_consensus::log::LogEntry;
use quorate_consensus::{Index, Term};

use super::file::{
    BLOCK_BYTES, BackupError, BlockReader, BlockWriter, Header, Kind, damage, length,
};

const HEAD_BYTES: usize = 13;
const DIGEST_BYTES: usize = 8;
/// An upper bound on the size of a log entry, which must fit into one frame of the peer protocol.
const ENTRY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Compresses log entries into an archive file, one block at a time.
pub struct EntryWriter {
    block_writer: BlockWriter,
    entries: VecDeque<LogEntry>,
    /// The remaining bytes of an entry that did not fit into the previous block.
    rest: Bytes,
    /// Encoded bytes that have not been compressed yet.
    raw: Vec<u8>,
}

impl std::fmt::Debug for EntryWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EntryWriter").finish_non_exhaustive()
    }
}

impl EntryWriter {
    /// Starts an archive file for the entries in (`base`, `header.index`]. Returns the writer and
    /// the encoded file header.
    ///
    /// # Errors
    /// There is no memory for the compressor.
    pub fn new(header: &Header, base: Index) -> io::Result<(Self, Vec<u8>)> {
        let (block_writer, start) = BlockWriter::new(header, Kind::EntriesAfter(base))?;
        Ok((
            Self { block_writer, entries: VecDeque::new(), rest: Bytes::new(), raw: Vec::new() },
            start,
        ))
    }

    /// Queues the next entries for compression.
    pub fn add(&mut self, entries: Vec<LogEntry>) {
        self.entries.extend(entries);
    }

    /// Returns true if [`EntryWriter::pack`] has consumed all queued entries.
    pub fn is_drained(&self) -> bool {
        self.entries.is_empty() && self.rest.is_empty()
    }

    /// Appends one compressed block to `out`, if enough data is queued to fill a block.
    ///
    /// # Errors
    /// The compressor failed.
    pub fn pack(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        while self.raw.len() < BLOCK_BYTES {
            if self.rest.is_empty() {
                let Some(entry) = self.entries.pop_front() else { return Ok(()) };
                self.raw.extend_from_slice(&entry.term.0.to_le_bytes());
                self.raw.push(entry.kind);
                self.raw.extend_from_slice(&length(&entry.data).to_le_bytes());
                self.rest = entry.data;
            }
            let fits = BLOCK_BYTES.saturating_sub(self.raw.len()).min(self.rest.len());
            self.raw.extend_from_slice(self.rest.split_at(fits).0);
            self.rest.advance(fits);
        }
        self.block_writer.block(self.raw.split_at(BLOCK_BYTES).0, out)?;
        self.raw.drain(..BLOCK_BYTES);
        assert!(self.raw.len() < HEAD_BYTES, "only part of an entry header can overflow a block");
        Ok(())
    }

    /// Appends the remaining blocks and the trailer to `out`. `digest` is the digest of the state
    /// after the file's last entry.
    ///
    /// # Errors
    /// The compressor failed.
    pub fn finish(&mut self, digest: u64, out: &mut Vec<u8>) -> io::Result<()> {
        while !self.is_drained() {
            self.pack(out)?;
        }
        self.raw.extend_from_slice(&digest.to_le_bytes());
        self.raw.chunks(BLOCK_BYTES).try_for_each(|raw| self.block_writer.block(raw, out))?;
        self.block_writer.end(out);
        Ok(())
    }
}

/// Reads an archive file sequentially. It verifies each block's checksum before returning any data
/// from that block.
#[derive(Debug)]
pub struct EntryReader<'a> {
    block_reader: BlockReader<'a>,
    /// The index of the last entry read. Initially the file's base index.
    index: Index,
    /// The unread bytes of the current block.
    block: Bytes,
}

impl<'a> EntryReader<'a> {
    /// Opens an archive file and reads its header.
    ///
    /// # Errors
    /// [`BackupError`]. A full backup is rejected with [`BackupError::Foreign`].
    pub fn new(input: impl Read + 'a) -> Result<Self, BackupError> {
        match BlockReader::open_any_kind(input)? {
            (block_reader, Kind::EntriesAfter(index)) => {
                Ok(Self { block_reader, index, block: Bytes::new() })
            }
            (_, Kind::State | Kind::WithShards | Kind::WithNamespaces | Kind::WithCensus) => {
                Err(BackupError::Foreign)
            }
        }
    }

    /// Returns the file header, whose index, term and timestamp describe the file's last entry.
    pub fn header(&self) -> Header {
        self.block_reader.header()
    }

    /// The index of the next entry.
    pub fn next_index(&self) -> Index {
        self.index.next()
    }

    fn take(&mut self, bytes: usize) -> Result<Bytes, BackupError> {
        if bytes <= self.block.len() {
            return Ok(self.block.split_to(bytes));
        }
        let mut taken = Vec::new();
        loop {
            let part = self.block.split_to(self.block.len().min(bytes - taken.len()));
            taken.extend_from_slice(&part);
            if taken.len() == bytes {
                return Ok(taken.into());
            }
            self.block =
                self.block_reader.block()?.ok_or_else(|| damage("entries are missing"))?.into();
        }
    }

    /// The next entry; `None` after the last one.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn entry(&mut self) -> Result<Option<LogEntry>, BackupError> {
        if self.index == self.header().index {
            return Ok(None);
        }
        assert!(self.index < self.header().index, "reading stops at the file's last entry");
        self.index = self.index.next();
        let mut head = self.take(HEAD_BYTES)?;
        let term = head.get_u64_le();
        let kind = head.get_u8();
        let bytes = head.get_u32_le() as usize;
        if bytes > ENTRY_BYTES_MAX {
            return Err(damage(format!("entry {} has an invalid length", self.index)));
        }
        Ok(Some(LogEntry { index: self.index, term: Term(term), kind, data: self.take(bytes)? }))
    }

    /// Reads and checks the rest of the file. Returns the digest of the state after its last entry.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn finish(mut self) -> Result<u64, BackupError> {
        while self.entry()?.is_some() {}
        let digest = self.take(DIGEST_BYTES)?.get_u64_le();
        if !self.block.is_empty() || self.block_reader.block()?.is_some() {
            return Err(damage("the file contains more entries than its header declares"));
        }
        Ok(digest)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus::peers::ClusterId;

    use super::*;

    fn entries(lengths: &[usize]) -> Vec<LogEntry> {
        let entry = |(index, bytes): (u64, &usize)| {
            let data = Bytes::from_iter((0..=250).cycle().take(*bytes));
            LogEntry { index: Index(index), term: Term(2), kind: u8::from(index == 6), data }
        };
        (5..).zip(lengths).map(entry).collect()
    }

    /// Encodes `entries` as an archive file whose header declares `last` as the last index.
    fn written(entries: &[LogEntry], last: u64) -> Vec<u8> {
        let cluster = ClusterId(7);
        let index = Index(last);
        let term = Term(2);
        let header = Header { cluster, group: 1, index, term, timestamp_ms: 9, taken_ms: 0 };
        let (mut writer, mut file) = EntryWriter::new(&header, Index(4)).unwrap();
        for entry in entries {
            writer.add(vec![entry.clone()]);
            writer.pack(&mut file).unwrap();
        }
        writer.finish(0xd1, &mut file).unwrap();
        file
    }

    fn read(mut file: &[u8]) -> Result<(Vec<LogEntry>, u64), BackupError> {
        let mut reader = EntryReader::new(&mut file)?;
        let entries =
            std::iter::from_fn(|| reader.entry().transpose()).collect::<Result<_, _>>()?;
        Ok((entries, reader.finish()?))
    }

    #[test]
    fn an_archive_file_has_the_documented_encoding() {
        let file = written(&entries(&[0, 2]), 6);
        assert_eq!(file[20..28], [2, 7, 1, 6, 2, 9, 4, 0]);
        let mut input = file.as_slice();
        let raw = BlockReader::open_any_kind(&mut input).unwrap().0.block().unwrap().unwrap();
        let term = 2_u64.to_le_bytes();
        let digest = 0xd1_u64.to_le_bytes();
        assert_eq!(raw, [&term[..], &[0; 5], &term, &[1, 2, 0, 0, 0, 0, 1], &digest].concat());
    }

    #[test]
    fn entries_round_trip_across_any_block_boundary() {
        for short in 0..=2 * HEAD_BYTES + DIGEST_BYTES {
            let entries = entries(&[BLOCK_BYTES - short, 0]);
            assert!(read(&written(&entries, 6)).unwrap() == (entries, 0xd1), "{short}");
        }
        let entries = entries(&[3, 3 * BLOCK_BYTES, 1]);
        assert!(read(&written(&entries, 7)).unwrap() == (entries, 0xd1));
    }

    #[test]
    fn bit_flips_truncation_and_a_wrong_entry_count_are_detected() {
        let entries = entries(&[3, 0, 20]);
        let file = written(&entries, 7);
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged).is_err() && read(&file[..bit / 8]).is_err(), "bit {bit}");
        }
        for last in [4, 6, 8, u64::MAX] {
            assert!(
                matches!(read(&written(&entries, last)), Err(BackupError::Damage(_))),
                "{last}"
            );
        }
    }
}
