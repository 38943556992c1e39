//! Parses FT.CREATE and FT.SEARCH, and evaluates queries exactly (`docs/design/documents.md`).
//!
//! The crate stores nothing and reads no clock. To answer a search, the caller:
//!
//! 1. parses a [`Search`] against the index's [`Definition`];
//! 2. enumerates the keys under the index's prefixes, or only the candidates of [`Search::plan`];
//! 3. offers each [`Document`] to a [`Collector`], which counts its [`Work`];
//! 4. loads the requested [`Content`] for the rows of the [`Results`].

mod arguments;
mod collector;
mod definition;
mod document;
mod error;
pub mod limits;
mod matching;
mod postings;
mod query;
mod search;
mod tag;
#[cfg(test)]
mod tests;
mod text;
mod vector;
mod work;

pub use collector::{Collector, Results, Row};
pub use definition::{Definition, Field, FieldKind, Sortable, Storage};
pub use document::{Document, Value, Values, is_indexable};
pub use error::{Error, ErrorKind};
pub use postings::{Plan, Term, Terms, terms};
pub use search::{Content, ReturnField, Search};
pub use tag::TagOptions;
pub use vector::{Algorithm, Element, Metric, VectorOptions};
pub use work::Work;
