//! Records the Raft messages that a node sends, and reads its Raft state, for the demo's drill.
//!
//! It uses the hooks of the simulator, so a node without a [`Trace`] does no additional work.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use quorate_api::{Api as _, Status};
pub use quorate_consensus::observer::Sent;
use quorate_consensus::observer::{Appended, GroupObserver, Moment};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId, Term};
use quorate_env::Clock;
use quorate_keyspace::{Keyspace, Spent};
use quorate_replica::observer::{Applied, Observer};

use crate::Node;

/// The most heartbeats and appends that are kept until the next sample.
const ROUTINE_MAX: usize = 32;
/// The most messages of all kinds. The space above [`ROUTINE_MAX`] is for elections, so that a busy
/// cluster does not hide them.
const MESSAGES_MAX: usize = 96;
/// How many of the newest entries a sample describes.
const ENTRIES_MAX: u64 = 48;

/// A message, and what became of it.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// When it was sent, in Unix microseconds.
    pub at_us: u64,
    /// The message.
    pub sent: Sent,
    /// True if the link to the receiver was down when the sample was taken.
    pub is_lost: bool,
}

/// A node's state at one moment, and what it has done since the sample before.
#[derive(Debug, Default)]
pub struct Sample {
    /// Role, term, members and more.
    pub status: Status,
    /// True for a candidate that only asks whether it could win.
    pub is_pre_candidate: bool,
    /// The number of the member that got its vote in this term.
    pub vote: Option<u64>,
    /// The ticks that its election timer has counted, and the ticks at which it runs out.
    pub timer: (usize, usize),
    /// The index of its last entry.
    pub last: u64,
    /// The terms of its newest entries, up to `last`.
    pub terms: Vec<u64>,
    /// The messages that it has sent, up to a limit.
    pub messages: Vec<Message>,
    /// When it has last won an election, in Unix microseconds, and for which term.
    pub elected: Option<(u64, u64)>,
}

/// Watches one node.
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
    /// Watches `node` from now on, in place of any other observer.
    pub fn of(node: &Node) -> Self {
        let driver = &mut *node.driver.borrow_mut();
        let clock = Arc::clone(&driver.local.env.clock);
        let recorder = Rc::new(Recorder { clock, next: RefCell::default() });
        driver.replica.observe(Rc::<Recorder>::clone(&recorder));
        Self { node: node.clone(), recorder }
    }

    /// Takes a sample.
    pub fn sample(&self) -> Sample {
        let mut sample = Sample { status: self.node.status(), ..self.recorder.next.take() };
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
    next: RefCell<Sample>,
}

impl GroupObserver for Recorder {
    fn sent(&self, sent: Sent) {
        let messages = &mut self.next.borrow_mut().messages;
        let is_routine = matches!(sent.kind, "heartbeat" | "append");
        if messages.len() < if is_routine { ROUTINE_MAX } else { MESSAGES_MAX } {
            messages.push(Message { at_us: self.clock.wall_us(), sent, is_lost: false });
        }
    }

    fn elected(&self, _: NodeId, term: Term, _: &dyn Fn(Index) -> Option<Term>) {
        self.next.borrow_mut().elected = Some((self.clock.wall_us(), term.0));
    }

    fn voted(&self, _: NodeId, _: Term, _: NodeId) {}
    fn appended(&self, _: NodeId, _: Appended) {}
    fn at(&self, _: NodeId, _: Moment) {}
}

impl Observer for Recorder {
    fn stood(&self, _: NodeId, _: &Keyspace) {}
    fn leased(&self, _: NodeId) {}
    fn applied(&self, _: NodeId, _: Applied, _: &Keyspace) {}
    fn turned(&self, _: NodeId, _: Spent) {}
}
