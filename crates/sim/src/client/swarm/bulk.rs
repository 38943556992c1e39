//! Sends a long pipeline of writes at once, as a bulk load does. The pipeline spans several
//! batches, and in a sharded cluster, several shards.

use super::Session;
use crate::ledger::{ContainerKind, ContainerOp, Request};

const WRITES_MAX: u64 = 1_500;

pub(super) async fn step(session: &mut Session) -> Option<()> {
    // A bulk load is slow to simulate, so only one client sends one in each round of the workload.
    (session.one_in(4) && session.claim("bulk")).then_some(())?;
    for _ in 0..session.below(WRITES_MAX) {
        session.post(session.push(&session.container(&session.tag(), "load", ContainerKind::Log)));
    }
    // End with a read that is too large to be executed between the writes of one log entry.
    let load = session.container(&session.tag(), "load", ContainerKind::Log);
    session.post(Request::new(&["LRANGE", &load.name, "0", "-1"]).with(&load, ContainerOp::Listen));
    session.exchange(session.moment(400)).await;
    Some(())
}
