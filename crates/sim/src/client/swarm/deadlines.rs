//! Sets absolute deadlines on keys and hash fields ("Time to live" in `docs/start/guarantees.md`).
//!
//! While clocks are wrong, a client cannot know the cluster's time. The requests therefore use
//! deadlines that are either decades away, or relative to a time that the same script has read.
//! After the faults, the cluster's time must return to the true time.

use super::{CommandFamily, Session};
use crate::ledger::{ContainerKind, ContainerOp, Request};
use crate::world::EPOCH_MS;

/// A deadline that no clock reaches, and by which every clock offset has converged.
const DISTANT_MS: u64 = EPOCH_MS + 30 * 365 * 24 * 60 * 60 * 1000;
/// How far the cluster's time may differ from the true time. The leader corrects a difference of up
/// to one second gradually, instead of replicating a clock step.
const TOLERANCE_MS: u64 = 1_100;
/// How long the cluster's time may remain wrong during the final reads.
const CORRECTION_MS: u64 = 5_000;

/// Sets `now` to the wall time with which the keyspace compares absolute deadlines.
const NOW: &str = "redis.call('SET', KEYS[1], 'v', 'PX', 3000) \
    local now = redis.call('PEXPIRETIME', KEYS[1]) - 3000";
/// Each of these snippets sets the deadline `at`, and reads the deadline back into `got`.
const SETTERS: [&str; 4] = [
    "redis.call('SET', KEYS[1], 'v', 'PXAT', at) local got = redis.call('PEXPIRETIME', KEYS[1])",
    "redis.call('PEXPIREAT', KEYS[1], at) local got = redis.call('PEXPIRETIME', KEYS[1])",
    "at = string.sub(at, 1, -4) redis.call('SET', KEYS[1], 'v', 'EXAT', at) at = at .. '000' \
    local got = redis.call('PEXPIRETIME', KEYS[1])",
    "redis.call('HSET', KEYS[2], 'kept', 'v', 'f', 'v') \
    redis.call('HPEXPIREAT', KEYS[2], at, 'FIELDS', 1, 'f') \
    local got = redis.call('HPEXPIRETIME', KEYS[2], 'FIELDS', 1, 'f')[1]",
];
/// Fails unless a future deadline reads back, and a past deadline has deleted its key or field.
/// While a clock offset converges, each conversion may be wrong by a millisecond.
const VERIFY: &str = "local left = at - now \
    if (got == -2 and left < 5) or (math.abs(got - at) <= 1 and left > -5) then return end \
    return redis.error_reply(string.format('DEADLINE %s reads as %.0f at %.0f', at, got, now))";
/// Appends to a log whose deadline is `ARGV[2]`. The token checks notice if the log expires.
const APPEND: &str = "local got = redis.call('PEXPIRETIME', KEYS[1]) \
    if got ~= -2 and got ~= ARGV[2] + 0 then \
    return redis.error_reply(string.format('DEADLINE %s has moved to %.0f', ARGV[2], got)) end \
    local length = redis.call('RPUSH', KEYS[1], ARGV[1]) \
    if got == -2 then redis.call('PEXPIREAT', KEYS[1], ARGV[2]) end return length";

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    // Eviction may delete any key with a deadline.
    if !session.uses(CommandFamily::Eviction) && session.one_in(2) {
        let (log, token) = (session.container(&tag, "dated", ContainerKind::Log), session.token());
        let args = [&*log.name, &token.to_string(), &DISTANT_MS.to_string()];
        let append = Request::new(&[&["EVAL", APPEND, "1"], &args[..]].concat());
        session.post(append.with(&log, ContainerOp::Put(token)));
        return Some(());
    }
    let (setter, ahead_ms) = (session.pick(&SETTERS), session.below(3_000).cast_signed() - 500);
    let script = format!("{NOW} local at = string.format('%.0f', now + ARGV[1]) {setter} {VERIFY}");
    let (key, hash) = (format!("{tag}deadline"), format!("{tag}deadline.fields"));
    session
        .ask_tokens(Request::new(&["EVAL", &script, "2", &key, &hash, &ahead_ms.to_string()]))
        .await?;
    session.count("swarm: an absolute deadline was read back");
    Some(())
}

/// Returns the hash tags of the first and the last shard, each of which has its own clock offset.
pub(super) fn outer_tags(tags: &[String]) -> [&str; 2] {
    [tags.first(), tags.last()].map(|tag| tag.map_or("", String::as_str))
}

/// Checks that the shard of `tag` compares absolute deadlines with the true time. All clocks must
/// have been corrected.
pub(super) async fn compare_with_true_time(session: &mut Session, tag: &str) {
    let read =
        Request::new(&["EVAL", &format!("{NOW} return now"), "1", &format!("{tag}deadline")]);
    let mut wrong_since_ms = None;
    loop {
        let sent_ms = session.wall_ms();
        if let Some(now_ms) = session.ask(read.clone()).await.number().map(|ms| ms as u64) {
            if (sent_ms - TOLERANCE_MS..=session.wall_ms() + TOLERANCE_MS).contains(&now_ms) {
                return;
            }
            if sent_ms > *wrong_since_ms.get_or_insert(sent_ms) + CORRECTION_MS {
                let why =
                    format!("deadlines are compared with {now_ms} at the true time {sent_ms}");
                return session.report(read, &why);
            }
        } else {
            session.disconnect("the last read failed");
        }
        session.pause(500).await;
    }
}
