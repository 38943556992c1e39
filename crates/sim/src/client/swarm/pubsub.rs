//! Publishes messages, alone and in transactions, and subscribes on any node.

use std::time::Duration;

use super::Session;
use crate::ledger::{Container, Effect, Request, Shape};

fn publish(session: &Session, channel: &Container) -> Request {
    let token = session.token();
    Request::new(&["PUBLISH", &channel.name, &token.to_string()]).with(channel, Effect::Put(token))
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let channel = Container { name: "news".into(), shape: Shape::Channel };
    if session.one_in(8) {
        let duration = Duration::from_millis(session.below(1_500));
        return session.sibling().listen(&channel, duration).await;
    }
    for _ in 0..=session.below(3) {
        let message = publish(session, &channel);
        // A message from a transaction proves that the whole transaction has taken effect.
        session.post(match session.one_in(2) {
            true => Request::transaction([session.push(&session.log(&session.tag())), message]),
            false => message,
        });
    }
    Some(())
}
