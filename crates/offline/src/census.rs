//! Counts the keys in a backup without reading the whole file.

use std::collections::BTreeMap;
use std::io::Read;

use quorate_api::namespace::NamespaceId;
use quorate_keyspace::snapshot::{Census, KeyCounts};
use quorate_node::backup::{BackupError, Contents, Unpacker};

/// The record of the databases ends within this many bytes of a group's snapshot stream.
const COUNTED_BYTES_MIN: usize = 4096;
/// How much of the root group's compressed data [`census`] reads to reach the first shard.
const ROOT_BYTES_MAX: u64 = 64 << 20;

/// Returns the numbers of keys in a backup. Reads at most [`crate::backup::START_BYTES`].
///
/// # Errors
/// [`BackupError`].
pub fn key_counts(input: &mut dyn Read) -> Result<KeyCounts, BackupError> {
    let mut unpacker = Unpacker::new(input)?;
    match totals_of_shards(unpacker.contents()) {
        Some(counts) => Ok(counts),
        None => Ok(census_of_group(&mut unpacker)?.counts),
    }
}

/// Like [`key_counts`], but also identifies the databases.
///
/// In a sharded backup, shard 1 represents the default namespace: it stores databases 1 to 15, and
/// takes part in every flush of database 0. Shard 1 follows the root group in the file, so the
/// databases remain unknown if the root group is larger than 64 MiB. Every other namespace counts
/// as one additional database, whose flushes are unknown.
///
/// # Errors
/// [`BackupError`].
pub fn census(input: &mut dyn Read) -> Result<Census, BackupError> {
    let mut unpacker = Unpacker::new(input)?;
    let Some(counts) = totals_of_shards(unpacker.contents()) else {
        return census_of_group(&mut unpacker);
    };
    while unpacker.block()?.is_some() {
        if unpacker.file_bytes() > ROOT_BYTES_MAX {
            return Ok(Census { counts, databases: Vec::new() });
        }
    }
    unpacker.next_shard()?;
    let mut databases = census_of_group(&mut unpacker)?.databases;
    let Contents { shards, map, .. } = unpacker.contents();
    let mut namespaces = BTreeMap::<u32, u64>::new();
    for (part, owner) in shards.iter().zip(map.owners()).skip(1) {
        let keys = match databases.first_mut() {
            Some((_, keys)) if owner.namespace == NamespaceId::DEFAULT => keys,
            // Physical IDs count up from 0, so the highest IDs are unused.
            _ => namespaces.entry(u32::MAX - u32::from(owner.namespace.number())).or_default(),
        };
        *keys = keys.saturating_add(part.keys);
    }
    databases.extend(namespaces);
    Ok(Census { counts, databases })
}

/// Sums the key counts in the header of a sharded backup. Returns `None` for an unsharded backup.
fn totals_of_shards(Contents { shards, versioned_keys, .. }: &Contents) -> Option<KeyCounts> {
    let keys = shards.iter().map(|part| part.keys).reduce(u64::saturating_add)?;
    Some(KeyCounts { keys, versioned_keys: Some(*versioned_keys) })
}

fn census_of_group(unpacker: &mut Unpacker<'_>) -> Result<Census, BackupError> {
    let mut start = Vec::new();
    // The first block has only the head of the stream. The second is full, or the last one.
    while start.len() < COUNTED_BYTES_MIN
        && let Some(raw) = unpacker.block()?
    {
        start.extend(raw);
    }
    Census::of(&start).map_err(|error| BackupError::Damage(error.to_string()))
}
