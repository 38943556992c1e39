//! Merges several RDB files with distinct keys into one file.

use crate::crc;
use crate::format::opcode;

/// The size of the header: the format's name and version.
const HEADER_BYTES: usize = 9;
/// The size of the trailer: the end opcode and the checksum.
const TRAILER_BYTES: usize = 9;

/// Joins files that [`Writer`](super::Writer)s have made for one target, part by part. They must
/// have different keys and libraries.
#[derive(Debug)]
pub struct FileMerger {
    /// The checksum of all bytes returned so far.
    crc: u64,
    /// The most recent bytes, which are held back because they may be the current file's trailer.
    held: Vec<u8>,
    /// The number of header bytes of the current file that remain to be skipped.
    header_bytes: usize,
}

impl FileMerger {
    /// Creates a merger from the first bytes of each file. The output uses the highest of the
    /// files' RDB versions, which supports all encodings of the lower versions.
    #[must_use]
    pub fn new(firsts: &[impl AsRef<[u8]>]) -> Self {
        let header = firsts.iter().filter_map(|first| first.as_ref().get(..HEADER_BYTES)).max();
        Self { crc: 0, held: header.unwrap_or_default().to_vec(), header_bytes: HEADER_BYTES }
    }

    /// Adds the next part of the current file, and returns the next output, which may be empty.
    pub fn add(&mut self, part: &[u8]) -> Vec<u8> {
        let (header, rest) = part.split_at(self.header_bytes.min(part.len()));
        self.header_bytes -= header.len();
        self.held.extend_from_slice(rest);
        let last = self.held.split_off(self.held.len().saturating_sub(TRAILER_BYTES));
        self.crc = crc::update(self.crc, &self.held);
        std::mem::replace(&mut self.held, last)
    }

    /// Marks the current file as complete, and discards its trailer.
    pub fn end_file(&mut self) {
        self.held.clear();
        self.header_bytes = HEADER_BYTES;
    }

    /// Returns the trailer of the joined file. Call this after the last file has ended.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        [&[opcode::END][..], &crc::update(self.crc, &[opcode::END]).to_le_bytes()].concat()
    }

    /// Returns the bytes that are still held back, after the current file was aborted. These bytes
    /// may contain the reason for the abort.
    #[must_use]
    pub fn break_off(self) -> Vec<u8> {
        self.held
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Target, Writer};

    fn file(target: Target, libraries: &[&str]) -> Vec<u8> {
        let mut writer = Writer::new(target);
        libraries.iter().for_each(|code| writer.library(code.as_bytes()));
        writer.finish()
    }

    #[test]
    fn joining_files_equals_writing_one_file_however_the_input_is_split() {
        let files = [(Target::Any, &[][..]), (Target::Redis, &["a", "b"]), (Target::Any, &["c"])];
        let files = files.map(|(target, libraries)| file(target, libraries));
        for bytes in 1..30 {
            let (mut joiner, mut joined) = (FileMerger::new(&files), Vec::new());
            for file in &files {
                file.chunks(bytes).for_each(|part| joined.extend(joiner.add(part)));
                joiner.end_file();
            }
            joined.extend(joiner.finish());
            assert_eq!(joined, file(Target::Redis, &["a", "b", "c"]));
        }
    }
}
