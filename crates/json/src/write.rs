//! Implements the operations of the JSON commands that modify a document.
//!
//! An operation plans one edit per distinct match, measures the new document, and only then
//! allocates and encodes it. The original is never modified, so a failure changes nothing.
//!
//! Matches and their results are computed from the original document. A value that matches
//! repeatedly is edited once. If one match contains another, the inner edit applies first.

mod arrays;
mod edit;
mod merge;
mod rewrite;
mod scalars;
mod target;
mod values;

pub use arrays::{TrimRange, array_append, array_insert, array_pop, array_trim};
pub use merge::MemberOrder;
pub use scalars::{increment, multiply, power, string_append, toggle};
pub use target::{Change, CommandResult, Target};
pub use values::{Condition, clear, create, delete, merge, set};
