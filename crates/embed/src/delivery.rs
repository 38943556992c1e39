//! Implements the library's duties of [`quorate_api::delivery`], which make a blocking pop
//! cancel-safe: if the caller drops the future or times out, the element returns to its key.

use std::sync::Arc;

use quorate_api::delivery::{Pop, Presence, Recipient, Undelivered};
use quorate_api::{Reply, Session};
use quorate_env::Env;
use tokio::sync::{Notify, watch};

/// The caller's handle for confirming that it has received a blocking command's reply. Dropping the
/// receipt without [`BlockingReplyAckHandle::confirm`] means that the caller will never see the
/// reply.
pub(crate) struct BlockingReplyAckHandle(watch::Sender<bool>);

impl BlockingReplyAckHandle {
    /// Reports that the caller has taken the reply.
    pub(crate) fn confirm(self) {
        self.0.send_replace(true);
    }
}

/// Tracks, on the node's thread, whether the caller of a blocking command has received the reply.
#[derive(Debug)]
pub(crate) struct BlockingReplyAckTracker {
    pop: Option<Pop>,
    has_received: watch::Receiver<bool>,
    /// Notified when the node gives up on confirming the command's outcome, which fails the call.
    pub(crate) timed_out: Notify,
}

impl BlockingReplyAckTracker {
    /// Creates the node's recipient and the caller's receipt for one blocking command.
    pub(crate) fn new(pop: Option<Pop>) -> (Arc<Self>, BlockingReplyAckHandle) {
        let (receipt, has_received) = watch::channel(false);
        (
            Arc::new(Self { pop, has_received, timed_out: Notify::new() }),
            BlockingReplyAckHandle(receipt),
        )
    }

    /// Pushes popped elements back to their key unless the caller confirms that it received
    /// `reply`. If there is no reply yet, does the same for the command that is outstanding in
    /// `session`.
    pub(crate) async fn settle(&self, env: &Env, session: &mut dyn Session, reply: Option<Reply>) {
        let Some(pop) = self.pop.clone() else { return };
        let mut undelivered = Undelivered::default();
        match reply {
            Some(_) if self.has_received.clone().wait_for(|it| *it).await.is_ok() => return,
            Some(reply) => undelivered.popped.extend(pop.popped(&reply)),
            None => undelivered.outstanding = Some(pop),
        }
        undelivered.reclaim(session, |pause| env.clock.sleep(pause)).await;
    }
}

impl Recipient for BlockingReplyAckTracker {
    fn check(&self) -> Presence {
        Presence::Known(self.has_received.has_changed().is_ok())
    }

    fn disconnect(&self) {
        self.timed_out.notify_one();
    }
}
