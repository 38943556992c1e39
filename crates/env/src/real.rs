//! Implements the production environment with the operating system's clocks, random numbers,
//! sockets, files and threads.

mod clock;
mod disk;
mod executor;
mod load;
pub mod memory;
mod net;
mod platform;
mod removal;
mod rng;
mod tasks;
#[cfg(test)]
mod tests;
mod thread;
mod unix_socket;
mod usage;

use std::sync::Arc;

pub use executor::{Executor, run};
pub use thread::{Thread, thread};

use crate::Env;

/// The environment variable with which a systemd unit declares that its system call filter permits
/// `setpriority`. Without it, the background threads of such a service keep their normal priority.
pub const PRIORITY_VARIABLE: &str = "QUORATE_MAY_SET_PRIORITY";

/// Returns the production environment. Its tasks, timers and sockets must be used inside [`run`],
/// or inside a tokio `current_thread` runtime with a `LocalSet`.
pub fn env() -> Env {
    Env {
        clock: Arc::new(clock::RealClock),
        rng: Arc::new(rng::RealRng::default()),
        net: Arc::new(net::RealNet),
        disk: Arc::new(disk::RealDisk::<platform::Native>::new()),
        tasks: Arc::new(tasks::RealTasks::default()),
    }
}
