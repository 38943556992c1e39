//! Reads and writes the `.ends` file of a sharded cluster, which records until when each Raft group
//! was idle after the end of its archive. All groups are restored to a common time, and only this
//! file shows that an idle group has no writes up to that time.
//!
//! ```text
//! "QUORENDS" | { index u64 | time u64 } ... (root group first)
//!            | MD5 of the file name and all preceding bytes
//! ```
//!
//! Several nodes can replace the file, and each node preserves any later times that it finds there.
//! A pair never becomes false, so the order of these writes does not matter.
//!
//! Releases up to 0.5.0 wrote no [watermark](super::watermark) files, so an index in this file also
//! counts as a watermark.

use std::io::{self, Read as _};

use md5::{Digest as _, Md5};
use quorate_api::backup::archive::RecoveryPoint;

use super::ArchiveError;
use crate::name::PARTIAL;
use crate::{Destination, File};

const MAGIC: &[u8] = b"QUORENDS";
const BYTES_MAX: u64 = 64 * 1024;
/// The number of read attempts, because the file may be replaced between listing and reading.
const TRIES: usize = 3;

pub(super) fn name(cluster: &str) -> String {
    format!("archive-{cluster}.ends")
}

fn encode(name: &str, ends: &[RecoveryPoint]) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.extend(ends.iter().flat_map(|end| [end.index, end.at_ms]).flat_map(u64::to_le_bytes));
    let sum = Md5::digest([name.as_bytes(), &out].concat());
    out.extend_from_slice(&sum);
    out
}

fn decode(name: &str, bytes: &[u8]) -> Option<Vec<RecoveryPoint>> {
    let (numbers, _) = bytes.strip_prefix(MAGIC)?.split_last_chunk::<16>()?;
    let pairs = numbers.as_chunks::<8>().0.as_chunks::<2>().0.iter();
    let numbers = pairs.map(|pair| pair.map(u64::from_le_bytes));
    let ends = Vec::from_iter(numbers.map(|[index, at_ms]| RecoveryPoint { index, at_ms }));
    (encode(name, &ends) == bytes).then_some(ends)
}

/// Merges `ends` into the `.ends` file of `cluster`. `by` is the name of the writing node.
pub(super) fn store(
    destination: &dyn Destination,
    (cluster, by): (&str, &str),
    ends: &[RecoveryPoint],
) -> io::Result<()> {
    // An unreadable file is overwritten.
    let (name, mut all) = (name(cluster), read(destination, cluster).unwrap_or_default());
    all.resize(all.len().max(ends.len()), RecoveryPoint::default());
    for (old, new) in all.iter_mut().zip(ends) {
        // If the time has not advanced, still keep the higher index: a shard that is not archived
        // has later entries, but no later time.
        *old = if new.at_ms > old.at_ms {
            *new
        } else {
            RecoveryPoint { index: old.index.max(new.index), ..*old }
        };
    }
    let write = |to: &str| {
        let mut upload = destination.create(to, 0)?;
        upload.write_all(&encode(&name, &all))?;
        upload.finish()
    };
    // An S3 object appears atomically, so it needs no temporary name.
    if !destination.is_directory() {
        return write(&name).map(drop);
    }
    let partial = format!("{name}.{by}{PARTIAL}");
    destination.remove(&partial)?;
    destination.rename(&File { bytes: write(&partial)?, name: partial }, &name)
}

/// Removes the `.ends` file that release 0.5.0 wrote when an unsharded cluster stalled, if the
/// backup at `backup_index` contains the entries that the file demands. Nothing rewrites that file,
/// so it would become unreadable when its encryption key is retired.
pub(super) fn remove_if_covered(
    destination: &dyn Destination,
    cluster: &str,
    backup_index: u64,
) -> io::Result<()> {
    match read(destination, cluster).as_deref() {
        Ok([RecoveryPoint { index, at_ms: 0 }]) if *index <= backup_index => {
            destination.remove(&name(cluster))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::other(error.to_string())),
    }
}

/// Reads the end of each group of `cluster`. Returns an empty list if there is no `.ends` file.
pub(super) fn read(
    destination: &dyn Destination,
    cluster: &str,
) -> Result<Vec<RecoveryPoint>, ArchiveError> {
    let name = name(cluster);
    let attempt = || {
        let file = destination.list(&name)?.into_iter().find(|file| file.name == name);
        let Some(file) = file else { return Ok(Vec::new()) };
        let mut bytes = Vec::new();
        let read =
            destination.open(&file).and_then(|it| it.take(BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| ArchiveError::of(destination, &file, error))?;
        let why = "the file is damaged or belongs to another cluster. Without this file, a time \
                   can be restored only if every Raft group has a later archived entry, and a \
                   shard that was not archived goes undetected. To verify the archive or restore \
                   its latest state anyway, move the file out of the backup location";
        decode(&name, &bytes).ok_or_else(|| ArchiveError::of(destination, &file, why))
    };
    (1..TRIES).fold(attempt(), |outcome, _| outcome.or_else(|_| attempt()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_archive_end_points_has_a_fixed_format_and_detects_damage_or_renaming() {
        let ends = vec![RecoveryPoint { index: 1, at_ms: 2 }, RecoveryPoint { index: 3, at_ms: 4 }];
        let bytes = encode("a", &ends);
        let numbers = [1_u64, 2, 3, 4].map(u64::to_le_bytes).concat();
        assert_eq!((&bytes[..8], &bytes[8..40], bytes.len()), (MAGIC, &numbers[..], 56));
        assert_eq!((decode("a", &bytes), decode("b", &bytes)), (Some(ends), None));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!((decode("a", &damaged), decode("a", &bytes[..at])), (None, None));
        }
    }
}
