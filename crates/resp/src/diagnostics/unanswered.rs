//! The beginnings of a connection's commands, kept until they are answered, for the slow log.
//!
//! The clock is read once a turn. So the commands that are answered together have one duration:
//! the time since the reply before them, or since the first of them came. It is given to the first
//! that can be slow by itself, and the others count as 0.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::command::Flags;
use quorate_api::{Args, CommandId, Spec};
use quorate_env::Mono;

use super::{REDACTED, secrets_from};

/// As in Redis.
pub(crate) const ARGUMENTS_MAX: usize = 32;
const ARGUMENT_BYTES_MAX: usize = 128;
/// Further into a pipeline, only the names of commands are kept.
const BYTES_MAX: usize = 32 * 1024;
/// An idle connection keeps memory for so many bytes, and for as many commands as fit into them.
const IDLE_BYTES_MAX: usize = 512;

#[derive(Debug)]
struct Noted {
    spec: &'static Spec,
    /// It is answered when the node has given so many answers.
    answers: u64,
    arguments: usize,
    /// Its part of [`Unanswered::words`].
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Unanswered {
    commands: VecDeque<Noted>,
    /// For each argument its length, and its first bytes.
    words: Vec<u8>,
    /// Since when the client waits for the node; `None` while it does not read.
    pub(crate) since: Option<Mono>,
}

#[inline]
fn is_costly(spec: &Spec) -> bool {
    spec.flags.has(Flags::WALKS.with(Flags::TRIED))
        || spec.id == CommandId::Exec
        || !spec.flags.has(Flags::READ.with(Flags::WRITE).with(Flags::FAST))
}

impl Unanswered {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Notes a command that is answered when the node has given so many `answers`. Behind another
    /// one, its arguments are kept only if it can be slow by itself, or if the slow log
    /// `takes_all`.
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
        self.commands.push_back(Noted { spec, answers, arguments: args.len(), bytes });
    }

    /// Returns how many bytes they take.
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

    /// How many commands are answered, now that the node has given so many `answers`.
    #[inline]
    pub(crate) fn answered(&self, answers: u64, is_last_under_way: bool) -> usize {
        let candidates = self
            .commands
            .iter()
            .take(self.commands.len() - usize::from(is_last_under_way && !self.is_empty()));
        candidates.take_while(|noted| noted.answers <= answers).count()
    }

    /// The first `count` commands, which `took` so long together, if they reach `threshold`.
    pub(crate) fn slow(
        &self,
        count: usize,
        took: Duration,
        threshold: Duration,
    ) -> impl Iterator<Item = (&'static Spec, Vec<Bytes>, Duration)> {
        let commands = self.commands.iter().take(count);
        let culprit = commands.clone().position(|noted| is_costly(noted.spec)).unwrap_or(0);
        let mut end = 0;
        commands.enumerate().filter_map(move |(at, noted)| {
            end += noted.bytes;
            let took = if at == culprit { took } else { Duration::ZERO };
            let words = self.words.get(end - noted.bytes..end).unwrap_or_default();
            (took >= threshold).then(|| (noted.spec, shown(noted, words), took))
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
        // A client that pipelines will probably do so again.
        if count == 1 && self.words.capacity() > IDLE_BYTES_MAX {
            self.words.shrink_to(IDLE_BYTES_MAX);
            self.commands.shrink_to(IDLE_BYTES_MAX / size_of::<Noted>());
        }
    }
}

/// The arguments as Redis' slow log has them.
fn shown(noted: &Noted, mut words: &[u8]) -> Vec<Bytes> {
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

    fn noted(lines: &[&str], takes_all: bool) -> Unanswered {
        let mut unanswered = Unanswered::default();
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

    fn slow(unanswered: &Unanswered, count: usize, threshold: Duration) -> Vec<String> {
        let line = |words: Vec<Bytes>| String::from_utf8(words.join(&b' ')).unwrap();
        unanswered.slow(count, MS, threshold).map(|(_, words, _)| line(words)).collect()
    }

    #[test]
    fn of_commands_that_are_answered_together_the_one_that_walks_is_slow() {
        let mut unanswered = noted(&["GET a", "SET b 1", "KEYS *", "GET c", "GET d"], true);
        assert_eq!([unanswered.answered(4, false), unanswered.answered(9, true)], [4, 4]);
        assert_eq!(slow(&unanswered, 4, MS), ["KEYS *"]);
        assert_eq!(slow(&unanswered, 2, Duration::ZERO), ["GET a", "SET b 1"]);
        unanswered.forget(3);
        assert_eq!(slow(&unanswered, 2, MS), ["GET c"]);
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
    fn a_deep_pipeline_keeps_only_the_arguments_of_what_can_be_slow() {
        let unanswered = noted(&[vec!["GET key"; 2], vec!["KEYS *"; 5000]].concat(), false);
        assert!(unanswered.words.len() < BYTES_MAX + 100);
        let all = slow(&unanswered, 5002, Duration::ZERO);
        assert_eq!(all[..3], ["GET key", "GET ... (1 more arguments)", "KEYS *"]);
        assert_eq!(all[5001], "KEYS ... (1 more arguments)");
    }
}
