//! Holds a connection's state for an RDB download with SYNC.

use quorate_api::audit::PendingRecord;
use quorate_api::backup::{BackupFuture, ExportOptions};
use quorate_api::{Backup, Consistency};

/// The options that the client has set with REPLCONF.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncOptions {
    /// `capa eof`: the client accepts a file that ends with a mark instead of starting with a
    /// length.
    pub(super) takes_mark: bool,
    /// `rdb-only 1`: the client expects no replication stream after the file.
    pub(super) is_file_only: bool,
    pub(super) export: ExportOptions,
    pub(super) consistency: Option<Consistency>,
}

/// The progress of the RDB transfer for SYNC.
pub(crate) enum RdbTransferProgress {
    /// The export has been requested, but the node has not started to produce the file.
    Asked(BackupFuture, Option<PendingRecord>),
    /// The file is being sent. `mark` is sent after the file to signal its end.
    Parts { file: Backup, mark: String },
}
