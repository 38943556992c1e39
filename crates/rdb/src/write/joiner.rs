//! Merges several RDB files with distinct keys into one file.

use crate::crc;
use crate::format::opcode;

/// The name of the format and its version.
const HEADER_BYTES: usize = 9;
/// The opcode of the end, and the checksum.
const TRAILER_BYTES: usize = 9;

/// Joins files that [`Writer`](super::Writer)s have made for one target, part by part. They must
/// have different keys and libraries.
#[derive(Debug)]
pub struct Joiner {
    /// Of all that was returned.
    crc: u64,
    /// The last bytes so far, which may be the trailer of the present file.
    held: Vec<u8>,
    /// What is still to come of the header of the present file.
    header_bytes: usize,
}

impl Joiner {
    /// Takes the first part of each file. The result has the highest of their versions, which has
    /// all forms of the lower ones.
    #[must_use]
    pub fn new(firsts: &[impl AsRef<[u8]>]) -> Self {
        let header = firsts.iter().filter_map(|first| first.as_ref().get(..HEADER_BYTES)).max();
        Self { crc: 0, held: header.unwrap_or_default().to_vec(), header_bytes: HEADER_BYTES }
    }

    /// Takes the next part of the present file, and returns the next bytes. They may be none.
    pub fn add(&mut self, part: &[u8]) -> Vec<u8> {
        let (header, rest) = part.split_at(self.header_bytes.min(part.len()));
        self.header_bytes -= header.len();
        self.held.extend_from_slice(rest);
        let last = self.held.split_off(self.held.len().saturating_sub(TRAILER_BYTES));
        self.crc = crc::update(self.crc, &self.held);
        std::mem::replace(&mut self.held, last)
    }

    /// The present file is complete.
    pub fn end_file(&mut self) {
        self.held.clear();
        self.header_bytes = HEADER_BYTES;
    }

    /// The last bytes, after the end of the last file.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        [&[opcode::END][..], &crc::update(self.crc, &[opcode::END]).to_le_bytes()].concat()
    }

    /// The last bytes if the present file has no end. They may say why.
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
    fn joined_files_are_the_file_of_their_contents_wherever_they_are_cut() {
        let files = [(Target::Any, &[][..]), (Target::Redis, &["a", "b"]), (Target::Any, &["c"])];
        let files = files.map(|(target, libraries)| file(target, libraries));
        for bytes in 1..30 {
            let (mut joiner, mut joined) = (Joiner::new(&files), Vec::new());
            for file in &files {
                file.chunks(bytes).for_each(|part| joined.extend(joiner.add(part)));
                joiner.end_file();
            }
            joined.extend(joiner.finish());
            assert_eq!(joined, file(Target::Redis, &["a", "b", "c"]));
        }
    }
}
