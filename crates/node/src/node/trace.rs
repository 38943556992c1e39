//! Records the Raft messages that a node sends and samples its Raft state, for display in the
//! demo's failure drill.
//!
//! Tracing uses the simulator's observer hooks, so a node without a [`Trace`] does no additional
//! work.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use quorate_api::{Api as _, Status};
pub use quorate_consensus::observer::SentMessage;
use quorate_consensus::observer::{AppendedEntry, FaultInjectionPoint, GroupObserver};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId, Term};
use quorate_env::Clock;
use quorate_keyspace::{Keyspace, WorkUnits};
use quorate_replica::observer::{AppliedEntryId, SimulationObserver};

use crate::Node;

/// Heartbeats and appends are only recorded while the next sample has fewer messages than this.
const ROUTINE_MAX: usize = 32;
/// The maximum number of Raft messages in a sample. The capacity above [`ROUTINE_MAX`] is reserved
/// for rarer messages such as votes, so that replication traffic cannot hide an election.
const MESSAGES_MAX: usize = 96;
/// A sample includes the terms of at most this many of the newest log entries.
const ENTRIES_MAX: u64 = 48;

/// A Raft message that the traced node has sent.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// When the message was sent, in Unix microseconds.
    pub at_us: u64,
    /// A description of the message, including its kind and its receiver.
    pub sent: SentMessage,
    /// True if the link to the receiver was down when the sample was taken.
    pub is_lost: bool,
}

/// A node's current Raft state, and its activity since the previous sample.
#[derive(Debug, Default)]
pub struct Sample {
    /// The node's status, including its role, its term and the cluster's members.
    pub status: Status,
    /// True if the node is in Raft's pre-vote phase.
    pub is_pre_candidate: bool,
    /// The ID of the member that this node has voted for in the current term.
    pub vote: Option<u64>,
    /// The elapsed ticks of the node's election timer, and the tick count at which the timer
    /// expires.
    pub timer: (usize, usize),
    /// The index of the node's last log entry.
    pub last: u64,
    /// The terms of the node's newest log entries, in log order and ending at index `last`.
    pub terms: Vec<u64>,
    /// The Raft messages that the node has sent since the previous sample, up to a limit.
    pub messages: Vec<Message>,
    /// If the node has won an election since the previous sample: the time in Unix microseconds,
    /// and the term.
    pub elected: Option<(u64, u64)>,
}

/// Records the Raft activity of one node.
pub struct Trace {
    node: Node,
    recorder: Rc<Recorder>,
}

impl std::fmt::Debug for Trace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Trace")
    }
}

impl Trace {
    /// Starts tracing `node`. The trace replaces any other observer of the node.
    pub fn of(node: &Node) -> Self {
        let driver = &mut *node.driver.borrow_mut();
        let clock = Arc::clone(&driver.local.env.clock);
        let recorder = Rc::new(Recorder { clock, next_sample: RefCell::default() });
        driver.replica.observe(Rc::<Recorder>::clone(&recorder));
        Self { node: node.clone(), recorder }
    }

    /// Returns the node's current Raft state, and the messages recorded since the previous call.
    pub fn sample(&self) -> Sample {
        let mut sample = Sample { status: self.node.status(), ..self.recorder.next_sample.take() };
        for Message { sent, is_lost, .. } in &mut sample.messages {
            let is_bulk = sent.kind == "append" && !sent.is_response;
            let link = if is_bulk { LinkKind::Bulk } else { LinkKind::Control };
            *is_lost = !self.node.peers.is_up(sent.to, link);
        }
        if let Some(group) = self.node.driver.borrow().replica.group() {
            sample.is_pre_candidate = group.is_pre_candidate();
            sample.vote = group.vote().map(|vote| vote.0);
            sample.timer = group.election_timer();
            sample.last = group.last().0.0;
            let newest = (sample.last.saturating_sub(ENTRIES_MAX) + 1..=sample.last).rev();
            sample.terms = newest.map_while(|index| Some(group.term_at(Index(index))?.0)).collect();
            sample.terms.reverse();
        }
        sample
    }
}

struct Recorder {
    clock: Arc<dyn Clock>,
    next_sample: RefCell<Sample>,
}

impl GroupObserver for Recorder {
    fn sent(&self, sent: SentMessage) {
        let messages = &mut self.next_sample.borrow_mut().messages;
        let is_routine = matches!(sent.kind, "heartbeat" | "append");
        let limit = if is_routine { ROUTINE_MAX } else { MESSAGES_MAX };
        if messages.len() < limit {
            messages.push(Message { at_us: self.clock.wall_us(), sent, is_lost: false });
        }
    }

    fn elected(&self, _: NodeId, term: Term, _: &dyn Fn(Index) -> Option<Term>) {
        self.next_sample.borrow_mut().elected = Some((self.clock.wall_us(), term.0));
    }

    fn voted(&self, _: NodeId, _: Term, _: NodeId) {}
    fn appended(&self, _: NodeId, _: AppendedEntry) {}
    fn at(&self, _: NodeId, _: FaultInjectionPoint) {}
}

impl SimulationObserver for Recorder {
    fn stood(&self, _: NodeId, _: &Keyspace) {}
    fn leased(&self, _: NodeId) {}
    fn applied(&self, _: NodeId, _: AppliedEntryId, _: &Keyspace) {}
    fn turned(&self, _: NodeId, _: WorkUnits) {}
}
