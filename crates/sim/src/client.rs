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

use self::swarm::Families;
use crate::history::{Asker, Command, History, OperationId, Outcome};
use crate::ledger::Ledger;
use crate::shards::tags;
use crate::world::Now;

/// Failures are counted by this many of their first words.
const REASON_WORDS: usize = 8;

/// How a session reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// With a quorum, which is the default.
    Quorum,
    /// With the leader's lease.
    Lease,
    /// From its node, however old the data is.
    Nobody,
}

impl Trust {
    /// The asker, as it is written to the history.
    fn asker(self, session: u32, connection: u64) -> Asker {
        Asker { session, connection, stale: self == Self::Nobody, lease: self == Self::Lease }
    }
}

/// What all clients of a run share: the history, and the signal to stop.
#[derive(Clone, Debug)]
pub struct Clients {
    /// The true time of the simulation, which no host's clock shows.
    pub now: Now,
    /// All requests and answers.
    pub history: Rc<RefCell<History>>,
    /// The command families that the swarm uses, besides those of the history.
    pub families: Families,
    /// The requests of the swarm.
    pub ledger: Rc<RefCell<Ledger>>,
    /// The sessions stop when this becomes true.
    pub stopping: Rc<Cell<bool>>,
    /// The nodes' addresses for clients.
    pub nodes: Rc<[String]>,
    /// Clients use only so many of them. Each address without a node costs them a second.
    pub in_use: Rc<Cell<usize>>,
    /// Put in front of every value, to make it longer.
    pub padding: Rc<str>,
    /// Some writes over HTTP have an idempotency key, and are repeated.
    pub names: bool,
    /// Redis clients add commands that make their connections move between a node's threads.
    pub moves: bool,
    /// A hash tag of each shard. Without shards there is one, which is empty.
    pub tags: Rc<[String]>,
}

impl Clients {
    /// Clients with an empty history.
    pub fn new(now: Now, nodes: Vec<String>) -> Self {
        Self {
            now,
            history: Rc::default(),
            families: Families::default(),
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

    /// Clients of a cluster with this many shards; 0: none.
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

    fn call(&self, asker: Asker, commands: Vec<Command>) -> OperationId {
        self.history.borrow_mut().call(self.now.get(), asker, commands)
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
