//! Publishes messages, alone, in transactions and from scripts, and subscribes on any node.

use std::time::Duration;

use super::Session;
use crate::ledger::{Container, ContainerKind, Effect, Request};

const APPEND_AND_PUBLISH: &str = "local length = redis.call('RPUSH', KEYS[1], ARGV[1]) \
    redis.call('PUBLISH', ARGV[2], ARGV[3]) return length";

fn publish_from_script(session: &Session, tag: &str, channel: &Container) -> Request {
    let (log, stored, sent) = (session.log(tag), session.token(), session.token());
    let args = [&*log.name, &stored.to_string(), &channel.name, &sent.to_string()];
    Request::new(&[&["EVAL", APPEND_AND_PUBLISH, "1"], &args[..]].concat())
        .with(&log, Effect::Put(stored))
        .with(channel, Effect::Put(sent))
}

fn publish(session: &Session, channel: &Container) -> Request {
    let token = session.token();
    Request::new(&["PUBLISH", &channel.name, &token.to_string()]).with(channel, Effect::Put(token))
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    // The scripts of different shards run concurrently, so each tag has its own channel.
    let (tag, uses_scripts) = (session.tag(), session.one_in(4));
    let name = if uses_scripts { format!("{tag}scripted") } else { "news".to_owned() };
    let channel = Container { name: name.into(), shape: ContainerKind::Channel };
    if session.claim(&channel.name) {
        let (subscriber, channel) = (session.sibling(), channel.clone());
        session.spawn(async move { subscriber.listen(&channel, None).await });
    }
    if session.one_in(8) {
        let duration = Duration::from_millis(session.below(1_500));
        return session.sibling().listen(&channel, Some(duration)).await;
    }
    for _ in 0..=session.below(3) {
        let message = publish(session, &channel);
        // A message from a transaction proves that the whole transaction has taken effect.
        session.post(match session.one_in(2) {
            _ if uses_scripts && !session.one_in(3) => publish_from_script(session, &tag, &channel),
            true => Request::transaction([session.push(&session.log(&session.tag())), message]),
            false => message,
        });
    }
    Some(())
}
