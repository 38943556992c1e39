//! Remembers blocked commands for traffic observers that start later. An idle job worker can stay
//! blocked on several queues for the entire observation, and a split that separated those queues
//! would break the worker.

use std::sync::PoisonError;

use super::{ObservedAccess, Observer, Origin, TrafficTap};
use crate::OwnedCall;

/// A blocked command with a copy of its [`Origin`].
pub(super) struct BlockedCommand {
    addr: String,
    name: String,
    user: Vec<u8>,
    library: String,
    call: OwnedCall,
}

/// Makes the [`TrafficTap`] forget a blocked command when this value is dropped.
#[derive(Debug)]
pub struct BlockedGuard {
    tap: TrafficTap,
    id: u64,
}

impl TrafficTap {
    /// Remembers `call` until the result is dropped. A connection has at most one blocked command.
    #[must_use]
    pub fn remember_blocked(&self, origin: Origin<'_>, call: OwnedCall) -> BlockedGuard {
        let command = BlockedCommand {
            addr: origin.addr.to_owned(),
            name: origin.name.to_owned(),
            user: origin.user.to_vec(),
            library: origin.library.to_owned(),
            call,
        };
        self.0.blocked.lock().unwrap_or_else(PoisonError::into_inner).insert(origin.id, command);
        BlockedGuard { tap: self.clone(), id: origin.id }
    }

    /// Passes all commands that are blocked now to `observer`.
    pub(super) fn report_blocked(&self, observer: &mut dyn Observer) {
        let blocked = self.0.blocked.lock().unwrap_or_else(PoisonError::into_inner);
        for (id, BlockedCommand { addr, name, user, library, call }) in &*blocked {
            let origin = Origin { id: *id, addr, name, user, library, is_pipelined: false };
            observer.observe(ObservedAccess::Command(origin, call.as_call()));
        }
    }
}

impl Drop for BlockedGuard {
    fn drop(&mut self) {
        self.tap.0.blocked.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.id);
    }
}
