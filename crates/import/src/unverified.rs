//! Tracks the keys that a cut-over has yet to compare, so that it can compare all other keys before
//! it pauses the source.
//!
//! Invariant: a key outside the set was equal on both sides when it was compared, and the source
//! has not written the key since.

use std::sync::Mutex;

use quorate_api::limits::KEY_BYTES_MAX;

use super::board::locked;
use super::commands::{self, Command, SourceKind, is};
use super::events::{DbKeySet, KeyNames};
use super::mapping::KeyFilter;

/// The commands that can change keys without naming them.
const UNTRACKABLE: [&str; 6] = ["FLUSHALL", "FLUSHDB", "SWAPDB", "EVAL", "EVALSHA", "FCALL"];

/// The keys, with the names and databases of the source. `None` stands for all keys, which is the
/// initial state, and the result of an untrackable command or of too many names.
#[derive(Debug, Default)]
pub(crate) struct UnverifiedKeys(Mutex<Option<KeyNames>>);

impl UnverifiedKeys {
    /// Empties the set, and returns its keys, or `None` for all keys. The caller must compare them.
    pub(crate) fn take(&self) -> Option<DbKeySet> {
        locked(&self.0).replace(KeyNames::default()).map(KeyNames::into_keys)
    }

    /// Returns a copy of the keys, or `None` for all keys.
    pub(crate) fn keys(&self) -> Option<DbKeySet> {
        locked(&self.0).as_ref().map(|names| names.keys().clone())
    }

    /// Returns the number of keys, or `None` for all keys.
    pub(crate) fn count(&self) -> Option<usize> {
        locked(&self.0).as_ref().map(|names| names.keys().len())
    }

    pub(crate) fn add(&self, key: (u64, &[u8])) {
        let mut names = locked(&self.0);
        if names.as_mut().is_some_and(|names| !names.add(key)) {
            *names = None;
        }
    }

    pub(crate) fn add_all(&self) {
        *locked(&self.0) = None;
    }

    /// Adds the keys that a command in the source's `db` may have written.
    pub(crate) fn note(&self, command: &Command<'_>, db: u64, selection: &KeyFilter) {
        let args = command.args;
        if self.count().is_none()
            || matches!(commands::apart_from_keys(args, SourceKind::Whole, selection), Ok(Some(_)))
        {
            return;
        }
        if command.hides_keys() || UNTRACKABLE.iter().any(|name| is(args.at(0), name)) {
            return self.add_all();
        }
        for (db, key) in commands::possibly_written(db, args) {
            let is_storable = key.len() <= KEY_BYTES_MAX
                && selection.mapping.database(db).is_some_and(|db| !commands::is_beyond(db));
            if is_storable && !selection.leaves_out((db, key)) {
                self.add((db, key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::redis::connection::encoded;

    use super::*;
    use crate::commands::CommandReader;

    fn note(unverified: &UnverifiedKeys, line: &str) {
        let bytes = encoded(&Vec::from_iter(line.split(' ')));
        let selection = KeyFilter { skipped: vec!["tmp*".to_owned()], ..KeyFilter::default() };
        let mut commands = CommandReader::new(bytes.as_slice(), 0);
        unverified.note(&commands.next().unwrap().unwrap(), 2, &selection);
    }

    #[test]
    fn each_copied_key_that_a_command_may_have_written_is_marked_as_unverified() {
        let unverified = UnverifiedKeys::default();
        note(&unverified, "SET before 1");
        assert_eq!(unverified.take(), None);
        for (line, expected) in [
            ("MSET a 1 tmp 2 b 3", &[(2, "a"), (2, "b")][..]),
            ("SUNIONSTORE to from", &[(2, "to")]),
            ("MOVE a 3", &[(2, "a"), (3, "a")]),
            ("COPY a b DB 16", &[]),
            ("XGROUP CREATE s g 0", &[(2, "s")]),
            ("NEWMOVE from to", &[(2, "from"), (2, "to")]),
            ("REPLCONF GETACK *", &[]),
        ] {
            note(&unverified, line);
            let expected = expected.iter().map(|(db, key)| (*db, key.as_bytes().to_vec()));
            assert_eq!(unverified.take(), Some(expected.collect()), "{line}");
        }
    }

    #[test]
    fn flushes_swapdb_and_eval_make_the_set_of_unverified_keys_unknown() {
        let unverified = UnverifiedKeys::default();
        assert_eq!(unverified.take(), None);
        for line in ["FLUSHALL", "flushdb ASYNC", "SWAPDB 0 1", "EVAL code 0"] {
            assert_eq!(unverified.count(), Some(0));
            note(&unverified, line);
            note(&unverified, "SET after 1");
            assert_eq!(unverified.take(), None, "{line}");
        }
    }
}
