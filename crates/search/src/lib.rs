//! Parses FT.CREATE and FT.SEARCH, and evaluates queries exactly (`docs/design/documents.md`).
//!
//! The crate stores nothing and reads no clock. To answer a search, the caller:
//!
//! 1. parses a [`SearchRequest`] against the index's [`Definition`];
//! 2. fills in the [`Statistics`] from which the scores are computed;
//! 3. enumerates the keys under the index's prefixes, or only the candidates of
//!    [`SearchRequest::plan`];
//! 4. offers each [`Document`] to a [`Collector`], which counts its [`WorkBudget`];
//! 5. loads the requested [`Content`] for the rows of the [`Results`].

mod arguments;
mod collector;
mod definition;
mod document;
mod error;
mod folding;
pub mod limits;
mod matching;
mod pattern;
mod plan;
mod query;
mod ranking;
mod search;
mod sketch;
mod tag;
mod terms;
#[cfg(test)]
mod tests;
mod text;
mod vector;
mod words;
mod work;

pub use collector::{Collector, Results, Row};
pub use definition::{Definition, Field, FieldKind, KeyType, SortableMode};
pub use document::{Document, Value, Values, is_indexable};
pub use error::{Error, ErrorKind};
pub use plan::Plan;
pub use ranking::Statistics;
pub use search::{Content, ReturnField, ScanOrder, SearchRequest, timeout_of};
pub use sketch::sketches;
pub use tag::TagOptions;
pub use terms::{Term, TermFormat, Terms, WORDS_POSITION, WordTerms, terms, word_terms};
pub use vector::{Algorithm, ElementType, Metric, VectorOptions};
pub use work::{StopCondition, WorkBudget};
