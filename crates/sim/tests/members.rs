//! Runs real nodes in the simulator with a few seeds, as a smoke test. CI runs many more seeds with
//! the simulator's binary.

use quorate_sim::campaign::Campaign;
use quorate_sim::client::swarm::CommandFamily;
use quorate_sim::engines::EngineMix;
use quorate_sim::fault::{FaultKind, Plan};
use quorate_sim::member::boot;
use quorate_sim::run::{plan, run};
use quorate_sim::setup::RunSettings;
use quorate_sim::world::TraceMode;

#[test]
fn a_single_real_node_passes_all_checks() {
    let setup = RunSettings { nodes: 1, ..RunSettings::new(boot()) };
    for seed in 0..5 {
        let report = run(seed, &setup, TraceMode::Digest);
        assert!(report.is_good(), "seed {seed}: {:#?}", report.judgement.violations);
    }
}

#[test]
fn three_real_nodes_pass_all_checks() {
    for seed in 0..3 {
        let report = run(seed, &RunSettings::new(boot()), TraceMode::Digest);
        assert!(report.is_good(), "seed {seed}: {:#?}", report.judgement.violations);
        assert!(report.history.outcomes().0 > 300, "seed {seed}: {:?}", report.history.outcomes());
    }
}

#[test]
fn a_cluster_grows_to_nine_nodes_and_twelve_shards_under_faults() {
    let campaign = Campaign { profile: Some("nine".to_owned()), ..Campaign::default() };
    let (outcome, _) = campaign.run(0, TraceMode::Digest).expect("a profile");
    assert_eq!(outcome.violations, [], "{}", campaign.command(0));
    assert!(outcome.branches.contains_key("it ended with 9 machines, 12 shards"));
    assert!(outcome.fault_counts.total() > 10 && outcome.operations.0 > 300, "{outcome:#?}");
}

fn has(plan: &Plan, kinds: &[FaultKind]) -> bool {
    plan.faults.iter().any(|fault| kinds.contains(&fault.kind))
}

/// A predicate that selects the seeds whose setup and plan the test needs.
type SeedFilter = dyn Fn(&RunSettings, &Plan) -> bool;

#[test]
fn runs_are_deterministic_for_every_kind_of_setup() {
    let wanted: [(&str, &SeedFilter); 9] = [
        ("one node", &|setup, _| setup.nodes == 1),
        ("five nodes, leases", &|setup, _| setup.nodes == 5 && setup.lease),
        ("seven nodes", &|setup, _| setup.nodes == 7),
        ("damage on disk engines", &|setup, plan| {
            setup.engines == EngineMix::Disk
                && has(plan, &[FaultKind::FlipBit, FaultKind::StrayWrite])
        }),
        ("members that come and go", &|_, plan| {
            has(plan, &[FaultKind::ReplaceNode]) && has(plan, &[FaultKind::SucceedNode])
        }),
        ("shards", &|setup, plan| {
            setup.shards == 2 && setup.nodes == 3 && has(plan, &[FaultKind::CutGroup])
        }),
        ("splits and moves", &|setup, plan| {
            let has_both = has(plan, &[FaultKind::AtSplit]) && has(plan, &[FaultKind::AtMove]);
            setup.shards == 0 && setup.nodes == 3 && has_both
        }),
        ("scripts, queues and eviction", &|setup, plan| {
            let families = [CommandFamily::Scripts, CommandFamily::Queues, CommandFamily::Eviction];
            families.into_iter().all(|family| setup.families.contains(family))
                && has(plan, &[FaultKind::AtLeaderState])
        }),
        ("everybody rests", &|_, plan| !plan.rests().is_zero()),
    ];
    for (what, fits) in wanted {
        let setup = |seed| Campaign::default().setup(seed).expect("no profile is needed");
        let seed = (0..2_000).find(|seed| fits(&setup(*seed), &plan(*seed, &setup(*seed))));
        let seed = seed.unwrap_or_else(|| panic!("{what}: no seed"));
        let (setup, text) = (setup(seed), TraceMode::Text);
        assert!(setup.web, "every third session speaks HTTP");
        let (one, two) = (run(seed, &setup, text), run(seed, &setup, text));
        assert_eq!(one.digest, two.digest, "{what}: seed {seed}");
        assert!(one.text == two.text, "{what}: seed {seed}: the texts differ");
        assert!(one.text.lines().count() > 1_000, "{what}: seed {seed}");
    }
}
