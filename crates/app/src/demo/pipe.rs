//! Defines the protocol between the demo and its node processes. The demo writes control messages
//! to a node's standard input, and the node writes samples of its Raft state to standard output.
//! Each message is one line of JSON, and both ends run the same binary.

use std::io::{self, Read as _, Write as _};
use std::process::{Child, ChildStdin, ChildStdout};

use serde::{Deserialize, Serialize};

/// How much is read from a node at once.
const READ_BYTES_MAX: u64 = 256 * 1024;

/// A control message that specifies a node's speed and faults. Each message contains the full
/// state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ControlMessage {
    /// True while the web page is open, which makes the node send samples more often.
    pub(super) is_watched: bool,
    /// Slow motion.
    pub(super) is_slow: bool,
    /// The addresses from which the node is partitioned.
    pub(super) unreachable: Vec<String>,
}

/// A node's state, and what it has done since its last sample.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Sample {
    /// When it was taken, in Unix microseconds.
    pub(super) at_us: u64,
    pub(super) state: RaftState,
    pub(super) messages: Vec<Message>,
    /// The time and term of the node's election win, if there was one.
    pub(super) elected: Option<(u64, u64)>,
}

/// The Raft state of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RaftState {
    /// The role as INFO reports it, or `pre-candidate`.
    pub(super) role: String,
    pub(super) term: u64,
    /// The node that this node voted for in the current term.
    pub(super) vote: Option<String>,
    /// The elapsed ticks of the election timer, and the tick count at which the timer expires.
    pub(super) timer: (usize, usize),
    pub(super) commit: u64,
    /// The index of the last log entry.
    pub(super) last: u64,
    /// The terms of the newest log entries, up to `last`.
    pub(super) terms: Vec<u64>,
    /// How many snapshots this process has received.
    pub(super) snapshots: u64,
    pub(super) members: Vec<Member>,
}

impl RaftState {
    /// The term of the entry at `index`, if it is one of the newest.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        let behind = usize::try_from(self.last.checked_sub(index)?).ok()?;
        self.terms.iter().rev().nth(behind).copied()
    }

    /// True if the node believes that it leads.
    pub(super) fn leads(&self) -> bool {
        self.role == "leader"
    }
}

/// A member, as a node knows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) addr: String,
    pub(super) is_voter: bool,
}

/// A Raft message: see [`quorate_node::trace::SentMessage`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) at_us: u64,
    pub(super) from: String,
    pub(super) to: String,
    pub(super) kind: String,
    pub(super) term: u64,
    pub(super) entries: usize,
    pub(super) is_response: bool,
    pub(super) is_rejection: bool,
    /// True if the message will not arrive, because its link is down or partitioned.
    pub(super) is_lost: bool,
}

/// Serializes `value` as one line of JSON.
pub(super) fn line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("plain structs are always JSON");
    line.push(b'\n');
    line
}

/// The demo's ends of a node's pipes. They never block, because the node may be paused.
#[derive(Debug)]
pub(super) struct Pipes {
    input: ChildStdin,
    output: ChildStdout,
    sent: Option<ControlMessage>,
    unread: Vec<u8>,
}

impl Pipes {
    /// Takes the pipes of `child`.
    ///
    /// # Errors
    /// `child` has no pipes, or they can't be made non-blocking.
    pub(super) fn of(child: &mut Child) -> io::Result<Self> {
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        rustix::io::ioctl_fionbio(&input, true)?;
        rustix::io::ioctl_fionbio(&output, true)?;
        Ok(Self { input, output, sent: None, unread: Vec::new() })
    }

    /// Sends `orders` unless they are unchanged. If the pipe is full, the next call tries again.
    pub(super) fn send(&mut self, orders: &ControlMessage) {
        // A pipe write is atomic up to PIPE_BUF: 4 KiB on Linux, and 512 bytes on macOS.
        if self.sent.as_ref() != Some(orders) && self.input.write_all(&line(orders)).is_ok() {
            self.sent = Some(orders.clone());
        }
    }

    /// The samples that have arrived completely.
    pub(super) fn receive(&mut self) -> Vec<Sample> {
        // This fails when the pipe is empty, and keeps what it has read until then.
        drop((&mut self.output).take(READ_BYTES_MAX).read_to_end(&mut self.unread));
        let end = self.unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.unread.drain(..end).collect();
        serde_json::Deserializer::from_slice(&lines).into_iter().map_while(Result::ok).collect()
    }
}
