//! Maps the causes for which a node rejects a peer's connection or join request to their texts, and
//! back.
//!
//! A handshake carries a rejection only as text. Nodes of earlier releases compare these texts, so
//! the texts must never change. Other modules name a [`PeerRejection`], and never inspect a
//! rejection themselves.

use std::fmt;

use quorate_api::Error;
use quorate_api::error::cause;
use quorate_consensus::peers::ClusterId;

use crate::context::outcome::{AdminResult, refused};

/// A cause of rejection on which the rejected peer acts. Its [`Display`](fmt::Display) text is the
/// whole rejection, unless the variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerRejection {
    /// The peer was removed from the cluster. The peer may never have received its removal entry,
    /// because Raft stops replicating to removed members.
    Removed,
    /// The joining peer has the name of a former member. The rejection message contains this
    /// variant's text.
    NameRetired,
    /// The joining peer has the name of a current member. The rejection message starts with this
    /// variant's text.
    NameTaken,
    /// The peer expects a member at this address, but this node is in no cluster.
    NotAMember,
    /// The peer expects a different member at this address. The rejection message starts with this
    /// variant's text.
    AnotherMember,
    /// This node is shutting down.
    ShuttingDown,
    /// This node cannot add the joining peer, because it is in no cluster itself.
    InNoCluster,
    /// The peer's cluster was taken over by the cluster with this ID.
    TakenOver(ClusterId),
}

const TAKEN_OVER: &str = "your cluster was taken over by cluster ";

impl PeerRejection {
    fn text(self) -> &'static str {
        match self {
            Self::Removed => "this node was removed from the cluster",
            Self::NameRetired => "names are never given twice",
            Self::NameTaken => "a member is called",
            Self::NotAMember => "this node is in no cluster yet, and is not the node you look for",
            Self::AnotherMember => "this is node",
            Self::ShuttingDown => "this node is shutting down",
            Self::InNoCluster => "this node is in no cluster itself",
            Self::TakenOver(_) => TAKEN_OVER,
        }
    }

    /// Returns the cause of the rejection `reason`, or `None` if the reason is only informative.
    pub(crate) fn of(reason: &str) -> Option<Self> {
        if let Some(cluster) = reason.strip_prefix(TAKEN_OVER) {
            return u64::from_str_radix(cluster, 16).ok().map(|id| Self::TakenOver(ClusterId(id)));
        }
        let whole = [Self::Removed, Self::NotAMember, Self::ShuttingDown, Self::InNoCluster];
        let leading = [Self::NameTaken, Self::AnotherMember];
        whole
            .into_iter()
            .find(|cause| reason == cause.text())
            .or_else(|| leading.into_iter().find(|cause| reason.starts_with(cause.text())))
            .or_else(|| reason.contains(Self::NameRetired.text()).then_some(Self::NameRetired))
    }
}

impl fmt::Display for PeerRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())?;
        match self {
            Self::TakenOver(cluster) => write!(f, "{cluster}"),
            _ => Ok(()),
        }
    }
}

impl From<PeerRejection> for String {
    fn from(rejection: PeerRejection) -> Self {
        rejection.to_string()
    }
}

/// True if a join request that was rejected with `reason` can't succeed until an operator
/// intervenes.
pub(crate) fn is_permanent_refusal(reason: &str) -> bool {
    let is_temporary = matches!(
        PeerRejection::of(reason),
        Some(PeerRejection::ShuttingDown | PeerRejection::InNoCluster)
    );
    !is_temporary && cause::parse(reason).is_none()
}

/// Converts the leader's rejection of a forwarded join request back into an [`AdminResult`].
pub(crate) fn parse_refusal(reason: String) -> AdminResult {
    match cause::parse(&reason) {
        Some(error @ (Error::NotApplied { .. } | Error::Unknown { .. })) => Err(error),
        // These errors describe the leader, and not the node that has forwarded the request.
        Some(Error::Overloaded { .. } | Error::Stopped { .. }) | None => refused(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_texts_match_earlier_releases_and_parse_back_to_their_cause() {
        use PeerRejection as Cause;
        let taken_over = Cause::TakenOver(ClusterId(0x0123_4567_89ab_cdef));
        // The cause, its own text, and what surrounds that text in a rejection.
        #[rustfmt::skip]
        let released = [
            (Cause::Removed, "", "this node was removed from the cluster", ""),
            (Cause::NameRetired, "a node called \"n2\" has been a member before, and ",
             "names are never given twice", "; choose another id"),
            (Cause::NameTaken, "", "a member is called", " \"n2\" already"),
            (Cause::NotAMember, "",
             "this node is in no cluster yet, and is not the node you look for", ""),
            (Cause::AnotherMember, "", "this is node", " 2, not 3"),
            (Cause::ShuttingDown, "", "this node is shutting down", ""),
            (Cause::InNoCluster, "", "this node is in no cluster itself", ""),
            (taken_over, "", "your cluster was taken over by cluster 0123456789abcdef", ""),
        ];
        for (cause, before, text, after) in released {
            assert_eq!(cause.to_string(), text);
            assert_eq!(PeerRejection::of(&format!("{before}{text}{after}")), Some(cause));
        }
        assert_eq!(PeerRejection::of("its cluster was taken over by cluster 01"), None);
    }

    #[test]
    fn a_leadership_error_on_a_forwarded_join_is_not_parsed_as_a_permanent_refusal() {
        for error in [Error::not_applied("no leader is known"), Error::unknown("it was lost")] {
            assert_eq!(parse_refusal(error.to_string()), Err(error));
        }
        assert_eq!(parse_refusal(PeerRejection::Removed.into()), refused(PeerRejection::Removed));
    }

    #[test]
    fn only_a_refusal_that_needs_an_operator_is_permanent() {
        assert!(is_permanent_refusal("a member is called \"n2\" already; give it another id"));
        assert!(is_permanent_refusal(&PeerRejection::Removed.to_string()));
        let stopped = Error::Stopped { reason: "x".into() };
        let full = Error::Overloaded { reason: "x".into() };
        let errors = [Error::not_applied("x"), Error::unknown("x"), stopped, full];
        let causes = [PeerRejection::ShuttingDown, PeerRejection::InNoCluster].map(String::from);
        for reason in errors.map(|error| error.to_string()).into_iter().chain(causes) {
            assert!(!is_permanent_refusal(&reason), "{reason}");
        }
    }
}
