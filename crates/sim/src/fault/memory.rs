//! Injects faults into the memory of the nodes: a full buffer pool, and a corrupted value.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::buffers::{Charge, Pool};

use crate::engines::CorruptionSwitch;
use crate::world::HostId;

/// The memory faults of one run.
#[derive(Default)]
pub(crate) struct MemoryFaults {
    /// The buffer pool of the latest process on each host.
    pools: RefCell<BTreeMap<HostId, Pool>>,
    charges: RefCell<BTreeMap<HostId, Vec<Charge>>>,
    /// Selects the host whose engines return a wrong value.
    pub(crate) corrupted: CorruptionSwitch,
    was_corrupted: Cell<bool>,
}

impl MemoryFaults {
    /// Registers the buffer pool of a process that has started on `host`.
    pub(crate) fn add_pool(&self, host: HostId, pool: Pool) {
        self.pools.borrow_mut().insert(host, pool);
    }

    /// Charges replies to the pool of `host` until it is over its limit.
    pub(super) fn fill_buffers(&self, host: HostId) {
        /// The size of each charge. It is small enough that the pool covers the charges until
        /// almost no memory is free.
        const BYTES: usize = 100_000;
        let Some(pool) = self.pools.borrow().get(&host).cloned() else { return };
        let charge = |_| pool.internal_account(Bytes::new()).charge(BYTES);
        let charges = Vec::from_iter((0..=pool.limit() / BYTES).map(charge));
        self.charges.borrow_mut().insert(host, charges);
    }

    pub(super) fn free_buffers(&self, host: HostId) {
        self.charges.borrow_mut().remove(&host);
    }

    pub(super) fn corrupt(&self, host: HostId) {
        self.was_corrupted.set(true);
        self.corrupted.begin(host.0.into());
    }

    /// True if a fault may have made the states of the members differ.
    pub(crate) fn was_corrupted(&self) -> bool {
        self.was_corrupted.get()
    }

    /// Ends all faults.
    pub(crate) fn repair(&self) {
        self.charges.take();
        self.corrupted.end();
    }
}
