//! Implements the demo's test client. While the demo's web page is open, the client adds sequence
//! numbers to a sorted set and reads them back. It connects to the nodes like any Redis client.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_client::redis::{CommandError, call_once};
use quorate_env::Env;
use quorate_resp::Value;
use tokio::time::sleep;

use super::drill::SharedDemo;
use super::ledger::WriteOutcome;

/// The test writer uses the last database, so that KEYS and DBSIZE in database 0 show only the
/// user's keys.
const DATABASE: &str = "15";
const KEY: &str = "quorate:drill";

/// The interval between writes at normal speed. It is below the election timeout, so that a
/// partitioned leader receives a write before it steps down.
const WRITE_PAUSE: Duration = Duration::from_millis(200);
const SLOW_WRITE_PAUSE: Duration = Duration::from_millis(1500);
const READ_PAUSE: Duration = Duration::from_millis(500);
const SLOW_READ_PAUSE: Duration = Duration::from_secs(2);
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of pending writes per node.
const PENDING_MAX: usize = 4;
/// The write timeout. It exceeds a node's wait for a majority in slow motion, so that the node
/// decides the outcome.
const WRITE_PATIENCE: Duration = Duration::from_secs(40);
/// The read timeout. Reads can be retried, so they need not wait long for a partitioned leader.
const READ_PATIENCE: Duration = Duration::from_secs(4);
/// How long the demo waits at shutdown for the key to be deleted. On a busy machine, one sync of
/// the log can take more than a second.
const CLEAN_UP_PATIENCE: Duration = Duration::from_secs(5);

/// Starts the tasks that write and read.
pub(super) fn start(env: &Env, drill: &SharedDemo) {
    env.tasks.spawn(Box::pin(keep_writing(env.clone(), Rc::clone(drill))));
    env.tasks.spawn(Box::pin(keep_reading(env.clone(), Rc::clone(drill))));
}

/// Deletes the test key. Without a majority the key remains, until the next demo's writer deletes
/// its content.
pub(super) async fn clean_up(env: &Env, drill: &SharedDemo) {
    if !drill.borrow().write_tracker.has_written() {
        return;
    }
    let deadline = Instant::now() + CLEAN_UP_PATIENCE;
    while let Some(remaining) = deadline.checked_duration_since(Instant::now()) {
        // Order matters: each write has its own connection, so a pending write could arrive after
        // the DEL and create the key again. A write to a paused node can stay pending, though.
        let may_delete =
            !drill.borrow().write_tracker.has_pending() || remaining < CLEAN_UP_PATIENCE / 2;
        let leader = drill.borrow().leaders().pop();
        if may_delete
            && let Some((_, addr)) = leader
            && let Ok(Value::Int(_)) = call(env, &addr, &["DEL", KEY], remaining).await
        {
            return;
        }
        sleep(LOOK_PAUSE).await;
    }
}

/// Writes to every node that believes it leads, as clients on both sides of a partition would.
async fn keep_writing(env: Env, drill: SharedDemo) {
    let mut last = Instant::now();
    // Each pending write holds a clone of its node's `Rc`, so the reference count tracks the
    // pending writes per node.
    let mut waiting: BTreeMap<String, Rc<()>> = BTreeMap::new();
    loop {
        sleep(LOOK_PAUSE).await;
        let pause = if drill.borrow().is_slow() { SLOW_WRITE_PAUSE } else { WRITE_PAUSE };
        if !drill.borrow().is_watched() || last.elapsed() < pause {
            continue;
        }
        last = Instant::now();
        let leaders = drill.borrow().leaders();
        for (id, addr) in leaders {
            let place = waiting.entry(id).or_default();
            if Rc::strong_count(place) > PENDING_MAX {
                continue;
            }
            let Some(number) = drill.borrow_mut().write_tracker.begin_write() else { continue };
            let (place, own_env, drill) = (Rc::clone(place), env.clone(), Rc::clone(&drill));
            env.tasks.spawn(Box::pin(async move {
                let text = number.to_string();
                let command = ["ZADD", KEY, &text, &text];
                let outcome = outcome(call(&own_env, &addr, &command, WRITE_PATIENCE).await);
                drill.borrow_mut().write_tracker.end_write(number, outcome);
                drop(place);
            }));
        }
    }
}

fn outcome(reply: Result<Value, WriteOutcome>) -> WriteOutcome {
    match reply {
        Ok(Value::Int(_)) => WriteOutcome::Acknowledged,
        Ok(Value::Error(text)) if !text.starts_with("UNKNOWN") => WriteOutcome::Refused,
        Ok(_) => WriteOutcome::Unknown,
        Err(outcome) => outcome,
    }
}

async fn keep_reading(env: Env, drill: SharedDemo) {
    loop {
        let pause = if drill.borrow().is_slow() { SLOW_READ_PAUSE } else { READ_PAUSE };
        sleep(pause).await;
        let leader = drill.borrow().leaders().pop().filter(|_| drill.borrow().is_watched());
        let Some((id, addr)) = leader else { continue };
        let expected = drill.borrow().write_tracker.expected();
        // A failed read verifies nothing. The page shows the age of the last successful read.
        let reply = call(&env, &addr, &["ZRANGE", KEY, "0", "-1"], READ_PATIENCE).await;
        let Ok(Value::Array(members)) = reply else { continue };
        let trim = {
            let write_tracker = &mut drill.borrow_mut().write_tracker;
            write_tracker.check(&expected, &members.iter().filter_map(number).collect());
            write_tracker.last_read = Some((id, env.clock.wall_us()));
            write_tracker.begin_trim()
        };
        if let Some(floor) = trim {
            let command = ["ZREMRANGEBYSCORE", KEY, "-inf", &format!("({floor}")];
            if let Ok(Value::Int(_)) = call(&env, &addr, &command, READ_PATIENCE).await {
                drill.borrow_mut().write_tracker.end_trim(floor);
            }
        }
    }
}

fn number(member: &Value) -> Option<u64> {
    let Value::Bulk(bytes) = member else { return None };
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

/// Sends `command` on a connection of its own.
///
/// # Errors
/// There is no reply: refused if the command was never sent, otherwise unknown.
async fn call(
    env: &Env,
    addr: &str,
    command: &[&str],
    patience: Duration,
) -> Result<Value, WriteOutcome> {
    call_once(env, (addr, DATABASE), command, patience).await.map_err(|why| match why {
        CommandError::NotSent => WriteOutcome::Refused,
        CommandError::Unknown => WriteOutcome::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_integer_reply_counts_as_an_acknowledged_write() {
        let error = |text: &str| outcome(Ok(Value::Error(text.to_owned())));
        assert_eq!(outcome(Ok(Value::Int(1))), WriteOutcome::Acknowledged);
        assert_eq!(error("UNKNOWN no majority has confirmed it"), WriteOutcome::Unknown);
        assert_eq!(error("TRYAGAIN leadership has moved"), WriteOutcome::Refused);
        assert_eq!(outcome(Ok(Value::Nil)), WriteOutcome::Unknown);
    }
}
