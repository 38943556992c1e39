//! Defines the interface to time: a monotonic clock for durations, a wall clock for expiry, and
//! timers.

use std::future::Future;
use std::ops::{Add, Sub};
use std::pin::Pin;
use std::time::Duration;

/// A reading of a monotonic clock: the time since an arbitrary, process-wide origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mono(pub Duration);

impl Mono {
    /// The time from `earlier` to `self`; zero when `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Mono {
    type Output = Self;
    fn add(self, rhs: Duration) -> Self {
        Self(self.0 + rhs)
    }
}

impl Sub for Mono {
    type Output = Duration;
    fn sub(self, rhs: Self) -> Duration {
        self.since(rhs)
    }
}

/// A future that resolves when a timer expires.
pub type Sleep = Pin<Box<dyn Future<Output = ()>>>;

/// Provides the current time and timers.
///
/// Must: [`Clock::now`] and [`Clock::boottime`] never go backwards; [`Clock::wall_ms`] (and
/// [`Clock::wall_us`], which is the same clock) may jump either way at any moment.
pub trait Clock: Send + Sync {
    /// Returns the monotonic time. Like timers, this clock stops while the host is suspended, so a
    /// suspension does not make the node's peers appear to have timed out.
    fn now(&self) -> Mono;
    /// Returns a monotonic time that keeps advancing while the host is suspended. Use it for
    /// deadlines that other nodes also observe, such as a time to live or a lease. Its readings
    /// can't be compared with [`Clock::now`].
    fn boottime(&self) -> Mono {
        self.now()
    }
    /// Returns the host's wall clock time in Unix milliseconds.
    fn wall_ms(&self) -> u64;
    /// Returns the host's wall clock time in Unix microseconds, limited by the clock's resolution.
    fn wall_us(&self) -> u64 {
        self.wall_ms().saturating_mul(1000)
    }
    /// Resolves at or after `at`, never before.
    fn sleep_until(&self, at: Mono) -> Sleep;
    /// Resolves at or after `duration` from now.
    fn sleep(&self, duration: Duration) -> Sleep {
        self.sleep_until(self.now() + duration)
    }
}
