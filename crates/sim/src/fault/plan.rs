//! Generates the fault plan, which lists the faults of a run and their times. The plan is derived
//! from the seed before the run starts.

mod growth;

use std::time::Duration;

use quorate_api::shards::ShardId;

use super::act::{AdminOp, FaultAction};
use super::ambush::{TriggerAction, TriggeredFault};
use super::kind::FaultKind;
use super::moment::TriggerPoint;
use super::partition::{self, Link};
use super::profile::Profile;
use super::scene::HostSet;
use crate::growth::GrowthMode;
use crate::world::{HostId, KillMode, Pause, Random, SimTime};

/// The faults of a run and their times.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The faults, in order of time.
    pub faults: Vec<Fault>,
    /// When the last fault ends.
    pub ends: SimTime,
}

/// One fault, with all its steps from start to end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of fault.
    pub kind: FaultKind,
    /// The fault's steps, sorted by time.
    pub acts: Vec<(SimTime, FaultAction)>,
}

impl Plan {
    /// Generates a random plan from the seed's generator.
    pub fn draw(random: &mut Random, profile: &Profile, host_set: &HostSet) -> Self {
        let begins = SimTime::ZERO + profile.calm;
        let ends = begins + random.duration(profile.storm.clone());
        let kinds = profile.draw_kinds(random);
        // Each seed has its own pace: some have few faults, some many in quick succession.
        let haste = u32::try_from(random.within(1..6)).unwrap_or(1);
        let haste = if matches!(host_set.growth, GrowthMode::To(_)) { 1 } else { haste };
        let spares = host_set.spares.iter().rev().copied().collect();
        let removable = host_set.nodes.len().saturating_sub(1) / 2;
        let (demoted, acts, shards) = (Vec::new(), Vec::new(), host_set.shards);
        let mut drawing =
            PlanBuilder { random, host_set, profile, spares, removable, demoted, shards, acts };
        let mut faults = Vec::new();
        let mut at = begins;
        while at < ends {
            // A growing cluster always starts with a split, even if the seed has excluded that
            // kind.
            let first =
                (host_set.growth == GrowthMode::Drawn && at == begins).then_some(FaultKind::Grow);
            if let Some(kind) = first.or_else(|| drawing.random.pick(&kinds).copied()) {
                drawing.draw(at, kind);
                let mut acts = std::mem::take(&mut drawing.acts);
                acts.retain(|(at, _)| *at < ends);
                // The sort is stable: acts at the same time keep their order.
                acts.sort_by_key(|(at, _)| *at);
                if !acts.is_empty() {
                    faults.push(Fault { kind, acts });
                }
            }
            at = at + drawing.random.duration(profile.every.clone()) / haste;
        }
        Self { faults, ends }
    }

    /// Returns the total time for which all hosts are suspended.
    pub fn rests(&self) -> Duration {
        let acts = self.faults.iter().flat_map(|fault| &fault.acts);
        let rests = acts
            .map(|(_, act)| if let FaultAction::Rest(rest) = act { *rest } else { Duration::ZERO });
        rests.sum()
    }

    /// Returns the steps of all faults, sorted by time.
    pub fn steps(&self) -> Vec<(SimTime, Step)> {
        let mut steps = Vec::new();
        for (number, fault) in self.faults.iter().enumerate() {
            let step =
                |act: &FaultAction| Step { fault: number, kind: fault.kind, act: act.clone() };
            steps.extend(fault.acts.iter().map(|(at, act)| (*at, step(act))));
        }
        steps.sort_by_key(|(at, _)| *at);
        steps
    }
}

/// One step of a fault, with the fault that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The index of the fault in the plan.
    pub fault: usize,
    /// The kind of fault.
    pub kind: FaultKind,
    /// The action to apply.
    pub act: FaultAction,
}

impl Step {
    /// Returns false for a step that only prepares the fault, which is counted when it occurs.
    pub(super) fn is_the_point(&self) -> bool {
        match self.kind {
            FaultKind::LoseSector => matches!(self.act, FaultAction::LoseSector(_)),
            FaultKind::LoseShard => matches!(self.act, FaultAction::LoseShard(..)),
            FaultKind::Balance | FaultKind::AtMove => !matches!(self.act, FaultAction::Enlist(_)),
            FaultKind::FailRead | FaultKind::PowerAtRecovery | FaultKind::PowerAtOperation => false,
            _ => true,
        }
    }
}

struct PlanBuilder<'a> {
    random: &'a mut Random,
    host_set: &'a HostSet,
    profile: &'a Profile,
    /// Spare hosts that are not used yet.
    spares: Vec<HostId>,
    /// How many nodes may still be removed.
    removable: usize,
    /// The hosts of the nodes that the plan has demoted.
    demoted: Vec<HostId>,
    /// The number of shards once all splits planned so far have completed.
    shards: u16,
    acts: Vec<(SimTime, FaultAction)>,
}

impl PlanBuilder<'_> {
    fn add(&mut self, at: SimTime, act: FaultAction) {
        self.acts.push((at, act));
    }

    /// Chooses the host of a fault. Spare hosts are affected too, but less often.
    fn victim(&mut self) -> Option<HostId> {
        let all = self.host_set.all_nodes();
        let is_any =
            self.random.one_in(if self.host_set.growth == GrowthMode::None { 4 } else { 2 });
        let hosts = if is_any || matches!(self.host_set.growth, GrowthMode::To(_)) {
            &all
        } else {
            &self.host_set.nodes
        };
        self.random.pick(hosts).copied()
    }

    fn draw(&mut self, at: SimTime, kind: FaultKind) {
        let Some(host) = self.victim() else { return };
        let lasting = self.random.duration(self.profile.lasting.clone());
        let over = at + lasting;
        match kind {
            FaultKind::Kill => self.crash(at, over, host, KillMode::Process),
            FaultKind::Terminate => self.add(at, FaultAction::Terminate(host)),
            FaultKind::PowerOff => self.crash(at, over, host, KillMode::Power),
            FaultKind::KillAll => self.crash_all(at, KillMode::Process),
            FaultKind::PowerOffAll => self.crash_all(at, KillMode::Power),
            FaultKind::PowerAtOperation => {
                let ahead = self.random.within(1..200);
                self.add(at, FaultAction::FailPowerAfter(host, ahead));
            }
            FaultKind::PowerAtRecovery => self.fail_recovery(at, over, host),
            FaultKind::Isolate
            | FaultKind::CutOneWay
            | FaultKind::Deafen
            | FaultKind::Split
            | FaultKind::Ring
            | FaultKind::Bridge
            | FaultKind::CutAtRandom
            | FaultKind::Flap
            | FaultKind::CutClients
            | FaultKind::SlowLinks
            | FaultKind::BreakConnections
            | FaultKind::LateBytes
            | FaultKind::DoubleFrames => self.wire(at, over, host, kind),
            FaultKind::PauseProcess => self.pause(at, lasting, host, Pause::Process),
            FaultKind::PauseMachine => self.pause(at, lasting, host, Pause::Machine),
            FaultKind::SleepMachine => self.pause(at, lasting, host, Pause::Sleep),
            FaultKind::ClockJump
            | FaultKind::ClockJumpAll
            | FaultKind::ClockDrift
            | FaultKind::ClockStop => {
                self.clock(at, over, host, kind);
            }
            FaultKind::SlowDisk
            | FaultKind::FullDisk
            | FaultKind::FullDisks
            | FaultKind::FailSync
            | FaultKind::FailWrite
            | FaultKind::FailRead
            | FaultKind::FlipBit
            | FaultKind::StrayWrite
            | FaultKind::LoseFile => self.disk(at, over, host, kind),
            FaultKind::ExhaustFiles | FaultKind::FillBuffers => self.exhaust(at, over, host, kind),
            FaultKind::CorruptMemory => self.corrupt_memory(at, over),
            FaultKind::LoseSector => self.lose_sector(at, over),
            FaultKind::CutAtHandOver
            | FaultKind::LateAnswers
            | FaultKind::SplitAtChange
            | FaultKind::PowerAtChange
            | FaultKind::PowerAtCut => self.triggered_fault(at, over, kind),
            FaultKind::AtLeaderState => self.ambush_leader(at, lasting),
            FaultKind::AtSnapshot => self.ambush_snapshot(at, over, host),
            FaultKind::AddNode
            | FaultKind::RemoveNode
            | FaultKind::ReplaceNode
            | FaultKind::SucceedNode
            | FaultKind::DemoteNode
            | FaultKind::PromoteNode
            | FaultKind::Transfer => self.members(at, host, kind),
            FaultKind::CutGroup => self.cut_group(at, over, host),
            FaultKind::LoseShard => self.lose_shard(at, over),
            FaultKind::Grow | FaultKind::SplitSlot | FaultKind::CancelSplit => self.split(at, kind),
            FaultKind::Balance => self.balance(at),
            FaultKind::AtSplit | FaultKind::AtMove => self.ambush_step(at, over, kind),
            FaultKind::Exit => {}
        }
    }

    fn crash(&mut self, at: SimTime, over: SimTime, host: HostId, how: KillMode) {
        self.add(at, FaultAction::Kill(host, how));
        self.add(over, FaultAction::Start(host));
    }

    fn fail_recovery(&mut self, at: SimTime, over: SimTime, host: HostId) {
        self.add(at, FaultAction::Kill(host, KillMode::Power));
        let ahead = self.random.within(1..60);
        self.add(over, FaultAction::FailPowerAfter(host, ahead));
        self.add(over, FaultAction::Start(host));
    }

    fn crash_all(&mut self, at: SimTime, how: KillMode) {
        for host in self.host_set.all_nodes() {
            let over = at + self.random.duration(self.profile.lasting.clone());
            self.crash(at, over, host, how);
        }
    }

    /// Plans a pause, which sometimes lasts minutes or hours. Nothing new happens on the other
    /// nodes after a while, so they are suspended too for most of a long pause, which saves CPU
    /// time.
    fn pause(&mut self, at: SimTime, lasting: Duration, host: HostId, what: Pause) {
        // Clients stop retrying idempotent writes after a long pause, so avoid long pauses in the
        // long runs in which the cluster grows to a target size.
        if !self.random.one_in(LONG_PAUSE_ONE_IN)
            || matches!(self.host_set.growth, GrowthMode::To(_))
        {
            return self.add(at, FaultAction::Pause(host, lasting, what));
        }
        let (least, most) = *self.random.pick(&LONG_PAUSES).unwrap_or(&LONG_PAUSES[0]);
        let rest = self.random.duration(least..most);
        let behind = self.random.duration(self.profile.lasting.clone());
        self.add(at, FaultAction::Pause(host, lasting + rest + behind, what));
        self.add(at + lasting, FaultAction::Rest(rest));
    }

    fn wire(&mut self, at: SimTime, over: SimTime, host: HostId, kind: FaultKind) {
        let nodes = self.host_set.all_nodes();
        match kind {
            FaultKind::Flap => {
                let links = self.partition(FaultKind::Isolate, host);
                if links.is_empty() {
                    return;
                }
                let mut at = at;
                while at < over {
                    self.add(at, FaultAction::Cut(links.clone()));
                    at = at + self.random.duration(FLAP.0..FLAP.1);
                    self.add(at, FaultAction::Heal(links.clone()));
                    at = at + self.random.duration(FLAP.0..FLAP.1);
                }
            }
            FaultKind::CutClients => {
                let mut links = Vec::new();
                for client in &self.host_set.clients {
                    links.extend(self.random.one_in(2).then_some((*client, host)));
                    links.extend(self.random.one_in(2).then_some((host, *client)));
                }
                self.cut(at, over, links);
            }
            FaultKind::SlowLinks => {
                let factor = u32::try_from(self.random.within(5..200)).unwrap_or(5);
                self.add(at, FaultAction::SlowLinks(host, factor));
                self.add(over, FaultAction::HastenLinks(host, factor));
            }
            FaultKind::BreakConnections | FaultKind::LateBytes | FaultKind::DoubleFrames => {
                let others: Vec<HostId> = nodes.into_iter().filter(|it| *it != host).collect();
                let Some(other) = self.random.pick(&others).copied() else { return };
                let late = self.random.duration(Duration::ZERO..LATE_MAX);
                self.add(
                    at,
                    match kind {
                        FaultKind::LateBytes => FaultAction::BreakLate(host, other, late),
                        FaultKind::DoubleFrames => FaultAction::RepeatFrames(host, other),
                        _ => FaultAction::BreakBetween(host, other),
                    },
                );
            }
            _ => {
                let links = self.partition(kind, host);
                self.cut(at, over, links);
            }
        }
    }

    /// Chooses the links to cut. Retries unless a link between two initial nodes is cut, because a
    /// spare host may be idle.
    fn partition(&mut self, kind: FaultKind, host: HostId) -> Vec<Link> {
        let nodes = self.host_set.all_nodes();
        let initial_member = |host: &HostId| self.host_set.nodes.contains(host);
        for _ in 0..DRAWS_MAX {
            let links = partition::cut(kind, &nodes, host, self.random);
            if links.iter().any(|(from, to)| initial_member(from) && initial_member(to)) {
                return links;
            }
        }
        Vec::new()
    }

    fn cut(&mut self, at: SimTime, over: SimTime, links: Vec<Link>) {
        if !links.is_empty() {
            self.add(at, FaultAction::Cut(links.clone()));
            self.add(over, FaultAction::Heal(links));
        }
    }

    /// Picks a shard ID between `least` and the last shard.
    fn shard(&mut self, least: u64) -> ShardId {
        let number = self.random.within(least..u64::from(self.shards).max(least) + 1);
        ShardId(u16::try_from(number).unwrap_or(0))
    }

    fn cut_group(&mut self, at: SimTime, over: SimTime, host: HostId) {
        let kinds = [FaultKind::Isolate, FaultKind::Isolate, FaultKind::Deafen, FaultKind::Split];
        let kind = self.random.pick(&kinds).copied().unwrap_or(FaultKind::Isolate);
        let (group, links) = (self.shard(0), self.partition(kind, host));
        if !links.is_empty() {
            self.add(at, FaultAction::CutGroup(group, links.clone()));
            self.add(over, FaultAction::HealGroup(group, links));
        }
    }

    fn exhaust(&mut self, at: SimTime, over: SimTime, host: HostId, kind: FaultKind) {
        let (begin, end) = match kind {
            FaultKind::ExhaustFiles => {
                (FaultAction::ExhaustFiles(host), FaultAction::FreeFiles(host))
            }
            _ => (FaultAction::FillBuffers(host), FaultAction::FreeBuffers(host)),
        };
        self.add(at, begin);
        self.add(over, end);
    }

    fn corrupt_memory(&mut self, at: SimTime, over: SimTime) {
        let Some(victim) = self.random.pick(self.host_set.minority()).copied() else { return };
        self.add(at, FaultAction::CorruptMemory(victim));
        self.add(over, FaultAction::RepairMemory(victim));
    }

    fn lose_shard(&mut self, at: SimTime, over: SimTime) {
        let Some(victim) = self.random.pick(self.host_set.minority()).copied() else { return };
        let shard = self.shard(1);
        self.add(at, FaultAction::Kill(victim, KillMode::Process));
        self.add(at, FaultAction::LoseShard(victim, shard));
        self.add(over, FaultAction::Start(victim));
    }

    fn clock(&mut self, at: SimTime, over: SimTime, host: HostId, kind: FaultKind) {
        let backwards = self.random.one_in(2);
        let signed = |number: u64| {
            let number = i64::try_from(number).unwrap_or(0);
            if backwards { -number } else { number }
        };
        match kind {
            FaultKind::ClockStop => {
                self.add(at, FaultAction::ClockRate(host, -1_000_000));
                self.add(over, FaultAction::RateBack(host, -1_000_000));
            }
            FaultKind::ClockJump | FaultKind::ClockJumpAll => {
                // The clock jumps by up to five seconds, or by up to about two days.
                let most = if self.random.one_in(2) { 5_000 } else { 200_000_000 };
                let ms = signed(self.random.below(most));
                let is_alone = kind == FaultKind::ClockJump;
                for host in if is_alone { vec![host] } else { self.host_set.all_nodes() } {
                    self.add(at, FaultAction::JumpClock(host, ms));
                    self.add(over, FaultAction::JumpBack(host, ms));
                }
            }
            _ => {
                let most = if self.host_set.lease { DRIFT_WITHIN } else { DRIFT_BEYOND };
                let ppm = signed(self.random.below(most));
                self.add(at, FaultAction::ClockRate(host, ppm));
                self.add(over, FaultAction::RateBack(host, ppm));
            }
        }
    }

    fn disk(&mut self, at: SimTime, over: SimTime, host: HostId, kind: FaultKind) {
        let few = u32::try_from(self.random.within(1..4)).unwrap_or(1);
        match kind {
            FaultKind::SlowDisk => {
                let most = if self.random.one_in(3) { 2_000 } else { 100 };
                let factor = u32::try_from(self.random.within(3..most)).unwrap_or(3);
                self.add(at, FaultAction::SlowDisk(host, factor));
                self.add(over, FaultAction::HastenDisk(host, factor));
            }
            FaultKind::FullDisk | FaultKind::FullDisks => {
                let hosts = if kind == FaultKind::FullDisk {
                    vec![host]
                } else {
                    self.host_set.all_nodes()
                };
                for host in hosts {
                    // A node can keep writing to its preallocated space for a while, so usually
                    // leave almost no other free space.
                    let most = if self.random.one_in(4) { 100_000 } else { 2_000 };
                    let bytes = self.random.below(most);
                    self.add(at, FaultAction::FillDisk(host, bytes));
                    self.add(over, FaultAction::FreeSpace(host, bytes));
                }
            }
            FaultKind::FailSync => self.add(at, FaultAction::FailSyncs(host, few)),
            FaultKind::FailWrite => self.add(at, FaultAction::FailWrites(host, few)),
            // A node rarely reads except at startup, so sometimes restart it too.
            FaultKind::FailRead => {
                let many = u32::try_from(self.random.within(1..12)).unwrap_or(1);
                self.add(at, FaultAction::FailReads(host, many));
                if self.random.one_in(2) {
                    self.crash(at, over, host, KillMode::Process);
                }
            }
            _ => {
                let Some(victim) = self.random.pick(self.host_set.minority()).copied() else {
                    return;
                };
                self.add(
                    at,
                    match kind {
                        FaultKind::FlipBit => FaultAction::FlipBit(victim),
                        FaultKind::StrayWrite => FaultAction::StrayWrites(victim, few),
                        _ => FaultAction::LoseFile(victim),
                    },
                );
            }
        }
    }

    /// Plans the loss of a sector, which is most harmful if only a bare majority had the data. The
    /// nodes without the data are therefore cut off beforehand, and the nodes with the data are
    /// down when the others return.
    fn lose_sector(&mut self, at: SimTime, over: SimTime) {
        let Some(victim) = self.random.pick(self.host_set.minority()).copied() else { return };
        self.add(over, FaultAction::Kill(victim, KillMode::Power));
        self.add(over, FaultAction::LoseSector(victim));
        self.add(over, FaultAction::Start(victim));
        if self.random.one_in(4) {
            return;
        }
        let nodes = self.host_set.nodes.clone();
        let mut others: Vec<HostId> = nodes.iter().copied().filter(|it| *it != victim).collect();
        let mut with_it = Vec::new();
        while with_it.len() < nodes.len() / 2 {
            with_it.push(others.remove(self.random.index(others.len())));
        }
        let links: Vec<Link> =
            others.iter().flat_map(|host| partition::around(*host, &nodes)).collect();
        self.add(at, FaultAction::Cut(links.clone()));
        self.add(over, FaultAction::Heal(links));
        let back = over + self.random.duration(self.profile.lasting.clone());
        for host in with_it {
            self.crash(over, back, host, KillMode::Process);
        }
    }

    fn triggered_fault(&mut self, at: SimTime, over: SimTime, kind: FaultKind) {
        let nodes = self.host_set.all_nodes();
        let (moment, strike, until) = match kind {
            FaultKind::CutAtHandOver => {
                self.add(at, FaultAction::Order(AdminOp::Transfer(None)));
                (TriggerPoint::HandsOver, TriggerAction::Deafen(nodes), at + HAND_OVER)
            }
            FaultKind::LateAnswers => {
                // Delay the responses by about an election timeout.
                let factor = u32::try_from(self.random.within(200..1_000)).unwrap_or(200);
                (TriggerPoint::AsksQuorum, TriggerAction::Delay(nodes, factor), at + QUESTION)
            }
            FaultKind::SplitAtChange => {
                let links = self.partition(FaultKind::Split, HostId(0));
                if links.is_empty() {
                    return;
                }
                (TriggerPoint::ChangesMembers, TriggerAction::Cut(links), at + CHANGE)
            }
            FaultKind::PowerAtCut => {
                let all = self.random.one_in(2);
                let strike =
                    if all { TriggerAction::PowerOffAll(nodes) } else { TriggerAction::PowerOff };
                (TriggerPoint::CutsLog, strike, at + CHANGE)
            }
            _ => (TriggerPoint::ChangesMembers, TriggerAction::PowerOff, at + CHANGE),
        };
        let most = match kind {
            FaultKind::CutAtHandOver => 1,
            // Strike when the leader's heartbeat has been sent, but has not arrived yet.
            FaultKind::LateAnswers => 50,
            // About as long as it takes to record the compaction in the log and to remove files.
            FaultKind::PowerAtCut => 1_000,
            // A few times as long as a message to another host takes.
            _ => 20_000,
        };
        let after = Duration::from_micros(self.random.below(most));
        let lasting = over - at;
        self.add(
            at,
            FaultAction::Wait(TriggeredFault { moment, skips: 0, after, strike, lasting, until }),
        );
    }

    fn ambush_leader(&mut self, at: SimTime, lasting: Duration) {
        let moment = match self.random.below(5) {
            0 => TriggerPoint::Replicates,
            1 | 2 => TriggerPoint::RunsTrial,
            _ => TriggerPoint::HoldsDraft,
        };
        let nodes = self.host_set.all_nodes();
        let strike = match self.random.below(12) {
            0..=4 => TriggerAction::Pause,
            5..=8 => {
                TriggerAction::Transfer(self.random.pick(&[1, 5, 10, 20]).copied().unwrap_or(1))
            }
            9 => TriggerAction::Isolate(nodes),
            10 => TriggerAction::Deafen(nodes),
            _ => TriggerAction::PowerOff,
        };
        // Most faults last about as long as an election, so that clients still await their replies.
        let brief = self.random.duration(ELECTION.0..ELECTION.1);
        let lasting = if self.random.one_in(4) { lasting } else { brief };
        // Delay the fault by a varying time. A leader holds back an unproposed entry for only one
        // round trip, but a speculative execution can last until more writes have arrived.
        let most = self.random.pick(&[1, 1, 100, 20_000]).copied().unwrap_or(1);
        let after = Duration::from_micros(self.random.below(most));
        let (skips, until) = (self.random.below(2), at + CHANGE);
        self.add(
            at,
            FaultAction::Wait(TriggeredFault { moment, skips, after, strike, lasting, until }),
        );
    }

    /// Cuts `host` off until `over`, so that the leader may have compacted the missed entries.
    fn ambush_snapshot(&mut self, at: SimTime, over: SimTime, host: HostId) {
        let links = self.partition(FaultKind::Isolate, host);
        self.cut(at, over, links);
        let is_late = self.random.one_in(4);
        let moment =
            if is_late { TriggerPoint::InstallsSnapshot } else { TriggerPoint::SendsSnapshot };
        let strike = match self.random.below(8) {
            0..=3 => TriggerAction::Disconnect(self.host_set.all_nodes()),
            4 => TriggerAction::Isolate(self.host_set.all_nodes()),
            5 => TriggerAction::Pause,
            6 => TriggerAction::Transfer(1),
            _ => TriggerAction::PowerOff,
        };
        // Strike during the snapshot transfer, which takes a few round trips.
        let most = self.random.pick(&[2_000, 10_000, 50_000]).copied().unwrap_or(1);
        let after = Duration::from_micros(self.random.below(most));
        let (lasting, until) = (self.random.duration(ELECTION.0..ELECTION.1), over + CHANGE);
        self.add(
            at,
            FaultAction::Wait(TriggeredFault { moment, skips: 0, after, strike, lasting, until }),
        );
    }

    fn members(&mut self, at: SimTime, host: HostId, kind: FaultKind) {
        match kind {
            FaultKind::AddNode => {
                if let Some(spare) = self.spares.pop() {
                    self.add(at, FaultAction::Enlist(spare));
                }
            }
            FaultKind::Transfer => {
                let to = self.random.one_in(2).then_some(host);
                self.add(at, FaultAction::Order(AdminOp::Transfer(to)));
            }
            FaultKind::SucceedNode => {
                if let Some(new) = self.spares.pop() {
                    self.add(at, FaultAction::Order(AdminOp::Succeed { old: host, new }));
                }
            }
            FaultKind::DemoteNode => {
                self.demoted.push(host);
                self.add(at, FaultAction::Order(AdminOp::Demote(host)));
            }
            FaultKind::PromoteNode => {
                // Most nodes are already voters, so prefer a demoted node.
                let host = self.random.pick(&self.demoted).copied().unwrap_or(host);
                self.add(at, FaultAction::Order(AdminOp::Promote(host)));
            }
            _ if self.removable == 0 => {}
            FaultKind::ReplaceNode => self.add(at, FaultAction::Order(AdminOp::Replace(host))),
            _ => {
                self.removable -= 1;
                self.add(at, FaultAction::Order(AdminOp::Remove(host)));
            }
        }
    }
}

/// A requested leadership transfer happens within this time or not at all.
const HAND_OVER: Duration = Duration::from_secs(3);
/// How long an armed fault waits for a membership change, a compaction, a snapshot or a leader
/// state.
const CHANGE: Duration = Duration::from_secs(8);
/// A range of durations, from the shortest election timeout to well after an election has ended.
const ELECTION: (Duration, Duration) = (Duration::from_millis(300), Duration::from_millis(1_500));
/// How long an armed fault waits for a heartbeat round. It is too short for the next leader to
/// trigger the fault.
const QUESTION: Duration = Duration::from_millis(200);
/// The maximum number of attempts to choose a partition that affects the initial nodes.
const DRAWS_MAX: u32 = 8;
/// One in this many pauses is longer than any timeout of a node.
const LONG_PAUSE_ONE_IN: u64 = 6;
/// The durations of long pauses, which model a VM migration and a closed laptop.
const LONG_PAUSES: [(Duration, Duration); 2] = [
    (Duration::from_secs(60), Duration::from_secs(700)),
    (Duration::from_secs(3_600), Duration::from_secs(10 * 3_600)),
];
/// The minimum and maximum time for which a flapping link stays up or down.
const FLAP: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(700));
/// The longest delay of bytes from a broken connection.
const LATE_MAX: Duration = Duration::from_secs(2);
/// The maximum clock drift in parts per million if leases are used. No two clocks then differ by
/// more than a lease allows.
const DRIFT_WITHIN: u64 = 45_000;
/// The maximum clock drift in parts per million if nothing depends on leases.
const DRIFT_BEYOND: u64 = 400_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::swarm::EnabledFamilies;

    #[test]
    fn plan_is_deterministic_and_ends_on_time() {
        let host_set = HostSet::new(3, 1, 4, false);
        for seed in 0..50 {
            let draw = || Plan::draw(&mut Random::new(seed, "plan"), &Profile::all(), &host_set);
            let plan = draw();
            let acts = plan.steps();
            assert_eq!(acts, draw().steps());
            assert!(acts.len() > 3);
            assert!(acts.iter().all(|(at, _)| *at < plan.ends));
            assert!(acts.is_sorted_by_key(|(at, _)| *at));
        }
    }

    #[test]
    fn every_planned_partition_cuts_a_link() {
        for nodes in [1, 3, 5] {
            let host_set = HostSet::new(nodes, 2, 4, false);
            let mut drawn = 0;
            for seed in 0..100 {
                let plan = Plan::draw(&mut Random::new(seed, "plan"), &Profile::all(), &host_set);
                for (_, act) in plan.faults.iter().flat_map(|fault| &fault.acts) {
                    let FaultAction::Cut(links) = act else { continue };
                    assert!(!links.is_empty(), "seed {seed}");
                    drawn += 1;
                }
            }
            assert!(drawn > 50, "{nodes} nodes: {drawn}");
        }
    }

    #[test]
    fn every_fault_kind_except_exit_is_planned_by_some_seed() {
        let host_set =
            HostSet { shards: 2, growth: GrowthMode::Drawn, ..HostSet::new(5, 2, 4, false) };
        let drawn = |seed| {
            let profile =
                Profile::all().with_shards().with_growth().with_swarm(&EnabledFamilies::all());
            let plan = Plan::draw(&mut Random::new(seed, "plan"), &profile, &host_set);
            plan.faults.into_iter().map(|fault| fault.kind)
        };
        let kinds: std::collections::BTreeSet<FaultKind> = (0..200).flat_map(drawn).collect();
        assert_eq!(kinds.len(), FaultKind::ALL.len() - 1, "all but Exit, which nobody orders");
    }
}
