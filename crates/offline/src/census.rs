//! Counts the keys in a backup without reading the whole file.

use std::io::Read;

use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_keyspace::snapshot::{CountsReader, DatabaseCounts, KeyCounts};
use quorate_node::backup::{BackupError, BlockReader, TableOfContents};

/// The record with the key counts of all databases ends at most this many bytes after the start of
/// a group's snapshot stream.
const COUNTED_BYTES_MIN: u64 = 4096;
/// How much of the file [`census`] reads to find the counts that are not in the header.
const READ_BYTES_MAX: u64 = 64 << 20;

/// The key counts of a backup, in enough detail to reveal a loss in any database or namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupCounts {
    /// The number of versioned keys, if it is known.
    pub versioned_keys: Option<u64>,
    /// The namespaces at the time of the backup.
    pub namespaces: Namespaces,
    /// Each shard, starting with shard 1. An unsharded cluster counts as one shard, because its
    /// first split moves all keys to shard 1.
    pub shards: Vec<ShardCounts>,
}

/// The key counts of one shard in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardCounts {
    /// The namespace that the shard belongs to.
    pub namespace: NamespaceId,
    /// The number of keys in all databases, including cache keys.
    pub keys: u64,
    /// Each logical database, starting with database 0. Empty if the databases are unknown.
    pub databases: Vec<DatabaseCounts>,
}

impl BackupCounts {
    /// Returns the total key counts, excluding the keys that are known to be configured as cache
    /// data.
    pub fn counts_without_caches(&self) -> KeyCounts {
        let mut keys = 0_u64;
        for shard in &self.shards {
            let counted = shard.databases.iter().map(|it| it.keys).reduce(u64::saturating_add);
            keys = keys.saturating_add(counted.unwrap_or(shard.keys));
        }
        KeyCounts { keys, versioned_keys: self.versioned_keys }
    }
}

/// Returns the numbers of keys in a backup. Reads at most [`crate::backup::START_BYTES`].
///
/// # Errors
/// [`BackupError`].
pub fn key_counts(input: &mut dyn Read) -> Result<KeyCounts, BackupError> {
    let mut block_reader = BlockReader::new(input)?;
    let TableOfContents { shards, versioned_keys, .. } = block_reader.contents();
    match shards.iter().map(|part| part.keys).reduce(u64::saturating_add) {
        Some(keys) => Ok(KeyCounts { keys, versioned_keys: Some(*versioned_keys) }),
        None => Ok(read_part(&mut block_reader, 0)?.census().counts),
    }
}

/// Counts the keys of each database and namespace in a backup.
///
/// A scheduled backup of a sharded cluster has these counts in its header. In a backup from before
/// cluster format 6, the counts are at the start of each shard's part, so the databases remain
/// unknown for the shards that start after the first 64 MiB.
///
/// # Errors
/// [`BackupError`].
pub fn census(input: &mut dyn Read) -> Result<BackupCounts, BackupError> {
    let mut block_reader = BlockReader::new(input)?;
    let TableOfContents { shards: parts, versioned_keys, map, census, .. } =
        block_reader.contents().clone();
    if parts.is_empty() {
        let group = read_part(&mut block_reader, READ_BYTES_MAX)?.census();
        let KeyCounts { keys, versioned_keys } = group.counts;
        let shard =
            ShardCounts { namespace: NamespaceId::DEFAULT, keys, databases: group.databases };
        return Ok(BackupCounts {
            versioned_keys,
            namespaces: Namespaces::whole(),
            shards: vec![shard],
        });
    }
    let census = if census.is_empty() { read_shards(&mut block_reader)? } else { census };
    let mut census = census.into_iter();
    let mut shards = Vec::new();
    for (part, owner) in parts.iter().zip(map.owners()) {
        let databases = census.next().unwrap_or_default();
        shards.push(ShardCounts { namespace: owner.namespace, keys: part.keys, databases });
    }
    let namespaces = Namespaces::clone(map.namespaces());
    Ok(BackupCounts { versioned_keys: Some(versioned_keys), namespaces, shards })
}

/// Reads the databases of the shards whose parts start within [`READ_BYTES_MAX`].
fn read_shards(
    block_reader: &mut BlockReader<'_>,
) -> Result<Vec<Vec<DatabaseCounts>>, BackupError> {
    let mut shards = Vec::new();
    while shards.len() < block_reader.contents().shards.len() {
        while block_reader.block()?.is_some() {
            if block_reader.file_bytes() > READ_BYTES_MAX {
                return Ok(shards);
            }
        }
        block_reader.next_shard()?;
        shards.push(read_part(block_reader, READ_BYTES_MAX)?.census().databases);
    }
    Ok(shards)
}

/// Reads the key counts from the current part of the backup. Reads at least up to the record with
/// the counts of all databases, and then until the counts are complete or `file_bytes_max` bytes of
/// the file have been read.
fn read_part(
    block_reader: &mut BlockReader<'_>,
    file_bytes_max: u64,
) -> Result<CountsReader, BackupError> {
    let mut reader = CountsReader::default();
    // The first block contains only the stream's header. The second is either full or the last.
    let counted_at = block_reader.raw_bytes() + COUNTED_BYTES_MIN;
    while !reader.is_complete()
        && (block_reader.raw_bytes() < counted_at || block_reader.file_bytes() < file_bytes_max)
        && let Some(raw) = block_reader.block()?
    {
        reader.feed(&raw).map_err(|error| BackupError::Damage(error.to_string()))?;
    }
    Ok(reader)
}
