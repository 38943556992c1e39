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

/// The recent CPU utilization of a process and of its threads that run event loops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuLoad {
    /// The CPU time of the whole process, as a percentage of the capacity of [`Usage::cores`].
    pub process_percent: u64,
    /// The utilization of each thread.
    pub threads: Vec<ThreadLoad>,
}

/// The recent CPU utilization of one thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThreadLoad {
    /// The thread's name, such as `main` or `shard-2`.
    pub name: String,
    /// The percentage of the time during which the thread ran.
    pub running_percent: u64,
    /// The percentage of the time during which the thread had work, but waited for a core.
    pub waiting_percent: u64,
}
