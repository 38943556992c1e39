//! Handles FLUSHDB, FLUSHALL and SWAPDB from a client that is watching nonexistent keys.
//!
//! A flush keeps no record of the removed keys. The node therefore can't tell whether a watched key
//! was created before the flush, and invalidates the watch. The connection avoids this for the
//! client's own flush: provided that the watched keys are unchanged, it flushes and rereads their
//! revisions in one transaction.

use quorate_api::scope::is_cross_slot;
use quorate_api::{
    Answer, Args, Call, CommandId, Consistency, OwnedArgs, OwnedCall, Reply, Spec, Transaction,
    command,
};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::replies::{CommandKind, ResponseAction};
use crate::session::Session;

/// Returns true if the flush must be resubmitted without the transaction: either a watched key had
/// already changed, or the flush covers all shards and so can't be in a transaction.
fn is_left_undone(reply: &Reply) -> bool {
    matches!(reply, Reply::NilArray) || matches!(reply, Reply::Error(it) if is_cross_slot(it))
}

impl Session {
    pub(crate) fn flush_watched(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) {
        if self.server.tap.is_active() {
            self.tap_command(spec, args);
        }
        let call = |spec, db, args| {
            let consistency = Consistency::Configured;
            OwnedCall { spec, db, args, consistency, idempotency: None }
        };
        let flush = call(spec, self.db, args.into());
        let look = command::spec(CommandId::Revisions);
        let mut calls = vec![flush.clone()];
        for (db, keys) in self.watches.absent() {
            let name = look.name.as_bytes();
            calls.push(call(look, db, OwnedArgs::new([name].into_iter().chain(keys))));
        }
        let watches = self.watches.of_absent();
        self.node.transact(Transaction { watches, calls, idempotency: None });
        self.replies.await_other(ResponseAction::Flush { of, call: flush, muted: self.muted });
        // Order matters: block later commands until the node responds, because the next EXEC needs
        // the new revisions of the watched keys.
        self.blocked = StallReason::Answers;
    }

    /// Handles the response to the transaction in which `flush_watched` has wrapped a flush: renews
    /// the watches and replies, or resubmits the flush alone if it was not executed.
    pub(crate) fn flushed(&mut self, of: CommandStatsIndex, call: &OwnedCall, answer: Answer) {
        let answer = match answer {
            Ok(Reply::Array(replies)) => {
                let mut replies = replies.into_iter();
                let reply = replies.next().unwrap_or(Reply::Nil);
                self.watches.renew(replies);
                Ok(reply)
            }
            Ok(reply) if is_left_undone(&reply) => {
                let &OwnedCall { spec, db, ref args, consistency, .. } = call;
                let args = args.as_args();
                self.node.submit(Call { spec, db, args, consistency, idempotency: None });
                if self.muted {
                    self.replies.await_other(ResponseAction::Dropped(of));
                } else {
                    self.replies.await_answer(of, CommandKind::Write);
                }
                return;
            }
            other => other,
        };
        self.meter.answered(of);
        self.deliver(of, answer, CommandKind::Write);
    }
}
