//! Implements the session through which a client connection submits commands to a node.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::buffers::Pool;
use quorate_api::delivery::Recipient;
use quorate_api::scope::{FullScope, Resubmission, ScopedSession};
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{Answer, Call, Consistency, Error, Message, OwnedArgs, Session, Transaction};
use quorate_replica::{BlockingStreamRead, SharedSession};

use crate::driver::Driver;
use crate::node::Node;
use crate::node::tracker::TrackingHandle;

/// One client connection's command pipeline on this node.
pub(crate) struct NodeSession {
    driver: Rc<RefCell<Driver>>,
    pipeline: SharedSession,
    /// The client's blocking read command, such as XREAD BLOCK, if one is in progress.
    blocked_read: Option<BlockingStreamRead>,
}

impl NodeSession {
    pub(crate) fn open(driver: &Rc<RefCell<Driver>>) -> Self {
        let pipeline = driver.borrow_mut().replica.open_for_client();
        Self { driver: Rc::clone(driver), pipeline, blocked_read: None }
    }
}

impl Session for NodeSession {
    fn submit(&mut self, call: Call<'_>) {
        let mut driver = self.driver.borrow_mut();
        if call.spec.may_wait(call.args) && self.blocked_read.is_none() {
            self.blocked_read =
                BlockingStreamRead::begin(&mut driver.replica, &self.pipeline, &call);
            if self.blocked_read.is_some() {
                return;
            }
        }
        driver.replica.submit(&self.pipeline, &call);
    }

    fn transact(&mut self, transaction: Transaction) {
        self.driver.borrow_mut().replica.submit_transaction(&self.pipeline, &transaction);
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let Some(blocked_read) = &mut self.blocked_read else {
            let (answer, load) = ready!(self.pipeline.poll_weighed(cx));
            if let Some(load) = load {
                drop(load);
                self.driver.borrow_mut().replica.memory_freed(&self.pipeline);
            }
            return Poll::Ready(answer);
        };
        let mut driver = self.driver.borrow_mut();
        let (answer, ends_blocked_read) =
            ready!(blocked_read.poll(&mut driver.replica, &self.pipeline, cx));
        driver.replica.memory_freed(&self.pipeline);
        if ends_blocked_read {
            blocked_read.end(&mut driver.replica);
            self.blocked_read = None;
        }
        Poll::Ready(answer)
    }

    fn outstanding(&self) -> usize {
        let waiting = self.blocked_read.as_ref().is_some_and(BlockingStreamRead::is_at_rest);
        self.pipeline.outstanding() + usize::from(waiting)
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.pipeline.set_consistency(consistency);
    }

    fn accept_encoded(&mut self) {
        self.pipeline.accept_encoded();
    }

    fn act_as(&mut self, sender: Sender) {
        self.pipeline.act_as(sender);
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.pipeline.act_under(acl_version);
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        Ok(Box::new(TrackingHandle::new(&self.driver, &self.pipeline, queue)))
    }

    fn seen_index(&self) -> u64 {
        self.pipeline.seen()
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        self.pipeline.execution_time(answers_ago)
    }

    fn is_waiting(&self) -> bool {
        self.pipeline.is_waiting()
            || self.blocked_read.as_ref().is_some_and(BlockingStreamRead::is_waiting)
    }

    fn may_be_served(&self) -> bool {
        self.driver.borrow().replica.may_be_served(&self.pipeline)
    }

    fn is_for_worker(&self) -> bool {
        self.pipeline.is_for_worker()
    }

    fn set_recipient(&mut self, recipient: Arc<dyn Recipient>) {
        self.pipeline.set_recipient(recipient);
    }

    fn withdraw(&mut self) {
        self.driver.borrow_mut().replica.withdraw(&self.pipeline);
    }

    fn discard(&mut self) {
        self.driver.borrow_mut().replica.discard(&self.pipeline);
    }

    fn cut_short(&mut self) {
        if let Some(blocked_read) = &mut self.blocked_read {
            blocked_read.cut_short();
        }
        self.driver.borrow_mut().replica.cut_short(&self.pipeline);
    }
}

impl ScopedSession for NodeSession {
    fn set_scope(&mut self, scope: FullScope) {
        self.pipeline.set_scope(scope);
    }

    fn forget_scope(&mut self) {
        self.pipeline.forget_scope();
    }

    fn awaited_ids(&self) -> Option<OwnedArgs> {
        self.blocked_read.as_ref()?.awaited_ids()
    }

    fn wake(&mut self) {
        self.pipeline.wake();
    }

    fn take_resubmission(&mut self) -> Option<Resubmission> {
        self.pipeline.take_resubmission()
    }

    fn hold_messages(&mut self) {
        self.pipeline.hold_messages();
    }

    fn take_messages(&mut self) -> Vec<Message> {
        self.pipeline.take_messages()
    }
}

/// Methods that the shard router needs in addition to [`quorate_api::Api`].
impl Node {
    /// Opens a session on which the shard router declares the data that each command needs (its
    /// [`FullScope`]). The command is rejected unless this group owns that data.
    pub fn open_scoped(&self) -> Box<dyn ScopedSession> {
        Box::new(NodeSession::open(&self.driver))
    }

    /// Returns the node's memory for requests and replies.
    pub fn buffers(&self) -> Pool {
        self.with(|it| it.local.config.buffers.clone())
    }

    /// Returns the cost of the clients' writes that are admitted but not yet answered.
    pub fn admitted_cost(&self) -> u64 {
        self.driver.borrow().replica.admitted_cost()
    }

    /// How long a command waits for a leader.
    pub fn patience(&self) -> Duration {
        self.with(|it| it.local.config.pace.outlasting_election(it.local.config.patience))
    }

    /// Returns the default read consistency, which applies unless a client chooses another.
    pub fn consistency(&self) -> Consistency {
        self.with(|it| it.local.config.consistency)
    }

    /// Returns a revision of the root group after which the users, functions and settings that
    /// shards copy have not changed. Call this on the root group's member.
    pub fn shared_revision(&self) -> u64 {
        self.driver.borrow().replica.keyspace().shared_revision()
    }

    /// Returns the root group's revision up to which this shard has copied all changes to users,
    /// functions and settings.
    pub fn copied_revision(&self) -> u64 {
        self.driver.borrow().replica.keyspace().copied_revision()
    }
}

impl Drop for NodeSession {
    fn drop(&mut self) {
        self.pipeline.abandon();
        // The driver can only be already borrowed here while a panic is unwinding.
        if let Ok(mut driver) = self.driver.try_borrow_mut() {
            driver.replica.session_left(&self.pipeline);
            for message in self.pipeline.release_messages() {
                driver.channels.broadcast(&driver.replica, message);
            }
            if let Some(blocked_read) = &self.blocked_read {
                blocked_read.end(&mut driver.replica);
            }
        }
    }
}
