//! A failure of this node, never of the command. There are few kinds, and each tells what the
//! caller should do.

use std::borrow::Cow;

/// Why there is no reply. Applying an entry never returns one of these.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nothing was changed and nothing will be: safe to retry, here or elsewhere.
    #[error("not applied: {reason}")]
    NotApplied {
        /// The reason.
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
    /// Nothing was changed; retry later, slower.
    #[error("overloaded: {reason}")]
    Overloaded {
        /// The limit that was reached.
        reason: Cow<'static, str>,
    },
    /// This node has stopped for good (until it is restarted): retry elsewhere. Nothing was
    /// changed.
    #[error("stopped: {reason}")]
    Stopped {
        /// Why it stopped.
        reason: Cow<'static, str>,
    },
}

/// Why writes are refused while a script takes long.
const BUSY: &str = "a script takes long, and writes wait for its end; SCRIPT KILL ends it";
/// Why a node executes nothing right after its start.
const LOADING: &str = "this node is reading its data back";

/// Why a member refuses a request for data that it has given up, or has never had.
const MOVED: &str = "this member does not serve these keys: retry, and see `quorate shard list`";

/// Why writes are refused while the leader's disk is full.
pub const DISK_FULL: &str = "the disk of the leader is full, or too small for more data; \
    delete data, or free space on it: writes then resume by themselves";
/// Why a request is refused that may have killed the leader. It does not go to the next leader
/// unless its client sends it again.
pub const LEADER_SILENT: &str = "the leader went silent while it had this request; retry";

impl Error {
    /// True if a write was refused with [`DISK_FULL`].
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == DISK_FULL)
    }

    /// True if it was refused with [`LEADER_SILENT`]. A front-end must not repeat it by itself.
    pub fn is_suspect(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == LEADER_SILENT)
    }

    /// Not applied: the node is still loading its data after a start.
    pub fn loading() -> Self {
        Self::not_applied(LOADING)
    }

    /// True for [`Error::loading`].
    pub fn is_loading(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == LOADING)
    }

    /// Not applied: a script takes long.
    pub fn busy() -> Self {
        Self::not_applied(BUSY)
    }

    /// True for [`Error::busy`].
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == BUSY)
    }

    /// Not applied: another shard has the keys, or the member is leaving its shard. The router
    /// repeats such a request where the keys are.
    pub fn moved() -> Self {
        Self::not_applied(MOVED)
    }

    /// True for [`Error::moved`].
    pub fn is_moved(&self) -> bool {
        matches!(self, Self::NotApplied { reason, .. } if reason == MOVED)
    }

    /// Not applied, without a hint.
    pub fn not_applied(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::NotApplied { reason: reason.into(), hint: None }
    }

    /// Unknown.
    pub fn unknown(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Unknown { reason: reason.into() }
    }
}
