//! Ensures that an element which a blocking command pops either reaches the client or returns to
//! its key (`docs/design/blocking-commands.md`).
//!
//! A replica owns a blocking command until the replica has produced the command's reply. The
//! front-end has two duties: it supplies a [`Recipient`], which the replica consults before each
//! pop, and it calls [`UndeliveredPops::reclaim`] instead of dropping the session of a client that
//! has left. Only the current holder of a reply can return the reply's elements, so no element is
//! both delivered and returned.

mod popped;

use std::fmt::Debug;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::oneshot;

pub use self::popped::{BlockingPop, PoppedElements, is_return};
use crate::acl::AclVersion;
use crate::buffers::{Charge, Pool, SharedBufferKind};
use crate::retry::{RequestKind, RetryPolicy};
use crate::{Answer, Call, Error, ErrorCode, OwnedCall, Reply, Session};

/// The first cluster format in which nodes check that a blocked client is still connected before a
/// pop, and return undelivered elements to their keys.
pub const DELIVERY_FORMAT: u64 = 6;

/// The maximum number of retries for a rejected command that returns an element to its key. The
/// retries take at least ten minutes.
const RETURN_RETRIES_MAX: u32 = 610;
/// The pause between retries grows by this duration with each retry, up to ten times this duration.
const RETURN_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns whether `call` is a blocking command that consumes something, and so needs a
/// [`Recipient`]. A call with an idempotency key never blocks, and its reply can be fetched again.
#[inline]
pub fn consumes(call: &Call<'_>) -> bool {
    call.spec.may_wait(call.args) && call.spec.is_write() && call.idempotency.is_none()
}

/// The client that a blocking command pops for. A replica may call it from any thread.
pub trait Recipient: Debug + Send + Sync {
    /// Checks whether the client can still receive a reply.
    ///
    /// Must: observe the client at a time after this call began.
    fn check(&self) -> ClientPresence;
    /// Disconnects the client, which has waited too long for the outcome of its command.
    fn disconnect(&self);
}

/// The result of [`Recipient::check`].
#[derive(Debug)]
pub enum ClientPresence {
    /// Whether the client is connected.
    Known(bool),
    /// The client is connected to another node, which has been asked. A closed channel means that
    /// the client is unreachable.
    Asked(PresenceReply),
}

/// Receives another node's reply about whether a client is connected.
pub type PresenceReply = oneshot::Receiver<bool>;

/// The pops of a client that has left without receiving their replies.
#[derive(Debug, Default)]
pub struct UndeliveredPops {
    /// The elements whose replies were not completely written, in the order of their pops.
    pub popped: Vec<PoppedElements>,
    /// The session's last command, if that is a blocking pop whose reply is still outstanding.
    pub outstanding: Option<BlockingPop>,
}

impl UndeliveredPops {
    /// Cancels the pop that is outstanding in `session`, waits for its outcome, and keeps any
    /// popped elements. Afterwards, another session can [reclaim](Self::reclaim) the elements.
    pub async fn await_outcome(&mut self, session: &mut dyn Session) {
        match (self.outstanding.take(), last_answer(session).await) {
            (Some(pop), Some(Ok(reply))) => self.popped.extend(pop.popped(&reply)),
            (Some(_), Some(Err(error @ Error::Unknown { .. }))) => {
                tracing::warn!(%error, "an element may have been popped for a disconnected client");
            }
            _ => {}
        }
    }

    /// Counts the popped elements in `pool` until the result is dropped. A return can take minutes,
    /// so hold the result during [`UndeliveredPops::reclaim`].
    #[must_use]
    pub fn charge(&self, pool: &Pool) -> Charge {
        let bytes = self.popped.iter().map(PoppedElements::bytes).sum();
        pool.account_of(SharedBufferKind::UndeliveredElements).charge(bytes)
    }

    /// Cancels the outstanding pop, waits for its outcome, and returns all popped elements to their
    /// keys through the client's `session`. Logs every element that may be lost.
    pub async fn reclaim<F: Future<Output = ()>>(
        mut self,
        session: &mut dyn Session,
        sleep: impl Fn(Duration) -> F,
    ) {
        self.await_outcome(session).await;
        // The client's user may lack the permission to push, or may have been deleted.
        session.act_under(AclVersion::TRUSTED);
        for call in self.popped.iter().rev().flat_map(PoppedElements::return_commands) {
            let key = call.args.as_args().at(1).escape_ascii();
            match submit_until_applied(session, &call, &sleep).await {
                Ok(()) => tracing::debug!(db = call.db, %key, "returned an undelivered element"),
                Err(error) => tracing::warn!(
                    db = call.db, %key, error,
                    "could not return an element that was popped for a disconnected client"
                ),
            }
        }
    }
}

/// Waits for all outstanding replies of `session`, and returns the last one. A command can only be
/// cancelled once it has blocked, which may happen during this wait.
async fn last_answer(session: &mut dyn Session) -> Option<Answer> {
    let mut last = None;
    let mut is_cancelled = false;
    poll_fn(|cx| {
        while session.outstanding() > 0 {
            match session.poll_answer(cx) {
                Poll::Ready(answer) => last = Some(answer),
                Poll::Pending if session.is_waiting() && !is_cancelled => {
                    is_cancelled = true;
                    session.cut_short();
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(last.take())
    })
    .await
}

/// Retries `call` only while it has certainly had no effect, because a second execution would
/// duplicate an element.
async fn submit_until_applied<F: Future<Output = ()>>(
    session: &mut dyn Session,
    call: &OwnedCall,
    sleep: &impl Fn(Duration) -> F,
) -> Result<(), String> {
    let mut fallback: Option<OwnedCall> = None;
    let attempt = async || {
        session.submit(fallback.as_ref().unwrap_or(call).as_call());
        let Reply::Error(error) = poll_fn(|cx| session.poll_answer(cx)).await? else {
            return Ok(Ok(()));
        };
        let reason = error.spelled().into_owned();
        match error.code {
            // The arguments are valid, so the cluster is still being upgraded to `DELIVERY_FORMAT`.
            ErrorCode::Err => fallback = popped::public_equivalent(call),
            ErrorCode::Oom => {}
            _ => return Ok(Err(reason)),
        }
        Err(Error::not_applied(reason))
    };
    let schedule = |_: &Error, failures: u32| {
        (failures <= RETURN_RETRIES_MAX).then(|| RETURN_RETRY_PAUSE * failures.min(10))
    };
    let outcome = RetryPolicy::for_undo(RequestKind::Write).run(schedule, sleep, attempt).await;
    outcome.map_err(|error| error.to_string())?
}
