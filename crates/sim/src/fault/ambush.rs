//! Implements *ambushes*, which are faults that trigger when a member reaches a critical protocol
//! step. These steps are too brief for randomly timed faults to hit.

use std::time::Duration;

use super::partition::{self, Link};
use super::{Act, Moment};
use crate::world::{HostId, Kill, Pause, SimTime};

/// About the time that a message takes to another host.
const UNDER_WAY: Duration = Duration::from_millis(2);

/// A fault that triggers when a member reaches a specific protocol step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ambush {
    /// The protocol step that triggers the fault.
    pub moment: Moment,
    /// The number of occurrences of the step to skip first. The leader reaches a step before the
    /// other members, so skipping targets them.
    pub skips: u64,
    /// The delay between the protocol step and the fault.
    pub after: Duration,
    /// The fault to inject.
    pub strike: Strike,
    /// How long the fault lasts.
    pub lasting: Duration,
    /// The time at which the fault is disarmed if it has not triggered.
    pub until: SimTime,
}

/// The fault to inject on the host that has reached the triggering protocol step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Strike {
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
    /// that the same responses are still outstanding when it hands over.
    Transfer(u32),
}

impl Strike {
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

impl Ambush {
    /// Records that a member has reached the step `moment`. Returns true if the fault triggers.
    pub fn is_due_at(&mut self, moment: Moment) -> bool {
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
    pub fn strike(&self, host: HostId, now: SimTime) -> Vec<(SimTime, Act)> {
        let (begin, end) = (now + self.after, now + self.after + self.lasting);
        let power_off = |host| [(begin, Act::Kill(host, Kill::Power)), (end, Act::Start(host))];
        let links = match &self.strike {
            Strike::Deafen(others) => partition::towards(host, others),
            Strike::Cut(links) => links.clone(),
            Strike::Delay(others, factor) => {
                let links = partition::from(host, others);
                return vec![
                    (begin, Act::SlowLinks(host, *factor)),
                    // Delay the cut so that messages already in flight still arrive.
                    (begin + UNDER_WAY, Act::Cut(links.clone())),
                    (end, Act::Heal(links)),
                    (end, Act::HastenLinks(host, *factor)),
                ];
            }
            Strike::Isolate(others) => partition::around(host, others),
            Strike::Disconnect(others) => {
                let others = others.iter().filter(|other| **other != host);
                return others.map(|other| (begin, Act::BreakBetween(host, *other))).collect();
            }
            Strike::PowerOffAfter(ahead) => {
                return vec![(begin, Act::FailPowerAfter(host, *ahead))];
            }
            Strike::FailSync => return vec![(begin, Act::FailSyncs(host, 1))],
            Strike::Pause => return vec![(begin, Act::Pause(host, self.lasting, Pause::Process))],
            Strike::Transfer(factor) => {
                return vec![
                    (begin, Act::Transfer(host)),
                    (begin, Act::SlowLinks(host, *factor)),
                    (end, Act::HastenLinks(host, *factor)),
                ];
            }
            Strike::PowerOff => return power_off(host).into(),
            Strike::PowerOffAll(hosts) => {
                return hosts.iter().copied().flat_map(power_off).collect();
            }
        };
        vec![(begin, Act::Cut(links.clone())), (end, Act::Heal(links))]
    }
}
