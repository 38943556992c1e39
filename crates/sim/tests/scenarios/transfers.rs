//! Tests leadership transfers to a new voter, and to a member that loses the resulting election.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::{AdminReply, AdminRequest, Api, Error};
use quorate_sim::world::Pause;

use crate::sim::{LONG, Sim};

/// Longer than any election timeout, and much shorter than the time limit of a transfer.
const STALL: Duration = Duration::from_millis(1500);

/// Asks the leader for a transfer, and stalls `target` as soon as its vote request has deposed the
/// leader. Returns the reply at the moment it arrives.
fn transfer_with_stall(
    sim: &mut Sim,
    target: u64,
    to: Option<String>,
) -> Result<AdminReply, Error> {
    let leader = sim.leader().unwrap();
    let (term, deadline) = (sim.status(leader).term, sim.world.now() + LONG);
    let mut reply = sim.node(leader).administer(AdminRequest::Transfer { to });
    let mut cx = Context::from_waker(Waker::noop());
    while sim.status(leader).term == term {
        assert!(reply.as_mut().poll(&mut cx).is_pending());
        sim.run_for(Duration::from_micros(20));
    }
    sim.world.pause(sim.host(target), STALL, Pause::Process);
    loop {
        if let Poll::Ready(outcome) = reply.as_mut().poll(&mut cx) {
            return outcome;
        }
        assert!(sim.world.now() < deadline, "the transfer has no reply");
        sim.run_for(Duration::from_millis(1));
    }
}

/// Runs the doc example of `Store::transfer_leadership`. The new voter had discarded the leader's
/// clock reading, so it either ignored the transfer or raised its term without requesting votes.
#[test]
fn a_leadership_transfer_to_a_newly_joined_voter_succeeds_at_the_first_attempt() {
    for seed in 1..=12 {
        let mut sim = Sim::new(seed, 2);
        // The new voter compares the clocks at its next tick.
        sim.run_for(Duration::from_millis(50));
        let term = sim.status(1).term;
        let request = AdminRequest::Transfer { to: Some("n2".to_owned()) };
        let mut reply = sim.node(1).administer(request);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(reply.as_mut().poll(&mut cx).is_pending());
        sim.run_for(Duration::from_millis(300));
        assert_eq!((sim.leader(), sim.status(2).term), (Some(2), term + 1), "seed {seed}");
        assert_eq!(reply.as_mut().poll(&mut cx), Poll::Ready(Ok(AdminReply::Done)), "seed {seed}");
    }
}

#[test]
fn a_transfer_succeeds_only_if_its_target_is_elected() {
    let (mut retried, mut failed) = (0, 0);
    for seed in 1..=12 {
        let mut sim = Sim::new(seed, 3);
        sim.run_for(Duration::from_secs(2));
        let old = sim.leader().unwrap();
        let (target, term) = (old % 3 + 1, sim.status(old).term);
        match transfer_with_stall(&mut sim, target, Some(format!("n{target}"))) {
            Ok(reply) => {
                assert_eq!((reply, sim.leader()), (AdminReply::Done, Some(target)), "seed {seed}");
                retried += u32::from(sim.status(target).term > term + 2);
            }
            Err(error) => {
                let third = target % 3 + 1;
                let text = format!("n{third} was elected instead of n{target}; retry the transfer");
                assert_eq!(error, Error::not_applied(text), "seed {seed}");
                failed += 1;
            }
        }
    }
    assert!(retried > 0 && failed > 0, "the seeds must cover both cases: {retried}, {failed}");
}
