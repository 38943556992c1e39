//! Stores the most recent slow commands for SLOWLOG.
//!
//! A slow disk delays every write, and these writes would soon displace all commands that are slow
//! to execute. When the slow log is full, commands that were only delayed are therefore limited to
//! a quarter of its entries.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{CommandId, Spec};

/// The slow log's maximum size, regardless of `slowlog-max-len`. The limit is needed because
/// SLOWLOG GET builds its reply without yielding.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// A slow command.
#[derive(Debug)]
pub(crate) struct SlowLogEntry {
    /// When the command completed, in seconds since the Unix epoch.
    pub(crate) at_s: u64,
    pub(crate) took: Duration,
    /// The part of `took` that was spent executing the command instead of waiting.
    pub(crate) executed: Duration,
    pub(crate) spec: &'static Spec,
    pub(crate) words: Vec<Bytes>,
    pub(crate) addr: String,
    pub(crate) name: String,
}

impl SlowLogEntry {
    fn bytes(&self) -> usize {
        let words: usize = self.words.iter().map(|word| size_of::<Bytes>() + word.len()).sum();
        size_of::<Self>() + words + self.addr.len() + self.name.len()
    }
}

#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    /// The minimum duration of a logged command. `None` disables the slow log.
    pub(crate) threshold: Option<Duration>,
    /// The commands, other than INFO, CLIENT and SLOWLOG, whose execution time alone has reached
    /// the threshold, with their entry IDs.
    executed: VecDeque<(u64, SlowLogEntry)>,
    /// The commands that were slow because they waited, and all INFO, CLIENT and SLOWLOG commands,
    /// which monitoring tools send regularly.
    waited: VecDeque<(u64, SlowLogEntry)>,
    entries_max: u64,
    bytes: usize,
    /// The number of entries added since the node started, which is also the next entry's ID.
    pub(crate) added: u64,
}

impl SlowLog {
    pub(crate) fn add(&mut self, entry: SlowLogEntry) {
        let is_poll =
            matches!(entry.spec.id, CommandId::Info | CommandId::Client | CommandId::Slowlog);
        let is_slow = !is_poll && self.threshold.is_some_and(|it| entry.executed >= it);
        self.bytes += entry.bytes();
        let entries = if is_slow { &mut self.executed } else { &mut self.waited };
        entries.push_front((self.added, entry));
        self.added += 1;
        self.limit(self.entries_max);
    }

    pub(crate) fn limit(&mut self, entries_max: u64) {
        self.entries_max = entries_max;
        while self.len() as u64 > entries_max || self.bytes > BYTES_MAX {
            let [waited, executed] = [&self.waited, &self.executed].map(VecDeque::back);
            let is_oldest = waited.zip(executed).is_some_and(|(one, other)| one.0 < other.0);
            let gives_way = is_oldest || 4 * self.waited.len() > self.len();
            let entries = if gives_way { &mut self.waited } else { &mut self.executed };
            let Some((_, oldest)) = entries.pop_back() else { return };
            self.bytes -= oldest.bytes();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.executed.len() + self.waited.len()
    }

    /// Returns the latest `count` entries with their IDs, the newest first.
    pub(crate) fn latest(&self, count: usize) -> Vec<&(u64, SlowLogEntry)> {
        let mut all = Vec::from_iter(self.executed.iter().take(count));
        all.extend(self.waited.iter().take(count));
        all.sort_by_key(|(id, _)| std::cmp::Reverse(*id));
        all.truncate(count);
        all
    }

    pub(crate) fn clear(&mut self) {
        (self.executed, self.waited, self.bytes) = (VecDeque::new(), VecDeque::new(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queueing_delays_and_info_calls_do_not_push_slow_commands_out_of_the_slow_log() {
        let took = Duration::from_millis(10);
        let mut log = SlowLog { threshold: Some(took), entries_max: 8, ..SlowLog::default() };
        let mut add = |id, executed, count| {
            for _ in 0..count {
                let (spec, (words, addr, name)) =
                    (quorate_api::command::spec(id), Default::default());
                log.add(SlowLogEntry { at_s: 0, took, executed, spec, words, addr, name });
            }
            Vec::from_iter(log.latest(usize::MAX).into_iter().map(|(id, _)| *id))
        };
        add(CommandId::Keys, took, 2);
        assert_eq!(add(CommandId::Set, Duration::ZERO, 98), [99, 98, 97, 96, 95, 94, 1, 0]);
        assert_eq!(add(CommandId::Info, took, 10), [109, 108, 107, 106, 105, 104, 1, 0]);
        assert_eq!(add(CommandId::Keys, took, 10), [119, 118, 117, 116, 115, 114, 113, 112]);
        assert_eq!(
            add(CommandId::Set, Duration::ZERO, 5),
            [124, 123, 119, 118, 117, 116, 115, 114]
        );
    }
}
