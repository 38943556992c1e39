//! Defines the validated options of `quorate import`.

use std::path::PathBuf;

use quorate_client::redis::connection::Endpoint;

use crate::mapping::KeyFilter;

/// The location of the source data.
#[derive(Debug)]
pub enum SourceLocation {
    /// An RDB file, a directory of append-only files, or a file with users.
    Files(PathBuf),
    /// A running server.
    Server(Endpoint),
}

/// Which users are copied, and how.
#[derive(Debug)]
pub struct UserOptions {
    /// True if only users are copied, and no keys (`--only-users`).
    pub are_alone: bool,
    /// True if an existing user with different rules is overwritten with the source's rules.
    pub replaces: bool,
    /// The names of the users to skip.
    pub skipped: Vec<String>,
}

/// The checked flags of `quorate import`.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are the switches of the command line")]
#[expect(missing_docs, reason = "the help of each flag says what it does")]
pub struct Options {
    pub source: SourceLocation,
    pub is_etcd: bool,
    pub cluster: Endpoint,
    pub addrs: Vec<String>,
    pub checks: bool,
    pub follows: bool,
    /// True if the cut-over starts automatically once the import has caught up.
    pub cuts_over: bool,
    pub scans: bool,
    pub restarts: bool,
    pub selection: KeyFilter,
    /// `None` if no users are copied.
    pub users: Option<UserOptions>,
    /// How many keys of each database are compared.
    pub compared_max: u64,
    pub spool_dir: PathBuf,
    pub psync: String,
}
