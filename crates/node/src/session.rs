//! One connection's session on a node.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{Answer, Call, Consistency, Error, OwnedArgs, Session, Transaction};
use quorate_replica::{Follow, Pipeline};

use crate::driver::Driver;
use crate::node::Node;
use crate::tracking::tracker::NodeTracker;

/// A session on a node.
pub(crate) struct NodeSession {
    driver: Rc<RefCell<Driver>>,
    pipeline: Pipeline,
    /// The blocked read, if there is one.
    follow: Option<Follow>,
}

impl NodeSession {
    pub(crate) fn open(driver: &Rc<RefCell<Driver>>) -> Self {
        let pipeline = driver.borrow_mut().replica.open_for_client();
        Self { driver: Rc::clone(driver), pipeline, follow: None }
    }
}

impl Session for NodeSession {
    fn submit(&mut self, call: Call<'_>) {
        let mut driver = self.driver.borrow_mut();
        if call.spec.may_wait(call.args) && self.follow.is_none() {
            self.follow = Follow::begin(&mut driver.replica, &self.pipeline, &call);
            if self.follow.is_some() {
                return;
            }
        }
        driver.replica.submit(&self.pipeline, &call);
    }

    fn transact(&mut self, transaction: Transaction) {
        self.driver.borrow_mut().replica.submit_transaction(&self.pipeline, &transaction);
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let Some(follow) = &mut self.follow else {
            let (answer, load) = ready!(self.pipeline.poll_weighed(cx));
            if load.is_some() {
                self.driver.borrow_mut().replica.memory_freed();
            }
            return Poll::Ready(answer);
        };
        let mut driver = self.driver.borrow_mut();
        let (answer, is_its_own) = ready!(follow.poll(&mut driver.replica, &self.pipeline, cx));
        if is_its_own {
            follow.end(&mut driver.replica);
            self.follow = None;
        }
        Poll::Ready(answer)
    }

    fn outstanding(&self) -> usize {
        let waiting = self.follow.as_ref().is_some_and(Follow::is_at_rest);
        self.pipeline.outstanding() + usize::from(waiting)
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.pipeline.set_consistency(consistency);
    }

    fn act_as(&mut self, sender: Sender) {
        self.pipeline.act_as(sender);
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.pipeline.act_under(acl_version);
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        Ok(Box::new(NodeTracker::new(&self.driver, &self.pipeline, queue)))
    }

    fn seen_index(&self) -> u64 {
        self.pipeline.seen()
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        self.pipeline.execution_time(answers_ago)
    }

    fn is_waiting(&self) -> bool {
        self.pipeline.is_waiting() || self.follow.as_ref().is_some_and(Follow::is_waiting)
    }

    fn may_be_served(&self) -> bool {
        self.driver.borrow().replica.may_be_served(&self.pipeline)
    }

    fn cut_short(&mut self) {
        if let Some(follow) = &mut self.follow {
            follow.cut_short();
        }
        self.driver.borrow_mut().replica.cut_short(&self.pipeline);
    }
}

impl ScopedSession for NodeSession {
    fn act_in(&mut self, scope: Scope) {
        self.pipeline.act_in(scope);
    }

    fn forget_scope(&mut self) {
        self.pipeline.forget_scope();
    }

    fn awaited_ids(&self) -> Option<OwnedArgs> {
        self.follow.as_ref()?.awaited_ids()
    }

    fn wake(&mut self) {
        self.pipeline.wake();
    }
}

/// What a router needs besides [`quorate_api::Api`].
impl Node {
    /// Opens a session whose commands say what they need.
    pub fn open_scoped(&self) -> Box<dyn ScopedSession> {
        Box::new(NodeSession::open(&self.driver))
    }

    /// How long a command waits for a leader.
    pub fn patience(&self) -> Duration {
        self.with(|it| it.local.config.pace.outlasting_election(it.local.config.patience))
    }

    /// The consistency of reads for which no client has chosen one.
    pub fn consistency(&self) -> Consistency {
        self.with(|it| it.local.config.consistency)
    }

    /// In a root: nothing that the shards copy has changed after this revision.
    pub fn shared_revision(&self) -> u64 {
        self.driver.borrow().replica.keyspace().shared_revision()
    }

    /// In a shard: the root's revision up to which it has copied every change.
    pub fn copied_revision(&self) -> u64 {
        self.driver.borrow().replica.keyspace().copied_revision()
    }
}

impl Drop for NodeSession {
    fn drop(&mut self) {
        self.pipeline.abandon();
        // The driver is borrowed here only during a panic.
        if let Ok(mut driver) = self.driver.try_borrow_mut() {
            driver.replica.session_left(&self.pipeline);
            if let Some(follow) = &self.follow {
                follow.end(&mut driver.replica);
            }
        }
    }
}
