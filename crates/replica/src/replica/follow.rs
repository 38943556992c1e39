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
use quorate_keyspace::BlockingRead;

use crate::commands::read::followers::{BlockedRead, BlockedReadWaker};
use crate::context::availability::shutting_down;
use crate::context::session::SharedSession;
use crate::replica::Replica;
use crate::state::rights;

/// The current step of a blocking read. `Asking` resolves each `$` to a stream ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockingReadStage {
    Asking,
    Reading,
    /// The last read found nothing, so the command waits for a change of its keys.
    Waiting,
}

/// A blocking read, which its session owns and polls.
pub struct BlockingStreamRead {
    read: BlockingRead,
    number: u64,
    read_waker: Rc<BlockedReadWaker>,
    stage: BlockingReadStage,
    /// The number of replies to the session's earlier commands that must be delivered first.
    ahead: usize,
    /// The timer for the read's timeout, if it has one.
    alarm: Option<Sleep>,
    /// True once the first read has found nothing, so that the client is blocked.
    has_waited: bool,
    /// True if the wait was ended early. The command then replies as if it had timed out.
    is_over: bool,
    /// The version of the permissions against which the read was checked.
    acl_version: AclVersion,
}

impl std::fmt::Debug for BlockingStreamRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Follow").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl BlockingStreamRead {
    /// Starts a blocking read. Returns `None` if `call` is another kind of command, or exceeds the
    /// memory limits for blocked commands.
    pub fn begin(replica: &mut Replica, session: &SharedSession, call: &Call<'_>) -> Option<Self> {
        let read = BlockingRead::of(call)?;
        let keys = read.keys();
        if replica.blocked.refusal(call.args.payload_bytes(), keys.len()).is_some() {
            return None;
        }
        let until = read.patience.ends(replica.now().0).map(Mono);
        let (calls, ahead) = (read.questions(), session.outstanding());
        let stage = if calls.is_empty() {
            replica.submit_internal(session, &read.call.as_call());
            BlockingReadStage::Reading
        } else {
            replica.submit_transaction(session, &Transaction { calls, ..Transaction::default() });
            BlockingReadStage::Asking
        };
        let (read_waker, clients) = (Rc::<BlockedReadWaker>::default(), &mut replica.blocked);
        let _load = clients.put(read.call.args.as_args().payload_bytes(), keys.len());
        let follower = BlockedRead { keys, read_waker: Rc::clone(&read_waker), _load };
        let number = clients.followers.enter(follower, replica.local.machine.keyspace_mut());
        let alarm = until.map(|until| replica.env.clock.sleep_until(until));
        let (has_waited, is_over, acl_version) = (false, false, session.acl_version());
        Some(Self {
            read,
            number,
            read_waker,
            stage,
            ahead,
            alarm,
            has_waited,
            is_over,
            acl_version,
        })
    }

    /// Polls the session's next reply. The flag is true if the reply belongs to this blocking read.
    pub fn poll(
        &mut self,
        replica: &mut Replica,
        session: &SharedSession,
        cx: &mut Context<'_>,
    ) -> Poll<(Answer, bool)> {
        if self.ahead > 0 {
            let answer = ready!(session.poll_answer(cx));
            self.ahead -= 1;
            return Poll::Ready((answer, false));
        }
        loop {
            match self.stage {
                BlockingReadStage::Asking => {
                    let resolved = match ready!(session.poll_answer(cx)) {
                        Ok(Reply::Array(replies)) => self.read.resolve(replies).map_err(Ok),
                        answer => Err(answer),
                    };
                    if let Err(answer) = resolved.and_then(|()| self.read(replica, session)) {
                        return Poll::Ready((answer, true));
                    }
                }
                BlockingReadStage::Reading => match ready!(session.poll_answer(cx)) {
                    Ok(reply) if self.read.goes_on(&reply) => {
                        (self.stage, self.has_waited) = (BlockingReadStage::Waiting, true);
                        // Wake the connection, which may need to notice that its client is now
                        // blocked.
                        cx.waker().wake_by_ref();
                    }
                    // Ignore a WRONGTYPE error and keep waiting: the key was a stream or missing
                    // when the wait began, and may be a stream again later.
                    Ok(Reply::Error(error))
                        if self.has_waited && error.code == ErrorCode::WrongType =>
                    {
                        self.stage = BlockingReadStage::Waiting;
                    }
                    answer => return Poll::Ready((answer, true)),
                },
                BlockingReadStage::Waiting => {
                    if replica.is_ending() {
                        return Poll::Ready((Err(shutting_down()), true));
                    }
                    let is_late =
                        self.alarm.as_mut().is_some_and(|alarm| alarm.as_mut().poll(cx).is_ready());
                    if self.is_over || is_late {
                        return Poll::Ready((Ok(self.read.nothing()), true));
                    }
                    if !self.read_waker.has_rung.get() && !self.read.is_behind() {
                        self.read_waker.waker.replace(Some(cx.waker().clone()));
                        return Poll::Pending;
                    }
                    self.read.call.consistency = Consistency::Stale { max_staleness: None };
                    if let Err(answer) = self.read(replica, session) {
                        return Poll::Ready((answer, true));
                    }
                }
            }
        }
    }

    /// Submits the read again. Returns the reply for the client as `Err` if the session's
    /// permissions have changed since the read was checked.
    fn read(&mut self, replica: &mut Replica, session: &SharedSession) -> Result<(), Answer> {
        if session.acl_version() != self.acl_version {
            return Err(Err(rights::changed()));
        }
        // Clear the wake-up flag before the read, so that any later key change causes another read.
        debug_assert_ne!(
            self.stage,
            BlockingReadStage::Reading,
            "a running read would miss the change"
        );
        self.read_waker.has_rung.set(false);
        self.stage = BlockingReadStage::Reading;
        replica.submit(session, &self.read.call.as_call());
        Ok(())
    }

    /// True while the command is waiting for a key change, with no read in progress.
    pub fn is_at_rest(&self) -> bool {
        self.stage == BlockingReadStage::Waiting
    }

    /// True once the client has blocked, including while the read is being repeated.
    pub fn is_waiting(&self) -> bool {
        self.has_waited
    }

    /// For a blocked XREAD, returns the ID after which the command waits in each stream.
    pub fn awaited_ids(&self) -> Option<OwnedArgs> {
        let Call { spec, args, .. } = self.read.call.as_call();
        let streams = spec.key_positions(args).count();
        let ids = args.iter_from(args.len() - streams);
        (self.has_waited && streams > 0).then(|| OwnedArgs::new(ids))
    }

    /// Ends the blocking read as if it had timed out.
    pub fn cut_short(&mut self) {
        self.is_over = true;
        self.read_waker.ring();
    }

    /// Unregisters the read, when nobody waits for it any more.
    pub fn end(&self, replica: &mut Replica) {
        replica.blocked.followers.leave(self.number, replica.local.machine.keyspace_mut());
    }
}
