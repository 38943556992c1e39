//! Presents a stored hash or JSON document to the query evaluator, and counts the lookups.

use std::cell::{Cell, OnceCell};

use quorate_api::Kind;
use quorate_engine::{EngineError, FoundValue, Reader};
use quorate_json::{self as json, Content, Path};
use quorate_search::{Document, Error, ErrorKind, Field, StopCondition, Value, Values, WorkBudget};

use crate::layout::record::Record;
use crate::layout::search_index::Schema;
use crate::types::dictionary::CollectionView;
use crate::types::hash::expiry::ExpiredFields;

/// Lookups are counted in the units of [`json::Budget`]: a visit to a value, or this many bytes.
const UNIT_BYTES: usize = 32;
/// This many units count as reading one record.
const RECORD_UNITS: u64 = 64;

/// A stored document whose lookups have a work limit.
pub(super) struct StoredDocument<'a> {
    schema: &'a Schema,
    source: DocumentData<'a>,
    records_max: u64,
    units: Cell<u64>,
    /// The engine's error, which cannot pass through the evaluator.
    failure: Cell<Option<EngineError>>,
}

enum DocumentData<'a> {
    Json(json::Value<'a>),
    Hash(HashDocument<'a>),
}

struct HashDocument<'a> {
    fields: CollectionView<'a>,
    expired: Option<ExpiredFields<'a>>,
    /// The values that have been read, by the field's position in the schema.
    values: Vec<OnceCell<Option<FoundValue<'a>>>>,
}

impl<'a> StoredDocument<'a> {
    /// Opens a `record` of the schema's type. Without `expired`, expired hash fields are visible.
    pub(super) fn open(
        reader: &'a dyn Reader,
        schema: &'a Schema,
        record: &'a Record<'_>,
        expired: Option<ExpiredFields<'a>>,
        records_max: u64,
    ) -> Result<Self, EngineError> {
        let count = schema.definition.fields().len();
        let source = if record.kind() == Kind::Json {
            DocumentData::Json(json::Value::from_trusted(record.payload()))
        } else {
            let values = (0..count).map(|_| OnceCell::new()).collect();
            DocumentData::Hash(HashDocument {
                fields: CollectionView::of(reader, record)?,
                expired,
                values,
            })
        };
        let units = Cell::new(count as u64);
        Ok(Self { schema, source, records_max, units, failure: Cell::new(None) })
    }

    /// Runs `evaluate` on the document, and returns its result and its work in records.
    pub(super) fn run<T>(
        self,
        interrupt: Option<StopCondition>,
        evaluate: impl FnOnce(&dyn Document, &mut WorkBudget) -> Result<T, Error>,
    ) -> Result<(Result<T, Error>, u64), EngineError> {
        let mut work = WorkBudget::new(self.records_max).with_interrupt(interrupt);
        let result = evaluate(&self, &mut work);
        match self.failure.take() {
            Some(error) => Err(error),
            None => Ok((result, work.records() + self.units.get() / RECORD_UNITS)),
        }
    }

    fn units_left(&self) -> Result<u64, Error> {
        let units_max = self.records_max.saturating_mul(RECORD_UNITS);
        units_max.checked_sub(self.units.get()).ok_or_else(Error::budget)
    }

    fn hash_values<'s>(
        &self,
        hash: &'s HashDocument<'a>,
        field: &Field,
    ) -> Result<Values<'s>, Error> {
        let cell = hash.values.get(field.position).expect("the field belongs to the schema");
        let found = match cell.get() {
            Some(found) => found,
            None => {
                let found = hash_field(&hash.fields, hash.expired.as_ref(), &field.identifier);
                let found = found.map_err(|error| {
                    self.failure.set(Some(error));
                    Error::budget()
                })?;
                let bytes = found.as_ref().map_or(0, FoundValue::len);
                self.units.update(|units| units + RECORD_UNITS / 2 + (bytes / UNIT_BYTES) as u64);
                self.units_left()?;
                cell.get_or_init(|| found)
            }
        };
        Ok(Box::new(found.as_deref().map(Value::Bytes).into_iter()))
    }

    fn json_values<'v>(&self, root: json::Value<'v>, path: &Path) -> Result<Values<'v>, Error> {
        let mut budget = json::Budget::new(self.units_left()?);
        let matches = path.select(root, &mut budget);
        self.units.update(|units| units + budget.spent());
        let matches = matches.map_err(|error| path_error(&error))?;
        let [only] = matches.as_slice() else {
            return Ok(Box::new(matches.into_iter().map(convert)));
        };
        Ok(match only.as_array() {
            Ok(elements) if elements.len() > 0 => Box::new(elements.map(convert)),
            Ok(_) => Box::new(std::iter::once(Value::Null)),
            Err(_) => Box::new(std::iter::once(convert(*only))),
        })
    }
}

impl Document for StoredDocument<'_> {
    fn values(&self, field: &Field) -> Result<Values<'_>, Error> {
        match &self.source {
            DocumentData::Hash(hash) => self.hash_values(hash, field),
            DocumentData::Json(root) => {
                let path = self.schema.paths.get(field.position).expect("each field has a path");
                self.json_values(*root, path)
            }
        }
    }
}

/// Returns the value of a hash field that exists and has not `expired`.
pub(super) fn hash_field<'a>(
    fields: &CollectionView<'a>,
    expired: Option<&ExpiredFields<'_>>,
    name: &[u8],
) -> Result<Option<FoundValue<'a>>, EngineError> {
    match expired {
        Some(expired) if expired.has(name)? => Ok(None),
        _ => fields.get(name),
    }
}

fn path_error(error: &json::Error) -> Error {
    match error {
        json::Error::BudgetExceeded => Error::budget(),
        _ => Error::new(ErrorKind::Limit, error.to_string()),
    }
}

fn convert(value: json::Value<'_>) -> Value<'_> {
    match value.content() {
        Content::Null => Value::Null,
        Content::Boolean(boolean) => Value::Boolean(boolean),
        Content::Number(number) => Value::Number(number.to_f64()),
        Content::String(string) => Value::String(string),
        Content::Array(_) | Content::Object(_) => Value::Container,
    }
}
