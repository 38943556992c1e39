//! Loads the fields that FT.SEARCH returns for each document.

use std::collections::BTreeSet;

use quorate_api::{CommandId, Kind, OwnedArgs, Reply, encoded};
use quorate_json::{self as json, Number, Path, PrintOptions};
use quorate_search::{Content, Row, SearchRequest};

use super::document::hash_field;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::layout::search_index::Schema;
use crate::types::dictionary::{self, CollectionView};
use crate::types::hash::{self, expiry::ExpiredFields};
use crate::types::json::work::in_read;

/// Where a returned field gets its value.
enum FieldSource<'a> {
    Distance,
    HashField(&'a [u8]),
    Path(Path),
}

/// The fields that a search returns, resolved against the schema.
pub(super) struct Projection<'a> {
    on: &'a ReadContext<'a>,
    content: &'a Content,
    /// Each field's name in the reply, with its source.
    fields: Vec<(&'a [u8], FieldSource<'a>)>,
}

impl<'a> Projection<'a> {
    pub(super) fn new(
        on: &'a ReadContext<'a>,
        schema: &'a Schema,
        search: &'a SearchRequest<'_>,
    ) -> Result<Self, EarlyExit> {
        let is_json = schema.kind() == Kind::Json;
        // As in Redis, the distance and the sort field precede the other fields.
        let sort_name = search.sort_field().map(|field| field.name.as_slice());
        let leading = Vec::from_iter(search.distance_name().into_iter().chain(sort_name));
        let mut wanted: Vec<(&[u8], &[u8])> = Vec::new();
        if let Content::Fields(fields) = search.content() {
            wanted.extend(fields.iter().map(|it| (it.name.as_slice(), it.identifier.as_slice())));
            wanted.sort_by_key(|(name, _)| !leading.contains(name));
        } else {
            let root = is_json.then_some(b"$".as_slice());
            wanted.extend(leading.into_iter().chain(root).map(|name| (name, name)));
        }
        let mut names = BTreeSet::new();
        wanted.retain(|(name, _)| names.insert(*name));
        let mut projection = Self { on, content: search.content(), fields: Vec::new() };
        for (name, identifier) in wanted {
            let field = schema.definition.field(identifier);
            let location = field.map_or(identifier, |field| &field.identifier);
            let source = if Some(identifier) == search.distance_name() {
                FieldSource::Distance
            } else if !is_json {
                FieldSource::HashField(location)
            } else if field.is_some() || location.starts_with(b"$") {
                FieldSource::Path(in_read(on, |budget| Ok(Path::parse(location, budget)?))?)
            } else {
                continue;
            };
            projection.fields.push((name, source));
        }
        Ok(projection)
    }

    /// Returns the map of the row's fields, or `None` if the search returns only keys.
    pub(super) fn fields(&self, row: &Row) -> Result<Option<Reply>, EarlyExit> {
        if *self.content == Content::None {
            return Ok(None);
        }
        let record = self.on.peek(&row.key)?.expect("the search has read the same state");
        let mut pairs = Vec::new();
        for (name, source) in &self.fields {
            self.on.budgeted.spend_bytes(1, name.len())?;
            if let Some(value) = self.value(source, row, &record)? {
                self.on.budgeted.keep(name.len())?;
                pairs.push((self.on.copies.uncounted_reply(name), value));
            }
        }
        if *self.content == Content::All && record.kind() == Kind::Hash {
            let args = OwnedArgs::new([b"HGETALL".as_slice(), &row.key]);
            let all = hash::read(self.on, CommandId::Hgetall, args.as_args()).transpose()?;
            let Some(Reply::Map(mut all)) = all.map(encoded::expand) else {
                unreachable!("HGETALL returns a map")
            };
            all.retain(|(name, _)| pairs.iter().all(|(leading, _)| leading != name));
            pairs.append(&mut all);
        }
        Ok(Some(Reply::Map(pairs)))
    }

    fn value(
        &self,
        source: &FieldSource<'_>,
        row: &Row,
        record: &Record<'_>,
    ) -> Result<Option<Reply>, EarlyExit> {
        match source {
            FieldSource::Distance => {
                Ok(row.distance.map(|distance| Reply::Bulk(quorate_api::double(distance).into())))
            }
            FieldSource::HashField(name) => {
                let fields = CollectionView::of(self.on.reader, record)?;
                let found = hash_field(&fields, Some(&ExpiredFields::of(self.on, record)), name)?;
                Ok(found.map(|value| dictionary::reply(&value, self.on.copies)))
            }
            FieldSource::Path(path) => {
                let root = json::Value::from_trusted(record.payload());
                let found = in_read(self.on, |budget| Ok(path.first(root, budget)?))?;
                found.map(|value| self.json_reply(value)).transpose()
            }
        }
    }

    /// Returns a scalar as plain text, and a container as JSON.
    fn json_reply(&self, value: json::Value<'_>) -> CommandResult {
        self.on.budgeted.spend_bytes(0, value.as_bytes().len())?;
        let text: Vec<u8> = match value.content() {
            json::Content::Null => return Ok(Reply::Nil),
            json::Content::Boolean(boolean) => vec![b'0' + u8::from(boolean)],
            json::Content::Number(Number::Double(double)) => quorate_api::double(double).into(),
            json::Content::String(string) => string.to_vec(),
            _ => {
                in_read(self.on, |budget| Ok(json::print(value, PrintOptions::default(), budget)?))?
            }
        };
        self.on.budgeted.keep(text.len())?;
        Ok(Reply::Bulk(text.into()))
    }
}
