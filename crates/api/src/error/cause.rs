//! Maps the causes of rejected requests to the texts of [`Error::NotApplied`], and back.
//!
//! An [`Error`] carries only a text, both in the library and between nodes. Nodes of earlier
//! releases compare these texts, so the texts must never change. Other modules name a [`Cause`],
//! and never inspect a reason themselves.

use super::Error;

/// Why a request was not applied, for the causes that some caller treats specially.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The node is loading its data at startup.
    Loading,
    /// A long-running script blocks writes.
    LongScript,
    /// The member's shard does not own the keys, or the member is leaving its shard.
    Moved,
    /// The leader's disk is full.
    DiskFull,
    /// The leader became unreachable while it had the request, which may have crashed the leader.
    LeaderSilent,
    /// An earlier change of the membership or the shard layout is still uncommitted.
    ChangeInProgress,
    /// A node cannot be removed, because it is a voter in a shard. The reason starts with the
    /// node's name.
    VoterInShard,
    /// The disk of the follower that received the request is full. The reason continues with the
    /// consequence.
    NodeDiskFull,
    /// The leader has disk space, but the followers that a commit needs have none.
    FollowerDisksFull,
}

impl Cause {
    /// All causes.
    pub const ALL: [Self; 9] = [
        Self::Loading,
        Self::LongScript,
        Self::Moved,
        Self::DiskFull,
        Self::LeaderSilent,
        Self::ChangeInProgress,
        Self::VoterInShard,
        Self::NodeDiskFull,
        Self::FollowerDisksFull,
    ];

    /// Returns the reason that an error with this cause contains.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Loading => "this node is reading its data back",
            Self::LongScript => {
                "a script takes long, and writes wait for its end; SCRIPT KILL ends it"
            }
            Self::Moved => {
                "this member does not serve these keys: retry, and see `quorate shard list`"
            }
            Self::DiskFull => {
                "the disk of the leader is full, or too small for more data; delete data, or free \
                 space on it: writes then resume by themselves"
            }
            Self::LeaderSilent => "the leader went silent while it had this request; retry",
            Self::ChangeInProgress => {
                "another change of members is under way; retry when it is done"
            }
            Self::VoterInShard => "still has a vote in a shard",
            Self::NodeDiskFull => "the disk of this node is full",
            Self::FollowerDisksFull => {
                "a commit needs a follower whose disk is full, or too small for more data; run \
                 `quorate doctor`, then start any missing voters, free disk space, or delete data"
            }
        }
    }

    /// Creates the error for this cause.
    pub fn error(self) -> Error {
        Error::not_applied(self.text())
    }

    /// Creates the error for [`Cause::VoterInShard`].
    pub fn voter_in_shard(node_name: &str) -> Error {
        Error::not_applied(format!("{node_name} {}", Self::VoterInShard.text()))
    }

    /// Returns the reason for [`Cause::NodeDiskFull`].
    pub fn node_disk_full(consequence: &str) -> String {
        let cause = Self::NodeDiskFull.text();
        format!("{cause}, so {consequence}; free disk space, or use another node")
    }

    /// Returns true if `error` has this cause.
    pub fn is_cause_of(self, error: &Error) -> bool {
        let Error::NotApplied { reason, .. } = error else { return false };
        match self {
            Self::VoterInShard => reason.ends_with(self.text()),
            Self::NodeDiskFull => reason.starts_with(self.text()),
            _ => reason == self.text(),
        }
    }
}

/// A reason that contains one of these phrases means that the node has no working cluster. Many
/// reasons explain such a state in detail, so they have no fixed text.
const CLUSTER_DOWN: [&str; 5] = ["no leader", "quorum", "majority", "no cluster", "shutting down"];

/// Returns true if an immediate retry on the same node is pointless, because the node has no leader
/// or is stopping.
pub fn is_cluster_down(error: &Error) -> bool {
    match error {
        Error::NotApplied { reason, .. } => CLUSTER_DOWN.iter().any(|it| reason.contains(it)),
        Error::Stopped { .. } => true,
        Error::Unknown { .. } | Error::Overloaded { .. } => false,
    }
}

/// Recovers an error from its [`Display`](std::fmt::Display) text, in which form a peer sends the
/// failure of a join request. Returns `None` for any other text.
pub fn parse(text: &str) -> Option<Error> {
    let (kind, reason) = text.split_once(": ")?;
    let reason = reason.to_owned().into();
    match kind {
        "not applied" => Some(Error::NotApplied { reason, hint: None }),
        "outcome unknown" => Some(Error::Unknown { reason }),
        "overloaded" => Some(Error::Overloaded { reason }),
        "stopped" => Some(Error::Stopped { reason }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The texts that released nodes send and compare, in the order of [`Cause::ALL`].
    const RELEASED: [&str; 9] = [
        "this node is reading its data back",
        "a script takes long, and writes wait for its end; SCRIPT KILL ends it",
        "this member does not serve these keys: retry, and see `quorate shard list`",
        "the disk of the leader is full, or too small for more data; delete data, or free space on \
         it: writes then resume by themselves",
        "the leader went silent while it had this request; retry",
        "another change of members is under way; retry when it is done",
        "n2 still has a vote in a shard",
        "the disk of this node is full, so writes fail; free disk space, or use another node",
        "a commit needs a follower whose disk is full, or too small for more data; run `quorate \
         doctor`, then start any missing voters, free disk space, or delete data",
    ];

    #[test]
    fn error_messages_of_earlier_releases_are_unchanged_and_each_identifies_one_cause() {
        for (cause, text) in Cause::ALL.into_iter().zip(RELEASED) {
            let released = Error::not_applied(text);
            let created = match cause {
                Cause::VoterInShard => Cause::voter_in_shard("n2"),
                Cause::NodeDiskFull => Error::not_applied(Cause::node_disk_full("writes fail")),
                _ => cause.error(),
            };
            assert_eq!(created, released);
            let found = Cause::ALL.into_iter().filter(|it| it.is_cause_of(&released));
            assert_eq!(Vec::from_iter(found), [cause]);
            assert!(!cause.is_cause_of(&Error::unknown(text)) && !is_cluster_down(&released));
        }
    }

    #[test]
    fn phrases_such_as_no_leader_mean_cluster_down_only_in_a_not_applied_error() {
        for phrase in ["no leader", "quorum", "majority", "no cluster", "shutting down"] {
            let reason = format!("before {phrase} after");
            assert!(is_cluster_down(&Error::not_applied(reason.clone())), "{phrase}");
            assert!(!is_cluster_down(&Error::unknown(reason)), "{phrase}");
        }
    }

    #[test]
    fn each_kind_of_error_has_its_released_prefix() {
        for (error, text) in [
            (Error::not_applied("a: b"), "not applied: a: b"),
            (Error::unknown("a"), "outcome unknown: a"),
            (Error::Overloaded { reason: "a".into() }, "overloaded: a"),
            (Error::Stopped { reason: "a".into() }, "stopped: a"),
        ] {
            assert_eq!(error.to_string(), text);
            assert_eq!(parse(text), Some(error));
        }
        assert_eq!(parse("refused: a"), None);
    }
}
