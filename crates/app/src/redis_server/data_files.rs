//! Locates Redis' data files, and replaces the RDB file for SAVE and BGSAVE, and at a shutdown.
//!
//! Redis loads its files at every start, but a node imports them only once. The node therefore
//! records fingerprints of the files that it has imported or written, and refuses to start beside
//! any other file. Otherwise, it would silently ignore a restored backup, or the writes that Redis
//! accepted during a temporary return to Redis.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, BufReader, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use quorate_api::backup::Backup;
use quorate_rdb::{Item, Reader};
use rustix::fs::Mode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::settings::stored::write_json;

/// The file in the node's data directory that contains the [`KnownFiles`].
const RECORD: &str = "redis-files.json";
/// The file in the node's data directory that identifies the server by the names of its data files.
const OWNER: &str = "redis-names.json";
/// A fingerprint covers this much of the end of a file, where an RDB file has its checksum.
const TAIL_BYTES: u64 = 64 * 1024;
/// The maximum number of RDB files of Redis that are kept under another name.
const ORIGINALS_MAX: usize = 1_000;
/// The mode of a new RDB file, before the umask applies.
const NEW_FILE_MODE: u32 = 0o666;

/// The names and permissions of Redis' data files.
#[derive(Clone, Debug)]
pub(super) struct DataFiles {
    pub(super) dir: PathBuf,
    pub(super) dump_name: String,
    pub(super) is_append_only: bool,
    pub(super) append_dir_name: String,
    pub(super) append_file_name: String,
    /// The umask with which the process was started. As in Redis, it applies to a new RDB file.
    pub(super) umask: Mode,
}

impl Default for DataFiles {
    fn default() -> Self {
        Self {
            dir: ".".into(),
            dump_name: "dump.rdb".to_owned(),
            is_append_only: false,
            append_dir_name: "appendonlydir".to_owned(),
            append_file_name: "appendonly.aof".to_owned(),
            umask: Mode::RWXG | Mode::RWXO,
        }
    }
}

/// The fingerprints of the files whose contents the node's data supersedes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct KnownFiles {
    /// The append-only file, if the first start has imported it.
    append_only: Option<String>,
    /// The RDB file at the first start, until a save has replaced it.
    original: Option<String>,
    /// The RDB file of the last save. While a save replaces the file, both versions are listed.
    saved: Vec<String>,
}

impl KnownFiles {
    fn read(data_dir: &Path) -> Result<Self, String> {
        read_record(&data_dir.join(RECORD))
    }

    pub(super) fn write(&self, data_dir: &Path) -> Result<(), String> {
        write_json(data_dir, RECORD, self).map_err(at(data_dir))
    }
}

/// Reads the JSON file at `path`, or returns the default value if the file does not exist.
fn read_record<T: Default + DeserializeOwned>(path: &Path) -> Result<T, String> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| at(path)(error.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        Err(error) => Err(at(path)(error)),
    }
}

/// Returns a function that adds `path` to an I/O error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Returns the bits of `mode`, whose width depends on the platform.
fn mode_bits(mode: Mode) -> u32 {
    fn widen(bits: impl Into<u32>) -> u32 {
        bits.into()
    }
    widen(mode.bits())
}

/// Makes the changes to the entries of `dir` durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), String> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(at(dir))
}

/// Returns the sorted entries of `dir`, or nothing if `dir` does not exist.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    if !fs::exists(dir).map_err(at(dir))? {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(dir).map_err(at(dir))?.map(|entry| Ok(entry?.path()));
    let mut entries = entries.collect::<io::Result<Vec<_>>>().map_err(at(dir))?;
    entries.sort_unstable();
    Ok(entries)
}

/// Returns true if Quorate has written the RDB file at `path`. An export begins with its creation
/// time, whereas Redis and Valkey first write their version.
fn is_export(path: &Path) -> Result<bool, String> {
    if !fs::exists(path).map_err(at(path))? {
        return Ok(false);
    }
    let file = BufReader::new(File::open(path).map_err(at(path))?);
    let first = Reader::new(file).and_then(|mut reader| reader.next_item());
    Ok(matches!(first, Ok(Some(Item::Aux { name, .. })) if name == b"ctime"))
}

impl DataFiles {
    /// Returns the node's data directory.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join("quorate")
    }

    fn dump(&self) -> PathBuf {
        self.dir.join(&self.dump_name)
    }

    /// Returns the append-only directory of Redis 7, or else the single file of older versions.
    fn append_only(&self) -> Result<PathBuf, String> {
        let dir = self.dir.join(&self.append_dir_name);
        Ok(if entries(&dir)?.is_empty() { self.dir.join(&self.append_file_name) } else { dir })
    }

    /// Returns the data files in the append-only directory `dir`, except those that are named after
    /// the manifest of another server. That server may change its files, or move them away.
    fn append_only_parts(&self, dir: &Path) -> Result<Vec<PathBuf>, String> {
        let mut files = entries(dir)?;
        let name = |file: &PathBuf| file.file_name().unwrap_or_default().display().to_string();
        let names = Vec::from_iter(files.iter().map(name));
        let servers = names.iter().filter_map(|name| name.strip_suffix(".manifest"));
        files.retain(|file| {
            let name = name(file);
            let owners = servers.clone().filter(|server| name.starts_with(server));
            owners.max_by_key(|server| server.len()).is_none_or(|it| it == self.append_file_name)
                && file.extension().is_some_and(|it| it == "aof" || it == "rdb")
        });
        Ok(files)
    }

    /// Identifies the contents of a file, or of the files in a directory. Returns `None` if there
    /// is no data. The result does not depend on timestamps, which change when a volume is copied.
    fn fingerprint(&self, path: &Path) -> Result<Option<String>, String> {
        if !fs::exists(path).map_err(at(path))? {
            return Ok(None);
        }
        let mut files = vec![path.to_owned()];
        if path.is_dir() {
            files = self.append_only_parts(path)?;
            if files.is_empty() {
                // The directory is damaged rather than empty. The import reports what is missing.
                return Ok(Some("no files".to_owned()));
            }
        }
        let mut parts = Vec::new();
        for path in &files {
            let file = File::open(path).map_err(at(path))?;
            let length = file.metadata().map_err(at(path))?.len();
            let start = length.saturating_sub(TAIL_BYTES);
            let mut tail = vec![0; usize::try_from(length - start).unwrap_or_default()];
            file.read_exact_at(&mut tail, start).map_err(at(path))?;
            if length > 0 {
                parts.push(format!("{length}:{:016x}", xxh3_64(&tail)));
            }
        }
        Ok((!parts.is_empty()).then(|| parts.join(" ")))
    }

    pub(super) fn is_first_start(&self) -> Result<bool, String> {
        Ok(entries(&self.data_dir())?.is_empty())
    }

    /// Returns the directives that distinguish the servers that share one `dir` in Redis.
    fn names(&self) -> String {
        format!(
            "dbfilename {}, appenddirname {} and appendfilename {}",
            self.dump_name, self.append_dir_name, self.append_file_name
        )
    }

    /// Returns the steps that move this server out of a `dir` that another server uses.
    fn separation_advice(&self) -> String {
        let Self { dump_name, append_dir_name, append_file_name, .. } = self;
        format!(
            "Each server needs its own dir: set the directive dir of this server to a new \
             directory, and move its files {dump_name}, {append_file_name} and \
             {append_dir_name}/{append_file_name}* there, if they exist, with the same relative \
             paths"
        )
    }

    /// Keeps other servers out of `dir` until the returned file is closed.
    pub(super) fn lock(&self) -> Result<File, String> {
        let lock = File::open(&self.dir).map_err(at(&self.dir))?;
        match lock.try_lock() {
            Ok(()) => Ok(lock),
            Err(TryLockError::WouldBlock) => Err(format!(
                "another server is running in {}. If it is an earlier start of this server, stop \
                 it. {}",
                self.dir.display(),
                self.separation_advice()
            )),
            Err(TryLockError::Error(error)) => Err(at(&self.dir)(error)),
        }
    }

    /// Records that `data_dir` belongs to this server, unless it has an owner.
    pub(super) fn claim(&self, data_dir: &Path) -> Result<(), String> {
        if fs::exists(data_dir.join(OWNER)).map_err(at(data_dir))? {
            return Ok(());
        }
        write_json(data_dir, OWNER, &self.names()).map_err(at(data_dir))
    }

    /// Checks that the node's data directory does not belong to another server with the same `dir`.
    pub(super) fn check_owner(&self) -> Result<(), String> {
        let (data_dir, names) = (self.data_dir(), self.names());
        let path = data_dir.join(OWNER);
        let owner: Option<String> = read_record(&path)?;
        let Some(owner) = owner.filter(|owner| *owner != names) else { return Ok(()) };
        Err(format!(
            "{} contains the data of a server with {owner}, but this server has {names}. {}. If \
             this is the same server with new file names, delete {} instead",
            data_dir.display(),
            self.separation_advice(),
            path.display()
        ))
    }

    /// Returns the file to import from `source`. An append-only directory can also contain the
    /// manifests of other servers.
    pub(super) fn import_path(&self, source: &Path) -> PathBuf {
        if source.is_dir() {
            source.join(format!("{}.manifest", self.append_file_name))
        } else {
            source.to_owned()
        }
    }

    /// Returns the file or directory that holds Redis' data, unless there is no data.
    pub(super) fn source(&self) -> Result<Option<PathBuf>, String> {
        let mut source = self.dump();
        if self.is_append_only {
            let append_only = self.append_only()?;
            if fs::exists(&append_only).map_err(at(&append_only))? {
                source = append_only;
            }
        }
        Ok(self.fingerprint(&source)?.map(|_| source))
    }

    /// Checks that importing `source` would not ignore an RDB file that Quorate has saved. Quorate
    /// never updates an append-only file, so that file is usually much older.
    pub(super) fn check_unambiguous(&self, source: &Path) -> Result<(), String> {
        let dump = self.dump();
        if source == dump || !is_export(&dump)? {
            return Ok(());
        }
        let (source, dump) = (source.display(), dump.display());
        Err(format!(
            "Quorate has written {dump}, but never updates {source}, which may therefore contain \
             older data. Move one of the two away, so that the other is imported"
        ))
    }

    /// Returns the current fingerprints of the files that an import supersedes. A disabled
    /// append-only file is not among them, because it may be newer than the imported RDB file.
    pub(super) fn fingerprints(&self) -> Result<KnownFiles, String> {
        let append_only =
            if self.is_append_only { self.fingerprint(&self.append_only()?)? } else { None };
        Ok(KnownFiles { append_only, original: self.fingerprint(&self.dump())?, saved: Vec::new() })
    }

    /// Checks that the node's data supersedes the data in `source`.
    pub(super) fn check_imported(&self, source: &Path) -> Result<(), String> {
        let (data_dir, found) = (self.data_dir(), self.fingerprint(source)?);
        let KnownFiles { append_only, original, saved } = KnownFiles::read(&data_dir)?;
        let mut known = append_only.into_iter().chain(original).chain(saved);
        if found.is_none_or(|found| known.any(|it| it == found)) {
            return Ok(());
        }
        let (source, data_dir) = (source.display(), data_dir.display());
        if self.is_first_start()? {
            return Err(format!(
                "{source} contains data, but a node that joins a cluster cannot import data. To \
                 join, move {source} away. To import it into a new cluster, start once without \
                 the variables for joining"
            ));
        }
        Err(format!(
            "{source} was never imported, or has changed since Quorate last imported or wrote \
             it, so it may contain other data than {data_dir}. To import it, move {data_dir} \
             away. To keep Quorate's data, move {source} away"
        ))
    }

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

    fn publish(&self, partial: &Path) -> Result<(), String> {
        let (dump, data_dir) = (self.dump(), self.data_dir());
        let mut known = KnownFiles::read(&data_dir)?;
        let (old, new) = (self.fingerprint(&dump)?, self.fingerprint(partial)?);
        known.saved.retain(|saved| Some(saved) == old.as_ref());
        let is_foreign = old.is_some() && known.saved.is_empty();
        // A backup script may run as another user.
        let permissions = if old.is_some() {
            fs::metadata(&dump).map_err(at(&dump))?.permissions()
        } else {
            Permissions::from_mode(NEW_FILE_MODE & !mode_bits(self.umask))
        };
        fs::set_permissions(partial, permissions).map_err(at(partial))?;
        // Order matters: after a crash at any point, the next start must know the RDB file.
        known.saved.extend(new.clone());
        known.write(&data_dir)?;
        if is_foreign {
            self.keep_original()?;
        }
        fs::rename(partial, &dump).map_err(at(&dump))?;
        sync_dir(&self.dir)?;
        KnownFiles { original: None, saved: Vec::from_iter(new), ..known }.write(&data_dir)
    }

    /// Renames an RDB file that this node has not written, without replacing any file.
    fn keep_original(&self) -> Result<(), String> {
        for number in 1..=ORIGINALS_MAX {
            let suffix = if number == 1 { String::new() } else { format!("-{number}") };
            let kept = self.dir.join(format!("{}.before-quorate{suffix}", self.dump_name));
            if !fs::exists(&kept).map_err(at(&kept))? {
                fs::rename(self.dump(), &kept).map_err(at(&kept))?;
                tracing::info!("the previous RDB file is kept as {}", kept.display());
                return sync_dir(&self.dir);
            }
        }
        Err(format!("remove some of the files {}.before-quorate-*", self.dump().display()))
    }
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
mod tests {
    use tempfile::TempDir;
    use tokio::sync::mpsc;

    use super::*;

    /// Returns the files of a node that has imported the RDB file `original`.
    fn imported() -> (TempDir, DataFiles) {
        let dir = tempfile::tempdir().unwrap();
        let files = DataFiles { dir: dir.path().to_owned(), ..DataFiles::default() };
        fs::write(files.dump(), "original").unwrap();
        fs::create_dir(files.data_dir()).unwrap();
        files.fingerprints().unwrap().write(&files.data_dir()).unwrap();
        (dir, files)
    }

    fn export(chunks: &[&'static str]) -> Backup {
        let (sender, pieces) = mpsc::channel(chunks.len());
        for chunk in chunks {
            sender.try_send(Ok((*chunk).into())).unwrap();
        }
        Backup { index: 1, pieces }
    }

    #[test]
    fn saves_keep_the_original_once_and_an_incomplete_export_changes_nothing() {
        let (_dir, files) = imported();
        let read = |name: &str| fs::read_to_string(files.dir.join(name)).unwrap();
        assert!(files.save(export(&["cut"])).is_err());
        assert_eq!(
            (read("dump.rdb").as_str(), entries(&files.dir).unwrap().len()),
            ("original", 2)
        );
        for text in ["first", "second"] {
            files.save(export(&[text, ""])).unwrap();
            assert_eq!(read("dump.rdb"), text);
            assert_eq!(files.check_imported(&files.dump()), Ok(()));
        }
        assert_eq!(read("dump.rdb.before-quorate"), "original");
        assert_eq!(entries(&files.dir).unwrap().len(), 3);
    }

    #[test]
    fn a_restored_file_is_neither_ignored_nor_overwritten() {
        let (_dir, files) = imported();
        files.save(export(&["first", ""])).unwrap();
        files.save(export(&["second", ""])).unwrap();
        for text in ["original", "first"] {
            fs::write(files.dump(), text).unwrap();
            assert!(files.check_imported(&files.dump()).unwrap_err().contains("has changed"));
        }
        files.save(export(&["third", ""])).unwrap();
        assert_eq!(fs::read(files.dir.join("dump.rdb.before-quorate-2")).unwrap(), b"first");
    }

    #[test]
    fn an_append_only_file_that_was_disabled_at_the_first_start_is_not_ignored_later() {
        let (_dir, mut files) = imported();
        let append_only = files.dir.join("appendonly.aof");
        fs::write(&append_only, "newer").unwrap();
        files.fingerprints().unwrap().write(&files.data_dir()).unwrap();
        files.is_append_only = true;
        assert!(files.check_imported(&append_only).unwrap_err().contains("never imported"));
    }

    #[test]
    fn an_rdb_file_of_redis_does_not_prevent_the_import_of_the_append_only_file() {
        let (_dir, files) = imported();
        let append_only = files.dir.join("appendonly.aof");
        for text in [&b"damaged"[..], b"REDIS0010\xfa\x09redis-ver\x017\xfa\x05ctime\x011"] {
            fs::write(files.dump(), text).unwrap();
            assert_eq!(files.check_unambiguous(&append_only), Ok(()));
        }
    }

    #[test]
    fn the_append_only_file_is_the_source_only_if_it_is_enabled_and_exists() {
        let (_dir, mut files) = imported();
        let (single, multi) = (files.dir.join("appendonly.aof"), files.dir.join("appendonlydir"));
        files.is_append_only = true;
        assert_eq!(files.source(), Ok(Some(files.dump())));
        fs::write(&single, "").unwrap();
        assert_eq!(files.source(), Ok(None), "Redis would not load the older RDB file either");
        fs::write(&single, "*").unwrap();
        assert_eq!(files.source(), Ok(Some(single)));
        fs::create_dir(&multi).unwrap();
        fs::write(multi.join("appendonly.aof.1.incr.aof"), "*").unwrap();
        assert_eq!(files.source(), Ok(Some(multi)));
        files.is_append_only = false;
        assert_eq!(files.source(), Ok(Some(files.dump())));
    }
}
