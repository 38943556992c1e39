//! Tests that a member is not suspected of having lost log entries when its handshake is older than
//! acknowledgements that it sent on another connection.

use std::time::Duration;

use crate::sim::{Sim, ok};

/// A follower acknowledged entries on one connection during the handshake of another. Its handshake
/// data was prepared earlier, so it reported fewer entries than it had acknowledged by the time the
/// leader read it. The follower was then told that its disk had gone back in time and that it
/// should be removed. This lasted longer with a slower network and more writes, and its clients
/// could not write meanwhile.
#[test]
fn a_handshake_concurrent_with_acknowledgements_is_not_mistaken_for_a_disk_rollback() {
    for seed in 1..=4 {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let follower = leader % 3 + 1;
        let (from, to) = (sim.host(follower), sim.host(leader));
        for (one, two) in [(from, to), (to, from)] {
            sim.world.wire().slow(one, two, 3);
        }
        for client in 0..4 {
            sim.write_on(leader, &format!("k{client}"));
        }
        let logs = sim.world.capture_logs();
        for _ in 0..20 {
            sim.world.wire().break_last(from, to);
            sim.run_for(Duration::from_millis(300));
        }
        drop(logs);
        assert_eq!(sim.ask(follower, &["SET", "k", "v"]).0, ok(), "seed {seed}");
        let said = sim.world.take_branches();
        let refused: Vec<_> = said.keys().filter(|line| line.contains("let us in")).collect();
        assert!(refused.is_empty(), "seed {seed}: {refused:?}");
    }
}
