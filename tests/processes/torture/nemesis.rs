//! Implements the torture test's nemesis, which selects, injects and ends random faults, and
//! restarts nodes as a process supervisor would.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Plan;
use super::fault::{ALWAYS, Fault, OF_CLOCKS, OF_DISKS, OF_MEMBERS, ON_WIRES, RepairAction};
use super::operator::{Operation, OperationResult, Operator};
use super::roster::{ExpectedMembers, MemberState};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, measured, until};
use crate::process::NodeConfig;
use crate::seed::Random;
use crate::strace::{
    self, COMPACTER, FLUSHER, LOG_KEEPER, LOG_WRITER, SNAPSHOT_MAKER, SNAPSHOT_RECEIVER, Strace,
};
use crate::wall_clock::WallClock;
use crate::wire::{LinkRule, VirtualNet};

/// The number of spare nodes that can join during a storm.
pub(super) const SPARES: usize = 6;
/// The cluster may grow by this many nodes.
const GROWTH_MAX: usize = 2;
/// A cluster is not shrunk below this many voters.
const VOTERS_MIN: usize = 2;
/// The number of independent operators. No two of them work on the same node at the same time.
const OPERATORS: u64 = 2;
/// The interval between checks for scheduled actions.
const LOOK: Duration = Duration::from_millis(10);
/// Flags that cause frequent snapshots.
const FLAGS: &[&str] = &["--snapshot-log-size", "64kb"];
/// The exit message of a node whose fsync has failed.
const SYNC_FAILED: &str = "Input/output error";
/// The threads whose syncs can be delayed or failed. The log writer has double weight, and not
/// every node has all of these threads.
const SYNCING: &[&str] =
    &[LOG_WRITER, LOG_WRITER, LOG_KEEPER, SNAPSHOT_MAKER, SNAPSHOT_RECEIVER, FLUSHER, COMPACTER];
/// The time within which a node exits after an essential fsync has failed. It allows for the node
/// being paused in between.
const ENDS_WITHIN: Duration = Duration::from_secs(10);
/// The exit message of a node that has been removed.
const REMOVED: &str = "was removed from the cluster";
/// The exit code of a removed node, which tells a supervisor not to restart it.
const REMOVED_CODE: i32 = 3;
/// The exit message of a node that tries to join with a former member's name.
const NAME_USED: &str = "names are never given twice";

/// The faults that currently affect one node.
#[derive(Default)]
struct NodeFaults {
    clock: Option<WallClock>,
    wrong_clock: bool,
    paused: bool,
    /// The active sync fault, its strace process and its sequence number.
    hurt: Option<(Fault, Strace, u64)>,
    /// After a failed fsync, the time until which the node is allowed to exit.
    may_end_until: Option<Instant>,
}

pub(super) struct Nemesis<'a> {
    pub(super) cluster: Cluster,
    wire: Option<&'a mut VirtualNet>,
    patients: Vec<NodeFaults>,
    pub(super) roster: ExpectedMembers,
    operators: Vec<Operator>,
    random: Random,
    kinds: Vec<Fault>,
    agenda: BTreeMap<(Instant, u64), RepairAction>,
    orders: u64,
    /// The number of network faults so far, which identifies the current one.
    pictures: u64,
    /// The number of sync faults so far.
    hurts: u64,
    members_max: usize,
    /// How often each fault has occurred.
    pub(super) tally: BTreeMap<Fault, u64>,
    /// How often each outcome of a membership operation has occurred.
    pub(super) verdicts: BTreeMap<String, u64>,
    /// Descriptions of unexpected node behaviour.
    surprises: Vec<String>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(
        plan: &Plan,
        wire: Option<&'a mut VirtualNet>,
        library: Option<&str>,
    ) -> Self {
        let mut cluster = Cluster::empty(FLAGS);
        let (mut patients, mut roster) = (Vec::new(), ExpectedMembers::default());
        for node in 0..plan.nodes + SPARES {
            let name = format!("n{}", node + 1);
            let clock = library.map(|library| WallClock::new(cluster.dir(), &name, library));
            let change = |recipe: &mut NodeConfig| {
                recipe.variables = clock.as_ref().map_or_else(Vec::new, WallClock::variables);
                plan.choose_engine(node, recipe);
                if let Some(wire) = &wire {
                    wire.place(node, recipe);
                }
            };
            if node < plan.nodes {
                let entrance = if node == 0 { JoinMode::Bootstrap } else { JoinMode::Join };
                cluster.add_as(entrance, change);
            } else {
                cluster.plan(&[]);
                change(cluster.recipe_mut(node));
            }
            roster.add(
                &name,
                if node < plan.nodes { MemberState::Member } else { MemberState::Spare },
            );
            patients.push(NodeFaults { clock, ..NodeFaults::default() });
        }
        cluster.wait_for_voters(plan.nodes);
        let mut kinds = [ALWAYS, OF_MEMBERS].concat();
        kinds.extend(if wire.is_some() { ON_WIRES } else { &[] });
        kinds.extend(if library.is_some() { OF_CLOCKS } else { &[] });
        kinds.extend(if strace::is_permitted() { OF_DISKS } else { &[] });
        Self {
            cluster,
            wire,
            patients,
            roster,
            operators: (0..OPERATORS).map(|number| Operator::start(plan.seed ^ number)).collect(),
            random: Random::new(plan.seed),
            kinds,
            agenda: BTreeMap::new(),
            orders: 0,
            pictures: 0,
            hurts: 0,
            members_max: plan.nodes + GROWTH_MAX,
            tally: BTreeMap::new(),
            verdicts: BTreeMap::new(),
            surprises: Vec::new(),
        }
    }

    fn within_ms(&mut self, from: usize, to: usize) -> Duration {
        Duration::from_millis((from + self.random.below(to - from)) as u64)
    }

    fn later(&mut self, after: Duration, act: RepairAction) {
        self.orders += 1;
        self.agenda.insert((Instant::now() + after, self.orders), act);
    }

    fn pick(&mut self, nodes: &[usize]) -> Option<usize> {
        (!nodes.is_empty()).then(|| nodes[self.random.below(nodes.len())])
    }

    fn runs(&self, node: usize) -> bool {
        self.cluster.running().contains(&node)
    }

    /// Injects faults for the duration `storm`. Continues until `enough` returns true, but for no
    /// longer than `at_most` in total.
    pub(super) fn rage(&mut self, storm: Duration, at_most: Duration, enough: impl Fn() -> bool) {
        let began = Instant::now();
        let mut next = began;
        while began.elapsed() < storm || (began.elapsed() < at_most && !enough()) {
            self.look_around();
            if Instant::now() >= next {
                let fault = match self.kinds[self.random.below(self.kinds.len())] {
                    // In a ring of three, all nodes are neighbours, so no link would be cut.
                    Fault::Ring if self.roster.live().len() < 4 => Fault::Split,
                    fault => fault,
                };
                if self.inject(fault) {
                    *self.tally.entry(fault).or_default() += 1;
                }
                next = Instant::now() + self.within_ms(100, 900);
            }
            std::thread::sleep(LOOK);
        }
    }

    /// Runs the actions that are due, handles exited nodes, and collects the operators' results.
    fn look_around(&mut self) {
        while let Some(entry) = self.agenda.first_entry() {
            if entry.key().0 > Instant::now() {
                break;
            }
            let act = entry.remove();
            self.carry_out(act);
        }
        self.look_after_the_dead();
        self.hear_operators();
    }

    fn carry_out(&mut self, act: RepairAction) {
        match act {
            RepairAction::Start(node) => {
                if !self.runs(node) && self.roster.live().contains(&node) {
                    self.cluster.restart(node);
                }
            }
            RepairAction::Resume(node) => {
                if self.patients[node].paused && self.runs(node) {
                    self.cluster.resume(node);
                }
                self.patients[node].paused = false;
            }
            RepairAction::Heal(picture) => {
                if let Some(wire) = self.wire.as_mut().filter(|_| picture == self.pictures) {
                    wire.set_all(LinkRule::default());
                }
            }
            RepairAction::SetClock(node, ahead) => {
                if let Some(clock) = &self.patients[node].clock {
                    clock.set_ahead(ahead);
                    self.patients[node].wrong_clock = ahead != 0;
                }
            }
            RepairAction::LetSync(node, number) => {
                if self.patients[node].hurt.as_ref().is_some_and(|hurt| hurt.2 == number) {
                    self.let_sync(node);
                }
            }
        }
    }

    /// Ends a node's sync fault. The fault is counted only if it affected at least one call.
    fn let_sync(&mut self, node: usize) {
        let patient = &mut self.patients[node];
        let Some((fault, strace, _)) = patient.hurt.take() else { return };
        if strace.injected() == 0 {
            return;
        }
        if fault == Fault::FailSync {
            patient.may_end_until = Some(Instant::now() + ENDS_WITHIN);
        }
        *self.tally.entry(fault).or_default() += 1;
    }

    /// Handles nodes that have exited on their own. Records unexpected exits, and like a supervisor
    /// restarts every node that was not removed.
    pub(super) fn look_after_the_dead(&mut self) {
        for node in 0..self.patients.len() {
            let Some(status) = self.cluster.ended(node) else { continue };
            let text = self.cluster.log_text(node);
            let why = text.lines().last().unwrap_or_default();
            self.let_sync(node);
            let until = self.patients[node].may_end_until.take();
            let may_end = until.is_some_and(|until| Instant::now() < until);
            if status.code() == Some(REMOVED_CODE) && why.contains(REMOVED) {
                self.surprises.extend(self.roster.was_told(node));
                continue;
            }
            if !(status.code() == Some(1) && may_end && why.contains(SYNC_FAILED)) {
                self.surprises.push(format!("n{} ended by itself: {status}: {why}", node + 1));
            }
            let after = self.within_ms(50, 1_500);
            self.later(after, RepairAction::Start(node));
        }
    }

    fn hear_operators(&mut self) {
        let heard: Vec<_> = self.operators.iter_mut().filter_map(Operator::verdict).collect();
        for (order, verdict) in heard {
            self.roster.learn(order, verdict);
            let word = format!("{order:?}");
            let word = word.split(['(', ' ']).next().unwrap_or_default();
            *self.verdicts.entry(format!("{word} {verdict:?}")).or_default() += 1;
            // Once its removal is acknowledged, a node must be dispensable, even if it has not
            // learned of the removal.
            if let (Operation::Remove(node), OperationResult::Done) = (order, verdict)
                && self.random.below(2) == 0
            {
                self.kill(node);
            }
        }
        self.brief_operators();
    }

    fn brief_operators(&self) {
        let nodes = 0..self.patients.len();
        let names = nodes.map(|node| {
            let recipe = self.cluster.recipe(node);
            (recipe.name.clone(), recipe.addr.clone())
        });
        let (names, through) = (names.collect::<Vec<_>>(), self.addrs(&self.roster.staff()));
        self.operators.iter().for_each(|operator| operator.brief(names.clone(), through.clone()));
    }

    fn addrs(&self, nodes: &[usize]) -> Vec<String> {
        nodes.iter().map(|&node| self.cluster.addr(node).to_owned()).collect()
    }

    /// Injects a fault. Returns false if there is no suitable target, or if the fault is counted
    /// later.
    fn inject(&mut self, fault: Fault) -> bool {
        if OF_MEMBERS.contains(&fault) {
            return self.order(fault);
        }
        let live = self.roster.live();
        let Some(node) = self.pick(&live) else { return false };
        match fault {
            Fault::Kill => return self.kill(node),
            Fault::KillAll => {
                let running = self.cluster.running();
                let killed = running.into_iter().filter(|&node| self.kill(node)).count();
                return killed > 0;
            }
            Fault::Pause => {
                if !self.runs(node) || self.patients[node].paused {
                    return false;
                }
                self.cluster.pause(node);
                self.patients[node].paused = true;
                let after = self.within_ms(100, 4_000);
                self.later(after, RepairAction::Resume(node));
            }
            Fault::ClockJump | Fault::ClockDrift => return self.move_clock(node, fault),
            Fault::SlowSync | Fault::FailSync => {
                self.hurt_syncs(node, fault);
                return false;
            }
            _ => self.cut(node, fault),
        }
        true
    }

    fn kill(&mut self, node: usize) -> bool {
        if !self.runs(node) {
            return false;
        }
        self.cluster.kill(&[node]);
        self.let_sync(node);
        let patient = &mut self.patients[node];
        (patient.paused, patient.may_end_until) = (false, None);
        let after = self.within_ms(0, 2_000);
        self.later(after, RepairAction::Start(node));
        true
    }

    /// Assigns a membership operation to an idle operator, if there is one.
    fn order(&mut self, fault: Fault) -> bool {
        let idle = self.operators.iter().position(|operator| operator.current().is_none());
        let Some(idle) = idle else { return false };
        let (members, voters) = (self.roster.at_rest(), self.roster.voters());
        let wrong = self.wrong_clocks();
        // Invariant: a majority of the voters have correct clocks, even after one voter leaves.
        let dispensable = voters.len() > VOTERS_MIN && 2 * wrong < voters.len() - 1;
        let order = match fault {
            Fault::AddNode if self.roster.crowd() < self.members_max => {
                let entrance =
                    if self.random.below(2) == 0 { JoinMode::Join } else { JoinMode::Wait };
                self.enlist(entrance).map(|node| match entrance {
                    JoinMode::Join => Operation::Await(node),
                    JoinMode::Bootstrap | JoinMode::Wait => Operation::Add(node),
                })
            }
            Fault::RemoveNode if dispensable => self.pick(&members).map(Operation::Remove),
            Fault::ReplaceNode if voters.len() >= VOTERS_MIN => {
                self.pick(&voters).and_then(|old| {
                    Some(Operation::Replace { old, new: self.enlist(JoinMode::Wait)? })
                })
            }
            Fault::DemoteNode if dispensable => self.pick(&voters).map(Operation::Demote),
            Fault::PromoteNode => self.pick(&self.roster.learners()).map(Operation::Promote),
            Fault::Transfer if self.random.below(2) == 0 => Some(Operation::Transfer(None)),
            Fault::Transfer => self.pick(&members).map(|member| Operation::Transfer(Some(member))),
            _ => None,
        };
        if let Some(order) = order {
            self.roster.ordered(order);
            // Order matters: update the addresses first, because a new node's address may differ
            // from the planned one.
            self.brief_operators();
            self.operators[idle].order(order);
        }
        order.is_some()
    }

    /// Starts a spare node. In half of the cases, the node reuses the address of a removed node.
    fn enlist(&mut self, entrance: JoinMode) -> Option<usize> {
        let node = self.roster.spare()?;
        let vacancy = self.roster.vacancy().filter(|&old| !self.runs(old));
        if let Some(old) = vacancy.filter(|_| self.random.below(2) == 0) {
            let NodeConfig { addr, wrapper, .. } = self.cluster.recipe(old).clone();
            let recipe = self.cluster.recipe_mut(node);
            (recipe.addr, recipe.wrapper) = (addr, wrapper);
            self.roster.evict(old, node);
        }
        if entrance == JoinMode::Join {
            let seeds = self.addrs(&self.roster.members()).join(",");
            self.cluster.recipe_mut(node).flags.extend(["--join".to_owned(), seeds]);
        }
        self.roster.enlist(node);
        self.cluster.restart(node);
        Some(node)
    }

    fn wrong_clocks(&self) -> usize {
        self.patients.iter().filter(|patient| patient.wrong_clock).count()
    }

    /// Invariant: a majority of the voters have correct clocks, or the cluster could not determine
    /// the time.
    fn move_clock(&mut self, node: usize, fault: Fault) -> bool {
        let wrong = self.wrong_clocks();
        if self.patients[node].wrong_clock || 2 * (wrong + 1) >= self.roster.voters().len() {
            return false;
        }
        let sign = if self.random.below(2) == 0 { 1 } else { -1 };
        let lasts = self.within_ms(500, 5_000);
        if fault == Fault::ClockJump {
            // Jump by seconds or by hours.
            let most_s = if self.random.below(2) == 0 { 20 } else { 24 * 3600 };
            let ahead = i64::try_from(self.random.below(most_s * 1000)).unwrap() + 1;
            self.carry_out(RepairAction::SetClock(node, sign * ahead));
        } else {
            // Run the clock at double speed or stop it, in steps of 20 ms.
            let steps = i64::try_from(lasts.as_millis() / 20).unwrap();
            for step in 1..=steps {
                let after = Duration::from_millis(u64::try_from(step * 20).unwrap());
                self.later(after, RepairAction::SetClock(node, sign * step * 20));
            }
            self.patients[node].wrong_clock = true;
        }
        self.later(lasts + LOOK, RepairAction::SetClock(node, 0));
        true
    }

    /// Delays or fails a node's syncs. The fault is counted when it ends, if it affected any sync.
    fn hurt_syncs(&mut self, node: usize, fault: Fault) {
        let patient = &self.patients[node];
        if !self.runs(node) || patient.paused || patient.hurt.is_some() {
            return;
        }
        let process = self.cluster.process(node).id();
        let thread = SYNCING[self.random.below(SYNCING.len())];
        let strace = if fault == Fault::FailSync {
            let nth = 1 + self.random.below(20);
            Strace::fail_syncs(process, thread, nth)
        } else {
            let by = self.within_ms(5, 400);
            Strace::slow_syncs(process, thread, by)
        };
        let Some(strace) = strace else { return };
        self.hurts += 1;
        self.patients[node].hurt = Some((fault, strace, self.hurts));
        let after = self.within_ms(500, 3_000);
        self.later(after, RepairAction::LetSync(node, self.hurts));
    }

    fn cut(&mut self, node: usize, fault: Fault) {
        let hosts: Vec<_> =
            self.roster.live().into_iter().map(|node| self.roster.host(node)).collect();
        let count = hosts.len();
        let half = 1 + self.random.below(count.max(2) - 1);
        let bad = LinkRule {
            delay_ms: u32::try_from(self.random.below(40)).unwrap(),
            jitter_ms: 1 + u32::try_from(self.random.below(60)).unwrap(),
            loss_percent: u32::try_from(self.random.below(25)).unwrap(),
        };
        let lasts = self.within_ms(300, 4_000);
        let victim = self.roster.host(node);
        let Some(wire) = &mut self.wire else { return };
        // A new network fault replaces the previous one.
        wire.set_all(if fault == Fault::BadWires { bad } else { LinkRule::default() });
        let clients = wire.clients();
        if fault == Fault::LoseReplies {
            wire.set(victim, clients, LinkRule::CUT);
        }
        for (at, &from) in hosts.iter().enumerate() {
            for (to_at, &to) in hosts.iter().enumerate().filter(|(to_at, _)| *to_at != at) {
                let cut = match fault {
                    Fault::Isolate => from == victim || to == victim,
                    Fault::Deafen => to == victim,
                    Fault::Mute => from == victim,
                    Fault::Split => (at < half) != (to_at < half),
                    Fault::Ring => (at + 1) % count != to_at && (to_at + 1) % count != at,
                    _ => false,
                };
                if cut {
                    wire.set(from, to, LinkRule::CUT);
                }
            }
        }
        self.pictures += 1;
        self.later(lasts, RepairAction::Heal(self.pictures));
    }

    /// Ends all faults. Waits until the operators have finished, all members are ready, and removed
    /// nodes have stopped. A node may still exit because of an earlier failed fsync.
    pub(super) fn make_peace(&mut self) {
        self.agenda.clear();
        self.carry_out(RepairAction::Heal(self.pictures));
        for node in 0..self.patients.len() {
            self.carry_out(RepairAction::SetClock(node, 0));
            self.carry_out(RepairAction::Resume(node));
            self.let_sync(node);
        }
        let peace = Instant::now();
        for node in self.roster.live() {
            self.carry_out(RepairAction::Start(node));
        }
        until("the last orders are carried out", 4 * LONG, || {
            self.look_around();
            match self.operators.iter().find(|operator| operator.current().is_some()) {
                Some(busy) => Err(format!("{:?}; {}", busy.current(), busy.last())),
                None => Ok(()),
            }
        });
        until("all members are ready and agree on who they are", 2 * LONG, || {
            self.look_around();
            let members = self.roster.members().into_iter();
            let mut voters =
                members.map(|node| self.is_well(node)).collect::<Result<Vec<_>, _>>()?;
            voters.dedup();
            if voters.len() == 1 { Ok(()) } else { Err(format!("voters: {voters:?}")) }
        });
        measured("after the storm all nodes were ready in", &peace.elapsed());
        until("who was removed has stopped", LONG, || {
            self.look_around();
            match self.roster.outsiders().into_iter().find(|&node| self.runs(node)) {
                Some(node) => Err(format!("n{} goes on", node + 1)),
                None => Ok(()),
            }
        });
    }

    /// Checks that a member is ready and that its membership matches the acknowledged operations.
    /// Returns the voters that the member reports.
    fn is_well(&self, node: usize) -> Result<Vec<String>, String> {
        let name = format!("n{}", node + 1);
        if !self.runs(node) {
            return Err(format!("{name} is down"));
        }
        let answer = crate::http::get(self.cluster.addr(node), "/readyz?verbose");
        match answer.map_err(|error| format!("{name}: {error}"))? {
            ready if ready.status == 200 => {}
            not => return Err(format!("{name}: {}", not.text())),
        }
        let status = self.cluster.status(node)?;
        self.roster.check(&status).map_err(|why| format!("{name}: {why}"))?;
        Ok(status.voters())
    }

    pub(super) fn member_addrs(&self) -> Vec<String> {
        self.addrs(&self.roster.members())
    }

    /// Asserts that a former member cannot rejoin, either with its old data or with an empty
    /// directory under its old name.
    pub(super) fn prove_that_who_is_gone_stays_away(&mut self) {
        let seeds = self.member_addrs().join(",");
        for node in self.roster.former() {
            let recipe = self.cluster.recipe_mut(node);
            recipe.flags.retain(|flag| flag != "--bootstrap");
            if let Some(at) = recipe.flags.iter().position(|flag| flag == "--join") {
                recipe.flags.drain(at..at + 2);
            }
            recipe.flags.extend(["--join".to_owned(), seeds.clone()]);
            self.cluster.restart(node);
            self.assert_ends_saying(node, REMOVED);
            let recipe = self.cluster.recipe_mut(node);
            recipe.data_dir = recipe.data_dir.with_extension("again");
            self.cluster.restart(node);
            self.assert_ends_saying(node, NAME_USED);
        }
    }

    fn assert_ends_saying(&mut self, node: usize, why: &str) {
        let status = self.cluster.wait_for_end(node, LONG);
        let text = self.cluster.log_text(node);
        let last = text.lines().last().unwrap_or_default();
        let code = if why == REMOVED { REMOVED_CODE } else { 1 };
        assert!(status.code() == Some(code) && last.contains(why), "{status}: {last}");
    }

    /// Returns descriptions of all unexpected node behaviour and responses.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut wrong = self.surprises.clone();
        wrong.extend(self.operators.iter().flat_map(Operator::surprises));
        wrong.extend(self.roster.violations());
        for node in 0..self.patients.len() {
            if self.cluster.log_text(node).contains("panicked at") {
                wrong.push(format!("n{} panicked", node + 1));
            }
        }
        wrong
    }
}
