//! Sends values that exceed a socket buffer or a log segment, and commands with so many arguments
//! that a worker thread applies their entry.

use super::{Session, queues};
use crate::ledger::{ContainerKind, ContainerOp, Request};

const VALUE_BYTES_MAX: u64 = 300_000;
/// Enough arguments that the entry is applied on a worker thread instead of the event loop.
const LONG_ARGUMENTS: usize = 8_300;
/// A sample count that is so large that the read waits in the node's queue for very large reads.
const LONG_SAMPLE: &str = "-33000";

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    // These writes are slow to simulate, so all clients together send only a few in each round.
    session.claim(&format!("large {}", session.below(3))).then_some(())?;
    if session.one_in(3) {
        let set = format!("{tag}sampled");
        session.post(Request::new(&["SADD", &set, "a"]));
        session.post(Request::new(&["SRANDMEMBER", &set, LONG_SAMPLE]));
        return Some(());
    }
    if session.one_in(2) {
        let missing = format!("{tag}x");
        let delete = Request::new(&[&["DEL"], &*vec![&*missing; LONG_ARGUMENTS]].concat());
        session.post(Request::transaction([session.push(&session.log(&tag)), delete]));
        return Some(());
    }
    let (queue, token) = (session.container(&tag, "large", ContainerKind::Queue), session.token());
    let padding = " ".repeat(usize::try_from(session.below(VALUE_BYTES_MAX)).ok()?);
    let push = Request::new(&["RPUSH", &queue.name, &format!("{token}{padding}")]);
    session.post(push.with(&queue, ContainerOp::Put(token)));
    session.exchange(session.moment(400)).await;
    session.post(queues::pop(session, &queue, "0.1"));
    Some(())
}
