//! Tests that the simulator detects deliberately injected (*planted*) bugs. The check of the
//! property that a bug violates must find the bug within a given number of seeds, and the same seed
//! must pass without the bug.
//!
//! By default, these tests search only for the bugs that many seeds expose. `cargo xtask planted`
//! searches for all bugs. `PLANTED=ReplyBeforeFsync cargo xtask planted` searches for one bug and
//! reports every seed that exposes it, and adding `SEED=7` also prints that seed's trace. If
//! `PLANTED` lists several comma-separated names, each search stops at the first seed that exposes
//! the bug.
#![allow(clippy::print_stdout, reason = "what was found is what the tests tell")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_consensus::planted::PlantedBug;
use quorate_sim::campaign::{CONTROL, Campaign, Outcome};
use quorate_sim::client::swarm::EnabledFamilies;
use quorate_sim::setup::Durability;
use quorate_sim::world::TraceMode;

/// Where to search for a bug, and what must be found.
#[derive(Clone, Copy, Debug)]
struct BugSearch {
    /// The profile to run. `None` uses all faults, on the clusters that the seeds choose.
    profile: Option<&'static str>,
    /// The command families, as for `--families`. With `None`, each seed chooses its own.
    families: Option<&'static str>,
    /// The bug must be found within this many seeds.
    seeds: u64,
    /// The properties of which at least one must be violated.
    properties: &'static [&'static str],
}

impl BugSearch {
    /// Searches `seeds` of `profile` with registers and counters alone, which is fastest.
    const fn new(profile: &'static str, seeds: u64, properties: &'static [&'static str]) -> Self {
        Self { profile: Some(profile), families: Some("none"), seeds, properties }
    }

    fn campaign(self, planted: Option<PlantedBug>) -> Campaign {
        let profile = self.profile.map(str::to_owned);
        let families =
            self.families.map(|names| EnabledFamilies::parse(names).expect("known families"));
        Campaign { planted, profile, families, failed_max: u64::MAX, ..Campaign::default() }
    }
}

/// Bugs that only few seeds find, which takes minutes.
const RARE: &[PlantedBug] = &[
    PlantedBug::VoteNotPersisted,
    PlantedBug::LeaseFromReceiveTimes,
    PlantedBug::ReadBeforeOwnTermCommit,
    PlantedBug::ApplyBeforeCommit,
    PlantedBug::MembersWithoutJoint,
    PlantedBug::TornTailAccepted,
    PlantedBug::ReadPlacedTooLate,
    PlantedBug::DeposedLeaderForwardsFirst,
];

/// The bugs that the tests in `scenarios` find, because they need clients that these campaigns
/// lack. The first one, `Misroutes`, must be harmless.
const ELSEWHERE: &[PlantedBug] = &[
    PlantedBug::Misroutes,
    PlantedBug::TicketsHandedInEarly,
    PlantedBug::PopsUnconfirmed,
    PlantedBug::PopTimesOutEarly,
    PlantedBug::ElementNotReturned,
    PlantedBug::ElementReturnedTwice,
    PlantedBug::PermitLeaksAtElection,
    PlantedBug::ReadOvertakesWaitingWrite,
    PlantedBug::NoBudget,
    PlantedBug::SnapshotKeepsCaches,
    PlantedBug::CutOffKeepsCaches,
    PlantedBug::AnyAskerConfirms,
    PlantedBug::AnswerServesLaterReads,
    PlantedBug::CommitWithoutTerm,
    PlantedBug::ViewTakenLate,
    PlantedBug::CarriedTwice,
    PlantedBug::PushInDoubtIsSure,
    PlantedBug::TransactionIsSure,
    PlantedBug::LeftClientsOvertaken,
    PlantedBug::AttemptRefusedBehindPush,
    PlantedBug::BatchCannotEnd,
    PlantedBug::CeilingIgnored,
    PlantedBug::RestOfBatchLost,
    PlantedBug::OverdueBundleWaits,
    PlantedBug::SpareWritesOnLoop,
    PlantedBug::KeptVmRunsOldFunction,
    PlantedBug::ResumeSkipsLostPieces,
    PlantedBug::SwapInTwoSteps,
    PlantedBug::UncommittedArchived,
    PlantedBug::LogCutBeforeArchive,
    PlantedBug::MissingFileIgnored,
    PlantedBug::JumpFromTarget,
    PlantedBug::RepeatOvertakes,
    PlantedBug::RemovalOnStaleShard,
    PlantedBug::RemovalOnStaleRoot,
    PlantedBug::DropsOnRootsWish,
    PlantedBug::MoveTakesVoteFirst,
    PlantedBug::HealsOnOwnWord,
    PlantedBug::LeaderCopiesNothing,
    PlantedBug::ReadOvertakesSplit,
    PlantedBug::NoCheckAtApply,
    PlantedBug::SlotsBackAfterTimeout,
    PlantedBug::RemovalBeforeSplitEnds,
    PlantedBug::NoCheckInWithoutTable,
    PlantedBug::UnforkedIgnoresRemoval,
    PlantedBug::ShardPromotesFirst,
    PlantedBug::CoverageUnchecked,
    PlantedBug::OldVersionAccepted,
    PlantedBug::ScriptLeavesNamespace,
    PlantedBug::RemovalByShortestPrefix,
    PlantedBug::ScanTakesHighestCursor,
    PlantedBug::RetryOvertakesInNamespace,
    PlantedBug::EvictIgnoresCacheList,
    PlantedBug::RecoveryKeepsPrefixTwice,
    PlantedBug::RenameBypassesIndexes,
];

/// The profiles that must pass without a planted bug. In `beyond`, clocks drift more than leases
/// allow, but all reads without a lease must still be correct.
const PROFILES: &[&str] = &[
    "lease",
    "answers",
    "handover",
    "members",
    "power",
    "cut",
    "doubt",
    "beyond",
    "versioned",
    "policy",
    "shards",
    "shard-members",
    "steps",
];

/// The properties whose violation is visible to clients.
const CLIENTS: &[&str] = &["linearizable", "durable", "honest", "once", "monotonic"];

const fn place(bug: PlantedBug) -> BugSearch {
    let everywhere =
        BugSearch { profile: None, families: Some("none"), seeds: 150, properties: CLIENTS };
    let pubsub = BugSearch { families: Some("pubsub"), ..everywhere };
    let scripts = BugSearch { families: Some("scripts"), ..everywhere };
    let versioned = BugSearch::new("versioned", 60, &["watch"]);
    let groups = BugSearch::new("groups", 40, CLIENTS);
    match bug {
        PlantedBug::MisroutedWriteApplied => BugSearch { properties: &["ownership"], ..groups },
        PlantedBug::MisroutedReadAnswered
        | PlantedBug::SetsChangePlaces
        | PlantedBug::PartIsNotApplied => groups,
        PlantedBug::LostShardKeepsInstance => {
            BugSearch { properties: &["bootstrapped once"], ..groups }
        }
        PlantedBug::RemovalIgnoresShards => BugSearch { properties: &["removed last"], ..groups },
        PlantedBug::ShardsKeepVotes => BugSearch { properties: &["shard votes"], ..groups },
        PlantedBug::LeadsStay => BugSearch::new("shard-members", 40, &["leads"]),
        PlantedBug::ForkOneEntryLate => BugSearch::new("steps", 40, &["fork"]),
        PlantedBug::AnsweredBeforeCopy => BugSearch { properties: &["every shard"], ..groups },
        PlantedBug::AnswersOvertake => BugSearch { properties: &["replies"], ..groups },
        PlantedBug::WatchSplitsRevisions => versioned,
        PlantedBug::WatchSkipsCompacted => BugSearch::new("versioned", 60, &["watch", "progress"]),
        PlantedBug::WatchWithoutBarrier => BugSearch { properties: &["revisions"], ..versioned },
        PlantedBug::PassWithoutPrevKv => BugSearch { properties: &["previous value"], ..versioned },
        PlantedBug::ProgressBeforeEvents | PlantedBug::ProgressBelowStart => {
            BugSearch { properties: &["progress"], ..versioned }
        }
        PlantedBug::LeaseClockCountsAgain => BugSearch { properties: &["lock"], ..versioned },
        PlantedBug::LeaseByTicks => BugSearch { profile: Some("lease"), seeds: 300, ..everywhere },
        PlantedBug::LeaseFromReceiveTimes => BugSearch { profile: Some("answers"), ..everywhere },
        PlantedBug::LeaseKeptDuringTransfer => {
            BugSearch { profile: Some("handover"), seeds: 100, ..everywhere }
        }
        PlantedBug::MembersWithoutJoint => {
            BugSearch { profile: Some("members"), seeds: 300, ..everywhere }
        }
        PlantedBug::ReadBeforeOwnTermCommit | PlantedBug::ReadPlacedTooLate => {
            BugSearch { seeds: 400, ..everywhere }
        }
        PlantedBug::ReadWithoutQuorum | PlantedBug::TimeoutIsNotApplied => {
            BugSearch { seeds: 200, ..everywhere }
        }
        PlantedBug::VoteNotPersisted => {
            BugSearch { seeds: 400, properties: &["one vote per term"], ..everywhere }
        }
        PlantedBug::TornTailAccepted => {
            BugSearch::new("power", 600, &["log matching", "state machine safety"])
        }
        // The log is compacted before a snapshot covers its entries, so after a mere power failure
        // the node reports corruption. Acknowledged data is lost if this happens to a single-node
        // cluster or to all nodes.
        PlantedBug::LogCutTooEarly => BugSearch::new("cut", 150, &["whole"]),
        // An unsynced write is lost only if the power fails on a majority before the sync.
        PlantedBug::ReplyBeforeFsync => BugSearch::new("power", 60, CLIENTS),
        // The leader must have an unproposed entry or a speculative execution in progress. Commands
        // on registers and counters never cause either.
        PlantedBug::DeposedLeaderForwardsFirst => {
            BugSearch { families: None, properties: &["honest", "once", "order"], ..everywhere }
        }
        // The bug returns a stale length for an append-only list, which contradicts the order of
        // the list's elements.
        PlantedBug::RehearsalSkipsBarrier => BugSearch { properties: &["order"], ..scripts },
        PlantedBug::GapIgnored => BugSearch { properties: &["delivered"], ..pubsub },
        PlantedBug::RollbackKeepsMessages => BugSearch { properties: &["once"], ..pubsub },
        PlantedBug::ClockStepNotReplicated => {
            BugSearch { families: Some("deadlines"), properties: &["replies"], ..everywhere }
        }
        PlantedBug::DoubtIgnored => BugSearch { profile: Some("doubt"), ..everywhere },
        PlantedBug::TimestampsAhead => {
            BugSearch { profile: Some("power"), properties: &["lifetime"], ..everywhere }
        }
        PlantedBug::SnapshotOverlays | PlantedBug::SnapshotWithoutIndex => {
            BugSearch { properties: &["state machine safety"], ..everywhere }
        }
        _ => everywhere,
    }
}

/// Runs the seeds of the search `place`, and calls `hear` for each seed that violates one of
/// `place.properties`, or any property if that list is empty. Stops at the first violating seed
/// unless `all` is set.
fn search(
    planted: Option<PlantedBug>,
    place: BugSearch,
    all: bool,
    mut hear: impl FnMut(&Outcome, &str),
) {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let campaign = place.campaign(planted);
    let stop = AtomicBool::new(false);
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let goes_on = |seed| seed < place.seeds && !stop.load(Ordering::Relaxed);
    campaign.run_many(0, jobs, goes_on, |outcome| {
        let named = |property| place.properties.is_empty() || place.properties.contains(property);
        if let Some(it) = outcome.violations.iter().find(|it| named(&it.property)) {
            stop.store(!all, Ordering::Relaxed);
            hear(&outcome, &it.to_string());
        }
    });
    std::panic::set_hook(hook);
}

/// Searches for `bugs`, and fails when one is not found. With `all`, every seed that finds one is
/// reported.
fn find(bugs: impl IntoIterator<Item = PlantedBug>, all: bool) {
    let mut missed = Vec::new();
    for bug in bugs.into_iter().filter(|bug| !ELSEWHERE.contains(bug)) {
        let (place, mut found) = (place(bug), BTreeMap::new());
        search(Some(bug), place, all, |outcome, violation| {
            let line = violation.lines().next().unwrap_or_default();
            found.insert(outcome.seed, format!("{line:.300}"));
        });
        match found.first_key_value() {
            Some((seed, line)) => {
                println!("{bug:?}: seed {seed} of {}: {line}", place.seeds);
                // The control: the seed must pass without the bug.
                let campaign = place.campaign(None);
                let (without, _) = campaign.run(*seed, TraceMode::Digest).expect("a profile");
                assert!(without.violations.is_empty(), "{seed}: {:#?}", without.violations);
                found.iter().skip(1).for_each(|(seed, line)| println!("    seed {seed}: {line}"));
            }
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Checks that every profile passes without a planted bug. Campaigns with all faults have their own
/// control.
fn pass_without_a_bug(seeds: u64) {
    for profile in PROFILES {
        let mut found = Vec::new();
        let place = BugSearch { families: None, ..BugSearch::new(profile, seeds, &[]) };
        search(None, place, false, |outcome, violation| {
            found.push(format!("seed {} of {profile}: {violation}", outcome.seed));
        });
        assert!(found.is_empty(), "{found:#?}");
    }
}

#[test]
fn the_simulator_finds_every_planted_bug_that_is_not_rare() {
    find(PlantedBug::ALL.iter().copied().filter(|bug| !RARE.contains(bug)), false);
}

/// The `list` and `lease` properties have no planted bugs of their own, so reuse other bugs.
#[test]
fn the_checkers_find_an_inconsistent_key_listing_and_an_early_lease_expiry() {
    for (bug, properties) in
        [(PlantedBug::SnapshotOverlays, &["list"]), (PlantedBug::LeaseClockCountsAgain, &["lease"])]
    {
        let (place, mut found) = (BugSearch::new("versioned", 60, properties), None);
        search(Some(bug), place, false, |outcome, _| found = Some(outcome.seed));
        println!("{properties:?}: seed {}", found.expect("not found"));
    }
}

#[test]
fn the_pubsub_checker_finds_a_router_that_reorders_replies_from_shards() {
    let place = BugSearch::new("groups", 40, &["messages"]);
    let mut found = None;
    search(Some(PlantedBug::AnswersOvertake), place, false, |outcome, _| {
        found = Some(outcome.seed);
    });
    println!("messages: seed {}", found.expect("not found"));
}

/// Shards refuse keys that they do not own, so a wrong shard map only causes delays.
#[test]
fn misrouted_commands_are_refused_by_the_shard_and_violate_no_invariant() {
    let (planted, profile) = (Some(PlantedBug::Misroutes), Some("groups".to_owned()));
    let campaign = Campaign { planted, profile, ..Campaign::default() };
    for seed in 0..2 {
        let (outcome, _) = campaign.run(seed, TraceMode::Digest).expect("a profile");
        assert_eq!(outcome.violations, [], "seed {seed}");
        let refused = outcome.branches.keys().any(|said| said.contains("this member does not"));
        assert!(refused, "seed {seed}: {:#?}", outcome.branches);
    }
}

#[test]
fn without_a_bug_the_first_seeds_of_every_profile_pass() {
    pass_without_a_bug(3);
}

#[test]
#[ignore = "minutes: cargo xtask planted"]
fn every_planted_bug_is_found() {
    let Ok(name) = std::env::var("PLANTED") else {
        return find(PlantedBug::ALL.iter().copied(), false);
    };
    let named = |name: &str| {
        let bug = PlantedBug::ALL.iter().copied().find(|bug| format!("{bug:?}") == name);
        bug.unwrap_or_else(|| panic!("{name} is none of {:?}", PlantedBug::ALL))
    };
    if name.contains(',') {
        return find(name.split(',').map(named), false);
    }
    let bug = named(&name);
    let Ok(seed) = std::env::var("SEED") else { return find([bug], true) };
    let campaign = place(bug).campaign(Some(bug));
    let ran = campaign.run(seed.parse().expect("a number"), TraceMode::Story);
    println!("{}", ran.expect("a profile").1.text);
}

#[test]
#[ignore = "minutes: cargo xtask planted"]
fn without_a_bug_many_seeds_of_every_profile_pass() {
    pass_without_a_bug(80);
}

/// A negative control: stopped clocks invalidate leases, and the simulator must detect that.
#[test]
#[ignore = "minutes: cargo xtask planted"]
fn the_simulator_finds_violations_if_clock_drift_exceeds_the_lease_bound() {
    let place = BugSearch::new(CONTROL, 200, CLIENTS);
    let mut found = BTreeMap::new();
    search(None, place, false, |outcome, violation| {
        let line = violation.lines().next().unwrap_or_default();
        found.insert(outcome.seed, format!("{line:.300}"));
    });
    println!("beyond: {:?}", found.first_key_value());
    assert!(!found.is_empty(), "not found within {} seeds", place.seeds);
}

/// The number of seeds within which disks that ignore syncs must be detected. Few seeds lose a
/// write, and any change to the disk operations changes which ones do. The search stops at the
/// first.
const LYING_SEEDS: u64 = 250;

/// A negative control: if disks ignore syncs, the checks must find lost acknowledged writes.
/// Liveness fails first, because a node that detects the loss refuses to serve, but that alone does
/// not count. With only power failures, some nodes detect nothing.
#[test]
#[ignore = "minutes: cargo xtask planted"]
fn lying_disks_are_found() {
    let profile = Some("power".to_owned());
    let campaign = Campaign { profile, disks: Durability::Lying, ..Campaign::default() };
    let mut seen = BTreeSet::new();
    let found = (0..LYING_SEEDS).find(|seed| {
        let (outcome, _) = campaign.run(*seed, TraceMode::Digest).expect("a profile");
        seen.extend(outcome.violations.iter().map(|violation| violation.property));
        seen.contains("durable") || seen.contains("linearizable")
    });
    println!("found at {found:?}");
    assert!(found.is_some(), "only {seen:?}");
}
