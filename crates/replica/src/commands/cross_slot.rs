//! Counts, in an unsharded cluster, the cross-slot requests that a sharded cluster would reject, so
//! that the first split can warn about them (`docs/operate/scale.md`).
//!
//! Computing a key's slot costs as much as a short command. So commands that have often been found
//! to cross slots and scripts that have often run are only sampled, and each sample also counts for
//! the skipped requests.

mod history;

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::{Args, CommandId, Spec};
use quorate_script::sha1_hex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::history::example;
pub use self::history::{CrossSlotCommand, CrossSlotHistory};
use crate::commands::scripts::code::LuaCodeRef;

/// The first `ALL_JUDGED` requests of each command or script are all checked, and after that only
/// one in `JUDGED_EVERY`. That interval is prime so that it does not align with a client's request
/// pattern.
const ALL_JUDGED: u32 = 256;
const JUDGED_EVERY: u32 = 31;
/// A script run that crosses slots counts as this many runs towards `ALL_JUDGED`, so sampling
/// starts sooner. Further checks would only refine the count, and a job queue's scripts cross slots
/// on every run.
const CROSSING_WEIGHT: u32 = 16;
/// The number of counters for commands (indexed by ID), and also for scripts (indexed by hash).
const KINDS: usize = 1024;
/// A script is hashed by its length and this many trailing bytes, because many scripts begin alike.
const HASHED_BYTES: usize = 256;

/// A replica's statistics on cross-slot requests. Worker threads share them through clones.
#[derive(Clone, Debug)]
pub(crate) struct CrossSlotStats(Arc<CrossSlotCounters>);

#[derive(Debug)]
struct CrossSlotCounters {
    seen: [AtomicU32; 2 * KINDS],
    /// The estimated number of cross-slot requests since this node started.
    count: AtomicU64,
    history: Mutex<CrossSlotHistory>,
}

impl Default for CrossSlotStats {
    fn default() -> Self {
        let seen = [const { AtomicU32::new(0) }; 2 * KINDS];
        Self(Arc::new(CrossSlotCounters {
            seen,
            count: AtomicU64::new(0),
            history: Mutex::default(),
        }))
    }
}

impl CrossSlotStats {
    pub(crate) fn history(&self) -> MutexGuard<'_, CrossSlotHistory> {
        self.0.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add_to_count(&self, count: u64) {
        self.0.count.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.count.load(Ordering::Relaxed)
    }

    fn seen(&self, kind: usize) -> u32 {
        self.0.seen.get(kind).map_or(0, |seen| seen.load(Ordering::Relaxed))
    }

    /// Counts a request in the counter `kind`. Returns `None` if sampling skips the request, and
    /// otherwise the number of requests that the request represents.
    fn sample(&self, kind: usize) -> Option<u64> {
        let seen = self.0.seen.get(kind)?.fetch_add(1, Ordering::Relaxed);
        if seen < ALL_JUDGED {
            return Some(1);
        }
        seen.is_multiple_of(JUDGED_EVERY).then_some(JUDGED_EVERY.into())
    }

    /// As [`CrossSlotStats::sample`], for a run of the script or function `name`.
    #[inline]
    pub(crate) fn sample_script(&self, name: &[u8]) -> Option<u64> {
        self.sample(kind_of_script(name))
    }

    /// Records that a run of the script or function `name` has crossed slots. The script then
    /// switches sooner from a check on every run to sampled checks.
    pub(crate) fn on_script_crossed(&self, name: &[u8]) {
        let kind = kind_of_script(name);
        if let Some(seen) = self.0.seen.get(kind).filter(|_| self.seen(kind) < ALL_JUDGED) {
            seen.fetch_add(CROSSING_WEIGHT - 1, Ordering::Relaxed);
        }
    }

    /// Counts a request for command `id` if `is_refused` says that it crosses slots. Sampling
    /// starts only after many such requests, so a rare cross-slot transaction is found among valid
    /// ones. Returns true if the caller must record the request in the history.
    pub(crate) fn judge(&self, id: CommandId, is_refused: impl FnOnce() -> bool) -> bool {
        let kind = id as usize % KINDS;
        let count = if self.seen(kind) < ALL_JUDGED {
            is_refused().then(|| self.sample(kind)).flatten()
        } else {
            self.sample(kind).filter(|_| is_refused())
        };
        let Some(count) = count else { return false };
        self.add_to_count(count);
        true
    }
}

/// Returns the index of the counter for the script or function `name`.
fn kind_of_script(name: &[u8]) -> usize {
    let end = name.get(name.len().saturating_sub(HASHED_BYTES)..).unwrap_or_default();
    let hash = xxh3_64_with_seed(end, name.len() as u64) % KINDS as u64;
    KINDS + usize::try_from(hash).unwrap_or(0)
}

pub(crate) fn keys_of<'a>(spec: &'a Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    spec.key_positions(args).map(move |at| args.at(at))
}

/// The name of a script (its SHA-1) or function, for display to operators.
pub(crate) fn name_of_script(spec: &Spec, args: Args<'_>) -> String {
    match LuaCodeRef::of(spec, args) {
        Some(LuaCodeRef::Text(body)) => format!("script {}", sha1_hex(body).escape_ascii()),
        Some(LuaCodeRef::Sha(sha)) => format!("script {}", sha.escape_ascii()).to_lowercase(),
        _ => format!("function {}", args.at(1).escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use quorate_api::scope::CrossSlotReport;

    use super::*;

    #[test]
    fn frequent_commands_are_sampled_but_a_rare_cross_slot_request_is_still_detected() {
        let (found, judged) = (CrossSlotStats::default(), Cell::new(0));
        for _ in 0..100_000 {
            found.judge(CommandId::Mset, || judged.replace(judged.get() + 1) < u32::MAX);
            assert!(!found.judge(CrossSlotReport::TRANSACTION, || false));
        }
        assert!(judged.get() < 4000 && found.count().abs_diff(100_000) < 100);
        assert!(found.judge(CrossSlotReport::TRANSACTION, || true));

        let sampled = (0..100_000).filter_map(|_| found.sample_script(b"frequent")).count();
        assert!(sampled < 4000 && found.sample_script(b"rare") == Some(1));
    }

    #[test]
    fn a_known_cross_slot_script_is_rarely_rechecked_but_its_runs_are_still_counted() {
        let stats = CrossSlotStats::default();
        let (mut checks, mut count) = (0, 0u64);
        for _ in 0..ALL_JUDGED {
            if let Some(runs) = stats.sample_script(b"queue") {
                stats.on_script_crossed(b"queue");
                checks += 1;
                count += runs;
            }
        }
        assert!(checks < 30, "{checks} checks");
        assert!(count.abs_diff(ALL_JUDGED.into()) <= JUDGED_EVERY.into(), "{count} runs");
    }
}
