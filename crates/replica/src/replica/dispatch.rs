//! Routes each command of a session to a write batch, to the read path, or to the session's queue
//! of commands that must wait.

use quorate_api::command::{Cost, FORMAT_NEWEST, Family, Flags, format_refusal};
use quorate_api::delivery::{consumes, is_return};
use quorate_api::limits::{
    ARGS_MAX, BUFFER_POOL_BYTES_MAX, COMMAND_BYTES_MAX, DATABASES, KEY_BYTES_MAX,
    PIPELINE_COMMANDS_MAX, TRANSACTION_COMMANDS_MAX, UNREAD_BYTES_MAX, UNSTAGED_COMMANDS_MAX,
    VALUE_BYTES_MAX, WATCHES_MAX,
};
use quorate_api::reply::ReplyCause;
use quorate_api::{
    Args, Call, Consistency, Error, ErrorCode, Idempotency, OwnedCall, Reply, Spec, Transaction,
};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_keyspace::{ReadOutcome, reads_only_named_keys};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::commands::propose::free_space::memory_refusal;
use crate::commands::users::AclContext;
use crate::commands::write::batch::PipelinedReadOrder;
use crate::commands::write::staging;
use crate::context::admission::demand::WriteCostEstimate;
use crate::context::session::{
    CommandKind, QueuedCommand, ReadSizeClass, ReadyCommand, ReplyHandle, SharedSession,
    StartDecision, bytes_of,
};
use crate::encoding::entry;
use crate::replica::Replica;

/// The maximum argument count of a read that runs while an entry is applied, if the read's keys may
/// have to be fetched from disk first.
const PLACED_ARGS_MAX: usize = 32;

/// The largest reply of a read that may run between writes that rebuild its value. Each such reply
/// keeps its own copy, and a full pipeline of these replies must fit into memory.
const REMADE_BYTES_MAX: usize = UNREAD_BYTES_MAX / PIPELINE_COMMANDS_MAX;

/// The error for a search in a transaction that goes into the log. Such a search would run on every
/// replica, and would delay all later writes.
const SEARCH_IN_LOG: &str = "FT.SEARCH, FT.INFO and FT._LIST are not supported in a transaction \
    that writes or watches keys; send them outside the transaction";

impl Replica {
    /// Accepts one command from a client.
    pub fn submit(&mut self, session: &SharedSession, call: &Call<'_>) {
        // Internal commands do not count as stale reads, although the router of a sharded node
        // sends them through a client session.
        if self.is_stale(session, call.consistency)
            && !call.spec.asked_for(call.args).is_write()
            && !call.spec.flags.has(Flags::INTERNAL)
        {
            self.reads.freshness.record_read();
        }
        self.submit_internal(session, call);
    }

    fn is_stale(&self, session: &SharedSession, requested: Consistency) -> bool {
        matches!(self.consistency(session, requested), Consistency::Stale { .. })
    }

    /// Accepts a command that the node itself issues. Unlike a client's stale read, the command
    /// does not subscribe this node to the leader's commit notifications.
    pub fn submit_internal(&mut self, session: &SharedSession, call: &Call<'_>) {
        if let Some(refusal) = self.refusal(call, call.idempotency.is_some()) {
            return session.refuse(refusal);
        }
        if quorate_api::scope::may_refuse(call.spec) {
            self.judge_slots(session, call);
        }
        if call.spec.flags.has(Flags::BLOCKING | Flags::INTERNAL) && !self.admit_pop(session, call)
        {
            return;
        }
        let asked = call.spec.asked_for(call.args);
        let mut demand = WriteCostEstimate::default();
        let kind = if asked.is_write() && self.should_rehearse(session, call) {
            let is_planted = planted::is(PlantedBug::RehearsalSkipsBarrier);
            let stale = is_planted.then_some(Consistency::Stale { max_staleness: None });
            CommandKind::Read(stale.unwrap_or(Consistency::Linearizable), ReadSizeClass::Rehearsal)
        } else if asked.is_write() {
            demand = WriteCostEstimate::of_command(asked, call.args);
            if self.keyspace().indexes_words_of(call.db, asked, call.args) {
                demand.add_indexing(call.args);
            }
            self.local.count_arguments(call.args.len());
            let is_staged = staging::may_be_staged(self.local.machine.keyspace_mut(), call);
            if is_staged { CommandKind::Staged } else { CommandKind::Write }
        } else {
            let read_cost = match self.read_cost(call.spec, call.args, call.args.len()) {
                ReadSizeClass::Keys if session.is_remaking() && self.is_large(call) => {
                    ReadSizeClass::Alone
                }
                ReadSizeClass::Keys
                    if session.is_writing()
                        && self.may_read_many(call.db, call.spec, call.args) =>
                {
                    ReadSizeClass::Wide
                }
                read_cost => read_cost,
            };
            let read_cost = self.with_view(session, read_cost);
            CommandKind::Read(self.consistency(session, call.consistency), read_cost)
        };
        if makes_values(call.spec) {
            session.remakes();
        }
        let mark = self.identify(session);
        let name = call.idempotency.filter(|_| kind.is_write());
        self.take_in(session, (kind, demand), 1, |out| {
            encode(out, &mark, name, |out| entry::put_command(out, call));
        });
    }

    /// Exempts a blocking pop, or a command that puts a popped element back, from the ordinary
    /// write timeout. Returns false only if a bug injected for testing has swallowed the command.
    #[inline(never)]
    fn admit_pop(&mut self, session: &SharedSession, call: &Call<'_>) -> bool {
        let returns = is_return(call.spec.id);
        if returns && planted::is(PlantedBug::ElementNotReturned) {
            session.refuse(Ok(Reply::Ok));
            return false;
        }
        if returns && planted::is(PlantedBug::ElementReturnedTwice) {
            self.writes.push_unawaited(&self.local, |out| entry::put_command(out, call));
        }
        if (returns || consumes(call)) && !planted::is(PlantedBug::PopTimesOutEarly) {
            session.expect_pop(returns);
        }
        true
    }

    /// Accepts a transaction. A read-only transaction without watched keys is served as a read.
    pub fn submit_transaction(&mut self, session: &SharedSession, transaction: &Transaction) {
        let calls = &transaction.calls;
        let is_read = |call: &OwnedCall| call.spec.asked_for(call.args.as_args()).is_read();
        let reads = transaction.watches.is_empty() && calls.iter().all(is_read);
        let args = calls.iter().map(|call| call.args.as_args().len()).sum();
        let kind = if reads {
            if self.is_stale(session, Consistency::Configured) {
                self.reads.freshness.record_read();
            }
            let is_writing = session.is_writing();
            let read_cost = calls.iter().fold(ReadSizeClass::Keys, |so_far, call| {
                let of_call = call.args.as_args();
                match so_far.max(self.read_cost(call.spec, of_call, args)) {
                    ReadSizeClass::Keys
                        if is_writing && self.may_read_many(call.db, call.spec, of_call) =>
                    {
                        ReadSizeClass::Wide
                    }
                    read_cost => read_cost,
                }
            });
            let read_cost = self.with_view(session, read_cost);
            CommandKind::Read(self.consistency(session, Consistency::Configured), read_cost)
        } else if staging::is_staged(self, transaction) {
            CommandKind::Staged
        } else {
            CommandKind::Write
        };
        if let Some(refusal) = self.transaction_refusal(transaction, kind) {
            return session.refuse(refusal);
        }
        let searches = |call: &OwnedCall| call.spec.family == Family::Search && call.spec.is_read();
        if !reads && calls.iter().any(searches) {
            return session.refuse(Ok(Reply::err(SEARCH_IN_LOG)));
        }
        self.judge_slots_of(session, transaction);
        if kind.is_write() {
            self.local.count_arguments(args + transaction.watches.len());
        }
        if calls.iter().any(|call| makes_values(call.spec)) {
            session.remakes();
        }
        let mark = self.identify(session);
        let name = transaction.idempotency.as_ref().filter(|_| kind.is_write());
        let put = |out: &mut Vec<u8>| entry::put_transaction(out, transaction);
        let demand = if reads { WriteCostEstimate::default() } else { self.demand_of(transaction) };
        self.take_in(session, (kind, demand), calls.len() + 1, |out| {
            encode(out, &mark, name, put);
        });
    }

    fn demand_of(&self, transaction: &Transaction) -> WriteCostEstimate {
        let mut demand = WriteCostEstimate::of_transaction(transaction);
        for call in transaction.calls.iter().filter(|call| call.spec.is_write()) {
            if self.keyspace().indexes_words_of(call.db, call.spec, call.args.as_args()) {
                demand.add_indexing(call.args.as_args());
            }
        }
        demand
    }

    /// Attributes the session's next command to its user, and returns the user ID and the
    /// conditions (ACL version and scope) to log with the command.
    #[inline]
    fn identify(&mut self, session: &SharedSession) -> AclContext {
        let mark = AclContext::of(self.keyspace(), session);
        let acl_version = mark.conditions.acl_version;
        session.identify(acl_version, || self.admission.user(&self.local, acl_version));
        mark
    }

    /// Starts a validated command, or queues it until the session's earlier commands and admission
    /// control allow it to start.
    fn take_in(
        &mut self,
        session: &SharedSession,
        (kind, demand): (CommandKind, WriteCostEstimate),
        commands: usize,
        encode: impl Fn(&mut Vec<u8>),
    ) {
        match session.enter_with(kind, demand) {
            StartDecision::Go(reply_handle) => self.route(reply_handle, commands, encode),
            StartDecision::Hold(number) => {
                let mut part = Vec::new();
                encode(&mut part);
                session.hold(QueuedCommand { number, kind, part, demand });
                if kind.is_write() {
                    self.release_writes(session);
                    self.await_turn(session);
                } else {
                    self.go_on(session);
                }
            }
        }
        self.wake();
    }

    /// Starts a session's queued writes and the reads between them, while admission control allows.
    pub(crate) fn release_writes(&mut self, session: &SharedSession) {
        while let Some((reads, write)) = session.release_with_reads(&self.reads.views) {
            self.execute(write);
            reads.into_iter().for_each(|read| self.place_read(PipelinedReadOrder::Before, read));
            self.go_on(session);
        }
    }

    /// Classifies a read by how much data it accesses. `count` is the argument count of the read or
    /// of its whole transaction. Named keys can be prefetched with an entry, but a scan can't be
    /// prefetched and is slow.
    fn read_cost(&self, spec: &Spec, args: Args<'_>, count: usize) -> ReadSizeClass {
        if count > entry::LONG_ARGS || spec.flags.has(Flags::TRIED) {
            return ReadSizeClass::Alone;
        }
        let is_short = count <= PLACED_ARGS_MAX || !self.keyspace().may_be_cold();
        if is_short && reads_only_named_keys(spec, args) {
            ReadSizeClass::Keys
        } else {
            ReadSizeClass::Wide
        }
    }

    /// Makes a wide read (such as SCAN) wait for earlier writes instead of taking a keyspace view
    /// between them, if the view could pin another version of a large value, or views already pin
    /// too much memory.
    fn with_view(&self, session: &SharedSession, read_cost: ReadSizeClass) -> ReadSizeClass {
        let is_placed = read_cost == ReadSizeClass::Wide && session.is_writing();
        if is_placed && (session.is_remaking() || self.holds_too_much()) {
            ReadSizeClass::Alone
        } else {
            read_cost
        }
    }

    /// True if a read may return many elements of a collection. Answering it between the writes of
    /// an entry would make that entry slow to apply.
    fn may_read_many(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> bool {
        spec.cost() == Cost::ByElements
            && (self.is_turn_spent() || !self.keyspace().is_quick(db, spec, args))
    }

    /// True if a read has a large reply, as far as is known without reading the disk.
    fn is_large(&self, call: &Call<'_>) -> bool {
        let keyspace = self.keyspace();
        let (budget, now_ms) = (self.read_budget(), keyspace.timestamp_ms());
        let answer = keyspace.read(&budget, now_ms, call.db, call.spec, call.args);
        matches!(answer, Ok(ReadOutcome::Reply(reply)) if bytes_of(&reply) > REMADE_BYTES_MAX)
    }

    /// Adds a read to the write batch, before or after the most recent write.
    fn place_read(&mut self, side: PipelinedReadOrder, (reply_handle, part): ReadyCommand) {
        self.keep_if_split_is_planned(&reply_handle, &part);
        let keyspace = Some(self.local.keyspace()).filter(|keyspace| keyspace.may_be_cold());
        self.writes.place(side, reply_handle, &part, keyspace);
    }

    /// Starts as many queued commands of a session as possible. Returns true if any has started.
    pub(crate) fn go_on(&mut self, session: &SharedSession) -> bool {
        if !session.may_proceed(&self.local) {
            return false;
        }
        let mut any = false;
        while let Some(released) = session.release(self.writes.accepts_reads(), &self.reads.views) {
            any = true;
            self.execute_held(released);
        }
        if session.is_next_held_a_write() {
            self.await_turn(session);
        }
        any
    }

    fn transaction_refusal(
        &self,
        transaction: &Transaction,
        kind: CommandKind,
    ) -> Option<quorate_api::Answer> {
        if let Some(failure) = self.failure() {
            return Some(Err(failure));
        }
        let calls = &transaction.calls;
        // A plain write must fit into one log entry, and a read into a frame for the leader.
        let (commands_max, bytes_max) = match kind {
            CommandKind::Staged => (TRANSACTION_COMMANDS_MAX, BUFFER_POOL_BYTES_MAX / 2),
            CommandKind::Read(..) if staging::stages_transactions(&self.local) => {
                (TRANSACTION_COMMANDS_MAX, COMMAND_BYTES_MAX)
            }
            CommandKind::Read(..) | CommandKind::Write => {
                (UNSTAGED_COMMANDS_MAX, COMMAND_BYTES_MAX)
            }
        };
        if calls.len() > commands_max || transaction.watches.len() > WATCHES_MAX {
            return Some(Ok(Reply::err("too many commands in one transaction")));
        }
        if staging::transaction_bytes(transaction) > bytes_max {
            return Some(Ok(ReplyCause::TransactionTooLarge.reply()));
        }
        let may_repeat = transaction.idempotency.is_some();
        calls.iter().map(OwnedCall::as_call).find_map(|call| {
            let refusal = || staging::refusal_unstaged(self, call.db, call.spec, call.args);
            self.refusal(&call, may_repeat).or_else(|| (!may_repeat).then(refusal)?.map(Ok))
        })
    }

    fn consistency(&self, session: &SharedSession, asked: Consistency) -> Consistency {
        if asked == Consistency::Configured {
            session.consistency().unwrap_or(self.settings.consistency)
        } else {
            asked
        }
    }

    /// Returns the error for all commands, if this replica currently can't accept any.
    pub(crate) fn failure(&self) -> Option<Error> {
        if let Some(reason) = &self.availability.stopped {
            return Some(Error::Stopped { reason: reason.clone().into() });
        }
        if self.group.is_none() || self.is_forking() {
            return Some(self.no_leader());
        }
        if let Some(why) = &self.availability.closed_to_clients {
            return Some(Error::not_applied(why.clone()));
        }
        self.divergence.trouble().map(Error::not_applied)
    }

    /// Validates a command before it is proposed, and returns the rejection, if any. Every replica
    /// can apply a command that passes. A request with an idempotency key (`may_repeat`) is not
    /// refused for lack of memory here, because an earlier attempt may have taken effect.
    fn refusal(&self, call: &Call<'_>, may_repeat: bool) -> Option<quorate_api::Answer> {
        let Call { db, spec, args, .. } = *call;
        if let Some(failure) = self.failure() {
            return Some(Err(failure));
        }
        if !spec.arity_fits(args.len()) || args.len() > ARGS_MAX || db >= DATABASES {
            return Some(Ok(Reply::err("wrong number of arguments, or no such database")));
        }
        if !(spec.is_read() || spec.is_write()) {
            return Some(Ok(Reply::err("not a command on keys")));
        }
        if let Some(refusal) = self.settings.txn_limits.refusal(self.format(), spec.id, args) {
            return Some(Ok(refusal));
        }
        if self.format() < FORMAT_NEWEST
            && let Some(refusal) = format_refusal(self.format(), spec, args)
        {
            // A member that is still catching up may not have applied the cluster's format yet.
            return Some(if self.has_state() { Ok(refusal) } else { Err(Error::loading()) });
        }
        if spec.may_wait(args) {
            let keys = spec.key_positions(args).count();
            let refusal = self.blocked.refusal(args.payload_bytes(), keys);
            if refusal.is_some() {
                return refusal;
            }
        }
        // `is_exceeded` is from the last tick, so check again: a FLUSHALL frees memory at once. A
        // follower may not have applied that FLUSHALL yet, so it leaves the decision to the leader.
        if self.limit.is_exceeded
            && self.is_current()
            && !may_repeat
            && spec.needs_free_space_for(args)
            && let Some(why) = memory_refusal(self, spec)
        {
            return Some(Ok(Reply::error(ErrorCode::Oom, why)));
        }
        // A command that is no longer than a key cannot exceed any of the following limits.
        const { assert!(KEY_BYTES_MAX <= VALUE_BYTES_MAX && KEY_BYTES_MAX <= COMMAND_BYTES_MAX) };
        if args.payload_bytes() <= KEY_BYTES_MAX {
            return None;
        }
        if args.iter_from(1).any(|arg| arg.len() > VALUE_BYTES_MAX) {
            return Some(Ok(ReplyCause::StringTooLarge.reply()));
        }
        if args.payload_bytes() > COMMAND_BYTES_MAX {
            return Some(Ok(ReplyCause::CommandTooLarge.reply()));
        }
        let mut keys = spec.key_positions(args);
        if keys.any(|at| args.at(at).len() > KEY_BYTES_MAX) {
            return Some(Ok(ReplyCause::KeyTooLarge.reply()));
        }
        None
    }

    /// Starts a command that has just left its session's queue. A read that follows unsent writes
    /// joins their batch.
    fn execute_held(&mut self, released: ReadyCommand) {
        let reply_handle = &released.0;
        if reply_handle.is_placed() {
            return self.place_read(PipelinedReadOrder::After, released);
        }
        if self.availability.stopped.is_some() {
            let error = self.no_leader();
            return self.local.answer(released.0, Err(error));
        }
        self.execute(released);
    }

    /// Saves a copy of a dequeued command for resubmission, because the cluster's first shard split
    /// may move its keys. Only the root group has a shard layout, and only once that split is
    /// planned.
    #[inline]
    fn keep_if_split_is_planned(&self, reply_handle: &ReplyHandle, part: &[u8]) {
        if self.layout().is_some() {
            reply_handle.keep_for_resubmission(part);
        }
    }

    fn execute(&mut self, (reply_handle, part): ReadyCommand) {
        self.keep_if_split_is_planned(&reply_handle, &part);
        let commands = if reply_handle.kind().is_write() { entry::commands_in(&part) } else { 0 };
        self.route(reply_handle, commands, |out| out.extend_from_slice(&part));
        self.wake();
    }

    /// Passes a command that may start to the write batch, to the queue of multi-step writes, or to
    /// the read path. A write counts as `commands` commands in its batch.
    #[inline]
    fn route(
        &mut self,
        reply_handle: ReplyHandle,
        commands: usize,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let on = &mut self.local;
        match reply_handle.kind() {
            CommandKind::Write => self.writes.push(|| on.now(), commands, reply_handle, encode),
            CommandKind::Staged => {
                let mut part = Vec::new();
                encode(&mut part);
                self.staging.stage(on, &mut self.writes, reply_handle, part);
            }
            CommandKind::Read(consistency, _) => {
                self.reads.take_in(on, consistency, reply_handle, encode);
            }
        }
    }
}

/// True for a write that may make a large value from a few bytes of arguments.
fn makes_values(spec: &Spec) -> bool {
    spec.flags.has(Flags::REWRITES.with(Flags::COPIES))
}

fn encode(
    out: &mut Vec<u8>,
    mark: &AclContext,
    name: Option<&Idempotency>,
    put: impl FnOnce(&mut Vec<u8>),
) {
    let Some(name) = name else {
        mark.conditions.put(out);
        return put(out);
    };
    let mut part = Vec::new();
    put(&mut part);
    // Seed the fingerprint with the user, not the ACL version, because the reply stored for an
    // idempotency key outlives permission changes.
    let fingerprint = xxh3_64_with_seed(&part, mark.user);
    entry::put_once(out, &name.client, name.sequence, fingerprint);
    mark.conditions.put(out);
    out.extend_from_slice(&part);
}
