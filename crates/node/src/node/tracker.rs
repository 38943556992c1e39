//! Implements [`Tracker`], the client tracking interface that the protocol handlers use.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::buffers::{Charge, SharedBufferKind};
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_replica::SharedSession;

use crate::clients::tracking::{ClientId, prefix_bytes};
use crate::driver::Driver;

/// The handle of one connection that has enabled tracking. Dropping the handle disables tracking.
pub(crate) struct TrackingHandle {
    driver: Rc<RefCell<Driver>>,
    session: SharedSession,
    id: ClientId,
    prefixes: Charge,
}

impl TrackingHandle {
    pub(crate) fn new(
        driver: &Rc<RefCell<Driver>>,
        session: &SharedSession,
        queue: Rc<Invalidations>,
    ) -> Self {
        let Driver { tracking, replica, local, .. } = &mut *driver.borrow_mut();
        replica.record_all_changes(true);
        let prefixes = local.config.buffers.account_of(SharedBufferKind::Subscriptions).charge(0);
        let id = tracking.register(queue);
        Self { driver: Rc::clone(driver), session: session.clone(), id, prefixes }
    }
}

impl Tracker for TrackingHandle {
    fn read(&mut self, keys: &[&[u8]]) {
        self.driver.borrow_mut().tracking.read(self.id, keys);
    }

    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error> {
        let Driver { tracking, local, .. } = &mut *self.driver.borrow_mut();
        let bytes = prefix_bytes(prefixes);
        // Only the root group checks the memory limit, because a shard's error would not reach the
        // client.
        if !local.is_shard() {
            self.prefixes.account().check_lasting(bytes)?;
        }
        self.prefixes.set(self.prefixes.bytes() + bytes);
        tracking.add_prefixes(self.id, prefixes);
        Ok(())
    }

    fn hear_own_writes(&mut self, is_enabled: bool) {
        self.session.sign_writes((!is_enabled).then_some(self.id));
    }
}

impl Drop for TrackingHandle {
    fn drop(&mut self) {
        self.session.sign_writes(None);
        // The driver can only be borrowed already if this drop runs during a panic.
        if let Ok(mut driver) = self.driver.try_borrow_mut() {
            driver.tracking.unregister(self.id);
        }
    }
}
