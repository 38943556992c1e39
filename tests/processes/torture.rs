//! Tests real processes under random faults that a seed selects. The simulator's clients send
//! the seed's command families to all nodes, and the simulator's checks verify the replies.
//!
//! Each *episode* starts a new cluster, injects faults for a period (the *storm*), lets the cluster
//! recover, reads the final values and runs the checks. While processes, network links, clocks and
//! disks fail, operators ([`operator`]) add, remove, replace, promote and demote members, and
//! transfer leadership. At the end, the membership must match the responses that the operators
//! received, and removed nodes must not have rejoined.
//!
//! CI runs one short episode with three nodes and one with five.
//! `cargo xtask torture --minutes 10 --seed 7` runs consecutive episodes. If the host does not
//! support namespaces, strace or libfaketime, the test omits the corresponding faults and reports
//! the omission.

mod fault;
mod kept;
mod nemesis;
mod operator;
mod roster;

use std::time::{Duration, Instant};

use quorate_sim::client::ClientContext;
use quorate_sim::client::swarm::EnabledFamilies;

use self::kept::LongLivedKeys;
use self::nemesis::{Nemesis, SPARES};
use crate::patience::say;
use crate::process::NodeConfig;
use crate::seed;
use crate::sessions::Sessions;
use crate::wall_clock;
use crate::wire::VirtualNet;

const SESSIONS: u32 = 8;
/// The operations that must complete per planned second of faults. The storm is extended until they
/// have.
const DONE_A_SECOND: u64 = 20;
/// A storm may last this many times as long as planned, because a busy machine gets little done.
const STRETCH_MAX: u32 = 4;
/// The minimum number of fault kinds that must occur. A storm injects about 20 faults in 10
/// seconds.
const KINDS_MIN: usize = 4;
/// The number of key groups for which the linearizability search may give up. It normally gives up
/// on none.
const UNDECIDED_MAX: u64 = 1;
/// The duration of the faults in a short run. A long run uses [`LONG_STORM`].
const SHORT_STORM: Duration = Duration::from_secs(10);
const LONG_STORM: Duration = Duration::from_secs(25);

const MINUTES: &str = "QUORATE_TORTURE_MINUTES";
const NODES: &str = "QUORATE_TORTURE_NODES";
const ENGINE: &str = "QUORATE_TORTURE_ENGINE";

/// The parameters of one episode.
#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    nodes: usize,
    storm: Duration,
    /// The storage engine, if it is not the default. `mixed` alternates between both engines.
    engine: Option<String>,
}

impl Plan {
    /// The command that runs this episode alone.
    fn again(&self) -> String {
        let engine = self.engine.as_ref().map(|engine| format!(" --engine {engine}"));
        let engine = engine.unwrap_or_default();
        format!("cargo xtask torture --seed {} --nodes {}{engine}", self.seed, self.nodes)
    }

    /// The command families that the clients use besides registers and counters. One seed in four,
    /// including the default seed, uses all families.
    fn families(&self) -> EnabledFamilies {
        if self.seed % 4 == 1 { EnabledFamilies::all() } else { EnabledFamilies::drawn(self.seed) }
    }

    fn choose_engine(&self, node: usize, recipe: &mut NodeConfig) {
        let engine = match self.engine.as_deref() {
            Some("mixed") if node % 2 == 1 => "disk",
            Some("mixed") => "memory",
            Some(engine) => engine,
            None => return,
        };
        recipe.set(&["--engine", engine]);
    }
}

fn episode(plan: &Plan) {
    say(&format!("again: {} ({} s)", plan.again(), plan.storm.as_secs()));
    let library = wall_clock::library();
    match VirtualNet::between(plan.nodes + SPARES, plan.seed) {
        Some(mut wire) => wire.run(|wire| play(plan, Some(wire), library.as_deref())),
        None => play(plan, None, library.as_deref()),
    }
}

fn play(plan: &Plan, wire: Option<&mut VirtualNet>, library: Option<&str>) {
    let mut nemesis = Nemesis::new(plan, wire, library);
    let kept = LongLivedKeys::set(&nemesis.cluster);
    let families = plan.families();
    let configure = |clients| ClientContext { families, ..clients };
    let sessions = Sessions::start_with(nemesis.cluster.addrs(), SESSIONS, plan.seed, configure);
    let least = DONE_A_SECOND * plan.storm.as_secs();
    nemesis.rage(plan.storm, STRETCH_MAX * plan.storm, || sessions.done() >= least);
    nemesis.make_peace();
    let verdict = sessions.judged(nemesis.member_addrs());
    nemesis.look_after_the_dead();
    say(&format!(
        "{} nodes, {} operations done, {} not applied, {} unknown; {} placed by revisions, {} loose, {} undecided groups; \
         {:?}; orders: {:?}",
        plan.nodes,
        verdict.done,
        verdict.not_applied,
        verdict.unknown,
        verdict.placed,
        verdict.loose,
        verdict.undecided,
        nemesis.tally,
        nemesis.verdicts
    ));
    say(&format!("{} requests of the families {} done", verdict.swarm_done, plan.families()));
    assert!(plan.families().is_empty() || verdict.swarm_done > 0, "the swarm did nothing");
    let mut wrong: Vec<_> = verdict.violations.iter().map(ToString::to_string).collect();
    wrong.extend(kept.violations(&nemesis.cluster));
    wrong.extend(nemesis.violations());
    assert!(wrong.is_empty(), "again: {}\n{}", plan.again(), wrong.join("\n"));
    assert!(
        verdict.done >= least,
        "{} operations were done: too few to prove anything",
        verdict.done
    );
    assert!(
        verdict.undecided <= UNDECIDED_MAX,
        "{} groups of keys are undecided",
        verdict.undecided
    );
    assert!(
        verdict.placed > 2 * verdict.loose,
        "{} operations were judged by revisions, {} by nothing",
        verdict.placed,
        verdict.loose
    );
    assert!(nemesis.tally.len() >= KINDS_MIN, "too little happened: {:?}", nemesis.tally);
    nemesis.cluster.wait_until_equal();
    nemesis.prove_that_who_is_gone_stays_away();
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn number(name: &str) -> Option<u64> {
    variable(name)
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

fn short(nodes: usize, engine: Option<&str>) -> Plan {
    let engine = variable(ENGINE).or(engine.map(str::to_owned));
    Plan { seed: seed::get(), nodes, storm: SHORT_STORM, engine }
}

#[test]
fn three_nodes_stay_consistent_under_random_faults() {
    episode(&short(3, None));
}

#[test]
fn five_nodes_stay_consistent_under_random_faults() {
    episode(&short(5, Some("mixed")));
}

/// The soak test that `cargo xtask torture` runs.
#[test]
#[ignore = "takes as long as it is told to: cargo xtask torture --minutes 10"]
fn clusters_stay_consistent_through_a_long_soak_of_random_faults() {
    let minutes = number(MINUTES).unwrap_or(0);
    let ends = Instant::now() + Duration::from_secs(60 * minutes);
    let first = seed::configured().unwrap_or_else(seed::fresh);
    for seed in first.. {
        let drawn = if seed % 2 == 0 { 3 } else { 5 };
        let nodes = number(NODES).map_or(drawn, |nodes| usize::try_from(nodes).unwrap());
        episode(&Plan { seed, nodes, storm: LONG_STORM, engine: variable(ENGINE) });
        if Instant::now() >= ends {
            return;
        }
    }
}
