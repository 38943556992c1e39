//! Tests the simulator itself with toy servers. The correct server must pass, the defect in every
//! other server must be detected, and every run must be reproducible.

use std::collections::BTreeSet;

use quorate_sim::fault::Profile;
use quorate_sim::run::{Report, plan, run, run_plan};
use quorate_sim::setup::{ExpiryCheck, RunSettings};
use quorate_sim::toy::{Defect, boot};
use quorate_sim::world::TraceMode;

fn setup(defect: Defect) -> RunSettings {
    RunSettings { lifetimes: ExpiryCheck::Ignored, ..RunSettings::new(boot(defect)) }
}

fn report(seed: u64, defect: Defect) -> Report {
    run(seed, &setup(defect), TraceMode::Digest)
}

/// Returns the properties that `defect` violates in any of the first `seeds` seeds.
fn broken(defect: Defect, seeds: u64) -> BTreeSet<&'static str> {
    let reports = (0..seeds).map(|seed| report(seed, defect));
    reports.flat_map(|it| it.judgement.violations).map(|violation| violation.property).collect()
}

#[test]
fn a_correct_toy_store_passes_the_checks() {
    for seed in 0..15 {
        let report = report(seed, Defect::None);
        assert!(report.is_good(), "seed {seed}: {:#?}", report.judgement.violations);
        assert_eq!(report.judgement.undecided, 0);
        let (done, _, unknown) = report.history.outcomes();
        assert!(done > 300 && unknown < done / 2, "{done} done, {unknown} unknown");
    }
}

#[test]
fn same_seed_produces_the_same_trace() {
    for seed in 0..4 {
        let setup = setup(Defect::None);
        let (one, two) = (run(seed, &setup, TraceMode::Text), run(seed, &setup, TraceMode::Text));
        assert!(one.lines > 1000);
        assert_eq!(one.digest, two.digest);
        assert!(one.text == two.text, "seed {seed}: the texts differ");
        assert_eq!(run(seed, &setup, TraceMode::Digest).digest, one.digest);
    }
}

#[test]
fn different_seeds_give_different_runs() {
    let digests: BTreeSet<u64> = (0..5).map(|seed| report(seed, Defect::None).digest).collect();
    assert_eq!(digests.len(), 5);
}

#[test]
fn stale_reads_are_found() {
    let broken = broken(Defect::StaleReads, 10);
    assert!(broken.contains("linearizable") && broken.contains("monotonic"), "{broken:?}");
}

#[test]
fn acknowledgement_before_the_sync_is_found() {
    let broken = broken(Defect::LazySync, 10);
    assert!(broken.contains("linearizable") && broken.contains("durable"), "{broken:?}");
}

#[test]
fn refused_write_that_is_applied_is_found() {
    let broken = broken(Defect::LyingRefusal, 3);
    assert!(broken.contains("linearizable") && broken.contains("honest"), "{broken:?}");
}

#[test]
fn non_atomic_transaction_is_found() {
    assert!(broken(Defect::TornBlocks, 3).contains("linearizable"));
}

#[test]
fn cluster_that_does_not_heal_is_found() {
    assert!(broken(Defect::StaysDown, 3).contains("live"));
}

#[test]
fn the_harsh_profile_runs_and_counts_its_faults() {
    // The toy has no other node to fetch its state from, so it may lose data here: this only tests
    // the simulator.
    let setup = RunSettings { profile: Profile::harsh(), ..setup(Defect::None) };
    for seed in 0..5 {
        let (one, two) =
            (run(seed, &setup, TraceMode::Digest), run(seed, &setup, TraceMode::Digest));
        assert_eq!((one.digest, &one.fault_counts), (two.digest, &two.fault_counts));
    }
}

#[test]
fn a_plan_with_its_faults_removed_runs_and_passes_the_checks() {
    let setup = setup(Defect::LazySync);
    let mut plan = plan(1, &setup);
    plan.faults.clear();
    let report = run_plan(1, &setup, &plan, TraceMode::Digest);
    assert!(report.is_good(), "without a fault, nobody notices");
}
