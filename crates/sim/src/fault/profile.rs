//! Defines fault profiles, which specify the kinds, frequency and duration of the faults that a run
//! may inject.

use std::ops::Range;
use std::time::Duration;

use super::kind::FaultKind;
use crate::world::Chance;

/// The faults that a run may have.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The kinds of faults. A kind that is listed twice is twice as likely.
    pub kinds: Vec<FaultKind>,
    /// Each seed leaves out some kinds. It chooses how many of ten from this range.
    pub left_out_in_ten: Range<u64>,
    /// The time from one fault to the next.
    pub every: Range<Duration>,
    /// How long a fault lasts.
    pub lasting: Range<Duration>,
    /// The time before the first fault.
    pub calm: Duration,
    /// The time from the first fault to the end of all.
    pub storm: Range<Duration>,
}

/// Kinds that make the cluster smaller, even for a while. A seed that damages the disks of a
/// minority for ever must not use them, too.
const SHRINKING: &[FaultKind] =
    &[FaultKind::RemoveNode, FaultKind::ReplaceNode, FaultKind::SucceedNode, FaultKind::DemoteNode];
/// Kinds that break a leader's lease: its clock runs at another rate than the lease allows.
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

    /// The same, and disks that become full, fail or lose data.
    pub fn harsh() -> Self {
        let mut profile = Self::first();
        profile.kinds.extend([FaultKind::FullDisk, FaultKind::FailSync, FaultKind::FlipBit]);
        profile
    }

    /// All kinds that need neither shards nor the swarm. Some seeds use nearly all of them, some
    /// two or three.
    pub fn all() -> Self {
        let mut kinds = FaultKind::ALL.to_vec();
        let elsewhere = [FaultKind::Exit, FaultKind::AtLeaderState, FaultKind::AtSnapshot];
        kinds.retain(|kind| !elsewhere.contains(kind) && !kind.needs_shards());
        // These lead to something rare: a follower with a full disk that is asked for entries it
        // has missed.
        let full = [FaultKind::FullDisk; 3];
        let more = [
            FaultKind::PowerAtOperation,
            FaultKind::Isolate,
            FaultKind::Transfer,
            FaultKind::FullDisks,
        ];
        // A synced write must have several sectors, so that something is left of it.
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

    /// Faults for watchers and the lease clock: nodes that fall behind, and wall clocks that jump.
    pub fn versioned() -> Self {
        let mut profile = Self::lease();
        let (kill, jump) = (FaultKind::Kill, FaultKind::ClockJump);
        profile.kinds.extend([kill, jump, jump, FaultKind::ClockDrift, FaultKind::SlowDisk]);
        Self { lasting: Duration::from_millis(100)..Duration::from_secs(6), ..profile }
    }

    /// Clocks that stand still while leases are used, which breaks every lease. This is the
    /// control, in which stale reads must be found.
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

    /// Leaders that transfer leadership, and faults during that.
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

    /// Leaders that get late answers, while nobody receives anything from them.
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

    /// Members that are added and removed from the start.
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

    /// Logs are cut, and the power fails meanwhile.
    pub fn cut() -> Self {
        let kinds = vec![
            FaultKind::PowerAtCut,
            FaultKind::PowerAtCut,
            FaultKind::KillAll,
            FaultKind::SlowDisk,
        ];
        Self { kinds, every: Duration::from_millis(200)..Duration::from_secs(3), ..Self::power() }
    }

    /// Disks lose data that were just acknowledged, when only just a majority had them.
    pub fn doubt() -> Self {
        Self { kinds: vec![FaultKind::LoseSector], left_out_in_ten: 0..1, ..Self::power() }
    }

    /// For a short time, faults that hit one Raft group of a machine and not the others.
    pub fn groups() -> Self {
        let kinds = vec![FaultKind::Kill, FaultKind::DemoteNode, FaultKind::RemoveNode];
        let storm = Duration::from_secs(8)..Duration::from_secs(12);
        Self { kinds, left_out_in_ten: 0..2, storm, ..Self::first() }.with_shards()
    }

    /// For a short time, splits and moves with faults right after their steps.
    pub fn steps() -> Self {
        let kinds = vec![FaultKind::Kill, FaultKind::Isolate, FaultKind::RemoveNode];
        let lasting = Duration::from_millis(50)..Duration::from_secs(2);
        let every = Duration::from_secs(1)..Duration::from_secs(4);
        let mut profile = Self { kinds, lasting, every, ..Self::groups() }.with_growth();
        profile.kinds.push(FaultKind::CutGroup);
        profile
    }

    /// Faults for a long run of many machines. They end when it has reached its goal.
    pub fn long_growth() -> Self {
        let mut profile = Self::first();
        // These would stop most of the cluster for most of the time.
        profile.kinds.retain(|it| ![FaultKind::PowerOffAll, FaultKind::CutAtRandom].contains(it));
        profile.kinds.extend([FaultKind::FailSync, FaultKind::Split, FaultKind::CutGroup]);
        profile.kinds.extend([[FaultKind::AtSplit; 4], [FaultKind::AtMove; 4]].concat());
        let storm = Duration::from_mins(20)..Duration::from_mins(21);
        let lasting = Duration::from_millis(50)..Duration::from_secs(4);
        Self { left_out_in_ten: 0..1, storm, lasting, ..profile }
    }

    /// No faults, for the same time.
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

    /// Adds the faults that wait for a state of the leader or for a snapshot, unless the profile
    /// has no faults. No seed leaves out the first kind.
    #[must_use]
    pub fn with_swarm(mut self) -> Self {
        let weight = self.kinds.len().div_ceil(10);
        self.kinds.extend(std::iter::repeat_n(FaultKind::AtLeaderState, weight));
        self.kinds.extend(std::iter::repeat_n(FaultKind::AtSnapshot, weight / 2));
        self
    }

    /// Adds the orders that change the shards, and the faults that wait for their steps.
    #[must_use]
    pub fn with_growth(mut self) -> Self {
        // They are about a third of all.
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
    pub(super) fn draw_kinds(&self, chance: &mut Chance) -> Vec<FaultKind> {
        let mut all = self.kinds.clone();
        all.dedup();
        let left_out = chance.within(self.left_out_in_ten.clone());
        let is_kept =
            |kind: &FaultKind| *kind == FaultKind::AtLeaderState || chance.below(10) >= left_out;
        let kept: Vec<FaultKind> = all.iter().copied().filter(is_kept).collect();
        let mut kept = if kept.is_empty() { all } else { kept };
        // If a profile has only kinds that damage disks, every seed uses them.
        let damage = chance.one_in(2) || kept.iter().all(|kind| kind.is_damage());
        kept.retain(|kind| if damage { !SHRINKING.contains(kind) } else { !kind.is_damage() });
        self.kinds.iter().copied().filter(|kind| kept.contains(kind)).collect()
    }
}
