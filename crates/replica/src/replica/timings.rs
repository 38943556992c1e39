//! Holds the latency measurements for the stages of a write.

use quorate_api::Histogram;

/// Each histogram gets one duration per entry, however many commands the entry has.
#[derive(Debug, Default)]
pub struct EntryLatencies {
    /// The time from proposing or forwarding this node's writes until this node has applied them.
    pub commit: Histogram,
    /// The time that the event loop spends applying an entry.
    pub apply: Histogram,
}
