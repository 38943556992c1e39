//! Decides whether a command is submitted to the node, executed by the front-end, or refused.
//!
//! A data command takes the fast path: one lookup in the command table and one submission. All
//! other commands take the slow path, which performs every check.

use std::task::Poll;

use quorate_api::command::{Family, Flags, lookup};
use quorate_api::scope::changes_shared;
use quorate_api::{
    Answer, Args, Call, CommandId as Id, Consistency, Error, ErrorCode, Reply, Spec,
};

use super::{DispatchResult, ReplyMode, Session};
use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::commands::config;
use crate::commands::subcommands::{self, Subcommand};
use crate::error;
use crate::replies::{CommandKind, ResponseAction};
use crate::tracking::LastRequestKind;
use crate::transaction::QueuedTransaction;
use crate::translated::{self, RewrittenCommand};
use crate::words::{is, is_about_node};

/// The flags that mark a data command, which the node executes instead of the front-end.
const DATA: Flags = Flags::READ.with(Flags::WRITE);

impl Session {
    /// Executes a command.
    pub(crate) fn execute(&mut self, args: Args<'_>) -> DispatchResult {
        let found = lookup(args.at(0));
        if self.server.is_sharded.get() && self.moves_before(found) {
            return DispatchResult::Later;
        }
        if let Some(pause) = self.server.pause.get()
            && self.is_paused(pause, found, args)
        {
            return DispatchResult::Later;
        }
        self.begin_timing();
        if let Some(spec) = found
            && spec.flags.has(DATA)
            && spec.arity_fits(args.len())
            && spec.subcommands.is_empty()
            && !spec.flags.has(Flags::INTERNAL | Flags::TRANSLATED | Flags::NO_MULTI)
            && !spec.may_wait(args)
            && !(self.replies.is_publishing && spec.flags.has(Flags::TRIED))
            && self.multi.is_none()
            && self.watches.is_empty()
            && self.tracking.is_none()
            && self.replying == ReplyMode::On
            && !self.only_listens()
            && !self.server.is_loading()
            && self.access.is_free(self.server.users_version())
        {
            self.profile.command.set(Some(spec));
            let of = CommandStatsIndex::command(spec);
            self.server.counters.calls.begin(of);
            self.submit(spec, args);
            self.replies.await_answer(of, due(spec, args));
            self.note_command(spec, args);
            self.note_unanswered(spec, args, self.replies.asked);
            return DispatchResult::Done;
        }
        let replying = self.replying;
        self.muted = replying != ReplyMode::On;
        if replying == ReplyMode::Skip {
            self.replying = ReplyMode::On;
        }
        self.executed = LastRequestKind::Command;
        self.forget_used_caching();
        let flow = self.execute_checked(found, args);
        match flow {
            DispatchResult::Later => {
                self.replying = replying;
                if matches!(self.blocked, StallReason::No) {
                    self.blocked = StallReason::Answers;
                }
                flow
            }
            DispatchResult::Done | DispatchResult::Refused => {
                if found.is_none_or(|spec| spec.id != Id::Client) {
                    self.use_caching();
                }
                DispatchResult::Done
            }
        }
    }

    /// Executes a command on the slow path, which performs every check in the same order as Redis.
    fn execute_checked(&mut self, found: Option<&'static Spec>, args: Args<'_>) -> DispatchResult {
        if !self.renew_access() {
            self.end_access();
            return DispatchResult::Done;
        }
        let found = found.or_else(|| self.server.save_command(args.at(0)));
        let Some(spec) = found.filter(|spec| !spec.flags.has(Flags::INTERNAL)) else {
            return self.unknown(args);
        };
        let (subcommand, checked) = subcommands::check(spec, args);
        let of = subcommand
            .map_or_else(|| CommandStatsIndex::command(spec), CommandStatsIndex::subcommand);
        if let Err(reply) = checked {
            return self.refuse(spec, of, Ok(reply));
        }
        self.profile.command.set(Some(spec));
        self.profile.subcommand.set(subcommand.map(|row| row.name));
        let flags = subcommand.map_or(spec.flags, |row| row.flags);
        if self.waits_for_loading(spec, flags, args) || self.waits_for_new_users(spec, args) {
            return DispatchResult::Later;
        }
        if !self.access.is_known() && !spec.flags.has(Flags::NO_AUTH) {
            return self.refuse(spec, of, Ok(error::no_auth()));
        }
        if let Some(denied) = self.access.denial(spec, args) {
            self.note_denied(denied, spec, args);
            let reply = denied.reply(&self.access.name(), spec, args);
            return self.refuse(spec, of, Ok(reply));
        }
        if self.only_listens()
            && let Some(reply) = Self::while_listening(spec, subcommand.map(Subcommand::full_name))
        {
            return self.refuse(spec, of, Ok(reply));
        }
        // Pub/sub commands normally wait until the node has loaded its data. They reach this check
        // during loading only if the node is shutting down.
        let needs_member = !flags.has(Flags::ANYTIME) || flags.has(Flags::PUBSUB);
        if needs_member && self.server.is_loading() {
            return self.refuse(spec, of, Err(Error::loading()));
        }
        if self.multi.is_some() && !spec.flags.has(Flags::NO_QUEUE) {
            self.note_command(spec, args);
            return self.queue(spec, of, args);
        }
        match self.await_confirmation(spec, args) {
            Poll::Pending => return DispatchResult::Later,
            // Close the connection instead of failing a blocking command: job queue workers
            // reconnect after a disconnect, but exit after an error.
            Poll::Ready(Err(_)) if spec.may_wait(args) => {
                self.ending = true;
                return DispatchResult::Done;
            }
            Poll::Ready(Err(error)) => return self.refuse(spec, of, Err(error)),
            Poll::Ready(Ok(())) => {}
        }
        self.under_way = Some(of);
        let outline =
            if spec.id == Id::Exec { self.outline_of_transaction(args.at(0)) } else { None };
        let flow = self.carry_out(spec, of, args);
        if flow == DispatchResult::Done {
            self.note_command(spec, args);
            self.time_command(spec, outline.as_ref().map_or(args, |outline| outline.as_args()));
        }
        let is_answered = self.under_way.take().is_none();
        if flow == DispatchResult::Done && !is_answered {
            self.server.counters.calls.begin(of);
        }
        flow
    }

    /// Executes a command that is neither refused nor queued.
    fn carry_out(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) -> DispatchResult {
        if self.replies.is_publishing && (spec.flags.has(Flags::TRIED) || spec.id == Id::Exec) {
            if !self.replies.all_answered() {
                return DispatchResult::Later;
            }
            self.replies.is_publishing = false;
        }
        match spec.id {
            Id::Multi => self.multi(),
            // Order matters: a PUBLISH or a function change in the transaction must not overtake
            // the connection's earlier commands.
            Id::Exec
                if self.multi.as_ref().is_some_and(QueuedTransaction::could_overtake)
                    && !self.replies.all_answered() =>
            {
                return DispatchResult::Later;
            }
            Id::Exec if self.translates_transaction_elsewhere() => return DispatchResult::Later,
            Id::Exec => {
                self.replies.is_publishing =
                    self.multi.as_ref().is_some_and(QueuedTransaction::could_overtake);
                let read = self.track_transaction();
                self.exec();
                self.await_tracked(read);
            }
            Id::Publish | Id::Spublish => return self.publish(spec, of, args),
            Id::Pubsub => self.pubsub(of, args),
            Id::Subscribe | Id::Psubscribe | Id::Ssubscribe => return self.subscribe(spec, args),
            Id::Unsubscribe | Id::Punsubscribe | Id::Sunsubscribe => {
                return self.unsubscribe(spec, args);
            }
            Id::Discard => self.discard(),
            Id::Watch => self.watch(args),
            Id::Quit => self.quit(),
            Id::Reset => return self.reset(),
            Id::Hello => return self.hello(args),
            Id::Wait | Id::Waitaof => return self.wait(spec.id, args),
            Id::Sync => return self.sync_or_save(spec, args),
            Id::Monitor => return self.monitor(),
            Id::Memory if is_about_node(spec, args) => self.reply(self.memory(args)),
            Id::Debug => return self.debug(args),
            Id::Sentinel | Id::Cluster if self.must_ask_elsewhere(spec, args) => self.ending = true,
            Id::Cluster if self.asks_for_keys(args) => self.ask_for_keys(of, args),
            Id::Script | Id::Function if is(args.at(1), "KILL") => return self.kill_script(),
            Id::Function if is(args.at(1), "STATS") => {
                let running = self.server.api().running_function();
                let stats = translated::function::stats(running, self.access.reads_all_keys());
                self.submit_translation(spec, of, args, stats);
            }
            // Order matters: wait for this connection's earlier commands. The root group (the Raft
            // group for cluster-wide metadata) replicates these changes, so a change could reach a
            // shard before those commands have run there.
            Id::Acl | Id::Function | Id::Config
                if !self.replies.all_answered() && self.has_shards() =>
            {
                return DispatchResult::Later;
            }
            Id::Client if is(args.at(1), "KILL") && !self.server.fronts.borrow().is_empty() => {
                self.kill_and_wait(of, args);
            }
            Id::Client if is(args.at(1), "UNBLOCK") => self.unblock_after_first_attempt(of, args),
            Id::Acl => self.acl(of, args),
            Id::Config if config::sets_shared(args) => self.set_shared(of, args),
            Id::Flushdb | Id::Flushall | Id::Swapdb if self.watches.has_absent() => {
                self.flush_watched(spec, of, args);
            }
            _ if spec.flags.has(DATA) => return self.carry_out_data(spec, of, args),
            _ => {
                let reply = self.local(spec, args);
                self.reply(reply);
            }
        }
        DispatchResult::Done
    }

    /// Submits a data command to the node, and reserves a position for its reply in the reply
    /// queue.
    fn carry_out_data(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) -> DispatchResult {
        if spec.family == Family::Search {
            self.search(spec, of, args);
            return DispatchResult::Done;
        }
        if spec.flags.has(Flags::TRANSLATED) {
            return self.submit_translated(spec, of, args);
        }
        if spec.may_wait(args) {
            self.begin_delivery(spec, args);
            self.submit(spec, args);
            let (due, muted) = (due(spec, args), self.muted);
            self.replies.await_other(ResponseAction::Waiting { of, due, muted });
            self.invalidate_after_wait(spec, args);
            let multi_key = super::tapping::MultiKeyWait::of(self.db, spec, args);
            self.blocked = StallReason::Waiting { ended: None, multi_key };
            self.profile.first_attempt.set(self.replies.asked);
            return DispatchResult::Done;
        }
        if let Some(finish) = self.access.key_filter(spec) {
            let filtered = RewrittenCommand { spec, args: args.into(), finish };
            self.submit_translation(spec, of, args, filtered);
            return DispatchResult::Done;
        }
        let read = self.track_read(spec, args);
        self.submit(spec, args);
        if self.muted {
            self.replies.await_other(ResponseAction::Dropped(of));
        } else {
            self.replies.await_answer(of, due(spec, args));
        }
        self.await_tracked(read);
        DispatchResult::Done
    }

    /// Charges the `bytes` of the next submitted request to the connection's memory account, until
    /// the node responds to that request.
    #[inline]
    pub(crate) fn charge_request(&mut self, bytes: usize) {
        // The shard router keeps a second copy of the request for retries.
        let copies = || 1 + usize::from(self.server.is_sharded.get());
        self.replies.buffers.on_submit(self.replies.asked + 1, bytes, copies);
    }

    /// Submits a data command to the node.
    #[inline]
    pub(crate) fn submit(&mut self, spec: &'static Spec, args: Args<'_>) {
        if self.server.tap.is_active() {
            self.tap_command(spec, args);
        }
        self.charge_request(args.payload_bytes());
        let consistency = Consistency::Configured;
        self.node.submit(Call { spec, db: self.db, args, consistency, idempotency: None });
    }

    /// Translates a command that the node does not implement, and submits the resulting command.
    fn submit_translated(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) -> DispatchResult {
        if !self.may_translate(translated::bytes_at_most(spec, args)) {
            return self.translate_elsewhere(spec, of, args);
        }
        match translated::translate(spec, args, || self.format()) {
            Ok(translation) => self.submit_translation(spec, of, args, translation),
            Err(reply) => self.reply(reply),
        }
        DispatchResult::Done
    }

    /// Submits `translation`, the node command into which the client's command was rewritten.
    pub(crate) fn submit_translation(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
        translation: RewrittenCommand,
    ) {
        let is_shared = changes_shared(translation.spec.id);
        let RewrittenCommand { spec: asked, args: asked_args, finish } =
            if is_shared && self.server.is_cluster_mode && self.has_shards() {
                translated::function::repeatable(translation)
            } else {
                translation
            };
        let read = self.track_read(spec, args);
        self.submit(asked, asked_args.as_args());
        let (due, muted) = (due(spec, args), self.muted);
        // Block the connection's later commands in two cases. First, building this reply may be
        // expensive (DUMP, LCS). Second, this command may change the Lua functions, and the next
        // command must not run until every shard has copied the change, including a shard that the
        // cluster's first split creates meanwhile.
        if finish.is_work() || is_shared {
            self.blocked = StallReason::Answers;
        }
        self.replies.await_other(ResponseAction::Translated { of, finish, due, muted });
        self.await_tracked(read);
    }

    pub(crate) fn has_shards(&self) -> bool {
        self.server.is_sharded.get() || !self.server.api().status().shards.is_empty()
    }

    /// Returns the version of the data format that the cluster currently writes.
    pub(crate) fn format(&self) -> u64 {
        self.server.api().status().format
    }

    /// Replies to an unknown command with an error, or closes the connection if the input is HTTP.
    fn unknown(&mut self, args: Args<'_>) -> DispatchResult {
        let name = args.at(0);
        if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
            // As in Redis, send no reply: a web page may have tricked a browser into connecting
            // here.
            tracing::warn!(addr = %self.profile.addr, "HTTP on a Redis connection: closed");
            self.ending = true;
            return DispatchResult::Done;
        }
        self.abort_transaction();
        let text = error::unknown_command(args);
        let word = ErrorCode::Err.word();
        self.server.counters.count_error(word);
        if !self.muted {
            self.replies.push_with(|out, _| error::put(out, word, &text));
        }
        DispatchResult::Done
    }

    /// Refuses a command. An open transaction will then fail; if the command is EXEC, it fails now.
    pub(crate) fn refuse(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        answer: Answer,
    ) -> DispatchResult {
        self.server.counters.calls.reject(of);
        if spec.id == Id::Exec {
            self.end_transaction();
            let answer = match answer {
                Ok(Reply::Error(error)) => Ok(error::exec_abort_because(&error.message)),
                other => other,
            };
            self.answer(&answer);
            return DispatchResult::Refused;
        }
        self.abort_transaction();
        self.answer(&answer);
        DispatchResult::Refused
    }

    /// Replies with an error to an oversized command that the decoder has discarded.
    pub(crate) fn refuse_whole(&mut self, answer: &Answer) {
        self.muted = self.replying != ReplyMode::On;
        if self.replying == ReplyMode::Skip {
            self.replying = ReplyMode::On;
        }
        self.abort_transaction();
        self.answer(answer);
    }

    /// Makes the next EXEC fail, because a command of the transaction is missing.
    fn abort_transaction(&mut self) {
        if let Some(multi) = &mut self.multi {
            multi.aborted = true;
        }
    }
}

/// Classifies a data command as a write, a read, or a read that may return many elements.
#[inline]
fn due(spec: &'static Spec, args: Args<'_>) -> CommandKind {
    let spec = spec.asked_for(args);
    if spec.flags.has(Flags::WRITE) {
        CommandKind::Write
    } else if spec.flags.has(Flags::FAST) || spec.family == Family::String {
        CommandKind::Read
    } else {
        CommandKind::List
    }
}
