//! The private directory for the state of a backup, which is not encrypted there.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use quorate_client::progress::say;
use quorate_env::real::Executor;

use crate::stop::Stop;

const PREFIX: &str = "quorate-import-scratch-";

/// It is removed when it is dropped, at the first signal, or after a kill by the next one there.
pub(super) struct Scratch {
    pub(super) path: PathBuf,
    /// Tells other processes that this one is alive.
    _lock: File,
}

fn lock(dir: &Path) -> io::Result<File> {
    let file = File::open(dir)?;
    file.try_lock()?;
    Ok(file)
}

fn remove(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(dir)
        .or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(()) } else { Err(it) })
}

fn remove_or_warn(dir: &Path) {
    if let Err(error) = remove(dir) {
        say(&format!("warning: remove {} yourself, it has your data: {error}", dir.display()));
    }
}

impl Scratch {
    pub(super) fn within(parent: &Path, mut stop: Stop) -> io::Result<Self> {
        for entry in fs::read_dir(parent)? {
            let entry = entry?;
            let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX);
            if is_ours && entry.file_type()?.is_dir() && lock(&entry.path()).is_ok() {
                remove_or_warn(&entry.path());
            }
        }
        let path =
            parent.join(format!("{PREFIX}{:016x}", quorate::env::real::env().rng.next_u64()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let scratch = Self { _lock: lock(&path)?, path: path.clone() };
        // The work may wait for S3 or for the cluster, and a second signal ends the process at once.
        std::thread::Builder::new().name("scratch".to_owned()).spawn(move || {
            Executor::new()?.run(stop.asked());
            // If this fails, the drop tries again, and reports it.
            remove(&path)
        })?;
        Ok(scratch)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove_or_warn(&self.path);
    }
}
