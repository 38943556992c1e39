//! Carries numbered messages and their acknowledgements between members, through a third member
//! while the direct link is down.

use bytes::Bytes;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_varint};
use quorate_consensus::peers::LinkKind;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use super::{QUEUED_BYTES_MAX, other_members};

/// What a receiver of numbered messages asks their sender to send in response to an [`Ack`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckRequest {
    Nothing = 0,
    Position = 1,
    /// A [`SenderPosition`], followed by all messages that are not acknowledged.
    Resend = 2,
}

/// A receiver's progress in a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ack {
    /// The ID of the feed, or 0 if the receiver knows none yet.
    pub(super) feed: u64,
    /// The number of the first message that is missing.
    pub(super) next: u64,
    /// The receiver's uptime. A receiver that does not know the sender's feed ID yet must not get
    /// older messages, because its previous process may have delivered them.
    pub(super) uptime_ms: u64,
    /// Selects the relaying member. The receiver increments this after an unanswered request.
    pub(super) detour: u64,
    /// The receiver knows that the feed is closed, and has all its messages.
    pub(super) is_complete: bool,
    pub(super) request: AckRequest,
}

/// A sender's progress in its feed, as it concerns one receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SenderPosition {
    pub(super) feed: u64,
    /// The sender will not send any message with a lower number.
    pub(super) first: u64,
    /// The receiver has acknowledged all messages with a lower number, possibly before its last
    /// start.
    pub(super) confirmed: u64,
    /// The sender had sent all messages with a lower number before it sent this position report.
    pub(super) sent: u64,
    /// The age of the feed, if an earlier process of the same member may have had another feed.
    pub(super) restart_age_ms: Option<u64>,
    /// The total number of messages, once the feed is closed.
    pub(super) end: Option<u64>,
}

/// The body of a [`Frame::FeedControl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ControlMessage {
    Ack(Ack),
    Position(SenderPosition),
}

impl ControlMessage {
    fn encode(self) -> Bytes {
        let optional = |number: Option<u64>| number.map_or(0, |it| it.saturating_add(1));
        let numbers = match self {
            Self::Ack(Ack { feed, next, uptime_ms, detour, is_complete, request }) => {
                [1, feed, next, uptime_ms, detour, is_complete.into(), request as u64]
            }
            Self::Position(SenderPosition {
                feed,
                first,
                confirmed,
                sent,
                restart_age_ms,
                end,
            }) => [2, feed, first, confirmed, sent, optional(restart_age_ms), optional(end)],
        };
        let mut out = Vec::new();
        numbers.into_iter().for_each(|number| put_varint(&mut out, number));
        out.into()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        match reader.varint()? {
            1 => Ok(Self::Ack(Ack {
                feed: reader.varint()?,
                next: reader.varint()?,
                uptime_ms: reader.varint()?,
                detour: reader.varint()?,
                is_complete: reader.bool()?,
                request: match reader.varint()? {
                    0 => AckRequest::Nothing,
                    1 => AckRequest::Position,
                    2 => AckRequest::Resend,
                    tag => return Err(DecodeError::Tag(tag)),
                },
            })),
            2 => Ok(Self::Position(SenderPosition {
                feed: reader.varint()?,
                first: reader.varint()?,
                confirmed: reader.varint()?,
                sent: reader.varint()?,
                restart_age_ms: reader.varint()?.checked_sub(1),
                end: reader.varint()?.checked_sub(1),
            })),
            tag => Err(DecodeError::Tag(tag)),
        }
    }

    /// Sends this frame to the member `to`. The protocol repeats frames that are lost.
    pub(super) fn send(self, replica: &Replica, to: NodeId, detour: u64) {
        if let Some(hop) = next_hop(replica, to, Some(detour)) {
            let frame = Frame::FeedControl { from: replica.node(), to, body: self.encode() };
            replica.send_frame(hop, LinkKind::Bulk, &frame);
        }
    }
}

/// Returns `to` if its link is up, and otherwise the connected member that `detour` selects.
#[inline]
pub(super) fn next_hop(replica: &Replica, to: NodeId, detour: Option<u64>) -> Option<NodeId> {
    if replica.has_bulk_link(to) {
        return Some(to);
    }
    let connected = || other_members(replica).filter(|node| replica.has_bulk_link(*node));
    let index = detour?.checked_rem(connected().count() as u64)?;
    connected().nth(usize::try_from(index).ok()?)
}

/// Sends `frame` to the member `hop`, unless that link is down or congested.
#[inline]
pub(super) fn try_send(replica: &Replica, hop: NodeId, frame: &Frame) -> bool {
    replica.queued_bytes(hop) <= QUEUED_BYTES_MAX && replica.send_frame(hop, LinkKind::Bulk, frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_and_position_control_messages_round_trip() {
        let (feed, request) = (u64::MAX, AckRequest::Resend);
        let ack = Ack { feed, next: 300, uptime_ms: 5, detour: 2, is_complete: true, request };
        let (restart_age_ms, end) = (None, Some(0));
        let position =
            SenderPosition { feed, first: 1, confirmed: 9, sent: 4, restart_age_ms, end };
        for control in [ControlMessage::Ack(ack), ControlMessage::Position(position)] {
            assert_eq!(ControlMessage::decode(control.encode()), Ok(control));
        }
    }
}
