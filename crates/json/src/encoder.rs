//! Writes or measures the binary form, and enforces the limits on size and depth.

use crate::error::Error;
use crate::format;
use crate::limits::{DEPTH_MAX, DOCUMENT_BYTES_MAX};
use crate::number::Number;
use crate::value::{Document, Value};

pub(crate) struct Encoder {
    /// The output, or `None` if the encoder only measures.
    bytes: Option<Vec<u8>>,
    size: usize,
    bytes_max: usize,
    /// The number of open containers.
    depth: usize,
}

impl Encoder {
    /// Creates an encoder that computes the size of a document without allocating it.
    pub(crate) fn measuring(bytes_max: usize) -> Self {
        Self { bytes: None, size: 0, bytes_max: bytes_max.min(DOCUMENT_BYTES_MAX), depth: 0 }
    }

    /// Creates an encoder that writes to an empty buffer.
    pub(crate) fn writing(buffer: Vec<u8>, bytes_max: usize) -> Self {
        Self { bytes: Some(buffer), ..Self::measuring(bytes_max) }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn finish(self) -> Document {
        Document(self.bytes.expect("the encoder is writing"))
    }

    /// Appends bytes that are already encoded.
    pub(crate) fn raw(&mut self, encoded: &[u8]) -> Result<(), Error> {
        if encoded.len() > self.bytes_max - self.size {
            return Err(Error::DocumentTooLarge(self.bytes_max));
        }
        self.size += encoded.len();
        if let Some(bytes) = &mut self.bytes {
            bytes.extend_from_slice(encoded);
        }
        Ok(())
    }

    pub(crate) fn boolean(&mut self, boolean: bool) -> Result<(), Error> {
        self.raw(&[if boolean { format::TRUE } else { format::FALSE }])
    }

    pub(crate) fn number(&mut self, number: Number) -> Result<(), Error> {
        match number {
            Number::Integer(integer) => {
                let tag = format::integer_tag(integer);
                let width = if tag == format::I16 { 2 } else { 8 };
                self.raw(&[tag])?;
                self.raw(integer.to_le_bytes().split_at(width).0)
            }
            Number::Double(double) => {
                self.raw(&[format::DOUBLE])?;
                self.raw(&double.to_le_bytes())
            }
        }
    }

    pub(crate) fn string(&mut self, string: &[u8]) -> Result<(), Error> {
        self.string_header(string.len())?;
        self.raw(string)
    }

    pub(crate) fn string_header(&mut self, length: usize) -> Result<(), Error> {
        if let Ok(length) = u8::try_from(length) {
            return self.raw(&[format::SHORT_STRING, length]);
        }
        self.raw(&[format::LONG_STRING])?;
        self.raw(&length_field(length))
    }

    /// Checks that a value with `levels` nested containers is allowed at the current position.
    pub(crate) fn check_depth(&self, levels: usize) -> Result<(), Error> {
        if self.depth + levels > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        Ok(())
    }

    /// Starts an array or object, whose header [`Self::close`] completes.
    pub(crate) fn open(&mut self, tag: u8) -> Result<Container, Error> {
        self.check_depth(1)?;
        self.depth += 1;
        let start = self.size;
        self.raw(&[tag])?;
        self.raw(&[0; format::CONTAINER_HEADER_BYTES - 1])?;
        Ok(Container { start, count: 0 })
    }

    pub(crate) fn close(&mut self, container: &Container) {
        self.depth -= 1;
        let Some(bytes) = &mut self.bytes else { return };
        let body = container.start + format::CONTAINER_HEADER_BYTES;
        let fields = [length_field(self.size - body), length_field(container.count)];
        let header = bytes.get_mut(container.start + 1..body).expect("the header was reserved");
        header.copy_from_slice(fields.as_flattened());
    }

    /// Returns a view of the container that was just closed.
    pub(crate) fn view(&self, container: &Container) -> Value<'_> {
        let bytes = self.bytes.as_ref().expect("the encoder is writing");
        Value::from_trusted(bytes.split_at(container.start).1)
    }

    /// Removes the container that was just closed.
    pub(crate) fn discard(&mut self, container: &Container) {
        self.size = container.start;
        if let Some(bytes) = &mut self.bytes {
            bytes.truncate(container.start);
        }
    }
}

/// An array or object that is being encoded.
pub(crate) struct Container {
    start: usize,
    /// The number of elements or members, which the caller increases as it encodes them.
    pub(crate) count: usize,
}

fn length_field(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("texts and documents are smaller than 4 GiB").to_le_bytes()
}
