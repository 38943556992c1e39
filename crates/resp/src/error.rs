//! Formats error replies. This file maps node failures to error codes such as `CLUSTERDOWN` and
//! `UNKNOWN`. The codes of command errors come from [`ErrorCode::word`], because scripts also need
//! them.

use std::borrow::Cow;

use quorate_api::command::missing;
use quorate_api::error::cause::{Cause, is_cluster_down};
use quorate_api::limits::{COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_api::{Error, ErrorCode, Reply, ReplyError};

use crate::decode::{ExceededLimit, ProtocolError};

/// Returns the error code and message for a node failure. `UNKNOWN` means that the command may have
/// taken effect. The other codes, such as `TRYAGAIN`, guarantee that nothing was changed.
pub fn failure(error: &Error) -> (&'static str, Cow<'_, str>) {
    match error {
        // Redis clients recognize `LOADING`, and retry after a delay.
        Error::NotApplied { reason, .. } if error.is_loading() => {
            ("LOADING", format!("nothing was changed: {reason}").into())
        }
        Error::NotApplied { reason, .. } if error.is_busy() => {
            ("BUSY", format!("nothing was changed: {reason}").into())
        }
        Error::NotApplied { reason, hint } => {
            // Use `MISCONF` for a full disk, where deletions and pops still run. After `TRYAGAIN`,
            // go-redis would resend a whole pipeline, including the commands that have run.
            let word = if error.is_disk_full() || Cause::NodeDiskFull.is_cause_of(error) {
                "MISCONF"
            } else if is_cluster_down(error) {
                "CLUSTERDOWN"
            } else {
                "TRYAGAIN"
            };
            let text = match hint {
                Some(hint) => format!("nothing was changed: {reason} (try {hint})"),
                None => format!("nothing was changed: {reason}"),
            };
            (word, text.into())
        }
        Error::Unknown { reason } => {
            ("UNKNOWN", format!("the command may or may not take effect: {reason}").into())
        }
        Error::Overloaded { reason } => {
            ("OVERLOADED", format!("nothing was changed, retry later: {reason}").into())
        }
        Error::Stopped { reason } => {
            ("CLUSTERDOWN", format!("nothing was changed, this node has stopped: {reason}").into())
        }
    }
}

/// Appends `-WORD text` as one line, whatever `text` contains.
pub(crate) fn put(out: &mut Vec<u8>, word: &str, text: impl AsRef<[u8]>) {
    out.push(b'-');
    out.extend_from_slice(word.as_bytes());
    out.push(b' ');
    put_line(out, text);
}

/// Appends `text` and CR LF. Any CR or LF within `text` becomes a space, as in Redis.
pub(crate) fn put_line(out: &mut Vec<u8>, text: impl AsRef<[u8]>) {
    put_within_line(out, text.as_ref());
    out.extend_from_slice(b"\r\n");
}

/// Appends `text` with each CR and LF replaced by a space, and without a line terminator.
pub(crate) fn put_within_line(out: &mut Vec<u8>, text: &[u8]) {
    let plain = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
    out.extend(text.iter().map(plain));
}

/// Appends the error of a command.
pub(crate) fn put_reply(out: &mut Vec<u8>, error: &ReplyError) {
    if error.code == ErrorCode::Own {
        out.push(b'-');
        return put_line(out, &*error.message);
    }
    put(out, error.code.word(), &*error.message);
}

/// Appends a node failure, such as a missing leader, as an error reply.
pub(crate) fn put_failure(out: &mut Vec<u8>, error: &Error) {
    let (word, text) = failure(error);
    put(out, word, &*text);
}

/// The error for a malformed request.
pub(crate) fn protocol(error: ProtocolError) -> Reply {
    Reply::err(error.to_string())
}

/// The error for a command that the decoder has refused.
pub(crate) fn refusal(why: ExceededLimit) -> Reply {
    Reply::err(match why {
        ExceededLimit::Argument { bytes } => format!(
            "nothing was changed: an argument has {bytes} bytes, but the limit is \
             {VALUE_BYTES_MAX}; split the value over several keys"
        ),
        ExceededLimit::Command => format!(
            "nothing was changed: a command can have at most {COMMAND_BYTES_MAX} bytes; split it \
             into several commands"
        ),
    })
}

/// The text of the error for an unknown command. It repeats the client's bytes unchanged.
pub(crate) fn unknown_command(args: quorate_api::Args<'_>) -> Vec<u8> {
    /// How many bytes of the command name, and of all arguments together, the error quotes.
    const SHOWN_BYTES_MAX: usize = 128;
    fn shown(bytes: &[u8], most: usize) -> &[u8] {
        bytes.get(..most).unwrap_or(bytes)
    }
    let mut rest = Vec::new();
    for argument in args.iter_from(1) {
        let Some(space) = SHOWN_BYTES_MAX.checked_sub(rest.len()).filter(|space| *space > 0) else {
            break;
        };
        rest.extend_from_slice(&[b"'", shown(argument, space), b"' "].concat());
    }
    let name = shown(args.at(0), SHOWN_BYTES_MAX);
    if let Some(why) = missing::why(name) {
        return [b"unknown command '", name, b"': ", why.as_bytes()].concat();
    }
    [b"unknown command '", name, b"', with args beginning with: ", &rest].concat()
}

/// The error for a wrong argument count. `name` is the full lowercase name, like `client|id`.
pub(crate) fn wrong_arity(name: &str) -> Reply {
    Reply::err(format!("wrong number of arguments for '{name}' command"))
}

/// The error for an unknown subcommand of the command `container`.
pub(crate) fn unknown_subcommand(container: &str, name: &[u8]) -> Reply {
    let why = missing::why_not_in(container, name);
    let name = String::from_utf8_lossy(name.get(..128).unwrap_or(name));
    Reply::err(match why {
        Some(why) => format!("unknown subcommand '{name}': {why}"),
        None => format!("unknown subcommand '{name}'. Try {container} HELP."),
    })
}

/// The error for SENTINEL or CLUSTER when the node has never known a leader.
pub(crate) fn no_topology() -> Reply {
    let text = "CLUSTERDOWN no leader is known to this node yet; try another node";
    Reply::Error(ReplyError::from_spelled(text.to_owned()))
}

/// The error for a command from an unauthenticated client.
pub(crate) fn no_auth() -> Reply {
    Reply::error(ErrorCode::NoAuth, "Authentication required.")
}

/// The error for invalid credentials.
pub(crate) fn wrong_pass() -> Reply {
    Reply::error(ErrorCode::WrongPass, "invalid username-password pair or user is disabled.")
}

/// The error for a login that the node can't check before it has loaded its data.
pub(crate) fn loading() -> Reply {
    let error = Error::loading();
    let (code, message) = failure(&error);
    Reply::Error(ReplyError::own(format!("{code} {message}")))
}

/// The error for EXEC after a command could not be queued.
pub(crate) fn exec_abort() -> Reply {
    Reply::error(ErrorCode::ExecAbort, "Transaction discarded because of previous errors.")
}

/// The error for an EXEC that was itself rejected for `reason`.
pub(crate) fn exec_abort_because(reason: &str) -> Reply {
    Reply::error(ErrorCode::ExecAbort, format!("Transaction discarded because of: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spelled(error: &Error) -> String {
        let mut out = Vec::new();
        put_failure(&mut out, error);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn failures_say_whether_something_was_changed() {
        assert_eq!(
            spelled(&Error::NotApplied {
                reason: "leadership moved".into(),
                hint: Some("b:1".into())
            }),
            "-TRYAGAIN nothing was changed: leadership moved (try b:1)\r\n"
        );
        assert_eq!(
            spelled(&Error::not_applied("no leader is known")),
            "-CLUSTERDOWN nothing was changed: no leader is known\r\n"
        );
        assert_eq!(
            spelled(&Error::loading()),
            "-LOADING nothing was changed: this node is reading its data back\r\n"
        );
        assert!(spelled(&Error::not_applied("shutting down")).starts_with("-CLUSTERDOWN "));
        assert_eq!(
            spelled(&Error::unknown("the leader fell silent")),
            "-UNKNOWN the command may or may not take effect: the leader fell silent\r\n"
        );
        assert!(spelled(&Error::Overloaded { reason: "x".into() }).starts_with("-OVERLOADED "));
        assert!(spelled(&Error::Stopped { reason: "x".into() }).starts_with("-CLUSTERDOWN "));
    }

    #[test]
    fn a_message_stays_one_line() {
        assert_eq!(spelled(&Error::unknown("a\r\nb")).lines().count(), 1);
        let mut out = Vec::new();
        put(&mut out, "ERR", "a\r\n+OK\n");
        assert_eq!(out, b"-ERR a  +OK \r\n");
    }

    #[test]
    fn a_custom_script_error_is_sent_with_its_own_error_code() {
        let mut out = Vec::new();
        put_reply(&mut out, &ReplyError::own("LIMIT too many"));
        assert_eq!(out, b"-LIMIT too many\r\n");
    }
}
