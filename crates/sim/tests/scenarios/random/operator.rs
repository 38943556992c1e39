//! Tests long random sequences of administrative operations, which faults interrupt at any step
//! while clients write. [`checks`] lists the properties that must hold after the faults have ended.
//!
//! Add every new administrative operation to [`Operation`], or to the operator tests in
//! `tests/processes` if it requires the binary. `QUORATE_TEST_TRACE=1` prints the nodes' logs.

mod checks;
mod faults;
mod fleet;
mod namespaces;
mod quotas;

use std::ops::Range;
use std::time::Duration;

use quorate_sim::world::Random;

use self::faults::{Fault, Kind, Trigger};
use self::fleet::{JoinMethod, TestCluster};
use super::{Verdict, check_seeds};

const SECOND: Duration = Duration::from_secs(1);
const SHARDS_MAX: u16 = 5;

/// The choices from which a run draws. A value that is listed twice is twice as likely.
struct Profile {
    shards: &'static [u16],
    spares: Range<u64>,
    operations: &'static [Operation],
    faults: &'static [Kind],
    rounds: usize,
}

const ALL_OPERATIONS: Profile = Profile {
    shards: &[0, 1, 2, 2],
    spares: 0..4,
    operations: &Operation::WEIGHTED,
    faults: &[Kind::Restart, Kind::Restart, Kind::Absence, Kind::Absence, Kind::FullDisk],
    rounds: 10,
};

/// With a single spare, the policy must reuse a node whose earlier move or split was abandoned.
const ONE_SPARE: Profile = Profile {
    shards: &[2],
    spares: 1..2,
    operations: &[Operation::Balance, Operation::Balance, Operation::Balance, Operation::Grow],
    faults: &[Kind::OverlappingAbsences, Kind::OverlappingAbsences, Kind::Absence],
    rounds: 3,
};

#[derive(Clone, Copy, Debug)]
enum Operation {
    Join,
    Remove,
    Replace,
    Policy,
    Transfer,
    Grow,
    Split,
    Balance,
    Cancel,
    Backup,
    SplitNamespace,
    SpreadNamespace,
    ChangeCaches,
    ChangeQuota,
}

impl Operation {
    /// Operations with many steps appear more than once. The tests of planted bugs depend on what
    /// each seed draws from this list, so new operations belong in another profile.
    const WEIGHTED: [Self; 15] = [
        Self::Join,
        Self::Join,
        Self::Remove,
        Self::Replace,
        Self::Policy,
        Self::Transfer,
        Self::Grow,
        Self::Grow,
        Self::Split,
        Self::Split,
        Self::Balance,
        Self::Balance,
        Self::Balance,
        Self::Cancel,
        Self::Backup,
    ];

    /// Starts the operation without waiting for its reply. The cluster may refuse the operation.
    fn start(self, fleet: &mut TestCluster, random: &mut Random) {
        let shards = fleet.sim.cluster.watch().layout().map_or(0, |layout| layout.map.count());
        let command = match self {
            Self::Join => {
                fleet.add_node(JoinMethod::Joins);
                None
            }
            Self::Remove => fleet.choose_leaver(random).map(|name| format!("LEAVE {name}")),
            Self::Replace => fleet.choose_leaver(random).and_then(|old| {
                let new = fleet.add_node(JoinMethod::Waits)?;
                fleet.run_for(SECOND);
                Some(format!("JOIN {} {} {old}", fleet.name(new), fleet.address(new)))
            }),
            Self::Policy => {
                let voters = if random.one_in(2) { 5 } else { 3 };
                fleet.most_voters_wanted = fleet.most_voters_wanted.max(voters);
                Some(format!("POLICY replace-after 4s voters {voters}"))
            }
            Self::Transfer => Some("TRANSFER".to_owned()),
            Self::Grow | Self::Split | Self::SplitNamespace | Self::SpreadNamespace
                if shards >= SHARDS_MAX =>
            {
                None
            }
            Self::SplitNamespace => return namespaces::split(fleet, random, 1),
            Self::SpreadNamespace => return namespaces::split(fleet, random, 2),
            Self::ChangeCaches => return namespaces::change_caches(fleet, random),
            Self::ChangeQuota => return quotas::change(fleet, random),
            Self::Grow => Some(format!("GROW {} FORCE", shards + 1)),
            Self::Split => Some(format!("SPLIT {}", random.below(16384))),
            Self::Balance => Some("BALANCE".to_owned()),
            Self::Cancel => Some("CANCEL".to_owned()),
            Self::Backup => {
                fleet.location.contents().wants_backup = true;
                None
            }
        };
        if let Some(command) = command {
            fleet.send(random, &command);
        }
    }

    /// The steps at which a fault can interrupt this operation.
    fn triggers(self) -> Vec<Trigger> {
        match self {
            Self::Grow | Self::Split | Self::SplitNamespace | Self::SpreadNamespace => {
                Trigger::of_split()
            }
            Self::Join | Self::Remove | Self::Replace | Self::Policy | Self::Balance => {
                Trigger::of_move()
            }
            Self::Transfer
            | Self::Cancel
            | Self::Backup
            | Self::ChangeCaches
            | Self::ChangeQuota => Vec::new(),
        }
    }
}

fn start_random_operation(
    fleet: &mut TestCluster,
    profile: &Profile,
    random: &mut Random,
) -> Operation {
    let operation = *random.pick(profile.operations).unwrap();
    fleet.record(&format!("{operation:?}"));
    operation.start(fleet, random);
    operation
}

fn play_rounds(fleet: &mut TestCluster, profile: &Profile, random: &mut Random) -> Verdict {
    for _ in 0..profile.rounds {
        let triggers = start_random_operation(fleet, profile, random).triggers();
        let fault = Fault::inject(fleet, random, profile.faults, &triggers);
        if random.one_in(3) {
            fleet.run_for(random.duration(Duration::ZERO..SECOND));
            start_random_operation(fleet, profile, random);
        }
        fault.run_to_end(fleet, random);
        if random.one_in(3) {
            fleet.run_for(random.duration(SECOND..3 * SECOND));
        } else {
            checks::converges(fleet)?;
        }
    }
    checks::converges(fleet)?;
    checks::keeps_acknowledged_writes(fleet)?;
    let verdicts = [
        checks::restores_or_raises_alarm(fleet),
        checks::swapped_voters(fleet),
        quotas::are_enforced(fleet),
    ];
    let failures = Vec::from_iter(verdicts.into_iter().filter_map(Result::err));
    super::ensure(failures.is_empty(), || failures.join("\n"))
}

fn play(profile: &Profile, seed: u64) -> Verdict {
    let mut random = Random::new(seed, "operator");
    let mut fleet = TestCluster::new(seed, profile, &mut random);
    let _logs = fleet.sim.world.capture_logs();
    let verdict = play_rounds(&mut fleet, profile, &mut random);
    eprint!("{}", fleet.sim.world.trace_text());
    verdict.map_err(|failure| format!("{failure}\nafter:\n{}", fleet.history.join("\n")))
}

#[test]
fn interrupted_admin_operations_finish_and_all_acknowledged_writes_can_be_restored() {
    check_seeds(8, |seed| play(&ALL_OPERATIONS, seed));
}

#[test]
fn the_only_spare_is_usable_again_after_an_interrupted_operation() {
    check_seeds(8, |seed| play(&ONE_SPARE, seed));
}

/// `QUORATE_TEST_BUG` selects one bug by name.
#[cfg(feature = "planted-bugs")]
#[test]
#[ignore = "searches many seeds; run it after changing the operator"]
fn planted_bugs_in_admin_operations_are_found() {
    use quorate_consensus::planted::PlantedBug;

    let selected = std::env::var("QUORATE_TEST_BUG").ok();
    for bug in [
        PlantedBug::ShardPromotesFirst,
        PlantedBug::NoCheckInWithoutTable,
        PlantedBug::UnforkedIgnoresRemoval,
        PlantedBug::CoverageUnchecked,
    ] {
        if selected.as_ref().is_none_or(|name| *name == format!("{bug:?}")) {
            assert!(super::finds(bug, 0..100, |seed| play(&ALL_OPERATIONS, seed)), "{bug:?}");
        }
    }
}
