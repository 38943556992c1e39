//! Holds the protocol state of one connection. This module performs no socket I/O.
//!
//! `dispatch` routes incoming commands, `answers` produces replies, `counting` updates statistics,
//! `noting` feeds the diagnostics, and `reporting` logs denied requests.

mod answers;
mod counting;
mod dispatch;
mod noting;
pub(crate) mod offloading;
mod reporting;
pub(crate) mod tapping;

use std::rc::Rc;
use std::sync::Arc;

use quorate_api::{Answer, Consistency};
use quorate_env::clock::Sleep;

use crate::access::Access;
use crate::blocked::Blocked;
use crate::calls::{Counted, Meter};
use crate::commands::sync::state::SyncOptions;
use crate::confirmation::unconfirmed::Unconfirmed;
use crate::decode::Trust;
use crate::delivery::Delivery;
use crate::diagnostics::monitors::Feed;
use crate::diagnostics::unanswered::Unanswered;
use crate::encode::Protocol;
use crate::fronts::placement::Placement;
use crate::registry::Profile;
use crate::replies::Replies;
use crate::server::Server;
use crate::subscriptions::Subscriptions;
use crate::tracking::{Executed, Tracking};
use crate::transaction::Multi;
use crate::watches::Watches;
use crate::worker::{Job, Permit};

/// The most deliveries to subscribers in one turn of a publisher. Then the subscribers get a turn.
pub(crate) const TURN_COPIES_MAX: usize = 4 * 1024;

/// What CLIENT REPLY has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replying {
    /// Every command is answered.
    On,
    /// None is.
    Off,
    /// The next one is not.
    Skip,
}

/// What became of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    /// It is on its way: go on with the next one.
    Done,
    /// It has to wait: pass it in again when the connection is unblocked.
    Later,
    /// It was answered without being executed.
    Refused,
}

/// One connection's state, apart from its socket and buffers.
pub(crate) struct Session {
    pub(crate) server: Rc<Server>,
    pub(crate) profile: Arc<Profile>,
    pub(crate) node: Box<dyn quorate_api::Session>,
    pub(crate) replies: Replies,
    /// The next answer, while the worker has it.
    pub(crate) preparing: Option<Job<offloading::Measured>>,
    /// The size of the answer that is being delivered, if the worker has measured it.
    measured_bytes: Option<usize>,
    /// What was translated in this turn.
    translated_bytes: usize,
    /// For the command that has waited for the worker, until the end of the turn.
    pub(crate) permit: Option<Permit>,
    pub(crate) db: u8,
    pub(crate) access: Access,
    pub(crate) unconfirmed: Option<Box<Unconfirmed>>,
    /// The user names in the client's certificate.
    pub(crate) certified_names: Vec<String>,
    pub(crate) replying: Replying,
    /// True while the current command must not be answered.
    pub(crate) muted: bool,
    /// The current command, until it is answered.
    pub(crate) under_way: Option<Counted>,
    pub(crate) meter: Meter,
    unanswered: Unanswered,
    /// Set by MONITOR.
    pub(crate) feed: Option<Arc<Feed>>,
    pub(crate) multi: Option<Multi>,
    pub(crate) watches: Watches,
    /// The response to a failed check of watched keys, which replaces the response to their EXEC.
    failed_watch_check: Option<Box<Answer>>,
    pub(crate) subscriptions: Subscriptions,
    /// Set by CLIENT TRACKING ON.
    pub(crate) tracking: Option<Box<Tracking>>,
    pub(crate) executed: Executed,
    /// Deliveries to subscribers in this turn.
    pub(crate) copies: usize,
    /// The size of `multi` and `watches`.
    pub(crate) transaction_bytes: usize,
    /// The turn's budget for replies ended before all available answers were taken.
    pub(crate) has_more_answers: bool,
    /// What CLIENT CONSISTENCY or READONLY asked for; `None`: the node's default.
    pub(crate) consistency: Option<Consistency>,
    pub(crate) sync_options: SyncOptions,
    /// Why no command may be executed at the moment.
    pub(crate) blocked: Blocked,
    pub(crate) delivery: Delivery,
    /// No more commands; what is answered is sent, then the connection is closed.
    pub(crate) ending: bool,
    /// The timer for the idle timeout, and the limit in seconds for which it was set.
    pub(crate) idle_alarm: Option<(Sleep, usize)>,
    pub(crate) placement: Placement,
}

impl Session {
    pub(crate) fn new(
        server: Rc<Server>,
        profile: Arc<Profile>,
        certified_names: Vec<String>,
        node: Box<dyn quorate_api::Session>,
    ) -> Self {
        Self {
            node,
            replies: Replies::new(Rc::clone(&server)),
            preparing: None,
            measured_bytes: None,
            translated_bytes: 0,
            permit: None,
            db: 0,
            access: Access::default(),
            unconfirmed: None,
            certified_names,
            replying: Replying::On,
            muted: false,
            under_way: None,
            meter: Meter::default(),
            unanswered: Unanswered::default(),
            feed: None,
            multi: None,
            watches: Watches::default(),
            failed_watch_check: None,
            subscriptions: Subscriptions::default(),
            tracking: None,
            executed: Executed::Command,
            copies: 0,
            transaction_bytes: 0,
            has_more_answers: false,
            consistency: None,
            sync_options: SyncOptions::default(),
            blocked: Blocked::No,
            delivery: Delivery::default(),
            ending: false,
            idle_alarm: None,
            placement: Placement::default(),
            server,
            profile,
        }
    }

    /// Which limits the decoder applies.
    pub(crate) fn trust(&self) -> Trust {
        if self.access.is_known() { Trust::Known } else { Trust::Stranger }
    }

    /// True when the next command may be executed.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.blocked, Blocked::No)
            && !self.ending
            && !self.delivery.holds_commands()
            && !self.replies.is_full()
            && !self.replies.buffers.has_too_much_submitted()
            && !self.has_more_answers
            && !self.has_said_much()
    }

    /// The next turn has its limits anew.
    pub(crate) fn renew_limits(&mut self) {
        (self.copies, self.translated_bytes, self.permit) = (0, 0, None);
    }

    /// True when subscribers should read before more is published.
    pub(crate) fn has_said_much(&self) -> bool {
        self.copies >= TURN_COPIES_MAX
    }

    /// Changes the protocol's version.
    pub(crate) fn set_protocol(&mut self, protocol: Protocol) {
        self.replies.protocol = protocol;
        self.profile.protocol.set(protocol);
    }

    /// Selects a database.
    pub(crate) fn set_db(&mut self, db: u8) {
        self.db = db;
        self.profile.db.set(db);
    }

    /// Sets the consistency of reads.
    pub(crate) fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.consistency = consistency;
        self.profile.consistency.set(consistency);
        self.node.set_consistency(consistency);
    }
}
