//! Defines fault profiles, which specify the kinds, frequency and duration of the faults that a run
//! may inject.

use std::ops::Range;
use std::time::Duration;

use super::kind::FaultKind;
use crate::client::swarm::{CommandFamily, EnabledFamilies};
use crate::world::Random;

/// The faults that a run may have.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The kinds of faults. A kind that is listed twice is twice as likely.
    pub kinds: Vec<FaultKind>,
    /// The range from which each seed chooses how many in ten fault kinds it excludes.
    pub left_out_in_ten: Range<u64>,
    /// The time from one fault to the next.
    pub every: Range<Duration>,
    /// How long a fault lasts.
    pub lasting: Range<Duration>,
    /// The time before the first fault.
    pub calm: Duration,
    /// The time from the first fault until all faults have ended.
    pub storm: Range<Duration>,
}

/// The kinds that shrink the cluster, even temporarily. A seed that permanently corrupts a minority
/// of the disks must not also use these kinds.
const SHRINKING: &[FaultKind] =
    &[FaultKind::RemoveNode, FaultKind::ReplaceNode, FaultKind::SucceedNode, FaultKind::DemoteNode];
/// The kinds that invalidate a leader lease, because the clock drifts more than the lease allows.
const BEYOND_LEASE: &[FaultKind] = &[FaultKind::PauseMachine, FaultKind::ClockStop];

impl Profile {
    /// Crashes that lose unsynced bytes, partitions, pauses, wrong clocks and slowness.
    pub fn first() -> Self {
        let kinds = vec![
            FaultKind::Kill,
            FaultKind::PowerOff,
            FaultKind::PowerOffAll,
            FaultKind::PowerAtOperation,
            FaultKind::PowerAtOperation,
            FaultKind::Isolate,
            FaultKind::Isolate,
            FaultKind::CutOneWay,
            FaultKind::CutAtRandom,
            FaultKind::SlowLinks,
            FaultKind::BreakConnections,
            FaultKind::PauseProcess,
            FaultKind::PauseMachine,
            FaultKind::ClockJump,
            FaultKind::ClockDrift,
            FaultKind::SlowDisk,
        ];
        Self {
            kinds,
            left_out_in_ten: 4..5,
            every: Duration::from_millis(100)..Duration::from_secs(4),
            lasting: Duration::from_millis(50)..Duration::from_secs(6),
            calm: Duration::from_secs(3),
            storm: Duration::from_secs(12)..Duration::from_secs(30),
        }
    }

    /// The faults of `first`, plus disks that fill up, fail or corrupt data.
    pub fn harsh() -> Self {
        let mut profile = Self::first();
        profile.kinds.extend([FaultKind::FullDisk, FaultKind::FailSync, FaultKind::FlipBit]);
        profile
    }

    /// All kinds that need neither shards nor the swarm. Some seeds use nearly all of them, some
    /// two or three.
    pub fn all() -> Self {
        let mut kinds = FaultKind::ALL.to_vec();
        let elsewhere = [
            FaultKind::Exit,
            FaultKind::AtLeaderState,
            FaultKind::AtSnapshot,
            FaultKind::ExhaustFiles,
            FaultKind::FillBuffers,
            FaultKind::CorruptMemory,
            FaultKind::ClockJumpAll,
        ];
        kinds.retain(|kind| !elsewhere.contains(kind) && !kind.needs_shards());
        // Extra weight for a rare case: a follower with a full disk is sent entries that it has
        // missed.
        let full = [FaultKind::FullDisk; 3];
        let more = [
            FaultKind::PowerAtOperation,
            FaultKind::Isolate,
            FaultKind::Transfer,
            FaultKind::FullDisks,
        ];
        // Extra weight, because this fault needs a synced write that spans several sectors.
        let lost = [FaultKind::LoseSector; 2];
        kinds.extend(full);
        kinds.extend(more);
        kinds.extend(lost);
        kinds.sort_unstable();
        Self { kinds, left_out_in_ten: 3..9, ..Self::first() }
    }

    /// Faults for leases, in quick succession: leaders that stop, are cut off or transfer
    /// leadership.
    pub fn lease() -> Self {
        let kinds = vec![
            FaultKind::Isolate,
            FaultKind::Deafen,
            FaultKind::SlowLinks,
            FaultKind::SlowLinks,
            FaultKind::LateBytes,
            FaultKind::PauseProcess,
            FaultKind::PauseProcess,
            FaultKind::SleepMachine,
            FaultKind::Transfer,
            FaultKind::Transfer,
        ];
        Self {
            kinds,
            left_out_in_ten: 1..6,
            every: Duration::from_millis(50)..Duration::from_millis(1500),
            lasting: Duration::from_millis(100)..Duration::from_millis(2500),
            ..Self::first()
        }
    }

    /// Faults for watchers and the lease clock: nodes that fall behind, and wall clock jumps.
    pub fn versioned() -> Self {
        let mut profile = Self::lease();
        let (kill, jump) = (FaultKind::Kill, FaultKind::ClockJump);
        profile.kinds.extend([kill, jump, jump, FaultKind::ClockDrift, FaultKind::SlowDisk]);
        Self { lasting: Duration::from_millis(100)..Duration::from_secs(6), ..profile }
    }

    /// Clocks that stop while leases are used, which invalidates every lease. This is a negative
    /// control, in which the checks must find stale reads.
    pub fn beyond() -> Self {
        let kinds = vec![
            FaultKind::Isolate,
            FaultKind::Isolate,
            FaultKind::Deafen,
            FaultKind::ClockStop,
            FaultKind::ClockStop,
            FaultKind::ClockStop,
        ];
        let lasting = Duration::from_millis(500)..Duration::from_secs(4);
        Self { kinds, left_out_in_ten: 0..1, lasting, ..Self::lease() }
    }

    /// Leadership transfers, and faults during those transfers.
    pub fn handover() -> Self {
        let kinds = vec![
            FaultKind::CutAtHandOver,
            FaultKind::CutAtHandOver,
            FaultKind::CutAtHandOver,
            FaultKind::Transfer,
            FaultKind::SlowLinks,
        ];
        Self { kinds, ..Self::lease() }
    }

    /// Leaders whose heartbeat responses are delayed while their outgoing links are cut.
    pub fn answers() -> Self {
        let kinds = vec![
            FaultKind::LateAnswers,
            FaultKind::LateAnswers,
            FaultKind::LateAnswers,
            FaultKind::LateAnswers,
            FaultKind::Transfer,
        ];
        Self { kinds, left_out_in_ten: 0..1, ..Self::lease() }
    }

    /// Membership changes from the start of the run.
    pub fn members() -> Self {
        let kinds = vec![
            FaultKind::SplitAtChange,
            FaultKind::SplitAtChange,
            FaultKind::PowerAtChange,
            FaultKind::PowerAtChange,
            FaultKind::AddNode,
            FaultKind::ReplaceNode,
            FaultKind::SucceedNode,
            FaultKind::DemoteNode,
            FaultKind::PromoteNode,
            FaultKind::PromoteNode,
            FaultKind::Isolate,
            FaultKind::PauseProcess,
        ];
        Self {
            kinds,
            left_out_in_ten: 1..4,
            every: Duration::from_millis(100)..Duration::from_secs(3),
            lasting: Duration::from_millis(100)..Duration::from_secs(5),
            calm: Duration::ZERO,
            ..Self::first()
        }
    }

    /// The power fails again and again, most often in the middle of a write.
    pub fn power() -> Self {
        let kinds = vec![
            FaultKind::PowerOff,
            FaultKind::PowerOffAll,
            FaultKind::PowerAtOperation,
            FaultKind::PowerAtOperation,
            FaultKind::PowerAtOperation,
            FaultKind::PowerAtRecovery,
        ];
        Self {
            kinds,
            left_out_in_ten: 1..4,
            every: Duration::from_millis(50)..Duration::from_millis(800),
            lasting: Duration::from_millis(50)..Duration::from_millis(1500),
            ..Self::first()
        }
    }

    /// Power failures during log compaction.
    pub fn cut() -> Self {
        let kinds = vec![
            FaultKind::PowerAtCut,
            FaultKind::PowerAtCut,
            FaultKind::KillAll,
            FaultKind::SlowDisk,
        ];
        Self { kinds, every: Duration::from_millis(200)..Duration::from_secs(3), ..Self::power() }
    }

    /// Disks that lose recently acknowledged data which only a bare majority had stored.
    pub fn doubt() -> Self {
        Self { kinds: vec![FaultKind::LoseSector], left_out_in_ten: 0..1, ..Self::power() }
    }

    /// A short run with faults that affect only one of a node's Raft groups.
    pub fn groups() -> Self {
        let kinds = vec![FaultKind::Kill, FaultKind::DemoteNode, FaultKind::RemoveNode];
        let storm = Duration::from_secs(8)..Duration::from_secs(12);
        Self { kinds, left_out_in_ten: 0..2, storm, ..Self::first() }.with_shards()
    }

    /// A short run with splits and moves, and with faults right after their steps.
    pub fn steps() -> Self {
        let kinds = vec![FaultKind::Kill, FaultKind::Isolate, FaultKind::RemoveNode];
        let lasting = Duration::from_millis(50)..Duration::from_secs(2);
        let every = Duration::from_secs(1)..Duration::from_secs(4);
        let mut profile = Self { kinds, lasting, every, ..Self::groups() }.with_growth();
        profile.kinds.push(FaultKind::CutGroup);
        profile
    }

    /// Faults for a long run with many nodes. They end when the cluster reaches its target size.
    pub fn long_growth() -> Self {
        let mut profile = Self::first();
        // Remove the fault kinds that would stop most of the cluster for most of the time.
        profile.kinds.retain(|it| ![FaultKind::PowerOffAll, FaultKind::CutAtRandom].contains(it));
        profile.kinds.extend([FaultKind::FailSync, FaultKind::Split, FaultKind::CutGroup]);
        profile.kinds.extend([[FaultKind::AtSplit; 4], [FaultKind::AtMove; 4]].concat());
        let storm = Duration::from_mins(20)..Duration::from_mins(21);
        let lasting = Duration::from_millis(50)..Duration::from_secs(4);
        Self { left_out_in_ten: 0..1, storm, lasting, ..profile }
    }

    /// No faults, in a run as long as that of `first`.
    pub fn calm() -> Self {
        Self { kinds: Vec::new(), ..Self::first() }
    }

    /// The profile with this name.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "calm" => Self::calm(),
            "first" => Self::first(),
            "harsh" => Self::harsh(),
            "lease" => Self::lease(),
            "handover" => Self::handover(),
            "answers" => Self::answers(),
            "beyond" => Self::beyond(),
            "members" => Self::members(),
            "power" => Self::power(),
            "cut" => Self::cut(),
            "doubt" => Self::doubt(),
            "versioned" => Self::versioned(),
            "groups" => Self::groups(),
            "all" => Self::all(),
            _ => return None,
        })
    }

    /// Adds the kinds that need shards.
    #[must_use]
    pub fn with_shards(mut self) -> Self {
        self.kinds.extend([FaultKind::CutGroup; 5]);
        self.kinds.extend([FaultKind::LoseShard; 2]);
        self
    }

    /// Adds the faults that need the large commands and long jobs of `families`, unless the profile
    /// has no faults. No seed excludes `FaultKind::AtLeaderState`.
    #[must_use]
    pub fn with_swarm(mut self, families: &EnabledFamilies) -> Self {
        let weight = self.kinds.len().div_ceil(10);
        self.kinds.extend(std::iter::repeat_n(FaultKind::AtLeaderState, weight));
        self.kinds.extend(std::iter::repeat_n(FaultKind::AtSnapshot, weight / 2));
        for kind in [FaultKind::ExhaustFiles, FaultKind::FillBuffers] {
            self.kinds.extend(std::iter::repeat_n(kind, weight / 2));
        }
        if families.contains(CommandFamily::Divergence) {
            self.kinds.extend(std::iter::repeat_n(FaultKind::CorruptMemory, weight / 2));
        }
        if families.contains(CommandFamily::Deadlines) {
            self.kinds.extend(std::iter::repeat_n(FaultKind::ClockJumpAll, weight / 2));
        }
        self
    }

    /// Adds shard operations, and the faults that trigger at their steps.
    #[must_use]
    pub fn with_growth(mut self) -> Self {
        // These kinds make up about a third of all faults.
        let times = self.kinds.len().div_ceil(20);
        for (kind, weight) in [
            (FaultKind::Grow, 1),
            (FaultKind::SplitSlot, 1),
            (FaultKind::CancelSplit, 1),
            (FaultKind::Balance, 1),
            (FaultKind::AtSplit, 4),
            (FaultKind::AtMove, 3),
        ] {
            self.kinds.extend(std::iter::repeat_n(kind, weight * times));
        }
        self
    }

    /// Leaves out the kinds that break leases.
    #[must_use]
    pub fn within_lease(mut self) -> Self {
        self.kinds.retain(|kind| !BEYOND_LEASE.contains(kind));
        self
    }

    /// Chooses the kinds for a seed.
    pub(super) fn draw_kinds(&self, random: &mut Random) -> Vec<FaultKind> {
        let mut all = self.kinds.clone();
        all.dedup();
        let left_out = random.within(self.left_out_in_ten.clone());
        let is_kept =
            |kind: &FaultKind| *kind == FaultKind::AtLeaderState || random.below(10) >= left_out;
        let kept: Vec<FaultKind> = all.iter().copied().filter(is_kept).collect();
        let mut kept = if kept.is_empty() { all } else { kept };
        // If a profile has only kinds that damage disks, every seed uses them.
        let damage = random.one_in(2) || kept.iter().all(|kind| kind.is_damage());
        kept.retain(|kind| if damage { !SHRINKING.contains(kind) } else { !kind.is_damage() });
        self.kinds.iter().copied().filter(|kind| kept.contains(kind)).collect()
    }
}
