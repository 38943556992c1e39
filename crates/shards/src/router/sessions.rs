//! One client's sessions on the root and on the members. Each answers in its own order.

use std::rc::Rc;
use std::task::{Context, Poll};

use quorate_api::limits::SHARDS_MAX;
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::{Call, Transaction};

use super::exchange::{Answered, Caller, Other, SessionId};
use super::layout::Target;
use super::links::Links;
use super::shared::Shared;

/// A set of groups.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Groups(u128);

const _: () = assert!((SHARDS_MAX as u128) < u128::BITS as u128);

impl Groups {
    #[inline]
    pub(super) fn has(self, shard: ShardId) -> bool {
        self.0 >> shard.0 & 1 == 1
    }

    pub(super) fn add(&mut self, shard: ShardId) {
        self.0 |= 1 << shard.0;
    }
}

pub(super) struct Sessions {
    pub(super) shared: Rc<Shared>,
    pub(super) id: SessionId,
    pub(super) root: Box<dyn ScopedSession>,
    caller: Caller,
    /// The members that have a session. It is opened for the first request.
    opened: Groups,
    /// Those that know `caller` as it is now.
    informed: Groups,
}

impl Sessions {
    pub(super) fn open(shared: &Rc<Shared>) -> Self {
        let (id, mut root) = (shared.links.borrow_mut().open(), shared.root.open_scoped());
        root.act_in(Scope::Root);
        let (caller, opened, informed) = Default::default();
        Self { shared: Rc::clone(shared), id, root, caller, opened, informed }
    }

    /// For changing what the members are told before their next requests.
    pub(super) fn caller(&mut self) -> &mut Caller {
        self.informed = Groups::default();
        &mut self.caller
    }

    /// Calls `queue` once the member of `shard` has a session that knows the caller.
    #[inline]
    fn with_member(&mut self, shard: ShardId, queue: impl FnOnce(&mut Links, SessionId)) {
        let links = &mut *self.shared.links.borrow_mut();
        if !self.informed.has(shard) {
            links.tell(shard, self.id, Other::Caller(self.caller.clone()));
            self.informed.add(shard);
            self.opened.add(shard);
        }
        queue(links, self.id);
    }

    /// Submits a command that the links have admitted.
    #[inline]
    pub(super) fn submit(&mut self, (shard, scope): Target, call: Call<'_>) {
        match shard {
            ShardId::ROOT => self.root.submit(call),
            _ => self.with_member(shard, |links, id| links.call(shard, id, scope, &call)),
        }
    }

    pub(super) fn transact(&mut self, (shard, scope): Target, transaction: Transaction) {
        match shard {
            ShardId::ROOT => self.root.transact(transaction),
            _ => self.tell(shard, Other::Transact(scope, transaction)),
        }
    }

    pub(super) fn tell(&mut self, shard: ShardId, other: Other) {
        self.with_member(shard, |links, id| links.tell(shard, id, other));
    }

    #[inline]
    pub(super) fn poll_answer(&mut self, shard: ShardId, cx: &mut Context<'_>) -> Poll<Answered> {
        if shard != ShardId::ROOT {
            return self.shared.links.borrow_mut().poll_answer(shard, self.id, cx);
        }
        let answer = self.root.poll_answer(cx);
        answer.map(|answer| Answered { answer, took: self.root.execution_time(0), load: None })
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        // The links are borrowed here only during a panic.
        let Ok(mut links) = self.shared.links.try_borrow_mut() else { return };
        for shard in links.shards().filter(|shard| self.opened.has(*shard)) {
            links.tell(shard, self.id, Other::Close);
        }
        links.close(self.id);
    }
}
