//! Pushes jobs to lists and sorted sets, and pops them with blocking commands. A push for a client
//! that is blocked on another node makes the leader hold back its log entry (a draft) until that
//! client is confirmed to be connected.

use super::Session;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request};

/// The timeouts of blocking commands, in seconds. The shortest one races with the pop itself.
const TIMEOUTS: &[&str] = &["0.002", "0.05", "0.3", "0.3", "0.8"];

/// Returns the list of jobs, which other families use too.
pub(super) fn list(session: &Session, tag: &str) -> Container {
    session.container(tag, "jobs", ContainerKind::Queue)
}

/// Returns one of the blocking commands that pop from the list `queue`.
pub(super) fn pop(session: &Session, queue: &Container, timeout: &str) -> Request {
    let (key, taken) = (&*queue.name, format!("{}.taken", queue.name));
    let (request, count) = match session.below(6) {
        0 => (Request::new(&["BLMOVE", key, &taken, "LEFT", "RIGHT", timeout]), 1),
        1 => (Request::new(&["BLMPOP", timeout, "1", key, "LEFT", "COUNT", "2"]), 2),
        2 => (Request::new(&["BRPOP", key, timeout]), 1),
        _ => (Request::new(&["BLPOP", key, timeout]), 1),
    };
    request.with(queue, ContainerOp::BlockingTake(count))
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let (tag, timeout) = (session.tag(), session.pick(TIMEOUTS));
    let (list, sorted) =
        (list(session, &tag), session.container(&tag, "due", ContainerKind::SortedQueue));
    // Pops outnumber pushes, so that most pops block.
    let request = match session.below(12) {
        0..=2 => session.push(&list),
        3 => Request::transaction([session.push(&session.log(&tag)), session.push(&list)]),
        4 => {
            let token = session.token();
            Request::new(&["ZADD", &sorted.name, "1", &token.to_string()])
                .with(&sorted, ContainerOp::Put(token))
        }
        5 | 6 => Request::new(&["BZPOPMIN", &sorted.name, timeout])
            .with(&sorted, ContainerOp::BlockingTake(1)),
        _ => pop(session, &list, timeout),
    };
    if session.one_in(3) {
        session.post(request);
    } else {
        session.ask_tokens(request).await?.first()?;
        session.count("swarm: a blocking pop received a job");
    }
    Some(())
}
