//! A client of the Redis protocol that blocks, for the commands that read and write data.

pub(crate) mod connection;
pub(crate) mod halt;
pub(crate) mod transfer;
