//! Provides the clusters and assertions for the directed tests of namespaces. A prefix is written
//! with its database, as in `0/a:`, and `|` separates the commands of a pipeline.

mod commands;
mod eviction;
mod quotas;
mod restores;
mod splits;

use std::time::Duration;

use quorate_api::namespace::NAMESPACES_FORMAT;
use quorate_engine::EngineKind;
use quorate_node::shards::ShardSplitPhase;
use quorate_sim::resp::Frame;

use crate::growth_faults::{comes_to_rest_with, cut_group, growable};
use crate::healing::order;
use crate::memory::send;
use crate::sim::{Sim, ok};
use crate::splits::{layout, right_when};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The databases in which [`fill`] writes [`keys`].
const DATABASES: [u8; 2] = [0, 3];

/// Starts an unsharded cluster of three nodes.
pub(crate) fn unsharded(seed: u64, engine: EngineKind) -> Sim {
    let mut sim =
        growable(seed, engine, 0, |_, config| config.scrub_every = Duration::from_hours(24));
    await_format(&mut sim);
    sim
}

fn await_format(sim: &mut Sim) {
    sim.until("the cluster format permits namespaces", |sim| {
        sim.statuses().iter().all(|status| status.format >= NAMESPACES_FORMAT)
    });
}

/// Sends an administrative command that the cluster must accept.
#[track_caller]
pub(crate) fn administer(sim: &mut Sim, command: &str) {
    assert_eq!(order(sim, command), ok(), "the reply to {command}");
}

/// Waits until all splits have ended, and every node has been told so.
#[track_caller]
pub(crate) fn settle(sim: &mut Sim, shards: u16) {
    sim.world.forget_steps();
    comes_to_rest_with(sim, shards);
    sim.run_for(SECOND);
}

/// Moves `prefixes` to a new namespace with a single shard.
#[track_caller]
fn split_off(sim: &mut Sim, prefixes: &str) {
    let shards = layout(sim).map.count().max(1) + 1;
    administer(sim, &format!("NAMESPACE 1 {prefixes}"));
    settle(sim, shards);
}

/// Runs the cluster until the first member has applied SPLIT.
#[track_caller]
pub(crate) fn await_split_entry(sim: &mut Sim) {
    right_when(sim, "a member applies SPLIT", |sim| {
        let members = sim.cluster.watch().members();
        let mut reports = members.iter().filter_map(|(.., node)| node.split_report());
        reports.any(|report| matches!(report.stage, ShardSplitPhase::Made { .. }))
    });
}

/// Starts a split with `command`, prevents the child from starting, and has the parent adopt the
/// keys again.
pub(crate) fn split_and_adopt(sim: &mut Sim, command: &str) {
    let shards = layout(sim).map.count();
    administer(sim, command);
    await_split_entry(sim);
    cut_group(sim, shards + 1, &[1, 2, 3]);
    sim.run_for(10 * SECOND);
    administer(sim, "ADOPT");
    settle(sim, shards);
    sim.world.wire().heal_all();
}

/// Formats a reply as words. An error begins with `-`.
pub(crate) fn text(frame: &Frame) -> String {
    match frame {
        Frame::Simple(word) | Frame::Bulk(word) => word.clone(),
        Frame::Error(message) => format!("-{message}"),
        Frame::Int(number) => number.to_string(),
        Frame::Nil => "nil".to_owned(),
        Frame::Array(frames) => Vec::from_iter(frames.iter().map(text)).join(" "),
    }
}

fn replies(sim: &mut Sim, node: u64, pipeline: &str) -> Vec<String> {
    send(sim, node, pipeline.split(" | ").map(str::to_owned)).iter().map(text).collect()
}

/// Asserts that no command of `pipeline` fails, and that the last reply is `expected`.
#[track_caller]
fn assert_reply(sim: &mut Sim, pipeline: &str, expected: &str) {
    let all = replies(sim, 2, pipeline);
    let is_right = all.last().unwrap() == expected && !all.iter().any(|it| it.starts_with('-'));
    assert!(is_right, "{pipeline}: the replies {all:?} should end with {expected:?}");
}

/// Asserts that `pipeline` gets a CROSSSLOT error that contains `detail`.
#[track_caller]
fn assert_cross_slot(sim: &mut Sim, pipeline: &str, detail: &str) {
    let all = replies(sim, 2, pipeline);
    let is_right = all.iter().any(|it| it.contains("CROSSSLOT") && it.contains(detail));
    assert!(is_right, "{pipeline}: the replies {all:?} lack a CROSSSLOT error with {detail:?}");
}

/// Returns sorted keys under nested prefixes, and directly before and after the range of `a:`.
fn keys() -> Vec<String> {
    let mut keys = Vec::new();
    for prefix in ["a", "a:", "a:b:", "a:b:c:", "a;", "c:"] {
        keys.extend(["", "0", "1", "2", "3", "z"].map(|suffix| format!("{prefix}{suffix}")));
    }
    keys.sort();
    keys
}

/// Writes [`keys`], each with its name as the value.
fn fill(sim: &mut Sim) {
    let sets = String::from_iter(keys().iter().map(|key| format!(" | SET {key} {key}")));
    for db in DATABASES {
        assert_reply(sim, &format!("SELECT {db}{sets}"), "OK");
    }
}

/// Asserts that a client of `node` finds each of [`keys`] exactly once, and no other key.
#[track_caller]
fn assert_filled(sim: &mut Sim, node: u64, context: &str) {
    let (count, names) = (keys().len(), keys().join(" "));
    for db in DATABASES {
        let all = replies(sim, node, &format!("SELECT {db} | MGET {names} | DBSIZE | KEYS *"));
        assert_eq!(all[1], names, "{context}: MGET in database {db}");
        assert_eq!(all[2], count.to_string(), "{context}: DBSIZE in database {db}");
        let mut listed = Vec::from_iter(all[3].split(' '));
        listed.sort_unstable();
        assert_eq!(listed, keys(), "{context}: KEYS in database {db}");
    }
}

/// Asserts that `scenario` fails with `bug` within `seeds` seeds, and passes without the bug.
#[cfg(feature = "planted-bugs")]
fn assert_found(bug: quorate_consensus::planted::PlantedBug, seeds: u64, scenario: fn(u64)) {
    let play = |seed: u64| {
        std::panic::catch_unwind(move || scenario(seed))
            .map_err(|_| "the scenario has failed with the message above".to_owned())
    };
    assert!(crate::random::finds(bug, 1..=seeds, play), "{seeds} seeds did not find {bug:?}");
}
