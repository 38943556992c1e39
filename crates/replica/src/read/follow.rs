//! Implements blocking reads, such as XREAD with BLOCK, by rerunning the read whenever its keys
//! change.
//!
//! No other member is involved, because this node sees the changes when it applies them. The first
//! read has the session's consistency. Repetitions use this node's own state, which is never older
//! than what the session has seen.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use quorate_api::acl::AclVersion;
use quorate_api::{Answer, Call, Consistency, ErrorCode, OwnedArgs, Reply, Transaction};
use quorate_env::Mono;
use quorate_env::clock::Sleep;
use quorate_keyspace::RepeatedRead;

use crate::availability::shutting_down;
use crate::read::followers::{Bell, Follower};
use crate::replica::Replica;
use crate::rights;
use crate::session::Pipeline;

/// The step that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Asking,
    Reading,
    /// The last read found nothing, and waits for a change of its keys.
    Waiting,
}

/// One such read, which its session holds.
pub struct Follow {
    read: RepeatedRead,
    number: u64,
    bell: Rc<Bell>,
    stage: Stage,
    /// Answers to earlier commands of the session, which come first.
    ahead: usize,
    /// Rings when its time is over.
    alarm: Option<Sleep>,
    /// The first read found nothing, so the client has blocked.
    has_waited: bool,
    /// The wait was cut short, and ends as if it had timed out.
    is_over: bool,
    /// The rights under which it was checked.
    acl_version: AclVersion,
}

impl std::fmt::Debug for Follow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Follow").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl Follow {
    /// Takes in a blocking read; `None` for any other call, and for one that is refused.
    pub fn begin(replica: &mut Replica, pipeline: &Pipeline, call: &Call<'_>) -> Option<Self> {
        let read = RepeatedRead::of(call)?;
        let keys = read.keys();
        if replica.tickets.clients.refusal(call.args.payload_bytes(), keys.len()).is_some() {
            return None;
        }
        let until = read.patience.ends(replica.now().0).map(Mono);
        let (calls, ahead) = (read.questions(), pipeline.outstanding());
        let stage = if calls.is_empty() {
            replica.submit_internal(pipeline, &read.call.as_call());
            Stage::Reading
        } else {
            replica.submit_transaction(pipeline, &Transaction { calls, ..Transaction::default() });
            Stage::Asking
        };
        let (bell, clients) = (Rc::<Bell>::default(), &mut replica.tickets.clients);
        let _load = clients.put(read.call.args.as_args().payload_bytes(), keys.len());
        let follower = Follower { keys, bell: Rc::clone(&bell), _load };
        let number = clients.followers.enter(follower, replica.local.machine.keyspace_mut());
        let alarm = until.map(|until| replica.env.clock.sleep_until(until));
        let (has_waited, is_over, acl_version) = (false, false, pipeline.acl_version());
        Some(Self { read, number, bell, stage, ahead, alarm, has_waited, is_over, acl_version })
    }

    /// The session's next answer, and whether it is the answer to this read.
    pub fn poll(
        &mut self,
        replica: &mut Replica,
        pipeline: &Pipeline,
        cx: &mut Context<'_>,
    ) -> Poll<(Answer, bool)> {
        if self.ahead > 0 {
            let answer = ready!(pipeline.poll_answer(cx));
            self.ahead -= 1;
            return Poll::Ready((answer, false));
        }
        loop {
            match self.stage {
                Stage::Asking => {
                    let resolved = match ready!(pipeline.poll_answer(cx)) {
                        Ok(Reply::Array(replies)) => self.read.resolve(replies).map_err(Ok),
                        answer => Err(answer),
                    };
                    if let Err(answer) = resolved.and_then(|()| self.read(replica, pipeline)) {
                        return Poll::Ready((answer, true));
                    }
                }
                Stage::Reading => match ready!(pipeline.poll_answer(cx)) {
                    Ok(reply) if self.read.goes_on(&reply) => {
                        (self.stage, self.has_waited) = (Stage::Waiting, true);
                        // The connection may need to know that it waits.
                        cx.waker().wake_by_ref();
                    }
                    // The key was a stream or missing when the wait began, and may be a stream
                    // again later, so keep waiting.
                    Ok(Reply::Error(error))
                        if self.has_waited && error.code == ErrorCode::WrongType =>
                    {
                        self.stage = Stage::Waiting;
                    }
                    answer => return Poll::Ready((answer, true)),
                },
                Stage::Waiting => {
                    if replica.is_ending() {
                        return Poll::Ready((Err(shutting_down()), true));
                    }
                    let is_late =
                        self.alarm.as_mut().is_some_and(|alarm| alarm.as_mut().poll(cx).is_ready());
                    if self.is_over || is_late {
                        return Poll::Ready((Ok(self.read.nothing()), true));
                    }
                    if !self.bell.has_rung.get() && !self.read.is_behind() {
                        self.bell.waker.replace(Some(cx.waker().clone()));
                        return Poll::Pending;
                    }
                    self.read.call.consistency = Consistency::Stale { max_staleness: None };
                    if let Err(answer) = self.read(replica, pipeline) {
                        return Poll::Ready((answer, true));
                    }
                }
            }
        }
    }

    /// Repeats the read; `Err` is the answer if that is not allowed. The session's rights may have
    /// changed since the read was checked.
    fn read(&mut self, replica: &mut Replica, pipeline: &Pipeline) -> Result<(), Answer> {
        if pipeline.acl_version() != self.acl_version {
            return Err(Err(rights::changed()));
        }
        // A change from now on must cause another read.
        debug_assert_ne!(self.stage, Stage::Reading, "a running read would miss the change");
        self.bell.has_rung.set(false);
        self.stage = Stage::Reading;
        replica.submit(pipeline, &self.read.call.as_call());
        Ok(())
    }

    /// True while it only waits for a change, with no read under way.
    pub fn is_at_rest(&self) -> bool {
        self.stage == Stage::Waiting
    }

    /// True when it is blocked, also while the read is being repeated.
    pub fn is_waiting(&self) -> bool {
        self.has_waited
    }

    /// For an XREAD that is blocked: the ID after which it waits in each stream.
    pub fn awaited_ids(&self) -> Option<OwnedArgs> {
        let Call { spec, args, .. } = self.read.call.as_call();
        let streams = spec.key_positions(args).count();
        let ids = args.iter_from(args.len() - streams);
        (self.has_waited && streams > 0).then(|| OwnedArgs::new(ids))
    }

    /// Ends it as if its time were over.
    pub fn cut_short(&mut self) {
        self.is_over = true;
        self.bell.ring();
    }

    /// Unregisters the read, when nobody waits for it any more.
    pub fn end(&self, replica: &mut Replica) {
        replica.tickets.clients.followers.leave(self.number, replica.local.machine.keyspace_mut());
    }
}
