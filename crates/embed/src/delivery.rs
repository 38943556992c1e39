//! Makes the library's blocking pops, such as `BLPOP`, cancel-safe, as [`quorate_api::delivery`]
//! requires. If the caller drops the future or times out, the node pushes the popped element back
//! to its key.

use std::sync::Arc;

use quorate_api::delivery::{BlockingPop, ClientPresence, Recipient, UndeliveredPops};
use quorate_api::{Reply, Session};
use quorate_env::Env;
use tokio::sync::{Notify, watch};

/// The caller's handle for confirming that it has received a blocking command's reply. Dropping the
/// handle without calling [`AckHandle::confirm`] means that the caller will never see
/// the reply.
pub(crate) struct AckHandle(watch::Sender<bool>);

impl AckHandle {
    /// Reports that the caller has taken the reply.
    pub(crate) fn confirm(self) {
        self.0.send_replace(true);
    }
}

/// Tracks, on the node's thread, whether the caller of a blocking command has received the reply.
#[derive(Debug)]
pub(crate) struct AckTracker {
    pop: Option<BlockingPop>,
    has_received: watch::Receiver<bool>,
    /// Notified when the node has waited too long for a majority to confirm the blocking command's
    /// outcome. The caller then receives `Error::Unknown`.
    pub(crate) timed_out: Notify,
}

impl AckTracker {
    /// Creates the tracker for one blocking command, and the handle with which the caller confirms
    /// that it has received the reply.
    pub(crate) fn new(pop: Option<BlockingPop>) -> (Arc<Self>, AckHandle) {
        let (receipt, has_received) = watch::channel(false);
        (Arc::new(Self { pop, has_received, timed_out: Notify::new() }), AckHandle(receipt))
    }

    /// Pushes popped elements back to their key unless the caller confirms that it received
    /// `reply`. If `reply` is `None`, pushes back the elements that the unanswered command in
    /// `session` turns out to have popped.
    pub(crate) async fn settle(&self, env: &Env, session: &mut dyn Session, reply: Option<Reply>) {
        let Some(pop) = self.pop.clone() else { return };
        let mut undelivered = UndeliveredPops::default();
        match reply {
            Some(_) if self.has_received.clone().wait_for(|it| *it).await.is_ok() => return,
            Some(reply) => undelivered.popped.extend(pop.popped(&reply)),
            None => undelivered.outstanding = Some(pop),
        }
        undelivered.reclaim(session, |pause| env.clock.sleep(pause)).await;
    }
}

impl Recipient for AckTracker {
    fn check(&self) -> ClientPresence {
        ClientPresence::Known(self.has_received.has_changed().is_ok())
    }

    fn disconnect(&self) {
        self.timed_out.notify_one();
    }
}
