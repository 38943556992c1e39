//! Stores the union of large sets, which the client's node writes in steps. The result must appear
//! completely or not at all, even if its source changes meanwhile.

use super::Session;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request};

/// The number of members in the source set. A union that names this set four times is large enough
/// for the node to write the result in several steps.
const MEMBERS: &str = "2100";
const FILL: &str = "if redis.call('EXISTS', KEYS[1]) == 1 then return end \
    local members = {} for n = 1, ARGV[1] + 0 do members[n] = n end \
    redis.call('SADD', KEYS[1], unpack(members))";
/// Replies with the token in the name of a complete set, and deletes the set if `ARGV[2]` is set.
const INSPECT: &str = "local size = redis.call('SCARD', KEYS[1]) if size == 0 then return end \
    if size < ARGV[1] + 0 then return redis.error_reply('PARTIAL set of ' .. size) end \
    if ARGV[2] then redis.call('DEL', KEYS[1]) end return string.match(KEYS[1], '#.*')";

/// Replies with the token of `set`, if the set exists.
pub(super) fn read(set: &Container) -> Request {
    Request::new(&["EVAL_RO", INSPECT, "1", &set.name, MEMBERS])
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    let source = &*format!("{tag}source");
    // A union that is written in steps is slow to simulate, so only one client per round requests
    // it. The other clients only change the source set.
    if !session.claim("staged") {
        let change = Request::new(&[session.pick(&["SADD", "SREM"]), source, "extra"]);
        let exists = session.ask(Request::new(&["EXISTS", source])).await;
        return (exists.number() == Some(1) && session.one_in(4)).then(|| session.post(change));
    }
    session.ask_tokens(Request::new(&["EVAL", FILL, "1", source, MEMBERS])).await?;
    let token = session.token();
    let set =
        Container { name: format!("{tag}union{token}").into(), shape: ContainerKind::StoredSet };
    let store = Request::new(&["SUNIONSTORE", &set.name, source, source, source, source]);
    session.post(store.with(&set, ContainerOp::Put(token)));
    let take = Request::new(&["EVAL", INSPECT, "1", &set.name, MEMBERS, "delete"]);
    session.ask_tokens(take.with(&set, ContainerOp::Take(1))).await?.first()?;
    session.count("swarm: a staged write was complete");
    Some(())
}
