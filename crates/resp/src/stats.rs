//! Defines the front-end's counters, which INFO and the metrics report.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use quorate_api::scope::CrossSlotReport;
use quorate_api::{ErrorCode, ReplyError, Status};
use quorate_env::Mono;

use crate::calls::CommandStatsTable;

/// The limit on distinct error codes that are counted, as in Redis. Scripts can invent codes.
const ERROR_KINDS_MAX: usize = 128;
/// The maximum length of an error's first word for it to count as an error code.
const ERROR_WORD_BYTES_MAX: usize = 31;

/// The counters of one [`crate::PerThreadServer`], since start or CONFIG RESETSTAT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Connections open now.
    pub connections: usize,
    /// Connections accepted.
    pub connections_accepted: u64,
    /// Connections refused because there were too many.
    pub connections_refused: u64,
    /// Commands executed.
    pub commands: u64,
    /// Commands executed in the last full second.
    pub commands_per_second: u64,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Error replies by their first word.
    pub errors: BTreeMap<String, u64>,
}

/// The live counters behind [`Stats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) accepted: Cell<u64>,
    pub(crate) refused: Cell<u64>,
    pub(crate) commands: Cell<u64>,
    pub(crate) bytes_in: Cell<u64>,
    pub(crate) bytes_out: Cell<u64>,
    /// The number of subscribers and MONITOR clients that were disconnected for reading too slowly.
    pub(crate) cut: Cell<u64>,
    errors: RefCell<BTreeMap<String, u64>>,
    /// The requests that have failed with CROSSSLOT.
    pub(crate) cross_slot: RefCell<CrossSlotReport>,
    /// The statistics of each command.
    pub(crate) calls: CommandStatsTable,
    /// The current second, its command count, and the previous second's command count.
    rate: Cell<(u64, u64, u64)>,
    /// The node's status at the last CONFIG RESETSTAT. The node never resets its own counters, so
    /// INFO subtracts these values.
    pub(crate) status_at_reset: RefCell<Box<Status>>,
}

/// Adds to a counter.
pub(crate) fn add(counter: &Cell<u64>, count: u64) {
    counter.set(counter.get().wrapping_add(count));
}

/// Returns true if `word` begins one of Quorate's own errors. Scripts can make up other words.
pub(crate) fn is_built_in(word: &str) -> bool {
    const FAILURES: [&str; 7] =
        ["CLUSTERDOWN", "LOADING", "MISCONF", "NOGROUP", "OVERLOADED", "TRYAGAIN", "UNKNOWN"];
    FAILURES.contains(&word) || ReplyError::from_spelled(format!("{word} ")).code != ErrorCode::Own
}

impl Counters {
    /// Adds the commands of one poll of a connection to the total and to the rate.
    pub(crate) fn count_commands(&self, now: Mono, count: u64) {
        add(&self.commands, count);
        self.count_rate(now, count);
    }

    /// Adds commands to the rate of the current second.
    #[inline]
    pub(crate) fn count_rate(&self, now: Mono, count: u64) {
        let (second, current, last) = self.rate_at(now);
        self.rate.set((second, current + count, last));
    }

    /// Returns the number of commands in the last full second.
    pub(crate) fn commands_per_second(&self, now: Mono) -> u64 {
        self.rate_at(now).2
    }

    fn rate_at(&self, now: Mono) -> (u64, u64, u64) {
        let (second, current, last) = self.rate.get();
        match now.0.as_secs().checked_sub(second) {
            Some(0) | None => (second, current, last),
            Some(1) => (second + 1, 0, current),
            Some(more) => (second + more, 0, 0),
        }
    }

    /// Counts an error reply with the error code `word`.
    pub(crate) fn count_error(&self, word: &str) {
        let mut errors = self.errors.borrow_mut();
        match errors.get_mut(word) {
            Some(count) => *count += 1,
            None => drop(errors.insert(word.to_owned(), 1)),
        }
    }

    /// Counts an error reply, using its first word if it has a custom code such as `NOGROUP`.
    pub(crate) fn count_reply(&self, error: &ReplyError) {
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"#:,".contains(&byte);
        let has_space = |word: &str| {
            let errors = self.errors.borrow();
            errors.len() < ERROR_KINDS_MAX || errors.contains_key(word)
        };
        let own = (error.code == ErrorCode::Own).then(|| error.message.split_once(' ')).flatten();
        let own = own.map(|(word, _)| word).filter(|word| {
            (1..=ERROR_WORD_BYTES_MAX).contains(&word.len())
                && word.bytes().all(is_plain)
                && has_space(word)
        });
        self.count_error(own.unwrap_or(error.code.word()));
    }

    /// Resets the counters for CONFIG RESETSTAT. The node's counters in `status` become the
    /// baseline.
    pub(crate) fn reset(&self, status: &Status) {
        **self.status_at_reset.borrow_mut() = status.clone();
        self.calls.follow_scripts(&status.script_calls);
        self.clear();
    }

    fn totals(&self) -> [&Cell<u64>; 6] {
        [&self.accepted, &self.refused, &self.commands, &self.bytes_in, &self.bytes_out, &self.cut]
    }

    /// Resets all counters except the commands-per-second rate.
    pub(crate) fn clear(&self) {
        self.totals().into_iter().for_each(|counter| counter.set(0));
        self.calls.reset();
        self.errors.borrow_mut().clear();
        self.cross_slot.take();
    }

    /// Adds all counters of `other` except its commands-per-second rate, and resets them in
    /// `other`.
    pub(crate) fn take_from(&self, other: &Self) {
        for (total, more) in self.totals().into_iter().zip(other.totals()) {
            add(total, more.take());
        }
        self.calls.take_from(&other.calls);
        let CrossSlotReport { mut count, last_ms, names } = other.cross_slot.take();
        for name in names {
            self.cross_slot.borrow_mut().note(&name, std::mem::take(&mut count), last_ms);
        }
        let mut errors = self.errors.borrow_mut();
        for (word, count) in other.errors.take() {
            let fits = errors.len() < ERROR_KINDS_MAX || errors.contains_key(&word);
            let word = if fits || is_built_in(&word) { word } else { "ERR".to_owned() };
            *errors.entry(word).or_default() += count;
        }
    }

    /// Returns a snapshot of the counters.
    pub(crate) fn stats(&self, connections: usize, now: Mono) -> Stats {
        Stats {
            connections,
            connections_accepted: self.accepted.get(),
            connections_refused: self.refused.get(),
            commands: self.commands.get(),
            commands_per_second: self.commands_per_second(now),
            bytes_in: self.bytes_in.get(),
            bytes_out: self.bytes_out.get(),
            errors: self.errors.borrow().clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn errors_are_counted_by_code_and_the_number_of_custom_codes_is_limited() {
        let counters = Counters::default();
        let count = |text: &str| counters.count_reply(&ReplyError::from_spelled(text.to_owned()));
        ["NOGROUP No such key", "NOGROUP again", "OOM full", "word", "a:b c"]
            .into_iter()
            .for_each(count);
        let errors = || counters.stats(0, Mono::default()).errors;
        let expected = [("ERR", 2), ("NOGROUP", 2), ("OOM", 1)];
        assert_eq!(errors(), expected.map(|(word, count)| (word.to_owned(), count)).into());
        (0..1000).for_each(|number| count(&format!("MINE{number} text")));
        count("WRONGTYPE is still counted");
        assert_eq!((errors().len(), errors().values().sum()), (ERROR_KINDS_MAX + 1, 1006));
    }

    #[test]
    fn cross_slot_errors_of_a_front_thread_are_added_once_and_reset() {
        let (main, front) = (Counters::default(), Counters::default());
        front.cross_slot.borrow_mut().note("EXEC", 2, 5);
        front.cross_slot.borrow_mut().note("EVAL", 1, 7);
        let expected = front.cross_slot.borrow().clone();
        main.take_from(&front);
        main.take_from(&front);
        assert_eq!(*main.cross_slot.borrow(), expected);
        main.clear();
        assert_eq!(main.cross_slot.take(), CrossSlotReport::default());
    }

    #[test]
    fn commands_per_second_counts_the_last_full_second() {
        let counters = Counters::default();
        let at = |ms| Mono(Duration::from_millis(ms));
        counters.count_commands(at(1_100), 5);
        counters.count_commands(at(1_900), 2);
        assert_eq!(counters.stats(0, at(1_999)).commands_per_second, 0);
        assert_eq!(counters.stats(0, at(2_500)).commands_per_second, 7);
        assert_eq!(counters.stats(0, at(3_500)).commands_per_second, 0);
        assert_eq!(counters.stats(0, at(3_500)).commands, 7);
    }
}
