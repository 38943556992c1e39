//! A search request, parsed from the arguments of FT.SEARCH.

use std::time::Duration;

use crate::arguments::{Arguments, unsupported_option};
use crate::error::{Error, check_limit, quote};
use crate::limits::{LIST_ITEMS_MAX, ROWS_MAX};
use crate::query::{self, Clause, Dialect, Query, QueryOptions};
use crate::ranking::{Scorer, scored_clauses};
use crate::{Definition, Field, FieldKind, Plan, Statistics, TermFormat, plan, terms};

/// The number of rows that a search without LIMIT returns.
const DEFAULT_ROWS: usize = 10;

/// What the reply contains for each row, in addition to the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Nothing: NOCONTENT or `RETURN 0`.
    None,
    /// The whole document.
    All,
    /// The fields that RETURN lists.
    Fields(Vec<ReturnField>),
}

/// One field of a RETURN clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReturnField {
    /// The name of a schema field, the distance or a hash field, or a JSON path.
    pub identifier: Vec<u8>,
    /// The name in the reply: the alias after AS, or else the identifier.
    pub name: Vec<u8>,
}

/// An order in which to offer documents to a search for `*`, so that the search can stop once its
/// [rows are final](crate::Collector::is_final_at). The caller then supplies the total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanOrder {
    /// The order of the keys.
    Keys,
    /// The order of a NUMERIC field's postings. Documents without a number are not among them.
    Numbers {
        /// The field's position in the schema.
        field: usize,
        /// The scan starts at the largest number.
        is_descending: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SortBy<'a> {
    Key,
    Score,
    Distance,
    Field(&'a Field),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

/// A search that has been validated against the definition of an index.
#[derive(Debug)]
pub struct SearchRequest<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) query: Query<'a>,
    pub(crate) sort_by: SortBy<'a>,
    pub(crate) direction: Direction,
    pub(crate) offset: usize,
    pub(crate) count: usize,
    pub(crate) scorer: Scorer,
    pub(crate) with_scores: bool,
    content: Content,
}

/// Returns the TIMEOUT among the arguments of FT.SEARCH that follow the index name. The caller
/// enforces the timeout. The result is `None` for `TIMEOUT 0`, and if the options are malformed.
pub fn timeout_of(arguments: &[&[u8]]) -> Option<Duration> {
    let (_, options) = Options::parse_all(arguments).ok()?;
    options.timeout.filter(|timeout| !timeout.is_zero())
}

impl<'a> SearchRequest<'a> {
    /// Parses the arguments of FT.SEARCH that follow the index name, starting with the query.
    pub fn parse(definition: &'a Definition, arguments: &[&[u8]]) -> Result<Self, Error> {
        let (text, options) = Options::parse_all(arguments)?;
        let query = query::parse(definition, text, &options.query)?;
        let (sort_by, direction) = match options.sort {
            Some((name, direction)) => (resolve_sort(definition, &query, name)?, direction),
            None if query.knn.is_some() => (SortBy::Distance, Direction::Ascending),
            None if scored_clauses(&query.filter).is_empty() => (SortBy::Key, Direction::Ascending),
            None => (SortBy::Score, Direction::Ascending),
        };
        let content = match options.returned {
            _ if options.no_content => Content::None,
            Some(fields) if fields.is_empty() => Content::None,
            Some(fields) => Content::Fields(fields),
            None => Content::All,
        };
        let (offset, count) = options.limit.unwrap_or((0, DEFAULT_ROWS));
        let Options { scorer, with_scores, .. } = options;
        Ok(Self {
            definition,
            query,
            sort_by,
            direction,
            offset,
            count,
            scorer,
            with_scores,
            content,
        })
    }

    /// Returns what the reply must contain for each row.
    pub fn content(&self) -> &Content {
        &self.content
    }

    pub(crate) fn needs_scores(&self) -> bool {
        self.count > 0 && (self.with_scores || matches!(self.sort_by, SortBy::Score))
    }

    /// Returns empty statistics for the caller to complete, if the reply depends on any.
    pub fn statistics(&self) -> Option<Statistics> {
        let has_words = self.needs_scores() && !scored_clauses(&self.query.filter).is_empty();
        has_words.then(|| Statistics::of(&self.query.filter))
    }

    /// Returns the name of [`Row::distance`](crate::Row::distance), if the query yields a distance.
    pub fn distance_name(&self) -> Option<&[u8]> {
        self.query.distance_name.as_deref()
    }

    /// Returns the schema field of SORTBY, which Redis lists first in a row's content.
    pub fn sort_field(&self) -> Option<&'a Field> {
        match self.sort_by {
            SortBy::Field(field) => Some(field),
            SortBy::Key | SortBy::Score | SortBy::Distance => None,
        }
    }

    /// Returns the postings that contain every matching document, and possibly others. Every
    /// document of the index must have terms of the format `oldest` or later.
    pub fn plan(&self, oldest: TermFormat) -> Plan {
        plan::plan(&self.query.filter, oldest)
    }

    /// Returns the schema position of a VECTOR field in which every matching document has a vector.
    /// The sketch (16-bit approximation) of that vector can [exclude](crate::Collector::excludes) a
    /// document without reading it.
    pub fn vector_field(&self) -> Option<usize> {
        self.query.required_vector().map(|(field, ..)| field.position)
    }

    /// Returns a scan order that finds the reply's rows without reading all documents. Only a query
    /// that matches every document can have such an order.
    pub fn walk(&self, oldest: TermFormat) -> Option<ScanOrder> {
        let matches_all =
            matches!(&self.query.filter, Clause::And(operands) if operands.is_empty());
        match self.sort_by {
            _ if !matches_all || self.query.knn.is_some() => None,
            _ if self.count == 0 => Some(ScanOrder::Keys),
            SortBy::Key => Some(ScanOrder::Keys),
            SortBy::Field(field) if field.kind == FieldKind::Numeric => {
                let is_descending = self.direction == Direction::Descending;
                let walk = ScanOrder::Numbers { field: field.position, is_descending };
                terms::has_terms(field, oldest).then_some(walk)
            }
            SortBy::Field(_) | SortBy::Score | SortBy::Distance => None,
        }
    }
}

fn resolve_sort<'a>(
    definition: &'a Definition,
    query: &Query<'_>,
    name: &[u8],
) -> Result<SortBy<'a>, Error> {
    match definition.field(name) {
        Some(Field { kind: FieldKind::Vector(_), .. }) => {
            Err(Error::unsupported("SORTBY on a VECTOR field", "sort by its distance"))
        }
        Some(field) => Ok(SortBy::Field(field)),
        None if query.distance_name.as_deref() == Some(name) => Ok(SortBy::Distance),
        None => Err(Error::invalid(format!(
            "Property {} not loaded nor in schema; sort by a schema field or the distance",
            quote(name)
        ))),
    }
}

/// The options of FT.SEARCH. They are parsed first, because the query depends on some of them.
#[derive(Default)]
struct Options<'a> {
    query: QueryOptions<'a>,
    scorer: Scorer,
    with_scores: bool,
    no_content: bool,
    returned: Option<Vec<ReturnField>>,
    sort: Option<(&'a [u8], Direction)>,
    /// The offset and the count.
    limit: Option<(usize, usize)>,
    timeout: Option<Duration>,
}

impl<'a> Options<'a> {
    /// Returns the text of the query, and the options that follow it.
    fn parse_all(arguments: &'a [&'a [u8]]) -> Result<(&'a [u8], Self), Error> {
        let mut arguments = Arguments::new(arguments)?;
        let text = arguments.value("FT.SEARCH")?;
        let mut options = Self::default();
        while let Some(option) = arguments.next() {
            options.parse(option, &mut arguments)?;
        }
        Ok((text, options))
    }

    fn parse(&mut self, option: &[u8], arguments: &mut Arguments<'a>) -> Result<(), Error> {
        match option.to_ascii_uppercase().as_slice() {
            b"NOCONTENT" => self.no_content = true,
            b"WITHSCORES" => self.with_scores = true,
            b"SCORER" => self.scorer = Scorer::parse(arguments.value("SCORER")?)?,
            b"VERBATIM" => self.query.is_verbatim = true,
            b"FILTER" => {
                let mut value = || arguments.value("FILTER");
                self.query.filters.push([value()?, value()?, value()?]);
            }
            b"RETURN" => self.parse_return(arguments)?,
            b"PARAMS" if self.query.parameters.is_empty() => self.parse_parameters(arguments)?,
            b"SORTBY" if self.sort.is_none() => {
                let name = arguments.value("SORTBY")?;
                if arguments.accept("DESC") {
                    self.sort = Some((name, Direction::Descending));
                } else {
                    arguments.accept("ASC");
                    self.sort = Some((name, Direction::Ascending));
                }
            }
            b"PARAMS" | b"SORTBY" => {
                let message = format!("the option {} is repeated; use it once", quote(option));
                return Err(Error::invalid(message));
            }
            b"LIMIT" => {
                let offset = arguments.integer("LIMIT")?;
                let count = arguments.integer("LIMIT")?;
                check_limit(offset.saturating_add(count), "LIMIT", ROWS_MAX)?;
                self.limit = Some((offset, count));
            }
            b"TIMEOUT" => {
                self.timeout = Some(Duration::from_millis(arguments.integer("TIMEOUT")? as u64));
            }
            b"DIALECT" => match arguments.integer("DIALECT")? {
                1 => self.query.dialect = Dialect::One,
                2 => self.query.dialect = Dialect::Two,
                other => {
                    return Err(Error::unsupported(&format!("DIALECT {other}"), "use DIALECT 2"));
                }
            },
            _ => return Err(unsupported_option(option, "FT.SEARCH")),
        }
        Ok(())
    }

    fn parse_return(&mut self, arguments: &mut Arguments<'a>) -> Result<(), Error> {
        let mut list = Arguments::new(arguments.list("RETURN")?)?;
        let fields = self.returned.get_or_insert_default();
        while let Some(identifier) = list.next() {
            let name = if list.accept("AS") { list.value("AS")? } else { identifier };
            fields.push(ReturnField { identifier: identifier.to_vec(), name: name.to_vec() });
        }
        check_limit(fields.len(), "the number of RETURN fields", LIST_ITEMS_MAX)
    }

    fn parse_parameters(&mut self, arguments: &mut Arguments<'a>) -> Result<(), Error> {
        let mut list = Arguments::new(arguments.list("PARAMS")?)?;
        while let Some(name) = list.next() {
            if self.query.parameters.insert(name, list.value("PARAMS")?).is_some() {
                let message = format!("Duplicate parameter {}; define it once", quote(name));
                return Err(Error::invalid(message));
            }
        }
        Ok(())
    }
}
