//! Replaces Redis' files with an export, for the save commands, the `save` rules and a shutdown.
//!
//! An append-only file may consist of an RDB file alone, so one export serves for both kinds. Each
//! kind is published by one rename: of the file itself, or of the manifest in Redis 7's directory.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use quorate_api::backup::{Backup, Target};
use rustix::fs::Mode;

use super::data_files::{DataFiles, FileKind, at, entries, sync_dir};
use super::known_files::KnownFiles;

/// The maximum number of Redis' original files that saves preserve under another name.
const ORIGINALS_MAX: usize = 1_000;
/// The modes of new files and directories, before the umask applies.
const NEW_FILE_MODE: u32 = 0o666;
const NEW_DIR_MODE: u32 = 0o755;

/// A saved RDB file, append-only file or manifest that is completely written, and only has to be
/// renamed from `partial` to `target`.
pub(super) struct PendingRename {
    pub(super) partial: PathBuf,
    pub(super) target: PathBuf,
    /// The files that the old manifest lists.
    superseded: Vec<PathBuf>,
}

impl DataFiles {
    /// Returns the modification time of the RDB file in Unix milliseconds, if the file exists.
    pub(super) fn saved_ms(&self) -> Option<u64> {
        let modified = fs::metadata(self.dump()).ok()?.modified().ok()?;
        u64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }

    /// Keeps the format of Valkey 9 if the existing files have it, because Valkey cannot load the
    /// TTLs of hash fields in Redis' format.
    pub(super) fn export_target(&self) -> Result<Target, String> {
        for kind in self.kinds() {
            let files = self.locate(kind)?.and_then(|source| self.loaded_files(&source));
            if let Some([base, ..]) = files.as_deref() {
                let mut head = Vec::new();
                let read = File::open(base).and_then(|file| file.take(6).read_to_end(&mut head));
                read.map_err(at(base))?;
                return Ok(if head == b"VALKEY" { Target::Valkey } else { Target::Any });
            }
        }
        Ok(Target::Any)
    }

    /// Writes `export` to a temporary file, and then replaces Redis' files. Blocks the thread.
    pub(super) fn save(&self, export: Backup) -> Result<(), String> {
        let partial = partial_of(&self.dump());
        let saved = write_export(&partial, export)
            .and_then(|()| self.kinds().try_for_each(|kind| self.publish(kind, &partial)));
        if saved.is_err() {
            // This only frees disk space. If it fails too, the next save replaces these files.
            drop(fs::remove_file(&partial));
            drop(fs::remove_file(partial_of(&self.dir.join(&self.append_file_name))));
            drop(self.remove_unlisted_saves());
        }
        saved
    }

    /// Replaces the files of this `kind` with `export`. Order matters: after a crash at any point,
    /// the next start must recognize the published files.
    pub(super) fn publish(&self, kind: FileKind, export: &Path) -> Result<(), String> {
        let PendingRename { partial, target, superseded } =
            self.prepare_replacement(kind, export)?;
        fs::rename(partial, &target).map_err(at(&target))?;
        sync_dir(target.parent().unwrap_or(&self.dir))?;
        let mut known = KnownFiles::read(self)?;
        known.keep_only(kind, self.fingerprint_of_kind(kind)?.as_ref());
        known.write(&self.data_dir())?;
        superseded.iter().try_for_each(|file| fs::remove_file(file).map_err(at(file)))?;
        self.remove_unlisted_saves()
    }

    /// Prepares to replace the files of this `kind` with `export`. Records the fingerprints of both
    /// the old files and `export`, so that the next start accepts either version.
    pub(super) fn prepare_replacement(
        &self,
        kind: FileKind,
        export: &Path,
    ) -> Result<PendingRename, String> {
        let source = self.locate(kind)?;
        let replacement = match (kind, &source) {
            (FileKind::Dump, _) => {
                let target = self.dump();
                fs::set_permissions(export, self.permissions_like(&target)?).map_err(at(export))?;
                PendingRename { partial: export.to_owned(), target, superseded: Vec::new() }
            }
            // A server from before Redis 7 would ignore a directory, and load the old file.
            (FileKind::AppendOnly, Some(file)) if !file.is_dir() => {
                let partial = partial_of(file);
                write_file(&partial, open(export)?, self.permissions_like(file)?)?;
                PendingRename { partial, target: file.clone(), superseded: Vec::new() }
            }
            (FileKind::AppendOnly, _) => self.prepare_manifest(export)?,
        };
        let (old, mut known) = (self.fingerprint_of_kind(kind)?, KnownFiles::read(self)?);
        known.keep_only(kind, old.as_ref());
        if let Some((_, source)) = old.zip(source)
            && known.saved(kind).is_empty()
        {
            self.keep_original(&source, &replacement)?;
        }
        known.saved(kind).extend(self.fingerprint(export)?);
        known.write(&self.data_dir())?;
        Ok(replacement)
    }

    /// Adds a copy of `export` to the append-only directory, and writes the manifest for that copy.
    /// With a link instead of a copy, overwriting the RDB file would change the base too.
    fn prepare_manifest(&self, export: &Path) -> Result<PendingRename, String> {
        let dir = self.dir.join(&self.append_dir_name);
        if !fs::exists(&dir).map_err(at(&dir))? {
            fs::create_dir(&dir).map_err(at(&dir))?;
            fs::set_permissions(&dir, self.masked(NEW_DIR_MODE)).map_err(at(&dir))?;
            sync_dir(&self.dir)?;
        }
        let last = entries(&dir)?.iter().filter_map(|file| self.save_number(file)).max();
        let number = last.unwrap_or(0).saturating_add(1);
        let [base, increments, partial] =
            ["base.rdb", "incr.aof", "partial"].map(|it| self.saved_name(number, it));
        let target = self.import_path(&dir);
        let permissions = self.permissions_like(&target)?;
        write_file(&dir.join(&base), open(export)?, permissions.clone())?;
        // Unless the manifest lists an incremental file, Redis would append to any leftover file
        // that has the default name of an incremental file.
        write_file(&dir.join(&increments), io::empty(), permissions.clone())?;
        let (base, increments) = (manifest_word(&base), manifest_word(&increments));
        let manifest = format!("file {base} seq 1 type b\nfile {increments} seq 1 type i\n");
        let partial = dir.join(partial);
        write_file(&partial, manifest.as_bytes(), permissions)?;
        sync_dir(&dir)?;
        Ok(PendingRename {
            partial,
            target,
            superseded: self.loaded_files(&dir).unwrap_or_default(),
        })
    }

    /// Removes what interrupted saves have left in the append-only directory.
    fn remove_unlisted_saves(&self) -> Result<(), String> {
        if !self.is_append_only {
            return Ok(());
        }
        let dir = self.dir.join(&self.append_dir_name);
        let listed = match self.loaded_files(&dir) {
            Some(listed) => listed,
            // A damaged manifest may still refer to any of the files.
            None if self.append_only()?.is_some() => return Ok(()),
            None => Vec::new(),
        };
        let mut files = entries(&dir)?;
        files.retain(|file| self.save_number(file).is_some() && !listed.contains(file));
        files.iter().try_for_each(|file| fs::remove_file(file).map_err(at(file)))
    }

    /// Returns the permissions for a file that replaces `old`. A backup script may run as another
    /// user.
    fn permissions_like(&self, old: &Path) -> Result<Permissions, String> {
        match fs::metadata(old) {
            Ok(metadata) => Ok(metadata.permissions()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(self.masked(NEW_FILE_MODE)),
            Err(error) => Err(at(old)(error)),
        }
    }

    fn masked(&self, mode: u32) -> Permissions {
        Permissions::from_mode(mode & !mode_bits(self.umask))
    }

    /// Keeps the file or directory `source`, which this node has not written, under a new name.
    fn keep_original(&self, source: &Path, replacement: &PendingRename) -> Result<(), String> {
        let kept = unused_name(source)?;
        if source.is_dir() {
            fs::create_dir(&kept).map_err(at(&kept))?;
            let manifest = Some(&replacement.target).filter(|manifest| manifest.exists());
            for file in replacement.superseded.iter().chain(manifest) {
                link_or_copy(file, &kept.join(file.file_name().unwrap_or_default()))?;
            }
            sync_dir(&kept)?;
        } else {
            link_or_copy(source, &kept)?;
        }
        tracing::info!("the previous {} is kept as {}", source.display(), kept.display());
        sync_dir(&self.dir)
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn partial_of(path: &Path) -> PathBuf {
    with_suffix(path, ".partial")
}

/// Returns the name under which to keep Redis' own version of `source`.
fn unused_name(source: &Path) -> Result<PathBuf, String> {
    for number in 1..=ORIGINALS_MAX {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        let kept = with_suffix(source, &format!(".before-quorate{suffix}"));
        if !fs::exists(&kept).map_err(at(&kept))? {
            return Ok(kept);
        }
    }
    Err(format!("remove some of the files {}.before-quorate-*", source.display()))
}

/// Creates a hard link, or else a copy. Some volumes do not support links, and the append-only
/// directory can be on another volume.
fn link_or_copy(from: &Path, to: &Path) -> Result<(), String> {
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    let permissions = fs::metadata(from).map_err(at(from))?.permissions();
    // Each later save would leave another incomplete copy on a full disk.
    write_file(to, open(from)?, permissions).inspect_err(|_| drop(fs::remove_file(to)))
}

/// Quotes a file name for a manifest, if that is necessary.
fn manifest_word(name: &str) -> String {
    let escaped = name.as_bytes().escape_ascii().to_string();
    if escaped == name && !name.contains(' ') { escaped } else { format!("\"{escaped}\"") }
}

fn open(path: &Path) -> Result<File, String> {
    File::open(path).map_err(at(path))
}

/// Writes `contents` to `path`, durably.
fn write_file(path: &Path, mut contents: impl io::Read, mode: Permissions) -> Result<(), String> {
    let mut file = File::create(path).map_err(at(path))?;
    io::copy(&mut contents, &mut file).map_err(at(path))?;
    file.set_permissions(mode).and_then(|()| file.sync_all()).map_err(at(path))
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
    fn saving_preserves_a_dump_from_another_server_and_a_failed_save_changes_nothing() {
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

    #[test]
    fn a_save_replaces_oddly_named_aof_files_and_preserves_the_original_redis_files() {
        let dir = tempfile::tempdir().unwrap();
        let files = DataFiles {
            dir: dir.path().to_owned(),
            is_append_only: true,
            append_file_name: "gr\u{fc}n \"1\".aof".to_owned(),
            ..DataFiles::default()
        };
        let append_dir = files.dir.join(&files.append_dir_name);
        let loaded = |dir: &Path| {
            let parts = files.loaded_files(dir).unwrap();
            String::from_iter(parts.iter().map(|part| fs::read_to_string(part).unwrap()))
        };
        fs::create_dir(files.data_dir()).unwrap();
        fs::create_dir(&append_dir).unwrap();
        fs::write(files.import_path(&append_dir), "file old.aof seq 1 type i").unwrap();
        fs::write(append_dir.join("old.aof"), "original").unwrap();

        for text in ["VALKEY080", "REDIS0010"] {
            files.save(export(&[text.as_bytes(), b""])).unwrap();
            assert_eq!(
                (loaded(&append_dir).as_str(), entries(&append_dir).unwrap().len()),
                (text, 3)
            );
            assert_eq!(files.export_target() == Ok(Target::Valkey), text == "VALKEY080");
        }
        assert_eq!(loaded(&files.dir.join("appendonlydir.before-quorate")), "original");
        assert!(!files.dir.join("appendonlydir.before-quorate-2").exists());
    }
}
