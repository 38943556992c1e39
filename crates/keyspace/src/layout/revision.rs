//! Computes revisions, which order all writes. A revision combines the index of a log entry and the
//! position of a command within that entry into one number.
//!
//! Revisions are shared by all keys rather than counted per key. A key that is deleted and
//! recreated therefore never reuses a revision, and neither an ETag nor WATCH can mistake the new
//! key for the old one.

use quorate_api::limits::ENTRY_COMMANDS_MAX;

/// The number of low bits of a revision that hold the command's position in its entry.
const POSITION_BITS: u32 = 20;
/// The highest position within an entry.
const POSITION_MAX: u64 = (1 << POSITION_BITS) - 1;

const _: () = assert!(ENTRY_COMMANDS_MAX == 1 << POSITION_BITS);

/// The entry that is being applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryContext {
    /// The entry's log index.
    pub index: u64,
    /// The timestamp that the leader has assigned to the entry, in Unix milliseconds.
    pub timestamp_ms: u64,
    /// The random seed. Commands that need random numbers compute them from it.
    pub seed: u64,
}

/// The revision of the command at `position` of the entry `index`.
///
/// # Panics
/// The position is too large. The node never accepts such an entry.
pub(crate) fn revision(index: u64, position: u64) -> u64 {
    assert!(position <= POSITION_MAX, "an entry has at most {ENTRY_COMMANDS_MAX} commands");
    assert!(index < 1 << (63 - POSITION_BITS), "an index fits beside the position");
    (index << POSITION_BITS) | position
}

/// The revision of the whole state after the entry `index`: at least as high as all revisions in
/// it.
pub(crate) fn revision_after(index: u64) -> u64 {
    revision(index, POSITION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_order_by_index_and_then_by_position() {
        assert_eq!(revision(1, 0), 1 << 20);
        assert!(revision(1, 5) < revision(1, 6));
        assert!(revision(1, 5) < revision_after(1));
        assert!(revision_after(1) < revision(2, 0));
    }

    #[test]
    #[should_panic(expected = "an entry has at most")]
    fn a_revision_for_a_command_position_beyond_the_limit_per_log_entry_panics() {
        revision(1, 1 << 20);
    }
}
