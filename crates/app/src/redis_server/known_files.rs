//! Decides whether a start imports Redis' files, serves the node's data, or fails.
//!
//! Redis loads its files at every start, but a node imports them only once. The first start
//! therefore records the server's file names and the fingerprints of its files, and each save
//! updates that record. A later start fails unless the record matches. Otherwise, the node would
//! silently ignore a restored backup or the writes that Redis accepted in the meantime, or would
//! serve the data of another server.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use quorate_rdb::{Item, Reader};
use serde::{Deserialize, Serialize};

use super::data_files::{DataFiles, FileKind, at};
use crate::settings::stored::write_json;

/// The file in the node's data directory that contains the [`KnownFiles`].
const RECORD: &str = "redis-files.json";

/// The files whose contents the node's data supersedes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownFiles {
    /// The file names of the server that owns the data directory.
    names: String,
    /// The fingerprint of the append-only file, if that file was enabled at the first start, until
    /// a save has replaced that file.
    append_only: Option<String>,
    /// The fingerprint of the RDB file at the first start, until a save has replaced that file.
    original: Option<String>,
    /// The fingerprint of the last saved RDB file. During a save, both versions are listed.
    saved: Vec<String>,
    /// The fingerprints of the saved append-only file, like `saved`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    saved_append_only: Vec<String>,
}

/// What a start must do before it serves clients.
#[derive(Debug)]
pub(super) struct StartPlan {
    /// The file or directory to import.
    pub(super) import: Option<PathBuf>,
    /// The record to write to the data directory.
    pub(super) known: KnownFiles,
}

impl StartPlan {
    /// Plans a start without changing any file. `may_import` is false if the node joins a cluster.
    ///
    /// # Errors
    /// A start could ignore data in Redis' files, or serve the data of another server.
    pub(super) fn of(files: &DataFiles, may_import: bool) -> Result<Self, String> {
        if files.is_first_start()? {
            return Self::of_first_start(files, may_import);
        }
        let mut known = KnownFiles::read(files)?;
        known.check_names(files)?;
        for kind in files.kinds() {
            let found = files.fingerprint_of_kind(kind)?;
            if !known.keep_only(kind, found.as_ref())
                && let Some((_, path)) = found.zip(files.locate(kind)?)
            {
                return Err(unknown_file(files, &path));
            }
        }
        Ok(Self { import: None, known })
    }

    fn of_first_start(files: &DataFiles, may_import: bool) -> Result<Self, String> {
        let dump = files.dump();
        let mut known = KnownFiles::empty(files);
        known.original = files.fingerprint(&dump)?;
        // Like Redis, prefer the append-only file, even if it is empty.
        let mut import = match files.append_only()? {
            Some(append_only) if may_be_outdated(files, &append_only)? => {
                return Err(format!(
                    "Quorate has written {} without {}, which may therefore contain older data. \
                     Move one of the two away, so that the other is imported",
                    dump.display(),
                    append_only.display()
                ));
            }
            Some(append_only) => {
                known.append_only = files.fingerprint(&append_only)?;
                known.append_only.is_some().then_some(append_only)
            }
            None if known.original.is_some() => Some(dump),
            None if may_import && fs::exists(&dump).map_err(at(&dump))? => {
                return Err(format!(
                    "{} has zero bytes, which is not a valid RDB file. Copy or restore the file \
                     again. To start with an empty database, delete the file",
                    dump.display()
                ));
            }
            None => None,
        };
        if import.as_ref().is_none_or(|source| is_without_data(files, source)) {
            check_unused_file(files)?;
        }
        if let Some(source) = import.take_if(|_| !may_import)
            && !is_without_data(files, &source)
        {
            let source = source.display();
            return Err(format!(
                "{source} contains data, but a node that joins a cluster cannot import data. To \
                 join, move {source} away. To import it into a new cluster, start once without \
                 the variables for joining"
            ));
        }
        Ok(Self { import, known })
    }
}

impl KnownFiles {
    fn empty(files: &DataFiles) -> Self {
        let (saved, saved_append_only) = (Vec::new(), Vec::new());
        Self { names: files.names(), append_only: None, original: None, saved, saved_append_only }
    }

    /// Reads the record. A data directory without a record supersedes no file.
    pub(super) fn read(files: &DataFiles) -> Result<Self, String> {
        Ok(Self::stored(&files.data_dir())?.unwrap_or_else(|| Self::empty(files)))
    }

    fn stored(data_dir: &Path) -> Result<Option<Self>, String> {
        let path = data_dir.join(RECORD);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| at(&path)(error.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(at(&path)(error)),
        }
    }

    /// Writes the record unless it is unchanged, so that a node can restart on a full disk.
    pub(super) fn write(&self, data_dir: &Path) -> Result<(), String> {
        if Self::stored(data_dir)?.as_ref() == Some(self) {
            return Ok(());
        }
        write_json(data_dir, RECORD, self).map_err(at(data_dir))
    }

    /// Forgets every file of this `kind` except the one with the fingerprint `found`, so that a
    /// start notices if an earlier file is restored. Returns true if that file is known.
    pub(super) fn keep_only(&mut self, kind: FileKind, found: Option<&String>) -> bool {
        let (original, saved) = self.versions(kind);
        original.take_if(|original| Some(&*original) != found);
        saved.retain(|saved| Some(saved) == found);
        original.is_some() || !saved.is_empty()
    }

    /// Returns the fingerprints of the files of this `kind` that the node has written.
    pub(super) fn saved(&mut self, kind: FileKind) -> &mut Vec<String> {
        self.versions(kind).1
    }

    fn versions(&mut self, kind: FileKind) -> (&mut Option<String>, &mut Vec<String>) {
        match kind {
            FileKind::Dump => (&mut self.original, &mut self.saved),
            FileKind::AppendOnly => (&mut self.append_only, &mut self.saved_append_only),
        }
    }

    /// Checks that the data directory does not belong to another server with the same `dir`.
    fn check_names(&self, files: &DataFiles) -> Result<(), String> {
        let (data_dir, names) = (files.data_dir(), files.names());
        if self.names == names {
            return Ok(());
        }
        Err(format!(
            "{} contains the data of a server with {}, but this server has {names}. {}. If this \
             is the same server with new file names, move those files away and delete {} instead",
            data_dir.display(),
            self.names,
            files.separation_advice(),
            data_dir.join(RECORD).display()
        ))
    }
}

/// Checks that the kind of file which `appendonly` does not select contains no data. Call this if
/// the first start would serve an empty database, which Redis does after that directive has
/// changed.
fn check_unused_file(files: &DataFiles) -> Result<(), String> {
    let (unused, advice) = match files.is_append_only {
        true => (files.locate(FileKind::Dump)?, "move the append-only files away"),
        false => {
            let enabled = DataFiles { is_append_only: true, ..files.clone() };
            (enabled.append_only()?, "set appendonly yes")
        }
    };
    let has_data =
        |path: &PathBuf| files.loaded_files(path).is_some() && !is_without_data(files, path);
    let Some(unused) = unused.filter(has_data) else { return Ok(()) };
    Err(format!(
        "{} contains data, but the file that appendonly selects is missing or empty. To import the \
         data, {advice}. To start with an empty database, move {0} away",
        unused.display()
    ))
}

/// Returns the error for a data file at `path` that the record does not list.
fn unknown_file(files: &DataFiles, path: &Path) -> String {
    let (path, data_dir) = (path.display(), files.data_dir());
    let data_dir = data_dir.display();
    format!(
        "{path} was never imported, or has changed since Quorate last imported or wrote it, so it \
         may contain other data than {data_dir}. To import it, move {data_dir} and Redis' other \
         data files away. To keep Quorate's data, move {path} away"
    )
}

/// Returns true if `source` has no keys, functions or commands, like the files of a Redis server
/// that was never used. A damaged file may have data.
fn is_without_data(files: &DataFiles, source: &Path) -> bool {
    let is_empty = |path: &PathBuf| -> Option<bool> {
        let mut file = BufReader::new(File::open(path).ok()?);
        if !file.fill_buf().ok()?.is_empty() {
            let mut reader = Reader::new(&mut file).ok()?;
            while let Some(item) = reader.next_item().ok()? {
                if matches!(item, Item::Key(_) | Item::Library(_)) {
                    return Some(false);
                }
            }
        }
        Some(file.fill_buf().ok()?.is_empty())
    };
    files.loaded_files(source).is_some_and(|all| all.iter().all(|it| is_empty(it) == Some(true)))
}

/// Returns true if Quorate has saved the RDB file, but that save is not the base of `append_only`.
fn may_be_outdated(files: &DataFiles, append_only: &Path) -> Result<bool, String> {
    if !is_export(&files.dump())? {
        return Ok(false);
    }
    match files.loaded_files(append_only).as_deref() {
        Some([base, ..]) => Ok(files.fingerprint(base)? != files.fingerprint(&files.dump())?),
        _ => Ok(true),
    }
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
