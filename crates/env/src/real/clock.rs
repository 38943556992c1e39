//! Implements `Clock` with the operating system's clocks.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};

use crate::clock::{Clock, Mono, Sleep};

/// One origin for the whole process, so that readings from two environments can be compared.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The clock that keeps running while the host is suspended. macOS has no clock of this name, but
/// its monotonic clock behaves that way.
#[cfg(target_os = "linux")]
const BOOTTIME: ClockId = ClockId::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const BOOTTIME: ClockId = ClockId::CLOCK_MONOTONIC;

/// A clock set before 1970 reads as 1970.
fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The system clock. Its monotonic time starts at the process's first reading, and stops while the
/// host is suspended.
#[derive(Debug)]
pub(super) struct RealClock;

impl Clock for RealClock {
    fn now(&self) -> Mono {
        Mono(ORIGIN.elapsed())
    }

    fn boottime(&self) -> Mono {
        // Read through the C library like the other two clocks, so that a test can shift them
        // together.
        Mono(clock_gettime(BOOTTIME).expect("every supported system has this clock").into())
    }

    fn wall_ms(&self) -> u64 {
        u64::try_from(since_1970().as_millis()).unwrap_or(u64::MAX)
    }

    fn wall_us(&self) -> u64 {
        u64::try_from(since_1970().as_micros()).unwrap_or(u64::MAX)
    }

    fn sleep_until(&self, at: Mono) -> Sleep {
        // If the machine can't represent the time, the timer never fires.
        match ORIGIN.checked_add(at.0) {
            Some(deadline) => Box::pin(tokio::time::sleep_until(deadline.into())),
            None => Box::pin(std::future::pending()),
        }
    }
}
