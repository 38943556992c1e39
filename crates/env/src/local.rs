//! Provides an in-process network and an in-memory disk.
//!
//! Nodes in the same program communicate over a [`Network`], and a node without persistent storage
//! uses a [`MemoryDisk`]. Time, random numbers and threads still come from the operating system;
//! use the simulator for reproducible runs.

mod disk;
mod file;
mod network;
mod stream;
#[cfg(test)]
mod tests;

pub use disk::MemoryDisk;
pub use network::{Host, Network};
