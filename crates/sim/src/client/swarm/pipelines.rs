//! Sends writes and reads of a log in bursts, without waiting for the replies. The bursts of one
//! connection reach different batches, whose order a leader change must preserve.

use super::Session;
use crate::ledger::{ContainerOp, Request};

const BURSTS_MAX: u64 = 4;
const BURST_LENGTH_MAX: u64 = 4;

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let log = session.log(&session.tag());
    for _ in 0..=session.below(BURSTS_MAX) {
        for _ in 0..=session.below(BURST_LENGTH_MAX) {
            session.post(match session.below(8) {
                0 | 1 => Request::new(&["LLEN", &log.name]).with(&log, ContainerOp::Count),
                2 => Request::transaction([session.push(&log), session.push(&log)]),
                _ => session.push(&log),
            });
        }
        session.exchange(session.moment(400)).await;
    }
    Some(())
}
