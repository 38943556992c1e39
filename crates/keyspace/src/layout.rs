//! The bytes: the keys of all records, what records hold, and their codecs.

pub(crate) mod codec;
pub(crate) mod copies;
pub(crate) mod database;
pub(crate) mod foreign;
pub(crate) mod housekeeping;
pub(crate) mod record;
pub mod reply_codec;
pub mod reply_size;
pub(crate) mod revision;
pub(crate) mod slot;
pub(crate) mod space;
pub(crate) mod system_space;
pub(crate) mod versioned_state;
