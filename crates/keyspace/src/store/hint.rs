//! Sends the engine hints about the records that will be read next, so that the engine can prefetch
//! them in parallel.

use quorate_api::Args;
use quorate_engine::Reader;

use crate::layout::space::KeyBuf;

/// The maximum number of keys for which [`crate::Keyspace::expect`] sends hints.
pub const EXPECTED_MAX: usize = 16;

/// True when a command that has reached its `nth` key should send a prefetch hint for its next
/// keys. For a command with few keys, the hint that precedes the command suffices.
pub(crate) fn is_worth_it(nth: usize, args: Args<'_>) -> bool {
    nth.is_multiple_of(EXPECTED_MAX) && args.len() > EXPECTED_MAX + 1
}

/// Sends a prefetch hint for the first `EXPECTED_MAX` of `records`.
pub(crate) fn give(reader: &dyn Reader, records: impl Iterator<Item = KeyBuf>) {
    let mut hint = PrefetchHint::new(reader);
    records.take(EXPECTED_MAX).for_each(|record| *hint.next_key() = record);
    hint.give();
}

/// Collects the keys of records for a hint.
pub(crate) struct PrefetchHint<'a> {
    reader: &'a dyn Reader,
    records: [KeyBuf; EXPECTED_MAX],
    len: usize,
}

impl<'a> PrefetchHint<'a> {
    pub(crate) fn new(reader: &'a dyn Reader) -> Self {
        Self { reader, records: [KeyBuf::EMPTY; EXPECTED_MAX], len: 0 }
    }

    /// Returns the buffer for one more key. If all buffers are in use, the hint is sent first.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "`give` makes space")]
    pub(crate) fn next_key(&mut self) -> &mut KeyBuf {
        if self.len == EXPECTED_MAX {
            self.give();
        }
        self.len += 1;
        &mut self.records[self.len - 1]
    }

    /// Sends the hint to the engine, and starts the next hint.
    pub(crate) fn give(&mut self) {
        let keys = self.records.each_ref().map(KeyBuf::as_slice);
        self.reader.expect(keys.get(..std::mem::take(&mut self.len)).unwrap_or_default());
    }
}
