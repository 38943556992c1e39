//! Locates Redis' data files, and computes their fingerprints.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::Mode;
use xxhash_rust::xxh3::xxh3_64;

/// A fingerprint covers this much of the end of a file, where an RDB file has its checksum.
const TAIL_BYTES: u64 = 64 * 1024;

/// One of the two forms in which Redis stores its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileKind {
    Dump,
    AppendOnly,
}

/// The names and permissions of Redis' data files.
#[derive(Clone, Debug)]
pub(super) struct DataFiles {
    pub(super) dir: PathBuf,
    pub(super) dump_name: String,
    pub(super) is_append_only: bool,
    pub(super) append_dir_name: String,
    pub(super) append_file_name: String,
    /// The umask with which the process was started. As in Redis, it applies to new data files.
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

/// Returns a function that adds `path` to an I/O error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Makes the changes to the entries of `dir` durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), String> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(at(dir))
}

/// Returns the sorted entries of `dir`, or nothing if `dir` does not exist.
pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    if !fs::exists(dir).map_err(at(dir))? {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(dir).map_err(at(dir))?.map(|entry| Ok(entry?.path()));
    let mut entries = entries.collect::<io::Result<Vec<_>>>().map_err(at(dir))?;
    entries.sort_unstable();
    Ok(entries)
}

/// Identifies the contents of `files`. Returns `None` if all of them are empty.
fn fingerprint_of(files: &[PathBuf]) -> Result<Option<String>, String> {
    let mut parts = Vec::new();
    for path in files {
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

impl DataFiles {
    /// Returns the node's data directory.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join("quorate")
    }

    pub(super) fn dump(&self) -> PathBuf {
        self.dir.join(&self.dump_name)
    }

    /// Returns the append-only directory of Redis 7, or else the single file of older versions.
    /// Returns `None` if neither exists, or if `appendonly` is disabled.
    pub(super) fn append_only(&self) -> Result<Option<PathBuf>, String> {
        if !self.is_append_only {
            return Ok(None);
        }
        let dir = self.dir.join(&self.append_dir_name);
        // An interrupted first save can leave files without a manifest.
        if entries(&dir)?.iter().any(|file| self.save_number(file).is_none()) {
            return Ok(Some(dir));
        }
        let file = self.dir.join(&self.append_file_name);
        Ok(fs::exists(&file).map_err(at(&file))?.then_some(file))
    }

    /// Returns the enabled kinds of files, in the order in which a save replaces them. Redis
    /// prefers the append-only file, which must therefore never be the older one.
    pub(super) fn kinds(&self) -> impl Iterator<Item = FileKind> + use<> {
        self.is_append_only.then_some(FileKind::AppendOnly).into_iter().chain([FileKind::Dump])
    }

    /// Returns the location of the data of this `kind`, if that exists and is enabled.
    pub(super) fn locate(&self, kind: FileKind) -> Result<Option<PathBuf>, String> {
        match kind {
            FileKind::AppendOnly => self.append_only(),
            FileKind::Dump => {
                let dump = self.dump();
                Ok(fs::exists(&dump).map_err(at(&dump))?.then_some(dump))
            }
        }
    }

    /// Returns the name of a file that the save `number` writes to the append-only directory. Redis
    /// never uses such a name for a new file.
    pub(super) fn saved_name(&self, number: u64, extension: &str) -> String {
        format!("{}.quorate-{number}.{extension}", self.append_file_name)
    }

    /// The reverse of [`DataFiles::saved_name`]. Returns `None` for all other files.
    pub(super) fn save_number(&self, file: &Path) -> Option<u64> {
        let name = file.file_name()?.to_str()?.strip_prefix(&self.append_file_name)?;
        name.strip_prefix(".quorate-")?.split_once('.')?.0.parse().ok()
    }

    /// Returns the files that Redis would load from `source`, or `None` if some are missing.
    pub(super) fn loaded_files(&self, source: &Path) -> Option<Vec<PathBuf>> {
        quorate_import::source_files(&self.import_path(source))
    }

    /// Returns Redis' data files in the append-only directory `dir`, except those that are named
    /// after the manifest of another server. That server may change its files, or move them away.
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
                && self.save_number(file).is_none()
        });
        Ok(files)
    }

    /// Identifies the contents of a file, or of the files in a directory. Returns `None` if there
    /// is no data. The result does not depend on timestamps, which change when a volume is copied.
    pub(super) fn fingerprint(&self, path: &Path) -> Result<Option<String>, String> {
        if !fs::exists(path).map_err(at(path))? {
            return Ok(None);
        }
        if !path.is_dir() {
            return fingerprint_of(&[path.to_owned()]);
        }
        let listed = self.loaded_files(path);
        // If the manifest lists files that Quorate has saved, fingerprint only the listed files,
        // because an interrupted save leaves other files behind.
        if let Some(listed) = &listed
            && listed.iter().any(|file| self.save_number(file).is_some())
        {
            return fingerprint_of(listed);
        }
        let files = self.append_only_parts(path)?;
        if files.is_empty() {
            // The directory is damaged, or has only a base with another extension.
            return Ok(Some("no files".to_owned()));
        }
        if let Some(fingerprint) = fingerprint_of(&files)? {
            return Ok(Some(fingerprint));
        }
        // Only the manifest proves that there is no data, because the base can have any name, or
        // can be missing. The import reports the damage.
        match listed {
            Some(listed) => fingerprint_of(&listed),
            None => Ok(Some("damaged".to_owned())),
        }
    }

    /// Returns the fingerprint of the data of this `kind`, if there is any.
    pub(super) fn fingerprint_of_kind(&self, kind: FileKind) -> Result<Option<String>, String> {
        self.locate(kind)?.map_or(Ok(None), |path| self.fingerprint(&path))
    }

    pub(super) fn is_first_start(&self) -> Result<bool, String> {
        Ok(entries(&self.data_dir())?.is_empty())
    }

    /// Returns the directives that distinguish the servers that share one `dir` in Redis.
    pub(super) fn names(&self) -> String {
        format!(
            "dbfilename {}, appenddirname {} and appendfilename {}",
            self.dump_name, self.append_dir_name, self.append_file_name
        )
    }

    /// Returns the steps that move this server out of a `dir` that another server uses.
    pub(super) fn separation_advice(&self) -> String {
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

    /// Returns the file to import from `source`. An append-only directory can also contain the
    /// manifests of other servers.
    pub(super) fn import_path(&self, source: &Path) -> PathBuf {
        if source.is_dir() {
            source.join(format!("{}.manifest", self.append_file_name))
        } else {
            source.to_owned()
        }
    }
}
