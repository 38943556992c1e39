//! Checks the requests of an unsharded cluster for keys in several slots.

use quorate_api::scope::{self, CrossSlotReport};
use quorate_api::{Call, CommandId, Transaction};

use super::Replica;
use crate::commands::cross_slot::{CrossSlotHistory, example, keys_of};
use crate::commands::scripts::code::LuaCodeRef;
use crate::context::session::SharedSession;
use crate::encoding::entry::{Part, PartDecoder};

impl Replica {
    /// True unless this group is a shard, or a root group that has shards.
    pub fn is_without_shards(&self) -> bool {
        self.catalog().ownership().is_none() && self.layout().is_none_or(|it| it.map.count() == 0)
    }

    /// Summarizes the requests that a sharded cluster would reject.
    pub fn cross_slot(&self) -> CrossSlotReport {
        let count = self.scripts.shared.cross_slots.count();
        let mut summary = CrossSlotReport { count, ..CrossSlotReport::default() };
        for kind in self.cross_slot_history().kinds() {
            summary.note(&kind.name, 0, kind.last_ms);
        }
        summary
    }

    /// The kinds of cross-slot requests that any member has seen recently.
    pub fn cross_slot_history(&self) -> CrossSlotHistory {
        let mut history = self.scripts.shared.cross_slots.history();
        if !history.kinds().is_empty() {
            history.expire(self.env.clock.wall_ms());
        }
        history.clone()
    }

    /// Adds the history of another member, or of an earlier run of this node.
    pub fn merge_cross_slot_history(&self, other: CrossSlotHistory) {
        self.scripts.shared.cross_slots.history().merge(other);
    }

    /// Records a command that crosses slots. Scripts are skipped, and checked when they run.
    #[inline(never)]
    pub(crate) fn judge_slots(
        &self,
        session: &SharedSession,
        &Call { db, spec, args, .. }: &Call<'_>,
    ) {
        if LuaCodeRef::of(spec, args).is_none()
            && self.is_without_shards()
            && self.scripts.shared.cross_slots.judge(spec.id, || scope::refuses(db, spec, args))
        {
            self.record_cross_slot(session, spec.id, keys_of(spec, args));
        }
    }

    pub(crate) fn judge_slots_of(&self, session: &SharedSession, transaction: &Transaction) {
        let Transaction { calls, watches, .. } = transaction;
        let calls = calls.iter().map(|call| (call.db, call.spec, call.args.as_args()));
        let is_refused = || scope::refuses_together(calls.clone(), watches);
        if self.is_without_shards()
            && self.scripts.shared.cross_slots.judge(CrossSlotReport::TRANSACTION, is_refused)
        {
            let keys = calls.flat_map(|(_, spec, args)| keys_of(spec, args));
            let keys = keys.chain(watches.iter().map(|watch| &*watch.key));
            self.record_cross_slot(session, CrossSlotReport::TRANSACTION, keys);
        }
    }

    #[cold]
    fn record_cross_slot(
        &self,
        session: &SharedSession,
        id: CommandId,
        keys: impl Iterator<Item: AsRef<[u8]>>,
    ) {
        let describe = || example(keys, session.current_sender().as_ref().map(|it| &it.actor));
        let mut history = self.scripts.shared.cross_slots.history();
        history.record(CrossSlotReport::name_of(id), self.env.clock.wall_ms(), describe);
    }

    /// Records the cross-slot requests in an entry that is replayed after a restart. Only the
    /// writes of a script can be checked, because the entry does not contain its reads.
    #[cold]
    pub(crate) fn judge_slots_of_entry(&self, bytes: &[u8]) {
        let entry = self.is_without_shards().then(|| PartDecoder::of_entry(bytes, Vec::new()));
        // A malformed entry is reported when it is applied.
        let Some(Ok((at_ms, _, mut parts))) = entry else { return };
        while let Ok(Some(part)) = parts.next() {
            let calls = part.commands().iter().map(|it| (it.db, it.spec, parts.args(it)));
            let id = match &part {
                Part::Command(one) if scope::may_refuse(one.spec) => one.spec.id,
                Part::Transaction { .. } => CrossSlotReport::TRANSACTION,
                Part::Tried { .. } => CommandId::Eval,
                _ => continue,
            };
            let is_refused = || match &part {
                Part::Command(one) => scope::refuses(one.db, one.spec, parts.args(one)),
                Part::Transaction { watches, .. } => {
                    scope::refuses_together(calls.clone(), watches)
                }
                _ => scope::refuses_together(calls.clone(), &[]),
            };
            let found = &self.scripts.shared.cross_slots;
            if found.judge(id, is_refused) {
                let keys = calls.flat_map(|(_, spec, args)| keys_of(spec, args));
                found
                    .history()
                    .record_replayed(CrossSlotReport::name_of(id), at_ms, || example(keys, None));
            }
        }
    }
}
