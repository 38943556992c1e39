//! Defines the scenarios, such as a bootstrap or a restart, during which the failpoint tests kill a
//! node.

use std::fs;

use super::points::FailpointHit;
use super::walk::{FailpointRun, MEDIUM_BYTES, ScenarioEnd};
use crate::client::{NodeClient, Outcome};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, say, until};

/// Slightly more entries than the log retains before a snapshot.
pub(super) const BEHIND: usize = 1_200;
/// Slightly more than the size of a log segment.
pub(super) const ROLL_BYTES: usize = 66 << 20;
/// More than the part of a segment that a node rewrites at startup, which is one eighth.
pub(super) const LARGE_BYTES: usize = 12 << 20;
pub(super) const HEAVY_BYTES: usize = 6 << 20;

/// A sequence of events during which a node can be killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scenario {
    /// The node bootstraps a new cluster in a new directory.
    Bootstrap,
    /// The directory contains leftovers of an interrupted attempt to write its identity file.
    Leftovers,
    /// A bootstrap that was interrupted.
    HalfBootstrapped,
    /// A start after kill -9.
    Restart,
    /// Like [`Self::Restart`], but the log holds more than a node rewrites at startup, so the log
    /// continues in a new segment.
    LargeRestart,
    /// Small writes, and snapshots of them.
    Service,
    /// Large writes, which make the log roll over to new segments and truncate old ones.
    Rolling,
    /// Writes until the disk engine has flushed often enough for a compaction.
    Flushing,
    /// A node with a new directory joins a cluster whose log has been truncated.
    Joining,
    /// A member returns after the other members have truncated the log entries that it needs.
    LeftBehind,
    /// A flipped bit in the log of one member of three.
    Damage,
}

impl Scenario {
    pub(super) fn play(self, walk: &mut FailpointRun, point: Option<&FailpointHit>) -> ScenarioEnd {
        walk.arm(point);
        match self {
            Self::Bootstrap | Self::Leftovers | Self::HalfBootstrapped => {
                walk.cluster.kill(&walk.cluster.running());
                walk.clear();
                match self {
                    Self::Leftovers => walk.leave("identity.tmp"),
                    Self::HalfBootstrapped => walk.bootstrap_half_way(point),
                    _ => {}
                }
                walk.cluster.restart(walk.victim);
                survived(walk, &[FailpointRun::wait_until_it_serves, |walk| walk.write_some(3)])
            }
            Self::Restart | Self::LargeRestart => {
                // Write the data in a separate run of the node, before the run in which the
                // failpoint is armed.
                walk.arm_nothing();
                walk.restart_now();
                let bytes = if self == Self::Restart { 0 } else { LARGE_BYTES };
                let load = [
                    walk.wait_until_it_serves(),
                    walk.write_heavily(bytes, HEAVY_BYTES),
                    walk.write_some(20),
                ];
                assert_eq!(load, [ScenarioEnd::Survived; 3]);
                walk.arm(point);
                walk.restart_now();
                survived(walk, &[FailpointRun::wait_until_it_serves, |walk| walk.write_some(3)])
            }
            Self::Service => {
                walk.restart_now();
                survived(
                    walk,
                    &[
                        FailpointRun::wait_until_it_serves,
                        FailpointRun::lighten,
                        |walk| walk.write_some(30),
                        |walk| walk.write_heavily(30 * MEDIUM_BYTES, MEDIUM_BYTES),
                        FailpointRun::wait_for_a_snapshot,
                    ],
                )
            }
            Self::Rolling => {
                walk.restart_now();
                survived(
                    walk,
                    &[
                        FailpointRun::wait_until_it_serves,
                        |walk| walk.write_heavily(ROLL_BYTES, HEAVY_BYTES),
                        FailpointRun::wait_for_a_snapshot,
                    ],
                )
            }
            Self::Flushing => {
                walk.restart_now();
                survived(
                    walk,
                    &[FailpointRun::wait_until_it_serves, FailpointRun::write_until_flushed_often],
                )
            }
            Self::Joining => joining(walk),
            Self::LeftBehind => left_behind(walk),
            Self::Damage => damage(walk),
        }
    }
}

/// Runs `steps` in order, and stops early if the node dies.
pub(super) fn survived(
    walk: &mut FailpointRun,
    steps: &[fn(&mut FailpointRun) -> ScenarioEnd],
) -> ScenarioEnd {
    let died = steps.iter().any(|step| step(walk) == ScenarioEnd::Died);
    if died { ScenarioEnd::Died } else { ScenarioEnd::Survived }
}

/// Starts two members, truncates their logs, and then adds a third member as the victim.
pub(super) fn pair(flags: &[&str]) -> FailpointRun {
    let mut cluster = Cluster::with_flags(2, flags);
    say(&format!("again: {}", cluster.again()));
    leave_behind(&cluster);
    let victim = cluster.add(JoinMode::Join);
    cluster.wait_for_voters(3);
    let mut walk = FailpointRun::of(cluster, victim);
    assert_eq!(walk.write_some(20), ScenarioEnd::Survived);
    walk
}

/// Writes until every running node has truncated its log past the current last entry.
pub(super) fn leave_behind(cluster: &Cluster) {
    let running = cluster.running();
    let end = cluster.status(running[0]).unwrap().number("/log/last");
    let mut link = NodeClient::new(cluster.addr(cluster.leader_among(&running)));
    for step in 0..BEHIND {
        let outcome = link.call::<String>(&["SET", "behind", &step.to_string()]);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    // A leader retains its log for a minute if the member was still catching up when it was killed.
    until("logs are cut", 4 * LONG, || {
        for &node in &running {
            drop(link.call::<String>(&["SET", "behind", "more"]));
            let first = cluster.status(node)?.number("/log/first");
            if first <= end {
                return Err(format!("it begins at {first}, and is to begin after {end}"));
            }
        }
        Ok(())
    });
}

/// Removes the victim from the cluster, and joins a new node as its replacement.
pub(super) fn joining(walk: &mut FailpointRun) -> ScenarioEnd {
    let variables = walk.cluster.recipe(walk.victim).variables.clone();
    walk.cluster.kill(&[walk.victim]);
    let body = format!(r#"{{"addr":"{}"}}"#, walk.cluster.addr(walk.victim));
    until("the member is removed", LONG, || {
        let answer =
            crate::http::request(walk.cluster.addr(0), "POST /leave", &[], body.as_bytes());
        match answer.map_err(|error| error.to_string())? {
            done if done.status == 200 => Ok(()),
            other => Err(other.text()),
        }
    });
    walk.victim = walk.cluster.add_as(JoinMode::Join, |recipe| recipe.variables = variables);
    wait_for_the_vote(walk)
}

pub(super) fn wait_for_the_vote(walk: &mut FailpointRun) -> ScenarioEnd {
    let name = walk.cluster.recipe(walk.victim).name.clone();
    let victim = walk.victim;
    let end = walk.wait_for("the node has a vote", |cluster| {
        for node in [0, 1, victim] {
            let voters = cluster.status(node)?.voters();
            if voters.len() != 3 || !voters.contains(&name) {
                return Err(format!("{voters:?}"));
            }
        }
        Ok(())
    });
    if end == ScenarioEnd::Died { ScenarioEnd::Died } else { walk.write_some(3) }
}

pub(super) fn left_behind(walk: &mut FailpointRun) -> ScenarioEnd {
    walk.cluster.kill(&[walk.victim]);
    leave_behind(&walk.cluster);
    walk.cluster.restart(walk.victim);
    survived(
        walk,
        &[FailpointRun::wait_until_it_serves, FailpointRun::wait_for_the_old_state_to_go, |walk| {
            walk.write_some(3)
        }],
    )
}

pub(super) fn damage(walk: &mut FailpointRun) -> ScenarioEnd {
    let steps = walk.write_some(20);
    assert_eq!(steps, ScenarioEnd::Survived);
    walk.cluster.kill(&[walk.victim]);
    let manifest = walk.cluster.recipe(walk.victim).data_dir.join("log/manifest");
    let bytes = fs::read(&manifest).unwrap();
    // Corrupt both slots of the manifest, or the node would use the intact slot.
    fs::write(&manifest, bytes.iter().map(|byte| byte ^ 1).collect::<Vec<_>>()).unwrap();
    walk.cluster.restart(walk.victim);
    wait_for_the_vote(walk)
}
