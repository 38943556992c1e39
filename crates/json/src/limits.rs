//! Defines the limits on size, nesting and work.
//!
//! A limit decides whether a write succeeds, so all replicas must use the same values.

/// The maximum size of a document in binary form, which equals the maximum size of a string value.
pub const DOCUMENT_BYTES_MAX: usize = 32 << 20;
/// The maximum number of nested arrays and objects. This also bounds recursion over a document.
pub const DEPTH_MAX: usize = 128;
/// The maximum size of JSON text that is parsed or printed.
pub const TEXT_BYTES_MAX: usize = 256 << 20;
/// The maximum length of a number. The standard library saturates huge exponents, so it does not
/// round numbers of unlimited length correctly. Any double has an exact form within this limit.
pub const NUMBER_BYTES_MAX: usize = 4096;
/// The maximum size of a path, which bounds the time and memory needed to parse it.
pub const PATH_BYTES_MAX: usize = 64 << 10;
/// The maximum number of steps in a path, including its filters. Evaluation recurses per step.
pub const PATH_STEPS_MAX: usize = 256;
/// The maximum number of nested filters and parentheses in a path.
pub const FILTER_DEPTH_MAX: usize = 32;
/// The maximum number of matches of one path, which bounds the memory for results.
pub const MATCHES_MAX: usize = 1 << 20;
/// The maximum work of one command, in the units of [`Budget`](crate::Budget).
pub const WORK_MAX: u64 = 1 << 26;
/// The maximum number of bytes of user input that an error message quotes.
pub const EXCERPT_BYTES_MAX: usize = 64;

// Every document can be printed: one byte becomes at most six, as in `false,` or `\u0000`.
const _: () = assert!(6 * DOCUMENT_BYTES_MAX <= TEXT_BYTES_MAX);
// A path can reach every value.
const _: () = assert!(DEPTH_MAX <= PATH_STEPS_MAX);
