//! Describes how cold each replica's evictable data is, and determines which data on a node is cold
//! enough to be evicted (`docs/design/memory.md`).
//!
//! The comparison is approximate. About a tenth of a cache can stay occupied by colder keys of
//! smaller shards. A replica that was just moved or split off has a new usage table, and looks
//! warmer than it is.

use quorate_keyspace::COLDNESS_CLASSES;

/// In addition to the bytes that must be freed, the evictable bytes divided by this count as cold.
/// The margin absorbs sampling errors.
const MARGIN_DIVISOR: u64 = 16;
/// A histogram is outdated once the bytes added and removed since the sample exceed the replica's
/// data size divided by this.
const OUTDATED_DIVISOR: u64 = 32;

/// An estimate of one replica's evictable bytes in each coldness class.
#[derive(Clone, Debug)]
pub(crate) struct EvictionHistogram {
    /// The bytes in each class, starting with the warmest. The sum is at most `size_bytes`.
    classes: Vec<u64>,
    /// The size of the replica's data, including the keys that cannot be evicted.
    size_bytes: u64,
    /// The sum of all size changes since the sample.
    changed_bytes: u64,
}

impl EvictionHistogram {
    pub(super) fn new(mut classes: Vec<u64>, size_bytes: u64) -> Self {
        // A single large key in the sample can make the estimate larger than all data.
        let estimate = classes.iter().copied().fold(0, u64::saturating_add);
        if estimate > size_bytes {
            for bytes in &mut classes {
                *bytes = scaled(*bytes, (size_bytes, estimate));
            }
        }
        Self { classes, size_bytes, changed_bytes: 0 }
    }

    /// Updates the estimate between samples. Assumes that removed data was the coldest, and that
    /// added data is the warmest and has the same evictable fraction as the existing data.
    pub(super) fn resize(&mut self, size_bytes: u64) {
        let change = size_bytes.abs_diff(self.size_bytes);
        let evictable = self.bytes_from(0);
        if size_bytes < self.size_bytes {
            self.retain_warmest(evictable.saturating_sub(change));
        } else if let Some(warmest) = self.classes.first_mut() {
            *warmest += scaled(change, (evictable, self.size_bytes));
        }
        self.size_bytes = size_bytes;
        self.changed_bytes = self.changed_bytes.saturating_add(change);
    }

    /// Returns a copy in which at least `kept_bytes` are not evictable.
    pub(super) fn keeping(&self, kept_bytes: u64) -> Self {
        let mut copy = self.clone();
        copy.retain_warmest(self.size_bytes.saturating_sub(kept_bytes));
        copy
    }

    fn retain_warmest(&mut self, mut left: u64) {
        for bytes in &mut self.classes {
            *bytes = left.min(*bytes);
            left -= *bytes;
        }
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.changed_bytes > self.size_bytes / OUTDATED_DIVISOR
    }

    /// Returns the evictable bytes in `class` and in all colder classes.
    pub(super) fn bytes_from(&self, class: usize) -> u64 {
        self.classes.iter().skip(class).sum()
    }

    /// Returns the bytes that are warmer than `class` or cannot be evicted.
    pub(super) fn protected_bytes(&self, class: usize) -> u64 {
        self.size_bytes.saturating_sub(self.bytes_from(class))
    }
}

/// Returns the warmest class that counts as cold on a node that must free `excess_bytes`. Returns
/// `None` if the histograms show too little evictable data. No estimate may protect data then,
/// because a wrong estimate would stop eviction.
pub(super) fn first_cold_class(
    profiles: &[&EvictionHistogram],
    excess_bytes: u64,
) -> Option<usize> {
    let evictable: u64 = profiles.iter().map(|profile| profile.bytes_from(0)).sum();
    if evictable <= excess_bytes {
        return None;
    }
    let wanted = excess_bytes + evictable / MARGIN_DIVISOR;
    let mut found = 0;
    for class in (1..COLDNESS_CLASSES).rev() {
        found += profiles.iter().filter_map(|profile| profile.classes.get(class)).sum::<u64>();
        if found > wanted {
            // Include the next warmer class, because keys in adjacent classes may be almost equally
            // cold.
            return Some(class - 1);
        }
    }
    Some(0)
}

fn scaled(bytes: u64, (numerator, denominator): (u64, u64)) -> u64 {
    let scaled = u128::from(bytes) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(scaled).unwrap_or(bytes)
}
