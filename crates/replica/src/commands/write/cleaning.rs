//! Adapts the rate of housekeeping (the removal of expired keys and other garbage) to the amount of
//! garbage, within a share of the event loop's time.
//!
//! The leader proposes rounds that remove expired keys, flushed databases and old idempotency keys.
//! Each round's limit is in its entry, so all members remove the same data. If a round leaves
//! garbage, a larger round follows immediately. Once the time share is used up, rounds are attached
//! to client writes, and remove more than those writes add. However, a short command such as COPY
//! can add a million elements, so if housekeeping lags for seconds, its share rises to half of the
//! time. Removing data costs less than creating it, so garbage can't accumulate.

use std::time::Duration;

use quorate_api::limits::ENTRY_BYTES_TARGET;
use quorate_consensus::Index;
use quorate_engine::EngineError;
use quorate_env::{Clock, Mono};
use quorate_keyspace::IndexingLimits;

use crate::commands::jobs::CommandJobResult;
use crate::context::disk_state::DiskState;
use crate::context::local::ReplicaContext;
use crate::context::scrub_time::is_scrub_due;
use crate::encoding::entry::CleanupLimits;

/// Housekeeping normally takes at most 1/`SHARE` of the event loop's time.
const SHARE: u32 = 4;
/// Housekeeping may take 1/`SHARE_BEHIND` of the event loop's time once it has had a backlog for
/// `BEHIND_AFTER`.
const SHARE_BEHIND: u32 = 2;
const BEHIND_AFTER: Duration = Duration::from_secs(2);
/// The period over which housekeeping's time share is averaged, which bounds one burst of cleanup
/// rounds. Clients' commands still run between the rounds.
const ROUNDS_WINDOW: Duration = Duration::from_millis(30);
/// The period over which the time share for freeing memory is averaged. It is short, because
/// freeing blocks the event loop.
const FREEING_WINDOW: Duration = Duration::from_millis(8);

/// The pause between checks for due housekeeping. Each check freezes the engine's in-memory
/// overlay, which forces later writes to copy on write.
const ASKING_EVERY: Duration = Duration::from_secs(1);

/// The longest pause of background work, however far it has exceeded its time share.
const DEBT_MAX: Duration = Duration::from_millis(200);

/// The most expired keys, and the most garbage records, that the first cleanup round removes. The
/// limits are so low that clients should not notice the round.
const EXPIRE_MAX: usize = 256;
const CLEAR_MAX: usize = 512;
/// The largest cleanup round, as a multiple of the first. With slow disks, a few rounds must be
/// enough.
const TIMES_MAX: usize = 4;
/// The target duration of a cleanup round, for which reads have to wait. The number of garbage
/// records per round grows while a round takes less than this, or while commits are so slow that
/// rounds would not use their share of the time.
const SHORT_ROUND: Duration = Duration::from_micros(400);
/// The target duration of a cleanup round with a disk engine, including the time to read the
/// records.
const SHORT_ROUND_ON_DISK: Duration = Duration::from_millis(1);
/// The most garbage in a round, as a multiple of the first round. A disk engine prefetches that
/// much.
const CLEAR_TIMES_MAX: usize = 8;
/// A cleanup round may remove one expired key for every this many bytes that clients write. Every
/// write of an expiring key is longer, so removal keeps up.
const WRITTEN_BYTES: usize = 16;
/// The largest round attached to client writes, as a multiple of the first round. It keeps up with
/// a full entry of expiring keys.
const TIMES_WRITTEN_MAX: usize = ENTRY_BYTES_TARGET / WRITTEN_BYTES / EXPIRE_MAX;
/// The largest round attached to client writes with a disk engine, as a multiple of the first
/// round. The engine limits how many keys it prefetches.
const TIMES_WRITTEN_MAX_ON_DISK: usize = 16;

/// The first cluster format in which search indexes cover the words of text fields, and older
/// indexes are upgraded to do so.
const INDEX_UPGRADE_FORMAT: u64 = 6;
/// Upgrades of search indexes pause while less than 1/`UPGRADE_RESERVE` of a memory limit or quota
/// is free, which leaves that memory to the clients.
const UPGRADE_RESERVE: u64 = 5;
/// A log entry of at least this size also updates the full-text indexes for the documents that it
/// writes, instead of leaving that work to the background.
const INDEXED_ENTRY_BYTES: usize = 4096;
/// The most indexing work, in records, in a cleanup round that is attached to client writes. A
/// round of this size must take longer than the admission window's target latency, so that the
/// window shrinks the log entries that would need more indexing.
const INDEXED_MAX: usize = 96 * 1024;
const INDEXED_MAX_ON_DISK: usize = 32 * 1024;

/// Limits background work to a share of the event loop's time.
#[derive(Debug)]
pub(crate) struct BackgroundBudget {
    window: Duration,
    /// The work may take 1/`share` of the time.
    share: u32,
    /// When the work done so far no longer exceeds the time share, so that more work may start.
    earned_at: Mono,
}

impl BackgroundBudget {
    fn new(window: Duration) -> Self {
        Self { window, share: SHARE, earned_at: Mono::default() }
    }

    /// Creates the time budget for freeing memory.
    pub(crate) fn for_freeing() -> Self {
        Self::new(FREEING_WINDOW)
    }

    /// Returns whether the time budget permits more work at `now`.
    pub(crate) fn is_left(&self, now: Mono) -> bool {
        self.earned_at <= now
    }

    /// Counts work that `took` this long and ended `now`.
    pub(crate) fn spend(&mut self, took: Duration, now: Mono) {
        let oldest = Mono(now.0.saturating_sub(self.window));
        let earned_at = self.earned_at.max(oldest) + took.saturating_mul(self.share);
        // Cap the pause, so that urgent work that exceeded the budget does not stop background work
        // for long.
        self.earned_at = earned_at.min(now + DEBT_MAX);
    }
}

/// Returns the limits of an indexing step, if a search index needs one.
pub(crate) fn indexing_step(on: &ReplicaContext, records_max: usize) -> Option<IndexingLimits> {
    if !on.keyspace().has_index_work(IndexingLimits::default()) {
        return None;
    }
    Some(indexing_limits(on, records_max)).filter(|limits| on.keyspace().has_index_work(*limits))
}

fn indexing_limits(on: &ReplicaContext, records_max: usize) -> IndexingLimits {
    let is_over_limit = on.is_over_memory() || on.is_over_quota();
    let is_full = on.limiting_disk_state() >= DiskState::LowOnSpace
        || (is_over_limit && !on.can_free_memory());
    let mut levels = std::iter::once(on.level()).chain(on.quota_level());
    // Members that run an older version could not decode the `pauses_upgrades` flag.
    let pauses_upgrades = on.keyspace().format() >= INDEX_UPGRADE_FORMAT
        && levels.any(|level| level.used > level.limit - level.limit / UPGRADE_RESERVE);
    IndexingLimits { records_max, is_full, pauses_upgrades }
}

/// Returns the limits within which a log entry of size `bytes` updates the full-text indexes for
/// its own writes, or `None` if the entry leaves that work to the background.
///
/// Indexing a text takes several times the time and memory of storing it. If the entry does that
/// work, the admission window measures the time, so a bulk load slows down instead of building a
/// backlog, and the postings count against the memory limit. A small entry does the work only if
/// background indexing `is_behind`.
#[inline]
pub(crate) fn indexing_with_writes(
    on: &ReplicaContext,
    bytes: usize,
    is_behind: bool,
) -> Option<IndexingLimits> {
    let keyspace = on.keyspace();
    let is_needed = bytes >= INDEXED_ENTRY_BYTES || (is_behind && keyspace.has_outdated_postings());
    if !is_needed || !keyspace.indexes_words() {
        return None;
    }
    let records_max = if keyspace.may_be_cold() { INDEXED_MAX_ON_DISK } else { INDEXED_MAX };
    Some(indexing_limits(on, bytes.min(records_max)))
}

/// Schedules the leader's housekeeping rounds. Only one round is in progress at a time, except for
/// rounds attached to client writes.
#[derive(Debug)]
pub(crate) struct CleanupScheduler {
    /// True if the leader should start a cleanup round in its next entry.
    pub(crate) is_due: bool,
    /// When a worker thread may next check whether a round is due. `None` during a check.
    ask_at: Option<Mono>,
    allowance: BackgroundBudget,
    /// The index of the entry that contains the current round, until that entry is applied.
    under_way: Option<Index>,
    /// When the entry with the current round was proposed.
    proposed_at: Mono,
    /// When a worker thread began to prefetch the current round's records from disk.
    fetched_since: Option<Mono>,
    /// True if the last cleanup round has left expired keys or garbage for another round.
    more: bool,
    /// Since when every cleanup round has ended with work left over.
    behind_since: Option<Mono>,
    /// The size of the next round, as a multiple of the first.
    times: usize,
    /// The garbage record limit of the next round, as a multiple of the first round's limit.
    clear_times: usize,
    /// The round size that the next entry's client writes call for, as a multiple of the first
    /// round. Used if it exceeds `times`.
    times_written: usize,
    times_written_max: usize,
    short_round: Duration,
    /// How many garbage records later rounds must remove to offset the records that clients added.
    owed: usize,
    /// The total number of records that clients had added when the last cleanup round began.
    records_put: u64,
}

impl CleanupScheduler {
    pub(crate) fn new(may_be_cold: bool) -> Self {
        let (times_written_max, short_round) = if may_be_cold {
            (TIMES_WRITTEN_MAX_ON_DISK, SHORT_ROUND_ON_DISK)
        } else {
            (TIMES_WRITTEN_MAX, SHORT_ROUND)
        };
        Self {
            is_due: false,
            ask_at: Some(Mono::default()),
            allowance: BackgroundBudget::new(ROUNDS_WINDOW),
            under_way: None,
            proposed_at: Mono::default(),
            fetched_since: None,
            owed: 0,
            records_put: 0,
            more: false,
            behind_since: None,
            times: 1,
            clear_times: 1,
            times_written: 0,
            times_written_max,
            short_round,
        }
    }

    /// Returns whether a round is in progress or has left garbage, so no check for work is needed.
    pub(crate) fn are_on(&self) -> bool {
        self.under_way.is_some() || self.more
    }

    /// True if the last cleanup round has left expired keys or garbage for another round.
    pub(crate) fn have_left_some(&self) -> bool {
        self.more
    }

    /// True when another round should start now, to continue the work of the last one.
    fn go_on(&self, clock: &dyn Clock) -> bool {
        self.more && self.under_way.is_none() && self.allowance.is_left(clock.now())
    }

    /// True if the leader's next entry should contain a cleanup round.
    pub(crate) fn is_wanted(&self, clock: &dyn Clock) -> bool {
        self.is_due || self.go_on(clock)
    }

    /// Called on each tick of the leader. Checks whether a cleanup round is due. A round is also
    /// due when a scrub (a background consistency check) needs an entry in order to start.
    pub(crate) fn on_tick(&mut self, on: &mut ReplicaContext) -> Result<(), EngineError> {
        if self.is_due || self.are_on() {
            return Ok(());
        }
        let (now_ms, now) = (on.now_ms(), on.now());
        // After a history compaction, during a shard split, and for indexing or a scrub, a round is
        // due without waiting for a worker thread's check.
        let keyspace = on.keyspace();
        let due = if keyspace.versioned().is_cleaning
            || keyspace.has_split_work()
            || indexing_step(on, CLEAR_MAX).is_some()
            || is_scrub_due(on, now_ms)
        {
            Ok(true)
        } else {
            on.keyspace().try_housekeeping_due(now_ms)
        };
        if !matches!(due, Err(EngineError::Deferred(_))) {
            self.is_due = due?;
        } else if self.ask_at.take_if(|at| *at <= now).is_some() {
            let dry_run = on.keyspace().dry_run();
            on.read_elsewhere(move || {
                let (due, fetched) = dry_run.run(|keyspace| keyspace.housekeeping_due(now_ms));
                CommandJobResult::HousekeepingDue(due, fetched)
            });
        }
        Ok(())
    }

    /// Records the result of a worker thread's check whether a round is due.
    pub(crate) fn told(&mut self, on: &ReplicaContext, is_due: bool) {
        self.ask_at = Some(if is_due { on.now() } else { on.now() + ASKING_EVERY });
        self.is_due |= is_due;
    }

    /// Returns whether a round should be attached to the next entry, whose size is `bytes`, even if
    /// another round is in progress.
    pub(crate) fn go_with(&mut self, bytes: usize) -> bool {
        self.times_written = (bytes / (WRITTEN_BYTES * EXPIRE_MAX)).min(self.times_written_max);
        self.more && self.times_written > 0
    }

    /// Starts the cleanup round for the entry at `index`, and returns its limits. `records_put` is
    /// the total number of records that clients have added.
    pub(crate) fn begin(&mut self, index: Index, now: Mono, records_put: u64) -> CleanupLimits {
        self.is_due = false;
        // If rounds overlap, only the first one is tracked to learn whether garbage remains.
        if self.under_way.is_none() {
            (self.under_way, self.proposed_at, self.fetched_since) = (Some(index), now, None);
        }
        let added =
            records_put.saturating_sub(std::mem::replace(&mut self.records_put, records_put));
        let owed = usize::try_from(added.saturating_mul(2)).unwrap_or(usize::MAX);
        self.owed = if self.more { self.owed.saturating_add(owed) } else { 0 };
        // Allow four garbage records for each expired key: writing an element takes half the bytes
        // of writing a key, and a sorted set has two records for each element.
        let written = (2 * self.times_written).min(self.times_written_max);
        let for_writes = self.owed.min(CLEAR_MAX * written.max(CLEAR_TIMES_MAX));
        let clear_max = for_writes.max(CLEAR_MAX * self.clear_times);
        self.owed = self.owed.saturating_sub(clear_max);
        let expire_max = EXPIRE_MAX * self.times.max(self.times_written);
        CleanupLimits { expire_max, clear_max, indexing: IndexingLimits::default() }
    }

    /// Returns whether the entry at `index` contains the round in progress.
    pub(crate) fn are_at(&self, index: Index) -> bool {
        self.under_way == Some(index)
    }

    /// Records that the entry at `index` starts waiting for its round's records to be read from
    /// disk. The wait counts as housekeeping time, because later entries and reads wait too.
    pub(crate) fn fetch(&mut self, index: Index, now: Mono) {
        if self.are_at(index) {
            self.fetched_since.get_or_insert(now);
        }
    }

    /// Ends the current round, which `took` this long to apply and finished at `now`. `more` is
    /// true if it has left something to remove.
    pub(crate) fn end(&mut self, took: Duration, now: Mono, more: bool) {
        let took = self.fetched_since.map_or(took, |at| now.since(at));
        self.allowance.spend(took, now);
        self.under_way = None;
        self.more = more;
        if !more {
            self.be_small();
            return;
        }
        let behind_since = *self.behind_since.get_or_insert(now);
        let is_behind = now.since(behind_since) >= BEHIND_AFTER;
        self.allowance.share = if is_behind { SHARE_BEHIND } else { SHARE };
        self.times = (self.times * 2).min(TIMES_MAX);
        let commit = now.since(self.proposed_at).saturating_sub(took);
        let grows = took < self.short_round.max(commit / (SHARE - 1));
        let clear_times = if grows { self.clear_times * 2 } else { self.clear_times / 2 };
        self.clear_times = clear_times.clamp(1, CLEAR_TIMES_MAX);
    }

    /// Resets the size of cleanup rounds and their share of the time to the initial values.
    fn be_small(&mut self) {
        (self.times, self.clear_times, self.behind_since) = (1, 1, None);
        self.allowance.share = SHARE;
    }

    /// Abandons the current round, because its entry was lost or this node is no longer the leader.
    pub(crate) fn forget(&mut self) {
        (self.under_way, self.more) = (None, false);
        self.be_small();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON_DISK: bool = true;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn cleanup_uses_a_quarter_of_the_time_and_saves_up_only_a_short_burst() {
        let mut allowance = BackgroundBudget::new(20 * MS);
        let (mut now, mut spent) = (Mono::default() + 1000 * MS, Duration::ZERO);
        let end = now + 1000 * MS;
        while now < end {
            if allowance.is_left(now) {
                now = now + MS;
                spent += MS;
                allowance.spend(MS, now);
            } else {
                now = now + MS / 10;
            }
        }
        assert!((250 * MS..260 * MS).contains(&spent), "{spent:?}");
        let mut at_once = 0;
        now = now + 1000 * MS;
        while allowance.is_left(now) {
            allowance.spend(MS, now);
            at_once += 1;
        }
        assert_eq!(at_once, 6, "the share of 20 ms, and what was begun within");
    }

    #[test]
    fn cleanup_rounds_repeat_and_grow_while_garbage_remains() {
        struct FixedClock(Mono);
        impl Clock for FixedClock {
            fn now(&self) -> Mono {
                self.0
            }
            fn wall_ms(&self) -> u64 {
                0
            }
            fn sleep_until(&self, _: Mono) -> quorate_env::clock::Sleep {
                Box::pin(std::future::pending())
            }
        }
        let clock = FixedClock(Mono::default() + 1000 * MS);
        let mut rounds = CleanupScheduler::new(ON_DISK);
        assert!(!rounds.are_on() && !rounds.go_on(&clock));
        let mut sizes = Vec::new();
        for index in 1..=5 {
            sizes.push(rounds.begin(Index(index), Mono::default(), 0).expire_max / EXPIRE_MAX);
            assert!(rounds.are_on() && !rounds.go_on(&clock), "one at a time");
            assert!(rounds.are_at(Index(index)) && !rounds.are_at(Index(index + 1)));
            rounds.end(MS, clock.0, index < 5);
            assert_eq!(rounds.go_on(&clock), index < 5);
        }
        assert_eq!(sizes, [1, 2, 4, 4, 4]);
        rounds.begin(Index(6), Mono::default(), 0);
        rounds.end(100 * MS, clock.0, true);
        assert!(rounds.are_on() && !rounds.go_on(&clock), "it has taken its share of the time");
        rounds.forget();
        assert!(!rounds.are_on());
        assert_eq!(rounds.begin(Index(7), Mono::default(), 0).clear_max, CLEAR_MAX);
    }

    /// Returns the time that rounds use within `seconds`, if each takes `round` and leaves garbage.
    fn spent(
        rounds: &mut CleanupScheduler,
        now: &mut Mono,
        seconds: u32,
        round: Duration,
    ) -> Duration {
        let (end, mut spent) = (*now + 1000 * MS * seconds, Duration::ZERO);
        while *now < end {
            if rounds.allowance.is_left(*now) {
                rounds.begin(Index(1), Mono::default(), 0);
                *now = *now + round;
                spent += round;
                rounds.end(round, *now, true);
            } else {
                *now = *now + MS / 10;
            }
        }
        spent
    }

    #[test]
    fn cleanup_that_is_behind_for_seconds_gets_half_of_the_time_until_it_catches_up() {
        let (mut rounds, mut now) = (CleanupScheduler::new(!ON_DISK), Mono::default() + 1000 * MS);
        let first = spent(&mut rounds, &mut now, 1, 2 * MS);
        assert!((240 * MS..300 * MS).contains(&first), "{first:?}");
        spent(&mut rounds, &mut now, 2, 2 * MS);
        let behind = spent(&mut rounds, &mut now, 1, 2 * MS);
        assert!((480 * MS..550 * MS).contains(&behind), "{behind:?}");
        rounds.begin(Index(1), Mono::default(), 0);
        rounds.end(MS, now, false);
        let again = spent(&mut rounds, &mut now, 1, 2 * MS);
        assert!(again < 300 * MS, "{again:?}");
    }

    #[test]
    fn cleanup_rounds_grow_while_they_are_short_compared_with_the_commit_latency() {
        let mut rounds = CleanupScheduler::new(!ON_DISK);
        let mut times = |(took, commit)| {
            let round = rounds.begin(Index(1), Mono::default(), 0);
            rounds.end(took, Mono::default() + commit + took, true);
            round.clear_max / CLEAR_MAX
        };
        assert_eq!([(MS / 3, MS / 2); 6].map(&mut times), [1, 2, 4, 8, 8, 8]);
        assert_eq!([(MS / 2, MS); 5].map(&mut times), [8, 4, 2, 1, 1]);
        assert_eq!([(3 * MS, 20 * MS); 5].map(&mut times), [1, 2, 4, 8, 8]);
    }

    #[test]
    fn fetching_records_from_disk_counts_against_the_time_budget_of_cleanup() {
        let (mut rounds, now) = (CleanupScheduler::new(ON_DISK), Mono::default() + 1000 * MS);
        rounds.begin(Index(1), now, 0);
        rounds.fetch(Index(1), now + MS);
        rounds.end(MS / 2, now + 20 * MS, true);
        assert!(!rounds.allowance.is_left(now + 40 * MS));
        assert_eq!(rounds.begin(Index(2), now, 0).clear_max, CLEAR_MAX);
    }

    #[test]
    fn a_cleanup_round_removes_twice_as_many_records_as_concurrent_writes_add() {
        let (mut rounds, now) = (CleanupScheduler::new(ON_DISK), Mono::default());
        rounds.begin(Index(0), now, 1_000_000);
        rounds.end(10 * MS, now, true);
        let removed = [0, 1024, 2048, 5048, 5048].map(|added| {
            assert!(rounds.go_with(64 * 1024));
            rounds.begin(Index(1), now, 1_000_000 + added).clear_max
        });
        assert_eq!(removed, [CLEAR_MAX, 2048, 2048, 6000, CLEAR_MAX]);
        // A small write has added many records, which several rounds of limited size then offset.
        assert!(!rounds.go_with(30));
        let removed = [(); 4].map(|()| rounds.begin(Index(1), now, 1_010_048).clear_max);
        assert_eq!(removed, [4096, 4096, 1808, CLEAR_MAX]);
    }

    #[test]
    fn the_backlog_of_expired_keys_stays_bounded_under_heavy_writes() {
        const SET_BYTES: usize = 24;
        let (mut rounds, mut now) = (CleanupScheduler::new(!ON_DISK), Mono::default() + 1000 * MS);
        let (mut waiting, mut most) = (0_usize, 0);
        rounds.begin(Index(0), Mono::default(), 0);
        rounds.end(1000 * MS, now, true);
        for index in 1..=1000 {
            // Entries are full, and each is applied after two more have been proposed. All keys
            // that they write expire.
            let bytes = ENTRY_BYTES_TARGET;
            waiting += bytes / SET_BYTES;
            if rounds.go_with(bytes) {
                waiting = waiting
                    .saturating_sub(rounds.begin(Index(index), Mono::default(), 0).expire_max);
            }
            now = now + MS;
            if let Some(applied) = (index % 3 == 0).then_some(rounds.under_way).flatten() {
                assert!(rounds.are_at(applied));
                rounds.end(100 * MS, now, true);
            }
            most = most.max(waiting);
        }
        assert!(most <= 2 * ENTRY_BYTES_TARGET / SET_BYTES, "{most}");
    }
}
