//! Implements MULTI, EXEC, DISCARD, WATCH and UNWATCH. The node, not the connection, checks whether
//! watched keys have changed.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::buffers::SharedBufferKind;
use quorate_api::slot::slot;
use quorate_api::{
    Answer, Args, Call, CommandId, Consistency, OwnedCall, Reply, Spec, Transaction, Watch, command,
};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::commands::pubsub::subscribes;
use crate::error;
use crate::replies::{CommandKind, ResponseAction};
use crate::session::{DispatchResult, Session};
use crate::transaction::QueuedTransaction;
use crate::translated::import;
use crate::watches::WatchedKeys;
use crate::words::is;

/// Limits the requests that one EXEC submits to check its watched keys.
const WATCH_CHECKS_MAX: usize = 64;

impl Session {
    pub(crate) fn multi(&mut self) {
        if self.multi.is_some() {
            return self.reply(Reply::err("MULTI calls can not be nested"));
        }
        self.multi = Some(QueuedTransaction::default());
        self.profile.queued.set(Some(0));
        self.reply(Reply::Ok);
    }

    /// Queues a command that has passed every check.
    pub(crate) fn queue(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) -> DispatchResult {
        // EXEC's reply is one array with a fixed length and protocol. CLIENT REPLY would omit
        // elements, HELLO would change the protocol midway, and SUBSCRIBE would add an element per
        // channel.
        let cuts = match spec.id {
            CommandId::Client => is(args.at(1), "REPLY"),
            CommandId::Hello => self.switches_protocol(args),
            CommandId::Debug => is(args.at(1), "ERROR") || is(args.at(1), "PROTOCOL"),
            CommandId::Monitor => true,
            id => subscribes(id) || spec.flags.has(command::Flags::NO_MULTI),
        };
        if cuts {
            let text = "Command not allowed inside a transaction";
            return self.refuse(spec, of, Ok(Reply::err(text)));
        }
        let queued = match &mut self.multi {
            // As in Redis, a transaction that will fail keeps no more commands.
            Some(multi) if multi.aborted => Ok(()),
            Some(multi) => {
                let bytes_max = self.server.shared.pool.transaction_bytes_max();
                multi.queue(spec, of, args, (self.watches.bytes(), bytes_max))
            }
            None => Ok(()),
        };
        if let Err(reply) = queued {
            self.server.shared.pool.account_of(SharedBufferKind::LargeRequests).note_refusal();
            return self.refuse(spec, of, Ok(reply));
        }
        self.measure_transaction();
        self.profile.queued.set(self.multi.as_ref().map(QueuedTransaction::len));
        self.reply(Reply::Simple("QUEUED".into()));
        DispatchResult::Done
    }

    pub(crate) fn exec(&mut self) {
        if self.multi.is_none() {
            return self.reply(Reply::err("EXEC without MULTI"));
        }
        let bytes = self.transaction_bytes;
        let watch_failed = self.watches.failed;
        let watches = std::mem::take(&mut self.watches);
        let mut multi = self.end_transaction().unwrap_or_default();
        if multi.aborted || watch_failed {
            return self.reply(error::exec_abort());
        }
        multi.translate(|| self.format());
        if multi.is_too_large() {
            self.server.free(Box::new(multi));
            return self
                .reply(error::exec_abort_because("ERR transaction exceeds maximum allowed size"));
        }
        multi.choose_message_path(|| self.server.channels().is_heard());
        let asks_nobody = watches.is_empty();
        let denial = |spec, args: Args<'_>| {
            let denied = self.access.denial(spec, args)?;
            self.note_denied(denied, spec, args);
            Some(denied.since_queued())
        };
        let filter = |spec: &Spec| self.access.key_filter(spec);
        let (mut transaction, splice) = multi.split(self.db, watches.into_vec(), denial, filter);
        transaction.watches.extend(transaction.calls.iter().filter_map(import::watch));
        for call in &mut transaction.calls {
            if call.spec.family == command::Family::Search {
                call.args = self.access.restrict_search(call.spec, call.args.as_args());
            }
        }
        let muted = self.muted;
        if asks_nobody && transaction.calls.is_empty() && !splice.counts_replicas() {
            let (answer, missing) = self.splice(&splice, Ok(Reply::Array(Vec::new())), Self::local);
            self.muted = muted;
            let exec = self.count_transaction(&splice, &answer);
            self.server.counters.calls.begin(exec);
            self.under_way = None;
            if !missing.is_empty() {
                return self.await_transaction(exec, answer, missing);
            }
            return self.reply(answer.unwrap_or(Reply::NilArray));
        }
        let due = due(&transaction);
        if transaction.calls.is_empty() && transaction.watches.len() > 1 && self.has_shards() {
            transaction.watches = self.check_other_slots(transaction.watches);
        }
        if self.server.tap.is_active() {
            self.tap_transaction(&transaction);
        }
        self.charge_request(bytes);
        self.node.transact(transaction);
        if !splice.is_remote() {
            // Block later commands, because the transaction may change the connection's state
            // (SELECT), but only if it commits.
            self.blocked = StallReason::Answers;
        }
        self.replies.await_other(ResponseAction::Multi { splice, due, muted });
    }

    /// Submits a separate check of the watched keys for each hash slot but one (up to a limit), and
    /// returns the remaining watches.
    ///
    /// If all checks pass, no key had changed when EXEC arrived. That is sufficient only for a
    /// transaction that accesses no data.
    fn check_other_slots(&mut self, watches: Vec<Watch>) -> Vec<Watch> {
        let mut by_slot: BTreeMap<(u8, u16), Vec<Watch>> = BTreeMap::new();
        for watch in watches {
            by_slot.entry((watch.db, slot(&watch.key))).or_default().push(watch);
        }
        let mut groups = by_slot.into_values();
        let separate = groups.len().min(WATCH_CHECKS_MAX).saturating_sub(1);
        for watches in groups.by_ref().take(separate) {
            let check = Transaction { watches, ..Transaction::default() };
            // Report the check to `quorate shard plan`, although its keys share a hash slot: a
            // shard split by key prefix can still separate them.
            if self.server.tap.is_active() {
                self.tap_transaction(&check);
            }
            self.node.transact(check);
            self.replies.await_other(ResponseAction::WatchCheck);
        }
        groups.flatten().collect()
    }

    pub(crate) fn discard(&mut self) {
        if self.multi.is_none() {
            return self.reply(Reply::err("DISCARD without MULTI"));
        }
        self.end_transaction();
        self.reply(Reply::Ok);
    }

    /// Forgets the transaction and the watched keys.
    pub(crate) fn end_transaction(&mut self) -> Option<QueuedTransaction> {
        let multi = self.multi.take();
        self.watches = WatchedKeys::default();
        self.profile.queued.set(None);
        self.profile.watched.set(0);
        self.measure_transaction();
        multi
    }

    pub(crate) fn watch(&mut self, args: Args<'_>) {
        if self.multi.is_some() {
            return self.reply(Reply::err("WATCH inside MULTI is not allowed"));
        }
        if let Err(reply) = self.watches.check(args.len() - 1, args.payload_bytes()) {
            self.watches.failed = true;
            return self.reply(reply);
        }
        let spec = command::spec(CommandId::Revisions);
        if self.server.tap.is_active() {
            self.tap_command(spec, args);
        }
        self.charge_request(args.payload_bytes());
        let consistency = Consistency::Linearizable;
        self.node.submit(Call { spec, db: self.db, args, consistency, idempotency: None });
        let keys = args.iter_from(1).map(Bytes::copy_from_slice).collect();
        self.replies.await_other(ResponseAction::Revisions {
            db: self.db,
            keys,
            muted: self.muted,
        });
        // Order matters: block later commands until the node responds, because a read after WATCH
        // must not see an older state than WATCH did.
        self.blocked = StallReason::Answers;
    }

    /// Handles the node's response to WATCH: stores the revisions of `keys`, and returns the reply.
    pub(crate) fn watched(&mut self, db: u8, keys: Vec<Bytes>, answer: Answer) -> Answer {
        let added = match &answer {
            Ok(Reply::Array(revisions)) => self.watches.add(db, keys, revisions),
            _ => None,
        };
        self.profile.watched.set(self.watches.len());
        self.measure_transaction();
        if added.is_some() {
            return Ok(Reply::Ok);
        }
        self.watches.failed = true;
        match answer {
            Ok(Reply::Error(_)) | Err(_) => answer,
            Ok(_) => Ok(Reply::err("the keys could not be watched")),
        }
    }

    pub(crate) fn unwatch(&mut self) -> Reply {
        self.watches = WatchedKeys::default();
        self.profile.watched.set(0);
        self.measure_transaction();
        Reply::Ok
    }

    /// Records the size of the transaction and the watches. The connection reserves that memory
    /// before it reads further commands.
    fn measure_transaction(&mut self) {
        self.transaction_bytes =
            self.multi.as_ref().map_or(0, QueuedTransaction::bytes) + self.watches.bytes();
    }
}

/// Classifies a transaction as a write if any of its commands writes, and otherwise as a read.
fn due(transaction: &Transaction) -> CommandKind {
    let writes = |call: &OwnedCall| call.spec.asked_for(call.args.as_args()).is_write();
    let writes = transaction.calls.iter().any(writes);
    if writes { CommandKind::Write } else { CommandKind::Read }
}
