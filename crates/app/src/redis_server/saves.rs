//! Replaces the RDB file for SAVE and BGSAVE, and at a shutdown.

use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_api::backup::Backup;
use rustix::fs::Mode;

use super::data_files::{DataFiles, at, sync_dir};
use super::known_files::KnownFiles;

/// The maximum number of RDB files of Redis that are kept under another name.
const ORIGINALS_MAX: usize = 1_000;
/// The mode of a new RDB file, before the umask applies.
const NEW_FILE_MODE: u32 = 0o666;

impl DataFiles {
    /// Returns the modification time of the RDB file in Unix milliseconds, if the file exists.
    pub(super) fn saved_ms(&self) -> Option<u64> {
        let modified = fs::metadata(self.dump()).ok()?.modified().ok()?;
        u64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }

    /// Returns the warning for a shutdown after which Redis would not load the current data.
    pub(super) fn stale_warning(&self, is_saved: bool) -> Option<String> {
        let mut steps = Vec::new();
        if !is_saved {
            steps.push("start Quorate and send SHUTDOWN SAVE");
        }
        if self.is_append_only {
            steps.push("move the append-only files away, and start Redis with --appendonly no");
        }
        (!steps.is_empty()).then(|| {
            format!(
                "Redis could lose writes if it started with the files in {}. To return to \
                 Redis, {}",
                self.dir.display(),
                steps.join(", then ")
            )
        })
    }

    /// Writes `export` to a temporary file, and then replaces the RDB file. Blocks the thread.
    pub(super) fn save(&self, export: Backup) -> Result<(), String> {
        let partial = self.dir.join(format!("{}.partial", self.dump_name));
        let saved = write_export(&partial, export).and_then(|()| self.publish(&partial));
        if saved.is_err() {
            // If this fails too, the next save overwrites the file.
            drop(fs::remove_file(&partial));
        }
        saved
    }

    /// Order matters: after a crash at any point, the next start must know the RDB file.
    fn publish(&self, partial: &Path) -> Result<(), String> {
        let dump = self.dump();
        let mut known = self.prepare_replacement(partial)?;
        fs::rename(partial, &dump).map_err(at(&dump))?;
        sync_dir(&self.dir)?;
        known.keep_only(self.fingerprint(&dump)?.as_ref());
        known.write(&self.data_dir())
    }

    /// Prepares to replace the RDB file with `partial`, and records both files as known.
    pub(super) fn prepare_replacement(&self, partial: &Path) -> Result<KnownFiles, String> {
        let dump = self.dump();
        let old = self.fingerprint(&dump)?;
        // A backup script may run as another user.
        let permissions = if old.is_some() {
            fs::metadata(&dump).map_err(at(&dump))?.permissions()
        } else {
            Permissions::from_mode(NEW_FILE_MODE & !mode_bits(self.umask))
        };
        fs::set_permissions(partial, permissions).map_err(at(partial))?;
        let mut known = KnownFiles::read(self)?;
        known.keep_only(old.as_ref());
        if old.is_some() && known.saved.is_empty() {
            self.keep_original()?;
        }
        known.saved.extend(self.fingerprint(partial)?);
        known.write(&self.data_dir())?;
        Ok(known)
    }

    /// Gives an RDB file that this node has not written a second name, without replacing any file.
    fn keep_original(&self) -> Result<(), String> {
        let dump = self.dump();
        for number in 1..=ORIGINALS_MAX {
            let suffix = if number == 1 { String::new() } else { format!("-{number}") };
            let kept = self.dir.join(format!("{}.before-quorate{suffix}", self.dump_name));
            if !fs::exists(&kept).map_err(at(&kept))? {
                // With a link, the RDB file is never missing. Some volumes do not support links.
                let linked = fs::hard_link(&dump, &kept);
                linked.or_else(|_| fs::rename(&dump, &kept)).map_err(at(&kept))?;
                tracing::info!("the previous RDB file is kept as {}", kept.display());
                return sync_dir(&self.dir);
            }
        }
        Err(format!("remove some of the files {}.before-quorate-*", dump.display()))
    }
}

/// Returns the bits of `mode`, whose width depends on the platform.
fn mode_bits(mode: Mode) -> u32 {
    fn widen(bits: impl Into<u32>) -> u32 {
        bits.into()
    }
    widen(mode.bits())
}

/// Writes a complete export to `path`, durably.
fn write_export(path: &Path, mut export: Backup) -> Result<(), String> {
    let mut file = File::create(path).map_err(at(path))?;
    loop {
        match export.pieces.blocking_recv() {
            Some(Ok(bytes)) if bytes.is_empty() => return file.sync_all().map_err(at(path)),
            Some(Ok(bytes)) => file.write_all(&bytes).map_err(at(path))?,
            Some(Err(error)) => return Err(error.to_string()),
            None => return Err("the node has stopped".to_owned()),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// Returns an export of `chunks`. An empty chunk marks the end of a complete export.
    pub(in crate::redis_server) fn export(chunks: &[&[u8]]) -> Backup {
        let (sender, pieces) = mpsc::channel(chunks.len());
        for chunk in chunks {
            sender.try_send(Ok(chunk.to_vec().into())).unwrap();
        }
        Backup { index: 1, pieces }
    }

    #[test]
    fn saves_keep_each_foreign_file_once_and_an_incomplete_export_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let files = DataFiles { dir: dir.path().to_owned(), ..DataFiles::default() };
        let read = |name: &str| fs::read_to_string(files.dir.join(name)).unwrap();
        let count = || fs::read_dir(&files.dir).unwrap().count();
        fs::create_dir(files.data_dir()).unwrap();
        fs::write(files.dump(), "original").unwrap();

        assert!(files.save(export(&[b"cut"])).is_err());
        assert_eq!((read("dump.rdb").as_str(), count()), ("original", 2));
        for text in ["first", "second"] {
            files.save(export(&[text.as_bytes(), b""])).unwrap();
            assert_eq!(read("dump.rdb"), text);
        }
        assert_eq!((read("dump.rdb.before-quorate").as_str(), count()), ("original", 3));

        fs::write(files.dump(), "first").unwrap();
        files.save(export(&[b"third", b""])).unwrap();
        assert_eq!(read("dump.rdb.before-quorate-2"), "first");
    }
}
