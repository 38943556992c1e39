//! Abstracts the operating system services that a Quorate node uses.
//!
//! A node accesses time, random numbers, the network, the disk and tasks only through an [`Env`],
//! which lets the simulator run a whole cluster deterministically on one thread. This crate is
//! independent of keys, log entries and members. The interfaces are poll-style trait objects, one
//! per connection or file, so I/O operations do not have to allocate futures.

pub mod blocks;
pub mod browsers;
pub mod calendar;
pub mod cipher;
pub mod clock;
pub mod complaint;
pub mod disk;
mod expiry;
pub mod io_threads;
pub mod local;
pub mod mux;
pub mod net;
pub mod overlay;
pub mod peer;
pub mod real;
pub mod rng;
pub mod suite;
pub mod tasks;
mod timeout;
pub mod usage;
pub mod worker;

use std::sync::Arc;

pub use blocks::{BLOCK_BYTES, Blocks};
pub use cipher::Cipher;
pub use clock::{Clock, Mono};
pub use complaint::LogLimiter;
pub use disk::{Disk, DiskFile, OpenMode};
pub use expiry::Expiry;
pub use net::{Listener, Net, Stream};
pub use rng::Rng;
pub use tasks::{Lane, Tasks};
pub use timeout::timeout;
pub use usage::{CpuLoad, CpuTime, ThreadLoad, Usage};

/// The operating system services that a node uses. An `Env` is cheap to clone, and uses trait
/// objects so that its users need no type parameters.
#[derive(Clone)]
pub struct Env {
    /// The monotonic clock, the wall clock and timers.
    pub clock: Arc<dyn Clock>,
    /// The random number generator.
    pub rng: Arc<dyn Rng>,
    /// The network, which opens listeners and connections.
    pub net: Arc<dyn Net>,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// Spawns tasks on the current thread, and worker threads for blocking jobs.
    pub tasks: Arc<dyn Tasks>,
}

impl std::fmt::Debug for Env {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Env")
    }
}
