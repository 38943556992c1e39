//! Encodes the messages that a node and the leader exchange about blocked commands.

use bytes::Bytes;
use quorate_consensus::codec::{DecodeError, WireReader, put_varint};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, Term};

/// Identifies one request from a leader to a node to register its blocked commands. A new epoch
/// cancels the node's earlier registrations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistrationEpoch {
    pub(crate) term: Term,
    pub(crate) number: u64,
}

fn read_epoch(reader: &mut WireReader) -> Result<RegistrationEpoch, DecodeError> {
    Ok(RegistrationEpoch { term: Term(reader.varint()?), number: reader.varint()? })
}

/// A message about blocked commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedCommandMessage {
    /// To the leader: this node has blocked commands, and asks for a `Call` so that it can register
    /// them.
    Ask,
    /// From the leader: register your clients' blocked commands once you have applied `index`.
    Call { epoch: RegistrationEpoch, index: Index },
    /// To the leader: registers blocked commands, each encoded with its ID (ticket).
    HandIn { epoch: RegistrationEpoch, tickets: Bytes },
    /// To the leader: the client of the blocked command `ticket` no longer waits.
    Back { epoch: RegistrationEpoch, ticket: u64 },
    /// From the leader: no entry after `index` retries the blocked command `ticket`.
    Forgotten { ticket: u64, index: Index },
    /// From the leader, since format 6: check whether the client of the blocked command `ticket` is
    /// connected.
    Probe { epoch: RegistrationEpoch, ticket: u64 },
    /// To the leader: the client of the blocked command `ticket` was still connected when this node
    /// handled the `Probe`.
    Present { epoch: RegistrationEpoch, ticket: u64 },
}

impl BlockedCommandMessage {
    /// Returns the link for this message. Registrations and withdrawals share one link, which keeps
    /// their order. A `Probe` and its answer must not wait behind large entries, because writes
    /// wait for that answer.
    pub(crate) fn link(&self) -> LinkKind {
        match self {
            Self::Probe { .. } | Self::Present { .. } => LinkKind::Control,
            _ => LinkKind::Bulk,
        }
    }

    /// Appends the wire encoding of this message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |tag: u8, numbers: &[u64]| {
            out.push(tag);
            numbers.iter().for_each(|number| put_varint(out, *number));
        };
        match self {
            Self::Ask => put(1, &[]),
            Self::Call { epoch, index } => put(2, &[epoch.term.0, epoch.number, index.0]),
            Self::HandIn { epoch, tickets } => {
                put(3, &[epoch.term.0, epoch.number]);
                out.extend_from_slice(tickets);
            }
            Self::Back { epoch, ticket } => put(4, &[epoch.term.0, epoch.number, *ticket]),
            Self::Forgotten { ticket, index } => put(5, &[*ticket, index.0]),
            Self::Probe { epoch, ticket } => put(6, &[epoch.term.0, epoch.number, *ticket]),
            Self::Present { epoch, ticket } => put(7, &[epoch.term.0, epoch.number, *ticket]),
        }
    }

    /// Reads what [`BlockedCommandMessage::encode`] wrote.
    pub fn decode(reader: &mut WireReader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            1 => Self::Ask,
            2 => Self::Call { epoch: read_epoch(reader)?, index: Index(reader.varint()?) },
            3 => Self::HandIn { epoch: read_epoch(reader)?, tickets: reader.rest() },
            4 => Self::Back { epoch: read_epoch(reader)?, ticket: reader.varint()? },
            5 => Self::Forgotten { ticket: reader.varint()?, index: Index(reader.varint()?) },
            6 => Self::Probe { epoch: read_epoch(reader)?, ticket: reader.varint()? },
            7 => Self::Present { epoch: read_epoch(reader)?, ticket: reader.varint()? },
            other => return Err(DecodeError::Tag(other.into())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_comes_back_as_it_was_sent() {
        let (epoch, index) = (RegistrationEpoch { term: Term(200), number: 3 }, Index(300));
        for message in [
            BlockedCommandMessage::Ask,
            BlockedCommandMessage::Call { epoch, index },
            BlockedCommandMessage::HandIn { epoch, tickets: Bytes::from_static(b"t") },
            BlockedCommandMessage::Back { epoch, ticket: 1 << 40 },
            BlockedCommandMessage::Forgotten { ticket: 1 << 40, index },
            BlockedCommandMessage::Probe { epoch, ticket: 1 << 40 },
            BlockedCommandMessage::Present { epoch, ticket: 1 << 40 },
        ] {
            let mut out = Vec::new();
            message.encode(&mut out);
            assert_eq!(
                BlockedCommandMessage::decode(&mut WireReader::new(out.into())),
                Ok(message)
            );
        }
    }
}
