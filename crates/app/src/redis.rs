//! A client of the Redis protocol that blocks, for `import` and `export`.

pub(crate) mod connection;
pub(crate) mod halt;
pub(crate) mod transfer;
