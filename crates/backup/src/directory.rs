//! Implements a backup location in a local or mounted directory.

use std::collections::BinaryHeap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::Access;

use crate::destination::{Destination, File, Upload};

/// A file is synced after each this many bytes. One large sync would delay the syncs of a Raft log
/// on the same disk.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// A backup location in a directory on this host.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// The directory's mount point at the last check, or `None` before the first successful check.
    mount_point: Mutex<Option<PathBuf>>,
}

fn within(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// The topmost directory above `path` that is on the same device.
fn mount_point_of(path: &Path) -> io::Result<PathBuf> {
    let path = fs::canonicalize(path)?;
    let device = fs::metadata(&path)?.dev();
    let is_same = |dir: &&Path| fs::metadata(dir).is_ok_and(|found| found.dev() == device);
    Ok(path.ancestors().take_while(is_same).last().unwrap_or(&path).to_owned())
}

impl Directory {
    /// Creates the destination for `path`, without accessing the file system.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), mount_point: Mutex::new(None) }
    }

    fn mount_point(&self) -> MutexGuard<'_, Option<PathBuf>> {
        self.mount_point.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Display for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.display().fmt(f)
    }
}

impl Destination for Directory {
    fn is_directory(&self) -> bool {
        true
    }

    fn is_on_volume_of(&self, path: &Path) -> bool {
        let device = |path| fs::metadata(path).ok().map(|found| found.dev());
        device(self.path.as_path()).is_some_and(|own| Some(own) == device(path))
    }

    /// Creates the directory, but only until it has been found once. After an unmount, the
    /// directory is gone or only its mount point remains, and backups must not be written to the
    /// underlying disk. Device numbers are not compared, because they can change with each mount.
    fn prepare(&self) -> io::Result<()> {
        let (path, before) = (&self.path, self.mount_point().clone());
        if before.is_none() {
            DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(within(path))?;
        }
        let now = mount_point_of(path).map_err(within(path))?;
        if let Some(before) = before.filter(|before| *before != now && before.starts_with(&now)) {
            return Err(io::Error::other(format!(
                "{} is no longer mounted; mount it again, or restart the node to write backups to \
                 the underlying file system",
                before.display()
            )));
        }
        *self.mount_point() = Some(now);
        let rights = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
        rustix::fs::access(path, rights).map_err(|error| within(path)(error.into()))
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        self.list_after(prefix, "", usize::MAX)
    }

    fn list_after(&self, prefix: &str, after: &str, count: usize) -> io::Result<Vec<File>> {
        let mut names = BinaryHeap::new();
        for entry in fs::read_dir(&self.path).map_err(within(&self.path))? {
            let name = entry.map_err(within(&self.path))?.file_name().into_string().ok();
            let is_wanted = |name: &String| name.starts_with(prefix) && name.as_str() > after;
            names.extend(name.filter(is_wanted));
            if names.len() > count {
                names.pop();
            }
        }
        let mut files = Vec::new();
        for name in names.into_sorted_vec() {
            let path = self.path.join(&name);
            match fs::metadata(&path) {
                Ok(found) if found.is_file() => files.push(File { name, bytes: found.len() }),
                // Another member may have removed it just now.
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(within(&path)(error));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(files)
    }

    fn create(&self, name: &str, _: u64) -> io::Result<Box<dyn Upload + '_>> {
        let path = self.path.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(within(&path))?;
        Ok(Box::new(FileUpload { path, file, unsynced_bytes: 0, is_finished: false }))
    }

    fn open(&self, file: &File) -> io::Result<Box<dyn Read>> {
        let path = self.path.join(&file.name);
        let file = fs::File::open(&path).map_err(within(&path))?;
        Ok(Box::new(BufReader::with_capacity(1 << 20, file)))
    }

    fn rename(&self, file: &File, to: &str) -> io::Result<()> {
        let from = self.path.join(&file.name);
        fs::rename(&from, self.path.join(to)).map_err(within(&from))?;
        sync_directory(&self.path)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(within(&path)(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn abort_uploads(&self, _: &str, _: &dyn Fn(&str) -> bool) -> io::Result<()> {
        Ok(())
    }
}

fn sync_directory(path: &Path) -> io::Result<()> {
    fs::File::open(path).and_then(|directory| directory.sync_all()).map_err(within(path))
}

struct FileUpload {
    path: PathBuf,
    file: fs::File,
    unsynced_bytes: usize,
    is_finished: bool,
}

impl Write for FileUpload {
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
        // Advise the kernel to drop the cached pages, so that verification reads from the disk.
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed).unwrap_or_default();
        Ok(())
    }
}

impl Upload for FileUpload {
    fn finish(mut self: Box<Self>) -> io::Result<u64> {
        self.flush()?;
        let bytes = self.file.metadata().map_err(within(&self.path))?.len();
        // Sync the directory: a watermark is never renamed, and only its name carries information.
        self.path.parent().map_or(Ok(()), sync_directory)?;
        self.is_finished = true;
        Ok(bytes)
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails, the next backup removes the file.
            drop(fs::remove_file(&self.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmounted_directory_is_rejected_but_a_later_mount_is_accepted() {
        #[cfg(target_os = "linux")]
        assert_eq!(mount_point_of(Path::new("/proc/self/fd")).unwrap(), Path::new("/proc"));
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::new(dir.path().join("new"));
        directory.prepare().unwrap();
        *directory.mount_point() = Some(dir.path().canonicalize().unwrap());
        for _ in 0..2 {
            assert!(directory.prepare().unwrap_err().to_string().contains("no longer mounted"));
        }
        *directory.mount_point() = Some("/".into());
        directory.prepare().unwrap();
    }
}
