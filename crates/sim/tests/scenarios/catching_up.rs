//! Members that were away, and the data that they get afterwards.

use quorate_sim::world::Kill;

use crate::sim::{Sim, ok};

const SEGMENT_BYTES: u64 = 64 * 1024;

/// Seed 45: the leader puts more into one append than fits into a segment of the follower's log,
/// and the follower refused it for ever.
#[test]
fn a_member_takes_an_append_that_is_larger_than_a_segment_of_its_log() {
    let mut sim = Sim::with(
        1,
        3,
        |_| (),
        |_, config| {
            config.segment_bytes = SEGMENT_BYTES;
            // Without snapshots, only the log can help the member.
            config.snapshot_log_bytes = 1 << 30;
        },
        |_| (),
    );
    let leader = sim.leader().unwrap();
    let away = leader % 3 + 1;
    sim.stop(away, Kill::Process);
    let value = "v".repeat(20_000);
    for n in 0..20 {
        assert_eq!(sim.ask(leader, &["SET", &format!("k{n}"), &value]).0, ok());
    }
    let last = sim.status(leader).applied;
    sim.start(away);
    sim.until("it has caught up", |sim| {
        sim.statuses().iter().filter(|status| status.applied >= last).count() == 3
    });
    assert_eq!(sim.status(away).snapshots_installed, 0);
}
