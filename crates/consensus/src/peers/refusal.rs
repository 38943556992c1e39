//! Maps the causes of handshake failures that this crate acts on to their texts, and back.
//!
//! A handshake carries a failure only as text. Nodes of earlier releases send and compare these
//! texts, so the texts must never change.

use std::fmt;

use super::DialError;

/// A cause of a failed handshake. Its [`Display`](fmt::Display) text starts the failure's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeRefusal {
    /// The other side could not decode the handshake. That is how versions up to 0.3.0 refuse a
    /// connection purpose that they don't know.
    Malformed,
    /// The refusal is a normal step of a shard split, because the parent's members and the learners
    /// do not perform the split's steps simultaneously.
    InSplit,
}

impl HandshakeRefusal {
    fn text(self) -> &'static str {
        match self {
            Self::Malformed => "malformed handshake",
            Self::InSplit => "in a split",
        }
    }

    /// Returns the cause of `error`, or `None` if the error is only informative.
    pub(super) fn of(error: &DialError) -> Option<Self> {
        let (cause, text) = match error {
            DialError::Stranger(text) => (Self::Malformed, text),
            DialError::Refused(text) => (Self::InSplit, text),
            DialError::Io(_) | DialError::Slow => return None,
        };
        text.starts_with(cause.text()).then_some(cause)
    }
}

impl fmt::Display for HandshakeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_its_released_text() {
        let malformed = DialError::Stranger("malformed handshake: unknown purpose".to_owned());
        let in_split = DialError::Refused("in a split, this learner is unknown".to_owned());
        let other = DialError::Refused("this node is shutting down".to_owned());
        assert_eq!(HandshakeRefusal::of(&malformed), Some(HandshakeRefusal::Malformed));
        assert_eq!(HandshakeRefusal::of(&in_split), Some(HandshakeRefusal::InSplit));
        assert_eq!(HandshakeRefusal::of(&other), None);
        assert_eq!(HandshakeRefusal::Malformed.to_string(), "malformed handshake");
        assert_eq!(HandshakeRefusal::InSplit.to_string(), "in a split");
    }
}
