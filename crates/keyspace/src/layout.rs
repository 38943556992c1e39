//! Defines the storage format: the keys and values of all records in the engine, and their codecs.

pub(crate) mod clock_offset;
pub(crate) mod codec;
pub(crate) mod copies;
pub(crate) mod database;
pub(crate) mod foreign;
pub(crate) mod housekeeping;
pub(crate) mod index_counts;
pub(crate) mod key_set;
pub(crate) mod list_reply;
pub(crate) mod record;
pub mod reply_codec;
pub mod reply_size;
pub(crate) mod revision;
pub(crate) mod search_index;
pub(crate) mod search_state;
pub(crate) mod slot;
pub(crate) mod space;
pub(crate) mod staged;
pub(crate) mod system_space;
pub(crate) mod versioned_state;
