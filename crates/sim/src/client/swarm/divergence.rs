//! Increments the counter whose reads a fault corrupts, so that the state of a member diverges. The
//! member must stop, and return with the majority's state.

use super::Session;
use crate::engines::CORRUPTED_KEY;
use crate::ledger::Request;

pub(super) async fn step(session: &mut Session) -> Option<()> {
    session.ask_tokens(Request::new(&["INCR", CORRUPTED_KEY])).await.map(drop)
}

/// Reads the counter through each of `sessions`. Returns `None` unless all values are equal.
pub(super) async fn compare(sessions: &mut [Session]) -> Option<()> {
    let mut values = Vec::new();
    for session in sessions {
        let script = "return tonumber(redis.call('GET', KEYS[1]) or 0)";
        let read = Request::new(&["EVAL_RO", script, "1", CORRUPTED_KEY]);
        values.push(session.ask(read).await.number()?);
    }
    values.is_sorted_by(|one, next| one == next).then_some(())
}
