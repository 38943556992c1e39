//! Holds a connection's state for an RDB download with SYNC.

use quorate_api::audit::OpenRecord;
use quorate_api::backup::{Backing, Export};
use quorate_api::{Backup, Consistency};

/// What REPLCONF has said.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncOptions {
    /// The client needs no length beforehand: a mark ends the file.
    pub(super) takes_mark: bool,
    /// The client expects no commands after the file.
    pub(super) is_file_only: bool,
    pub(super) export: Export,
    pub(super) consistency: Option<Consistency>,
}

/// How far SYNC is.
pub(crate) enum Sending {
    /// The node has not begun the file yet.
    Asked(Backing, Option<OpenRecord>),
    /// It is being sent, and `mark` follows it.
    Parts { file: Backup, mark: String },
}
