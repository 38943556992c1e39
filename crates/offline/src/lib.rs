//! Provides tools that operate on the data directory of a stopped node.
//!
//! `inspect` shows the directory's contents, `recover` creates a new cluster from one surviving
//! node, and `backup` creates a new cluster from a backup. `archive` applies archived log entries
//! to a backup. The tools read a directory with the normal startup code through an in-memory
//! overlay, so reading never modifies the directory.

pub mod archive;
pub mod backup;
mod census;
mod fresh_log;
pub mod inspect;
mod new_state;
mod owners;
pub mod recover;
mod stored;
