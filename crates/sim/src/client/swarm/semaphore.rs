//! Acquires and releases a semaphore whose permits are the elements of a list.
//!
//! A release pushes a new token, and is retried only after a refusal. An extra holder therefore
//! requires a token that was delivered twice or a refused release that took effect, and the token
//! checks detect both.

use super::Session;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request, RequestOutcome};

const PERMITS: usize = 2;
/// The maximum number of attempts for a release that is refused.
const ATTEMPTS_MAX: usize = 4;

async fn release(session: &mut Session, permits: &Container) {
    for _ in 0..ATTEMPTS_MAX {
        let answer = session.ask(session.push(permits)).await;
        if !matches!(answer, RequestOutcome::Refused(_)) || session.is_stopping() {
            return;
        }
        session.pause(50).await;
    }
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let permits = session.container(&session.tag(), "permits", ContainerKind::Queue);
    if session.claim(&permits.name) {
        for _ in 0..PERMITS {
            release(session, &permits).await;
        }
    }
    let acquire = Request::new(&["BLPOP", &permits.name, "0.5"]);
    session.ask_tokens(acquire.with(&permits, ContainerOp::BlockingTake(1))).await?.first()?;
    session.count("swarm: a permit was held");
    session.pause(200).await;
    release(session, &permits).await;
    Some(())
}
