//! Tools for the data directory of a node that has stopped.
//!
//! `inspect` shows what is in it, `recover` makes a new cluster of what one survivor has, and
//! `backup` makes one of a backup. They read with the code that a start uses, through an overlay:
//! looking changes nothing. `archive` brings a backup to a later entry.

pub mod archive;
pub mod backup;
mod fresh_log;
pub mod inspect;
mod new_state;
mod owners;
pub mod recover;
mod stored;
