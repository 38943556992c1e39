//! Defines command replies. A reply is either a value or a deterministic error that is the same on
//! every replica.

mod cause;

use std::borrow::Cow;

use bytes::Bytes;

pub use self::cause::{ReplyCause, ReplyClass, TOO_MANY_CLIENTS};

/// The error code, which is the first word of a Redis error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ErrorCode {
    /// A generic error without a more specific code.
    Err = 1,
    /// The key holds another type.
    WrongType = 2,
    /// The memory limit forbids a command that may grow the data.
    Oom = 3,
    /// EXEC was aborted because an earlier command could not be queued.
    ExecAbort = 4,
    /// The client has not authenticated.
    NoAuth = 5,
    /// Wrong user name or password.
    WrongPass = 6,
    /// HELLO requested an unsupported protocol version.
    NoProto = 7,
    /// The idempotency key was used for another request.
    Conflict = 8,
    /// The target key of RESTORE exists. Only the front-end returns this error.
    BusyKey = 9,
    /// No cached script has the given SHA1. Clients respond by sending the script body.
    NoScript = 10,
    /// A script has run for so long that writes are refused instead of waiting for it.
    Busy = 11,
    /// There is no running script to kill.
    NotBusy = 12,
    /// A custom error, such as one returned by a script. The message includes the error code.
    Own = 13,
    /// The user does not have the required permission.
    NoPerm = 14,
}

impl ErrorCode {
    /// Returns the code as Redis spells it. For a custom error, this returns `ERR`, and the actual
    /// code is part of the message.
    pub fn word(self) -> &'static str {
        match self {
            Self::Err | Self::Own => "ERR",
            Self::WrongType => "WRONGTYPE",
            Self::Oom => "OOM",
            Self::ExecAbort => "EXECABORT",
            Self::NoAuth => "NOAUTH",
            Self::WrongPass => "WRONGPASS",
            Self::NoProto => "NOPROTO",
            Self::Conflict => "CONFLICT",
            Self::BusyKey => "BUSYKEY",
            Self::NoScript => "NOSCRIPT",
            Self::Busy => "BUSY",
            Self::NotBusy => "NOTBUSY",
            Self::NoPerm => "NOPERM",
        }
    }

    /// All error codes.
    const ALL: [Self; 14] = [
        Self::Err,
        Self::WrongType,
        Self::Oom,
        Self::ExecAbort,
        Self::NoAuth,
        Self::WrongPass,
        Self::NoProto,
        Self::Conflict,
        Self::BusyKey,
        Self::NoScript,
        Self::Busy,
        Self::NotBusy,
        Self::NoPerm,
        Self::Own,
    ];

    /// The code with this persisted number.
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|code| *code as u8 == number)
    }
}

/// An error reply, such as `WRONGTYPE`. Unlike a node failure, it is a deterministic result that is
/// the same on every replica. The command changed no data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyError {
    /// The error code, which is the first word of the Redis error.
    pub code: ErrorCode,
    /// The message that follows the code, worded as in Redis.
    pub message: Cow<'static, str>,
}

impl ReplyError {
    /// Creates a custom error returned by a script. `text` includes the error code.
    pub fn own(text: impl Into<Cow<'static, str>>) -> Self {
        Self { code: ErrorCode::Own, message: text.into() }
    }

    /// Parses a complete error string. If the first word is not a known code, the result is a
    /// custom script error.
    pub fn from_spelled(text: String) -> Self {
        let known = text.split_once(' ').and_then(|(word, message)| {
            let mut codes = ErrorCode::ALL.into_iter().filter(|code| *code != ErrorCode::Own);
            Some(Self {
                code: codes.find(|code| code.word() == word)?,
                message: message.to_owned().into(),
            })
        });
        known.unwrap_or_else(|| Self::own(text))
    }

    /// Returns the complete error string that clients and scripts see: the code followed by the
    /// message.
    pub fn spelled(&self) -> Cow<'_, str> {
        match self.code {
            ErrorCode::Own => Cow::Borrowed(&self.message),
            code => format!("{} {}", code.word(), self.message).into(),
        }
    }
}

/// A command's reply, independent of the wire protocol.
#[derive(Clone, Debug, PartialEq)]
// The enum has a four-byte tag. With a one-byte tag, the seven bytes after the tag are copied by
// two overlapping loads, which stall on the preceding stores in every function that passes a reply
// on.
#[repr(u32)]
pub enum Reply {
    /// `+OK`.
    Ok,
    /// A status reply other than `+OK`, such as `+PONG`.
    Simple(Cow<'static, str>),
    /// An error reply, such as `WRONGTYPE`.
    Error(ReplyError),
    /// An integer.
    Int(i64),
    /// A binary-safe bulk string.
    Bulk(Bytes),
    /// No value (RESP2: null bulk).
    Nil,
    /// A null array, such as the reply to an aborted EXEC.
    NilArray,
    /// A list.
    Array(Vec<Self>),
    /// A map of key-value pairs (RESP2: a flat array).
    Map(Vec<(Self, Self)>),
    /// A set (RESP2: a list).
    Set(Vec<Self>),
    /// A floating point number (RESP2: a bulk string).
    Double(f64),
    /// A boolean (RESP2: 0 or 1).
    Bool(bool),
    /// Text with a three-letter format (RESP2: a bulk string).
    Verbatim([u8; 3], Bytes),
}

impl Reply {
    /// The format tag that marks a [`Reply::Verbatim`] as a big number returned by a script. RESP3
    /// sends the digits after `(`. A script cannot use this tag for a verbatim string.
    pub const BIG_NUMBER: [u8; 3] = *b"(\0\0";

    /// An `ERR` error.
    pub fn err(message: impl Into<Cow<'static, str>>) -> Self {
        Self::error(ErrorCode::Err, message)
    }

    /// An error of the given kind.
    pub fn error(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Self {
        Self::Error(ReplyError { code, message: message.into() })
    }

    /// The WRONGTYPE error.
    pub fn wrong_type() -> Self {
        Self::error(ErrorCode::WrongType, "Operation against a key holding the wrong kind of value")
    }

    /// `ERR syntax error`.
    pub fn syntax() -> Self {
        Self::err("syntax error")
    }

    /// `ERR value is not an integer or out of range`.
    pub fn not_an_integer() -> Self {
        Self::err("value is not an integer or out of range")
    }

    /// Creates a bulk string from a copy of `bytes`.
    pub fn bulk(bytes: &[u8]) -> Self {
        Self::Bulk(Bytes::copy_from_slice(bytes))
    }

    /// Creates a bulk string, or [`Reply::Nil`] if `bytes` is `None`.
    pub fn bulk_or_nil(bytes: Option<Bytes>) -> Self {
        bytes.map_or(Self::Nil, Self::Bulk)
    }

    /// Returns true if this is an error reply.
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }

    /// Estimates the cost of converting this reply, as the number of bytes that could be copied in
    /// that time. To stay cheap, it stops after `PARTS_MAX` parts, which already weigh megabytes.
    pub fn weight(&self) -> usize {
        const PARTS_MAX: usize = 64 * 1024;
        self.weigh(&mut { PARTS_MAX })
    }

    fn weigh(&self, parts_left: &mut usize) -> usize {
        const PART_BYTES: usize = 64;
        *parts_left -= 1;
        let mut weigh = |part: &Self| (*parts_left > 0).then(|| part.weigh(parts_left));
        PART_BYTES
            + match self {
                Self::Bulk(bytes) | Self::Verbatim(_, bytes) => bytes.len(),
                Self::Array(items) | Self::Set(items) => items.iter().map_while(weigh).sum(),
                Self::Map(pairs) => pairs.iter().map_while(|(_, value)| weigh(value)).sum(),
                _ => 0,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_estimate_of_a_reply_includes_nested_values_and_is_capped() {
        let pair = (Reply::Nil, Reply::Bulk(vec![0; 1000].into()));
        assert_eq!(Reply::Array(vec![Reply::Map(vec![pair])]).weight(), 1000 + 3 * 64);
        let list = |count| Reply::Array(vec![Reply::Array(vec![Reply::Nil; count])]).weight();
        assert_eq!([list(100_000), list(200_000)], [4 << 20; 2]);
    }

    #[test]
    fn an_error_survives_formatting_and_parsing() {
        for text in ["ERR syntax error", "WRONGTYPE it is a list", "MINE is new", "Alone", "ERR"] {
            assert_eq!(ReplyError::from_spelled(text.to_owned()).spelled(), text);
        }
        let known = ReplyError::from_spelled("OOM no memory".to_owned());
        assert_eq!(known, ReplyError { code: ErrorCode::Oom, message: "no memory".into() });
    }
}
