//! Defines the process resource statistics that INFO reports.

use std::time::Duration;

/// Consumed CPU time, split into user mode and kernel mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTime {
    /// The time spent in user mode.
    pub user: Duration,
    /// The time spent in kernel mode.
    pub system: Duration,
}

/// The resource usage of a process, as the kernel reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The process ID.
    pub process_id: u32,
    /// The kernel name, release and architecture, such as `Linux 6.1.0 x86_64`.
    pub system_name: String,
    /// The CPU time of all threads.
    pub cpu: CpuTime,
    /// The CPU time of the main thread.
    pub cpu_main_thread: CpuTime,
    /// The CPU time of child processes that have exited.
    pub cpu_children: CpuTime,
    /// The resident set size in bytes.
    pub resident_bytes: u64,
    /// The peak resident set size in bytes.
    pub resident_bytes_peak: u64,
    /// The host's total memory in bytes.
    pub machine_bytes: u64,
    /// The number of CPU cores available to the process, determined once at the first query.
    pub cores: usize,
    /// The number of open files and connections, if the system can report it without listing them.
    pub open_files: Option<u64>,
    /// The limit on open files and connections.
    pub open_files_max: Option<u64>,
}
