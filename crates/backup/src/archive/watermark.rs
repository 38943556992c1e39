//! Stores and reads the watermark of a Raft group: the log index that its archive must reach. Only
//! the watermark distinguishes an idle group from a group whose last archive files are missing.
//!
//! A watermark is a file named `archive-<cluster>--<index>.watermark`. The highest index counts.
//! Only the name is read, so members never overwrite each other's watermarks, and a retired
//! encryption key does not matter. The name sorts before the archive files, so a copy of a live
//! location in name order has all files that its watermark demands.
//!
//! Order matters: an upload raises the watermark after verifying its file, but before giving the
//! file its final name. No crash can therefore leave a final file whose loss would go undetected.

use std::io::{self, ErrorKind};

use super::name;
use crate::Destination;

const SUFFIX: &str = ".watermark";
/// Explains the file to an operator who opens it.
const CONTENT: &[u8] = b"The log archive must reach the index in this file's name.\n";

fn prefix_of(cluster: &str) -> String {
    format!("{}-", name::prefix_of(cluster))
}

fn name_of(cluster: &str, index: u64) -> String {
    format!("{}{index}{SUFFIX}", prefix_of(cluster))
}

/// Returns a shell pattern for the watermark files of `cluster`.
pub(super) fn pattern(cluster: &str) -> String {
    format!("{}*{SUFFIX}", prefix_of(cluster))
}

/// Records that the archive of `cluster` is incomplete until it reaches `index`.
pub(super) fn raise(destination: &dyn Destination, cluster: &str, index: u64) -> io::Result<()> {
    let mut upload = match destination.create(&name_of(cluster, index), 0) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
        upload => upload?,
    };
    upload.write_all(CONTENT)?;
    upload.finish().map(drop)
}

/// Removes the watermark file for `index`, if it exists.
pub(super) fn remove(destination: &dyn Destination, cluster: &str, index: u64) -> io::Result<()> {
    destination.remove(&name_of(cluster, index))
}

/// Returns the indexes of all watermark files of `cluster`, in ascending order.
fn list(destination: &dyn Destination, cluster: &str) -> io::Result<Vec<u64>> {
    let prefix = prefix_of(cluster);
    let parse = |name: &str| name.strip_prefix(&prefix)?.strip_suffix(SUFFIX)?.parse().ok();
    let files = destination.list(&prefix)?;
    let mut indexes = Vec::from_iter(files.iter().filter_map(|file| parse(&file.name)));
    indexes.sort_unstable();
    Ok(indexes)
}

/// Returns the index that the archive of `cluster` must reach, or 0 if there is no watermark. Call
/// this before listing the archive files, because a running cluster keeps raising the watermark.
pub(super) fn read(destination: &dyn Destination, cluster: &str) -> io::Result<u64> {
    for index in list(destination, cluster)?.into_iter().rev() {
        // A file that still has its temporary name is not lost: its upload is in progress or was
        // interrupted. The previous watermark applies until the file has its final name.
        let files = destination.list(&name::ending_at(cluster, index))?;
        let is_unfinished =
            !files.is_empty() && files.iter().all(|file| name::parse_partial(&file.name).is_some());
        if !is_unfinished {
            return Ok(index);
        }
    }
    Ok(0)
}

/// Removes the watermark files that a higher watermark has superseded, and those whose entries are
/// in the oldest retained backup, which has the index `oldest_backup`.
pub(super) fn prune(
    destination: &dyn Destination,
    cluster: &str,
    oldest_backup: u64,
) -> io::Result<()> {
    let current = read(destination, cluster)?;
    for index in list(destination, cluster)? {
        if index < current || index <= oldest_backup {
            remove(destination, cluster, index)?;
        }
    }
    Ok(())
}
