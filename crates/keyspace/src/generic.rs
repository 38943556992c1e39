//! Implements the commands that operate on keys of any type or on entire databases.

pub(crate) mod databases;
pub(crate) mod expire;
pub(crate) mod keys;
pub(crate) mod kv;
pub(crate) mod listing;
pub(crate) mod memory;
pub(crate) mod object;
pub(crate) mod random;
pub(crate) mod restore;
pub(crate) mod scan;
pub(crate) mod slots;
pub(crate) mod sort;
pub(crate) mod transfer;

#[cfg(test)]
mod tests;
