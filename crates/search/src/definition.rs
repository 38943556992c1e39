//! The definition of an index, parsed from the arguments of FT.CREATE.

mod field;

pub use self::field::{Field, FieldKind, SortableMode};
use crate::arguments::{Arguments, bad_value, unsupported_option};
use crate::error::{Error, check_limit, quote};
use crate::limits::FIELDS_MAX;
use crate::text::StopWords;

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// Hashes. A field's identifier is the name of a hash field.
    Hash,
    /// JSON documents. A field's identifier is a path, which the caller must validate.
    Json,
}

/// The keys that an index covers, and its schema.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    storage: KeyType,
    prefixes: Vec<Vec<u8>>,
    fields: Vec<Field>,
    pub(crate) stop_words: StopWords,
}

impl Definition {
    /// Parses the arguments of FT.CREATE that follow the index name.
    pub fn parse(arguments: &[&[u8]]) -> Result<Self, Error> {
        let mut arguments = Arguments::new(arguments)?;
        let mut definition = Self {
            storage: KeyType::Hash,
            prefixes: Vec::new(),
            fields: Vec::new(),
            stop_words: StopWords::english(),
        };
        while !arguments.accept("SCHEMA") {
            definition.parse_option(&mut arguments)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Vec::new());
        }
        while let Some(identifier) = arguments.next() {
            let position = definition.fields.len();
            check_limit(position + 1, "the number of fields", FIELDS_MAX)?;
            let field = Field::parse(position, identifier, definition.storage, &mut arguments)?;
            if definition.field(&field.name).is_some() {
                return Err(Error::invalid(format!(
                    "Duplicate field in schema - {}; rename one of the fields with AS",
                    quote(&field.name)
                )));
            }
            definition.fields.push(field);
        }
        if definition.fields.is_empty() {
            return Err(missing_schema());
        }
        Ok(definition)
    }

    fn parse_option(&mut self, arguments: &mut Arguments<'_>) -> Result<(), Error> {
        let option = arguments.next().ok_or_else(missing_schema)?;
        match option.to_ascii_uppercase().as_slice() {
            b"ON" if arguments.accept("HASH") => self.storage = KeyType::Hash,
            b"ON" if arguments.accept("JSON") => self.storage = KeyType::Json,
            b"ON" => return Err(bad_value(arguments.value("ON")?, "ON", "HASH or JSON")),
            b"PREFIX" => {
                let prefixes = arguments.list("PREFIX")?;
                self.prefixes = prefixes.iter().map(|prefix| prefix.to_vec()).collect();
            }
            b"STOPWORDS" => self.stop_words = StopWords::new(arguments.list("STOPWORDS")?),
            b"LANGUAGE" if arguments.accept("english") => {}
            b"LANGUAGE" => {
                let feature = format!("LANGUAGE {}", quote(arguments.value("LANGUAGE")?));
                return Err(Error::unsupported(&feature, "use english"));
            }
            // Accept and ignore the default SCORE, which redis-py always sends. It multiplies all
            // scores by the same factor, and so cannot change the ranking.
            b"SCORE" => {
                arguments.number("SCORE")?;
            }
            _ => return Err(unsupported_option(option, "FT.CREATE")),
        }
        Ok(())
    }

    /// Returns the type of the keys that the index covers.
    pub fn storage(&self) -> KeyType {
        self.storage
    }

    /// Returns the key prefixes as declared. Without PREFIX, the only prefix is empty.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Returns sorted prefixes that do not overlap, so that a scan visits each key once.
    pub fn scan_prefixes(&self) -> Vec<&[u8]> {
        let mut prefixes: Vec<&[u8]> = self.prefixes.iter().map(Vec::as_slice).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }

    /// Returns whether `key` starts with one of the prefixes.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns the stop words, if STOPWORDS has changed the default list.
    pub fn custom_stop_words(&self) -> Option<impl Iterator<Item = &[u8]>> {
        (self.stop_words != StopWords::english()).then(|| self.stop_words.iter())
    }

    /// Returns the fields in schema order.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Returns the TEXT fields that can be queried.
    pub fn text_fields(&self) -> impl Iterator<Item = &Field> {
        let is_text = |field: &&Field| matches!(field.kind, FieldKind::Text { .. });
        self.fields.iter().filter(is_text).filter(|field| !field.no_index)
    }

    /// Finds a field by the case-sensitive name that queries use.
    pub fn field(&self, name: &[u8]) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }
}

fn missing_schema() -> Error {
    Error::invalid("No schema found; add SCHEMA and at least one field".to_owned())
}
