//! Cells that the main thread and the connection threads share.

use std::time::Duration;

use crossbeam_utils::atomic::AtomicCell;
use quorate_env::Mono;

/// A thread-safe [`Cell`](std::cell::Cell). Only values that fit in a machine word are lock-free,
/// so a larger value must not be written for every command.
#[derive(Debug, Default)]
pub(crate) struct ThreadSafeCell<T: Copy>(AtomicCell<T>);

impl<T: Copy> ThreadSafeCell<T> {
    #[inline]
    pub(crate) fn get(&self) -> T {
        self.0.load()
    }

    #[inline]
    pub(crate) fn set(&self, value: T) {
        self.0.store(value);
    }

    pub(crate) fn replace(&self, value: T) -> T {
        self.0.swap(value)
    }
}

impl<T: Copy> From<T> for ThreadSafeCell<T> {
    fn from(value: T) -> Self {
        Self(AtomicCell::new(value))
    }
}

/// A lock-free optional timestamp. Stores 0 for `None`, and otherwise the nanoseconds plus 1.
#[derive(Debug, Default)]
pub(crate) struct AtomicTime(ThreadSafeCell<u64>);

impl AtomicTime {
    #[inline]
    pub(crate) fn get(&self) -> Option<Mono> {
        self.0.get().checked_sub(1).map(|nanos| Mono(Duration::from_nanos(nanos)))
    }

    #[inline]
    pub(crate) fn set(&self, time: Option<Mono>) {
        let encode = |time: Mono| u64::try_from(time.0.as_nanos() + 1).unwrap_or(u64::MAX);
        self.0.set(time.map_or(0, encode));
    }
}
