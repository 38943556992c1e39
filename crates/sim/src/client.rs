//! Implements the simulated clients, which send requests and record the times and replies without
//! guessing any outcome.
//!
//! When a connection breaks or a client times out, every unanswered operation has an *unknown*
//! outcome. Only errors such as `-TRYAGAIN` and `-CLUSTERDOWN` prove that an operation changed
//! nothing.

pub mod connection;
pub mod operator;
pub mod probe;
pub mod shards;
pub mod swarm;
pub mod versioned;
pub mod web;
pub mod workload;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

pub use quorate_env::timeout as within;

use self::swarm::EnabledFamilies;
use crate::history::{ClientId, Command, History, OperationId, Outcome};
use crate::ledger::RequestLog;
use crate::shards::tags;
use crate::world::TrueClock;

/// Failures are grouped for counting by this many leading words of their message.
const REASON_WORDS: usize = 8;

/// The read consistency level of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLevel {
    /// Linearizable reads that a quorum confirms. This is the default.
    Quorum,
    /// Reads that rely on the leader's lease.
    Lease,
    /// Stale reads from the connected node.
    Nobody,
}

impl ReadLevel {
    /// Returns the client identity that the history records for this session and connection.
    fn client_id(self, session: u32, connection: u64) -> ClientId {
        ClientId { session, connection, stale: self == Self::Nobody, lease: self == Self::Lease }
    }
}

/// What all clients of a run share: the history, and the signal to stop.
#[derive(Clone, Debug)]
pub struct ClientContext {
    /// The true time of the simulation, which no host's clock shows.
    pub now: TrueClock,
    /// The history of all requests and replies.
    pub history: Rc<RefCell<History>>,
    /// The command families that the swarm uses, besides those of the history.
    pub families: EnabledFamilies,
    /// The requests of the swarm.
    pub ledger: Rc<RefCell<RequestLog>>,
    /// The sessions stop when this becomes true.
    pub stopping: Rc<Cell<bool>>,
    /// The nodes' addresses for clients.
    pub nodes: Rc<[String]>,
    /// The number of addresses in `nodes` that clients use. A client would waste a second on each
    /// address at which no node runs.
    pub in_use: Rc<Cell<usize>>,
    /// A prefix that makes every written value longer.
    pub padding: Rc<str>,
    /// Whether some HTTP writes carry an idempotency key and are retried.
    pub names: bool,
    /// Redis clients add commands that make their connections move between a node's threads.
    pub moves: bool,
    /// One hash tag per shard, or a single empty tag if the cluster is not sharded.
    pub tags: Rc<[String]>,
}

impl ClientContext {
    /// Clients with an empty history.
    pub fn new(now: TrueClock, nodes: Vec<String>) -> Self {
        Self {
            now,
            history: Rc::default(),
            families: EnabledFamilies::default(),
            ledger: Rc::default(),
            stopping: Rc::default(),
            in_use: Rc::new(Cell::new(nodes.len())),
            nodes: nodes.into(),
            padding: "".into(),
            names: true,
            moves: false,
            tags: tags(0).into(),
        }
    }

    /// Configures the clients for a cluster with `shards` shards. Zero means not sharded.
    #[must_use]
    pub fn with_shards(self, shards: u16) -> Self {
        self.history.borrow_mut().has_shards = shards > 0;
        Self { tags: tags(shards).into(), ..self }
    }

    fn addresses(&self) -> &[String] {
        self.nodes.get(..self.in_use.get()).unwrap_or(&self.nodes)
    }

    fn has_shards(&self) -> bool {
        self.history.borrow().has_shards
    }

    fn call(&self, client_id: ClientId, commands: Vec<Command>) -> OperationId {
        self.history.borrow_mut().call(self.now.get(), client_id, commands)
    }

    fn count_failure(&self, why: &str) {
        let words: Vec<&str> = why.split_whitespace().take(REASON_WORDS).collect();
        self.now.count(&words.join(" "));
    }

    fn finish(&self, id: OperationId, outcome: Outcome) {
        let mut history = self.history.borrow_mut();
        history.finish(self.now.get(), id, outcome);
        if let Some(operation) = history.operations.get(id) {
            if let Outcome::NotApplied(why) | Outcome::Unknown(why) = &operation.outcome {
                self.count_failure(why);
            }
            self.now.tell(&operation.to_string());
        }
    }
}
