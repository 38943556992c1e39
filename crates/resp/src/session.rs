//! Holds the protocol state of one connection. This module performs no socket I/O.
//!
//! `dispatch` routes incoming commands, `answers` produces replies, `counting` updates statistics,
//! `noting` feeds the diagnostics, and `reporting` logs denied requests.

mod answers;
mod counting;
mod dispatch;
mod loading;
mod noting;
pub(crate) mod offloading;
mod reporting;
pub(crate) mod tapping;

use std::rc::Rc;
use std::sync::Arc;

use quorate_api::{Answer, Consistency};
use quorate_env::clock::Sleep;

use crate::access::AuthState;
use crate::blocked::StallReason;
use crate::calls::{CommandStatsIndex, LatencyMeter};
use crate::commands::sync::state::SyncOptions;
use crate::confirmation::unconfirmed::UnconfirmedLogin;
use crate::decode::AuthStatus;
use crate::delivery::PopDelivery;
use crate::diagnostics::monitors::MonitorFeed;
use crate::diagnostics::unanswered::InFlightCommands;
use crate::encode::Protocol;
use crate::fronts::placement::MigrationPolicy;
use crate::registry::ClientInfo;
use crate::replies::ReplyQueue;
use crate::server::PerThreadServer;
use crate::subscriptions::Subscriptions;
use crate::tracking::{LastRequestKind, TrackingState};
use crate::transaction::QueuedTransaction;
use crate::watches::WatchedKeys;
use crate::worker::{JobHandle, Permit};

/// How many message deliveries a publisher may cause per poll before it yields to subscribers.
pub(crate) const TURN_COPIES_MAX: usize = 4 * 1024;

/// The reply mode set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    /// Every command gets a reply.
    On,
    /// No command gets a reply.
    Off,
    /// The next command gets no reply.
    Skip,
}

/// The result of trying to execute a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DispatchResult {
    /// The command was executed or submitted, so the connection continues with the next command.
    Done,
    /// The command must wait, and is passed in again when the connection is unblocked.
    Later,
    /// The command was rejected with an error instead of being executed.
    Refused,
}

/// One connection's state, apart from its socket and buffers.
pub(crate) struct Session {
    pub(crate) server: Rc<PerThreadServer>,
    pub(crate) profile: Arc<ClientInfo>,
    pub(crate) node: Box<dyn quorate_api::Session>,
    pub(crate) replies: ReplyQueue,
    /// The worker thread's running job, if any, that converts the node's next large response into a
    /// reply and computes the reply's encoded size.
    pub(crate) preparing: Option<JobHandle<offloading::SizedResponse>>,
    /// The encoded size of the current response, if the worker thread has measured it.
    measured_bytes: Option<usize>,
    /// The bytes of commands, such as RESTORE, that this poll of the connection has rewritten into
    /// node commands without using the worker thread.
    translated_bytes: usize,
    /// A permit to submit a job to the worker thread, which the next command has waited for. The
    /// connection releases an unused permit at the end of the poll.
    pub(crate) permit: Option<Permit>,
    pub(crate) db: u8,
    pub(crate) access: AuthState,
    pub(crate) unconfirmed: Option<Box<UnconfirmedLogin>>,
    /// The user names in the client's certificate.
    pub(crate) certified_names: Vec<String>,
    pub(crate) replying: ReplyMode,
    /// Whether CLIENT REPLY suppresses the reply to the current command.
    pub(crate) muted: bool,
    /// The statistics index of the command that is being executed. Cleared when the command gets
    /// its reply or its dispatch ends.
    pub(crate) under_way: Option<CommandStatsIndex>,
    pub(crate) meter: LatencyMeter,
    unanswered: InFlightCommands,
    /// The MONITOR lines that are queued for this client, or `None` if the client is not a monitor.
    pub(crate) feed: Option<Arc<MonitorFeed>>,
    pub(crate) multi: Option<QueuedTransaction>,
    pub(crate) watches: WatchedKeys,
    /// The response to a failed check of watched keys, which replaces the response to their EXEC.
    failed_watch_check: Option<Box<Answer>>,
    pub(crate) subscriptions: Subscriptions,
    /// The state of client-side caching, or `None` unless CLIENT TRACKING is on.
    pub(crate) tracking: Option<Box<TrackingState>>,
    pub(crate) executed: LastRequestKind,
    /// The number of pub/sub deliveries, or equivalent work, that this poll of the connection has
    /// caused. At a limit, the connection yields so that subscribers can read.
    pub(crate) copies: usize,
    /// The size in bytes of the queued transaction (`multi`) and the watched keys (`watches`).
    pub(crate) transaction_bytes: usize,
    /// True if the current poll of the connection reached its limit on reply bytes while more
    /// responses from the node were pending.
    pub(crate) has_more_answers: bool,
    /// The read consistency set by CLIENT CONSISTENCY or READONLY, or `None` for the node's
    /// default.
    pub(crate) consistency: Option<Consistency>,
    pub(crate) sync_options: SyncOptions,
    /// Why no command may be executed at the moment.
    pub(crate) blocked: StallReason,
    pub(crate) delivery: PopDelivery,
    /// The connection executes no more commands, and closes after sending the pending replies.
    pub(crate) ending: bool,
    /// The timer for the idle timeout, and the limit in seconds for which it was set.
    pub(crate) idle_alarm: Option<(Sleep, usize)>,
    pub(crate) placement: MigrationPolicy,
}

impl Session {
    pub(crate) fn new(
        server: Rc<PerThreadServer>,
        profile: Arc<ClientInfo>,
        certified_names: Vec<String>,
        node: Box<dyn quorate_api::Session>,
    ) -> Self {
        Self {
            node,
            replies: ReplyQueue::new(Rc::clone(&server)),
            preparing: None,
            measured_bytes: None,
            translated_bytes: 0,
            permit: None,
            db: 0,
            access: AuthState::default(),
            unconfirmed: None,
            certified_names,
            replying: ReplyMode::On,
            muted: false,
            under_way: None,
            meter: LatencyMeter::default(),
            unanswered: InFlightCommands::default(),
            feed: None,
            multi: None,
            watches: WatchedKeys::default(),
            failed_watch_check: None,
            subscriptions: Subscriptions::default(),
            tracking: None,
            executed: LastRequestKind::Command,
            copies: 0,
            transaction_bytes: 0,
            has_more_answers: false,
            consistency: None,
            sync_options: SyncOptions::default(),
            blocked: StallReason::No,
            delivery: PopDelivery::default(),
            ending: false,
            idle_alarm: None,
            placement: MigrationPolicy::default(),
            server,
            profile,
        }
    }

    /// Returns whether the client is authenticated, which determines the decoder's size limits.
    pub(crate) fn auth_status(&self) -> AuthStatus {
        if self.access.is_known() { AuthStatus::Known } else { AuthStatus::Stranger }
    }

    /// True when the next command may be executed.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.blocked, StallReason::No)
            && !self.ending
            && !self.delivery.holds_commands()
            && !self.replies.is_full()
            && !self.replies.buffers.has_too_much_submitted()
            && !self.has_more_answers
            && !self.has_said_much()
    }

    /// Resets the per-poll limits, and releases any unused permit for the worker thread.
    pub(crate) fn renew_limits(&mut self) {
        (self.copies, self.translated_bytes, self.permit) = (0, 0, None);
    }

    /// Returns whether this publisher must yield so that subscribers can read.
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
