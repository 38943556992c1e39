//! Observation: members report what they do, and the checks look at it at once.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::ops::ControlFlow;
use std::rc::Rc;

use quorate_consensus::observer::{Appended, GroupObserver, Moment};
use quorate_consensus::{Index, NodeId, Term};
use quorate_keyspace::snapshot::export;
use quorate_keyspace::{Keyspace, Spent};
use quorate_node::observer::{Applied, Observer};

use crate::check::completeness::Committed;
use crate::check::election::Elections;
use crate::check::log_matching::Logs;
use crate::check::machine::{Machines, State};
use crate::check::violation::Violation;
use crate::client::versioned::Versioned;
use crate::world::HostId;
use crate::world::rng::fold;

const CONTENT_EVERY: u64 = 16;
/// How many violations are reported; the others follow from them.
const TOLD_MAX: usize = 3;

/// At which indexes all records of a member are hashed, to compare them with the others'.
#[derive(Clone, Copy, Debug, Default)]
pub enum Hashing {
    /// At none: for counting what the product itself costs.
    Never,
    /// At the multiples of a small number.
    #[default]
    Sometimes,
    /// At every index.
    Always,
}

/// Observes the members of a run.
#[derive(Default)]
pub struct Watch {
    checks: RefCell<Checks>,
    moments: RefCell<Vec<(HostId, Moment)>>,
    leased: Cell<u64>,
    most_excess: Cell<u64>,
    hashing: Cell<Hashing>,
    /// If this is set, each node that starts runs these clients.
    pub versioned: OnceCell<Rc<Versioned>>,
}

/// The connection between one process and the checks. Checks know nodes, but faults know hosts.
#[derive(Debug)]
pub struct Seat {
    /// The host of the process.
    pub host: HostId,
    /// The observer.
    pub watch: Rc<Watch>,
}

#[derive(Debug, Default)]
struct Checks {
    elections: Elections,
    logs: Logs,
    committed: Committed,
    machines: Machines,
    violations: Vec<Violation>,
}

impl Checks {
    fn tell(&mut self, violation: Option<Violation>) {
        if self.violations.len() < TOLD_MAX {
            self.violations.extend(violation);
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watch")
    }
}

impl Watch {
    /// Sets when all records are hashed from here on.
    pub fn set_hashing(&self, hashing: Hashing) {
        self.hashing.set(hashing);
    }

    /// The moments since the last call, and their hosts.
    pub fn take_moments(&self) -> Vec<(HostId, Moment)> {
        self.moments.take()
    }

    /// True when there was a moment since the last call.
    pub fn has_moments(&self) -> bool {
        !self.moments.borrow().is_empty()
    }

    /// How many reads were served by a lease alone.
    pub fn leased(&self) -> u64 {
        self.leased.get()
    }

    /// The most work beyond that of its requests that one turn has done since the last call.
    pub fn take_most_excess(&self) -> u64 {
        self.most_excess.take()
    }

    /// True when any node has ever led. Toys never do, and have no votes.
    pub fn has_leaders(&self) -> bool {
        self.checks.borrow().elections.any()
    }

    /// The digest that the members had at `index`, if any has been there.
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        self.checks.borrow().machines.digest_at(Index(index))
    }

    /// The violations that were found.
    pub fn violations(&self) -> Vec<Violation> {
        self.checks.borrow().violations.clone()
    }
}

fn content(state: &Keyspace) -> Option<u64> {
    let mut hash = 0;
    let mut take = |bytes: &[u8]| {
        hash = fold(hash, bytes);
        ControlFlow::Continue(())
    };
    export(&*state.view(), &mut take).ok()?;
    Some(hash)
}

impl GroupObserver for Seat {
    fn voted(&self, node: NodeId, term: Term, candidate: NodeId) {
        let checks = &mut *self.watch.checks.borrow_mut();
        let violation = checks.elections.voted(node, term, candidate);
        checks.tell(violation);
    }

    fn elected(&self, node: NodeId, term: Term, term_at: &dyn Fn(Index) -> Option<Term>) {
        let checks = &mut *self.watch.checks.borrow_mut();
        let violation = checks.elections.elected(node, term);
        checks.tell(violation);
        let violation = checks.committed.elected(node, term, term_at);
        checks.tell(violation);
    }

    fn appended(&self, _: NodeId, entry: Appended) {
        let checks = &mut *self.watch.checks.borrow_mut();
        let violation = checks.logs.appended(entry);
        checks.tell(violation);
    }

    fn at(&self, _: NodeId, moment: Moment) {
        self.watch.moments.borrow_mut().push((self.host, moment));
    }
}

impl Observer for Seat {
    fn stood(&self, node: NodeId, state: &Keyspace) {
        let checks = &mut *self.watch.checks.borrow_mut();
        let held = State { digest: state.digest(), content: content(state) };
        let violation = checks.machines.stood(node, Index(state.applied()), held);
        checks.tell(violation);
    }

    fn leased(&self, _: NodeId) {
        self.watch.leased.set(self.watch.leased.get() + 1);
    }

    fn turned(&self, node: NodeId, spent: Spent) {
        self.watch.most_excess.update(|most| most.max(spent.excess));
        if let Some(violation) = crate::check::turns::check(node, spent) {
            self.watch.checks.borrow_mut().tell(Some(violation));
        }
    }

    fn applied(&self, node: NodeId, entry: Applied, state: &Keyspace) {
        let checks = &mut *self.watch.checks.borrow_mut();
        let Applied { index, term, known_in } = entry;
        let looks = match self.watch.hashing.get() {
            Hashing::Never => false,
            Hashing::Sometimes => index.0.is_multiple_of(CONTENT_EVERY),
            Hashing::Always => true,
        };
        let content = if looks { content(state) } else { None };
        let held = State { digest: state.digest(), content };
        let violation = checks.machines.applied(node, index, term, held);
        checks.tell(violation);
        checks.committed.applied(index, term, known_in);
    }
}
