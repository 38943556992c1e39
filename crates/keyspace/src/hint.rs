//! Hints about the next records, so that an engine can load them side by side.

use quorate_api::Args;
use quorate_engine::Reader;

use crate::space::KeyBuf;

/// How many keys [`crate::Keyspace::expect`] looks at.
pub const EXPECTED_MAX: usize = 16;

/// True when a command that has reached its `nth` key should give a hint about the next ones. The
/// caller has already done that for the first ones.
pub(crate) fn is_worth_it(nth: usize, args: Args<'_>) -> bool {
    nth.is_multiple_of(EXPECTED_MAX) && args.len() > EXPECTED_MAX + 1
}

/// Gives a hint about the next records, for as many as are useful.
pub(crate) fn give(reader: &dyn Reader, mut records: impl Iterator<Item = KeyBuf>) {
    let records: [_; EXPECTED_MAX] = std::array::from_fn(|_| records.next());
    let mut keys: [&[u8]; EXPECTED_MAX] = [&[]; EXPECTED_MAX];
    let mut count = 0;
    for (key, record) in keys.iter_mut().zip(records.iter().flatten()) {
        *key = record.as_slice();
        count += 1;
    }
    reader.expect(keys.get(..count).unwrap_or_default());
}
