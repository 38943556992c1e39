//! What a command answers: a value, or an error that is the same on every replica.

use std::borrow::Cow;

use bytes::Bytes;

/// The first word of an error reply, as a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ErrorCode {
    /// Anything without a code of its own.
    Err = 1,
    /// The key holds another type.
    WrongType = 2,
    /// The memory limit forbids a command that may grow the data.
    Oom = 3,
    /// EXEC after a command that could not be queued.
    ExecAbort = 4,
    /// The client has not proved its password.
    NoAuth = 5,
    /// Wrong user name or password.
    WrongPass = 6,
    /// HELLO with a protocol version we don't speak.
    NoProto = 7,
    /// The idempotency key was used for another request.
    Conflict = 8,
    /// The target key of RESTORE exists. Only the front-end gives this error.
    BusyKey = 9,
    /// No script has this SHA1: clients send its body then.
    NoScript = 10,
    /// A script has run for so long that writes are refused instead of waiting for it.
    Busy = 11,
    /// There is no script to be ended.
    NotBusy = 12,
    /// An error that a script has made up. Its message includes the first word.
    Own = 13,
    /// The user may not do this.
    NoPerm = 14,
}

impl ErrorCode {
    /// The first word of the error as Redis spells it; that of a script's own error is in its
    /// message.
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

    /// All of them.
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

/// An error that is a result: deterministic, nothing was changed, the same on every replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyError {
    /// Its kind.
    pub code: ErrorCode,
    /// The text after the code, in Redis' own words.
    pub message: Cow<'static, str>,
}

impl ReplyError {
    /// An error that a script has made up. `text` includes the first word.
    pub fn own(text: impl Into<Cow<'static, str>>) -> Self {
        Self { code: ErrorCode::Own, message: text.into() }
    }

    /// Parses the whole text of an error. If its first word is not a known code, the result is a
    /// script's own error.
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

    /// The whole text, as clients and scripts read it: the first word, then the message.
    pub fn spelled(&self) -> Cow<'_, str> {
        match self.code {
            ErrorCode::Own => Cow::Borrowed(&self.message),
            code => format!("{} {}", code.word(), self.message).into(),
        }
    }
}

/// A command's answer, independent of protocol.
#[derive(Clone, Debug, PartialEq)]
// A four-byte tag. With one byte, the seven after it are copied by two overlapping loads, which
// stall on the preceding stores in every function that passes a reply on.
#[repr(u32)]
pub enum Reply {
    /// `+OK`.
    Ok,
    /// Another status, like `+PONG`.
    Simple(Cow<'static, str>),
    /// An error that is a result.
    Error(ReplyError),
    /// A number.
    Int(i64),
    /// Bytes.
    Bulk(Bytes),
    /// No value (RESP2: null bulk).
    Nil,
    /// No list (RESP2: null array), like an aborted EXEC.
    NilArray,
    /// A list.
    Array(Vec<Self>),
    /// Pairs (RESP2: a flat list).
    Map(Vec<(Self, Self)>),
    /// A set (RESP2: a list).
    Set(Vec<Self>),
    /// A floating point number (RESP2: a bulk string).
    Double(f64),
    /// A truth value (RESP2: 0 or 1).
    Bool(bool),
    /// Text with a three-letter format (RESP2: a bulk string).
    Verbatim([u8; 3], Bytes),
}

impl Reply {
    /// The format of a [`Reply::Verbatim`] that is a script's big number: RESP3 sends its digits
    /// after `(`. No script can choose these letters for a text.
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

    /// Bytes, copied.
    pub fn bulk(bytes: &[u8]) -> Self {
        Self::Bulk(Bytes::copy_from_slice(bytes))
    }

    /// Bytes, or no value.
    pub fn bulk_or_nil(bytes: Option<Bytes>) -> Self {
        bytes.map_or(Self::Nil, Self::Bulk)
    }

    /// True for an error that is a result.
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
    fn weighing_counts_values_at_any_depth_and_ends_early_in_a_long_list() {
        let pair = (Reply::Nil, Reply::Bulk(vec![0; 1000].into()));
        assert_eq!(Reply::Array(vec![Reply::Map(vec![pair])]).weight(), 1000 + 3 * 64);
        let list = |count| Reply::Array(vec![Reply::Array(vec![Reply::Nil; count])]).weight();
        assert_eq!([list(100_000), list(200_000)], [4 << 20; 2]);
    }

    #[test]
    fn an_error_is_the_same_after_it_was_spelled() {
        for text in ["ERR syntax error", "WRONGTYPE it is a list", "MINE is new", "Alone", "ERR"] {
            assert_eq!(ReplyError::from_spelled(text.to_owned()).spelled(), text);
        }
        let known = ReplyError::from_spelled("OOM no memory".to_owned());
        assert_eq!(known, ReplyError { code: ErrorCode::Oom, message: "no memory".into() });
    }
}
