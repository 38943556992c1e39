//! Defines node-level failures, as opposed to the error replies of commands. Each kind of failure
//! tells the caller whether and where to retry.

pub mod cause;

use std::borrow::Cow;

use self::cause::Cause;

/// A failure that prevented the node from returning a command's reply. Applying a log entry never
/// produces this error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request has had no effect and never will. It is safe to retry on this node or on another
    /// node.
    #[error("not applied: {reason}")]
    NotApplied {
        /// Why the request was not applied.
        reason: Cow<'static, str>,
        /// The client address of a member that may be able to serve the request.
        hint: Option<String>,
    },
    /// The command may have taken effect, or may still do so. Only the client can know whether it
    /// is safe to retry.
    #[error("outcome unknown: {reason}")]
    Unknown {
        /// Why the outcome is unknown.
        reason: Cow<'static, str>,
    },
    /// The node is overloaded, and the request had no effect. Retry later at a lower rate.
    #[error("overloaded: {reason}")]
    Overloaded {
        /// The limit that was reached.
        reason: Cow<'static, str>,
    },
    /// This node has stopped and will serve no requests until it is restarted. The request had no
    /// effect. Retry on another node.
    #[error("stopped: {reason}")]
    Stopped {
        /// Why the node stopped.
        reason: Cow<'static, str>,
    },
}

/// The error message for writes that are refused because the leader's disk is full.
pub const DISK_FULL: &str = Cause::DiskFull.text();
/// The error message for a request that the leader was processing when it became unreachable. The
/// request may have crashed the leader, so it is sent to the next leader only if the client
/// retries.
pub const LEADER_SILENT: &str = Cause::LeaderSilent.text();

impl Error {
    /// Returns the error's text without its kind.
    pub fn reason(&self) -> &str {
        let (Self::NotApplied { reason, .. }
        | Self::Unknown { reason }
        | Self::Overloaded { reason }
        | Self::Stopped { reason }) = self;
        reason
    }

    /// True if a write was refused with [`DISK_FULL`], or because too many followers have full
    /// disks.
    pub fn is_disk_full(&self) -> bool {
        Cause::DiskFull.is_cause_of(self) || Cause::FollowerDisksFull.is_cause_of(self)
    }

    /// Returns true if the request was refused with [`LEADER_SILENT`]. The request may have crashed
    /// the leader, so a front-end must not retry it automatically.
    pub fn is_suspect(&self) -> bool {
        Cause::LeaderSilent.is_cause_of(self)
    }

    /// Creates the `NotApplied` error of a node that is still loading its data at startup.
    pub fn loading() -> Self {
        Cause::Loading.error()
    }

    /// True for [`Error::loading`].
    pub fn is_loading(&self) -> bool {
        Cause::Loading.is_cause_of(self)
    }

    /// Creates the `NotApplied` error for a write that is blocked by a long-running script.
    pub fn busy() -> Self {
        Cause::LongScript.error()
    }

    /// True for [`Error::busy`].
    pub fn is_busy(&self) -> bool {
        Cause::LongScript.is_cause_of(self)
    }

    /// Creates the `NotApplied` error of a member whose shard does not own the keys, or that is
    /// leaving its shard. The router retries such a request on the current owner of the keys.
    pub fn moved() -> Self {
        Cause::Moved.error()
    }

    /// True for [`Error::moved`].
    pub fn is_moved(&self) -> bool {
        Cause::Moved.is_cause_of(self)
    }

    /// Creates a `NotApplied` error without the address of an alternative member.
    pub fn not_applied(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::NotApplied { reason: reason.into(), hint: None }
    }

    /// Creates an error for a request whose outcome is unknown.
    pub fn unknown(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Unknown { reason: reason.into() }
    }
}
