//! Splits random nested prefixes off an unsharded cluster while [`clients`] use the keys.
//!
//! A run draws all its splits first. Keys that share a namespace at the end have shared one at
//! every moment, so clients may combine these keys freely throughout the run.

mod clients;

use std::time::Duration;

use quorate_sim::check::splits::ended;
use quorate_sim::world::Random;

use self::clients::{Clients, FLUSHED_DB, KeyGroup};
use super::{Verdict, check_seeds, strike};
use crate::growth_faults::cut_group;
use crate::healing::order;
use crate::long::ENGINES;
use crate::namespaces::{
    SECOND, administer, await_split_entry, settle, split_and_adopt, unsharded,
};
use crate::sim::Sim;
use crate::splits::layout;

/// A database and a key prefix.
type Prefix = (u8, &'static str);

/// The first prefix always stays in the default namespace.
const PREFIXES: [Prefix; 12] = [
    (1, ""),
    (0, ""),
    (0, "a:"),
    (0, "a:b:"),
    (0, "a:b:c:"),
    (0, "c:"),
    (3, ""),
    (3, "a:"),
    (3, "a:b:"),
    (FLUSHED_DB, ""),
    (FLUSHED_DB, "a:"),
    (FLUSHED_DB, "a:b:"),
];
const NAMESPACES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultMode {
    None,
    Random,
}

#[derive(Debug)]
struct Namespace {
    prefixes: Vec<Prefix>,
    shards: u16,
}

impl Namespace {
    fn command(&self) -> String {
        let prefixes = self.prefixes.iter().map(|(db, prefix)| format!(" {db}/{prefix}"));
        format!("NAMESPACE {}{}", self.shards, String::from_iter(prefixes))
    }
}

/// Returns the position in `plan` of the namespace of `key`, or `None` for the default namespace.
fn namespace_of(plan: &[Namespace], (db, key): Prefix) -> Option<usize> {
    (0..=key.len()).rev().find_map(|length| {
        plan.iter().position(|namespace| namespace.prefixes.contains(&(db, &key[..length])))
    })
}

fn is_spread(plan: &[Namespace], namespace: Option<usize>) -> bool {
    namespace.is_some_and(|position| plan[position].shards > 1)
}

/// Draws namespace splits that are valid when executed in the returned order. One of the namespaces
/// is spread over two shards.
fn draw_plan(random: &mut Random) -> Vec<Namespace> {
    let (mut plan, spread) = (Vec::<Namespace>::new(), random.index(NAMESPACES));
    for position in 0..NAMESPACES {
        let mut prefixes = PREFIXES[1..].to_vec();
        prefixes.retain(|prefix| {
            let is_used = plan.iter().any(|namespace| namespace.prefixes.contains(prefix));
            !is_used && !is_spread(&plan, namespace_of(&plan, *prefix))
        });
        let Some(&first) = random.pick(&prefixes) else { break };
        let parent = namespace_of(&plan, first);
        prefixes.retain(|prefix| namespace_of(&plan, *prefix) == parent);
        // Always keep `a:` in `FLUSHED_DB` if it is eligible, so that every run divides that
        // database.
        prefixes.retain(|prefix| [first, (FLUSHED_DB, "a:")].contains(prefix) || random.one_in(5));
        plan.push(Namespace { prefixes, shards: if position == spread { 2 } else { 1 } });
    }
    plan
}

/// Returns a group of keys for each single-shard namespace, and for each shard of a namespace with
/// several shards.
fn applications(plan: &[Namespace]) -> Vec<KeyGroup> {
    let mut all = Vec::new();
    for namespace in (0..plan.len()).map(Some).chain([None]) {
        let mut prefixes = PREFIXES.to_vec();
        prefixes.retain(|it| it.0 != FLUSHED_DB && namespace_of(plan, *it) == namespace);
        if !prefixes.is_empty() {
            let tags: &[&str] = if is_spread(plan, namespace) { &["{k0}", "{k2}"] } else { &[""] };
            all.extend(tags.iter().map(|tag| KeyGroup::new(&prefixes, tag)));
        }
    }
    all
}

/// Starts a split and cancels the split. The cluster refuses a cancellation that comes too late.
fn split_and_cancel(sim: &mut Sim, random: &mut Random, command: &str) {
    administer(sim, command);
    sim.run_for(random.duration(Duration::ZERO..SECOND / 2));
    eprintln!("CANCEL: {:?}", order(sim, "CANCEL"));
    sim.until("the cancelled split has ended", |sim| ended(&layout(sim)).is_none());
    let shards = layout(sim).map.count();
    settle(sim, shards);
}

/// Injects one fault into the split that has just been requested.
fn disturb(sim: &mut Sim, random: &mut Random) {
    if random.one_in(3) {
        sim.run_for(random.duration(Duration::ZERO..SECOND));
    } else {
        await_split_entry(sim);
    }
    if random.one_in(2) {
        eprintln!("{:?}: a node fails", sim.world.now());
        return strike(sim, random, None);
    }
    // A node that is cut off from the root group routes with an old shard map. On a node that is
    // cut off from the parent shard, the parent's replica lags.
    let parent = layout(sim).split.map_or(0, |split| split.parent.0);
    let (group, node) = (if random.one_in(3) { parent } else { 0 }, random.within(1..4));
    eprintln!("{:?}: n{node} is cut off from group {group}", sim.world.now());
    cut_group(sim, group, &[node]);
    sim.run_for(random.duration(SECOND / 10..2 * SECOND));
    sim.world.wire().heal_all();
}

fn play(seed: u64, faults: FaultMode) -> Verdict {
    let random = &mut Random::new(seed, "namespaces");
    let plan = draw_plan(random);
    let sim = &mut unsharded(seed, ENGINES[usize::from(seed % 2 == 1)]);
    let clients = Clients::start(sim, applications(&plan));
    sim.run_for(SECOND / 2);
    let mut shards = 1;
    for namespace in &plan {
        let command = namespace.command();
        eprintln!("{:?}: {command}", sim.world.now());
        match random.below(4) {
            0 => split_and_cancel(sim, random, &command),
            1 if faults == FaultMode::Random && shards > 1 => split_and_adopt(sim, &command),
            _ => {}
        }
        shards += namespace.shards;
        if layout(sim).map.count() < shards {
            administer(sim, &command);
            if faults == FaultMode::Random {
                disturb(sim, random);
            }
        }
        settle(sim, shards);
        clients.note_recovery();
    }
    clients.finish(sim, faults)
}

#[test]
fn without_faults_no_client_notices_splits_or_cancellations() {
    check_seeds(4, |seed| play(seed, FaultMode::None));
}

#[test]
fn each_namespace_is_linearizable_under_faults_and_adoptions() {
    check_seeds(6, |seed| play(seed, FaultMode::Random));
}
