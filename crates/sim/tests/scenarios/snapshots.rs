//! Tests that a leader creates a new snapshot when its existing snapshot file is corrupted or
//! missing.

use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::world::{HostId, KillMode};

use crate::sim::{Sim, ok};

/// Makes one of three members need a snapshot from the leader, and checks that it catches up after
/// `harm` is called for each of the leader's snapshot files.
fn one_needs_a_snapshot(harm: impl Fn(&Sim, HostId, &std::path::Path)) {
    let adjust = |_: &NodeSpec, config: &mut Config| config.entries_kept = 8;
    let mut sim = Sim::with(1, 3, |_| (), adjust, |_| ());
    let leader = sim.leader().unwrap();
    let behind = leader % 3 + 1;
    let had = sim.status(behind).applied + 1;
    sim.stop(behind, KillMode::Process);
    let value = "v".repeat(10_000);
    for _ in 0..40 {
        assert_eq!(sim.ask(leader, &["SET", "k", &value]).0, ok());
    }
    sim.until("the log is cut after what the other has", |sim| sim.status(leader).log_first > had);
    // Wait until nothing remains that would trigger another snapshot automatically.
    sim.run_for(std::time::Duration::from_secs(1));
    let host = sim.host(leader);
    let is_snapshot = |path: &std::path::PathBuf| path.to_string_lossy().contains("/snapshots/");
    for path in sim.world.disk(host).paths().into_iter().filter(is_snapshot) {
        harm(&sim, host, &path);
    }
    sim.start(behind);
    sim.run_for(std::time::Duration::from_millis(100));
    sim.until("the one that was behind has caught up", |sim| {
        sim.status(behind).applied == sim.status(leader).applied
    });
    assert!(sim.status(behind).snapshots_installed > 0);
    assert_eq!(sim.leader(), Some(leader));
}

/// The leader sent a corrupt snapshot forever, and the receiver rejected it forever. In seed 113 of
/// the campaign, two of three members needed the snapshot, so the cluster was down.
#[test]
fn a_leader_whose_snapshot_is_damaged_makes_another_one_when_it_is_refused() {
    one_needs_a_snapshot(|sim, host, path| {
        assert!(sim.world.disk(host).flip_bit(path).is_some(), "{}", path.display());
    });
}

/// Seeds 100252 and 100353: the file was missing, so it could never be sent.
#[test]
fn a_leader_whose_snapshot_has_vanished_makes_another_one() {
    one_needs_a_snapshot(|sim, host, path| {
        assert!(sim.world.disk(host).vanish(path), "{}", path.display());
    });
}
