//! Writes keys that exceed the quota of their namespace, if the cluster can have shards. A write
//! that is rejected at the quota must have no effect.

use super::Session;
use crate::ledger::{ContainerOp, Request, RequestOutcome, RequestRecord};

/// The prefix of the namespace's keys.
pub(crate) const PREFIX: &str = "quota:";
/// The quota of the namespace.
pub(crate) const BYTES: u64 = quorate_api::quota::QUOTA_BYTES_MIN;
const TTL_MS: &str = "2500";
const SCRIPT: &str = "local length = redis.call('RPUSH', KEYS[1], ARGV[1]) \
    redis.call('SET', KEYS[2], string.rep('v', ARGV[2]), 'PX', ARGV[3]) return length";

/// True if the request in `record` writes to the namespace.
pub(super) fn limits(record: &RequestRecord) -> bool {
    record.effects.iter().any(|(container, _)| container.name.starts_with(PREFIX))
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    // One hash tag, because keys that are spread over several shards cannot get a namespace.
    let tag = format!("{PREFIX}{{q}}");
    let (log, token) = (session.log(&tag), session.token());
    let (key, bytes) = (format!("{tag}{}", session.below(8)), session.below(BYTES / 2));
    let request = if session.one_in(2) {
        // Use a smaller value, because the Raft log contains the whole value that a script writes,
        // which is slow to simulate.
        let (token_text, bytes) = (token.to_string(), (bytes / 16).to_string());
        Request::new(&["EVAL", SCRIPT, "2", &log.name, &key, &token_text, &bytes, TTL_MS])
            .with(&log, ContainerOp::Put(token))
    } else {
        Request::transaction([
            session.push(&log),
            Request::new(&["SETRANGE", &key, &bytes.to_string(), "v"]),
            Request::new(&["PEXPIRE", &key, TTL_MS]),
        ])
    };
    let RequestOutcome::Refused(why) = session.ask(request).await else { return Some(()) };
    why.contains("has reached its quota").then(|| session.count("swarm: a quota refused a write"))
}
