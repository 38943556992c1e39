//! Removes a large file without stalling other writes to the device.
//!
//! On a volume mounted with `discard`, the device receives all freed blocks at once, and other
//! writes wait until it has processed them. The file is therefore truncated in steps first.
//!
//! A removed file must remain intact for readers that still have it open. Each handle therefore
//! holds a shared lock, and a file is truncated only if it can be locked exclusively.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const STEP_BYTES: u64 = 512 * 1024;
/// The pause after each truncation step, as a multiple of the step's duration. A device that frees
/// blocks quickly thus gets short pauses.
const REST_TIMES: u32 = 2;
/// After this long, the remainder is freed at once: the caller has other work.
const TIME_MAX: Duration = Duration::from_secs(1);

/// Keeps a file that was just opened from being truncated by [`remove_gently`].
///
/// # Errors
/// Returns `NotFound` if the file was removed in the meantime, because it may already be truncated.
pub(super) fn keep_whole(file: File, path: &Path) -> io::Result<File> {
    // Without lock support, files are never truncated. If a remover holds the lock, the file is
    // already unlinked.
    file.try_lock_shared().unwrap_or_default();
    if file.metadata()?.nlink() == 0 && !fs::exists(path)? {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(file)
}

pub(super) fn remove_gently(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path);
    // Order matters: unlink the file before taking the lock, see `keep_whole`.
    fs::remove_file(path)?;
    if let Ok(file) = file
        && let Err(error) = truncate_in_steps(&file)
    {
        tracing::debug!(%error, file = %path.display(), "a removed file is freed at once");
    }
    Ok(())
}

fn truncate_in_steps(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    // Do not truncate a file that is open elsewhere or has another name, such as a copy by `cp -al`
    // or the target of a symbolic link.
    if metadata.nlink() > 0 || file.try_lock().is_err() {
        return Ok(());
    }
    let (began, mut len) = (Instant::now(), metadata.len());
    while len > STEP_BYTES && began.elapsed() < TIME_MAX {
        len -= STEP_BYTES;
        let step_began = Instant::now();
        file.set_len(len)?;
        thread::sleep(rest_after(step_began.elapsed(), began.elapsed()));
    }
    Ok(())
}

/// Returns the pause after a step. The pause is capped, because a stalled disk or a suspended host
/// can make a step take hours, and the log gets no new segment while its thread pauses here.
fn rest_after(step: Duration, so_far: Duration) -> Duration {
    (step * REST_TIMES).min(TIME_MAX.saturating_sub(so_far))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::OpenMode;

    const BYTES: u64 = 5 * STEP_BYTES + 1;

    fn large_file() -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        File::create(&path).unwrap().set_len(BYTES).unwrap();
        (dir, path)
    }

    #[test]
    fn file_removal_stops_pausing_once_its_time_limit_is_exceeded() {
        let (short, hour) = (Duration::from_millis(1), Duration::from_secs(3600));
        assert_eq!(rest_after(short, short), short * REST_TIMES);
        assert_eq!(rest_after(hour, hour), Duration::ZERO);
    }

    #[test]
    fn a_removed_file_that_is_not_open_is_truncated_and_a_late_open_fails() {
        let (_dir, path) = large_file();
        let late = File::open(&path).unwrap();
        remove_gently(&path).unwrap();
        assert_eq!(late.metadata().unwrap().len(), 1);
        assert_eq!(keep_whole(late, &path).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(remove_gently(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_file_that_is_still_open_is_not_truncated() {
        let (_dir, path) = large_file();
        let open = crate::real::env().disk.open(&path, OpenMode::Read).unwrap();
        remove_gently(&path).unwrap();
        assert!(!path.exists());
        assert_eq!(open.len().unwrap(), BYTES);
    }

    #[test]
    fn removing_a_hard_or_symbolic_link_does_not_truncate_the_linked_file() {
        let (dir, path) = large_file();
        let (hard, symbolic) = (dir.path().join("hard"), dir.path().join("symbolic"));
        fs::hard_link(&path, &hard).unwrap();
        std::os::unix::fs::symlink(&path, &symbolic).unwrap();
        for name in [symbolic, hard] {
            remove_gently(&name).unwrap();
            assert!(!name.exists());
            assert_eq!(fs::metadata(&path).unwrap().len(), BYTES);
        }
    }
}
