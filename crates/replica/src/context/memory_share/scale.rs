//! Counts the bytes that all replicas on a node hold in total.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The sum of all [`ByteContribution`]s. Clones share it across threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedByteTotal(Arc<AtomicU64>);

impl SharedByteTotal {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds `bytes` to the total until the returned contribution is dropped.
    pub(crate) fn put(&self, bytes: u64) -> ByteContribution {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        ByteContribution { scale: self.clone(), bytes }
    }
}

/// One contribution to a shared byte count.
#[derive(Debug)]
pub struct ByteContribution {
    scale: SharedByteTotal,
    bytes: u64,
}

impl ByteContribution {
    pub(crate) fn set(&mut self, bytes: u64) {
        // The total uses wrapping arithmetic too, so adding `more` subtracts if this contribution
        // shrinks.
        let more = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        self.scale.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sum of all other contributions.
    pub(crate) fn others(&self) -> u64 {
        self.scale.bytes() - self.bytes
    }
}

impl Drop for ByteContribution {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_byte_total_follows_resized_and_dropped_contributions() {
        let scale = SharedByteTotal::default();
        let (mut one, other) = (scale.put(10), scale.put(5));
        one.set(3);
        assert_eq!((scale.bytes(), one.others(), other.others()), (8, 5, 3));
        drop((one, other));
        assert_eq!(scale.bytes(), 0);
    }
}
