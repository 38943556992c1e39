//! Converts JSON text (RFC 8259) to the binary form, without building a tree.

use std::collections::BTreeMap;

use crate::budget::Budget;
use crate::compare::has_duplicate_names;
use crate::encoder::{Container, Encoder};
use crate::error::Error;
use crate::format;
use crate::limits::TEXT_BYTES_MAX;
use crate::scanner::{InputSyntax, Scanner};
use crate::value::Document;

/// Parses one JSON value, and fails as soon as the binary form exceeds `bytes_max` or
/// [`DOCUMENT_BYTES_MAX`](crate::limits::DOCUMENT_BYTES_MAX).
///
/// A name that occurs repeatedly in an object keeps its first position and its last value.
pub fn parse(text: &[u8], bytes_max: usize, budget: &mut Budget) -> Result<Document, Error> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::TextTooLarge(TEXT_BYTES_MAX));
    }
    budget.charge_bytes(text.len())?;
    let scanner = Scanner::new(text, InputSyntax::Json);
    let encoder = Encoder::writing(Vec::new(), bytes_max);
    let mut parser = Parser { scanner, encoder, budget };
    parser.value()?;
    if parser.scanner.peek().is_some() {
        return Err(parser.scanner.expected("the end of the text"));
    }
    let mut document = parser.encoder.finish();
    document.0.shrink_to_fit();
    Ok(document)
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    /// The output encoder. It also bounds the recursion, because it refuses to open too many
    /// containers.
    encoder: Encoder,
    budget: &'a mut Budget,
}

impl Parser<'_> {
    fn value(&mut self) -> Result<(), Error> {
        self.budget.charge_visits(1)?;
        if self.scanner.accept("[") {
            self.array()
        } else if self.scanner.accept("{") {
            self.object()
        } else {
            self.scanner.scalar(&mut self.encoder)
        }
    }

    fn array(&mut self) -> Result<(), Error> {
        let mut array = self.encoder.open(format::ARRAY)?;
        while !self.scanner.accept("]") {
            if array.count > 0 {
                self.scanner.require(",", "',' or ']'")?;
            }
            self.value()?;
            array.count += 1;
        }
        self.encoder.close(&array);
        Ok(())
    }

    fn object(&mut self) -> Result<(), Error> {
        let mut object = self.encoder.open(format::OBJECT)?;
        while !self.scanner.accept("}") {
            if object.count > 0 {
                self.scanner.require(",", "',' or '}'")?;
            }
            self.encoder.string(&self.scanner.string()?)?;
            self.scanner.require(":", "':'")?;
            self.value()?;
            object.count += 1;
        }
        self.encoder.close(&object);
        self.remove_duplicates(&object)
    }

    /// Re-encodes the object that was just closed if it contains duplicate names.
    fn remove_duplicates(&mut self, object: &Container) -> Result<(), Error> {
        let view = self.encoder.view(object);
        let members = view.as_object().expect("an object was encoded");
        if !has_duplicate_names(members.clone(), self.budget)? {
            return Ok(());
        }
        self.budget.charge_slow_steps(2 * members.len())?;
        self.budget.charge_bytes(2 * view.as_bytes().len())?;
        let mut last_values = BTreeMap::new();
        for (name, value) in members.clone() {
            last_values.insert(name, value);
        }
        let mut encoder = Encoder::writing(Vec::new(), view.as_bytes().len());
        let mut unique = encoder.open(format::OBJECT)?;
        for (name, _) in members {
            if let Some(value) = last_values.remove(name) {
                encoder.string(name)?;
                encoder.raw(value.as_bytes())?;
                unique.count += 1;
            }
        }
        encoder.close(&unique);
        self.encoder.discard(object);
        self.encoder.raw(&encoder.finish().into_bytes())
    }
}
