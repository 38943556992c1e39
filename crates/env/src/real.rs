//! The real environment: the machine's clock, random numbers, sockets, disk and threads.

mod clock;
mod disk;
mod executor;
mod net;
mod platform;
mod removal;
mod rng;
mod tasks;
#[cfg(test)]
mod tests;
mod thread;
mod usage;

use std::sync::Arc;

pub use executor::{Executor, run};
pub use thread::{Thread, thread};
/// The names of [`Thread`] and [`thread()`] in earlier releases.
pub use thread::{Thread as Shard, thread as shard};

use crate::Env;

/// The real environment. Its tasks, timers and sockets need [`run`] around the calls, or a tokio
/// `current_thread` runtime with a `LocalSet`.
pub fn env() -> Env {
    Env {
        clock: Arc::new(clock::RealClock),
        rng: Arc::new(rng::RealRng::default()),
        net: Arc::new(net::RealNet),
        disk: Arc::new(disk::RealDisk::<platform::Native>::new()),
        tasks: Arc::new(tasks::RealTasks),
    }
}
