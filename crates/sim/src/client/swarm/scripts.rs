//! Sends Lua scripts, which the leader executes speculatively before it replicates their effects. A
//! long script continues on a worker thread, so that other writes and faults occur during that
//! speculative execution.

use super::{Session, queues};
use crate::ledger::{ContainerOp, Request, RequestOutcome};

/// The number of calls after which a script has exceeded its budget on the event loop.
const LONG_CALLS: u64 = 2_200;
/// Makes `ARGV[1]` calls that change nothing.
const WORK: &str = "for _ = 1, ARGV[1] + 0 do redis.call('TYPE', KEYS[1]) end";

const APPEND: &str = "return redis.call('RPUSH', KEYS[1], ARGV[2])";
const APPEND_SHA: &str = "7e500b48987d18210b3a14ff870cf04e95879d60";
const APPEND_AND_PUSH: &str = "redis.call('RPUSH', KEYS[2], ARGV[3]) \
    return redis.call('RPUSH', KEYS[1], ARGV[2])";
const POP: &str = "return redis.call('LPOP', KEYS[1])";
const COUNT: &str = "return redis.call('LLEN', KEYS[1])";
/// A script that makes the calls which the node answers without accessing the keyspace.
const ASK_NODE: &str = "redis.call('PING') redis.call('TIME') redis.call('SELECT', 0) \
    redis.call('INFO') redis.call('PUBSUB', 'NUMPAT') redis.log(redis.LOG_DEBUG, 'asked') \
    assert(redis.acl_check_cmd('LLEN', KEYS[1]))";
/// Scripts that append, and then reply or write more than fits into a log entry. They must have no
/// effect.
const TOO_LARGE: [&str; 2] = [
    "redis.call('RPUSH', KEYS[1], ARGV[2]) local all, part = {}, string.rep('v', 2^20) \
    for at = 1, 50 do all[at] = part end return all",
    "redis.call('RPUSH', KEYS[1], ARGV[2]) local part = string.rep('v', 2^20) \
    for _ = 1, 50 do redis.call('SET', KEYS[1] .. '.large', part) end",
];

/// Returns a call of `body`, after work of a random duration.
fn script(session: &Session, command: &str, body: &str, keys: &[&str], args: &[&str]) -> Request {
    let calls = match session.below(8) {
        0 => LONG_CALLS,
        1 => session.below(LONG_CALLS / 4),
        _ => 0,
    };
    let (source, count) = (format!("{WORK} {body}"), keys.len().to_string());
    Request::new(&[&[command, &source, &count], keys, &[&calls.to_string()], args].concat())
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    let (log, queue) = (session.log(&tag), queues::list(session, &tag));
    let (first, second) = (session.token(), session.token());
    let tokens = [&*first.to_string(), &*second.to_string()];
    let request = match session.below(20) {
        0 => {
            session.sibling().ask_tokens(Request::new(&["SCRIPT", "KILL"])).await?;
            return Some(());
        }
        1 => script(session, "EVAL_RO", COUNT, &[&log.name], &[]).with(&log, ContainerOp::Count),
        2 => script(session, "EVAL", COUNT, &[&log.name], &[]).with(&log, ContainerOp::Count),
        3 | 4 => {
            script(session, "EVAL", POP, &[&queue.name], &[]).with(&queue, ContainerOp::Take(1))
        }
        5..=7 => script(session, "EVAL", APPEND_AND_PUSH, &[&log.name, &queue.name], &tokens)
            .with(&log, ContainerOp::Put(first))
            .with(&queue, ContainerOp::Put(second)),
        8 => {
            let pop =
                Request::new(&["EVAL", POP, "1", &queue.name]).with(&queue, ContainerOp::Take(1));
            Request::transaction([pop, Request::new(&["LLEN", &log.name])])
        }
        9 | 10 => {
            let call = Request::new(
                &[&["EVALSHA", APPEND_SHA, "1", &log.name, "0"], &tokens[..]].concat(),
            );
            match session.ask(call.with(&log, ContainerOp::Put(first))).await {
                RequestOutcome::Refused(_) => Request::new(&["SCRIPT", "LOAD", APPEND]),
                answer => {
                    return answer.number().map(|_| session.count("swarm: a stored script ran"));
                }
            }
        }
        11 => {
            let body = format!("{ASK_NODE} {}", session.pick(&[COUNT, APPEND]));
            let is_write = body.ends_with(APPEND);
            let effect = if is_write { ContainerOp::Put(first) } else { ContainerOp::Count };
            let command = if is_write { "EVAL" } else { "EVAL_RO" };
            script(session, command, &body, &[&log.name], &tokens).with(&log, effect)
        }
        12 => script(session, "EVAL_RO", APPEND, &[&log.name], &tokens)
            .with(&log, ContainerOp::Put(first)),
        // These scripts are slow to simulate, so at most one runs in each round.
        13 if session.one_in(8) && session.claim("too large") => {
            script(session, "EVAL", session.pick(&TOO_LARGE), &[&log.name], &tokens)
                .with(&log, ContainerOp::Put(first))
        }
        _ => script(session, "EVAL", APPEND, &[&log.name], &tokens)
            .with(&log, ContainerOp::Put(first)),
    };
    session.post(request);
    Some(())
}
