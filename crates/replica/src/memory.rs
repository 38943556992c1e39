//! How much memory the data takes, and how much is free beside it.

use quorate_keyspace::Keyspace;

use crate::settings::Settings;

/// A result may always take this fraction of the limit of memory.
const SPARE_SHARE: u64 = 8;
/// What the disk engine needs and does not report: for flushes and compactions, and for caches that
/// are still to fill.
const UNCOUNTED_BYTES_ON_DISK: u64 = 128 * 1024 * 1024;

/// The system's own records take at least this, and no flush frees them.
const SYSTEM_BYTES_MIN: u64 = 256;

/// Estimates the share of `bytes` that flushed databases take, assuming keys of average size.
fn part_of_flushed(bytes: u64, keyspace: &Keyspace) -> u64 {
    let flushed = keyspace.flushed_keys();
    if flushed == 0 {
        return 0;
    }
    let all = flushed + keyspace.databases().iter().map(|row| row.keys).sum::<u64>();
    let bytes = bytes.saturating_sub(SYSTEM_BYTES_MIN);
    let part = u128::from(bytes) * u128::from(flushed) / u128::from(all);
    u64::try_from(part).unwrap_or(bytes)
}

/// What the data takes of the memory limit, and what of it is about to be freed.
fn held_and_waiting(keyspace: &Keyspace, settings: &Settings) -> (u64, u64) {
    let stats = keyspace.engine().stats();
    // A member that keeps everything in memory must be able to apply what one on disk admits.
    let (held, freed) = if settings.is_on_disk() {
        (stats.payload_bytes, 0)
    } else {
        (stats.memory_bytes, stats.waiting_bytes)
    };
    (held, freed + part_of_flushed(held - freed, keyspace))
}

/// Bytes that are about to be freed. They do not count against the limit.
pub(crate) fn waiting_bytes(keyspace: &Keyspace, settings: &Settings) -> u64 {
    held_and_waiting(keyspace, settings).1
}

/// What counts against the memory limit.
pub(crate) fn used_bytes(keyspace: &Keyspace, settings: &Settings) -> u64 {
    let (held, waiting) = held_and_waiting(keyspace, settings);
    held.saturating_sub(waiting)
}

/// How much memory is left below this node's own limit, with either engine. The limit leaves free
/// memory above it, so a little is always there.
pub(crate) fn spare_bytes(keyspace: &Keyspace, settings: &Settings) -> u64 {
    let limit = settings.max_memory_bytes;
    let spare = if settings.is_on_disk() {
        let stats = keyspace.engine().stats();
        let used = stats.memory_bytes.saturating_sub(stats.waiting_bytes);
        // Its caches leave gaps all over the heap, into which a large result does not fit.
        limit.saturating_sub(used + UNCOUNTED_BYTES_ON_DISK) / 2
    } else {
        limit.saturating_sub(used_bytes(keyspace, settings))
    };
    spare.max(limit / SPARE_SHARE)
}
