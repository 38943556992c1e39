//! Stores, queries and modifies JSON documents (`docs/design/documents.md`).
//!
//! ```text
//!   text ──► parse ──► Document ──► Value ─┬─► read::*  ──► text, or a result per match
//!   untrusted bytes ──► validate ──► Value ┴─► write::* ──► a new Document, and results
//! ```
//!
//! Every function depends only on its arguments, so all replicas compute the same bytes, errors
//! and work counts. The crate knows nothing about keys or protocols: the caller shapes a reply
//! from the results and the [`Dialect`] of the [`Path`].

mod budget;
mod compare;
mod encoder;
mod error;
mod format;
pub mod limits;
mod number;
mod parse;
mod path;
mod print;
pub mod read;
mod scanner;
#[cfg(test)]
mod tests;
mod validate;
mod value;
pub mod write;

pub use budget::Budget;
pub use error::{Error, InputExcerpt, SyntaxError};
pub use number::Number;
pub use parse::parse;
pub use path::{Dialect, Path, may_match_many};
pub use print::{PrintOptions, print};
pub use validate::validate;
pub use value::{Content, Document, Elements, Kind, MatchResults, Members, Value};
