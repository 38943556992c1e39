//! Estimates how much of the LSM tree's disk space holds obsolete data, and decides when a full
//! compaction is worthwhile.
//!
//! A deleted or overwritten record stays in its table until that table is merged with the newer
//! one. A value in a separate value file stays longer: the first merge only counts it as garbage,
//! and the next merge removes the file, or rewrites it if at least a quarter is unused. With large
//! values, the tables are tiny and rarely trigger a merge. So each flush looks up a sample of the
//! records that it replaces to estimate the garbage. When the garbage is large relative to the live
//! data, all tables are merged, because the reclaimed space then justifies the cost.

use std::collections::BTreeMap;

use lsm_tree::{AbstractTree as _, AnyTree};

use super::internals;

/// How busy the engine is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LoadLevel {
    /// Writes trigger one flush after another.
    #[default]
    Busy,
    /// The engine is idle, so a merge is worthwhile even for a small gain.
    Rest,
}

/// Merging all tables must free at least the live bytes divided by these numbers: half of the live
/// bytes while the engine is busy, and a quarter while it is idle.
const BUSY_PART: u64 = 2;
const REST_PART: u64 = 4;
/// The minimum garbage that justifies a merge while busy. The first limit is for trees that consist
/// mostly of separated values. The second is for records in tables, which are merged automatically
/// once there are enough runs.
const BUSY_BYTES: u64 = 32 * 1024 * 1024;
const BUSY_RECORD_BYTES: u64 = 256 * 1024 * 1024;
/// The minimum garbage that justifies a merge while idle, for trees with and without mostly
/// separated values. It is counted in flush sizes, because a slow writer is idle between any two
/// flushes.
const REST_FLUSHES: u64 = 1;
const REST_RECORD_FLUSHES: u64 = 4;
/// Merging all tables is cheap when they are smaller than the separated values divided by this.
const CHEAP_PART: u64 = 8;
/// The tree rewrites a value file when its unused bytes reach its size divided by this.
const STALE_PART: u64 = 4;

/// An estimate of the disk space that compaction can reclaim.
#[derive(Clone, Debug, Default)]
pub(super) struct GarbageEstimate {
    /// An estimate of the bytes that flushes have replaced or deleted since all tables were merged.
    pub(super) suspected: u64,
    /// Value files with enough unused bytes to be removed or rewritten, each with its unused bytes,
    /// as of the last merge.
    known: BTreeMap<u64, u64>,
    /// The part of `known` that the last merge of all tables did not free, for whatever reason. It
    /// does not justify another merge.
    stuck: u64,
    /// Bytes that must be rewritten to remove the files in `known`.
    left_in_known: u64,
}

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default)]
struct TreeSize {
    bytes: u64,
    tables: u64,
}

impl TreeSize {
    fn of(tree: &AnyTree) -> Self {
        Self { bytes: tree.disk_space(), tables: internals::table_bytes(tree) }
    }

    fn merges_cheaply(self) -> bool {
        self.tables < self.bytes.saturating_sub(self.tables) / CHEAP_PART
    }
}

impl GarbageEstimate {
    /// Estimates the garbage in a tree that was just opened, whose flush history is unknown. Each
    /// unmerged record may have replaced another record. If merging is expensive, only tombstones
    /// are counted.
    pub(super) fn at_open(tree: &AnyTree) -> Self {
        let (weight, records) = (TreeSize::of(tree), internals::records(tree));
        let above =
            if weight.merges_cheaply() { records.unmerged } else { records.unmerged_tombstones };
        let part = u128::from(weight.bytes) * u128::from(above) / u128::from(records.all.max(1));
        let mut waste =
            Self { suspected: u64::try_from(part).unwrap_or(u64::MAX), ..Self::default() };
        waste.look(tree);
        waste
    }

    /// Updates the statistics with the unused values that the tree's merges have found.
    pub(super) fn look(&mut self, tree: &AnyTree) {
        (self.known, self.left_in_known) = (BTreeMap::new(), 0);
        for (file, gone) in internals::stale_files(tree) {
            let all = std::fs::metadata(file.path()).map_or(u64::MAX, |file| file.len());
            if gone >= all / STALE_PART {
                self.known.insert(file.id(), gone);
                self.left_in_known += all.saturating_sub(gone);
            }
        }
    }

    fn known(&self) -> u64 {
        self.known.values().sum()
    }

    /// True when another merge of all tables would free more.
    pub(super) fn has_more(&self) -> bool {
        self.known() > self.stuck
    }

    /// Updates the statistics after a merge of all tables. `before` has the statistics from its
    /// start.
    pub(super) fn merged(&mut self, tree: &AnyTree, before: &Self) {
        self.suspected = self.suspected.saturating_sub(before.suspected);
        self.look(tree);
        let stuck = self.known.iter().filter(|(file, _)| before.known.contains_key(file));
        self.stuck = stuck.map(|(_, bytes)| bytes).sum();
    }

    /// Returns the maximum bytes that a merge of all tables writes before it frees any space.
    pub(super) fn merge_bytes(&self, tree: &AnyTree) -> u64 {
        TreeSize::of(tree).tables.saturating_add(self.left_in_known)
    }

    /// True when all tables should be merged. `more` are the bytes that the next flush would
    /// replace, and `flush_bytes` is the size of a flush.
    pub(super) fn is_worth_a_merge(
        &self,
        tree: &AnyTree,
        (pace, flush_bytes): (LoadLevel, u64),
        more: u64,
    ) -> bool {
        let weight = TreeSize::of(tree);
        let wasted = (self.suspected + self.known() + more).min(weight.bytes);
        let gain = wasted.saturating_sub(self.stuck);
        let rest = weight.bytes - wasted;
        let (part, least) = match (pace, weight.merges_cheaply()) {
            (LoadLevel::Busy, true) => (BUSY_PART, BUSY_BYTES),
            (LoadLevel::Busy, false) => (BUSY_PART, BUSY_RECORD_BYTES),
            (LoadLevel::Rest, true) => (REST_PART, REST_FLUSHES * flush_bytes),
            (LoadLevel::Rest, false) => (REST_PART, REST_RECORD_FLUSHES * flush_bytes),
        };
        gain >= least && gain >= rest / part
    }
}
