//! Observation: members report what they do, and the checks look at it at once.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use quorate_api::shards::ShardId;
use quorate_api::{Api as _, Status};
use quorate_consensus::observer::{Appended, GroupObserver, Moment};
use quorate_consensus::{Index, NodeId, Term};
use quorate_keyspace::snapshot::export;
use quorate_keyspace::{Keyspace, Spent};
use quorate_node::Node;
use quorate_node::observer::{Applied, Observer};
use quorate_node::shards::Layout;

use crate::check::bootstrap::Numbers;
use crate::check::completeness::Committed;
use crate::check::election::Elections;
use crate::check::following::{self, Copied};
use crate::check::log_matching::Logs;
use crate::check::machine::{Machines, State};
use crate::check::ownership;
use crate::check::removals::Removals;
use crate::check::violation::Violation;
use crate::client::versioned::Versioned;
use crate::shards::name_of;
use crate::world::HostId;
use crate::world::rng::fold;

const CONTENT_EVERY: u64 = 16;
/// How many violations of one property are reported; the others follow from them.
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

/// The members in one process with shards.
#[derive(Default)]
pub(crate) struct Members {
    pub(crate) running: RefCell<BTreeMap<ShardId, Node>>,
    /// The numbers of those that the machine has stopped since the last look.
    pub(crate) stopped: RefCell<Vec<(ShardId, u64)>>,
}

/// Observes the members of a run.
#[derive(Default)]
pub struct Watch {
    /// Each Raft group gets its checks with its first report. Without shards there is only one.
    groups: RefCell<BTreeMap<ShardId, Checks>>,
    violations: RefCell<Vec<Violation>>,
    processes: RefCell<BTreeMap<HostId, Weak<Members>>>,
    /// The newest layout of the root at the last look.
    layout: RefCell<Option<Arc<Layout>>>,
    removals: RefCell<Removals>,
    moments: RefCell<Vec<(HostId, Moment)>>,
    leased: Cell<u64>,
    most_excess: Cell<u64>,
    hashing: Cell<Hashing>,
    /// If this is set, each node that starts runs these clients.
    pub versioned: OnceCell<Rc<Versioned>>,
}

/// The connection between one member and the checks. Checks know nodes, but faults know hosts.
#[derive(Debug)]
pub struct Seat {
    host: HostId,
    /// `None` without shards.
    group: Option<ShardId>,
    watch: Rc<Watch>,
    /// The member of a shard has started without a number, and has not got one since.
    pub(crate) lacks_number: Cell<bool>,
}

/// The checks of one Raft group.
#[derive(Debug, Default)]
struct Checks {
    elections: Elections,
    logs: Logs,
    committed: Committed,
    machines: Machines,
    numbers: Numbers,
    /// With shards: the highest index that was applied, and what shards copy of the state there.
    newest: u64,
    copied: Option<Copied>,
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
        self.groups.borrow().values().any(|checks| checks.elections.any())
    }

    /// The digest that the members of the root had at `index`, if any has been there.
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        self.groups.borrow().get(&ShardId::ROOT)?.machines.digest_at(Index(index))
    }

    /// The violations that were found.
    pub fn violations(&self) -> Vec<Violation> {
        self.violations.borrow().clone()
    }

    /// Takes a violation, unless there are enough of its property.
    pub(crate) fn tell(&self, violation: Violation) {
        let mut all = self.violations.borrow_mut();
        if all.iter().filter(|it| it.property == violation.property).count() < TOLD_MAX {
            all.push(violation);
        }
    }

    /// The place for the members of a new process on `host`. They are forgotten when it is dropped.
    pub(crate) fn members_on(&self, host: HostId) -> Rc<Members> {
        let members = Rc::default();
        self.processes.borrow_mut().insert(host, Rc::downgrade(&members));
        members
    }

    /// With shards: the members that run, with their hosts and groups.
    pub fn members(&self) -> Vec<(HostId, ShardId, Node)> {
        let mut all = Vec::new();
        for (host, members) in &*self.processes.borrow() {
            let members =
                members.upgrade().map(|it| it.running.borrow().clone()).unwrap_or_default();
            all.extend(members.into_iter().map(|(group, node)| (*host, group, node)));
        }
        all
    }

    fn statuses(&self) -> Vec<(ShardId, Status)> {
        // The learner of a split has the table of its parent, and no row in it.
        let has_own_table = |(_, it): &(ShardId, Status)| {
            it.members.is_empty() || it.members.iter().any(|row| row.node == it.node)
        };
        let all = self.members().into_iter().map(|(_, group, node)| (group, node.status()));
        all.filter(|it| it.0 == ShardId::ROOT || has_own_table(it)).collect()
    }

    /// With shards: looks at the map and at the tables of members. Must be called a few times a
    /// second, between two steps of the world.
    pub fn look(&self) {
        let roots = self.members().into_iter().filter(|(_, group, _)| *group == ShardId::ROOT);
        let layouts = roots.filter_map(|(.., node)| node.layout()).chain(self.layout.take());
        let Some(layout) = layouts.max_by_key(|layout| layout.version) else { return };
        let processes = Vec::from_iter(self.processes.borrow().values().filter_map(Weak::upgrade));
        let stopped = Vec::from_iter(processes.iter().flat_map(|it| it.stopped.take()));
        let found = self.removals.borrow_mut().see(&layout, &self.statuses(), &stopped);
        found.into_iter().for_each(|violation| self.tell(violation));
        self.layout.replace(Some(layout));
    }

    /// The newest layout of the root at the last look.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.layout.borrow().clone()
    }

    /// How the shards differ from the root now. After the faults that must end.
    pub fn differences(&self) -> Vec<Violation> {
        let Some(layout) = self.layout() else { return Vec::new() };
        let groups = self.groups.borrow();
        let copied = |group| groups.get(&group)?.copied.as_ref();
        let mut all = following::check(&layout, &self.statuses(), copied);
        all.extend(self.removals.borrow().without_reason());
        all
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

impl Seat {
    /// That of a node without shards.
    pub fn new(host: HostId, watch: &Rc<Watch>) -> Self {
        Self { host, group: None, watch: Rc::clone(watch), lacks_number: Cell::new(false) }
    }

    /// That of the member of a shard, or of the root.
    pub fn of_group(host: HostId, group: ShardId, watch: &Rc<Watch>) -> Self {
        Self { group: Some(group), ..Self::new(host, watch) }
    }

    /// Runs a check of this member's group.
    fn check(&self, check: impl FnOnce(&mut Checks) -> Option<Violation>) {
        let groups = &mut *self.watch.groups.borrow_mut();
        let found = check(groups.entry(self.group.unwrap_or_default()).or_default());
        let Some(mut violation) = found else { return };
        if let Some(group) = self.group {
            violation.evidence = format!("{}: {}", name_of(group), violation.evidence);
        }
        self.watch.tell(violation);
    }

    /// With shards, looks at a state that no member of the group has had before.
    fn check_newest(&self, state: &Keyspace, looks_at_keys: bool) {
        let Some(group) = self.group else { return };
        self.check(|checks| {
            if state.applied() <= checks.newest {
                return None;
            }
            (checks.newest, checks.copied) = (state.applied(), Some(Copied::of(state)));
            let map = &self.watch.layout().filter(|_| looks_at_keys)?.map;
            // A shard that is not in the map yet may have the state of its parent.
            let is_in = group == ShardId::ROOT || map.slots(group).is_some();
            is_in.then(|| ownership::check(map, group, state))?
        });
    }
}

impl GroupObserver for Seat {
    fn voted(&self, node: NodeId, term: Term, candidate: NodeId) {
        self.check(|checks| checks.elections.voted(node, term, candidate));
    }

    fn elected(&self, node: NodeId, term: Term, term_at: &dyn Fn(Index) -> Option<Term>) {
        self.check(|checks| checks.elections.elected(node, term));
        self.check(|checks| checks.committed.elected(node, term, term_at));
    }

    fn appended(&self, _: NodeId, entry: Appended) {
        self.check(|checks| checks.logs.appended(entry));
    }

    fn at(&self, _: NodeId, moment: Moment) {
        self.watch.moments.borrow_mut().push((self.host, moment));
    }
}

impl Observer for Seat {
    fn stood(&self, node: NodeId, state: &Keyspace) {
        let held = State { digest: state.digest(), content: content(state) };
        self.check(|checks| match self.lacks_number.take() {
            true => checks.numbers.begins(node),
            false => checks.numbers.goes_on(node),
        });
        self.check(|checks| checks.machines.stood(node, Index(state.applied()), held));
        self.check_newest(state, true);
    }

    fn forks(&self, node: NodeId, parent: ShardId, state: &Keyspace) {
        let held = State { digest: state.digest(), content: content(state) };
        let of_parent = Self::of_group(self.host, parent, &self.watch);
        of_parent.check(|checks| checks.machines.stood(node, Index(state.applied()), held));
    }

    fn leased(&self, _: NodeId) {
        self.watch.leased.set(self.watch.leased.get() + 1);
    }

    fn turned(&self, node: NodeId, spent: Spent) {
        self.watch.most_excess.update(|most| most.max(spent.excess));
        if let Some(violation) = crate::check::turns::check(node, spent) {
            self.check(|_| Some(violation));
        }
    }

    fn applied(&self, node: NodeId, entry: Applied, state: &Keyspace) {
        let Applied { index, term, known_in } = entry;
        let looks = match self.watch.hashing.get() {
            Hashing::Never => false,
            Hashing::Sometimes => index.0.is_multiple_of(CONTENT_EVERY),
            Hashing::Always => true,
        };
        let content = if looks { content(state) } else { None };
        let held = State { digest: state.digest(), content };
        self.check(|checks| {
            checks.committed.applied(index, term, known_in);
            checks.machines.applied(node, index, term, held)
        });
        self.check_newest(state, looks);
    }
}
