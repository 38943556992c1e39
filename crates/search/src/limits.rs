//! Limits on definitions, queries and results.

/// The total size of the arguments of FT.CREATE or FT.SEARCH. An empty argument counts as one byte.
pub const ARGUMENTS_BYTES_MAX: usize = 1024 * 1024;
/// The number of arguments in a counted list, such as PREFIX, STOPWORDS or PARAMS. It also limits
/// the fields of all RETURN clauses together.
pub const LIST_ITEMS_MAX: usize = 1024;
/// The number of fields in a schema.
pub const FIELDS_MAX: usize = 1024;
/// The dimension of a vector field.
pub const DIMENSION_MAX: usize = 32 * 1024;
/// The size of a query plus the size of each parameter that it refers to, counted once per use.
pub const QUERY_BYTES_MAX: usize = 512 * 1024;
/// The number of clauses, field names, tags and phrase words in a query.
pub const QUERY_ITEMS_MAX: usize = 16 * 1024;
/// How deeply the clauses of a query can be nested. Parsing and evaluation are recursive.
pub const QUERY_DEPTH_MAX: usize = 128;
/// LIMIT's offset plus count, and the number of neighbors of KNN.
pub const ROWS_MAX: usize = 1_000_000;
/// The total size of the keys and sort values that one search retains.
pub const COLLECTED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A document's word is truncated to this size before its escapes are removed, as in Redis.
pub const WORD_BYTES_MAX: usize = 128;
/// A document's tag is truncated to this size, as in Redis.
pub const TAG_BYTES_MAX: usize = 4096;
/// A posting contains only this many bytes of a tag, which keeps record keys short.
pub const TERM_BYTES_MAX: usize = 128;
/// The maximum number of distinct tags and numbers of a document, which bounds the postings that
/// one write changes.
pub const TERMS_MAX: usize = 4096;
/// The maximum number of indexed words, excluding stop words. A document with more is a candidate
/// of every search for a word.
pub const INDEXED_WORDS_MAX: usize = 4096;
/// The maximum size of a document's indexed text. A document with more text is a candidate of every
/// search for a word.
pub const INDEXED_TEXT_BYTES_MAX: usize = 256 * 1024;
/// An error message quotes at most this many bytes of a client's text.
pub const QUOTED_BYTES_MAX: usize = 64;
