//! Implements client-side caching for a connection: it decides which reads are tracked, and
//! delivers invalidations.
//!
//! The node adds invalidations to the connection's queue. The connection writes each invalidation
//! to its output between two replies, or forwards it to the queue of the REDIRECT target.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;
use quorate_api::command::{Family, Flags};
use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_api::tracking::{Invalidation, Invalidations, Tracker};
use quorate_api::{Args, CommandId, Reply, Spec, acl};

use crate::blocked::StallReason;
use crate::encode::{self, Protocol, put_bulk, put_header, put_integer};
use crate::registry::ClientInfo;
use crate::session::Session;
use crate::words::is;

/// The channel on which a RESP2 connection gets invalidations.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// The keys for which a connection receives invalidations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrackingMode {
    /// The keys that the connection has read.
    Default,
    /// The keys that the connection has read right after CLIENT CACHING YES.
    OptIn,
    /// The keys that the connection has read, except right after CLIENT CACHING NO.
    OptOut,
    /// All keys that match the connection's prefixes (BCAST).
    Broadcast,
}

/// The options of CLIENT TRACKING ON. CLIENT LIST shows some of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackingOptions {
    pub(crate) mode: TrackingMode,
    pub(crate) no_loop: bool,
    /// The client ID of the REDIRECT target, which receives the invalidations.
    pub(crate) redirect: Option<u64>,
    /// An invalidation could not be delivered because the REDIRECT target had closed.
    pub(crate) is_broken: bool,
}

/// The state of CLIENT CACHING.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientCachingState {
    Unsaid,
    /// CLIENT CACHING was received, and applies to the next command or transaction.
    Said,
    /// The command after CLIENT CACHING has been dispatched. The choice stays in effect until the
    /// following command, because a large command is submitted to the node only later.
    Used,
}

/// Whether the connection's latest request is a single command or a transaction. A CLIENT TRACKING
/// inside a transaction needs to know this, because it runs only after the node has executed the
/// transaction's reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastRequestKind {
    Command,
    Multi,
    MultiWithReads,
}

pub(crate) struct TrackingState {
    pub(crate) tracker: Box<dyn Tracker>,
    pub(crate) queue: Rc<Invalidations>,
    pub(crate) options: TrackingOptions,
    pub(crate) prefixes: BTreeSet<Bytes>,
    pub(crate) caching: ClientCachingState,
}

/// A read whose keys are registered for invalidation, and which is about to be submitted.
#[must_use = "its reply must be awaited with `Session::await_tracked`"]
pub(crate) struct TrackedRead(Rc<Invalidations>);

impl TrackingState {
    /// True when the next read is tracked.
    fn wants_read(&self) -> bool {
        match self.options.mode {
            TrackingMode::Default | TrackingMode::Broadcast => true,
            TrackingMode::OptIn => self.caching != ClientCachingState::Unsaid,
            TrackingMode::OptOut => self.caching == ClientCachingState::Unsaid,
        }
    }

    /// Starts tracking the keys of the cacheable reads among `commands`, which share one reply.
    fn enter<'a>(
        &mut self,
        commands: impl Iterator<Item = (&'static Spec, Args<'a>)>,
    ) -> Option<TrackedRead> {
        let (mut keys, mut untrackable) = (Vec::new(), Vec::new());
        for (spec, args) in commands.filter(|(spec, args)| is_cacheable(spec, *args)) {
            let list = if reads_other_keys(spec, args) { &mut untrackable } else { &mut keys };
            list.extend(keys_of(spec, args));
        }
        if keys.is_empty() && untrackable.is_empty() {
            return None;
        }
        self.queue.begin_read();
        if !keys.is_empty() {
            self.tracker.read(&keys);
        }
        if !untrackable.is_empty() {
            self.queue.push(untrackable.into_iter().map(Bytes::copy_from_slice).collect());
        }
        Some(TrackedRead(Rc::clone(&self.queue)))
    }
}

/// True when a client may cache the reply. As in Redis, a script counts as a read of the keys that
/// it declares.
fn is_cacheable(spec: &'static Spec, args: Args<'_>) -> bool {
    spec.asked_for(args).flags.has(Flags::READ) || spec.family == Family::Scripting
}

/// Returns whether the reply depends on keys that the command does not name (SORT with BY or GET).
/// Such a reply must not stay cached.
fn reads_other_keys(spec: &Spec, args: Args<'_>) -> bool {
    spec.flags.has(Flags::SEEKS) && acl::sought(spec, args).is_some()
}

fn keys_of<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    spec.key_positions(args).map(move |at| args.at(at))
}

impl Session {
    /// Starts tracking the keys of the command that is submitted next, if it is a tracked read.
    pub(crate) fn track_read(
        &mut self,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Option<TrackedRead> {
        self.tracking.as_mut().filter(|it| it.wants_read())?.enter([(spec, args)].into_iter())
    }

    /// Starts tracking the keys that the queued transaction reads. Called before EXEC.
    pub(crate) fn track_transaction(&mut self) -> Option<TrackedRead> {
        let multi = self.multi.as_ref()?;
        let reads = multi.commands().any(|(spec, args)| is_cacheable(spec, args));
        self.executed =
            if reads { LastRequestKind::MultiWithReads } else { LastRequestKind::Multi };
        let tracking = self.tracking.as_mut().filter(|_| !multi.aborted)?;
        // A CLIENT CACHING inside the transaction runs only after the node has executed the reads,
        // so track all reads of such a transaction.
        let chooses =
            |spec: &Spec, args: Args<'_>| spec.id == CommandId::Client && is(args.at(1), "CACHING");
        (tracking.wants_read() || multi.has(chooses)).then(|| tracking.enter(multi.commands()))?
    }

    /// Holds back new invalidations until the reply to the tracked `read` has reached the output.
    pub(crate) fn await_tracked(&mut self, read: Option<TrackedRead>) {
        if let Some(TrackedRead(queue)) = read {
            self.replies.await_read_end(queue);
        }
    }

    /// Invalidates the keys of a blocking read right after its reply. Such a read may wait for
    /// hours, so it cannot hold back other invalidations as a tracked read does.
    pub(crate) fn invalidate_after_wait(&mut self, spec: &'static Spec, args: Args<'_>) {
        if let Some(tracking) = &self.tracking
            && tracking.wants_read()
            && is_cacheable(spec, args)
        {
            let keys = keys_of(spec, args).map(Bytes::copy_from_slice).collect();
            self.replies.await_invalidation(Rc::clone(&tracking.queue), keys);
        }
    }

    /// Clears a CLIENT CACHING choice that has been used. Called before each command.
    pub(crate) fn forget_used_caching(&mut self) {
        if let Some(tracking) =
            self.tracking.as_mut().filter(|it| it.caching == ClientCachingState::Used)
        {
            tracking.caching = ClientCachingState::Unsaid;
        }
    }

    /// Marks a pending CLIENT CACHING choice as used. Called after each command except CLIENT.
    pub(crate) fn use_caching(&mut self) {
        if let Some(tracking) =
            self.tracking.as_mut().filter(|it| it.caching == ClientCachingState::Said)
            && self.multi.is_none()
        {
            tracking.caching = ClientCachingState::Used;
        }
    }

    /// Turns tracking off, and discards the queued invalidations.
    pub(crate) fn end_tracking(&mut self) {
        self.tracking = None;
        self.profile.tracking.set(None);
    }

    /// Moves queued invalidations to the output or to the REDIRECT target. Returns true if the
    /// output is full, so that more invalidations may be waiting.
    #[inline]
    pub(crate) fn move_invalidations(&mut self, waker: &Waker) -> bool {
        if self.tracking.is_none() && !self.profile.is_redirect_target.get() {
            return false;
        }
        self.move_own(waker);
        self.move_redirected();
        !self.has_memory_to_push()
    }

    fn has_memory_to_push(&self) -> bool {
        self.replies.unsent_bytes() < UNREAD_BYTES_FREE
    }

    fn move_own(&mut self, waker: &Waker) {
        let Some(tracking) = &self.tracking else { return };
        let (queue, TrackingOptions { mode, redirect, .. }) =
            (Rc::clone(&tracking.queue), tracking.options);
        queue.wake(waker);
        // Order matters: invalidations must follow the reply to this transaction. The node has
        // answered the transaction, but EXEC's reply still waits for WAIT's replica count.
        if matches!(self.blocked, StallReason::Multi { .. }) {
            return;
        }
        let target = redirect.and_then(|id| self.server.shared.registry.get(id));
        while (target.is_some() || self.has_memory_to_push())
            && let Some(invalidation) = queue.take()
        {
            let is_broadcast = mode == TrackingMode::Broadcast;
            let told = if is_broadcast { self.visible(invalidation) } else { Some(invalidation) };
            match (told, &target, redirect) {
                (None, ..) => {}
                (Some(told), Some(target), _) => {
                    self.redirect(told, target);
                }
                (Some(_), None, Some(id)) => self.tell_broken_redirect(id),
                // RESP2 has no push messages, so the invalidation is dropped.
                (Some(_), None, None) if self.replies.protocol == Protocol::Resp2 => {}
                (Some(told), None, None) => self.push_invalidation(&told),
            }
        }
    }

    /// Queues an invalidation for the connection `target`.
    fn redirect(&self, invalidation: Invalidation, target: &ClientInfo) {
        let new = || self.server.new_invalidations();
        self.server.redirected.borrow_mut().entry(target.id).or_insert_with(new).push(invalidation);
        target.wake();
    }

    fn push_invalidation(&mut self, invalidation: &Invalidation) {
        let fits = self.replies.check_memory(invalidation.weight()).is_ok();
        let told = if fits { invalidation } else { &Invalidation::All };
        self.replies.put_with(|out, protocol| put(out, protocol, told));
    }

    /// Removes the keys that the user may not access, so that BCAST does not reveal their names.
    fn visible(&self, invalidation: Invalidation) -> Option<Invalidation> {
        let Invalidation::Keys(keys) = &invalidation else { return Some(invalidation) };
        if self.access.is_free(self.server.users_version()) {
            return Some(invalidation);
        }
        let mut known = keys.names().iter().filter(|key| self.access.may_know(key)).peekable();
        known.peek().is_some().then(|| known.cloned().collect())
    }

    fn tell_broken_redirect(&mut self, id: u64) {
        if let Some(tracking) = &mut self.tracking {
            tracking.options.is_broken = true;
            self.profile.tracking.set(Some(tracking.options));
        }
        if self.replies.protocol == Protocol::Resp3 {
            self.replies.put_with(|out, _| {
                put_header(out, b'>', 2);
                put_bulk(out, b"tracking-redir-broken");
                put_integer(out, id.cast_signed());
            });
        }
    }

    fn move_redirected(&mut self) {
        let Some(queue) = self.server.redirected.borrow().get(&self.profile.id).cloned() else {
            return;
        };
        // In RESP2, only a subscriber can tell a message from a reply.
        let listens = self.replies.protocol == Protocol::Resp3 || self.only_listens();
        while self.has_memory_to_push()
            && let Some(invalidation) = queue.take()
        {
            if listens {
                self.push_invalidation(&invalidation);
            }
        }
    }
}

fn put(out: &mut Vec<u8>, protocol: Protocol, invalidation: &Invalidation) {
    match protocol {
        Protocol::Resp2 => {
            put_header(out, b'*', 3);
            put_bulk(out, b"message");
            put_bulk(out, CHANNEL);
        }
        Protocol::Resp3 => {
            put_header(out, b'>', 2);
            put_bulk(out, b"invalidate");
        }
    }
    match invalidation {
        Invalidation::All => encode::put(out, protocol, &Reply::Nil),
        Invalidation::Keys(keys) => {
            put_header(out, b'*', keys.names().len());
            keys.names().iter().for_each(|name| put_bulk(out, name));
        }
    }
}
