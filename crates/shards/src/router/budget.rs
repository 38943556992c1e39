//! Shares the memory budget for unanswered requests among the routers of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A router reports its usage in multiples of this size, so that routers with little usage never
/// write to the shared counter.
pub(super) const REPORT_BYTES: usize = 1024 * 1024;

/// The reported usage of all routers of a node.
#[derive(Default)]
pub(super) struct Total {
    bytes: AtomicUsize,
    routers: AtomicUsize,
}

/// One router's contribution to the [`Total`].
pub(super) struct Usage {
    total: Arc<Total>,
    pub(super) reported: usize,
}

impl Usage {
    pub(super) fn new(total: Arc<Total>) -> Self {
        total.routers.fetch_add(1, Ordering::Relaxed);
        Self { total, reported: 0 }
    }

    pub(super) fn report(&mut self, bytes: usize) {
        let bytes = bytes - bytes % REPORT_BYTES;
        if bytes != self.reported {
            self.total.bytes.fetch_add(bytes.wrapping_sub(self.reported), Ordering::Relaxed);
            self.reported = bytes;
        }
    }

    pub(super) fn of_other_routers(&self) -> usize {
        self.total.bytes.load(Ordering::Relaxed) - self.reported
    }

    pub(super) fn routers(&self) -> usize {
        self.total.routers.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_sees_the_usage_of_other_routers_rise_and_fall() {
        let total = Arc::default();
        let [mut first, mut second] = [(); 2].map(|()| Usage::new(Arc::clone(&total)));
        first.report(3 * REPORT_BYTES + 5);
        second.report(REPORT_BYTES);
        assert_eq!(first.of_other_routers(), REPORT_BYTES);
        assert_eq!(second.of_other_routers(), 3 * REPORT_BYTES);
        first.report(5);
        assert_eq!((second.of_other_routers(), second.routers()), (0, 2));
    }
}
