//! Tracks the pipelined commands of one client connection.
//!
//! Replies are returned in submission order. A session's reads and writes are never reordered with
//! each other, so a pipeline sees the same results as commands that are sent one at a time. A read
//! that follows an unsent write is *placed* after that write in its batch (see
//! [`crate::state::placed`]). Otherwise, the read and all later commands are *held* until earlier
//! writes finish. Likewise, a write is held until earlier reads finish, and until it is
//! [admitted](crate::context::admission). A command that cannot proceed [returns](waiting) to its
//! session.

mod executed;
mod messages;
mod permits;
mod pops;
mod read_order;
mod rehearsals;
mod reply_handle;
mod resubmission;
mod senders;
mod waiting;
mod workers;

use std::cell::{OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::buffers::{Account, Charge, Pool};
use quorate_api::encoded::EncodedList;
use quorate_api::scope::FullScope;
use quorate_api::{Answer, Consistency, Error, Reply};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_keyspace::ListFormat;
pub(crate) use quorate_keyspace::reply_size::bytes_of;

use self::executed::SlowCommandTimes;
pub(crate) use self::executed::Stopwatch;
use self::messages::HeldMessages;
use self::permits::SessionAdmission;
use self::pops::BlockingPopState;
use self::read_order::ReadOrderTracker;
pub(crate) use self::read_order::ReadToReexecute;
use self::resubmission::ResubmitBuffer;
use self::senders::CommandUsers;
use self::waiting::SuspensionState;
pub(crate) use self::workers::JobCounts;
use self::workers::SessionJobState;
use crate::context::admission::demand::WriteCostEstimate;
use crate::context::admission::window::WritePermit;
use crate::encoding::entry::AclPreconditions;

/// An encoded command that waits for earlier commands of its session.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    pub(crate) number: u64,
    pub(crate) kind: CommandKind,
    pub(crate) part: Vec<u8>,
    pub(crate) demand: WriteCostEstimate,
}

/// A command that waited for earlier commands and may now start: its reply handle and its encoding.
pub(crate) type ReadyCommand = (ReplyHandle, Vec<u8>);

/// The most waiting reads that can join the batch of their session's next write. The limit is
/// needed because each new write checks all of these reads.
const TAKEN_ALONG_MAX: usize = 256;

/// The most unfinished wide reads (such as SCAN) that may run between pipelined writes. Each takes
/// a keyspace view, which pins the values that later writes replace. Further wide reads wait for
/// earlier writes.
const VIEWS_MAX: usize = 256;

/// Counts the unfinished wide reads (such as SCAN) that run between pipelined writes. Each such
/// read holds one reference.
#[derive(Debug, Default)]
pub(crate) struct ScanReadCounter(Rc<()>);

impl ScanReadCounter {
    fn count(&self) -> usize {
        Rc::strong_count(&self.0) - 1
    }

    fn has_space_for(&self, count: usize) -> bool {
        self.count() + count <= VIEWS_MAX
    }
}

/// Whether a command is a write or a read, and how it is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandKind {
    Write,
    /// A large write that is split into many entries. Its session runs no other command meanwhile.
    Staged,
    Read(Consistency, ReadSizeClass),
}

/// How much data a read accesses, which determines whether it can run between pipelined writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadSizeClass {
    /// The read accesses only the keys that it names. If it is pipelined between writes, it runs
    /// while their log entry is applied.
    Keys,
    /// The read accesses many keys or elements, as SCAN does. If it is pipelined between writes, it
    /// runs on a worker thread, against a keyspace view.
    Wide,
    /// The read never runs between pipelined writes, but waits until the earlier writes finish. It
    /// runs a script, has very many arguments, or could retain too much memory.
    Alone,
    /// The command is a write that will probably change nothing, so it first runs as a read,
    /// without a log entry ([`crate::replica::rehearsals`]).
    Rehearsal,
}

impl CommandKind {
    pub(crate) fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Staged)
    }

    pub(crate) fn is_wide(self) -> bool {
        matches!(self, Self::Read(_, ReadSizeClass::Wide))
    }

    pub(crate) fn is_rehearsal(self) -> bool {
        matches!(self, Self::Read(_, ReadSizeClass::Rehearsal))
    }

    fn is_placeable(self) -> bool {
        matches!(self, Self::Read(_, ReadSizeClass::Keys | ReadSizeClass::Wide))
    }
}

/// A reply, and the memory that the buffer pool is charged for it.
pub(crate) type AccountedReply = (Answer, Option<Box<Charge>>);

/// Replies below this size are not charged to the buffer pool.
pub(crate) const WEIGHED_BYTES_MIN: usize = 4 * 1024;

/// Which large replies own their memory, and so are charged to the buffer pool until the connection
/// takes them. Lists, copies and the replies to writes always do. All other replies share their
/// memory with the engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyOwnership {
    /// All large replies own their memory, because the engine reads values from disk.
    #[default]
    All,
    /// A read's reply also owns its memory while the session's writes (such as APPEND) rebuild
    /// large values, because the engine soon drops the version that the reply refers to.
    Remade,
}

#[derive(Debug, Default)]
struct SessionState {
    /// The replies to the commands from number `base` on. `None` marks an unfinished command.
    answers: VecDeque<Option<AccountedReply>>,
    /// The buffer pool, if any, that is charged for replies until the connection takes them.
    pool: Option<Pool>,
    /// The session's account in `pool`, opened for the first large reply.
    account: OnceCell<Account>,
    permits: SessionAdmission,
    owned: ReplyOwnership,
    /// True while an unfinished write may rebuild or copy a large value.
    remakes: bool,
    base: u64,
    /// The number of unfinished writes.
    writes: usize,
    /// True if later commands must wait for the unfinished write, because the write is split into
    /// many log entries, or is a relayed lease renewal.
    is_writing_alone: bool,
    /// The number of unfinished reads that have joined a batch of pipelined writes, and execute
    /// between those writes when their log entry is applied.
    placed: usize,
    /// One reference to the [`ScanReadCounter`] for each of the session's wide reads (such
    /// as SCAN) that has joined a batch of writes.
    views: Vec<Rc<()>>,
    /// The number of started, unfinished reads that execute on their own, outside a write batch.
    reads: usize,
    /// How many of the running `reads` are rehearsals: writes that first run as reads, because they
    /// will probably change nothing. Any of them may still become a write, so no other kind of
    /// command runs beside them.
    rehearsals: usize,
    /// How many of the session's running reads must wait until their read index is applied, instead
    /// of bypassing unapplied entries (see [`crate::commands::read::overtaking`]).
    held_back: usize,
    read_order: ReadOrderTracker,
    /// One more than the number of the last command that has a result, or may have taken effect.
    last_result: u64,
    wait: SuspensionState,
    held: VecDeque<QueuedCommand>,
    waker: Option<Waker>,
    /// True once the session has ended, so no client will read its replies.
    is_abandoned: bool,
    seen: u64,
    consistency: Option<Consistency>,
    /// Whether the session's reads may return multi-element replies in encoded form.
    list_form: ListFormat,
    /// The tickets (IDs) of the session's blocked commands.
    tickets: Vec<u64>,
    pops: BlockingPopState,
    worker: SessionJobState,
    /// The version of the permissions of the session's user, if it has a user.
    acl_version: Option<AclVersion>,
    scope: Option<FullScope>,
    signature: Option<u64>,
    senders: CommandUsers,
    executed: SlowCommandTimes,
    kept: ResubmitBuffer,
    /// Set if the session returns the messages of its scripts together with their replies.
    messages: Option<HeldMessages>,
}

/// A session's state, shared by its connection and the reply handles of its commands.
#[derive(Clone, Debug, Default)]
pub struct SharedSession(Rc<RefCell<SessionState>>);

/// Whether a newly submitted command may start.
#[derive(Debug)]
pub(crate) enum StartDecision {
    /// Execute the command now.
    Go(ReplyHandle),
    /// Queue the command under this command number until the session's earlier commands finish and
    /// admission control lets it start.
    Hold(u64),
}

impl SharedSession {
    /// Creates a session state that charges large replies to `pool`, so that a client which reads
    /// slowly can't fill the memory. `owned` selects the replies to charge.
    pub(crate) fn weighing(pool: Pool, owned: ReplyOwnership) -> Self {
        Self(Rc::new(RefCell::new(SessionState {
            pool: Some(pool),
            owned,
            ..SessionState::default()
        })))
    }

    /// Records that the next write may rebuild or copy a large value.
    pub(crate) fn remakes(&self) {
        self.0.borrow_mut().remakes = true;
    }

    /// True while an unfinished write may rebuild or copy a large value.
    pub(crate) fn is_remaking(&self) -> bool {
        self.0.borrow().remakes
    }

    /// True if a new read would have to wait for the session's earlier commands, or join the batch
    /// of its pipelined writes.
    pub(crate) fn is_writing(&self) -> bool {
        let state = self.0.borrow();
        state.writes + state.placed > 0 || !state.held.is_empty()
    }

    /// Registers a new command that is exempt from admission control.
    pub(crate) fn enter(&self, kind: CommandKind) -> StartDecision {
        self.enter_with(kind, WriteCostEstimate::default())
    }

    /// Assigns the next number to a new command, and decides whether the command may start.
    #[inline]
    pub(crate) fn enter_with(&self, kind: CommandKind, demand: WriteCostEstimate) -> StartDecision {
        let mut state = self.0.borrow_mut();
        let number = state.next_number();
        state.answers.push_back(None);
        state.worker.note_command(number);
        match state.held.is_empty().then(|| state.begin(kind, demand)).flatten() {
            Some(permit) => StartDecision::Go(ReplyHandle::new(self, number, kind, Some(permit))),
            None => StartDecision::Hold(number),
        }
    }

    /// Queues the reply to a command that will not be executed. The reply is delivered in
    /// submission order.
    pub(crate) fn refuse(&self, answer: Answer) {
        let mut state = self.0.borrow_mut();
        let first = state.answers.is_empty();
        state.answers.push_back(Some((answer, None)));
        if first && let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    pub(crate) fn hold(&self, held: QueuedCommand) {
        let state = &mut *self.0.borrow_mut();
        let may_overtake =
            planted::is(PlantedBug::ReadOvertakesWaitingWrite) && !held.kind.is_write();
        if may_overtake && state.permits.queued_in.is_some() {
            return state.held.push_front(held);
        }
        state.held.push_back(held);
    }

    /// Dequeues the session's next waiting command if it may start. `takes_reads` says whether the
    /// newest write batch can still accept a read after its last write.
    pub(crate) fn release(
        &self,
        takes_reads: bool,
        views: &ScanReadCounter,
    ) -> Option<ReadyCommand> {
        let mut state = self.0.borrow_mut();
        let next = state.held.front()?;
        if state.wait.is_suspended {
            return None;
        }
        let QueuedCommand { kind, number, demand, .. } = *next;
        let fits = kind.is_placeable() && views.has_space_for(kind.is_wide().into());
        let follows_write = state.writes > 0 && state.rehearsals == 0 && !state.is_writing_alone;
        let permit = if fits && takes_reads && follows_write {
            state.place(kind, views);
            None
        } else {
            Some(state.begin(kind, demand)?)
        };
        let QueuedCommand { part, .. } = state.held.pop_front()?;
        Some((ReplyHandle::new(self, number, kind, permit), part))
    }

    /// Dequeues the session's first waiting write together with the reads queued before it. Those
    /// reads join the write's batch, in front of the write.
    pub(crate) fn release_with_reads(
        &self,
        views: &ScanReadCounter,
    ) -> Option<(Vec<ReadyCommand>, ReadyCommand)> {
        let mut state = self.0.borrow_mut();
        let count = state.next_write(views)?;
        let QueuedCommand { kind, number, demand, .. } = *state.held.get(count)?;
        let permit = state.begin(kind, demand)?;
        let mut reads = Vec::with_capacity(count);
        for _ in 0..count {
            let read = state.held.pop_front()?;
            state.place(read.kind, views);
            reads.push((ReplyHandle::new(self, read.number, read.kind, None), read.part));
        }
        let QueuedCommand { part, .. } = state.held.pop_front()?;
        Some((reads, (ReplyHandle::new(self, number, kind, Some(permit)), part)))
    }

    /// The highest log index that the session's replies have reflected.
    pub fn seen(&self) -> u64 {
        self.0.borrow().seen
    }

    /// Sets the default consistency of the session's reads.
    pub fn set_consistency(&self, consistency: Option<Consistency>) {
        self.0.borrow_mut().consistency = consistency;
    }

    /// Allows the session's reads to return [encoded](quorate_api::encoded) lists.
    pub fn accept_encoded(&self) {
        self.0.borrow_mut().list_form = ListFormat::Encoded;
    }

    /// Records that the session's subsequent commands were authorized under `acl_version`.
    pub fn act_under(&self, acl_version: AclVersion) {
        self.0.borrow_mut().acl_version = Some(acl_version);
    }

    /// Makes the session's subsequent commands take effect only if this Raft group owns the data
    /// in `scope`.
    pub fn set_scope(&self, scope: FullScope) {
        self.0.borrow_mut().scope = Some(scope);
    }

    /// Lets the session's subsequent commands take effect without the check of data ownership that
    /// `set_scope` requested.
    pub fn forget_scope(&self) {
        self.0.borrow_mut().scope = None;
    }

    /// Wakes the task that waits for the next reply.
    pub fn wake(&self) {
        let waker = self.0.borrow_mut().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Returns the ACL version and the data ownership (scope) that must still be valid when the
    /// next command executes.
    pub(crate) fn conditions(&self) -> AclPreconditions {
        let SessionState { acl_version, scope, .. } = *self.0.borrow();
        AclPreconditions { acl_version: acl_version.unwrap_or(AclVersion::TRUSTED), scope }
    }

    /// Attributes the session's subsequent commands to `sender`.
    pub fn act_as(&self, sender: Sender) {
        let state = &mut *self.0.borrow_mut();
        state.worker.identify(&sender.actor);
        state.senders.add(sender, state.base, state.next_number());
    }

    /// The client that submits the next command, if the session has named one.
    pub(crate) fn current_sender(&self) -> Option<Rc<Sender>> {
        self.0.borrow().senders.of(u64::MAX)
    }

    /// Sets the tag that identifies this session as the author of its writes in the key change
    /// notifications of this node.
    pub fn sign_writes(&self, signature: Option<u64>) {
        self.0.borrow_mut().signature = signature;
    }

    /// The version of the permissions of the session's user.
    pub(crate) fn acl_version(&self) -> AclVersion {
        self.conditions().acl_version
    }

    pub(crate) fn consistency(&self) -> Option<Consistency> {
        self.0.borrow().consistency
    }

    /// The tickets (IDs) of the session's blocked commands.
    pub(crate) fn tickets(&self) -> Vec<u64> {
        self.0.borrow().tickets.clone()
    }

    /// True while a blocking command of this session, such as BLPOP, waits for data.
    pub fn is_waiting(&self) -> bool {
        !self.0.borrow().tickets.is_empty()
    }

    /// Marks the session as ended, so no client will read its replies.
    pub fn abandon(&self) {
        self.0.borrow_mut().is_abandoned = true;
    }

    /// The number of replies that the connection has yet to take.
    pub fn outstanding(&self) -> usize {
        self.0.borrow().answers.len()
    }

    /// Polls for the next reply, in submission order.
    pub(crate) fn poll_answer(&self, cx: &mut Context<'_>) -> Poll<Answer> {
        self.poll_weighed(cx).map(|(answer, _load)| answer)
    }

    /// Polls for the next reply, together with its charge to the buffer pool.
    pub fn poll_weighed(&self, cx: &mut Context<'_>) -> Poll<AccountedReply> {
        let mut state = self.0.borrow_mut();
        if let Some(Some(_)) = state.answers.front() {
            state.base += 1;
            if let Some(Some((answer, load))) = state.answers.pop_front() {
                return Poll::Ready((answer, load));
            }
        }
        if state.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            state.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Fails all of the session's queued commands that have not started, with `error`.
    pub(crate) fn forget_held(&self, error: &Error) {
        let mut state = self.0.borrow_mut();
        state.wait.is_suspended = false;
        for held in std::mem::take(&mut state.held) {
            state.fail_held(&held, error.clone());
        }
    }

    /// Stores the reply to the command of `reply_handle`. Returns true if the session's queued
    /// commands may now start.
    fn answer(&self, reply_handle: &ReplyHandle, answer: Answer, index: u64) -> bool {
        let (number, kind) = (reply_handle.number, reply_handle.kind);
        let mut state = self.0.borrow_mut();
        state.seen = state.seen.max(index);
        state.finish(reply_handle, answer.as_ref().ok());
        match &answer {
            Ok(_) | Err(Error::Unknown { .. }) => {
                state.last_result = state.last_result.max(number + 1);
            }
            Err(error) => state.kept.has_moved_write |= kind.is_write() && error.is_moved(),
        }
        if kind.is_write() && state.pops.is_pop(number) {
            state.pop_answered(&answer);
        }
        let at = usize::try_from(number - state.base).unwrap_or(usize::MAX);
        let weighed = state.weigh(reply_handle, answer);
        if let Some(slot) = state.answers.get_mut(at) {
            *slot = Some(weighed);
        }
        // One wake-up is enough, because the connection then takes all available replies.
        if at == 0
            && let Some(waker) = state.waker.take()
        {
            waker.wake();
        }
        let is_idle = state.is_idle();
        state.remakes &= !(is_idle && state.held.is_empty());
        is_idle && !state.held.is_empty()
    }
}

impl SessionState {
    /// Records that the command of `reply_handle` is no longer in progress. `reply` is `None` if
    /// the command has failed or returns to the session's queue.
    #[inline]
    fn finish(&mut self, reply_handle: &ReplyHandle, reply: Option<&Reply>) {
        if reply_handle.kind.is_write() {
            self.writes -= 1;
            self.release_permit(reply_handle, reply);
            self.is_writing_alone = false;
        } else if reply_handle.is_placed() {
            self.placed -= 1;
            self.views.truncate(self.views.len() - usize::from(reply_handle.kind.is_wide()));
        } else {
            self.reads -= 1;
            self.rehearsals -= usize::from(reply_handle.kind.is_rehearsal());
            self.held_back -= usize::from(reply_handle.is_held_back);
            self.read_order.forget(reply_handle.number);
        }
    }

    /// Stores `error` as the answer to a command that the caller has removed from `self.held`.
    fn fail_held(&mut self, held: &QueuedCommand, error: Error) {
        let at = usize::try_from(held.number - self.base).unwrap_or(usize::MAX);
        let slot = self.answers.get_mut(at).expect("a held command awaits its answer");
        *slot = Some((Err(error), None));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns the number that the session's next command will get.
    fn next_number(&self) -> u64 {
        self.base + self.answers.len() as u64
    }

    /// Charges a large reply to the buffer pool, or replaces it with an error if the pool is full.
    /// The reply to a write is never replaced, because the write has taken effect.
    fn weigh(&self, reply_handle: &ReplyHandle, answer: Answer) -> AccountedReply {
        let Ok(reply) = &answer else { return (answer, None) };
        let Some(pool) = self.pool_of(reply_handle.kind, reply) else { return (answer, None) };
        let bytes = reply_handle.weight_of(reply);
        if bytes < WEIGHED_BYTES_MIN {
            return (answer, None);
        }
        let account = self.account_in(pool);
        if !reply_handle.kind.is_write()
            && let Err(refusal) = account.check_reply(bytes)
        {
            return (Err(refusal), None);
        }
        (answer, Some(Box::new(account.charge(bytes))))
    }

    fn account_in(&self, pool: &Pool) -> &Account {
        let user = self.permits.user.as_ref().map(|user| user.name.clone()).unwrap_or_default();
        let account = self.account.get_or_init(|| pool.internal_account(user.clone()));
        account.set_user(&user);
        account
    }

    /// The pool to charge for `reply`, or `None` if the reply does not own its memory.
    fn pool_of(&self, kind: CommandKind, reply: &Reply) -> Option<&Pool> {
        let is_list = matches!(reply, Reply::Array(_) | Reply::Map(_) | Reply::Set(_))
            || EncodedList::of(reply).is_some();
        let is_from_write = matches!(reply, Reply::Bulk(_)) && kind.is_write();
        let is_copy = matches!(reply, Reply::Bulk(value)
            if value.len() >= WEIGHED_BYTES_MIN && value.is_unique());
        let is_owned = is_list
            || is_from_write
            || is_copy
            || self.owned == ReplyOwnership::All
            || self.remakes;
        self.pool.as_ref().filter(|_| is_owned)
    }

    /// Counts a command as started and returns its admission permit. Returns `None` if the command
    /// must wait for conflicting earlier commands or for admission.
    #[inline]
    fn begin(&mut self, kind: CommandKind, demand: WriteCostEstimate) -> Option<WritePermit> {
        let blocked = match kind {
            CommandKind::Write => self.reads > 0 || self.is_writing_alone,
            CommandKind::Staged => !self.is_idle(),
            CommandKind::Read(_, ReadSizeClass::Rehearsal) => !self.is_only_rehearsing(),
            CommandKind::Read(..) => self.writes + self.placed + self.rehearsals > 0,
        };
        if blocked {
            return None;
        }
        let permit = self.acquire(kind, demand)?;
        if kind.is_write() {
            self.writes += 1;
            self.is_writing_alone = kind == CommandKind::Staged;
        } else {
            self.reads += 1;
            self.rehearsals += usize::from(kind.is_rehearsal());
        }
        Some(permit)
    }

    /// Counts a read that has joined a batch of pipelined writes.
    fn place(&mut self, kind: CommandKind, views: &ScanReadCounter) {
        self.placed += 1;
        self.views.extend(kind.is_wide().then(|| Rc::clone(&views.0)));
    }

    /// True if all started commands have finished.
    fn is_idle(&self) -> bool {
        self.writes + self.placed + self.reads == 0
    }
}

/// The handle through which one command receives its reply. Dropping it without a reply fails the
/// command, so no code path can leave a client waiting.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct ReplyHandle {
    session: SharedSession,
    number: u64,
    kind: CommandKind,
    permit: WritePermit,
    is_placed: bool,
    /// The size of the reply in bytes, if it is already known.
    weight: Option<usize>,
    is_held_back: bool,
    /// True if the handle only keeps the position of a command whose client has been detached.
    is_placeholder: bool,
    answered: bool,
}

#[cfg(test)]
mod tests;
