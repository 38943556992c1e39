//! Defines the errors of this crate. A message omits the protocol's error code, such as `ERR`.

use std::fmt;

use crate::limits::{
    DEPTH_MAX, EXCERPT_BYTES_MAX, FILTER_DEPTH_MAX, MATCHES_MAX, PATH_BYTES_MAX, PATH_STEPS_MAX,
    WORK_MAX,
};

/// The reason why an operation failed. A failed operation changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The text is not JSON.
    InvalidJson(SyntaxError),
    /// The text is not a path.
    InvalidPath(SyntaxError),
    /// The bytes are not a document in binary form, for the given reason.
    InvalidBinary(&'static str),
    /// A filter uses the `=~` operator.
    RegularExpression,
    /// The document would exceed the given number of bytes.
    DocumentTooLarge(usize),
    /// The input or output text exceeds the given number of bytes.
    TextTooLarge(usize),
    /// The document would exceed [`DEPTH_MAX`].
    TooDeep,
    /// The path exceeds [`PATH_BYTES_MAX`], [`PATH_STEPS_MAX`] or [`FILTER_DEPTH_MAX`].
    PathTooComplex,
    /// The path exceeds [`MATCHES_MAX`].
    TooManyMatches,
    /// The command exceeds [`WORK_MAX`].
    TooMuchWork,
    /// The caller's budget is used up. This is a request to retry, and must not become a reply.
    BudgetExceeded,
    /// A legacy path matches nothing.
    PathNotFound(InputExcerpt),
    /// The document does not exist, and the path is not the root.
    NotRoot,
    /// A value must be created, but the path does not identify a single location.
    NotStatic,
    /// The array element to replace does not exist.
    IndexOutOfRange,
    /// The position of an insertion is outside the array.
    InsertOutOfBounds,
    /// The argument of an arithmetic operation is not a number.
    NotNumber,
    /// The argument to append to a string is not a string.
    NotString,
    /// The result of an arithmetic operation cannot be stored.
    Overflow,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message: &str = match self {
            Self::InvalidJson(error) => &format!("invalid JSON: {error}"),
            Self::InvalidPath(error) => &format!("invalid JSON path: {error}"),
            Self::InvalidBinary(reason) => {
                &format!("invalid binary JSON document: {reason}; write it again from JSON text")
            }
            Self::RegularExpression => {
                "regular expressions (=~) are not supported in JSON paths; use ==, < or > instead"
            }
            Self::DocumentTooLarge(limit) => &format!(
                "the JSON document would exceed the limit of {limit} bytes; store less in one key"
            ),
            Self::TextTooLarge(limit) => {
                &format!("the JSON text exceeds the limit of {limit} bytes; transfer it in parts")
            }
            Self::TooDeep => &format!(
                "recursion limit exceeded: a JSON document can have {DEPTH_MAX} levels; flatten it"
            ),
            Self::PathTooComplex => &format!(
                "the JSON path exceeds {PATH_BYTES_MAX} bytes, {PATH_STEPS_MAX} steps or \
                 {FILTER_DEPTH_MAX} nested filters and parentheses; simplify the path"
            ),
            Self::TooManyMatches => &format!(
                "the JSON path matches more than {MATCHES_MAX} values; use a more specific path"
            ),
            Self::TooMuchWork => &format!(
                "the JSON command needs more than {WORK_MAX} units of work; use a more specific \
                 path or a smaller document"
            ),
            Self::BudgetExceeded => "the JSON command exceeded its budget; retry with a larger one",
            Self::PathNotFound(path) => &format!("Path '{path}' does not exist"),
            Self::NotRoot => "new objects must be created at the root; set the path $ first",
            Self::NotStatic => {
                "wrong static path: to create a value, use one name or index in each step"
            }
            Self::IndexOutOfRange => "array index out of range; add elements with JSON.ARRAPPEND",
            Self::InsertOutOfBounds => "index out of bounds; check the length with JSON.ARRLEN",
            Self::NotNumber => "bad input number: the argument must be a JSON number",
            Self::NotString => "the value to append is not a JSON string; put it in double quotes",
            Self::Overflow => {
                "result is not a number that fits a 64-bit integer or double; use a smaller operand"
            }
        };
        f.write_str(message)
    }
}

impl std::error::Error for Error {}

/// The location and cause of a syntax error in JSON text or in a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The offset of the error in bytes, counted from zero.
    pub offset: usize,
    /// A description of the input that would be valid at this offset.
    pub expected: &'static str,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected {} at offset {}", self.expected, self.offset)
    }
}

/// User input that is safe to quote in an error reply: truncated, and without line breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputExcerpt(String);

impl InputExcerpt {
    /// Keeps the first [`EXCERPT_BYTES_MAX`] bytes and replaces control characters with spaces.
    pub fn new(input: &[u8]) -> Self {
        let start = input.get(..EXCERPT_BYTES_MAX).unwrap_or(input);
        let mut text = String::from_utf8_lossy(start).replace(char::is_control, " ");
        if start.len() < input.len() {
            text.push_str("...");
        }
        Self(text)
    }
}

impl fmt::Display for InputExcerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
