//! The interface to hashes and JSON documents, and the conversion of their values to field types.

use std::borrow::Cow;

use crate::arguments::parse_number;
use crate::work::VISIT_STEPS;
use crate::{Definition, Error, Field, FieldKind, VectorOptions, WorkBudget};

/// A hash or JSON document that a search can test.
pub trait Document {
    /// Returns the values at the field's identifier.
    ///
    /// Must:
    /// - yield nothing if the field is missing or has expired;
    /// - yield one [`Value::Bytes`] for a hash field;
    /// - yield each match of a JSON path. If the only match is an array, yield its elements
    ///   instead, or [`Value::Null`] if the array is empty;
    /// - yield the same values on every call, and count the work of finding them;
    /// - fail if the lookup exceeds a budget or limit, because omitted values cause wrong results.
    ///
    /// The values of a VECTOR field form a single vector. FT.CREATE must therefore refuse a vector
    /// path that can have several matches.
    fn values(&self, field: &Field) -> Result<Values<'_>, Error>;
}

/// The values of a document's field.
pub type Values<'a> = Box<dyn Iterator<Item = Value<'a>> + 'a>;

/// One value of a document's field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value<'a> {
    /// The value of a hash field, which is parsed according to the field's type.
    Bytes(&'a [u8]),
    /// A JSON string.
    String(&'a [u8]),
    /// A JSON number.
    Number(f64),
    /// A JSON boolean, which a TAG field accepts as its only value: `true` or `false`.
    Boolean(bool),
    /// A JSON null, which matches no value but is not missing.
    Null,
    /// A JSON object or nested array, which no field type accepts.
    Container,
}

impl<'a> Value<'a> {
    pub(crate) fn as_string(self) -> Option<&'a [u8]> {
        match self {
            Self::Bytes(string) | Self::String(string) => Some(string),
            Self::Boolean(true) => Some(b"true"),
            Self::Boolean(false) => Some(b"false"),
            Self::Number(_) | Self::Null | Self::Container => None,
        }
    }

    /// Returns the value as a string, and charges for one pass over the string.
    pub(crate) fn string(self, work: &mut WorkBudget) -> Result<Option<&'a [u8]>, Error> {
        let string = self.as_string();
        work.charge(VISIT_STEPS + string.unwrap_or_default().len())?;
        Ok(string)
    }

    pub(crate) fn number(self, work: &mut WorkBudget) -> Result<Option<f64>, Error> {
        work.charge(VISIT_STEPS)?;
        match self {
            Self::Bytes(text) => {
                work.charge(text.len())?;
                Ok(parse_number(text))
            }
            Self::Number(number) => Ok(Some(number)),
            _ => Ok(None),
        }
    }
}

/// Returns a field's encoded vector, or `None` if the vector is missing or malformed.
pub(crate) fn vector<'a>(
    document: &'a dyn Document,
    field: &Field,
    options: VectorOptions,
    work: &mut WorkBudget,
) -> Result<Option<Cow<'a, [u8]>>, Error> {
    let mut encoded = Vec::new();
    for value in document.values(field)?.take(options.dimension + 1) {
        work.charge(1)?;
        match value {
            Value::Bytes(bytes) if bytes.len() == options.bytes() => return Ok(Some(bytes.into())),
            Value::Number(number) => options.element.encode(number, &mut encoded),
            _ => return Ok(None),
        }
    }
    Ok(if encoded.len() == options.bytes() { Some(encoded.into()) } else { None })
}

/// Returns whether every value fits the type of its field. Redis omits any other document from the
/// index, so that not even `*` finds it.
pub fn is_indexable(
    definition: &Definition,
    document: &dyn Document,
    work: &mut WorkBudget,
) -> Result<bool, Error> {
    are_valid(&mut definition.fields().iter(), document, work)
}

/// Returns whether every value of `fields` fits the type of its field.
pub(crate) fn are_valid(
    fields: &mut dyn Iterator<Item = &Field>,
    document: &dyn Document,
    work: &mut WorkBudget,
) -> Result<bool, Error> {
    for field in fields {
        work.charge(VISIT_STEPS)?;
        if let FieldKind::Vector(options) = field.kind
            && vector(document, field, options, work)?.is_some()
        {
            continue;
        }
        for value in document.values(field)? {
            work.charge(VISIT_STEPS)?;
            let fits = match (field.kind, value) {
                (_, Value::Null) => true,
                (FieldKind::Tag(_), Value::Boolean(_)) => document.values(field)?.nth(1).is_none(),
                (FieldKind::Numeric, _) => value.number(work)?.is_some(),
                (FieldKind::Vector(_), _) => false,
                _ => matches!(value, Value::Bytes(_) | Value::String(_)),
            };
            if !fits {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
