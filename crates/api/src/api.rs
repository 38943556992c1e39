//! The two interfaces: [`Api`] for a front-end, [`Session`] for one of its connections.
//!
//! No method has a default implementation. Otherwise a wrapper that forgot to forward one, such as
//! [`Session::act_under`], would still compile.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::acl::{AclVersion, Roster};
use crate::audit::Sender;
use crate::backup::{self, Backing};
use crate::channels::Channels;
use crate::tracking::{Invalidations, Tracker, TrackingFigures};
use crate::versioned::watch::WatchStream;
use crate::{AdminReply, AdminRequest, Call, Consistency, Error, Reply, Status, Transaction};

/// The command's reply, which may be an error reply, or a failure of this node.
pub type Answer = Result<Reply, Error>;

/// An administrative request under way.
pub type Administering = Pin<Box<dyn Future<Output = Result<AdminReply, Error>>>>;

/// Resolves when this member has applied every change of users that was acknowledged before.
pub type CatchingUp = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

/// A member, as a front-end on its thread sees it. Front-ends hold it as `Rc<dyn Api>`.
pub trait Api {
    /// Opens a session for one connection.
    fn open(&self) -> Box<dyn Session>;
    /// The member's own view of itself and its group; cheap, never waits.
    fn status(&self) -> Status;
    /// All its figures, with those of its front-ends; never waits.
    fn figures(&self) -> crate::Figures;
    /// Which nodes clients should use; cheap, never waits.
    fn topology(&self) -> crate::Topology;
    /// True while the data is being read back after a start: every submission would fail with
    /// [`Error::loading`].
    fn is_loading(&self) -> bool;
    /// Membership and the like; resolves when it is done, or failed.
    fn administer(&self, request: AdminRequest) -> Administering;
    /// Starts a backup of the state with the given `consistency`. The member keeps serving
    /// meanwhile.
    fn back_up(&self, consistency: Consistency) -> Backing;
    /// A linearizable backup for the schedule. Unlike a client's, it does not count as sent after
    /// its last piece, because it still has to be verified.
    fn back_up_on_schedule(&self) -> Backing;
    /// As [`Api::back_up`], for an RDB file. An empty piece follows the last one of a complete
    /// file.
    fn export(&self, export: backup::Export, consistency: Consistency) -> Backing;
    /// Drops a large value in the background, so that requests don't wait while it is freed.
    fn free(&self, garbage: Box<dyn Send>);
    /// The users as this member has applied them.
    fn roster(&self) -> Rc<Roster>;
    /// Resolves when the roster has every change of users that was answered before this call. That
    /// needs a leader.
    fn catch_up(&self) -> CatchingUp;
    /// The function that has run longest on this member, if any runs.
    fn running_function(&self) -> Option<crate::functions::Running>;
    /// True for the call of a script or a function with the flag `no-writes`.
    fn is_read_only_script(&self, spec: &crate::Spec, args: crate::Args<'_>) -> bool;
    /// Pub/sub between the clients of all members.
    fn channels(&self) -> Rc<dyn Channels>;
    /// What is tracked for the caches of clients.
    fn tracking(&self) -> TrackingFigures;
    /// Limits the keys that are tracked; with 0, only their memory is limited.
    fn limit_tracking(&self, keys_max: usize);
    /// The revision of the versioned keys that this member has applied; cheap, never waits. It is 0
    /// while the member loads its data.
    fn revision(&self) -> i64;
    /// Opens a stream of watchers of versioned keys. The stream ends when the rights of
    /// `acl_version` are revoked.
    ///
    /// # Errors
    /// The member is loading its data, or has too many streams.
    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error>;
}

/// One connection's sequence of commands.
///
/// Must: give exactly one answer per submission, in the order of submission; execute a read after
/// the session's own earlier writes; never copy an argument more than once on the way to the log.
/// Dropping a session gives up its answers, never the effects of its writes.
///
/// With shards, only commands of the same [scope](crate::scope::Scope) are executed in order.
pub trait Session {
    /// Hands in a command flagged READ or WRITE in the table. Never blocks; a full queue is
    /// answered with [`Error::Overloaded`].
    fn submit(&mut self, call: Call<'_>);
    /// Hands in a transaction (MULTI/EXEC). The answer is `Reply::Array`, or `Reply::NilArray` when
    /// a watched key has changed.
    fn transact(&mut self, transaction: Transaction);
    /// The next answer; `Pending` (and the waker kept) while there is none yet, also when nothing
    /// was submitted.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer>;
    /// The number of submissions whose answers have not been taken yet.
    fn outstanding(&self) -> usize;
    /// The consistency of reads submitted from now on whose call says [`Consistency::Configured`];
    /// `None` goes back to the node's default.
    fn set_consistency(&mut self, consistency: Option<Consistency>);
    /// Declares the rights under which later submissions were checked. Until the first call, the
    /// session is trusted (`AclVersion::TRUSTED`).
    fn act_under(&mut self, acl_version: AclVersion);
    /// Names the client of later submissions, for the reports of their flushes.
    fn act_as(&mut self, sender: Sender);
    /// The highest log index whose effects this session has seen in an answer.
    fn seen_index(&self) -> u64;
    /// How long the command of an answer that was taken has been executed, without any waiting; 0
    /// names the last one. It is zero below a millisecond, and for work that was short enough for
    /// the loop, which is not timed.
    fn execution_time(&self, answers_ago: u64) -> Duration;
    /// True while a blocking command such as BLPOP waits for data. Dropping the session ends the
    /// wait, and nothing more is popped for it. Don't submit further commands until it is answered:
    /// they would overtake it.
    fn is_waiting(&self) -> bool;
    /// True while an element may have been popped for the blocked command, or may still be. Only a
    /// leader can rule that out, so [`Session::cut_short`] then needs a leader.
    fn may_be_served(&self) -> bool;
    /// Ends the wait of a blocked command as if it had timed out. The answer arrives as usual.
    fn cut_short(&mut self);
    /// Begins to track keys for this session's cache. Invalidations go into the queue.
    ///
    /// # Errors
    /// The member is still loading its data.
    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error>;
}
