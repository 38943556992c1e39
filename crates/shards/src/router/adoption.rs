//! Takes over a session that a client opened before the router started, including the session's
//! outstanding requests.
//!
//! An unsharded node does not copy requests, because most clusters are never split. If the first
//! split overtakes such a request, the root group hands the request back, and the router retries it
//! like any other.

use std::rc::Rc;

use quorate_api::scope::{Request, Resubmission, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::{Answer, Error};

use super::backlog::QueueState;
use super::client::{Client, position_of};
use super::exchange::SessionSettings;
use super::part::State;
use super::routes::{ROOT_UPSTREAM, Routes};
use super::saved_request::{RequestBody, SavedRequest};
use super::submission::ClientRequest;

impl Client {
    /// Takes over the client's session on the root group. `blocking` is a copy of the session's
    /// last outstanding request, if that request is a blocking command. `since_shared_change` is
    /// the number of requests that the session has submitted since its last change of users,
    /// functions or settings.
    pub(super) fn adopt(
        &mut self,
        routes: &Routes,
        mut root: Box<dyn ScopedSession>,
        mut blocking: Option<SavedRequest>,
        since_shared_change: usize,
    ) {
        assert!(self.sessions.root.is_none(), "the router takes over a session only once");
        assert!(self.queue.is_empty(), "no request is routed before the session is taken over");
        for remaining in (0..root.outstanding()).rev() {
            let mut submission = ClientRequest::without_request(State::Sent(ROOT_UPSTREAM));
            submission.changes_shared_state = remaining >= since_shared_change;
            if remaining == 0
                && let Some(saved) = blocking.take()
            {
                submission = ClientRequest::new(saved, submission.parts);
            }
            let part_id = (self.next_sequence(), 0);
            self.sessions.find_or_insert(ROOT_UPSTREAM, ShardId::ROOT).sent.push_back(part_id);
            self.queue.push_back(submission);
        }
        // The first split may have taken effect since these requests were submitted.
        if !self.queue.is_empty() && routes.layout.has_shards() {
            for group in routes.shards().chain([ShardId::ROOT]) {
                self.backlog.enter(group, QueueState::KeysMoved);
            }
        }
        // Wake the front-end task so that it polls again and registers its waker with the router.
        // Otherwise responses from shards would not wake the task.
        root.wake();
        self.sessions.root = Some(root);
    }

    /// Makes the submission `sequence` retryable if the root group has rejected it with `answer`,
    /// and the router has no copy of the request.
    pub(super) fn restore_request(&mut self, routes: &mut Routes, sequence: u64, answer: &Answer) {
        let Some(kept) = self.sessions.root.as_mut().and_then(|it| it.take_resubmission()) else {
            return;
        };
        let position = position_of(sequence, self.first_sequence);
        let has_copy = self.queue.get(position).is_none_or(|it| it.saved.is_some());
        if has_copy || !answer.as_ref().is_err_and(Error::is_moved) {
            return;
        }
        let Resubmission { request, consistency, acl_version, sender } = kept;
        let work = match request {
            // Do not make a blocking command retryable here, because its remaining timeout is
            // unknown.
            Request::Command(call) if call.spec.may_wait(call.args.as_args()) => return,
            Request::Command(call) => routes.buffer_pool.save(&call.as_call()),
            Request::Transaction(transaction) => RequestBody::Transaction(Box::new(transaction)),
        };
        let caller =
            Rc::new(SessionSettings { consistency, acl_version: Some(acl_version), sender });
        let tracked = self.keys_to_track(&work);
        let saved = SavedRequest { work, caller, tracked, blocked: None };
        let parts = ClientRequest::without_request(State::Sent(ROOT_UPSTREAM)).parts;
        if let Some(submission) = self.queue.get_mut(position) {
            *submission = ClientRequest::new(saved, parts);
        }
    }
}
