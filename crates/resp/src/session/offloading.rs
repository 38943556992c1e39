//! Offloads expensive work to the [worker](crate::worker) thread: computing the size of a large
//! response, building the reply of DUMP or LCS, and decoding the payload of RESTORE.

use std::task::{Context, Poll, ready};

use quorate_api::{Answer, Args, OwnedArgs, Reply, Spec};

use super::{Flow, Session};
use crate::blocked::Blocked;
use crate::calls::Counted;
use crate::encode;
use crate::replies::Awaited;
use crate::transaction::Multi;
use crate::translated::{self, Finish, LcsBudget, Translation};
use crate::worker::{Job, Permit};

/// An answer with more items is measured by the worker.
const ITEMS_MAX: usize = 32 * 1024;
/// So is a reply made, if it is made of more bytes than this. LCS takes the square of them.
const FINISHED_BYTES_MAX: usize = 2 * 1024;
/// One turn of a connection translates so much, as [`translated::bytes_at_most`] counts it.
const TURN_TRANSLATED_BYTES_MAX: usize = 256 * 1024;

/// An answer, and what [`encode::bytes`] says of its reply.
pub(crate) type Measured = (Answer, usize);

/// A command that the worker translates.
pub(crate) struct Translating {
    job: Job<(OwnedArgs, Result<Translation, Reply>)>,
    spec: &'static Spec,
    of: Counted,
    muted: bool,
}

/// What is left of `allowed` after the items of `reply`; `None` if there are more.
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

/// True for a reply that takes long to go through, or to free.
pub(super) fn has_many_items(reply: &Reply) -> bool {
    items_left(ITEMS_MAX, reply).is_none()
}

impl Session {
    /// The node's next answer, after the worker has done its part.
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
        // The connection's own replies may still be added to those of a transaction.
        let may_grow = matches!(self.replies.next_other(), Some(Awaited::Multi { splice, .. }) if !splice.is_remote());
        self.measured_bytes = (!may_grow).then_some(bytes);
        Poll::Ready(answer)
    }

    #[inline]
    fn takes_long(&mut self, reply: &Reply) -> bool {
        match reply {
            Reply::Bulk(bytes) => bytes.len() > FINISHED_BYTES_MAX && self.is_next_made_here(),
            Reply::Array(_) | Reply::Set(_) | Reply::Map(_) => {
                has_many_items(reply)
                    || (self.is_next_made_here() && encode::bytes(reply) > FINISHED_BYTES_MAX)
            }
            _ => false,
        }
    }

    /// True if the next reply is computed from the node's answer.
    fn is_next_made_here(&mut self) -> bool {
        match self.replies.next_other() {
            Some(Awaited::Translated { finish, .. }) => finish.is_work(),
            Some(Awaited::Multi { splice, .. }) => splice.has_work(),
            _ => false,
        }
    }

    fn prepare(&mut self, mut reply: Reply) -> Job<Measured> {
        let (whole, each) = match self.replies.next_other() {
            Some(Awaited::Translated { finish, .. }) => (finish.take(), Vec::new()),
            Some(Awaited::Multi { splice, .. }) => (Finish::Plain, splice.take_finishes()),
            _ => (Finish::Plain, Vec::new()),
        };
        // An answer can't wait for a permit: no limit would count it meanwhile.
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

    /// Counts `bytes` for this turn; false if the worker must translate them.
    pub(super) fn may_translate(&mut self, bytes: usize) -> bool {
        let fits = self.translated_bytes + bytes <= TURN_TRANSLATED_BYTES_MAX;
        self.translated_bytes += if fits { bytes } else { 0 };
        fits
    }

    /// The right to give the worker a job. Without it, the connection waits for that.
    fn take_permit(&mut self) -> Option<Permit> {
        let permit = self.permit.take().or_else(|| self.server.shared.worker.permit());
        if permit.is_none() {
            self.blocked = Blocked::Worker(self.server.shared.worker.queue());
        }
        permit
    }

    /// Has the worker translate a command. Later commands wait for that.
    pub(super) fn translate_elsewhere(
        &mut self,
        spec: &'static Spec,
        of: Counted,
        args: Args<'_>,
    ) -> Flow {
        let permit @ Some(_) = self.take_permit() else { return Flow::Later };
        let (args, format) = (OwnedArgs::from(args), self.format());
        let job = self.server.shared.worker.run(&*self.server.env.tasks, permit, move || {
            let translation = translated::translate(spec, args.as_args(), || format);
            (args, translation)
        });
        self.blocked = Blocked::Translating(Translating { job, spec, of, muted: self.muted });
        Flow::Done
    }

    /// True if EXEC must wait until the worker has translated commands of its transaction.
    pub(super) fn translates_transaction_elsewhere(&mut self) -> bool {
        if self.may_translate(self.multi.as_ref().map_or(0, Multi::untranslated_bytes)) {
            return false;
        }
        let permit @ Some(_) = self.take_permit() else { return true };
        let (mut multi, format) = (self.multi.take().unwrap_or_default(), self.format());
        let job = self.server.shared.worker.run(&*self.server.env.tasks, permit, move || {
            multi.translate(|| format);
            multi
        });
        self.blocked = Blocked::TranslatingMulti(job);
        true
    }

    /// Goes on with what has waited for the worker; false while it still waits.
    pub(crate) fn poll_worker(&mut self, cx: &mut Context<'_>) -> bool {
        match &mut self.blocked {
            Blocked::TranslatingMulti(job) => {
                let Poll::Ready(multi) = job.poll(cx) else { return false };
                self.multi = Some(multi);
            }
            Blocked::Worker(queueing) => {
                let Poll::Ready(permit) = queueing.as_mut().poll(cx) else { return false };
                self.permit = Some(permit);
            }
            _ => return self.poll_translating(cx),
        }
        self.blocked = Blocked::No;
        true
    }

    fn poll_translating(&mut self, cx: &mut Context<'_>) -> bool {
        let Blocked::Translating(waiting) = &mut self.blocked else { return false };
        let Poll::Ready((args, translation)) = waiting.job.poll(cx) else { return false };
        let (spec, of, args) = (waiting.spec, waiting.of, args.as_args());
        (self.muted, self.blocked) = (waiting.muted, Blocked::No);
        if self.ending {
            return true;
        }
        // The user's rights may have changed meanwhile.
        let denied = self.access.denial(spec, args).inspect(|it| self.note_denied(*it, spec, args));
        match denied.map_or(translation, |it| Err(it.reply(&self.access.name(), spec, args))) {
            Ok(translation) => self.submit_translation(spec, of, args, translation),
            Err(reply) => self.answer_late(of, &Ok(reply)),
        }
        true
    }
}
