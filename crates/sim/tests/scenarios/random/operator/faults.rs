//! Injects the faults that interrupt administrative operations.

use std::time::Duration;

use quorate_sim::fault::TriggerPoint;
use quorate_sim::world::{HostId, KillMode, Random};

use super::SECOND;
use super::fleet::TestCluster;

/// A new member has saved its node number, and has received no data yet.
const REGISTERED: Trigger = Trigger::Logged("added to the cluster");
/// Longer than the policy waits before it replaces a voter.
const BEYOND_POLICY: Duration = Duration::from_secs(6);

/// A step of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    Observed(TriggerPoint),
    /// A node logs a message that contains this text.
    Logged(&'static str),
}

impl Trigger {
    fn of(moment: TriggerPoint) -> Self {
        let logged = TriggerPoint::LOGGED.into_iter().find(|(logged, _)| *logged == moment);
        logged.map_or(Self::Observed(moment), |(_, text)| Self::Logged(text))
    }

    pub(super) fn of_split() -> Vec<Self> {
        let critical = [REGISTERED, Self::of(TriggerPoint::SplitProposed)].repeat(3);
        TriggerPoint::OF_SPLIT.into_iter().map(Self::of).chain(critical).collect()
    }

    pub(super) fn of_move() -> Vec<Self> {
        TriggerPoint::OF_MOVE.into_iter().map(Self::of).chain([REGISTERED; 4]).collect()
    }

    /// Runs the cluster until a host takes this step. Returns `None` if no host does so in time.
    fn wait(self, fleet: &mut TestCluster) -> Option<HostId> {
        let texts = match self {
            Self::Logged(text) => vec![text],
            Self::Observed(_) => Vec::new(),
        };
        let watch = fleet.sim.cluster.watch();
        let listener = fleet.sim.world.listen_for(texts);
        watch.take_moments();
        listener.take();
        let deadline = fleet.sim.world.now() + 3 * SECOND;
        while fleet.sim.world.now() < deadline {
            fleet.advance(deadline, || listener.has_heard() || watch.has_moments());
            if let Some((host, _)) = listener.take().first() {
                return Some(*host);
            }
            let mut moments = watch.take_moments().into_iter();
            if let Some((host, _)) = moments.find(|(_, moment)| Self::Observed(*moment) == self) {
                return Some(host);
            }
        }
        None
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Restart,
    /// The node is down for longer than the policy waits.
    Absence,
    /// An absence during which a second node fails, so that the cluster needs the first node as
    /// soon as it returns.
    OverlappingAbsences,
    FullDisk,
}

/// A fault in progress.
#[derive(Debug)]
pub(super) struct Fault {
    kind: Kind,
    victim: u64,
}

impl Fault {
    /// Starts a fault at one of `triggers`, on the host that takes the step or on another host.
    pub(super) fn inject(
        fleet: &mut TestCluster,
        random: &mut Random,
        kinds: &[Kind],
        triggers: &[Trigger],
    ) -> Self {
        let trigger = random.pick(triggers).copied();
        let host = trigger.and_then(|trigger| trigger.wait(fleet));
        let victim = match host {
            Some(host) if trigger == Some(REGISTERED) || random.one_in(3) => host.0.into(),
            _ => *random.pick(&fleet.running()).unwrap(),
        };
        let kind = *random.pick(kinds).unwrap();
        fleet.record(&format!("{kind:?} of {} at {:?}", fleet.name(victim), host.and(trigger)));
        match kind {
            Kind::FullDisk => fleet.sim.world.disk(fleet.sim.host(victim)).fill(0),
            Kind::Restart | Kind::Absence | Kind::OverlappingAbsences => {
                fleet.hold_down(
                    victim,
                    if random.one_in(2) { KillMode::Power } else { KillMode::Process },
                );
            }
        }
        Self { kind, victim }
    }

    pub(super) fn run_to_end(self, fleet: &mut TestCluster, random: &mut Random) {
        let Self { kind, victim } = self;
        fleet.run_for(match kind {
            Kind::Restart => random.duration(Duration::ZERO..2 * SECOND),
            _ => random.duration(BEYOND_POLICY..20 * SECOND),
        });
        if matches!(kind, Kind::OverlappingAbsences) {
            let second_victim = *random.pick(&fleet.running()).unwrap();
            fleet.record(&format!("{} fails as well", fleet.name(second_victim)));
            fleet.hold_down(second_victim, KillMode::Process);
            fleet.run_for(BEYOND_POLICY);
        }
        if matches!(kind, Kind::FullDisk) {
            fleet.sim.world.disk(fleet.sim.host(victim)).repair();
        } else if random.one_in(2) {
            fleet.change_address(victim);
        }
        fleet.record(&format!("the fault ends, and the node is at {}", fleet.address(victim)));
        fleet.held_down.remove(&victim);
        if !fleet.held_down.is_empty() {
            run_with_slow_links(fleet, victim, random);
            fleet.held_down.clear();
        }
    }
}

/// Runs the cluster while all messages to and from node `number` are delayed. On a fast network, a
/// returning node always deletes its obsolete replicas before the policy chooses the node again.
fn run_with_slow_links(fleet: &mut TestCluster, number: u64, random: &mut Random) {
    let host = fleet.sim.host(number);
    let factor = *random.pick(&[1, 100, 200, 300]).unwrap();
    let mut links = Vec::new();
    for other in fleet.running() {
        let other = fleet.sim.host(other);
        links.extend([(host, other), (other, host)]);
    }
    for &(from, to) in &links {
        fleet.sim.world.wire().slow(from, to, factor);
    }
    fleet.run_for(random.duration(BEYOND_POLICY..20 * SECOND));
    for &(from, to) in &links {
        fleet.sim.world.wire().hasten(from, to, factor);
    }
}
