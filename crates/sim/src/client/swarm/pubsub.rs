//! Publishes messages, alone, in transactions and from scripts, and subscribes on any node.

use std::time::Duration;

use super::Session;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request};

const APPEND_AND_PUBLISH: &str = "local length = redis.call('RPUSH', KEYS[1], ARGV[1]) \
    redis.call('PUBLISH', ARGV[2], ARGV[3]) return length";
/// A script whose writes exceed the event loop's work budget, but are too few for the leader to
/// mark the log entry as long-running. Each replica therefore rolls the entry back, and applies it
/// again on a worker thread.
const EXCEED_BUDGET: &str = "local all = {} for n = 1, 5000 do all[n] = 'v' end \
    local key = KEYS[1] .. '.work' redis.call('RPUSH', key, unpack(all)) \
    redis.call('LPOP', key, 4900) redis.call('DEL', key)";

fn publish_from_script(session: &Session, channel: &Container) -> Request {
    let (log, stored, sent) = (session.log(&session.tag()), session.token(), session.token());
    let args = [&*log.name, &stored.to_string(), &channel.name, &sent.to_string()];
    // `EXCEED_BUDGET` is slow to simulate, so all clients together run it at most twice in each
    // round.
    let is_long = session.one_in(4) && session.claim(&format!("long publish {}", session.below(2)));
    let script = format!("{} {APPEND_AND_PUBLISH}", if is_long { EXCEED_BUDGET } else { "" });
    Request::new(&[&["EVAL", script.trim_start(), "1"], &args[..]].concat())
        .with(&log, ContainerOp::Put(stored))
        .with(channel, ContainerOp::Put(sent))
}

fn publish(session: &Session, channel: &Container) -> Request {
    let token = session.token();
    Request::new(&["PUBLISH", &channel.name, &token.to_string()])
        .with(channel, ContainerOp::Put(token))
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let uses_scripts = session.one_in(4);
    let name = if uses_scripts { "scripted" } else { "news" };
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
            _ if uses_scripts && !session.one_in(3) => publish_from_script(session, &channel),
            true => Request::transaction([session.push(&session.log(&session.tag())), message]),
            false => message,
        });
    }
    Some(())
}
