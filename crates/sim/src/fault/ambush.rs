//! Implements *ambushes*, which are faults that trigger when a member reaches a critical protocol
//! step. These steps are too brief for randomly timed faults to hit.

use std::time::Duration;

use super::partition::{self, Link};
use super::{FaultAction, TriggerPoint};
use crate::world::{HostId, KillMode, Pause, SimTime};

/// About the time that a message takes to another host.
const UNDER_WAY: Duration = Duration::from_millis(2);

/// A fault that triggers when a member reaches a specific protocol step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TriggeredFault {
    /// The protocol step that triggers the fault.
    pub moment: TriggerPoint,
    /// The number of occurrences of the step to skip first. The leader reaches a step before the
    /// other members, so skipping targets them.
    pub skips: u64,
    /// The delay between the protocol step and the fault.
    pub after: Duration,
    /// The fault to inject.
    pub strike: TriggerAction,
    /// How long the fault lasts.
    pub lasting: Duration,
    /// The time at which the fault is disarmed if it has not triggered.
    pub until: SimTime,
}

/// The fault to inject on the host that has reached the triggering protocol step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerAction {
    /// The host stops receiving from these hosts.
    Deafen(Vec<HostId>),
    /// These links are cut, regardless of which host reached the step.
    Cut(Vec<Link>),
    /// The host's links become this many times slower, and these hosts stop receiving from it.
    Delay(Vec<HostId>, u32),
    /// The host loses power.
    PowerOff,
    /// All of these hosts lose power.
    PowerOffAll(Vec<HostId>),
    /// The host is cut off from these hosts in both directions.
    Isolate(Vec<HostId>),
    /// The host's connections with these hosts break.
    Disconnect(Vec<HostId>),
    /// The host loses power after this many disk operations.
    PowerOffAfter(u64),
    /// The host's next sync fails.
    FailSync,
    /// The host's process is paused.
    Pause,
    /// The node is asked to transfer leadership, and its links become this many times slower, so
    /// that the responses that it awaits at the trigger are still outstanding when it hands over
    /// leadership.
    Transfer(u32),
}

impl TriggerAction {
    /// Returns the fault's name in the coverage report.
    fn name(&self) -> &'static str {
        match self {
            Self::Deafen(_) => "deafened",
            Self::Cut(_) => "split",
            Self::Delay(..) => "answers are late",
            Self::PowerOff => "the power of one fails",
            Self::PowerOffAll(_) => "the power of all fails",
            Self::Isolate(_) => "cut off",
            Self::Disconnect(_) => "connections break",
            Self::PowerOffAfter(_) => "the power fails at a disk operation",
            Self::FailSync => "a sync fails",
            Self::Pause => "paused",
            Self::Transfer(_) => "leadership is transferred",
        }
    }
}

impl TriggeredFault {
    /// Records that a member has reached the step `moment`. Returns true if the fault triggers.
    pub fn is_due_at(&mut self, moment: TriggerPoint) -> bool {
        if moment != self.moment {
            return false;
        }
        let skips = self.skips;
        self.skips = skips.saturating_sub(1);
        skips == 0
    }

    /// Returns the name of the coverage branch that this fault reaches when it triggers.
    pub fn branch(&self) -> String {
        format!("ambush at {:?}: {}", self.moment, self.strike.name())
    }

    /// Returns the timed steps of the fault, given that it triggers on `host` at `now`.
    pub fn strike(&self, host: HostId, now: SimTime) -> Vec<(SimTime, FaultAction)> {
        let (begin, end) = (now + self.after, now + self.after + self.lasting);
        let power_off = |host| {
            [(begin, FaultAction::Kill(host, KillMode::Power)), (end, FaultAction::Start(host))]
        };
        let links = match &self.strike {
            TriggerAction::Deafen(others) => partition::towards(host, others),
            TriggerAction::Cut(links) => links.clone(),
            TriggerAction::Delay(others, factor) => {
                let links = partition::from(host, others);
                return vec![
                    (begin, FaultAction::SlowLinks(host, *factor)),
                    // Delay the cut so that messages already in flight still arrive.
                    (begin + UNDER_WAY, FaultAction::Cut(links.clone())),
                    (end, FaultAction::Heal(links)),
                    (end, FaultAction::HastenLinks(host, *factor)),
                ];
            }
            TriggerAction::Isolate(others) => partition::around(host, others),
            TriggerAction::Disconnect(others) => {
                let others = others.iter().filter(|other| **other != host);
                return others
                    .map(|other| (begin, FaultAction::BreakBetween(host, *other)))
                    .collect();
            }
            TriggerAction::PowerOffAfter(ahead) => {
                return vec![(begin, FaultAction::FailPowerAfter(host, *ahead))];
            }
            TriggerAction::FailSync => return vec![(begin, FaultAction::FailSyncs(host, 1))],
            TriggerAction::Pause => {
                return vec![(begin, FaultAction::Pause(host, self.lasting, Pause::Process))];
            }
            TriggerAction::Transfer(factor) => {
                return vec![
                    (begin, FaultAction::Transfer(host)),
                    (begin, FaultAction::SlowLinks(host, *factor)),
                    (end, FaultAction::HastenLinks(host, *factor)),
                ];
            }
            TriggerAction::PowerOff => return power_off(host).into(),
            TriggerAction::PowerOffAll(hosts) => {
                return hosts.iter().copied().flat_map(power_off).collect();
            }
        };
        vec![(begin, FaultAction::Cut(links.clone())), (end, FaultAction::Heal(links))]
    }
}
