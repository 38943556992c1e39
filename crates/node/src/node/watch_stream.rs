//! Implements [`WatchStream`], through which a protocol handler creates a client's watchers and
//! receives their notifications.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll};

use quorate_api::Error;
use quorate_api::acl::{AclVersion, WatchPermissions};
use quorate_api::versioned::watch::{
    WatchId, WatchNotification, WatchRefusal, WatchRequest, WatchStream,
};

use crate::clients::watchers::table::{PollResult, StreamId};
use crate::driver::Driver;

pub(crate) struct NodeWatchStream {
    driver: Rc<RefCell<Driver>>,
    id: StreamId,
    permissions: WatchPermissions,
    /// The sequence number of the last leader outage that this stream has reported to its client.
    outage: Option<u64>,
    end: Option<Error>,
}

impl NodeWatchStream {
    pub(crate) fn open(
        driver: &Rc<RefCell<Driver>>,
        acl_version: AclVersion,
    ) -> Result<Self, Error> {
        let Driver { replica, watchers, .. } = &mut *driver.borrow_mut();
        if replica.is_loading() {
            return Err(Error::loading());
        }
        if replica.is_waiting() {
            return Err(replica.no_leader());
        }
        let overloaded = |why: WatchRefusal| Error::Overloaded { reason: why.to_string().into() };
        let id = watchers.table.open().map_err(overloaded)?;
        let permissions = WatchPermissions::of(replica.keyspace().users(), acl_version);
        Ok(Self { driver: Rc::clone(driver), id, permissions, outage: None, end: None })
    }

    /// Returns an error if the stream must end, because the node is stopping or the user's
    /// permissions have changed. The check precedes every notification, and events and ACL users
    /// come from the same applied state. A user therefore never receives a change made after losing
    /// permission.
    fn reason_to_end(&mut self) -> Option<Error> {
        let replica = &self.driver.borrow().replica;
        if replica.is_ending() {
            let reason = replica.stopped().unwrap_or("this node is shutting down").to_owned();
            return Some(Error::Stopped { reason: reason.into() });
        }
        let text = "the user's permissions have changed; log in and watch again";
        (!self.permissions.holds(replica.keyspace().users())).then(|| Error::not_applied(text))
    }
}

impl WatchStream for NodeWatchStream {
    fn create(
        &mut self,
        id: Option<WatchId>,
        request: WatchRequest,
    ) -> Result<WatchId, WatchRefusal> {
        let Driver { replica, watchers, .. } = &mut *self.driver.borrow_mut();
        self.permissions.widen(replica.keyspace().users());
        watchers.observe(replica);
        // Wake the event loop, which starts the read barrier for the new watcher.
        replica.wake();
        watchers.table.create((self.id, id), &request, replica.now())
    }

    fn cancel(&mut self, id: WatchId) -> bool {
        self.driver.borrow_mut().watchers.table.cancel((self.id, id))
    }

    fn request_progress(&mut self) {
        let Driver { replica, watchers, .. } = &mut *self.driver.borrow_mut();
        watchers.observe(replica);
        watchers.table.request_progress(self.id);
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<WatchNotification> {
        if self.end.is_none() {
            self.end = self.reason_to_end();
        }
        if let Some(end) = &self.end {
            return Poll::Ready(WatchNotification::Ended(end.clone()));
        }
        let Driver { local, replica, watchers, .. } = &mut *self.driver.borrow_mut();
        let behind = watchers.table.watchers_behind();
        let polled = watchers.table.poll(self.id, cx.waker());
        if watchers.table.watchers_behind() > behind {
            replica.wake();
        }
        match (polled, watchers.outage.current()) {
            (PollResult::Notice(notice), _) => return Poll::Ready(notice),
            (PollResult::Yield, _) => local.env.tasks.wake_later(cx.waker()),
            (PollResult::Pending, outage) if outage > self.outage => {
                self.outage = outage;
                return Poll::Ready(WatchNotification::NoLeader);
            }
            (PollResult::Pending, _) => {}
        }
        Poll::Pending
    }
}

impl Drop for NodeWatchStream {
    fn drop(&mut self) {
        // The driver can only be borrowed already if this drop runs during a panic.
        if let Ok(mut driver) = self.driver.try_borrow_mut() {
            driver.watchers.table.close(self.id);
            driver.replica.wake();
        }
    }
}
