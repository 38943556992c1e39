//! Everything through which a Quorate node sees the outside world.
//!
//! Time, random numbers, network, disk and tasks are reached only through an [`Env`]. So the
//! simulator can run a whole cluster on one thread from one seed. Nothing here knows what a key, an
//! entry or a member is. The interfaces are poll-style trait objects, one per connection or file,
//! so no operation has to allocate a future.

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
pub mod real;
pub mod rng;
pub mod suite;
pub mod tasks;
pub mod usage;
pub mod worker;

use std::sync::Arc;

pub use blocks::{BLOCK_BYTES, Blocks};
pub use cipher::Cipher;
pub use clock::{Clock, Mono};
pub use complaint::Complaint;
pub use disk::{Disk, DiskFile, OpenMode};
pub use expiry::Expiry;
pub use net::{Listener, Net, Stream};
pub use rng::Rng;
pub use tasks::{Lane, Tasks};
pub use usage::{CpuTime, Usage};

/// One node's view of the outside world. Cheap to clone. It has no type parameters, so neither has
/// the code that uses it.
#[derive(Clone)]
pub struct Env {
    /// Monotonic and wall time, timers.
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub rng: Arc<dyn Rng>,
    /// Listeners and connections.
    pub net: Arc<dyn Net>,
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Tasks on this thread, and worker threads for blocking jobs.
    pub tasks: Arc<dyn Tasks>,
}

impl std::fmt::Debug for Env {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Env")
    }
}
