//! The latest commands for which a client has waited long.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Spec;

/// SLOWLOG GET makes its reply in one turn, whatever `slowlog-max-len` is.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// A slow command.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Unix time.
    pub(crate) at_s: u64,
    pub(crate) took: Duration,
    pub(crate) spec: &'static Spec,
    pub(crate) words: Vec<Bytes>,
    pub(crate) addr: String,
    pub(crate) name: String,
}

impl Entry {
    fn bytes(&self) -> usize {
        let words: usize = self.words.iter().map(|word| size_of::<Bytes>() + word.len()).sum();
        size_of::<Self>() + words + self.addr.len() + self.name.len()
    }
}

#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    /// `None`: nothing is logged.
    pub(crate) threshold: Option<Duration>,
    entries: VecDeque<Entry>,
    entries_max: u64,
    bytes: usize,
    /// Entries since the start.
    pub(crate) added: u64,
}

impl SlowLog {
    pub(crate) fn add(&mut self, entry: Entry) {
        self.added += 1;
        self.bytes += entry.bytes();
        self.entries.push_front(entry);
        self.limit(self.entries_max);
    }

    pub(crate) fn limit(&mut self, entries_max: u64) {
        self.entries_max = entries_max;
        while (self.entries.len() as u64 > entries_max || self.bytes > BYTES_MAX)
            && let Some(oldest) = self.entries.pop_back()
        {
            self.bytes -= oldest.bytes();
        }
    }

    /// The entries with their numbers, the newest first.
    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = (u64, &Entry)> {
        self.entries.iter().enumerate().map(|(at, entry)| (self.added - 1 - at as u64, entry))
    }

    pub(crate) fn clear(&mut self) {
        (self.entries, self.bytes) = (VecDeque::new(), 0);
    }
}
