//! Writes to a Redis key on the condition that a lock is still held, as an elected task does. The
//! writer continues after the lock is lost, like a task that has not noticed the loss.
//!
//! Only the library makes such writes, and it has no shards. With shards, the writes are refused.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;

use quorate_api::versioned::lock::HeldLock;
use quorate_api::{OwnedCall, Reply, Transaction, Watch};

use super::Client;

/// The Redis key that contains the fencing token of the last writer.
const KEY: &str = "fenced";
/// The number of writes that a holder attempts.
const WRITES: usize = 8;

impl Client {
    /// Stores the token of `held` if the lock is still held, and asks for the previous token.
    async fn write_fenced(&self, held: &HeldLock) -> Option<Reply> {
        let set = OwnedCall::new(["SET", KEY, &held.token.to_string(), "GET"]).expect("a command");
        let watches = vec![Watch::of_lock(held.key.clone(), held.token)];
        let mut session = self.api.open();
        session.transact(Transaction { watches, calls: vec![set], idempotency: None });
        poll_fn(|cx| session.poll_answer(cx)).await.ok()
    }

    /// Attempts several writes under `held`. `is_released` becomes true when the holder's release
    /// has been acknowledged.
    pub(super) async fn fence(self, held: HeldLock, is_released: Rc<Cell<bool>>) {
        let (token, mut has_written, mut is_lost) = (held.token, false, false);
        for attempt in 0..WRITES {
            // The pauses grow, so that the last writes follow the expiry of the lease.
            if !self.goes_on_after(0..20 << attempt).await {
                return;
            }
            is_lost |= is_released.get();
            match self.write_fenced(&held).await {
                Some(Reply::Array(replies)) => {
                    self.shared.now.count("a write was made under a lock");
                    has_written = true;
                    if is_lost {
                        self.violation("fence", format!("{token} wrote after losing the lock"));
                    }
                    if let [Reply::Bulk(previous)] = &*replies
                        && String::from_utf8_lossy(previous).parse().is_ok_and(|it: i64| it > token)
                    {
                        self.violation("fence", format!("{token} wrote after {previous:?}"));
                    }
                }
                // A cluster aborts every such write until it has reached the required format, so
                // only an abort after a successful write proves the loss of the lock.
                Some(Reply::NilArray) if has_written => {
                    self.shared.now.count("a lost lock stopped a write");
                    is_lost = true;
                }
                _ => {}
            }
        }
    }
}
