//! Implements *ambushes*, which are faults that trigger when a member reaches a critical protocol
//! step. These steps are too brief for randomly timed faults to hit.

use std::time::Duration;

use super::partition::{self, Link};
use super::{Act, Moment};
use crate::world::{HostId, Kill, Pause, SimTime};

/// About the time that a message takes to another host.
const UNDER_WAY: Duration = Duration::from_millis(2);

/// A fault that waits for a moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ambush {
    /// The moment.
    pub moment: Moment,
    /// How often it lets that moment pass first. A step comes to the leader before the others.
    pub skips: u64,
    /// How long after that moment it happens.
    pub after: Duration,
    /// What happens.
    pub strike: Strike,
    /// How long that lasts.
    pub lasting: Duration,
    /// When it stops waiting.
    pub until: SimTime,
}

/// What happens to the host at which the moment has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Strike {
    /// It no longer receives anything from these hosts.
    Deafen(Vec<HostId>),
    /// These links are cut, whichever host it is.
    Cut(Vec<Link>),
    /// Messages from these hosts take this many times as long, and they no longer receive anything
    /// from it.
    Delay(Vec<HostId>, u32),
    /// Its power fails.
    PowerOff,
    /// The power of all of these fails.
    PowerOffAll(Vec<HostId>),
    /// It is cut off from these hosts, in both directions.
    Isolate(Vec<HostId>),
    /// Its connections with these hosts break.
    Disconnect(Vec<HostId>),
    /// Its power fails after this many disk operations.
    PowerOffAfter(u64),
    /// Its next sync fails.
    FailSync,
    /// Its process is paused.
    Pause,
    /// It is asked to transfer leadership, and its links become this many times slower, so that it
    /// still waits for the same answers when it hands over.
    Transfer(u32),
}

impl Strike {
    /// Its name in the list of branches.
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
    /// `moment` has come. True if this is the one that it waits for.
    pub fn is_due_at(&mut self, moment: Moment) -> bool {
        if moment != self.moment {
            return false;
        }
        let skips = self.skips;
        self.skips = skips.saturating_sub(1);
        skips == 0
    }

    /// The branch that counts as reached when it happens.
    pub fn branch(&self) -> String {
        format!("ambush at {:?}: {}", self.moment, self.strike.name())
    }

    /// The acts and their times, if the moment has come at `host` now.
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
                    // The other hosts still receive what it has already sent.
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
