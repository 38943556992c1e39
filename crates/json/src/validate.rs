//! Checks that untrusted bytes are a document in binary form.

use crate::budget::Budget;
use crate::compare::has_duplicate_names;
use crate::error::Error;
use crate::format;
use crate::limits::{DEPTH_MAX, DOCUMENT_BYTES_MAX};
use crate::number::Number;
use crate::value::{Content, Elements, Kind, Value};

/// Returns a view of `bytes` if they are the one valid encoding of a document.
pub fn validate<'a>(bytes: &'a [u8], budget: &mut Budget) -> Result<Value<'a>, Error> {
    if bytes.len() > DOCUMENT_BYTES_MAX {
        return Err(Error::DocumentTooLarge(DOCUMENT_BYTES_MAX));
    }
    budget.charge_bytes(bytes.len())?;
    require(format::declared_size(bytes) == Some(bytes.len()), "the tag or size is wrong")?;
    let root = Value::from_trusted(bytes);
    check_value(root, 0, budget)?;
    Ok(root)
}

/// Invariant: `value` has a known tag and its declared size, so its top level can be decoded.
fn check_value(value: Value<'_>, depth: usize, budget: &mut Budget) -> Result<(), Error> {
    if let Some(children) = value.children() {
        check_children(children, depth + 1, budget)?;
    }
    let has_tag = |tag| value.as_bytes().first() == Some(&tag);
    match value.content() {
        Content::Null | Content::Boolean(_) | Content::Array(_) => Ok(()),
        Content::Number(Number::Integer(integer)) => {
            require(has_tag(format::integer_tag(integer)), "an integer has the wrong tag")
        }
        Content::Number(Number::Double(double)) => {
            require(double.is_finite(), "a double is not finite")
        }
        Content::String(string) => {
            let is_short = u8::try_from(string.len()).is_ok();
            require(has_tag(format::SHORT_STRING) == is_short, "a string has the wrong tag")?;
            require(str::from_utf8(string).is_ok(), "a string is not UTF-8")
        }
        Content::Object(members) => {
            require(!has_duplicate_names(members, budget)?, "an object has duplicate names")
        }
    }
}

fn check_children(
    mut children: Elements<'_>,
    depth: usize,
    budget: &mut Budget,
) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(Error::TooDeep);
    }
    while let Some((name, value)) = children.next_entry() {
        budget.charge_visits(1)?;
        if let Some(name) = name {
            require(name.kind() == Kind::String, "a member name is not a string")?;
            check_value(name, depth, budget)?;
        }
        check_value(value, depth, budget)?;
    }
    let is_complete = children.len() == 0 && children.span().is_empty();
    require(is_complete, "the contents of a container do not match its header")
}

fn require(condition: bool, reason: &'static str) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::InvalidBinary(reason)) }
}
