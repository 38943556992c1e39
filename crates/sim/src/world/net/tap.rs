//! Parses the frames that a member sends on its outgoing connections, so that the simulator can
//! trace and replay them.
//!
//! No other part of the simulated world knows the peer protocol. A connection carries the magic
//! bytes, two handshake messages, and then little-endian frames of the form
//! `length u32 | checksum u32 | kind u8 | payload`.

use std::collections::VecDeque;

use quorate_env::mux::PEER_MAGIC;

const HEADER: usize = 9;
/// The maximum size of a handshake message. A larger message indicates another protocol.
const MESSAGE_MAX: usize = 64 * 1024;
/// The offset of the purpose field in HELLO, and its value for a node-to-shard connection, which
/// carries no member frames.
const FOR_A_SHARD: (usize, u8) = (5, 7);
/// The number of recent frames to keep for replay. `RECENT_BYTES` limits the size of each.
const RECENT: usize = 12;
const RECENT_BYTES: usize = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParseStage {
    Magic,
    /// How many messages of the handshake are still missing.
    Handshake(u8),
    Frames,
    /// A client or node-to-shard connection, which is not parsed.
    Foreign,
}

/// The parser state for one direction of one connection.
#[derive(Debug)]
pub(crate) struct FrameParser {
    stage: ParseStage,
    buffer: Vec<u8>,
    /// The last complete frames.
    pub(crate) recent: VecDeque<Vec<u8>>,
}

impl Default for FrameParser {
    fn default() -> Self {
        Self { stage: ParseStage::Magic, buffer: Vec::new(), recent: VecDeque::new() }
    }
}

impl FrameParser {
    /// Reads `bytes`, and returns the names of the frames that end in them.
    pub(crate) fn hear(&mut self, bytes: &[u8]) -> Vec<&'static str> {
        let mut names = Vec::new();
        if self.stage == ParseStage::Foreign {
            return names;
        }
        self.buffer.extend_from_slice(bytes);
        while let Some(len) = self.next_len() {
            let whole: Vec<u8> = self.buffer.drain(..len).collect();
            self.stage = match self.stage {
                ParseStage::Magic if whole == PEER_MAGIC => ParseStage::Handshake(2),
                ParseStage::Handshake(2) if whole.get(FOR_A_SHARD.0) == Some(&FOR_A_SHARD.1) => {
                    ParseStage::Foreign
                }
                ParseStage::Handshake(left @ 2..) => ParseStage::Handshake(left - 1),
                ParseStage::Handshake(_) => ParseStage::Frames,
                ParseStage::Frames => {
                    names.push(name(&whole));
                    self.remember(whole);
                    ParseStage::Frames
                }
                ParseStage::Magic | ParseStage::Foreign => ParseStage::Foreign,
            };
        }
        if self.stage == ParseStage::Foreign {
            self.buffer = Vec::new();
        }
        names
    }

    /// Returns the length of the next magic, handshake message or frame, if it has fully arrived.
    fn next_len(&mut self) -> Option<usize> {
        let announced = || Some(u32::from_le_bytes(*self.buffer.first_chunk()?) as usize);
        let len = match self.stage {
            ParseStage::Magic => PEER_MAGIC.len(),
            ParseStage::Handshake(_) => 4 + announced()?,
            ParseStage::Frames => HEADER + announced()?,
            ParseStage::Foreign => return None,
        };
        if matches!(self.stage, ParseStage::Handshake(_)) && len > MESSAGE_MAX {
            self.stage = ParseStage::Foreign;
            return None;
        }
        (self.buffer.len() >= len).then_some(len)
    }

    fn remember(&mut self, frame: Vec<u8>) {
        if frame.len() <= RECENT_BYTES && may_repeat(&frame) {
            self.recent.push_back(frame);
            if self.recent.len() > RECENT {
                self.recent.pop_front();
            }
        }
    }

    /// Returns true at a frame boundary, where another frame can be inserted.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.stage == ParseStage::Frames && self.buffer.is_empty()
    }
}

/// Returns true for frames that are safe to duplicate: Raft messages and the node crate's own
/// messages. Forwarded requests are not, because they are executed each time they arrive and rely
/// on the transport to deliver them once.
fn may_repeat(frame: &[u8]) -> bool {
    match (frame.get(HEADER - 1), frame.get(HEADER)) {
        (Some(1), _) => true,
        (Some(4), Some(kind)) => !matches!(kind, 1 | 7 | 10),
        _ => false,
    }
}

/// The name of a frame.
fn name(frame: &[u8]) -> &'static str {
    let payload = frame.get(HEADER..).unwrap_or_default();
    match frame.get(HEADER - 1) {
        Some(1) => {
            // The payload starts with the Raft group's number as a varint, followed by the message
            // type.
            let group = payload.iter().take_while(|byte| **byte & 0x80 != 0).count() + 1;
            match payload.get(group) {
                Some(1) => "append",
                Some(2) => "appended",
                Some(3) => "ask-vote",
                Some(4) => "vote",
                Some(5) => "heartbeat",
                Some(6) => "heartbeat-heard",
                Some(7) => "stand-now",
                Some(8) => "ask-pre-vote",
                Some(9) => "pre-vote",
                _ => "raft",
            }
        }
        Some(2) => "snapshot",
        Some(3) => "snapshot-done",
        Some(4) => match payload.first() {
            Some(1) => "forward",
            Some(2) => "refused",
            Some(3) => "ask-index",
            Some(4) => "index",
            Some(6) => "health",
            Some(7) => "ask-admin",
            Some(10) => "pass-read",
            Some(11) => "read-passed",
            _ => "node",
        },
        Some(5) => "beat",
        _ => "frame",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let len = u32::try_from(payload.len()).unwrap().to_le_bytes();
        [&len[..], &[0; 4], &[kind], payload].concat()
    }

    #[test]
    fn frames_are_identified_in_chunks_of_any_size() {
        let message = |bytes: &[u8]| [&[2, 0, 0, 0][..], bytes].concat();
        let said = [
            PEER_MAGIC.to_vec(),
            message(b"hi"),
            message(b"me"),
            frame(1, &[0, 1, 9]),
            frame(5, &[]),
            frame(4, &[1, 1]),
            frame(1, &[0x81, 0x01, 4]),
        ]
        .concat();
        for piece in 1..said.len() {
            let mut tap = FrameParser::default();
            let names: Vec<_> = said.chunks(piece).flat_map(|bytes| tap.hear(bytes)).collect();
            assert_eq!(names, ["append", "beat", "forward", "vote"], "{piece}");
            assert!(tap.is_between_frames());
            assert_eq!(tap.recent, [frame(1, &[0, 1, 9]), frame(1, &[0x81, 0x01, 4])]);
        }
    }

    #[test]
    fn client_connections_are_not_parsed() {
        let mut tap = FrameParser::default();
        assert!(tap.hear(&[b'*'; 100]).is_empty() && tap.buffer.is_empty());
        assert!(!tap.is_between_frames());
    }
}
