//! Tests the public interface of the crate.

mod commands;
mod encoding;
mod golden;
mod limits;
mod random;

use crate::{Budget, Document, Error, Path, PrintOptions, Value, parse, print, validate};

fn try_document(text: &str) -> Result<Document, Error> {
    parse(text.as_bytes(), usize::MAX, &mut Budget::default())
}

fn document(text: &str) -> Document {
    try_document(text).unwrap()
}

fn try_path(text: &str) -> Result<Path, Error> {
    Path::parse(text.as_bytes(), &mut Budget::default())
}

fn check(bytes: &[u8]) -> Result<Value<'_>, Error> {
    validate(bytes, &mut Budget::default())
}

/// Validates and prints a value.
fn text(value: Value<'_>) -> String {
    let value = check(value.as_bytes()).unwrap();
    String::from_utf8(print(value, PrintOptions::default(), &mut Budget::default()).unwrap())
        .unwrap()
}
