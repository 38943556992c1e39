//! Maps paths to files on a simulated disk, and decides which directory changes survive a power
//! failure.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::inode::CrashOutcome;
use crate::world::rng::Random;

/// A file's number.
pub(crate) type InodeId = u64;

#[derive(Clone, Debug)]
enum DirectoryChange {
    Create { path: PathBuf, inode: InodeId },
    Rename { from: PathBuf, to: PathBuf, inode: InodeId },
    RenameDir { from: PathBuf, to: PathBuf },
    Remove { path: PathBuf },
}

/// The content of a directory tree.
#[derive(Clone, Debug, Default)]
struct Tree {
    files: BTreeMap<PathBuf, InodeId>,
    dirs: BTreeSet<PathBuf>,
}

impl Tree {
    fn apply(&mut self, change: &DirectoryChange) {
        match change {
            DirectoryChange::Create { path, inode } => {
                self.files.insert(path.clone(), *inode);
            }
            DirectoryChange::Rename { from, to, inode } => {
                self.files.remove(from);
                self.files.insert(to.clone(), *inode);
            }
            DirectoryChange::RenameDir { from, to } => {
                let moved = |path: &PathBuf| moved(path, from, to);
                self.files = self.files.iter().map(|(path, inode)| (moved(path), *inode)).collect();
                self.dirs = self.dirs.iter().map(moved).collect();
            }
            DirectoryChange::Remove { path } => {
                self.files.remove(path);
            }
        }
    }
}

/// The name of `path` after the directory `from` was renamed.
fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.to_owned(),
        Ok(rest) => to.join(rest),
        Err(_) => path.to_owned(),
    }
}

impl DirectoryChange {
    /// Updates this change's paths after a directory rename. Otherwise its file could outlive the
    /// directory.
    fn follow(&mut self, later: &Self) {
        let Self::RenameDir { from: old, to: new } = later else { return };
        match self {
            Self::Create { path, .. } | Self::Remove { path } => *path = moved(path, old, new),
            Self::Rename { from, to, .. } | Self::RenameDir { from, to } => {
                (*from, *to) = (moved(from, old, new), moved(to, old, new));
            }
        }
    }

    fn touches(&self, dir: &Path) -> bool {
        let within = |path: &PathBuf| path.parent() == Some(dir);
        match self {
            Self::Create { path, .. } | Self::Remove { path } => within(path),
            Self::Rename { from, to, .. } | Self::RenameDir { from, to } => {
                within(from) || within(to)
            }
        }
    }
}

/// The cached and durable directory trees of one host, and the unsynced changes between them.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirectoryState {
    now: Tree,
    durable: Tree,
    changes: Vec<DirectoryChange>,
}

impl DirectoryState {
    pub(crate) fn get(&self, path: &Path) -> Option<InodeId> {
        self.now.files.get(path).copied()
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        self.now.files.contains_key(path) || self.is_dir(path)
    }

    fn is_dir(&self, path: &Path) -> bool {
        let root = path.as_os_str().is_empty() || path == Path::new("/") || path == Path::new(".");
        root || self.now.dirs.contains(path)
    }

    fn change(&mut self, change: DirectoryChange) {
        self.now.apply(&change);
        self.changes.push(change);
    }

    pub(crate) fn create(&mut self, path: &Path, inode: InodeId) -> io::Result<()> {
        if self.exists(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if !path.parent().is_some_and(|dir| self.is_dir(dir)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.change(DirectoryChange::Create { path: path.to_owned(), inode });
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if !to.parent().is_some_and(|dir| self.is_dir(dir)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let inode = self.get(from);
        if inode.is_none() && self.now.dirs.contains(from) && self.exists(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let (from, to) = (from.to_owned(), to.to_owned());
        self.change(match inode {
            Some(inode) => DirectoryChange::Rename { from, to, inode },
            None if self.now.dirs.contains(&from) => DirectoryChange::RenameDir { from, to },
            None => return Err(io::ErrorKind::NotFound.into()),
        });
        Ok(())
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        if self.get(path).is_none() {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.change(DirectoryChange::Remove { path: path.to_owned() });
        Ok(())
    }

    pub(crate) fn create_dir_all(&mut self, dir: &Path) {
        // By contract, a new directory is durable at once.
        self.now.dirs.extend(dir.ancestors().map(Path::to_owned));
        self.durable.dirs.extend(dir.ancestors().map(Path::to_owned));
    }

    /// Removes an empty directory. Like its creation, the removal is immediately durable.
    pub(crate) fn remove_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.list(dir)?.is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.vanish_dir(dir);
        Ok(())
    }

    pub(crate) fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        if !self.is_dir(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let name_in = |path: &PathBuf| {
            let within = path.parent() == Some(dir);
            path.file_name().filter(|_| within).map(|name| name.to_string_lossy().into_owned())
        };
        let files = self.now.files.keys().filter_map(name_in);
        let dirs = self.now.dirs.iter().filter_map(name_in).map(|name| name + "/");
        let mut names: Vec<String> = files.chain(dirs).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.is_dir(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        for change in std::mem::take(&mut self.changes) {
            if change.touches(dir) {
                self.durable.apply(&change);
                self.changes.iter_mut().for_each(|earlier| earlier.follow(&change));
            } else {
                self.changes.push(change);
            }
        }
        Ok(())
    }

    /// Applies a power failure, and returns the number of changes at risk. With a journal, a prefix
    /// of the unsynced changes survives. Without one, any subset may survive.
    pub(crate) fn lose_power(&mut self, random: &mut Random, crash_outcome: CrashOutcome) -> usize {
        let changes = std::mem::take(&mut self.changes);
        let in_order = random.one_in(2).then(|| random.index(changes.len() + 1));
        for (number, change) in changes.iter().enumerate() {
            let kept = match (crash_outcome, in_order) {
                (CrashOutcome::Kept, _) => true,
                (CrashOutcome::Lost, _) => false,
                (CrashOutcome::Mixed, Some(prefix)) => number < prefix,
                (CrashOutcome::Mixed, None) => random.one_in(2),
            };
            if kept {
                self.durable.apply(change);
            }
        }
        self.now.clone_from(&self.durable);
        changes.len()
    }

    /// Every file, by path.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&PathBuf, InodeId)> {
        self.now.files.iter().map(|(path, inode)| (path, *inode))
    }

    /// Removes `dir` and its contents as if they had never existed.
    pub(crate) fn vanish_dir(&mut self, dir: &Path) -> bool {
        let was_there = self.is_dir(dir);
        for tree in [&mut self.now, &mut self.durable] {
            tree.files.retain(|path, _| !path.starts_with(dir));
            tree.dirs.retain(|path| !path.starts_with(dir));
        }
        self.changes.retain(|change| match change {
            DirectoryChange::Create { path, .. }
            | DirectoryChange::Remove { path }
            | DirectoryChange::Rename { to: path, .. }
            | DirectoryChange::RenameDir { to: path, .. } => !path.starts_with(dir),
        });
        was_there
    }

    /// Removes the file as if it had never existed.
    pub(crate) fn vanish(&mut self, path: &Path) -> bool {
        self.durable.files.remove(path);
        self.now.files.remove(path).is_some()
    }
}
