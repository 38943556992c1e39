//! Lets a test inspect a simulated disk and inject faults into it.

use std::path::{Path, PathBuf};

use super::device::{ArmedFailure, Device, DiskImage, Failure, MisdirectedWrite, TriggerCounts};
use crate::world::host::HostId;
use crate::world::lock::lock;
use crate::world::shared::WorldState;

/// A copy of a whole disk.
#[derive(Clone, Debug)]
pub struct DiskCopy(DiskImage);

/// A test's handle for inspecting one host's disk and injecting faults into it.
#[derive(Clone, Copy)]
pub struct DiskControl<'a> {
    shared: &'a WorldState,
    host: HostId,
}

impl std::fmt::Debug for DiskControl<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DiskControl({})", self.host)
    }
}

impl<'a> DiskControl<'a> {
    pub(crate) fn new(shared: &'a WorldState, host: HostId) -> Self {
        Self { shared, host }
    }

    fn with<T: Default>(self, change: impl FnOnce(&mut Device) -> T) -> T {
        let mut disks = lock(&self.shared.disks);
        disks.hosts.get_mut(&self.host).map(change).unwrap_or_default()
    }

    fn note(self, what: std::fmt::Arguments<'_>) {
        self.shared.event(Some(self.host), what);
    }

    /// Returns the number of disk operations so far.
    pub fn operations(self) -> u64 {
        self.with(|device| device.operations)
    }

    /// Returns how often the armed faults have triggered.
    pub fn struck(self) -> TriggerCounts {
        self.with(|device| device.struck.clone())
    }

    /// Makes the power fail at the `ahead`-th disk operation from now, where 1 is the next one.
    pub fn fail_power_after(self, ahead: u64) {
        self.note(format_args!("power is to fail in {ahead} disk operations"));
        self.with(|device| device.power_fails_at = Some(device.operations + ahead));
    }

    /// Lets `passing` operations on `dir` and its contents succeed, and makes the next one fail.
    pub fn fail_in(self, dir: &Path, passing: u64, failure: Failure) {
        let prefix = dir.display().to_string();
        self.note(format_args!("{failure:?} after {passing} disk operations in {prefix}"));
        self.with(|device| device.aim = Some(ArmedFailure { prefix, passing, failure }));
    }

    /// Returns how many more operations [`DiskControl::fail_in`] lets succeed, or `None` once its
    /// fault has triggered.
    pub fn still_passing(self) -> Option<u64> {
        self.with(|device| Some(device.aim.as_ref()?.passing))
    }

    /// Cancels the effects of [`DiskControl::fail_in`], [`DiskControl::fail_power_after`],
    /// [`DiskControl::fail_syncs`],
    /// [`DiskControl::fail_writes`], [`DiskControl::fail_reads`], [`DiskControl::stray_writes`],
    /// [`DiskControl::set_out_of_files`], [`DiskControl::fill`] and [`DiskControl::slow`].
    pub fn repair(self) {
        self.with(|device| {
            device.power_fails_at = None;
            device.failing_syncs = 0;
            device.failing_writes = 0;
            device.failing_reads = 0;
            device.is_out_of_files = false;
            device.stray = None;
            device.aim = None;
            device.full.end_all();
            device.slow.end_all();
        });
    }

    /// Makes the next `count` syncs fail. An arbitrary part of the data that they should have saved
    /// is lost.
    pub fn fail_syncs(self, count: u32) {
        self.note(format_args!("{count} syncs are to fail"));
        self.with(|device| device.failing_syncs = count);
    }

    /// Makes the next `count` writes fail. Each may still write any prefix of its bytes.
    pub fn fail_writes(self, count: u32) {
        self.note(format_args!("{count} writes are to fail"));
        self.with(|device| device.failing_writes = count);
    }

    /// Makes the next `count` reads fail; the data is intact.
    pub fn fail_reads(self, count: u32) {
        self.note(format_args!("{count} reads are to fail"));
        self.with(|device| device.failing_reads = count);
    }

    /// Sets whether operations that need a new file descriptor fail with `EMFILE`.
    pub fn set_out_of_files(self, is_out: bool) {
        self.note(format_args!("too many open files: {is_out}"));
        self.with(|device| device.is_out_of_files = is_out);
    }

    /// Misdirects the next `count` writes to files in `dir`, which still report success. Each lands
    /// at another offset of the same file, or in another file in one of `targets`.
    pub fn stray_writes(self, count: u32, dir: &Path, targets: &[&Path]) {
        self.note(format_args!("{count} writes to {} are to land elsewhere", dir.display()));
        let targets = targets.iter().map(|it| it.to_path_buf()).collect();
        self.with(|device| {
            device.stray = Some(MisdirectedWrite { count, dir: dir.to_owned(), targets });
        });
    }

    /// Copies the whole disk, as if the machine were switched off.
    pub fn copy(self) -> DiskCopy {
        DiskCopy(self.with(|device| device.copy()))
    }

    /// Replaces the disk's contents with `copy`. No process may be running on the host.
    pub fn restore(self, copy: DiskCopy) {
        self.note(format_args!("the disk is as it was when it was copied"));
        self.with(|device| device.restore(copy.0));
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(self) {
        self.note(format_args!("the disk is replaced by an empty one"));
        self.with(Device::wipe);
    }

    /// Makes syncs report success without persisting anything. Every durability test needs this as
    /// a negative control, because it must fail on such a disk.
    pub fn lie_about_syncs(self) {
        self.with(|device| device.lies = true);
    }

    /// Makes a full disk refuse to overwrite, as a copy-on-write file system does.
    pub fn copy_on_write(self) {
        self.with(|device| device.copies_on_write = true);
    }

    /// Leaves `bytes` of free space, or less if there already was less.
    pub fn fill(self, bytes: u64) {
        self.note(format_args!("{bytes} bytes of space left"));
        self.with(|device| device.full.begin((bytes, device.used().saturating_add(bytes))));
    }

    /// Ends the effect of one call of [`DiskControl::fill`] with the same `bytes`.
    pub fn free_space(self, bytes: u64) {
        self.note(format_args!("space again, where {bytes} bytes were left"));
        self.with(|device| {
            let full = device.full.iter().find(|(left, _)| *left == bytes);
            full.into_iter().for_each(|full| device.full.end(full));
        });
    }

    /// Makes jobs on worker threads take `factor` times as long, unless they are already slower.
    pub fn slow(self, factor: u32) {
        self.note(format_args!("disk {factor} times as slow"));
        self.with(|device| device.slow.begin(factor));
    }

    /// Makes every job on a worker thread take at least `latency`. Unlike [`DiskControl::slow`],
    /// this does not magnify outliers.
    pub fn set_latency(self, latency: std::time::Duration) {
        self.note(format_args!("disk latency {latency:?}"));
        self.with(|device| device.latency = latency);
    }

    /// Makes the jobs that begin from now on hang until their process ends.
    pub fn hang(self) {
        self.slow(crate::world::tasks::HANGS);
    }

    /// Ends the effect of one call of [`DiskControl::slow`] with the same `factor`.
    pub fn hasten(self, factor: u32) {
        self.note(format_args!("disk no longer {factor} times as slow"));
        self.with(|device| device.slow.end(factor));
    }

    /// Returns the names in `dir`, if it exists. Directory names end with a slash.
    pub fn names_in(self, dir: &Path) -> Vec<String> {
        self.with(|device| device.names.list(dir).unwrap_or_default())
    }

    /// Returns the paths of all files.
    pub fn paths(self) -> Vec<PathBuf> {
        self.with(|device| device.names.files().map(|(path, _)| path.clone()).collect())
    }

    /// Changes one durable bit of `path`, chosen by the disk's seed, and returns its offset.
    pub fn flip_bit(self, path: &Path) -> Option<u64> {
        let offset = self.with(|device| {
            let inode = device.names.get(path)?;
            device.inodes.get_mut(&inode)?.flip(&mut device.random)
        });
        self.note(format_args!("bit flipped in {} at {offset:?}", path.display()));
        offset
    }

    /// Zeroes a random sector of the most recently synced data in `dir`, and returns its file and
    /// offset. It is never the last sector of a write, because the remainder must reveal the loss.
    /// If a whole write vanished, recovery could not detect that it is missing.
    pub fn lose_sector(self, dir: &Path) -> Option<(PathBuf, u64)> {
        let lost = self.with(|device| device.lose_sector(dir));
        self.note(format_args!("a sector is lost: {lost:?}"));
        lost
    }

    /// Durably removes `dir` and its contents. Returns true if it existed. No process may be
    /// running on the host.
    pub fn vanish_dir(self, dir: &Path) -> bool {
        self.note(format_args!("{} vanishes", dir.display()));
        self.with(|device| device.names.vanish_dir(dir))
    }

    /// Removes `path`, durably; true when it existed.
    pub fn vanish(self, path: &Path) -> bool {
        self.note(format_args!("{} vanishes", path.display()));
        self.with(|device| device.names.vanish(path))
    }
}
