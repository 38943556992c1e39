//! Keeps a truncated copy of each pending command of a connection, for the slow log.
//!
//! The clock is read once per poll of the connection, so commands that complete together share one
//! measurement: the time since the previous reply, or since the first of these commands arrived.
//! This duration is attributed to the command with the longest execution time, or else to the first
//! command that may have waited for the node. The other commands are only charged their own
//! execution time.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::command::Flags;
use quorate_api::{Args, CommandId, Spec};
use quorate_env::Mono;

use super::{REDACTED, secrets_from};

/// The maximum number of arguments in a slow log entry, as in Redis.
pub(crate) const ARGUMENTS_MAX: usize = 32;
const ARGUMENT_BYTES_MAX: usize = 128;
/// Once a connection's saved arguments reach this size, only the names of further commands are
/// kept.
const BYTES_MAX: usize = 32 * 1024;
/// An idle connection shrinks each of its two buffers, for arguments and commands, to this size.
const IDLE_BYTES_MAX: usize = 512;

#[derive(Debug)]
struct PendingCommand {
    spec: &'static Spec,
    /// The command is complete once the connection has received this many responses from the node.
    answers: u64,
    arguments: usize,
    /// The number of bytes that the command's arguments occupy in [`InFlightCommands::words`].
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct InFlightCommands {
    commands: VecDeque<PendingCommand>,
    /// The saved arguments, each encoded as its full length (`u32`) followed by its first bytes.
    words: Vec<u8>,
    /// When the client began to wait for the node. `None` while the client does not read its
    /// replies.
    pub(crate) since: Option<Mono>,
}

#[inline]
fn is_costly(spec: &Spec) -> bool {
    spec.flags.has(Flags::WALKS.with(Flags::TRIED))
        || spec.id == CommandId::Exec
        || !spec.flags.has(Flags::READ.with(Flags::WRITE).with(Flags::FAST))
}

/// Returns true if the node, and not the front-end, produces the command's final response.
fn is_for_node(spec: &Spec) -> bool {
    spec.flags.has(Flags::READ.with(Flags::WRITE).with(Flags::TRIED)) || spec.id == CommandId::Exec
}

/// Returns true if the command spends its time in the front-end, and not waiting for a disk or
/// another node.
fn never_waits(spec: &Spec) -> bool {
    use CommandId as Id;
    matches!(spec.id, Id::Info | Id::Client | Id::Command | Id::Slowlog | Id::Debug | Id::Lcs)
}

/// A completed command whose duration has reached the threshold for diagnostics.
pub(crate) struct SlowCommand {
    pub(crate) spec: &'static Spec,
    pub(crate) words: Vec<Bytes>,
    pub(crate) took: Duration,
    /// The part of `took` that was spent executing the command instead of waiting.
    pub(crate) executed: Duration,
}

impl InFlightCommands {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Records a command that completes when the node's response count reaches `answers`. If an
    /// earlier command is pending, the arguments are saved only if this command can be expensive,
    /// or if the slow log records every command (`takes_all`).
    #[inline]
    pub(crate) fn note(
        &mut self,
        spec: &'static Spec,
        args: Args<'_>,
        answers: u64,
        takes_all: bool,
    ) {
        let keeps = self.is_empty() || takes_all || is_costly(spec);
        let bytes = if keeps { self.keep_arguments(spec, args) } else { 0 };
        self.commands.push_back(PendingCommand { spec, answers, arguments: args.len(), bytes });
    }

    /// Saves a truncated copy of `args` with secrets redacted, and returns the size of the copy.
    fn keep_arguments(&mut self, spec: &Spec, args: Args<'_>) -> usize {
        let before = self.words.len();
        if before >= BYTES_MAX {
            return 0;
        }
        let secrets_from = secrets_from(spec.id, args);
        let kept = if args.len() > ARGUMENTS_MAX { ARGUMENTS_MAX - 1 } else { ARGUMENTS_MAX };
        for (at, word) in args.iter_from(0).take(kept).enumerate() {
            let word = if at < secrets_from { word } else { REDACTED };
            let length = u32::try_from(word.len()).unwrap_or(u32::MAX);
            self.words.extend_from_slice(&length.to_le_bytes());
            self.words.extend_from_slice(word.get(..ARGUMENT_BYTES_MAX).unwrap_or(word));
        }
        self.words.len() - before
    }

    /// Returns how many pending commands are complete after `answers` responses from the node.
    #[inline]
    pub(crate) fn answered(&self, answers: u64, is_last_under_way: bool) -> usize {
        let candidates = self
            .commands
            .iter()
            .take(self.commands.len() - usize::from(is_last_under_way && !self.is_empty()));
        candidates.take_while(|noted| noted.answers <= answers).count()
    }

    /// Distributes the duration `took` among the first `count` commands, and returns the commands
    /// that reach `threshold`. `execution_time` maps a response's number to the node's execution
    /// time.
    pub(crate) fn slow(
        &self,
        count: usize,
        (took, threshold): (Duration, Duration),
        execution_time: impl Fn(u64) -> Duration,
    ) -> impl Iterator<Item = SlowCommand> {
        let commands = self.commands.iter().take(count);
        let executed = move |noted: &PendingCommand| {
            if is_for_node(noted.spec) { execution_time(noted.answers) } else { Duration::ZERO }
        };
        let rank = |(at, noted): &(usize, &PendingCommand)| {
            let spec = noted.spec;
            let may_be = matches!(spec.id, CommandId::Debug | CommandId::Lcs) || !never_waits(spec);
            (executed(noted), may_be, is_costly(spec), Reverse(*at))
        };
        let culprit = commands.clone().enumerate().max_by_key(rank).map_or(0, |(at, _)| at);
        let mut end = 0;
        commands.enumerate().filter_map(move |(at, noted)| {
            end += noted.bytes;
            let (spec, executed) = (noted.spec, executed(noted).min(took));
            let took = if at == culprit { took } else { executed };
            // INFO is cheap, so a slow INFO has waited for the CPU, which is not execution time.
            let is_work = never_waits(spec) && spec.id != CommandId::Info;
            let executed = if is_work { took } else { executed };
            let words = self.words.get(end - noted.bytes..end).unwrap_or_default();
            (took >= threshold).then(|| SlowCommand {
                spec,
                words: shown(noted, words),
                took,
                executed,
            })
        })
    }

    /// Forgets the first `count` commands.
    #[inline]
    pub(crate) fn forget(&mut self, count: usize) {
        if count < self.commands.len() {
            let bytes: usize = self.commands.drain(..count).map(|noted| noted.bytes).sum();
            return drop(self.words.drain(..bytes));
        }
        self.commands.clear();
        self.words.clear();
        // Keep the buffers after a pipeline, because the client will probably send another one.
        if count == 1 && self.words.capacity() > IDLE_BYTES_MAX {
            self.words.shrink_to(IDLE_BYTES_MAX);
            self.commands.shrink_to(IDLE_BYTES_MAX / size_of::<PendingCommand>());
        }
    }
}

/// Decodes a command's saved arguments, and marks truncations as the slow log of Redis does.
fn shown(noted: &PendingCommand, mut words: &[u8]) -> Vec<Bytes> {
    let mut shown = Vec::new();
    while let Some((length, rest)) = words.split_first_chunk() {
        let length = u32::from_le_bytes(*length) as usize;
        let (word, rest) = rest.split_at(length.min(ARGUMENT_BYTES_MAX));
        shown.push(match length - word.len() {
            0 => Bytes::copy_from_slice(word),
            more => [word, format!("... ({more} more bytes)").as_bytes()].concat().into(),
        });
        words = rest;
    }
    if shown.is_empty() {
        shown.push(noted.spec.name.into());
    }
    if noted.arguments > shown.len() {
        shown.push(format!("... ({} more arguments)", noted.arguments - shown.len()).into());
    }
    shown
}

#[cfg(test)]
mod tests {
    use quorate_api::{OwnedArgs, command};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn noted(lines: &[&str], takes_all: bool) -> InFlightCommands {
        let mut unanswered = InFlightCommands::default();
        for (line, answers) in lines.iter().zip(1..) {
            let args = OwnedArgs::new(line.split(' '));
            unanswered.note(
                command::lookup(args.as_args().at(0)).unwrap(),
                args.as_args(),
                answers,
                takes_all,
            );
        }
        unanswered
    }

    fn slow(unanswered: &InFlightCommands, count: usize, threshold: Duration) -> Vec<String> {
        let line = |words: Vec<Bytes>| String::from_utf8(words.join(&b' ')).unwrap();
        let slow = unanswered.slow(count, (MS, threshold), |_| Duration::ZERO);
        slow.map(|slow| line(slow.words)).collect()
    }

    #[test]
    fn among_commands_that_complete_together_a_keyspace_scan_is_logged_as_slow() {
        let mut unanswered = noted(&["GET a", "SET b 1", "KEYS *", "GET c", "GET d"], true);
        assert_eq!([unanswered.answered(4, false), unanswered.answered(9, true)], [4, 4]);
        assert_eq!(slow(&unanswered, 4, MS), ["KEYS *"]);
        assert_eq!(slow(&unanswered, 2, Duration::ZERO), ["GET a", "SET b 1"]);
        unanswered.forget(3);
        assert_eq!(slow(&unanswered, 2, MS), ["GET c"]);
    }

    #[test]
    fn pipeline_time_is_attributed_to_the_slowest_command_not_to_info_behind_a_write() {
        let unanswered = noted(&["SET a 1", "INFO", "KEYS a", "KEYS b", "KEYS c"], false);
        assert_eq!(slow(&unanswered, 2, MS), ["SET a 1"]);
        let execution_time = |answer| MS * [0, 0, 0, 0, 7, 2][usize::try_from(answer).unwrap()];
        let slow = unanswered.slow(5, (10 * MS, MS), execution_time);
        let times = Vec::from_iter(slow.map(|it| (it.words[1].clone(), it.took, it.executed)));
        assert_eq!(times, [("b".into(), 10 * MS, 7 * MS), ("c".into(), 2 * MS, 2 * MS)]);
    }

    #[test]
    fn long_commands_are_cut_and_passwords_are_never_kept() {
        let (long, many) = (format!("GET {}", "k".repeat(130)), format!("DEL{}", " k".repeat(32)));
        let secrets = ["AUTH me pw", "HELLO 3 auth me pw", "CONFIG SET requirepass pw"];
        let unanswered = noted(&[&[long.as_str(), &many], &secrets[..]].concat(), true);
        let expected = [
            &format!("GET {}... (2 more bytes)", "k".repeat(128)),
            &format!("DEL{} ... (2 more arguments)", " k".repeat(30)),
            "AUTH (redacted) (redacted)",
            "HELLO 3 auth (redacted) (redacted)",
            "CONFIG SET requirepass (redacted)",
        ];
        assert_eq!(slow(&unanswered, 5, Duration::ZERO), expected);
    }

    #[test]
    fn a_deep_pipeline_keeps_arguments_only_of_likely_slow_commands_up_to_a_limit() {
        let unanswered = noted(&[vec!["GET key"; 2], vec!["KEYS *"; 5000]].concat(), false);
        assert!(unanswered.words.len() < BYTES_MAX + 100);
        let all = slow(&unanswered, 5002, Duration::ZERO);
        assert_eq!(all[..3], ["GET key", "GET ... (1 more arguments)", "KEYS *"]);
        assert_eq!(all[5001], "KEYS ... (1 more arguments)");
    }
}
