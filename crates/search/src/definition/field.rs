//! One field of a schema, with its type and options.

use crate::arguments::{Arguments, bad_value, unsupported_option};
use crate::error::{Error, check_limit, quote};
use crate::limits::DIMENSION_MAX;
use crate::{Algorithm, ElementType, KeyType, Metric, TagOptions, VectorOptions};

/// A field of a schema.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Field {
    /// The field's position in the schema, starting at 0.
    pub position: usize,
    /// The hash field or JSON path that holds the values.
    pub identifier: Vec<u8>,
    /// The name that queries use: the alias after AS, or else the identifier.
    pub name: Vec<u8>,
    /// The type, with its specific options.
    pub kind: FieldKind,
    /// How SORTBY compares the field's strings.
    pub sortable: SortableMode,
    /// INDEXEMPTY: queries can search for the empty string.
    pub index_empty: bool,
    /// INDEXMISSING: queries can use `ismissing`.
    pub index_missing: bool,
    /// NOINDEX: the field can be sorted and returned, but not queried.
    pub no_index: bool,
    /// WITHSUFFIXTRIE, retained for FT.INFO. The option only speeds up suffix queries in Redis.
    pub suffix_trie: bool,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FieldKind {
    /// Strings that match as a whole.
    Tag(TagOptions),
    /// Numbers, compared as doubles.
    Numeric,
    /// Strings that are split into words.
    Text {
        /// NOSTEM: the words of documents are not stemmed.
        no_stem: bool,
        /// WEIGHT, by which a score multiplies the occurrences in this field.
        weight: f64,
    },
    /// One vector per document.
    Vector(VectorOptions),
}

/// The effect of SORTABLE. SORTBY also accepts fields without that option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortableMode {
    /// The field is not declared SORTABLE. Strings sort by their bytes.
    No,
    /// Strings sort by their folded form.
    Normalized,
    /// SORTABLE UNF: strings sort by their bytes. A JSON index, a NUMERIC field and CASESENSITIVE
    /// each imply UNF.
    Unnormalized,
}

impl Field {
    pub(super) fn parse(
        position: usize,
        identifier: &[u8],
        storage: KeyType,
        arguments: &mut Arguments<'_>,
    ) -> Result<Self, Error> {
        let name = if arguments.accept("AS") { arguments.value("AS")? } else { identifier };
        let mut field = Self {
            position,
            identifier: identifier.to_vec(),
            name: name.to_vec(),
            kind: parse_kind(name, storage, arguments)?,
            sortable: SortableMode::No,
            index_empty: false,
            index_missing: false,
            no_index: false,
            suffix_trie: false,
        };
        while field.parse_option(storage, arguments)? {}
        let can_normalize = match field.kind {
            FieldKind::Tag(options) => !options.case_sensitive,
            FieldKind::Text { .. } => true,
            FieldKind::Numeric | FieldKind::Vector(_) => false,
        };
        if field.sortable == SortableMode::Normalized && !can_normalize {
            field.sortable = SortableMode::Unnormalized;
        }
        Ok(field)
    }

    /// Parses one option. Returns false if the next argument is not an option of this field.
    fn parse_option(
        &mut self,
        storage: KeyType,
        arguments: &mut Arguments<'_>,
    ) -> Result<bool, Error> {
        let holds_strings = matches!(self.kind, FieldKind::Tag(_) | FieldKind::Text { .. });
        match &mut self.kind {
            _ if arguments.accept("INDEXMISSING") => self.index_missing = true,
            FieldKind::Vector(_) => return Ok(false),
            FieldKind::Tag(options) if arguments.accept("SEPARATOR") => {
                match arguments.value("SEPARATOR")? {
                    [separator] => options.separator = Some(*separator),
                    other => return Err(bad_value(other, "SEPARATOR", "a single character")),
                }
            }
            FieldKind::Tag(options) if arguments.accept("CASESENSITIVE") => {
                options.case_sensitive = true;
            }
            FieldKind::Text { no_stem, .. } if arguments.accept("NOSTEM") => *no_stem = true,
            FieldKind::Text { weight, .. } if arguments.accept("WEIGHT") => {
                *weight = arguments.number("WEIGHT")?;
            }
            FieldKind::Text { .. } if arguments.accept("PHONETIC") => {
                return Err(unsupported_option(b"PHONETIC", "TEXT"));
            }
            _ if holds_strings && arguments.accept("INDEXEMPTY") => self.index_empty = true,
            _ if holds_strings && arguments.accept("WITHSUFFIXTRIE") => self.suffix_trie = true,
            _ if arguments.accept("NOINDEX") => self.no_index = true,
            _ if arguments.accept("SORTABLE") => {
                if arguments.accept("UNF") || storage == KeyType::Json {
                    self.sortable = SortableMode::Unnormalized;
                } else {
                    self.sortable = SortableMode::Normalized;
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn parse_kind(
    name: &[u8],
    storage: KeyType,
    arguments: &mut Arguments<'_>,
) -> Result<FieldKind, Error> {
    const REMEDY: &str = "use TAG, NUMERIC, TEXT or VECTOR";
    let kind = arguments.next().unwrap_or_default();
    match kind.to_ascii_uppercase().as_slice() {
        b"TAG" => {
            let separator = if storage == KeyType::Hash { Some(b',') } else { None };
            Ok(FieldKind::Tag(TagOptions { separator, case_sensitive: false }))
        }
        b"NUMERIC" => Ok(FieldKind::Numeric),
        b"TEXT" => Ok(FieldKind::Text { no_stem: false, weight: 1.0 }),
        b"VECTOR" => parse_vector(arguments).map(FieldKind::Vector),
        b"GEO" | b"GEOSHAPE" => {
            Err(Error::unsupported(&format!("the field type {}", quote(kind)), REMEDY))
        }
        _ => Err(Error::invalid(format!("Invalid field type for field {}; {REMEDY}", quote(name)))),
    }
}

fn parse_vector(arguments: &mut Arguments<'_>) -> Result<VectorOptions, Error> {
    let mut algorithm = if arguments.accept("FLAT") {
        Algorithm::Flat
    } else if arguments.accept("HNSW") {
        Algorithm::Hnsw { edges: 16, ef_construction: 200 }
    } else {
        let feature = format!("the vector algorithm {}", quote(arguments.value("VECTOR")?));
        return Err(Error::unsupported(&feature, "use FLAT or HNSW"));
    };
    let mut attributes = Arguments::new(arguments.list("VECTOR")?)?;
    let mut element = None;
    let mut metric = None;
    let mut dimension = 0;
    while let Some(name) = attributes.next() {
        match name.to_ascii_uppercase().as_slice() {
            b"TYPE" if attributes.accept("FLOAT32") => element = Some(ElementType::Float32),
            b"TYPE" if attributes.accept("FLOAT64") => element = Some(ElementType::Float64),
            b"TYPE" => {
                let feature = format!("the vector type {}", quote(attributes.value("TYPE")?));
                return Err(Error::unsupported(&feature, "use FLOAT32 or FLOAT64"));
            }
            b"DIM" => dimension = attributes.integer("DIM")?,
            b"DISTANCE_METRIC" => {
                let value = attributes.value("DISTANCE_METRIC")?;
                metric = Some(match value.to_ascii_uppercase().as_slice() {
                    b"L2" => Metric::L2,
                    b"IP" => Metric::InnerProduct,
                    b"COSINE" => Metric::Cosine,
                    _ => return Err(bad_value(value, "DISTANCE_METRIC", "L2, IP or COSINE")),
                });
            }
            b"M" if let Algorithm::Hnsw { edges, .. } = &mut algorithm => {
                *edges = attributes.integer("M")?;
            }
            b"EF_CONSTRUCTION" if let Algorithm::Hnsw { ef_construction, .. } = &mut algorithm => {
                *ef_construction = attributes.integer("EF_CONSTRUCTION")?;
            }
            // Tuning attributes cannot change the result of an exact search.
            b"INITIAL_CAP" | b"BLOCK_SIZE" | b"M" | b"EF_CONSTRUCTION" | b"EF_RUNTIME" => {
                attributes.integer(&quote(name))?;
            }
            b"EPSILON" => {
                attributes.number("EPSILON")?;
            }
            _ => return Err(unsupported_option(name, "VECTOR")),
        }
    }
    check_limit(dimension, "DIM", DIMENSION_MAX)?;
    let (Some(element), Some(metric), 1..) = (element, metric, dimension) else {
        let remedy = "specify TYPE, DISTANCE_METRIC and a positive DIM";
        return Err(Error::invalid(format!("Missing mandatory parameter of VECTOR; {remedy}")));
    };
    Ok(VectorOptions { algorithm, element, dimension, metric })
}
