//! A directory as a destination.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use crate::destination::{Destination, File, Upload};

/// A file is synced in steps. One large sync would delay those of a log on the same disk.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// See the module.
#[derive(Clone, Debug)]
pub struct Directory(PathBuf);

fn within(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Directory {
    /// The directory at `path`, which is not looked at yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Creates the directory if it is missing. That is done only at the start: one that disappears
    /// later was probably unmounted, and backups must not silently go to the disk below it.
    ///
    /// # Errors
    /// This process can't keep files there.
    pub fn prepare(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0).map_err(within(&self.0))?;
        let rights = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
        rustix::fs::access(&self.0, rights).map_err(|error| within(&self.0)(error.into()))
    }
}

impl std::fmt::Display for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.display().fmt(f)
    }
}

impl Destination for Directory {
    fn is_directory(&self) -> bool {
        true
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.0).map_err(within(&self.0))? {
            let entry = entry.map_err(within(&self.0))?;
            let name = entry.file_name().into_string().ok();
            let Some(name) = name.filter(|name| name.starts_with(prefix)) else { continue };
            match fs::metadata(entry.path()) {
                Ok(found) if found.is_file() => files.push(File { name, bytes: found.len() }),
                // Another member may have removed it just now.
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(within(&entry.path())(error));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(files)
    }

    fn create(&self, name: &str, _: u64) -> io::Result<Box<dyn Upload + '_>> {
        let path = self.0.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(within(&path))?;
        Ok(Box::new(Writing { path, file, unsynced_bytes: 0, is_finished: false }))
    }

    fn open(&self, file: &File) -> io::Result<Box<dyn Read>> {
        let path = self.0.join(&file.name);
        let file = fs::File::open(&path).map_err(within(&path))?;
        Ok(Box::new(BufReader::with_capacity(1 << 20, file)))
    }

    fn rename(&self, file: &File, to: &str) -> io::Result<()> {
        let from = self.0.join(&file.name);
        fs::rename(&from, self.0.join(to)).map_err(within(&from))?;
        fs::File::open(&self.0).and_then(|dir| dir.sync_all()).map_err(within(&self.0))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.0.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(within(&path)(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn abort_uploads(&self, _: &str, _: &dyn Fn(&str) -> bool) -> io::Result<()> {
        Ok(())
    }
}

struct Writing {
    path: PathBuf,
    file: fs::File,
    unsynced_bytes: usize,
    is_finished: bool,
}

impl Write for Writing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.flush()?;
        }
        let written = self.file.write(bytes).map_err(within(&self.path))?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.file.sync_data().map_err(within(&self.path))?;
        // Reading the file back should ask the disk and not the cache. It is only advice.
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed).unwrap_or_default();
        Ok(())
    }
}

impl Upload for Writing {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.flush()?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails, the next backup removes the file.
            drop(fs::remove_file(&self.path));
        }
    }
}
