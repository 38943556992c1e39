//! Puts popped elements back into their keys if a relay could not pass them to its router
//! (`docs/design/blocking-commands.md`). The elements go through this node's own router, so they
//! reach their key even after a split or a move.
//!
//! When a link to a remote router breaks, the relay can't know which responses have arrived. The
//! relay therefore keeps its [`UnackedPops`], and the router sends a [`ResponseAck`] (a *receipt*)
//! over a new connection. A router sends the receipt only after it has stopped reading the link, so
//! no element is both delivered and returned.

use std::collections::BTreeMap;
use std::rc::Weak;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Session;
use quorate_api::delivery::{BlockingPop, PoppedElements, UndeliveredPops};
use quorate_env::{Env, Mono};
use quorate_node::shards::links::{WireReader, put_varint};
use tokio::sync::Notify;

use super::session::RoutedSession;
use super::shared::RouterState;

/// How long the two nodes of a broken link try to exchange the `ResponseAck` that says how many
/// responses arrived.
pub(crate) const RECEIPT_TIMEOUT: Duration = Duration::from_secs(600);
/// A response counts as received if its link is still open after this long.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(60);
/// The message tag of a `ResponseAck`, which is the first message on its connection.
const RECEIPT: u8 = 32;

/// A router's final count of the responses that it has received on a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseAck {
    pub(crate) link: u64,
    pub(crate) responses: u64,
}

impl ResponseAck {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = vec![RECEIPT];
        put_varint(&mut out, self.link);
        put_varint(&mut out, self.responses);
        out
    }

    /// Decodes `message`, or returns `None` if it is not a `ResponseAck`.
    pub(crate) fn decode(message: Bytes) -> Option<Self> {
        let mut reader = WireReader::new(message);
        reader.u8().ok().filter(|tag| *tag == RECEIPT)?;
        let receipt = Self { link: reader.varint().ok()?, responses: reader.varint().ok()? };
        reader.end().ok().map(|()| receipt)
    }
}

/// A handle to the undelivered elements of all relays of this node.
#[derive(Clone, Default)]
pub(crate) struct PopRequeuer {
    state: Arc<Mutex<State>>,
    has_work: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// The possibly undelivered elements of each link that has no receipt yet, with their send
    /// times, by response number. A link has at most one entry for each client.
    links: BTreeMap<u64, BTreeMap<u64, (Mono, PoppedElements)>>,
    /// The ended links whose [`RECEIPT_TIMEOUT`] has not been started yet.
    ended: Vec<u64>,
    /// The undelivered elements whose return to their keys has not been started yet.
    queued: Vec<UndeliveredPops>,
    /// Each task that awaits a pop or returns an element holds a clone.
    running: Arc<()>,
}

impl PopRequeuer {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the pending returns of undelivered elements, which a graceful shutdown must wait for.
    pub(crate) fn pending(&self) -> usize {
        let state = self.lock();
        state.queued.len() + Arc::strong_count(&state.running) - 1
    }

    fn enqueue(&self, popped: Vec<PoppedElements>) {
        if !popped.is_empty() {
            self.lock().queued.push(UndeliveredPops { popped, outstanding: None });
            self.has_work.notify_one();
        }
    }

    /// Cancels `pop`, which is outstanding in a member's `session`, and puts back any popped
    /// elements.
    pub(super) async fn reclaim(&self, session: &mut dyn Session, pop: BlockingPop) {
        let _running = Arc::clone(&self.lock().running);
        let mut undelivered = UndeliveredPops { popped: Vec::new(), outstanding: Some(pop) };
        undelivered.await_outcome(session).await;
        self.enqueue(undelivered.popped);
    }

    /// Puts back the popped elements of the responses that `receipt` does not cover. A repeated
    /// receipt has no effect.
    pub(crate) fn settle(&self, receipt: ResponseAck) {
        let mut sent = self.lock().links.remove(&receipt.link).unwrap_or_default();
        let lost = sent.split_off(&receipt.responses);
        self.enqueue(lost.into_values().map(|(_, popped)| popped).collect());
    }

    /// Returns undelivered elements to their keys through `router`. Runs on the root group's
    /// thread.
    pub(super) async fn run(self, env: Env, router: Weak<RouterState>) {
        loop {
            self.has_work.notified().await;
            let Some(router) = router.upgrade() else { return };
            let (queued, ended, running) = {
                let State { queued, ended, running, .. } = &mut *self.lock();
                (std::mem::take(queued), std::mem::take(ended), Arc::clone(running))
            };
            for undelivered in queued {
                let mut session = RoutedSession::open(&router);
                let clock = Arc::clone(&env.clock);
                let running = Arc::clone(&running);
                let charge = undelivered.charge(router.unread_bytes.pool());
                env.tasks.spawn(Box::pin(async move {
                    undelivered.reclaim(&mut session, |pause| clock.sleep(pause)).await;
                    drop((running, charge));
                }));
            }
            for link in ended {
                let timeout = env.clock.sleep(RECEIPT_TIMEOUT);
                let returns = self.clone();
                env.tasks.spawn(Box::pin(async move {
                    timeout.await;
                    returns.lock().links.remove(&link);
                }));
            }
        }
    }
}

/// Keeps the elements that a relay has sent on one link, until the router has certainly received
/// them.
pub(crate) struct UnackedPops {
    env: Env,
    returns: PopRequeuer,
    /// The link's ID. It is random, so that a `ResponseAck` from before a restart of this node
    /// matches no new link.
    pub(crate) link: u64,
    responses: u64,
}

impl UnackedPops {
    pub(crate) fn new(env: &Env, returns: PopRequeuer) -> Self {
        let link = env.rng.next_u64();
        returns.lock().links.insert(link, BTreeMap::new());
        Self { env: env.clone(), returns, link, responses: 0 }
    }

    /// Counts the link's next response. If the response contains `popped` elements, keeps the
    /// elements and returns the response's number.
    pub(super) fn record(&mut self, popped: Option<PoppedElements>) -> Option<u64> {
        let number = self.responses;
        self.responses += 1;
        let popped = popped?;
        if let Some(sent) = self.returns.lock().links.get_mut(&self.link) {
            sent.insert(number, (self.env.clock.now(), popped));
            return Some(number);
        }
        // The router's `ResponseAck` arrived before this node noticed the end of the link, so this
        // response cannot be delivered.
        self.returns.enqueue(vec![popped]);
        None
    }

    /// Forgets the elements of the response `number`, which the router has received.
    pub(super) fn confirm(&self, number: u64) {
        if let Some(sent) = self.returns.lock().links.get_mut(&self.link) {
            sent.remove(&number);
        }
    }

    /// Forgets the elements that were sent more than [`IN_FLIGHT_MAX`] ago.
    pub(super) fn expire(&self) {
        let now = self.env.clock.now();
        if let Some(sent) = self.returns.lock().links.get_mut(&self.link) {
            sent.retain(|_, (sent_at, _)| now.since(*sent_at) < IN_FLIGHT_MAX);
        }
    }
}

impl Drop for UnackedPops {
    fn drop(&mut self) {
        let mut state = self.returns.lock();
        if state.links.get(&self.link).is_none_or(BTreeMap::is_empty) {
            state.links.remove(&self.link);
        } else {
            state.ended.push(self.link);
            drop(state);
            self.returns.has_work.notify_one();
        }
    }
}
