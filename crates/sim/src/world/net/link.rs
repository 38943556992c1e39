//! Tracks the latency and bandwidth of each directed link between two hosts, and whether the link
//! is cut.

use std::collections::BTreeMap;
use std::time::Duration;

use super::labelled::Label;
use crate::world::host::HostId;
use crate::world::overlap::ActiveFaults;
use crate::world::rng::Random;

/// One in this many packets is delayed as if it had been lost and retransmitted.
const LATE_ONE_IN: u64 = 300;

/// A cut link: its source, its target, and the label of the affected connections (`None` for all).
pub(crate) type CutLink = (HostId, HostId, Option<Label>);

struct LinkSpeed {
    base_us: u64,
    /// If set, every message takes exactly this long.
    distance: Option<Duration>,
    /// If set, each connection carries this many bytes a second.
    rate: Option<u64>,
    slow: ActiveFaults<u32>,
}

/// All links, by direction.
pub(crate) struct Links {
    random: Random,
    paces: BTreeMap<(HostId, HostId), LinkSpeed>,
    /// The number of overlapping cuts of each link.
    cuts: BTreeMap<CutLink, u32>,
}

impl Links {
    pub(crate) fn new(seed: u64) -> Self {
        let random = Random::new(seed, "links");
        Self { random, paces: BTreeMap::new(), cuts: BTreeMap::new() }
    }

    /// Returns the speed settings of a link. Each direction of each link has its own random
    /// latency.
    fn pace(&mut self, from: HostId, to: HostId) -> &mut LinkSpeed {
        let random = &mut self.random;
        self.paces.entry((from, to)).or_insert_with(|| {
            let base_us = if from == to { 10 } else { random.within(60..800) };
            LinkSpeed { distance: None, rate: None, base_us, slow: ActiveFaults::default() }
        })
    }

    pub(crate) fn latency(&mut self, from: HostId, to: HostId) -> Duration {
        let pace = self.pace(from, to);
        if let Some(distance) = pace.distance {
            return distance;
        }
        let (base_us, factor) = (pace.base_us, pace.slow.factor());
        let mut us = base_us + self.random.below(base_us);
        if from != to && self.random.one_in(LATE_ONE_IN) {
            us += self.random.within(1_000..200_000);
        }
        Duration::from_micros(us) * factor
    }

    pub(crate) fn set_distance(&mut self, from: HostId, to: HostId, distance: Duration) {
        self.pace(from, to).distance = Some(distance);
    }

    pub(crate) fn set_rate(&mut self, from: HostId, to: HostId, rate: Option<u64>) {
        self.pace(from, to).rate = rate;
    }

    /// Returns the time that a connection needs to transmit `bytes` at the link's rate limit.
    pub(crate) fn busy_for(&mut self, from: HostId, to: HostId, bytes: usize) -> Duration {
        let rate = self.pace(from, to).rate;
        rate.map_or(Duration::ZERO, |rate| Duration::from_micros(bytes as u64 * 1_000_000 / rate))
    }

    pub(crate) fn slow(&mut self, from: HostId, to: HostId, factor: u32) {
        self.pace(from, to).slow.begin(factor);
    }

    pub(crate) fn hasten(&mut self, from: HostId, to: HostId, factor: u32) {
        self.pace(from, to).slow.end(factor);
    }

    pub(crate) fn set_all_even(&mut self) {
        for pace in self.paces.values_mut() {
            pace.slow.end_all();
        }
    }

    pub(crate) fn is_cut(&self, from: HostId, to: HostId, label: Label) -> bool {
        [None, Some(label)].into_iter().any(|only| self.cuts.contains_key(&(from, to, only)))
    }

    /// Adds a cut; false when the link was cut before. A host can't be cut off from itself.
    pub(crate) fn cut(&mut self, cut @ (from, to, _): CutLink) -> bool {
        if from == to {
            return false;
        }
        let cuts = self.cuts.entry(cut).or_default();
        *cuts += 1;
        *cuts == 1
    }

    /// Ends one cut; true when it was the last one.
    pub(crate) fn heal(&mut self, cut: CutLink) -> bool {
        let Some(cuts) = self.cuts.get_mut(&cut) else { return false };
        *cuts -= 1;
        let last = *cuts == 0;
        if last {
            self.cuts.remove(&cut);
        }
        last
    }

    /// Every cut link, once for each of its cuts.
    pub(crate) fn cuts(&self) -> Vec<CutLink> {
        let times = |count: u32| usize::try_from(count).unwrap_or(0);
        self.cuts.iter().flat_map(|(link, count)| vec![*link; times(*count)]).collect()
    }
}
