//! Validates the audit log settings.

use quorate::AuditLog;

use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::settings::{self, path};

const FILE_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=u64::MAX;
/// The allowed number of old audit log files. It is limited because each rotation renames them all.
const OLD_FILES: std::ops::RangeInclusive<u64> = 1..=1000;

/// The settings of the audit log; `None` if the node keeps none.
///
/// # Errors
/// A setting is not valid.
pub(crate) fn of_node(layers: &Layers) -> Result<Option<AuditLog>, Failure> {
    let file = layers.parse("audit-log", path::resolve)?;
    // Validate the other settings even without a file, to report typos early.
    let mut log = AuditLog::new(file.clone().unwrap_or_default());
    log.writes = layers.is_on("audit-writes")?;
    if let Some(bytes) = layers.parse("audit-log-size", |text| settings::bytes(text, FILE_BYTES))? {
        log.file_bytes = bytes;
    }
    if let Some(count) = layers.parse("audit-log-keep", |text| settings::number(text, OLD_FILES))? {
        log.old_files = u32::try_from(count).unwrap_or(u32::MAX);
    }
    if log.writes && file.is_none() {
        return Err(Failure::usage("--audit-writes needs --audit-log: specify the audit log file"));
    }
    Ok(file.map(|_| log))
}
