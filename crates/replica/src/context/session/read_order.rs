//! Keeps a session's reads in order when one of them has to be executed again.
//!
//! A read that finds a just-expired key waits for a newer timestamp to commit, and then sees a
//! newer state. Later reads of the session must not return an older state, so they wait too. If the
//! waiting read ran on a worker thread, some later reads may already have replies. Replies are sent
//! in order, so the client has not received them yet; they are discarded, and those reads are
//! executed again.
//!
//! A read that is [relayed to the leader](crate::context::relay) also holds up the later
//! reads of its session: they wait until it is answered, and then see a state at least as new.
//! Likewise, while a read that usually runs at once waits for a read index, later reads wait for
//! one too.

use std::collections::{BTreeMap, BTreeSet};

use super::{AccountedReply, CommandKind, ReplyHandle};
use crate::context::admission::window::WritePermit;

/// A read that was answered while an earlier read was still running on a worker thread.
#[derive(Debug)]
struct OutOfOrderRead {
    kind: CommandKind,
    now_ms: u64,
    part: Vec<u8>,
}

/// The reads of one session that affect the order of its other reads, keyed by read number.
#[derive(Debug, Default)]
pub(super) struct ReadOrderTracker {
    /// The timestamp that must be applied before each waiting (*parked*) read runs again.
    parked: BTreeMap<u64, u64>,
    /// The reads that are running on worker threads. The value is true if an earlier read has since
    /// begun to wait for a newer timestamp, which makes the worker thread's result outdated.
    on_lanes: BTreeMap<u64, bool>,
    answered: BTreeMap<u64, OutOfOrderRead>,
    /// The reads that were queued for the leader, until the leader or this node answers them.
    passed: BTreeSet<u64>,
    /// The ID of the queue in which this session's reads wait to be forwarded to the leader.
    passed_queue: Option<u64>,
    /// The highest index at which the leader has answered a read of this session.
    passed_index: u64,
    /// The command number of the latest read that waits for a read index, although reads of its
    /// kind usually run immediately.
    detour: Option<u64>,
}

impl ReadOrderTracker {
    #[inline]
    fn is_empty(&self) -> bool {
        self.parked.is_empty() && self.on_lanes.is_empty()
    }

    /// Forgets read `number`, which is no longer waiting or running on a worker thread.
    #[inline]
    pub(super) fn forget(&mut self, number: u64) {
        self.detour.take_if(|last| *last == number);
        if !self.passed.is_empty() {
            self.passed.remove(&number);
        }
        if !self.is_empty() {
            self.parked.remove(&number);
            self.on_lanes.remove(&number);
            let first = self.on_lanes.keys().next().copied().unwrap_or(u64::MAX);
            while let Some(answered) = self.answered.first_entry().filter(|it| *it.key() < first) {
                answered.remove();
            }
        }
    }
}

/// A read whose undelivered reply was discarded, so that the read must run again.
pub(crate) struct ReadToReexecute {
    pub(crate) reply_handle: ReplyHandle,
    /// The leader's clock time, which decides whether a key has expired for this read.
    pub(crate) now_ms: u64,
    pub(crate) part: Vec<u8>,
    pub(crate) answer: AccountedReply,
}

impl ReplyHandle {
    /// Returns the timestamp that must be applied before this read runs, because an earlier read of
    /// its session waits for that timestamp. Returns `None` if the read may be executed, or if its
    /// result from a worker thread may be used.
    #[inline]
    pub(crate) fn must_wait(&self) -> Option<u64> {
        let order = &self.session.0.borrow().read_order;
        if order.is_empty() {
            return None;
        }
        let earlier =
            order.parked.range(..self.number).next().map(|(_, timestamp_ms)| *timestamp_ms);
        earlier.or_else(|| (order.on_lanes.get(&self.number) == Some(&true)).then_some(0))
    }

    /// Records that this read waits for a read index, so that the session's later reads wait too.
    pub(crate) fn take_detour(&self) {
        let order = &mut self.session.0.borrow_mut().read_order;
        order.detour = order.detour.max(Some(self.number));
    }

    /// True while an earlier read [waits for a read index](ReplyHandle::take_detour) that it
    /// usually skips.
    #[inline]
    pub(crate) fn follows_detour(&self) -> bool {
        self.session.0.borrow().read_order.detour.is_some()
    }

    /// Records that this read is queued for forwarding to the leader.
    pub(crate) fn pass_on(&self) {
        let order = &mut self.session.0.borrow_mut().read_order;
        // If this read still counted as waiting for a timestamp, later reads would wait for it
        // forever, in a busy loop.
        order.forget(self.number);
        order.passed.insert(self.number);
    }

    /// Returns the queue in which this session's reads wait for the leader, and this read's
    /// position in it. A session without a queue gets the queue number `unused`.
    pub(crate) fn place_in_queue(&self, unused: u64) -> (u64, u64) {
        let order = &mut self.session.0.borrow_mut().read_order;
        (*order.passed_queue.get_or_insert(unused), self.number)
    }

    /// Notes that the leader has answered this read from its state at `index`.
    pub(crate) fn passed_at(&self, index: u64) {
        let order = &mut self.session.0.borrow_mut().read_order;
        order.passed_index = order.passed_index.max(index);
    }

    /// True if an earlier read was forwarded to the leader, and may see a state newer than
    /// `applied`.
    #[inline]
    pub(crate) fn follows_passed(&self, applied: u64) -> bool {
        let order = &self.session.0.borrow().read_order;
        order.passed_index > applied
            || (!order.passed.is_empty() && order.passed.first() < Some(&self.number))
    }

    /// True when all earlier commands of this session have been answered.
    pub(crate) fn is_next(&self) -> bool {
        let state = self.session.0.borrow();
        let before = usize::try_from(self.number - state.base).unwrap_or(usize::MAX);
        state.answers.iter().take(before).rev().all(Option::is_some)
    }

    /// Records that this read now runs on a worker thread, against a view of the current state.
    pub(crate) fn leave_for_lane(&self) {
        let order = &mut self.session.0.borrow_mut().read_order;
        order.parked.remove(&self.number);
        order.passed.remove(&self.number);
        order.on_lanes.insert(self.number, false);
    }

    /// Called before this read is answered. Saves its encoding `part` if it may have to run again.
    #[inline]
    pub(crate) fn keep_part(&self, now_ms: u64, part: &[u8]) {
        let order = &mut self.session.0.borrow_mut().read_order;
        if order.on_lanes.keys().next().is_some_and(|first| *first < self.number) {
            let answered = OutOfOrderRead { kind: self.kind, now_ms, part: part.to_vec() };
            order.answered.insert(self.number, answered);
        }
    }

    /// Makes this read wait until an entry with `timestamp_ms` is applied. Discards the replies of
    /// the session's later reads, and returns those reads in order, to be executed again.
    pub(crate) fn park(&self, timestamp_ms: u64) -> Vec<ReadToReexecute> {
        let state = &mut *self.session.0.borrow_mut();
        let order = &mut state.read_order;
        let later = order.answered.split_off(&self.number);
        order.forget(self.number);
        // If an earlier read already waits for a timestamp, the reads on worker threads were marked
        // as outdated then, and no read has moved to a worker thread since.
        if order.parked.range(..self.number).next().is_none() {
            order.on_lanes.range_mut(self.number..).for_each(|(_, outdated)| *outdated = true);
        }
        order.parked.insert(self.number, timestamp_ms);
        let retract = |(number, OutOfOrderRead { kind, now_ms, part }): (u64, OutOfOrderRead)| {
            let at = usize::try_from(number - state.base).ok()?;
            let answer = state.answers.get_mut(at)?.take()?;
            state.reads += 1;
            let reply_handle = Self::new(&self.session, number, kind, Some(WritePermit::default()));
            Some(ReadToReexecute { reply_handle, now_ms, part, answer })
        };
        later.into_iter().filter_map(retract).collect()
    }
}
