//! Defines how front-ends access a node. Each front-end uses an [`Api`], and each client connection
//! uses a [`Session`].
//!
//! Only methods that were added after a release have a default implementation. Otherwise a wrapper
//! that forgot to forward a method, such as [`Session::act_under`], would still compile.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::acl::{AclVersion, SharedUsers};
use crate::audit::Sender;
use crate::backup::{self, BackupFuture};
use crate::channels::Channels;
use crate::delivery::Recipient;
use crate::tracking::{Invalidations, Tracker, TrackingStats};
use crate::versioned::watch::WatchStream;
use crate::{AdminReply, AdminRequest, Call, Consistency, Error, Reply, Status, Transaction};

/// The command's reply, which may be an error reply, or a failure of this node.
pub type Answer = Result<Reply, Error>;

/// The future returned by [`Api::administer`].
pub type AdminFuture = Pin<Box<dyn Future<Output = Result<AdminReply, Error>>>>;

/// A future that resolves when this member has applied all previously acknowledged changes to ACL
/// users.
pub type AclSyncFuture = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

/// The interface of a member for the protocol front-ends that run on its thread. Front-ends hold it
/// as `Rc<dyn Api>`.
pub trait Api {
    /// Opens a session for one connection.
    fn open(&self) -> Box<dyn Session>;
    /// Returns the member's local view of itself and its Raft group. Cheap and non-blocking.
    fn status(&self) -> Status;
    /// Returns all metrics of the member and its front-ends. Never blocks.
    fn figures(&self) -> crate::Figures;
    /// Returns the topology that tells Sentinel and Cluster clients which nodes to use. Cheap and
    /// non-blocking.
    fn topology(&self) -> crate::Topology;
    /// Returns true while the node is loading its data at startup. During that time, every command
    /// fails with [`Error::loading`].
    fn is_loading(&self) -> bool;
    /// Executes an administrative request, such as a membership change. The future resolves when
    /// the request has completed or failed.
    fn administer(&self, request: AdminRequest) -> AdminFuture;
    /// Starts a backup of the state with the given `consistency`. The member keeps serving
    /// meanwhile.
    fn back_up(&self, consistency: Consistency) -> BackupFuture;
    /// Starts a linearizable backup for the backup scheduler. Unlike a backup requested by a
    /// client, this backup is not counted as sent after its last chunk, because it still has to be
    /// verified.
    fn back_up_on_schedule(&self) -> BackupFuture;
    /// Like [`Api::back_up`], but produces an RDB file. An empty chunk marks the end of a complete
    /// file.
    fn export(&self, export: backup::ExportOptions, consistency: Consistency) -> BackupFuture;
    /// Drops a large value in the background, so that requests don't wait while it is freed.
    fn free(&self, garbage: Box<dyn Send>);
    /// Returns the live view of the ACL users that this member has applied.
    fn roster(&self) -> Rc<SharedUsers>;
    /// Resolves when [`Api::roster`] reflects every change to ACL users that was acknowledged
    /// before this call. Requires a leader.
    fn catch_up(&self) -> AclSyncFuture;
    /// Returns the longest-running Lua function on this member, if any function is running.
    fn running_function(&self) -> Option<crate::functions::RunningFunction>;
    /// Returns true if the command calls a script or function that has the `no-writes` flag.
    fn is_read_only_script(&self, spec: &crate::Spec, args: crate::Args<'_>) -> bool;
    /// Returns the interface to cluster-wide pub/sub.
    fn channels(&self) -> Rc<dyn Channels>;
    /// Returns statistics about the keys tracked for client-side caching.
    fn tracking(&self) -> TrackingStats;
    /// Sets the maximum number of keys tracked for client-side caching. With 0, only their memory
    /// usage is limited.
    fn limit_tracking(&self, keys_max: usize);
    /// Returns the revision of the versioned keys that this member has applied, or 0 while the
    /// member is loading its data. Cheap and non-blocking.
    fn revision(&self) -> i64;
    /// Opens a watch stream for versioned keys. The stream ends when the permissions of
    /// `acl_version` are revoked.
    ///
    /// # Errors
    /// The member is loading its data, or has too many streams.
    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error>;
}

/// Executes the commands of one client connection.
///
/// Must: return exactly one reply per submission, in submission order; execute a read after the
/// session's own earlier writes; copy each argument at most once before it reaches the log.
/// Dropping a session discards its pending replies, but never the effects of its writes.
///
/// In a sharded cluster, only commands with the same [scope](crate::scope::Scope) are executed in
/// order.
pub trait Session {
    /// Submits a command that has the READ or WRITE flag. Never blocks: under overload, a write
    /// waits in the session for its turn. The caller must limit its outstanding commands.
    fn submit(&mut self, call: Call<'_>);
    /// Submits a transaction (MULTI/EXEC). The reply is `Reply::Array`, or `Reply::NilArray` if a
    /// watched key has changed.
    fn transact(&mut self, transaction: Transaction);
    /// Polls for the next reply. Returns `Pending` and registers the waker if no reply is ready,
    /// even if nothing has been submitted.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer>;
    /// Returns the number of submissions whose replies `poll_answer` has not returned yet.
    fn outstanding(&self) -> usize;
    /// Sets the consistency level for subsequent reads that specify [`Consistency::Configured`].
    /// `None` restores the node's default.
    fn set_consistency(&mut self, consistency: Option<Consistency>);
    /// Sets the ACL version under which subsequent submissions were authorized. Until the first
    /// call, the session uses `AclVersion::TRUSTED`.
    fn act_under(&mut self, acl_version: AclVersion);
    /// Identifies the client of subsequent submissions, so that their database flushes can be
    /// attributed to that client.
    fn act_as(&mut self, sender: Sender);
    /// Returns the highest log index whose effects this session has observed in a reply.
    fn seen_index(&self) -> u64;
    /// Returns the execution time, excluding waits, of a command whose reply has been polled.
    /// `answers_ago` is 0 for the latest reply. The result is zero for times below a millisecond,
    /// and for short commands that are not timed.
    fn execution_time(&self, answers_ago: u64) -> Duration;
    /// Returns true while a blocking command such as BLPOP is waiting for data. Dropping the
    /// session cancels the wait, and no further element is popped. Do not submit more commands
    /// before the reply arrives, because they would overtake the blocked command.
    fn is_waiting(&self) -> bool;
    /// Returns true while an element may already have been popped for the blocked command, or may
    /// still be popped. Only a leader can rule that out, so [`Session::cut_short`] requires a
    /// leader in this state.
    fn may_be_served(&self) -> bool;
    /// Unblocks a blocked command as if it had timed out. The reply arrives through `poll_answer`
    /// as usual.
    fn cut_short(&mut self);
    /// Cancels the write that is waiting for its turn, if any, and all later commands, because the
    /// client no longer wants their replies. The cancelled commands fail as not applied.
    #[doc(hidden)]
    fn withdraw(&mut self) {}
    /// Cancels all commands that have not started, because the connection was killed. Unlike
    /// [`Session::withdraw`], this also applies if no other client is waiting.
    #[doc(hidden)]
    fn discard(&mut self) {}
    /// Identifies the client of subsequent blocking commands, so that nothing is
    /// popped for the client after it has disconnected.
    #[doc(hidden)]
    fn set_recipient(&mut self, _recipient: Arc<dyn Recipient>) {}
    /// Allows the session to return [encoded](crate::encoded) lists for reads, also within other
    /// replies.
    #[doc(hidden)]
    fn accept_encoded(&mut self) {}
    /// Returns whether the session's commands keep waiting during a cluster outage instead of
    /// failing. They do so while a connection of the same user and host is processing a queue job.
    #[doc(hidden)]
    fn is_for_worker(&self) -> bool {
        false
    }
    /// Tells a router's session that its client has used another router in the meantime, and may
    /// have seen newer data than this session has.
    #[doc(hidden)]
    fn resume(&mut self) {}
    /// Enables key tracking for this session's client-side cache. Invalidations are pushed to
    /// `queue`.
    ///
    /// # Errors
    /// The member is still loading its data.
    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error>;
}

/// Waits for the next reply of `session`. Dropping the future [withdraws](Session::withdraw) the
/// session's commands that have not started.
pub async fn reply_or_withdraw(session: &mut dyn Session) -> Answer {
    struct SessionGuard<'a>(&'a mut dyn Session);

    impl Drop for SessionGuard<'_> {
        fn drop(&mut self) {
            // During a panic, the node's state may still be borrowed.
            if !std::thread::panicking() && self.0.outstanding() > 0 {
                self.0.withdraw();
            }
        }
    }

    let guard = SessionGuard(session);
    std::future::poll_fn(|cx| guard.0.poll_answer(cx)).await
}
