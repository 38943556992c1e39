//! Decides when a client's write may enter a batch (`docs/design/overload.md`).
//!
//! The [`AdmissionWindow`] limits the [cost](demand) of the writes that are admitted but not yet
//! answered. While the window is full, a write stays in its session's queue, and the session waits
//! for its [turn](turns) in a fair queue. Later commands of the session wait behind that write, so
//! admission never reorders a session's commands. The server stops reading from a connection with
//! too many unanswered commands, and TCP then slows the client down.

pub(crate) mod demand;
mod fair_queue;
mod sizing;
mod turns;
pub(crate) mod window;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::acl::{AclVersion, DEFAULT_USER};
use quorate_api::load::Load;

use self::sizing::WindowSizer;
pub(crate) use self::turns::{AdmissionQueue, UserConnectionKey};
use self::window::AdmissionWindow;
use crate::context::local::ReplicaContext;
use crate::context::session::{JobCounts, SharedSession};

/// Counts the write cost of one ACL user whose sessions use this replica.
#[derive(Debug)]
pub(crate) struct UserCostCounter {
    pub(crate) name: Bytes,
    /// The cost of the user's writes that have completed since the last tick.
    pub(crate) cost: Cell<u64>,
}

#[derive(Default)]
pub(crate) struct AdmissionControl {
    pub(crate) window: Rc<AdmissionWindow>,
    pub(crate) jobs: Rc<JobCounts>,
    pub(crate) sizing: WindowSizer,
    pub(crate) turns: AdmissionQueue<SharedSession>,
    users: BTreeMap<Bytes, Rc<UserCostCounter>>,
}

impl AdmissionControl {
    /// Returns the cost counter of the user whose permissions `acl_version` identifies.
    pub(crate) fn user(
        &mut self,
        on: &ReplicaContext,
        acl_version: AclVersion,
    ) -> Rc<UserCostCounter> {
        let known = on.keyspace().users().of_acl_version(acl_version);
        let name = known.map_or(Bytes::from_static(DEFAULT_USER), |known| known.name.clone());
        let new =
            |name: &Bytes| Rc::new(UserCostCounter { name: name.clone(), cost: Cell::new(0) });
        Rc::clone(self.users.entry(name).or_insert_with_key(new))
    }

    /// Empties the admission queue, and returns its sessions.
    pub(crate) fn take_all(&mut self) -> Vec<SharedSession> {
        let sessions = Vec::from_iter(self.turns.take_all());
        sessions.iter().for_each(|session| drop(session.leave_queue()));
        self.window.set_contended(false);
        sessions
    }

    /// Fails the commands of all waiting sessions. None of those commands has had any effect.
    pub(crate) fn refuse_all(&mut self, error: &Error) {
        self.take_all().iter().for_each(|session| session.forget_held(error));
    }

    /// Records each user's write load in the node's statistics, and shrinks the admission window if
    /// its size was not needed recently.
    pub(crate) fn on_tick(&mut self, on: &ReplicaContext) {
        let now = on.now();
        self.sizing.on_tick(&self.window, now);
        self.users.retain(|name, user| {
            let is_waiting = self.turns.has_user(name);
            let waited = if is_waiting { on.settings.pace.tick } else { Duration::ZERO };
            let load = Load { cost: user.cost.take(), waited, evictions: 0 };
            if load != Load::default() {
                on.settings.ledger.record(name, load, now.0);
            }
            Rc::strong_count(user) > 1
        });
    }
}

impl Drop for AdmissionControl {
    fn drop(&mut self) {
        self.refuse_all(&crate::context::availability::shutting_down());
    }
}
