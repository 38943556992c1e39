//! Checks the parts of the tree's files that have no checksum, or that the tree trusts before it
//! verifies their checksum.
//!
//! Most of them are counts and lengths, for which the tree reserves memory. A flipped bit there can
//! ask for more than the machine has. That ends the process, and nobody can catch it.
//!
//! ```text
//! table, value file   sections | contents | trailer
//! contents            "TOC!" | count u32 | (position u64, length u64, name's length u16, name) ..
//! trailer             "SFA!" | 1 | 0 | checksum u128 | position u64 | length u64, of the contents
//! linked_blob_files   a section of a table: count u32 | 32 bytes for each value file that it uses
//! ```
//!
//! Little endian (sfa 1.0 and lsm-tree 3.1). Values are drawn in [`super::separated`].

#![expect(clippy::disallowed_methods, reason = "the engine's own directory")]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use lsm_tree::file::{BLOBS_FOLDER, TABLES_FOLDER};
use lsm_tree::{AbstractTree as _, AnyTree};

use super::separated::{HEADER_BYTES, MAGIC};
use crate::disk::errors::damage;
use crate::engine::EngineError;

const TRAILER_BYTES: u64 = 4 + 1 + 1 + 16 + 8 + 8;
/// The size of a section's entry in the table of contents, excluding the section's name.
const SECTION_BYTES: u64 = 8 + 8 + 2;
const LINK_BYTES: u64 = 32;
/// A value file is checked once its unused bytes reach its length divided by this. The tree
/// rewrites a file when a quarter of its values is unused; the threshold here is lower because the
/// file's length includes the keys.
const STALE_PART: u64 = 8;

/// Reads `N` bytes at `at`; `None` if the file, which is `len` bytes long, ends too early.
fn read<const N: usize>(file: &File, at: u64, len: u64) -> io::Result<Option<[u8; N]>> {
    if at.saturating_add(N as u64) > len {
        return Ok(None);
    }
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, at).map(|()| Some(bytes))
}

/// The table of contents of a file.
struct FileToc {
    file: File,
    len: u64,
    /// The file offset of the first section's entry in the table of contents.
    first: u64,
    count: u32,
}

impl FileToc {
    /// `None` if the trailer does not point to a table of contents. The tree detects that damage by
    /// itself.
    fn find(path: &Path) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let Some(trailer) = len.checked_sub(TRAILER_BYTES) else { return Ok(None) };
        if read(&file, trailer, len)? != Some(*b"SFA!") {
            return Ok(None);
        }
        let at = read(&file, len - 16, len)?.map_or(len, u64::from_le_bytes);
        let Some([b'T', b'O', b'C', b'!', count @ ..]) = read::<8>(&file, at, len)? else {
            return Ok(None);
        };
        Ok(Some(Self { file, len, first: at + 8, count: u32::from_le_bytes(count) }))
    }

    /// Returns false if the table's `linked_blob_files` section contains a count of value files
    /// that does not match the section's length.
    fn has_right_links(&self) -> io::Result<bool> {
        let (file, len, mut at) = (&self.file, self.len, self.first);
        let word = |at| Ok::<_, io::Error>(read(file, at, len)?.map_or(0, u64::from_le_bytes));
        for _ in 0..self.count {
            let name_bytes = read(file, at + 16, len)?.map_or(0, u16::from_le_bytes);
            if read(file, at + SECTION_BYTES, len)? == Some(*b"linked_blob_files") {
                let count = read(file, word(at)?, len)?.map_or(0, u32::from_le_bytes);
                return Ok(4 + u64::from(count) * LINK_BYTES == word(at + 8)?);
            }
            at += SECTION_BYTES + u64::from(name_bytes);
        }
        Ok(true)
    }
}

fn damaged(what: &str, path: &Path) -> EngineError {
    EngineError::Damage(format!("{what} in {} is corrupt", path.display()))
}

/// Checks the state at `path` before the tree opens it. Files that a crash has left half written
/// pass: the tree removes them.
pub(in crate::disk) fn before_open(path: &Path) -> Result<(), EngineError> {
    check_manifest(path)?;
    for folder in [TABLES_FOLDER, BLOBS_FOLDER] {
        let entries = match fs::read_dir(path.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            let contents = if path.is_file() { FileToc::find(&path)? } else { None };
            if contents.is_some_and(|it| u64::from(it.count) * SECTION_BYTES > it.len - it.first) {
                return Err(damaged("the table of contents", &path));
            }
        }
    }
    Ok(())
}

/// The files that were checked for compaction since the tree was opened.
#[derive(Debug, Default)]
pub(in crate::disk) struct CheckedFiles {
    tables: BTreeSet<u64>,
    values: BTreeSet<u64>,
}

impl CheckedFiles {
    /// Checks the files that the next compaction of `tree` may read. Each file is checked only
    /// once.
    pub(in crate::disk) fn before_compaction(&mut self, tree: &AnyTree) -> Result<(), EngineError> {
        let (version, mut now) = (tree.current_version(), Self::default());
        for table in version.iter_tables() {
            let is_right = self.tables.contains(&table.id())
                || FileToc::find(&table.path)?.map_or(Ok(false), |it| it.has_right_links())?;
            if !is_right {
                return Err(damaged("the list of value files", &table.path));
            }
            now.tables.insert(table.id());
        }
        for (file, stale_bytes) in super::stale_files(tree) {
            if !self.values.contains(&file.id()) {
                if stale_bytes < fs::metadata(file.path())?.len() / STALE_PART {
                    continue;
                }
                check_values(file.path())?;
            }
            now.values.insert(file.id());
        }
        *self = now;
        Ok(())
    }
}

/// Checks that each value in a file ends within it, and that its two lengths agree.
fn check_values(path: &Path) -> Result<(), EngineError> {
    let file = File::open(path)?;
    let mut left = file.metadata()?.len();
    let mut reader = BufReader::new(file);
    while left >= HEADER_BYTES as u64 {
        let mut header = [0; HEADER_BYTES];
        reader.read_exact(&mut header)?;
        // No magic number: either the values end here, or it is damage that the tree detects.
        if !header.starts_with(MAGIC) {
            break;
        }
        let [.., k0, k1, v0, v1, v2, v3, s0, s1, s2, s3] = header;
        let (key, stored) = (u16::from_le_bytes([k0, k1]), u32::from_le_bytes([s0, s1, s2, s3]));
        let rest = left.checked_sub(HEADER_BYTES as u64 + u64::from(key) + u64::from(stored));
        let rest = rest.filter(|_| u32::from_le_bytes([v0, v1, v2, v3]) == stored);
        left = rest.ok_or_else(|| damaged("the length of a value", path))?;
        reader.seek_relative(i64::from(key) + i64::from(stored))?;
    }
    Ok(())
}

/// Verifies the manifest, which the tree does not check. A flipped bit there could move a table to
/// another level, and bring back overwritten values.
fn check_manifest(path: &Path) -> Result<(), EngineError> {
    let current = match fs::read(path.join("current")) {
        Ok(current) => current,
        // The tree was never flushed.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let fields = current.split_first_chunk::<8>().and_then(|(id, rest)| {
        let (sum, rest) = rest.split_first_chunk::<16>()?;
        (rest == [0]).then_some((u64::from_le_bytes(*id), u128::from_le_bytes(*sum)))
    });
    let (id, sum) = fields.ok_or_else(|| damage("the LSM tree's file `current` is corrupt"))?;
    let manifest = match fs::read(path.join(format!("v{id}"))) {
        Ok(manifest) => manifest,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damage("the tree's manifest is missing"));
        }
        Err(error) => return Err(error.into()),
    };
    if xxhash_rust::xxh3::xxh3_128(&manifest) != sum {
        return Err(damage("the tree's manifest has a wrong checksum"));
    }
    Ok(())
}
