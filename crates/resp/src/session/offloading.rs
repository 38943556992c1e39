//! Offloads expensive work to the [worker](crate::worker) thread: computing the size of a large
//! response, building the reply of DUMP or LCS, and decoding the payload of RESTORE.

use std::task::{Context, Poll, ready};

use quorate_api::{Answer, Args, OwnedArgs, Reply, Spec};

use super::{DispatchResult, Session};
use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::encode;
use crate::replies::ResponseAction;
use crate::transaction::QueuedTransaction;
use crate::translated::{self, LcsBudget, ReplyConversion, RewrittenCommand};
use crate::worker::{JobHandle, Permit};

/// The worker thread computes the encoded size of a response that has more items than this.
const ITEMS_MAX: usize = 32 * 1024;
/// The worker thread builds the reply to a command such as DUMP or LCS if the node's response has
/// more bytes than this. The limit is low because LCS takes quadratic time.
const FINISHED_BYTES_MAX: usize = 2 * 1024;
/// The maximum number of bytes of commands, such as RESTORE, that one poll of a connection rewrites
/// into node commands without the worker thread, as estimated by [`translated::bytes_at_most`].
const TURN_TRANSLATED_BYTES_MAX: usize = 256 * 1024;

/// A response from the node, and its size according to [`encode::bytes`].
pub(crate) type SizedResponse = (Answer, usize);

/// A command that the worker thread is translating into a node command.
pub(crate) struct CommandRewriteJob {
    job: JobHandle<(OwnedArgs, Result<RewrittenCommand, Reply>)>,
    spec: &'static Spec,
    of: CommandStatsIndex,
    muted: bool,
}

/// Subtracts the number of items in `reply`, including nested items, from `allowed`. Returns `None`
/// if `reply` has more than `allowed` items.
fn items_left(allowed: usize, reply: &Reply) -> Option<usize> {
    match reply {
        Reply::Array(items) | Reply::Set(items) => {
            items.iter().try_fold(allowed.checked_sub(items.len())?, items_left)
        }
        Reply::Map(pairs) => {
            let mut values = pairs.iter().map(|(_, value)| value);
            values.try_fold(allowed.checked_sub(2 * pairs.len())?, items_left)
        }
        _ => Some(allowed),
    }
}

/// Returns true if `reply` has so many items that traversing or freeing it would take long.
pub(super) fn has_many_items(reply: &Reply) -> bool {
    items_left(ITEMS_MAX, reply).is_none()
}

impl Session {
    /// Polls for the node's next response. If the response is large, the worker thread first
    /// converts it into the reply and computes its encoded size.
    #[inline]
    pub(super) fn poll_prepared(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let job = match &mut self.preparing {
            Some(job) => job,
            None => match ready!(self.node.poll_answer(cx)) {
                Ok(reply) if self.takes_long(&reply) => {
                    let job = self.prepare(reply);
                    self.preparing.insert(job)
                }
                answer => return Poll::Ready(answer),
            },
        };
        let (answer, bytes) = ready!(job.poll(cx));
        self.preparing = None;
        // The measured size of an EXEC reply is not final if the front-end has yet to merge its own
        // replies into it.
        let may_grow = matches!(
            self.replies.next_other(),
            Some(ResponseAction::Multi { splice, .. }) if !splice.is_remote()
        );
        self.measured_bytes = (!may_grow).then_some(bytes);
        Poll::Ready(answer)
    }

    #[inline]
    fn takes_long(&mut self, reply: &Reply) -> bool {
        match reply {
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => {
                bytes.len() > FINISHED_BYTES_MAX && self.is_next_made_here()
            }
            Reply::Array(_) | Reply::Set(_) | Reply::Map(_) => {
                has_many_items(reply)
                    || (self.is_next_made_here() && encode::bytes(reply) > FINISHED_BYTES_MAX)
            }
            _ => false,
        }
    }

    /// Returns true if building the next reply from the node's response may be expensive, as for
    /// LCS.
    fn is_next_made_here(&mut self) -> bool {
        match self.replies.next_other() {
            Some(ResponseAction::Translated { finish, .. }) => finish.is_work(),
            Some(ResponseAction::Multi { splice, .. }) => splice.has_work(),
            _ => false,
        }
    }

    fn prepare(&mut self, mut reply: Reply) -> JobHandle<SizedResponse> {
        let (whole, each) = match self.replies.next_other() {
            Some(ResponseAction::Translated { finish, .. }) => (finish.take(), Vec::new()),
            Some(ResponseAction::Multi { splice, .. }) => {
                (ReplyConversion::Plain, splice.take_finishes())
            }
            _ => (ReplyConversion::Plain, Vec::new()),
        };
        // Start the job even if the worker thread has no free permit, because the memory of a
        // response that waits for a permit would not count against any limit.
        self.server.shared.worker.run(
            &*self.server.env.tasks,
            self.server.shared.worker.permit(),
            move || {
                let mut budget = LcsBudget::default();
                if let Reply::Array(replies) = &mut reply {
                    for (reply, finish) in replies.iter_mut().zip(each) {
                        *reply = finish.reply(std::mem::replace(reply, Reply::Nil), &mut budget);
                    }
                }
                let reply = whole.reply(reply, &mut budget);
                let bytes = encode::bytes(&reply);
                (Ok(reply), bytes)
            },
        )
    }

    /// Charges `bytes` to this poll's budget for rewriting commands, such as RESTORE, into node
    /// commands. Returns false if they don't fit, in which case the worker thread must do the work.
    pub(super) fn may_translate(&mut self, bytes: usize) -> bool {
        let fits = self.translated_bytes + bytes <= TURN_TRANSLATED_BYTES_MAX;
        self.translated_bytes += if fits { bytes } else { 0 };
        fits
    }

    /// Takes a permit to submit a job to the worker thread. If no permit is available, blocks the
    /// connection until one is, and returns `None`.
    fn take_permit(&mut self) -> Option<Permit> {
        let permit = self.permit.take().or_else(|| self.server.shared.worker.permit());
        if permit.is_none() {
            self.blocked = StallReason::Worker(self.server.shared.worker.queue());
        }
        permit
    }

    /// Rewrites a command, such as RESTORE, into a node command on the worker thread, and blocks
    /// the connection until that job ends.
    pub(super) fn translate_elsewhere(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) -> DispatchResult {
        let permit @ Some(_) = self.take_permit() else { return DispatchResult::Later };
        let (args, format) = (OwnedArgs::from(args), self.format());
        let job = self.server.shared.worker.run(&*self.server.env.tasks, permit, move || {
            let translation = translated::translate(spec, args.as_args(), || format);
            (args, translation)
        });
        self.blocked =
            StallReason::Translating(CommandRewriteJob { job, spec, of, muted: self.muted });
        DispatchResult::Done
    }

    /// Returns true if EXEC must wait for the worker thread to rewrite queued commands, such as
    /// RESTORE, into node commands.
    pub(super) fn translates_transaction_elsewhere(&mut self) -> bool {
        if self.may_translate(self.multi.as_ref().map_or(0, QueuedTransaction::untranslated_bytes))
        {
            return false;
        }
        let permit @ Some(_) = self.take_permit() else { return true };
        let (mut multi, format) = (self.multi.take().unwrap_or_default(), self.format());
        let job = self.server.shared.worker.run(&*self.server.env.tasks, permit, move || {
            multi.translate(|| format);
            multi
        });
        self.blocked = StallReason::TranslatingMulti(job);
        true
    }

    /// Resumes the command that is waiting for the worker thread. Returns false if it must still
    /// wait.
    pub(crate) fn poll_worker(&mut self, cx: &mut Context<'_>) -> bool {
        match &mut self.blocked {
            StallReason::TranslatingMulti(job) => {
                let Poll::Ready(multi) = job.poll(cx) else { return false };
                self.multi = Some(multi);
            }
            StallReason::Worker(queueing) => {
                let Poll::Ready(permit) = queueing.as_mut().poll(cx) else { return false };
                self.permit = Some(permit);
            }
            _ => return self.poll_translating(cx),
        }
        self.blocked = StallReason::No;
        true
    }

    fn poll_translating(&mut self, cx: &mut Context<'_>) -> bool {
        let StallReason::Translating(waiting) = &mut self.blocked else { return false };
        let Poll::Ready((args, translation)) = waiting.job.poll(cx) else { return false };
        let (spec, of, args) = (waiting.spec, waiting.of, args.as_args());
        (self.muted, self.blocked) = (waiting.muted, StallReason::No);
        if self.ending {
            return true;
        }
        // The user's permissions may have changed during the translation.
        let denied = self.access.denial(spec, args).inspect(|it| self.note_denied(*it, spec, args));
        match denied.map_or(translation, |it| Err(it.reply(&self.access.name(), spec, args))) {
            Ok(translation) => self.submit_translation(spec, of, args, translation),
            Err(reply) => self.answer_late(of, &Ok(reply)),
        }
        true
    }
}
