//! Defines the settings of a run, and derives them from the seed.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use crate::client::swarm::{CommandFamily, EnabledFamilies};
use crate::cluster::{BootFn, LogThresholds};
use crate::engines::EngineMix;
use crate::fault::{HostSet, Profile};
use crate::growth::GrowthMode;
use crate::tuning::Tuning;
use crate::world::Random;

/// Seeds below this number use no member policy. Planted bugs must be found among those seeds.
const POLICY_SEEDS_FROM: u64 = 400;
/// Seeds below this number use clusters that are never sharded.
const SHARDS_SEEDS_FROM: u64 = 1_000;

/// The settings of a run.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent switches")]
pub struct RunSettings {
    /// The initial number of nodes.
    pub nodes: u64,
    /// The number of spare hosts that may become nodes.
    pub spares: u64,
    /// The number of client sessions.
    pub sessions: u32,
    /// The command families that each client uses besides registers and counters.
    pub families: EnabledFamilies,
    /// Unusual settings and delays.
    pub tuning: Tuning,
    /// Whether some sessions use lease reads.
    pub lease: bool,
    /// How lease reads are checked.
    pub leases: LeaseCheck,
    /// Whether some sessions use stale reads.
    pub stale: bool,
    /// Some sessions use HTTP.
    pub web: bool,
    /// Each node also runs clients of the versioned keys.
    pub versioned: bool,
    /// Whether nodes have zones and, if there are at least three nodes, a member policy.
    pub policy: bool,
    /// The initial number of shards. Zero means not sharded.
    pub shards: u16,
    /// Whether shards split and move.
    pub growth: GrowthMode,
    /// All nodes bootstrap the cluster together. Otherwise they join the first one.
    pub together: bool,
    /// The number of bytes added to each value, so that a torn write loses more data.
    pub padding: usize,
    /// The thresholds for log segments, log compaction and snapshots.
    pub sizes: LogThresholds,
    /// Which nodes keep their data on disk.
    pub engines: EngineMix,
    /// The faults that may happen.
    pub profile: Profile,
    /// Whether the nodes' disks persist the data that they report as synced.
    pub disks: Durability,
    /// Whether the expiry times of keys are checked.
    pub lifetimes: ExpiryCheck,
    /// The entry point of a node process.
    pub boot: Rc<BootFn>,
}

/// Whether the expiry times of keys are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExpiryCheck {
    /// Keys must expire on time, to the millisecond.
    #[default]
    Kept,
    /// Expiry times are not checked, because toy servers ignore TTLs or because keys may be
    /// evicted.
    Ignored,
}

/// How lease reads are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaseCheck {
    /// Lease reads must be linearizable. Either all clocks stay within the drift limit, or the run
    /// is a negative control that must fail.
    #[default]
    Judged,
    /// Lease reads may be stale, because clocks may exceed the drift limit. All other reads must be
    /// correct.
    Distrusted,
}

/// Whether synced data is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Synced data is durable.
    #[default]
    Honest,
    /// Synced data may be lost. This is a negative control, in which the checks must find lost
    /// acknowledged writes.
    Lying,
}

impl RunSettings {
    /// Creates a setup with three nodes, five sessions, and the faults of the profile `first`.
    pub fn new(boot: Rc<BootFn>) -> Self {
        Self {
            nodes: 3,
            spares: 0,
            sessions: 5,
            families: EnabledFamilies::default(),
            tuning: Tuning::default(),
            lease: false,
            leases: LeaseCheck::Judged,
            stale: false,
            web: false,
            versioned: false,
            policy: false,
            shards: 0,
            growth: GrowthMode::None,
            together: false,
            padding: 0,
            sizes: LogThresholds::default(),
            engines: EngineMix::Memory,
            profile: Profile::first(),
            disks: Durability::Honest,
            lifetimes: ExpiryCheck::Kept,
            boot,
        }
    }

    /// Derives the settings of a run from `seed`, including the number of nodes, the log
    /// thresholds, the clients' read consistency, and whether the cluster has shards or grows.
    pub fn drawn(seed: u64, boot: Rc<BootFn>) -> Self {
        let has_shards = seed >= SHARDS_SEEDS_FROM && Random::new(seed, "has shards").one_in(3);
        let drawn = Self::without_shards(seed, boot);
        let drawn = if has_shards { drawn.with_shards(seed) } else { drawn };
        let grows = seed >= SHARDS_SEEDS_FROM && Random::new(seed, "grows").one_in(3);
        if grows { drawn.with_growth(seed) } else { drawn }
    }

    /// Adds splits, spare nodes and replica moves to this setup.
    #[must_use]
    pub fn with_growth(self, seed: u64) -> Self {
        let profile = if self.shards == 0 { self.profile.with_shards() } else { self.profile };
        let nodes = self.nodes.min(5);
        // Five nodes need a policy: without one, a balance gives each shard three voters, and two
        // of the five disks may be corrupted.
        let policy = self.policy || nodes > 3;
        let spares = Random::new(seed, "growth").within(1..4);
        Self {
            growth: GrowthMode::Drawn,
            profile: profile.with_growth(),
            nodes,
            policy,
            spares,
            ..self
        }
    }

    /// Adds the swarm's `families`, a matching tuning, and faults that target the leader's states.
    /// Returns the setup unchanged if `families` is empty.
    #[must_use]
    pub fn with_swarm(self, seed: u64, families: EnabledFamilies) -> Self {
        if families.is_empty() {
            return self;
        }
        let mut setup = Self { tuning: Tuning::drawn(seed, &families), families, ..self };
        if setup.families.contains(CommandFamily::Eviction) {
            // A leader with the disk engine compares the size of its files with the memory limit.
            // Its files exceed such a small limit permanently.
            setup.engines = EngineMix::Memory;
            setup.lifetimes = ExpiryCheck::Ignored;
        }
        Self { profile: setup.profile.with_swarm(&setup.families), ..setup }
    }

    /// Returns true if the cluster is sharded or may become sharded.
    pub fn may_have_shards(&self) -> bool {
        self.shards > 0 || self.growth != GrowthMode::None
    }

    /// Adds shards to this setup, along with the faults that need them.
    #[must_use]
    pub fn with_shards(self, seed: u64) -> Self {
        let mut random = Random::new(seed, "shards");
        // The time of a run grows with the number of members.
        let counts: &[u16] = if self.nodes > 5 { &[2] } else { &[1, 2, 2, 3, 4] };
        let shards = random.pick(counts).copied().unwrap_or(2);
        let mut profile = self.profile.with_shards();
        // Give the shards time to adopt the root group's voters. Until then, corruption could hit a
        // majority of a shard.
        profile.calm += Duration::from_secs(2);
        Self { shards, together: random.one_in(2), profile, ..self }
    }

    /// As [`RunSettings::drawn`], but never with shards.
    pub fn without_shards(seed: u64, boot: Rc<BootFn>) -> Self {
        let mut random = Random::new(seed, "setup");
        let nodes = *random.pick(&[1, 3, 3, 3, 3, 5, 5, 7]).unwrap_or(&3);
        let lease = random.one_in(3);
        let sizes = LogThresholds {
            segment_bytes: *random.pick(&[64, 128, 256]).unwrap_or(&256) * 1024,
            snapshot_log_bytes: *random.pick(&[4, 16, 64]).unwrap_or(&64) * 1024,
            entries_kept: *random.pick(&[0, 8, 64, 1024]).unwrap_or(&1024),
            staged_above_bytes: if Random::new(seed, "staging").one_in(6) {
                64
            } else {
                usize::MAX
            },
        };
        let odd = random.one_in(2);
        let (memory, mixed, disk) = (EngineMix::Memory, EngineMix::Mixed { odd }, EngineMix::Disk);
        let engines = *random.pick(&[memory, memory, mixed, disk]).unwrap_or(&memory);
        let drawn = Self {
            nodes,
            spares: random.below(3),
            sessions: u32::try_from(random.within(4..10)).unwrap_or(5),
            lease,
            stale: random.one_in(3),
            web: true,
            versioned: Random::new(seed, "versioned").one_in(3),
            policy: seed >= POLICY_SEEDS_FROM && Random::new(seed, "policy").one_in(3),
            padding: *random.pick(&[0, 0, 0, 0, 800]).unwrap_or(&0),
            sizes,
            engines,
            ..Self::new(boot)
        };
        // Reads that depend on no clock must be right even when other sessions use leases and the
        // clocks are wrong.
        let leases =
            if lease && random.one_in(3) { LeaseCheck::Distrusted } else { LeaseCheck::Judged };
        let within = lease && leases == LeaseCheck::Judged;
        let mut profile = if within { Profile::all().within_lease() } else { Profile::all() };
        // The nodes join one after the other.
        profile.calm = Duration::from_secs(2 + nodes);
        Self { leases, profile, ..drawn }
    }

    /// Returns the hosts of the run. Their IDs are correct only if the cluster was added to the
    /// world first.
    pub fn host_set(&self) -> HostSet {
        let host_set = HostSet::new(self.nodes, self.spares, self.sessions.into(), self.lease);
        HostSet { shards: self.shards, growth: self.growth, ..host_set }
    }
}

impl fmt::Debug for RunSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} nodes and {} spares, {} sessions{}{}{}{}{}{}{}, {:?}, {:?}",
            self.nodes,
            self.spares,
            self.sessions,
            match (self.lease, self.leases) {
                (false, _) => "",
                (true, LeaseCheck::Judged) => ", leases",
                (true, LeaseCheck::Distrusted) => ", leases beyond their bound",
            },
            if self.stale { ", stale reads" } else { "" },
            if self.versioned { ", versioned keys" } else { "" },
            if self.policy { ", a policy" } else { "" },
            if self.shards > 0 { format!(", {} shards", self.shards) } else { String::new() },
            if self.growth == GrowthMode::None { "" } else { ", growing" },
            if self.together { ", bootstrapped together" } else { "" },
            self.sizes,
            self.engines
        )?;
        if !self.families.is_empty() {
            write!(f, ", families {}, {:?}", self.families, self.tuning)?;
        }
        Ok(())
    }
}
