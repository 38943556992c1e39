//! Defines the events that a Raft group reports to an observer. Only the simulator, the tests and
//! the demo install observers.

use crate::{Index, NodeId, Term};

/// An entry that is appended to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedEntry {
    /// The entry's index.
    pub index: Index,
    /// The entry's term.
    pub term: Term,
    /// The term of the preceding entry; `None` if the log no longer knows it.
    pub before: Option<Term>,
    /// A checksum of the entry's content.
    pub print: u32,
}

/// A critical point in the protocol, at which an injected fault does the most harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultInjectionPoint {
    /// A leader tells its successor to start an election.
    HandsOver,
    /// A leader has appended a change of members.
    ChangesMembers,
    /// A member compacts its log.
    CutsLog,
    /// A leader checks with a quorum whether it still leads.
    AsksQuorum,
}

/// A Raft message that a member sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentMessage {
    /// `heartbeat`, `append`, `pre-vote`, `vote` or `timeout-now`.
    pub kind: &'static str,
    /// True for the response to a request of this kind.
    pub is_response: bool,
    /// True for a response that rejects the request.
    pub is_rejection: bool,
    /// The receiver.
    pub to: NodeId,
    /// The term in the message. In a pre-vote it is the term that an election would have.
    pub term: Term,
    /// The number of entries in the message.
    pub entries: usize,
}

/// Observes the Raft groups in a simulation, test or demo.
///
/// An observer must not modify the group, because it is called in the middle of an operation.
pub trait GroupObserver {
    /// Called when `node` sends its vote for `candidate`, which may be `node` itself.
    fn voted(&self, node: NodeId, term: Term, candidate: NodeId);
    /// Called when `node` has become the leader of `term`. `term_at` returns the term of an entry
    /// in its log.
    fn elected(&self, node: NodeId, term: Term, term_at: &dyn Fn(Index) -> Option<Term>);
    /// Called when `node` appends an entry to its log.
    fn appended(&self, node: NodeId, entry: AppendedEntry);
    /// Called when `node` reaches `moment`, a point at which a test may inject a fault.
    fn at(&self, node: NodeId, moment: FaultInjectionPoint);
    /// Called when a member sends a Raft message.
    fn sent(&self, _: SentMessage) {}
}
