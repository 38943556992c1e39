//! Detects that the times in an archive are ahead of the wall clock.
//!
//! The time of the log never goes backwards, so it stays ahead for a long time after a wrong clock
//! was corrected. A wall-clock time then selects an earlier state than the operator expects.

use std::io;

use super::group::if_readable;
use super::listing::backups_of;
use super::spans::archived_after;
use crate::Destination;

/// The clocks of a healthy cluster, and the parts of one backup, can differ by this much.
const TOLERANCE_MS: u64 = 10_000;
/// How many backups are read, starting with the last one before the target.
const COMPARED_MAX: usize = 4;

/// Returns how far the log timestamps of `cluster` were ahead of the wall clock around `target_ms`,
/// if the backup location shows that they were. A backup records both the log's time and the wall
/// clock, and no archived entry should be later than `now_ms`.
///
/// # Errors
/// The destination failed.
pub fn log_ahead_ms(
    destination: &dyn Destination,
    (cluster, target_ms): (&str, u64),
    now_ms: u64,
) -> io::Result<Option<u64>> {
    let backups = backups_of(destination, cluster)?;
    let Some(newest) = backups.last() else { return Ok(None) };
    let end_ms = archived_after(destination, newest)?.unwrap_or(newest.0.at_ms);
    let mut ahead_ms = end_ms.saturating_sub(now_ms);
    let first = backups.iter().rposition(|(name, _)| name.at_ms <= target_ms).unwrap_or(0);
    for backup in backups.iter().skip(first).take(COMPARED_MAX) {
        if let Some(contents) = if_readable(destination, backup)?
            && contents.header.taken_ms > 0
        {
            let log_ms = contents.groups().map(|(_, state)| state.at_ms).max().unwrap_or(0);
            ahead_ms = ahead_ms.max(log_ms.saturating_sub(contents.header.taken_ms));
        }
    }
    Ok((ahead_ms > TOLERANCE_MS).then_some(ahead_ms))
}
