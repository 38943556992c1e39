//! Enforces a memory budget that all HTTP connections share.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::error::{Problem, ProblemKind};

/// A longer answer is only counted at first, and written when its memory is reserved.
const UNCOUNTED_BYTES_MAX: usize = 256 * 1024;

/// Bytes that are still free.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    free: Arc<AtomicUsize>,
    all: usize,
}

/// Bytes taken from a [`Budget`]; given back when dropped.
#[derive(Debug)]
pub(crate) struct Reserved {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    /// All of `bytes` are free.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { free: Arc::new(AtomicUsize::new(bytes)), all: bytes }
    }

    /// An empty reservation, to be grown.
    pub(crate) fn reserve(&self) -> Reserved {
        Reserved { budget: self.clone(), bytes: 0 }
    }

    /// Reserves memory for `bytes`. It is free again when the last clone is dropped, which is when
    /// the connection has sent them.
    pub(crate) fn hold(&self, bytes: Bytes) -> Result<Bytes, Problem> {
        let reserved = self.take(bytes.len())?;
        Ok(Bytes::from_owner(ReservedBytes { bytes, _reserved: reserved }))
    }

    /// As [`Budget::hold`], for what `write` writes. JSON may need six bytes for each byte of a
    /// value, so no memory is spent before the size is known: `write` may be called twice.
    pub(crate) fn hold_written(
        &self,
        write: impl Fn(&mut Counter) -> io::Result<()>,
    ) -> Result<Bytes, Problem> {
        let count_max = self.all.max(UNCOUNTED_BYTES_MAX);
        let mut out =
            Counter { kept: Vec::new(), kept_max: UNCOUNTED_BYTES_MAX, count: 0, count_max };
        let written = write(&mut out);
        if out.count > count_max {
            return Err(self.too_large());
        }
        written.map_err(|_| Problem::unexpected_reply())?;
        let reserved = self.take(out.count)?;
        if out.kept.len() < out.count {
            out = Counter {
                kept: Vec::with_capacity(out.count),
                kept_max: out.count,
                count: 0,
                count_max,
            };
            write(&mut out).map_err(|_| Problem::unexpected_reply())?;
        }
        Ok(Bytes::from_owner(ReservedBytes { bytes: out.kept.into(), _reserved: reserved }))
    }

    /// Takes the weight of a reply that is not encoded yet.
    pub(crate) fn take_weight(&self, weight: usize) -> Result<Reserved, Problem> {
        if weight > self.all { Err(self.too_large()) } else { self.take(weight) }
    }

    fn too_large(&self) -> Problem {
        let detail = format!(
            "The JSON response would exceed the limit of {} bytes. Request less data at a time, \
             or read each value separately as raw bytes.",
            self.all
        );
        Problem::new(ProblemKind::TooLarge, detail)
    }

    fn take(&self, bytes: usize) -> Result<Reserved, Problem> {
        let mut reserved = self.reserve();
        let detail = "Nothing was changed: this node has reached its memory limit for responses \
                      that slow clients have not read yet. Retry later.";
        let is_taken = reserved.grow(bytes);
        is_taken.then_some(reserved).ok_or_else(|| Problem::new(ProblemKind::Overloaded, detail))
    }
}

/// Counts what is written, keeps the first bytes, and fails at a limit.
pub(crate) struct Counter {
    kept: Vec<u8>,
    kept_max: usize,
    count: usize,
    count_max: usize,
}

impl io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.count += bytes.len();
        if self.count <= self.kept_max {
            self.kept.extend_from_slice(bytes);
        } else if self.count > self.count_max {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Reserved {
    /// Takes `more` bytes. False when they are not free; then nothing is taken.
    pub(crate) fn grow(&mut self, more: usize) -> bool {
        let taken = self
            .budget
            .free
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(more));
        if taken.is_ok() {
            self.bytes += more;
        }
        taken.is_ok()
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.budget.free.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_taken_comes_back_with_the_last_reference() {
        let budget = Budget::new(10);
        let held = budget.hold(Bytes::from_static(b"12345678")).unwrap();
        let part = held.slice(2..4);
        assert!(budget.hold(Bytes::from_static(b"123")).is_err());
        drop(held);
        assert!(!budget.reserve().grow(3));
        assert_eq!(&*part, b"34");
        drop(part);
        assert!(budget.reserve().grow(10));
    }

    #[test]
    fn writing_ends_at_the_limit_and_keeps_little_until_then() {
        use io::Write as _;
        const ALL: usize = 4 * UNCOUNTED_BYTES_MAX;
        let budget = Budget::new(ALL);
        let endless = budget.hold_written(|out| {
            loop {
                assert!(out.count <= ALL && out.kept.len() <= UNCOUNTED_BYTES_MAX);
                out.write_all(&[0; 1000])?;
            }
        });
        assert_eq!(endless.unwrap_err().kind(), ProblemKind::TooLarge);
        let all =
            || budget.hold_written(|out| (0..4).try_for_each(|n| out.write_all(&vec![n; ALL / 4])));
        let held = all().unwrap();
        assert_eq!((held.len(), held[0], held[ALL - 1]), (ALL, 0, 3));
        assert_eq!(all().unwrap_err().kind(), ProblemKind::Overloaded);
    }
}
