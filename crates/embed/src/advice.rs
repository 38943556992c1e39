//! Adapts the advice in a node's messages to an application that has only the library.
//!
//! Nodes word their advice for the binary, and enclose each command in backticks. A message can
//! come from another member, which may be the binary or an older release, and nodes compare some
//! messages as text. The library therefore translates a message only when the message leaves the
//! library, as an error or in a status:
//!
//! - A command with an equivalent in the library is replaced by that equivalent.
//! - Any other command is removed together with its clause, unless the message starts with that
//!   clause. Such a message concerns an operation that was started with the binary.

use std::borrow::Cow;
use std::ops::Range;

use quorate_api::{CommandId, Spec, Status};
use quorate_node::StartError;

/// The beginning of a command of the binary in a message.
const OPENING: &str = "`quorate ";

/// The first words of each CLI command that has an equivalent in the library, that equivalent, and
/// an optional preposition. The first matching row applies. If a row has a preposition, the
/// command's remaining arguments follow the preposition in the translated text.
const EQUIVALENTS: &[(&str, &str, Option<&str>)] = &[
    ("quorate backup create", "`Store::backup`", None),
    ("quorate backup restore", "`Builder::restore`", None),
    ("quorate config set max-memory", "`Builder::max_memory`", Some("with")),
    ("quorate doctor", "`Store::status`", None),
    ("quorate member add", "`Store::add_member`", None),
    ("quorate member demote", "`Store::demote_member`", Some("for")),
    ("quorate member policy", "`Store::set_member_policy`", None),
    ("quorate member promote", "`Store::promote_member`", Some("for")),
    ("quorate member remove", "`Store::remove_member`", Some("for")),
    ("quorate member replace", "`Store::replace_member` or `Builder::replace_lost`", None),
    ("quorate member transfer", "`Store::transfer_leadership`", None),
    ("quorate recover --data-dir DIR --dry-run", "`recover::look`", None),
    ("quorate recover", "`recover::recover`", None),
    ("quorate serve --bootstrap", "`Builder::bootstrap`", None),
    ("quorate serve --bootstrap-expect", "`Builder::bootstrap_expect`", None),
    ("quorate serve --id", "`Builder::start`", None),
    ("quorate status --addr", "`Store::status`", Some("on")),
    ("quorate status", "`Store::status`", None),
];

/// The commands that messages recommend for sharded data, which are not translated. Only the binary
/// runs a sharded cluster, so the owner of such data has the binary.
const FOR_SHARDS: [&str; 2] = ["quorate serve", "quorate backup restore --unsharded"];

/// Returns `message` with its advice adapted to the library.
pub(crate) fn translate(message: impl Into<Cow<'static, str>>) -> Cow<'static, str> {
    let mut message = message.into();
    if message.contains(OPENING) {
        translate_in_place(message.to_mut());
    }
    message
}

/// Adapts the advice in all messages of `status` to the library.
pub(crate) fn translate_status(mut status: Status) -> Status {
    let optional = [
        &mut status.stopped,
        &mut status.waits_for,
        &mut status.read_only,
        &mut status.trouble,
        &mut status.other_clusters,
        &mut status.rejected_join,
        &mut status.not_catching_up,
        &mut status.disk_slow,
    ];
    let alarms = status.alarms.iter_mut().flat_map(|alarm| [&mut alarm.text, &mut alarm.advice]);
    optional.into_iter().flatten().chain(alarms).for_each(translate_in_place);
    status
}

/// Adapts the advice in the fields of `error`, which `Debug` prints when `main` returns the error.
pub(crate) fn translate_start_error(mut error: StartError) -> StartError {
    if let StartError::Usage(text)
    | StartError::Snapshot(text)
    | StartError::AloneWithDamage(text) = &mut error
    {
        translate_in_place(text);
    }
    error
}

/// Adapts the advice in `message` to the library.
fn translate_in_place(message: &mut String) {
    let mut done = 0;
    while let Some(start) = message[done..].find(OPENING).map(|at| done + at)
        && let Some((command, _)) = message[start + 1..].split_once('`')
    {
        let span = start..start + command.len() + 2;
        done = span.end;
        let Some((range, replacement)) = edit(message, span, command) else { continue };
        done = range.start + replacement.len();
        message.replace_range(range, &replacement);
    }
}

/// Returns the range to replace and its replacement for the `command` at `span`, or `None` if the
/// command is kept.
fn edit(message: &str, span: Range<usize>, command: &str) -> Option<(Range<usize>, String)> {
    if FOR_SHARDS.contains(&command) {
        return None;
    }
    let Some(equivalent) = equivalent(command) else {
        return Some((clause(message, span)?, String::new()));
    };
    let before = &message[..span.start];
    Some(match before.strip_suffix("run ").or_else(|| before.strip_suffix("run: ")) {
        Some(before) => (before.len()..span.end, format!("use {equivalent}")),
        None => (span, equivalent),
    })
}

/// Returns the library's equivalent of `command`, if there is one.
fn equivalent(command: &str) -> Option<String> {
    EQUIVALENTS.iter().find_map(|&(words, equivalent, preposition)| {
        let rest = command.strip_prefix(words)?;
        Some(match preposition {
            _ if rest.is_empty() => equivalent.to_owned(),
            _ if !rest.starts_with(' ') => return None,
            // A further flag, such as one that forces a removal, has no equivalent.
            Some(_) if rest.contains(" --") => return None,
            Some(preposition) => format!("{equivalent} {preposition}{rest}"),
            None => equivalent.to_owned(),
        })
    })
}

/// Returns the text that advises the command at `span`: a remark in parentheses, or else the
/// command's clause and the rest of the sentence. Returns `None` for the first clause of `message`.
fn clause(message: &str, span: Range<usize>) -> Option<Range<usize>> {
    let (before, after) = (&message[..span.start], &message[span.end..]);
    // Parentheses that start with the command are not removed on their own, because the surrounding
    // sentence depends on them.
    if let Some((outside, remark)) = before.rsplit_once(" (")
        && !remark.is_empty()
        && !remark.contains(')')
        && let Some(end) = after.find(')')
    {
        return Some(outside.len()..span.end + end + 1);
    }
    let start = before.rfind("; ").max(before.rfind(". "))?;
    Some(start..span.end + after.find(". ").unwrap_or(after.len()))
}

/// Returns the error message for a connection or server command, which a handle cannot execute.
pub(crate) fn unavailable(spec: &Spec) -> String {
    use CommandId as Id;
    let instead = match spec.id {
        Id::Multi | Id::Exec | Id::Discard => "`Store::transaction`",
        Id::Watch | Id::Unwatch => "`Store::watch`",
        Id::Select => "`Store::database`",
        Id::Publish => "`Store::publish`",
        Id::Subscribe => "`Store::subscribe`",
        Id::Psubscribe => "`Store::subscribe_to_patterns`",
        Id::Unsubscribe | Id::Punsubscribe => "`drop` on the `Subscription`",
        Id::Info | Id::Ping | Id::Role | Id::Leader => "`Store::status`",
        Id::Readonly | Id::Readwrite => "`Store::consistency`",
        Id::Sync => "`Store::backup`",
        _ => "a Redis client",
    };
    format!("{} is not available as a command in the library; use {instead}", spec.name)
}
