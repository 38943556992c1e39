//! Defines node-level failures, as opposed to the error replies of commands. Each kind of failure
//! tells the caller whether and where to retry.

use std::borrow::Cow;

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
        /// The client address of a member that may be able to answer.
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

/// Why writes are refused while a script takes long.
const BUSY: &str = "a script takes long, and writes wait for its end; SCRIPT KILL ends it";
/// Why a node executes nothing right after its start.
const LOADING: &str = "this node is reading its data back";

/// Why a member refuses a request for data that it has given up, or has never had.
const MOVED: &str = "this member does not serve these keys: retry, and see `quorate shard list`";

/// The error message for writes that are refused because the leader's disk is full.
pub const DISK_FULL: &str = "the disk of the leader is full, or too small for more data; \
    delete data, or free space on it: writes then resume by themselves";
/// The error message for a request that the leader was processing when it became unreachable. The
/// request may have crashed the leader, so it is sent to the next leader only if the client
/// retries.
pub const LEADER_SILENT: &str = "the leader went silent while it had this request; retry";

impl Error {
    /// True if a write was refused with [`DISK_FULL`].
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == DISK_FULL)
    }

    /// Returns true if the request was refused with [`LEADER_SILENT`]. The request may have crashed
    /// the leader, so a front-end must not retry it automatically.
    pub fn is_suspect(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == LEADER_SILENT)
    }

    /// Creates the `NotApplied` error of a node that is still loading its data at startup.
    pub fn loading() -> Self {
        Self::not_applied(LOADING)
    }

    /// True for [`Error::loading`].
    pub fn is_loading(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == LOADING)
    }

    /// Creates the `NotApplied` error for a write that is blocked by a long-running script.
    pub fn busy() -> Self {
        Self::not_applied(BUSY)
    }

    /// True for [`Error::busy`].
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == BUSY)
    }

    /// Creates the `NotApplied` error of a member whose shard does not own the keys, or that is
    /// leaving its shard. The router retries such a request on the current owner of the keys.
    pub fn moved() -> Self {
        Self::not_applied(MOVED)
    }

    /// True for [`Error::moved`].
    pub fn is_moved(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == MOVED)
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
