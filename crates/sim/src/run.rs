//! Runs the simulation for one seed. A run starts without faults, continues with a period of faults
//! (the *storm*), and ends with a fault-free period (*peace*) in which the cluster must serve
//! clients again.

mod growing;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_env::Env;
use quorate_env::tasks::Task;

use crate::check::judgement::CheckResult;
use crate::check::live::RecoveryTimes;
use crate::check::tokens::{self, LossCauses};
use crate::check::versioned::{self, DriftBound};
use crate::check::violation::Violation;
use crate::check::{judge, lifetime, live, panics, quiet, removed, votes, whole};
use crate::client::operator::{
    LayoutChange, OperatorQueue, Request, RequestResult, RoleChange, operator,
};
use crate::client::probe::{ProbeTargets, Progress, probe};
use crate::client::swarm::CommandFamily;
use crate::client::versioned::SharedState;
use crate::client::workload::{TAGS_IN_GROWTH, session};
use crate::client::{ClientContext, ReadLevel, shards, swarm, web};
use crate::cluster::Cluster;
use crate::fault::kind::FaultCounts;
use crate::fault::{
    EffectTracker, FaultAction, FaultKind, Plan, Step, TriggerPoint, TriggeredFault,
};
use crate::growth::{GrowthMode, GrowthProgress};
use crate::history::History;
use crate::observe::{HashFrequency, RunObserver};
use crate::setup::{Durability, ExpiryCheck, LeaseCheck, RunSettings};
use crate::shards::tags_of;
use crate::world::{ExitReason, HostId, KillMode, LogCollector, Random, SimTime, TraceMode, World};

/// The time that sessions get after the faults to finish their requests.
const LAST_REPLIES: Duration = Duration::from_secs(4);
/// How long a removed node may keep running, which includes the time to learn of its removal.
const LINGER: Duration = Duration::from_secs(3);
/// A client that is suspended for longer than this must not retry idempotent writes, because a
/// retry after a quarter of an hour counts as a new write.
const NAMES_LAST: Duration = Duration::from_secs(800);
/// One in this many seeds compares all data of the members at every index. Doing so in all seeds
/// would take too long.
const CONTENT_SEEDS: u64 = 20;
/// Every third session uses HTTP.
const WEB_EVERY: u32 = 3;
/// How often the probe and the operator are checked.
const LOOK: Duration = Duration::from_millis(100);

/// Creates the main task of a client that reports its own violations.
type ClientMain = fn(ClientContext, Rc<RunObserver>, Env) -> Task;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A digest of everything that happened.
    pub digest: u64,
    /// The number of simulator events and task polls.
    pub steps: u64,
    /// The number of lines in the trace.
    pub lines: u64,
    /// The trace, if it was recorded.
    pub text: String,
    /// The result of the checks.
    pub judgement: CheckResult,
    /// How long the cluster took to recover after the faults.
    pub healing: RecoveryTimes,
    /// How often each kind of fault had an effect.
    pub fault_counts: FaultCounts,
    /// What the clients have sent and received.
    pub history: History,
    /// Rare branches of the code, and how often they were reached.
    pub branches: BTreeMap<String, u64>,
    /// How long the run took, in simulated time.
    pub took: Duration,
}

impl Report {
    /// Returns true if no property was violated.
    pub fn is_good(&self) -> bool {
        self.judgement.violations.is_empty()
    }
}

/// The faults in the run of `seed`.
pub fn plan(seed: u64, setup: &RunSettings) -> Plan {
    Plan::draw(&mut Random::new(seed, "plan"), &setup.profile, &setup.host_set())
}

/// Runs `seed`.
pub fn run(seed: u64, setup: &RunSettings, recording: TraceMode) -> Report {
    run_plan(seed, setup, &plan(seed, setup), recording)
}

/// Runs `seed` with another plan, such as a part of its own, to make a failing run smaller.
pub fn run_plan(seed: u64, setup: &RunSettings, plan: &Plan, recording: TraceMode) -> Report {
    let mut world = World::new(seed, recording);
    let logs = world.capture_logs();
    let mut run = Simulation::new(&mut world, setup, plan);
    run.play(setup);
    run.violations.extend(quiet::check(run.world.is_exhausted()));
    run.violations.extend(run.cluster.watch().violations());
    run.violations.extend(run.cluster.watch().adoption());
    let watch = run.cluster.watch();
    let leased = watch.leased();
    run.effects.gather(run.world, &run.cluster.hosts());
    if let Some(clients) = run.cluster.watch().versioned.get() {
        let drifts = !setup.lease && run.effects.fault_counts.count(FaultKind::ClockDrift) > 0;
        let clocks = if drifts { DriftBound::Unbounded } else { DriftBound::Bounded };
        run.violations.extend(versioned::check(&clients.record.borrow(), clocks));
    }
    let incidents = run.incidents(setup, plan);
    run.violations.extend(tokens::check(&run.clients.ledger.borrow(), &incidents));
    let (violations, fault_counts, clients) =
        (run.violations, run.effects.fault_counts, run.clients);
    let (mut healing, peace) = (run.healing, run.peace);
    drop(logs);
    // Order matters: drop the world before taking the history, because its sessions share the
    // history.
    let took = world.now() - SimTime::ZERO;
    let steps = world.steps();
    let mut branches = world.take_branches();
    branches.extend(watch.role_changes());
    if leased > 0 {
        branches.insert("reads were served by a lease".to_owned(), leased);
    }
    let (digest, lines, text) = (world.digest(), world.trace_lines(), world.trace_text());
    drop(world);
    let mut history = clients.history.take();
    healing.resumed = live::resumed(&history, peace);
    if setup.leases == LeaseCheck::Distrusted {
        history.distrust_leases();
    }
    if setup.nodes == 1 && fault_counts.count(FaultKind::ClockJump) > 0 {
        // A single node that restarts can measure its downtime only with its wall clock. After a
        // clock jump, it may already have forgotten the idempotency keys.
        history.repeats.clear();
    }
    let mut judgement = judge(&history);
    judgement.violations.extend(violations);
    judgement.violations.extend(whole::check(&fault_counts, &branches));
    if setup.lifetimes == ExpiryCheck::Kept {
        judgement.violations.extend(lifetime::check(&fault_counts, &history));
    }
    Report {
        seed,
        digest,
        steps,
        lines,
        text,
        judgement,
        healing,
        fault_counts,
        history,
        branches,
        took,
    }
}

struct Simulation<'a> {
    world: &'a mut World,
    cluster: Cluster,
    clients: ClientContext,
    client_hosts: Vec<HostId>,
    operator_queue: OperatorQueue,
    probe_targets: ProbeTargets,
    healing: RecoveryTimes,
    /// When all faults have ended.
    peace: SimTime,
    ends: SimTime,
    /// The steps that are still to be done, in order.
    agenda: BTreeMap<(SimTime, usize), Step>,
    numbers: usize,
    effects: EffectTracker,
    violations: Vec<Violation>,
    restarts: Random,
    /// The armed faults, each with its index in the plan and its kind.
    waiting: Vec<(TriggeredFault, (usize, FaultKind))>,
    /// Detects the protocol steps that only log messages reveal.
    listener: LogCollector,
    /// When each host last installed a snapshot.
    installs: BTreeMap<HostId, SimTime>,
    /// When a leader was last elected.
    election: SimTime,
    /// When the checks last inspected the members.
    looked: SimTime,
    way: Option<GrowthProgress>,
    has_ordered_quota: bool,
}

impl<'a> Simulation<'a> {
    fn new(world: &'a mut World, setup: &RunSettings, plan: &Plan) -> Self {
        let boot = Rc::clone(&setup.boot);
        let mut cluster = Cluster::new(world, setup.nodes, setup.spares, boot, setup.sizes)
            .with_engines(setup.engines)
            .with_tuning(setup.tuning.clone())
            .with_shards(setup.shards);
        if setup.families.heavy_count() > 0 || setup.tuning.memory.is_some() {
            cluster.watch().set_hashing(HashFrequency::Rarely);
        } else if world.random("content").one_in(CONTENT_SEEDS) {
            cluster.watch().set_hashing(HashFrequency::Always);
        }
        let mut tags = setup.shards;
        if setup.growth != GrowthMode::None {
            cluster.allow_growth();
            tags = TAGS_IN_GROWTH;
        }
        let mut clients = ClientContext::new(world.clock(), cluster.addresses()).with_shards(tags);
        // A node that restarts after all clocks have jumped takes the jump for downtime, and
        // forgets the idempotency keys as after a long pause.
        let all_jump = plan.faults.iter().any(|fault| fault.kind == FaultKind::ClockJumpAll);
        clients.names = plan.rests() < NAMES_LAST && !all_jump;
        clients.families = setup.families.clone();
        world.set_slow_lanes(setup.tuning.slow_lanes.clone());
        clients.padding = "x".repeat(setup.padding).into();
        if setup.versioned {
            let versioned = || SharedState::new(world.clock(), Rc::clone(&clients.stopping));
            cluster.watch().versioned.get_or_init(versioned);
        }
        let client_hosts =
            (1..=setup.sessions).map(|number| world.add_host(&format!("c{number}"))).collect();
        let steps = plan.steps();
        let numbers = steps.len();
        let numbered = steps.into_iter().enumerate();
        let agenda = numbered.map(|(number, (at, step))| ((at, number), step)).collect();
        Self {
            restarts: world.random("restarts"),
            listener: world.listen_for(TriggerPoint::LOGGED.map(|(_, words)| words).into()),
            looked: SimTime::ZERO,
            way: GrowthProgress::of(setup.growth),
            has_ordered_quota: false,
            numbers,
            world,
            cluster,
            clients,
            client_hosts,
            operator_queue: OperatorQueue::default(),
            probe_targets: ProbeTargets::default(),
            healing: RecoveryTimes::default(),
            peace: plan.ends,
            ends: plan.ends,
            agenda,
            effects: EffectTracker::default(),
            violations: Vec::new(),
            waiting: Vec::new(),
            installs: BTreeMap::new(),
            election: SimTime::ZERO,
        }
    }

    fn play(&mut self, setup: &RunSettings) {
        if setup.disks == Durability::Lying {
            for host in self.cluster.hosts() {
                self.world.disk(host).lie_about_syncs();
            }
        }
        if setup.tuning.copies_on_write {
            self.cluster.hosts().into_iter().for_each(|host| self.world.disk(host).copy_on_write());
        }
        if setup.policy && setup.nodes >= 3 {
            self.cluster.give_zones();
            self.operator_queue.order(Request::Policy(setup.nodes));
        }
        if setup.families.contains(CommandFamily::Quotas) && setup.growth == GrowthMode::Drawn {
            self.operator_queue.order(Request::Reshape(LayoutChange::Namespace));
        }
        if setup.together {
            self.cluster.bootstrap_together();
        }
        self.cluster.start_all(self.world);
        for (host, number) in self.client_hosts.iter().zip(1..=setup.sessions) {
            let clients = self.clients.clone();
            let read_level = match number {
                // The first session always uses the default.
                _ if number % 3 != 1 && setup.lease => ReadLevel::Lease,
                _ if number % 4 == 3 && setup.stale => ReadLevel::Nobody,
                _ => ReadLevel::Quorum,
            };
            let speaks_http = setup.web && number % WEB_EVERY == 0;
            self.world.start(*host, move |env| {
                if !clients.families.is_empty() {
                    env.tasks.spawn(swarm::session(clients.clone(), env.clone()));
                }
                match speaks_http {
                    true => web::session(clients, number, read_level, env),
                    false => session(clients, number, read_level, env),
                }
            });
        }
        let host = self.world.add_host("op");
        let operator_queue = self.operator_queue.clone();
        self.list_members();
        self.world.start(host, move |env| operator(operator_queue, env));
        if setup.may_have_shards() {
            for (name, main) in
                [("admin", shards::administrator as ClientMain), ("pub", shards::publisher)]
            {
                let (clients, watch) = (self.clients.clone(), self.cluster.watch());
                let host = self.world.add_host(name);
                self.client_hosts.push(host);
                self.world.start(host, move |env| main(clients, watch, env));
            }
        }
        self.storm();
        self.violations.extend(self.way.as_ref().and_then(GrowthProgress::check));
        self.make_peace();
        self.prove_healing(setup);
    }

    /// Executes the fault plan. A node that exits repeatedly may still be restarting when the
    /// faults end.
    fn storm(&mut self) {
        while self.world.now() < self.ends {
            self.carry_out_due();
            self.hear_operator();
            self.order_quota();
            self.go_on_growing();
            let look = (self.world.now() + LOOK).min(self.ends);
            let next = self.agenda.first_key_value().map_or(look, |((at, _), _)| look.min(*at));
            self.pass(next);
        }
    }

    /// Requests the swarm's quota as soon as its namespace exists.
    fn order_quota(&mut self) {
        let layout = self.cluster.watch().layout();
        let has_namespace = layout.is_some_and(|it| !it.map.namespaces().prefixes().is_empty());
        if has_namespace && !std::mem::replace(&mut self.has_ordered_quota, true) {
            self.operator_queue.order(Request::Reshape(LayoutChange::Quota));
        }
    }

    fn carry_out_due(&mut self) {
        while let Some(entry) = self.agenda.first_entry() {
            if entry.key().0 > self.world.now() {
                break;
            }
            let step = entry.remove();
            self.world.note(None, &format!("{:?}: {:?}", step.kind, step.act));
            if let FaultAction::FailPowerAfter(host, _) = step.act {
                self.effects.arm(host, step.kind);
            }
            let (act, mut waiting) = (step.act.clone(), Vec::new());
            if act.carry_out(self.world, &mut self.cluster, &self.operator_queue, &mut waiting) {
                self.effects.acted(&step);
            }
            if let FaultAction::Rest(duration) = step.act {
                self.wait_for_those_who_rest(duration);
            }
            let of = (step.fault, step.kind);
            self.waiting.extend(waiting.into_iter().map(|triggered_fault| (triggered_fault, of)));
        }
    }

    /// Postpones the rest of the plan by `duration` while the hosts are suspended.
    fn wait_for_those_who_rest(&mut self, duration: Duration) {
        let hours = duration >= Duration::from_secs(3_600);
        self.clients.now.count(if hours { "a pause of hours" } else { "a pause of minutes" });
        let later = std::mem::take(&mut self.agenda).into_iter();
        self.agenda = later.map(|((at, number), step)| ((at + duration, number), step)).collect();
        for (triggered_fault, _) in &mut self.waiting {
            triggered_fault.until = triggered_fault.until + duration;
        }
        self.ends = self.ends + duration;
        self.pass(self.world.now() + duration);
    }

    fn hear_operator(&mut self) {
        while let Some(verdict) = self.operator_queue.verdict() {
            self.world.note(None, &format!("operator: {verdict:?}"));
            self.effects.decided(&verdict);
            match verdict {
                RequestResult::NoMember(host, leaving) => {
                    self.world.power_off(host);
                    let name = self.cluster.name(host);
                    self.cluster.removed(self.world, host, leaving);
                    self.operator_queue.order(Request::Forget(name));
                }
                RequestResult::Gone(host, leaving) => {
                    self.cluster.removed(self.world, host, leaving);
                }
                RequestResult::Succeeded(host) => {
                    self.clients.now.count("a voter's place was taken in one step");
                    self.cluster.succeeded(host);
                }
                RequestResult::Voted(RoleChange::Given) => {
                    self.clients.now.count("a vote was given");
                }
                RequestResult::Voted(RoleChange::Taken) => {
                    self.clients.now.count("a vote was taken");
                }
                RequestResult::Reshaped(LayoutChange::Balance) => {
                    self.way.iter_mut().for_each(GrowthProgress::has_balanced);
                }
                RequestResult::HandedOver | RequestResult::Reshaped(_) => {}
                RequestResult::Stays(host) => self.cluster.stays(host),
            }
        }
        self.list_members();
    }

    /// Tells the operator and the probe which nodes there are.
    fn list_members(&mut self) {
        let staying = self.cluster.staying();
        // Toy servers have no voters.
        if self.cluster.watch().has_leaders() {
            self.operator_queue
                .list_electorate(staying.iter().map(|(name, _)| name.clone()).collect());
        }
        self.probe_targets.list(staying);
        self.operator_queue.list(self.cluster.operator_addresses(), self.cluster.joining());
    }

    /// Triggers the armed faults whose protocol step was reached, and drops those that have
    /// expired.
    fn spring(&mut self) {
        let now = self.world.now();
        self.waiting.retain(|(triggered_fault, _)| triggered_fault.until > now);
        let logged = self.listener.take().into_iter();
        let logged =
            logged.filter_map(|(host, words)| Some((host, TriggerPoint::of_words(words)?)));
        for (host, moment) in self.cluster.watch().take_moments().into_iter().chain(logged) {
            let is_due =
                |(triggered_fault, _): &mut (TriggeredFault, _)| triggered_fault.is_due_at(moment);
            let due = self.waiting.iter_mut().position(is_due);
            let Some((triggered_fault, of)) = due.map(|due| self.waiting.remove(due)) else {
                continue;
            };
            self.clients.now.count(&triggered_fault.branch());
            self.world.note(Some(host), &format!("{moment:?}: {:?}", triggered_fault.strike));
            for (at, act) in triggered_fault.strike(host, now) {
                self.numbers += 1;
                let step = Step { fault: of.0, kind: of.1, act };
                self.agenda.insert((at, self.numbers), step);
            }
        }
    }

    /// Advances the simulation to `until`. Returns early if a process exits, or if a member reaches
    /// a protocol step that may trigger an armed fault.
    fn pass(&mut self, until: SimTime) {
        let (watch, waits) = (self.cluster.watch(), !self.waiting.is_empty());
        let has_come = || waits && (watch.has_moments() || self.listener.has_heard());
        let passed = self.world.run_until_or(until, has_come);
        let now = self.world.now();
        self.installs.extend(watch.take_installs().into_iter().map(|host| (host, now)));
        if watch.take_election() {
            self.election = now;
        }
        if self.world.now() >= self.looked + LOOK / 2 {
            self.looked = self.world.now();
            if self.way.is_some() {
                // Reset the step count, because its limit is sized for a few nodes and one minute.
                self.world.forget_steps();
            }
            watch.look();
        }
        self.spring();
        if passed {
            return;
        }
        while let Some((host, ending)) = self.world.take_ending() {
            self.violations.extend(panics::check(self.world.name(host), &ending));
            if ending == ExitReason::Exited {
                self.effects.exited();
            } else if ending == ExitReason::PowerFailed {
                self.effects.power_failed(host);
            }
            // Restart the process after a delay, as a supervisor or an operator would.
            let least = Duration::from_millis(50);
            let after = self.restarts.duration(least..Duration::from_secs(3));
            self.numbers += 1;
            let step =
                Step { fault: usize::MAX, kind: FaultKind::Exit, act: FaultAction::Start(host) };
            self.agenda.insert((self.world.now() + after, self.numbers), step);
        }
    }

    /// Ends all faults.
    fn make_peace(&mut self) {
        self.world.note(None, "peace");
        self.agenda.clear();
        self.waiting.clear();
        for host in self.cluster.hosts() {
            self.world.disk(host).repair();
            self.world.set_clock_right(host);
            self.world.resume(host);
        }
        self.cluster.watch().memory.repair();
        self.world.wire().heal_all();
        self.world.set_slow_lanes(Vec::new());
        self.hear_operator();
        self.cluster.start_all(self.world);
        self.peace = self.world.now();
    }

    /// Checks recovery. From [`live::AFTER_PEACE`] on, and within the time limits, every node must
    /// serve, all operator requests must complete, the expected members must be voters, and removed
    /// nodes must stop automatically.
    fn prove_healing(&mut self, setup: &RunSettings) {
        let before = live::IN_DOUBT_AND_LOST.map(|words| (words, self.world.times_said(words)));
        self.wait(LAST_REPLIES, || false);
        self.clients.stopping.set(true);
        self.wait(live::AFTER_PEACE - LAST_REPLIES, || false);
        // Requests without an answer by now stay unknown.
        for host in self.client_hosts.clone() {
            self.world.kill(host, KillMode::Process);
        }
        let (asked, disputes) = (self.world.now(), self.world.times_said(live::DISPUTED));
        // This is the final operator request.
        self.operator_queue.order(Request::CheckVotes);
        let host = self.world.add_host("probe");
        let progress = Rc::new(Cell::new(Progress::default()));
        let (mut clients, probe_targets) = (self.clients.clone(), self.probe_targets.clone());
        let (layout, seen) = (self.cluster.watch().layout(), Rc::clone(&progress));
        if let Some(layout) = layout.filter(|layout| layout.map.count() > 0) {
            clients.tags = tags_of(&layout.map).into();
        }
        self.world.start(host, move |env| probe(clients, probe_targets, env, seen));
        let (operator_queue, probe_targets) =
            (self.operator_queue.clone(), self.probe_targets.clone());
        let settled = self.wait(live::EVERYTHING, || operator_queue.is_idle());
        let orders = settled.then(|| self.world.now());
        probe_targets.settle();
        let spent = self.world.now() - asked;
        let limit = live::EVERYTHING + self.time_for_more_keys();
        self.wait(limit.saturating_sub(spent), || progress.get().done);
        self.healing = RecoveryTimes::new(asked, progress.get(), orders);
        let is_excused = before.iter().all(|(words, times)| self.world.times_said(words) > *times);
        let needs_operator = self.cluster.watch().memory.was_corrupted()
            && self.world.times_said(live::SNAPSHOT_REFUSED) > 0
            && self.world.times_said(live::DISPUTED) > disputes;
        let is_excused = is_excused || needs_operator;
        // In a sharded cluster, the group without a leader may not be the one that got the first
        // write.
        let lacks_leader = setup.may_have_shards() && !(settled && progress.get().done);
        if is_excused && (self.healing.first_write.is_none() || lacks_leader) {
            return;
        }
        let order = operator_queue.current().filter(|_| !settled);
        self.violations.extend(live::check(self.healing, progress.get(), order.as_ref()));
        self.violations.extend(votes::check(&operator_queue.due(), &operator_queue.seen()));
        self.cluster.dismiss_succeeded();
        let gone = self.cluster.gone();
        if !gone.is_empty() {
            self.wait(LINGER, || false);
        }
        let running = gone.into_iter().filter(|host| self.world.is_up(*host));
        let running: Vec<String> = running.map(|host| self.world.name(host).to_owned()).collect();
        self.violations.extend(removed::check(running));
        self.prove_rest_of_shards(setup);
    }

    /// Collects the events of the run that limit a guarantee of the swarm.
    fn incidents(&self, setup: &RunSettings, plan: &Plan) -> LossCauses {
        let happened = |kind| self.effects.fault_counts.count(kind) > 0;
        let was_full = happened(FaultKind::FullDisk) || happened(FaultKind::FullDisks);
        let times = |time_of: &dyn Fn(HostId) -> Option<SimTime>| {
            let nodes = self.cluster.addresses().into_iter().zip(self.cluster.hosts());
            nodes.filter_map(|(addr, host)| Some((addr, time_of(host)?))).collect()
        };
        LossCauses {
            affect_all: !plan.rests().is_zero(),
            deaths: times(&|host| self.world.died_at(host)),
            installs: times(&|host| self.installs.get(&host).copied()),
            log_lost_until: if was_full { self.world.now() } else { self.election },
            has_relays: setup.may_have_shards(),
            written: self.world.take_written(),
        }
    }

    /// Runs until `done` returns true or `limit` has passed, restarting nodes that exit.
    fn wait(&mut self, limit: Duration, done: impl Fn() -> bool) -> bool {
        let until = self.world.now() + limit;
        while self.world.now() < until && !done() {
            let look = (self.world.now() + LOOK).min(until);
            let next = self.agenda.first_key_value().map_or(look, |((at, _), _)| look.min(*at));
            self.pass(next);
            self.carry_out_due();
            self.hear_operator();
        }
        done()
    }
}
