//! A search request, parsed from the arguments of FT.SEARCH.

use std::time::Duration;

use crate::arguments::{Arguments, unsupported_option};
use crate::error::{Error, check_limit, quote};
use crate::limits::{LIST_ITEMS_MAX, ROWS_MAX};
use crate::query::{self, Dialect, Parameters, Query};
use crate::{Definition, Field, FieldKind, Plan, postings};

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

#[derive(Clone, Copy, Debug)]
pub(crate) enum SortBy<'a> {
    Key,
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
pub struct Search<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) query: Query<'a>,
    pub(crate) sort_by: SortBy<'a>,
    pub(crate) direction: Direction,
    pub(crate) offset: usize,
    pub(crate) count: usize,
    content: Content,
    timeout: Option<Duration>,
}

impl<'a> Search<'a> {
    /// Parses the arguments of FT.SEARCH that follow the index name, starting with the query.
    pub fn parse(definition: &'a Definition, arguments: &[&[u8]]) -> Result<Self, Error> {
        let mut arguments = Arguments::new(arguments)?;
        let text = arguments.value("FT.SEARCH")?;
        let mut options = Options::default();
        while let Some(option) = arguments.next() {
            options.parse(option, &mut arguments)?;
        }
        let dialect = options.dialect.unwrap_or(Dialect::One);
        let query = query::parse(definition, text, &options.parameters, dialect)?;
        let (sort_by, direction) = match options.sort {
            Some((name, direction)) => (resolve_sort(definition, &query, name)?, direction),
            None => (SortBy::Key, Direction::Ascending),
        };
        let content = match options.returned {
            _ if options.no_content => Content::None,
            Some(fields) if fields.is_empty() => Content::None,
            Some(fields) => Content::Fields(fields),
            None => Content::All,
        };
        let (offset, count) = options.limit.unwrap_or((0, DEFAULT_ROWS));
        let timeout = options.timeout;
        Ok(Self { definition, query, sort_by, direction, offset, count, content, timeout })
    }

    /// Returns what the reply must contain for each row.
    pub fn content(&self) -> &Content {
        &self.content
    }

    /// Returns the value of TIMEOUT, which the caller enforces. Zero disables the timeout.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Returns the name of [`Row::distance`](crate::Row::distance), if the query yields a distance.
    pub fn distance_name(&self) -> Option<&[u8]> {
        self.query.distance_name.as_deref()
    }

    /// Returns the schema field of SORTBY, which Redis lists first in a row's content.
    pub fn sort_field(&self) -> Option<&'a Field> {
        match self.sort_by {
            SortBy::Field(field) => Some(field),
            SortBy::Key | SortBy::Distance => None,
        }
    }

    /// Returns the postings that contain every matching document, and possibly others.
    pub fn plan(&self) -> Plan {
        postings::plan(&self.query.filter)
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
    dialect: Option<Dialect>,
    parameters: Parameters<'a>,
    no_content: bool,
    returned: Option<Vec<ReturnField>>,
    sort: Option<(&'a [u8], Direction)>,
    /// The offset and the count.
    limit: Option<(usize, usize)>,
    timeout: Option<Duration>,
}

impl<'a> Options<'a> {
    fn parse(&mut self, option: &[u8], arguments: &mut Arguments<'a>) -> Result<(), Error> {
        match option.to_ascii_uppercase().as_slice() {
            b"NOCONTENT" => self.no_content = true,
            b"RETURN" => self.parse_return(arguments)?,
            b"PARAMS" if self.parameters.is_empty() => self.parse_parameters(arguments)?,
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
                1 => self.dialect = Some(Dialect::One),
                2 => self.dialect = Some(Dialect::Two),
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
            if self.parameters.insert(name, list.value("PARAMS")?).is_some() {
                let message = format!("Duplicate parameter {}; define it once", quote(name));
                return Err(Error::invalid(message));
            }
        }
        Ok(())
    }
}
