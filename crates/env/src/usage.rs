//! The resources that a process has used, for INFO.

use std::time::Duration;

/// Processor time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTime {
    /// In our own code.
    pub user: Duration,
    /// In the kernel, for us.
    pub system: Duration,
}

/// One process, as the kernel sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Its process id.
    pub process_id: u32,
    /// Kernel, release and machine, as in `Linux 6.1.0 x86_64`.
    pub system_name: String,
    /// Of all threads.
    pub cpu: CpuTime,
    /// Of the first thread only.
    pub cpu_main_thread: CpuTime,
    /// Of child processes that have ended.
    pub cpu_children: CpuTime,
    /// Bytes in memory.
    pub resident_bytes: u64,
    /// The highest value so far.
    pub resident_bytes_peak: u64,
    /// Bytes of memory that the whole machine has.
    pub machine_bytes: u64,
    /// The cores that it may use, as at the first look.
    pub cores: usize,
    /// Open files and connections, if the system tells without a search.
    pub open_files: Option<u64>,
    /// The limit for those.
    pub open_files_max: Option<u64>,
}
