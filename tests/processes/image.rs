//! Provides disks on which a test can simulate a power failure. Each node has an ext4 image on a
//! loop device, and the images are mounted in a private mount namespace.
//!
//! The namespace exists as long as a keeper process or any other process runs in it. When these
//! processes exit, even after a panic or a signal, the kernel unmounts the images and frees the
//! loop devices.
//!
//! A simulated power failure discards all data and journal writes that the file system has not yet
//! passed to the device. It cannot simulate the loss of a device's volatile write cache, because a
//! loop device has no such cache to discard.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use crate::patience::{LONG, say, until};

/// Enough for the log segments before and after a rollover, a preallocated segment, and snapshots.
/// The images are sparse files.
const IMAGE_BYTES: u64 = 512 << 20;
/// The timeout for each command. The commands are quick, but the machine may be busy.
const LIMIT: Duration = Duration::from_secs(30);
/// `EXT4_IOC_SHUTDOWN` with `NOLOGFLUSH`: neither data nor journal are flushed.
const SHUT_DOWN: &[&str] = &["xfs_io", "-x", "-c", "shutdown"];

/// Mount options for full data journalling. Written data stays in memory until it is synced, even
/// with direct I/O.
const JOURNALLED: &str = "loop,data=journal";

/// The disk images. Field order matters: the namespace must be dropped before the images.
pub(crate) struct DiskImages {
    keeper: NamespaceHolder,
    /// The first `journalled` disks use full data journalling.
    journalled: usize,
    dir: TempDir,
}

/// A process that keeps the namespace alive. It exits when its standard input closes, so it cannot
/// outlive the test.
struct NamespaceHolder(Child);

impl Drop for NamespaceHolder {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl NamespaceHolder {
    fn start() -> Result<Self, String> {
        let child = Command::new("unshare")
            .args(["--mount", "sh", "-c", "echo ready; read end"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut keeper = Self(child.map_err(|error| format!("unshare: {error}"))?);
        let mut line = String::new();
        let stdout = keeper.0.stdout.take().ok_or("unshare has no output")?;
        let read = BufReader::new(stdout).read_line(&mut line);
        match read {
            Ok(_) if line == "ready\n" => Ok(keeper),
            _ => Err("`unshare --mount` is not permitted".to_owned()),
        }
    }
}

impl DiskImages {
    /// Formats and mounts `count` disks, of which `journalled` use full data journalling. Prints
    /// the reason and returns `None` if mounting fails or the command prefix `wrapper` does not
    /// work.
    pub(crate) fn mounted(count: usize, journalled: usize, wrapper: &[&str]) -> Option<Self> {
        let probe: Vec<_> = wrapper.iter().chain(&["true"]).map(|&word| word.to_owned()).collect();
        match run(&probe).and_then(|()| Self::try_mounted(count, journalled)) {
            Ok(images) => Some(images),
            Err(reason) => {
                let test = thread::current().name().unwrap_or("a test").to_owned();
                say(&format!("SKIPPED {test}: {reason}"));
                None
            }
        }
    }

    fn try_mounted(count: usize, journalled: usize) -> Result<Self, String> {
        let dir = TempDir::with_prefix("quorate-power-").map_err(|error| error.to_string())?;
        let images = Self { keeper: NamespaceHolder::start()?, journalled, dir };
        for disk in 0..count {
            let made = File::create_new(images.image(disk))
                .and_then(|file| file.set_len(IMAGE_BYTES))
                .and_then(|()| fs::create_dir(images.mount_point(disk)));
            made.map_err(|error| error.to_string())?;
            run(&["mkfs.ext4".into(), "-q".into(), path(images.image(disk))])?;
            images.mount(disk)?;
            // Check that the file system supports the shutdown call, which old kernels and other
            // ext4 implementations do not.
            images.run_within(SHUT_DOWN, disk)?;
            images.restore_power(disk);
        }
        Ok(images)
    }

    fn image(&self, disk: usize) -> PathBuf {
        self.dir.path().join(format!("{}.ext4", disk + 1))
    }

    fn mount_point(&self, disk: usize) -> PathBuf {
        self.dir.path().join(format!("disk{}", disk + 1))
    }

    /// Returns a node's data directory, which is visible only [within](Self::within) the namespace.
    pub(crate) fn data_dir(&self, disk: usize) -> PathBuf {
        self.mount_point(disk).join("data")
    }

    /// Returns the command prefix that runs a command in the disks' mount namespace.
    pub(crate) fn within(&self) -> Vec<String> {
        let keeper = self.keeper.0.id().to_string();
        ["nsenter", "--mount", "--target", &keeper].map(str::to_owned).to_vec()
    }

    fn run_within(&self, words: &[&str], disk: usize) -> Result<(), String> {
        let mut command = self.within();
        command.extend(words.iter().map(|&word| word.to_owned()));
        command.push(path(self.mount_point(disk)));
        run(&command)
    }

    fn mount(&self, disk: usize) -> Result<(), String> {
        let image = path(self.image(disk));
        let options = if disk < self.journalled { JOURNALLED } else { "loop" };
        self.run_within(&["mount", "-t", "ext4", "-o", options, &image], disk)
    }

    /// Writes out all that a disk's file system has in memory.
    #[track_caller]
    pub(crate) fn sync(&self, disk: usize) {
        self.run_within(&["sync", "--file-system"], disk).unwrap();
    }

    /// Simulates a simultaneous power failure on `disks`. The file systems stop without flushing,
    /// and every later write fails.
    #[track_caller]
    pub(crate) fn cut_power(&self, disks: &[usize]) {
        thread::scope(|scope| {
            let cut = |&disk| scope.spawn(move || self.run_within(SHUT_DOWN, disk));
            let cuts: Vec<_> = disks.iter().map(cut).collect();
            cuts.into_iter().for_each(|cut| cut.join().unwrap().unwrap());
        });
    }

    /// Remounts a disk as after a power failure, which discards cached data and replays the
    /// journal. No process may still be using the disk.
    #[track_caller]
    pub(crate) fn restore_power(&self, disk: usize) {
        until("the disk is unmounted", LONG, || self.run_within(&["umount"], disk));
        self.mount(disk).unwrap();
    }
}

fn path(path: PathBuf) -> String {
    path.into_os_string().into_string().unwrap()
}

/// Runs a command to completion.
fn run(command: &[String]) -> Result<(), String> {
    let shown = command.join(" ");
    // A hanging command would hang the test. `timeout` is available wherever mkfs.ext4 is.
    let mut limited = Command::new("timeout");
    limited.arg(LIMIT.as_secs().to_string()).args(command).stdin(Stdio::null());
    let output = limited.output().map_err(|error| format!("`{shown}`: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    let first = said.lines().next().unwrap_or("says nothing");
    if output.status.success() { Ok(()) } else { Err(format!("`{shown}`: {first}")) }
}
