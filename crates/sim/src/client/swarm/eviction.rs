//! Writes cache keys that exceed the memory limit. The leader must evict only keys with a TTL, and
//! a write that it rejects for lack of memory must have no effect.

use super::Session;
use crate::ledger::Request;

/// `SETRANGE` creates a value of this size from a small log entry.
const VALUE_BYTES_MAX: u64 = 400_000;
/// The cache empties after the clients stop, even if an administrator has disabled eviction.
const TTL_MS: &str = "2500";

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    let key = format!("{tag}cache.{}", session.below(32));
    let offset = session.below(VALUE_BYTES_MAX).to_string();
    let request = Request::transaction([
        session.push(&session.log(&tag)),
        Request::new(&["SETRANGE", &key, &offset, "v"]),
        Request::new(&["PEXPIRE", &key, TTL_MS]),
    ]);
    session.ask_tokens(request).await.map(drop)
}
