//! How much reads may look at, so that one of a million elements holds nobody up.
//!
//! What a read has to look at is known only when it is under way: it depends on the data, and not
//! on the arguments. So whoever executes reads where others wait gives them a budget. One that
//! exceeds it ends with [`EngineError::Cold`], as if the rest were not in memory, and is executed
//! again elsewhere: a read changes nothing.

use std::cell::Cell;
use std::ops::ControlFlow;

use quorate_engine::engine::Visitor;
use quorate_engine::{EngineError, Found, Reader};

/// What every read may look at, however much those before it did.
const FREE: usize = 64;
/// Bytes of a record that count as one more.
const BYTES: usize = 2048;
/// Steps of matching a pattern that count as one record.
const STEPS: usize = 128;

/// A number of records for reads that are executed one after the other.
#[derive(Debug)]
pub struct Budget {
    /// One of them may look at so many.
    each: usize,
    /// All may that are still to come.
    left: Cell<usize>,
}

impl Budget {
    /// For the reads of one turn of a thread that serves everybody: some two milliseconds.
    #[must_use]
    pub fn of_a_turn() -> Self {
        Self { each: 4 * 1024, left: Cell::new(16 * 1024) }
    }

    /// For reads on a thread on which only other reads wait: some ten milliseconds.
    #[must_use]
    pub fn of_a_lane() -> Self {
        Self { each: 32 * 1024, left: Cell::new(64 * 1024) }
    }

    /// For the reads of scripts on a thread that serves everybody: how many there are, its clock
    /// limits.
    #[must_use]
    pub fn of_a_script() -> Self {
        Self::of_one(4 * 1024)
    }

    /// For any number of reads, each of which may look at so many records.
    pub(crate) fn of_one(records: usize) -> Self {
        Self { each: records, left: Cell::new(usize::MAX) }
    }

    /// What a read may look at in any case.
    #[must_use]
    pub fn least() -> Self {
        Self { each: FREE, left: Cell::new(0) }
    }

    /// For reads behind which nobody waits that has to be quick.
    #[must_use]
    pub fn unlimited() -> Self {
        Self { each: usize::MAX, left: Cell::new(usize::MAX) }
    }
}

/// The records, as far as one read may look at them.
pub(crate) struct Budgeted<'a> {
    reader: &'a dyn Reader,
    budget: &'a Budget,
    /// It may look at so many more.
    left: Cell<usize>,
}

impl<'a> Budgeted<'a> {
    /// For the next read.
    pub(crate) fn new(reader: &'a dyn Reader, budget: &'a Budget) -> Self {
        let left = budget.left.get().max(FREE).min(budget.each);
        Self { reader, budget, left: Cell::new(left) }
    }

    /// Counts the steps of matching a pattern, before they are done.
    pub(crate) fn spend_steps(&self, steps: usize) -> Result<(), EngineError> {
        self.spend(steps / STEPS)
    }

    fn spend(&self, records: usize) -> Result<(), EngineError> {
        let all = &self.budget.left;
        all.set(all.get().saturating_sub(records));
        let left = self.left.get().checked_sub(records);
        self.left.set(left.unwrap_or(0));
        left.map(drop).ok_or(EngineError::Cold)
    }

    /// Visits with `visit` until too much was seen.
    fn visit_with(
        &self,
        visitor: Visitor<'_>,
        visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut spent = Ok(());
        visit(&mut |key, value| {
            spent = self.spend(1 + (key.len() + value.len()) / BYTES);
            if spent.is_ok() { visitor(key, value) } else { ControlFlow::Break(()) }
        })?;
        spent
    }
}

impl Reader for Budgeted<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        self.spend(1)?;
        self.reader.get(key)
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.reader.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.reader.visit(from, to, visitor))
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.reader.visit_back(from, to, visitor))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::{OwnedArgs, command};

    use super::*;
    use crate::keyspace::{Keyspace, Read};
    use crate::testing::Play;

    fn read(keyspace: &Keyspace, budget: &Budget, words: &[&str]) -> Result<Read, EngineError> {
        let args = OwnedArgs::new(words);
        let spec = command::lookup(args.as_args().at(0)).unwrap();
        keyspace.read(budget, keyspace.stamp_ms(), 0, spec, args.as_args())
    }

    #[test]
    fn a_read_gives_up_where_it_has_looked_at_too_much_and_small_ones_never_do() {
        let mut play = Play::default();
        let names: Vec<String> = (0..300).map(|n| format!("k{n}")).collect();
        for name in &names {
            play.run(&format!("SET {name} v"));
        }
        let keyspace = &play.keyspace;
        let budget = |each, left| Budget { each, left: Cell::new(left) };
        let many: Vec<&str> =
            std::iter::once("MGET").chain(names.iter().map(String::as_str)).collect();
        for words in [&["KEYS", "*"][..], &["SCAN", "0", "COUNT", "300"], &many] {
            assert!(read(keyspace, &budget(301, 1000), words).is_ok(), "{}", words[0]);
            let refused = read(keyspace, &budget(299, 1000), words);
            assert!(matches!(refused, Err(EngineError::Cold)), "{}", words[0]);
        }
        // Those before it have used up what there was.
        let shared = budget(300, 700);
        let is_answered = |words| read(keyspace, &shared, words).is_ok();
        assert!(is_answered(&["KEYS", "*"]) && is_answered(&["KEYS", "*"]));
        assert!(!is_answered(&["KEYS", "*"]), "100 are left");
        for _ in 0..100 {
            assert!(is_answered(&["GET", "k1"]) && is_answered(&["SCAN", "0", "COUNT", "60"]));
        }
    }

    #[test]
    fn matching_long_names_with_a_long_pattern_counts_as_many_records() {
        let mut play = Play::default();
        let (name, long) = ("a".repeat(20_000), format!("*{}b", "a".repeat(10_000)));
        play.run(&format!("SET {name} v"));
        play.run(&format!("SADD s {name}"));
        for command in [&["KEYS"][..], &["SCAN", "0", "MATCH"], &["SSCAN", "s", "0", "MATCH"]] {
            for (pattern, is_quick) in [("*b", true), (&long, false)] {
                let words = [command, &[pattern]].concat();
                let answer = read(&play.keyspace, &Budget::of_a_turn(), &words);
                assert_eq!(answer.is_ok(), is_quick, "{command:?}");
                let spec = command::lookup(words[0].as_bytes()).unwrap();
                let reach = play.keyspace.reach(0, spec, OwnedArgs::new(&words).as_args());
                assert_eq!(reach < 8192, is_quick, "{command:?} in an entry");
            }
        }
    }

    #[test]
    fn large_values_count_as_many_records() {
        let mut play = Play::default();
        for name in ["a", "b", "c"] {
            play.run(&format!("SET {name} {}", "v".repeat(10 * BYTES)));
        }
        let keyspace = &play.keyspace;
        for (records, answers) in [(40, true), (30, false)] {
            let budget = Budget { each: records, left: Cell::new(1000) };
            assert_eq!(read(keyspace, &budget, &["KEYS", "*"]).is_ok(), answers);
        }
    }
}
