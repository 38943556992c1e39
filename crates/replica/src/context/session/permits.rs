//! A client session's side of [admission](crate::context::admission) control: acquiring and
//! releasing the permits of its writes, and queueing while the limit on writes in flight is
//! reached.

use std::rc::Rc;

use quorate_api::Reply;
use quorate_api::acl::AclVersion;
use quorate_api::limits::PIPELINE_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    CommandKind, ReplyHandle, ScanReadCounter, SessionState, SharedSession, TAKEN_ALONG_MAX,
};
use crate::context::admission::demand::WriteCostEstimate;
use crate::context::admission::window::{
    AdmissionStatus, AdmissionWindow, MeasuredCost, WritePermit,
};
use crate::context::admission::{UserConnectionKey, UserCostCounter};

#[derive(Debug, Default)]
pub(super) struct SessionAdmission {
    /// The replica's limit on writes in flight. `None` for the node's own sessions, whose writes
    /// never wait.
    window: Option<Rc<AdmissionWindow>>,
    pub(super) user: Option<Rc<UserCostCounter>>,
    /// The ACL version with which `user` was looked up.
    identified_as: Option<AclVersion>,
    /// The user and connection under which the session is in the admission queue. Set while the
    /// session waits there, and while its writes are being admitted.
    pub(super) queued_in: Option<UserConnectionKey>,
    /// The write cost that the session may still start in its current turn of the admission queue.
    credit: u64,
    /// The client no longer waits for the commands whose numbers are below this value.
    withdrawn_until: u64,
}

impl SessionState {
    /// Returns whether the connection must collect replies before another write may produce one.
    #[inline]
    fn has_too_many_replies(&self) -> bool {
        self.account.get().is_some_and(|account| account.bytes() >= PIPELINE_BYTES_MAX)
    }

    /// Returns an admission permit for the session's next command, or `None` if it must wait.
    #[inline]
    pub(super) fn acquire(
        &mut self,
        kind: CommandKind,
        demand: WriteCostEstimate,
    ) -> Option<WritePermit> {
        let has_too_many_replies = self.has_too_many_replies();
        let permits = &mut self.permits;
        let (CommandKind::Write, Some(window)) = (kind, &permits.window) else {
            return Some(WritePermit::default());
        };
        let admission_status = match permits.queued_in {
            _ if has_too_many_replies => return None,
            None if self.writes == 0 => AdmissionStatus::Idle,
            None => AdmissionStatus::Writing,
            Some(_) if permits.credit > 0 => AdmissionStatus::OnTurn,
            Some(_) => return None,
        };
        let permit = window.admit(demand, admission_status)?;
        permits.credit = permits.credit.saturating_sub(permit.cost());
        Some(permit)
    }

    /// Releases the permit of an answered write, and charges the write's cost to the user.
    #[inline]
    pub(super) fn release_permit(&self, reply_handle: &ReplyHandle, reply: Option<&Reply>) {
        let Some(window) = self.permits.window.as_ref().filter(|_| reply_handle.permit.cost() > 0)
        else {
            return;
        };
        let outcome = reply.map(|reply| MeasuredCost {
            execution_time: self.executed.time_of(reply_handle.number),
            reply_bytes: if reply_handle.permit.is_estimated() {
                reply_handle.weight_of(reply)
            } else {
                0
            },
        });
        let cost = window.release(reply_handle.permit, outcome);
        if let Some(user) = &self.permits.user {
            user.cost.update(|sum| sum + cost);
        }
    }

    /// Returns the position of the first write in the session's queue, if the order of commands
    /// allows that write to start now, together with the reads queued before it.
    pub(super) fn next_write(&self, views: &ScanReadCounter) -> Option<usize> {
        if self.reads > 0 || self.is_writing_alone || self.has_too_many_replies() {
            return None;
        }
        if self.wait.is_suspended {
            return None;
        }
        let mut leading = self.held.iter().take(TAKEN_ALONG_MAX + 1);
        let at = leading.position(|held| !held.kind.is_placeable())?;
        let wide = self.held.iter().take(at).filter(|held| held.kind.is_wide()).count();
        (self.held.get(at)?.kind == CommandKind::Write && views.has_space_for(wide)).then_some(at)
    }
}

impl SharedSession {
    /// Makes the session's writes count against `window`, the replica's limit on writes in flight.
    pub(crate) fn set_window(&self, window: Rc<AdmissionWindow>) {
        self.0.borrow_mut().permits.window = Some(window);
    }

    /// Looks up the session's user again with `find` if the session's ACL version has changed.
    #[inline]
    pub(crate) fn identify(
        &self,
        acl_version: AclVersion,
        find: impl FnOnce() -> Rc<UserCostCounter>,
    ) {
        let permits = &mut self.0.borrow_mut().permits;
        if permits.identified_as.replace(acl_version) != Some(acl_version) {
            permits.user = Some(find());
        }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn is_next_held_a_write(&self) -> bool {
        self.0.borrow().held.front().is_some_and(|held| held.kind == CommandKind::Write)
    }

    /// Returns the cost of the session's next queued write, if that write waits only for admission.
    pub(crate) fn next_write_cost(&self, views: &ScanReadCounter) -> Option<u64> {
        let state = self.0.borrow();
        let write = state.held.get(state.next_write(views)?)?;
        Some(state.permits.window.as_ref()?.cost_of(write.demand).into())
    }

    /// Marks the session as waiting for admission, and returns its key in the admission queue and
    /// the cost of its next write. Returns `None` if the session is already waiting, or has no
    /// write that waits only for admission.
    pub(crate) fn join_queue(&self, views: &ScanReadCounter) -> Option<(UserConnectionKey, u64)> {
        if self.0.borrow().permits.queued_in.is_some() {
            return None;
        }
        let cost = self.next_write_cost(views)?;
        let flow = self.flow();
        Some((self.0.borrow_mut().permits.queued_in.insert(flow).clone(), cost))
    }

    /// Returns the user and the connection under which the session's requests wait in a fair queue.
    pub(super) fn flow(&self) -> UserConnectionKey {
        let connection = self.current_sender().map_or(0, |it| xxh3_64(it.actor.addr.as_bytes()));
        let permits = &self.0.borrow().permits;
        let user = permits.user.as_ref().map(|user| user.name.clone()).unwrap_or_default();
        UserConnectionKey { user, connection }
    }

    /// Marks the session as no longer waiting for admission, and returns the key under which it was
    /// queued.
    pub(crate) fn leave_queue(&self) -> Option<UserConnectionKey> {
        self.0.borrow_mut().permits.queued_in.take()
    }

    /// Records that the client no longer waits for the commands that it has submitted so far, so
    /// they may be failed instead of waiting for admission.
    pub(crate) fn mark_withdrawn(&self) {
        let state = &mut *self.0.borrow_mut();
        state.permits.withdrawn_until = state.base + state.answers.len() as u64;
    }

    /// True if the client no longer waits for the session's first queued command. A command that is
    /// being retried never counts as withdrawn, because a leadership transfer must cause no errors.
    pub(crate) fn is_next_held_withdrawn(&self) -> bool {
        let state = self.0.borrow();
        let withdrawn = state.wait.retried.end..state.permits.withdrawn_until;
        state.held.front().is_some_and(|held| withdrawn.contains(&held.number))
    }

    pub(crate) fn set_credit(&self, cost: u64) {
        self.0.borrow_mut().permits.credit = cost;
    }
}

impl ReplyHandle {
    /// Returns whether the write runs a script or a potentially slow command whose execution time
    /// this replica has not measured.
    pub(crate) fn is_unmeasured(&self) -> bool {
        let state = self.session.0.borrow();
        state.permits.window.as_ref().is_some_and(|window| window.is_unmeasured(self.permit))
    }
}
