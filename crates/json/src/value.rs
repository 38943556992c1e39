//! Provides read-only views of the binary form, which neither copy nor allocate.

use std::ops::Range;

use crate::format;
use crate::number::Number;

/// One result per match of a path, in the order of the matches. `Err` holds the type of a value to
/// which the operation does not apply.
pub type MatchResults<T> = Vec<Result<T, Kind>>;

/// An owned, valid document in binary form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document(pub(crate) Vec<u8>);

impl Document {
    /// Returns a view of the whole document.
    pub fn root(&self) -> Value<'_> {
        Value::from_trusted(&self.0)
    }

    /// Returns the bytes to store.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are the JSON types")]
pub enum Kind {
    Null,
    Boolean,
    Integer,
    Double,
    String,
    Array,
    Object,
}

impl Kind {
    /// Returns the name that `JSON.TYPE` reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Double => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

/// A decoded value. Strings are UTF-8, but are exposed as bytes so that decoding is constant-time.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the variants are the JSON types")]
pub enum Content<'a> {
    Null,
    Boolean(bool),
    Number(Number),
    String(&'a [u8]),
    Array(Elements<'a>),
    Object(Members<'a>),
}

/// A view of a document or of a value inside a document.
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    bytes: &'a [u8],
    /// The position in the document, which identifies the value during a write.
    offset: usize,
}

impl<'a> Value<'a> {
    /// Creates a view of bytes that this crate produced or validated, in constant time.
    ///
    /// Pass all other bytes to [`validate`](crate::validate()). On invalid bytes, operations can
    /// return wrong results, panic or overflow the stack.
    pub fn from_trusted(bytes: &'a [u8]) -> Self {
        Self { bytes, offset: 0 }
    }

    /// Returns the binary form of the value, which is itself a valid document.
    pub fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// Copies the value into a document of its own.
    pub fn to_document(self) -> Document {
        Document(self.bytes.to_vec())
    }

    /// Returns the type of the value.
    pub fn kind(self) -> Kind {
        match self.content() {
            Content::Null => Kind::Null,
            Content::Boolean(_) => Kind::Boolean,
            Content::Number(Number::Integer(_)) => Kind::Integer,
            Content::Number(Number::Double(_)) => Kind::Double,
            Content::String(_) => Kind::String,
            Content::Array(_) => Kind::Array,
            Content::Object(_) => Kind::Object,
        }
    }

    /// Decodes the top level of the value, in constant time.
    pub fn content(self) -> Content<'a> {
        self.decode().expect("a view refers to a valid value")
    }

    fn decode(self) -> Option<Content<'a>> {
        let (&tag, rest) = self.bytes.split_first()?;
        let integer = |integer| Content::Number(Number::Integer(integer));
        Some(match tag {
            format::NULL => Content::Null,
            format::FALSE => Content::Boolean(false),
            format::TRUE => Content::Boolean(true),
            format::I16 => integer(i16::from_le_bytes(*rest.first_chunk()?).into()),
            format::I64 => integer(i64::from_le_bytes(*rest.first_chunk()?).into()),
            format::U64 => integer(u64::from_le_bytes(*rest.first_chunk()?).into()),
            format::DOUBLE => {
                Content::Number(Number::Double(f64::from_le_bytes(*rest.first_chunk()?)))
            }
            format::SHORT_STRING => Content::String(rest.get(1..)?),
            format::LONG_STRING => Content::String(rest.get(4..)?),
            format::ARRAY => Content::Array(self.children()?),
            format::OBJECT => Content::Object(Members(self.children()?)),
            _ => return None,
        })
    }

    /// Returns the number, or the type of any other value.
    pub fn as_number(self) -> Result<Number, Kind> {
        match self.content() {
            Content::Number(number) => Ok(number),
            _ => Err(self.kind()),
        }
    }

    /// Returns the UTF-8 bytes of a string, or the type of any other value.
    pub fn as_string(self) -> Result<&'a [u8], Kind> {
        match self.content() {
            Content::String(string) => Ok(string),
            _ => Err(self.kind()),
        }
    }

    /// Returns the elements of an array, or the type of any other value.
    pub fn as_array(self) -> Result<Elements<'a>, Kind> {
        match self.content() {
            Content::Array(elements) => Ok(elements),
            _ => Err(self.kind()),
        }
    }

    /// Returns the members of an object, or the type of any other value.
    pub fn as_object(self) -> Result<Members<'a>, Kind> {
        match self.content() {
            Content::Object(members) => Ok(members),
            _ => Err(self.kind()),
        }
    }

    /// Returns the elements of an array or the member values of an object.
    pub(crate) fn children(self) -> Option<Elements<'a>> {
        let has_names = match *self.bytes {
            [format::ARRAY, ..] => false,
            [format::OBJECT, ..] => true,
            _ => return None,
        };
        Some(Elements {
            rest: self.bytes.get(format::CONTAINER_HEADER_BYTES..)?,
            offset: self.offset + format::CONTAINER_HEADER_BYTES,
            count: format::declared_count(self.bytes)?,
            has_names,
        })
    }

    /// Returns the bytes that the value occupies in its document.
    pub(crate) fn span(self) -> Range<usize> {
        self.offset..self.offset + self.bytes.len()
    }
}

/// An iterator over the values in a container. Each step takes constant time.
#[derive(Clone, Debug)]
pub struct Elements<'a> {
    rest: &'a [u8],
    offset: usize,
    count: usize,
    has_names: bool,
}

impl<'a> Elements<'a> {
    /// Returns the next value, preceded by its name if the container is an object.
    pub(crate) fn next_entry(&mut self) -> Option<(Option<Value<'a>>, Value<'a>)> {
        let count = self.count.checked_sub(1)?;
        let name = if self.has_names { Some(self.split_value()?) } else { None };
        let value = self.split_value()?;
        self.count = count;
        Some((name, value))
    }

    fn split_value(&mut self) -> Option<Value<'a>> {
        let (bytes, rest) = self.rest.split_at_checked(format::declared_size(self.rest)?)?;
        let value = Value { bytes, offset: self.offset };
        self.rest = rest;
        self.offset += bytes.len();
        Some(value)
    }

    /// Returns the bytes that the remaining entries occupy in their document.
    pub(crate) fn span(&self) -> Range<usize> {
        self.offset..self.offset + self.rest.len()
    }

    /// Ends the iteration and returns the binary form of the remaining entries.
    pub(crate) fn take_rest(&mut self) -> &'a [u8] {
        self.count = 0;
        std::mem::take(&mut self.rest)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let (_, value) = self.next_entry()?;
        Some(value)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Elements<'_> {}

/// An iterator over the names and values of an object, in insertion order.
#[derive(Clone, Debug)]
pub struct Members<'a>(Elements<'a>);

impl<'a> Iterator for Members<'a> {
    type Item = (&'a [u8], Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.0.next_entry()?;
        Some((name?.as_string().ok()?, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl ExactSizeIterator for Members<'_> {}
