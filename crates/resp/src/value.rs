//! Defines the owned reply type that the Redis client returns, and its incremental decoder.

use bytes::Bytes;
use quorate_api::limits::{INLINE_BYTES_MAX, NESTING_MAX};

/// The largest bulk string that a client accepts (as Redis).
const BULK_BYTES_MAX: usize = 512 * 1024 * 1024;
/// The maximum number of an aggregate's elements for which memory is allocated in advance.
const ITEMS_RESERVED_MAX: usize = 1024;

/// A reply of either version of the protocol.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A simple string, such as `+OK`.
    Simple(String),
    /// An error such as `-ERR ...`. The text includes the error code.
    Error(String),
    /// An integer.
    Int(i64),
    /// A bulk string.
    Bulk(Bytes),
    /// A null bulk string, a null array, or the RESP3 null.
    Nil,
    /// An array.
    Array(Vec<Self>),
    /// A map's key-value pairs (RESP3).
    Map(Vec<(Self, Self)>),
    /// A set (RESP3).
    Set(Vec<Self>),
    /// A push message (RESP3).
    Push(Vec<Self>),
    /// A floating point number (RESP3).
    Double(f64),
    /// A boolean (RESP3).
    Bool(bool),
    /// Text with its three-letter format (RESP3).
    Verbatim(String, Bytes),
    /// A number of any size (RESP3).
    BigNumber(String),
}

/// Describes a byte that can't begin a reply.
fn strange(byte: u8) -> String {
    if byte == b'H' {
        return "the response is HTTP, not the Redis protocol: that port accepts HTTP only"
            .to_owned();
    }
    format!("unexpected byte {byte:#04x} at the start of a reply")
}

/// A malformed reply. Nothing after it can be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// A byte that can't begin a reply.
    #[error("{}", strange(*.0))]
    Kind(u8),
    /// A malformed line.
    #[error("malformed reply line")]
    Line,
    /// A line is not terminated within the size limit.
    #[error("reply line too long")]
    LongLine,
    /// A bulk string that is too long.
    #[error("reply too large")]
    TooLarge,
    /// Aggregates are nested too deeply.
    #[error("reply nested too deeply")]
    TooDeep,
}

/// An array, map, set or push message whose elements have not all arrived.
#[derive(Debug)]
struct PartialAggregate {
    kind: u8,
    missing: usize,
    items: Vec<Value>,
}

/// The incremental decoder of replies.
#[derive(Debug, Default)]
pub struct Decoder {
    frames: Vec<PartialAggregate>,
}

/// One decoded RESP element: a complete value, or the header of an aggregate.
enum DecodedElement {
    Value(Value),
    Frame(PartialAggregate),
}

impl Decoder {
    /// Creates a decoder that expects the start of a reply.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns how many bytes of `input` it has consumed, and the reply if that is complete.
    /// Consumed bytes must not be passed in again.
    ///
    /// # Errors
    /// The reply is malformed.
    pub fn decode(&mut self, input: &[u8]) -> Result<(usize, Option<Value>), ValueError> {
        let mut taken = 0;
        while let Some((length, element)) = element(input.get(taken..).unwrap_or_default())? {
            taken += length;
            let mut value = match element {
                DecodedElement::Frame(frame) if frame.missing > 0 => {
                    if self.frames.len() >= NESTING_MAX {
                        return Err(ValueError::TooDeep);
                    }
                    self.frames.push(frame);
                    continue;
                }
                DecodedElement::Frame(frame) => close(frame),
                DecodedElement::Value(value) => value,
            };
            // One value may complete several nested aggregates.
            loop {
                let Some(mut frame) = self.frames.pop() else { return Ok((taken, Some(value))) };
                frame.items.push(value);
                frame.missing -= 1;
                if frame.missing > 0 {
                    self.frames.push(frame);
                    break;
                }
                value = close(frame);
            }
        }
        Ok((taken, None))
    }
}

/// The value of a complete aggregate.
fn close(frame: PartialAggregate) -> Value {
    match frame.kind {
        b'%' => {
            let mut pairs = Vec::with_capacity(frame.items.len() / 2);
            let mut items = frame.items.into_iter();
            while let (Some(key), Some(value)) = (items.next(), items.next()) {
                pairs.push((key, value));
            }
            Value::Map(pairs)
        }
        b'~' => Value::Set(frame.items),
        b'>' => Value::Push(frame.items),
        _ => Value::Array(frame.items),
    }
}

/// Decodes the first element of `input` and returns its size too, or `None` if it is incomplete.
fn element(input: &[u8]) -> Result<Option<(usize, DecodedElement)>, ValueError> {
    let Some((&kind, rest)) = input.split_first() else { return Ok(None) };
    let Some(end) = rest.iter().take(INLINE_BYTES_MAX).position(|byte| *byte == b'\r') else {
        return if rest.len() >= INLINE_BYTES_MAX { Err(ValueError::LongLine) } else { Ok(None) };
    };
    let line = rest.get(..end).unwrap_or_default();
    match rest.get(end + 1) {
        None => return Ok(None),
        Some(b'\n') => {}
        Some(_) => return Err(ValueError::Line),
    }
    let length = end + 3;
    let value = match kind {
        b'+' => Value::Simple(text(line)),
        b'-' => Value::Error(text(line)),
        b':' => Value::Int(number(line)?),
        b'_' => Value::Nil,
        b',' => Value::Double(double(line)?),
        b'#' => Value::Bool(line == b"t"),
        b'(' => Value::BigNumber(text(line)),
        b'$' | b'=' | b'!' => return bulk(kind, line, input, length),
        b'*' | b'%' | b'~' | b'>' => {
            let Ok(count) = usize::try_from(number(line)?) else {
                return Ok(Some((length, DecodedElement::Value(Value::Nil))));
            };
            let missing = if kind == b'%' { count.saturating_mul(2) } else { count };
            let items = Vec::with_capacity(missing.min(ITEMS_RESERVED_MAX));
            return Ok(Some((
                length,
                DecodedElement::Frame(PartialAggregate { kind, missing, items }),
            )));
        }
        other => return Err(ValueError::Kind(other)),
    };
    Ok(Some((length, DecodedElement::Value(value))))
}

/// Decodes a bulk string, verbatim string or bulk error whose header is `length` bytes long.
fn bulk(
    kind: u8,
    line: &[u8],
    input: &[u8],
    length: usize,
) -> Result<Option<(usize, DecodedElement)>, ValueError> {
    let Ok(count) = usize::try_from(number(line)?) else {
        return Ok(Some((length, DecodedElement::Value(Value::Nil))));
    };
    if count > BULK_BYTES_MAX {
        return Err(ValueError::TooLarge);
    }
    let end = length + count;
    match input.get(end..end + 2) {
        None => return Ok(None),
        Some(b"\r\n") => {}
        Some(_) => return Err(ValueError::Line),
    }
    let bytes = input.get(length..end).unwrap_or_default();
    let value = match (kind, bytes) {
        (b'=', [a, b, c, b':', rest @ ..]) => {
            Value::Verbatim(text(&[*a, *b, *c]), Bytes::copy_from_slice(rest))
        }
        (b'!', bytes) => Value::Error(text(bytes)),
        (_, bytes) => Value::Bulk(Bytes::copy_from_slice(bytes)),
    };
    Ok(Some((end + 2, DecodedElement::Value(value))))
}

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).into_owned()
}

fn number(line: &[u8]) -> Result<i64, ValueError> {
    str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or(ValueError::Line)
}

fn double(line: &[u8]) -> Result<f64, ValueError> {
    str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or(ValueError::Line)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Decodes all replies in `input`, passing the input to the decoder one byte at a time.
    fn decode(input: &[u8]) -> Result<Vec<Value>, ValueError> {
        let (mut decoder, mut values, mut held) = (Decoder::new(), Vec::new(), Vec::new());
        for byte in input {
            held.push(*byte);
            let (taken, value) = decoder.decode(&held)?;
            drop(held.drain(..taken));
            values.extend(value);
        }
        Ok(values)
    }

    fn bulk(text: &'static str) -> Value {
        Value::Bulk(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn an_http_response_is_recognized_as_http() {
        let error = decode(b"HTTP/1.1 400 Bad Request\r\n").unwrap_err();
        assert!(error.to_string().contains("that port accepts HTTP only"), "{error}");
        assert_eq!(
            ValueError::Kind(b'x').to_string(),
            "unexpected byte 0x78 at the start of a reply"
        );
    }

    #[test]
    fn every_kind_of_reply_is_understood_byte_by_byte() {
        let input = b"+OK\r\n-ERR no\r\n:-7\r\n$2\r\nhi\r\n$0\r\n\r\n$-1\r\n*-1\r\n_\r\n,1.5\r\n,inf\r\n#t\r\n#f\r\n(123\r\n=6\r\ntxt:hi\r\n!5\r\nERR x\r\n*0\r\n";
        let expected = vec![
            Value::Simple("OK".into()),
            Value::Error("ERR no".into()),
            Value::Int(-7),
            bulk("hi"),
            bulk(""),
            Value::Nil,
            Value::Nil,
            Value::Nil,
            Value::Double(1.5),
            Value::Double(f64::INFINITY),
            Value::Bool(true),
            Value::Bool(false),
            Value::BigNumber("123".into()),
            Value::Verbatim("txt".into(), Bytes::from_static(b"hi")),
            Value::Error("ERR x".into()),
            Value::Array(vec![]),
        ];
        assert_eq!(decode(input), Ok(expected));
    }

    #[test]
    fn aggregates_nest() {
        let input = b"*2\r\n%1\r\n+a\r\n~2\r\n:1\r\n*0\r\n>1\r\n$1\r\nx\r\n";
        let map = Value::Map(vec![(
            Value::Simple("a".into()),
            Value::Set(vec![Value::Int(1), Value::Array(vec![])]),
        )]);
        assert_eq!(decode(input), Ok(vec![Value::Array(vec![map, Value::Push(vec![bulk("x")])])]));
    }

    #[test]
    fn malformed_replies_are_rejected() {
        assert_eq!(decode(b"hello\r\n"), Err(ValueError::Kind(b'h')));
        assert_eq!(decode(b":x\r\n"), Err(ValueError::Line));
        assert_eq!(decode(b"$1\r\nabc"), Err(ValueError::Line));
        assert_eq!(decode(b"$999999999999\r\n"), Err(ValueError::TooLarge));
        assert_eq!(decode(&b"*1\r\n".repeat(NESTING_MAX + 1)), Err(ValueError::TooDeep));
        assert!(decode(&b"*1\r\n".repeat(NESTING_MAX)).is_ok());
    }

    #[test]
    fn a_huge_declared_array_or_map_length_is_not_preallocated() {
        assert_eq!(decode(b"*9223372036854775807\r\n:1\r\n"), Ok(vec![]));
        assert_eq!(decode(b"%9223372036854775807\r\n:1\r\n"), Ok(vec![]));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(input in "[-+:$*%~>=!,#_(0-9a-z\r\n]{0,80}") {
            drop(decode(input.as_bytes()));
        }
    }
}
