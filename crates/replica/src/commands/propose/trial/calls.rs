//! Executes the commands that a script calls while the leader runs it speculatively, and collects
//! its writes for the log entry.

use std::cell::RefCell;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_api::channels::PubSubQuery;
use quorate_api::command::{self, Flags};
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::scope::is_cross_slot;
use quorate_api::{Args, CommandId, Message, Reply, Span, Spec};
use quorate_engine::EngineError;
use quorate_keyspace::scripts::SHA_DIGITS;
use quorate_keyspace::{Keyspace, ReadBudget, reply_size};
use quorate_script::{Host, LogLevel, StopReason};

use super::{AbortReason, TrialContext, log};
use crate::commands::scripts::budget::ScriptBudget;
use crate::commands::scripts::context::{CallAction, ScriptContext};
use crate::encoding::entry::{self, Part, PartDecoder};
use crate::state::carry;

/// On a worker thread, a script's calls check for SCRIPT KILL only after this many records of work,
/// so that a short script does not consume a kill meant for a later, slow script.
const ASKED_EVERY_RECORDS: u64 = 16 * 1024;

/// The space that a script has left in its entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EntrySpace {
    pub(super) bytes: usize,
    /// The script may add no more commands once the entry contains this many.
    pub(super) position: u64,
    /// The size of one command's reply beyond which the request needs a large trial.
    pub(super) read_bytes: Option<usize>,
}

/// Executes the commands of one request, and collects the commands that changed the data.
pub(super) struct TrialExecutor<'t> {
    pub(super) keyspace: &'t mut Keyspace,
    pub(super) out: Vec<u8>,
    pub(super) count: usize,
    args: usize,
    /// The request has called a write command that is not internal, even if it changed nothing.
    pub(super) has_written: bool,
    /// The request has changed the data with a command that may grow it.
    pub(super) grows: bool,
    /// The memory limit for each read command that the request calls.
    budget: ReadBudget,
    space: EntrySpace,
    /// The memory of the Pub/Sub messages that the entry's requests have published so far.
    pub(super) published_bytes: usize,
    pub(super) messages: Vec<Message>,
    /// The SHA1 and the body of the last script, while it is certainly still stored. Most entries
    /// call one script many times.
    last_script: Option<([u8; SHA_DIGITS], Bytes)>,
    /// A reusable buffer for the byte ranges of a command's arguments.
    spans: Vec<Span>,
    /// The number of calls so far, which gives each call its own random numbers.
    draws: u64,
}

impl<'t> TrialExecutor<'t> {
    pub(super) fn new(keyspace: &'t mut Keyspace, memory: u64) -> Self {
        Self {
            keyspace,
            out: Vec::with_capacity(1024),
            count: 0,
            args: 0,
            has_written: false,
            grows: false,
            budget: ReadBudget::of_memory(memory.min(OUTPUT_BYTES_MAX as u64)),
            space: EntrySpace::default(),
            published_bytes: 0,
            messages: Vec::new(),
            last_script: None,
            spans: Vec::with_capacity(16),
            draws: 0,
        }
    }

    /// Executes a keyspace command, and records it for the entry if it changed the data.
    pub(super) fn call(
        &mut self,
        db: u8,
        spec: &'static Spec,
        words: &[impl AsRef<[u8]>],
    ) -> Result<Reply, AbortReason> {
        let (start, mut spans) = (self.out.len(), std::mem::take(&mut self.spans));
        if !entry::put_words(&mut self.out, db, spec.id, words, &mut spans) {
            return Err(AbortReason::Full);
        }
        self.draws += 1;
        let reply = self.carry_out((start, db), spec, &spans, self.draws)?;
        self.spans = spans;
        // The command (SORT) has accessed a key in another namespace, so its script or transaction
        // must have no effect.
        if matches!(&reply, Reply::Error(error) if is_cross_slot(error)) {
            return Err(AbortReason::Refused(reply));
        }
        let is_large = self.space.read_bytes.is_some_and(|max| reply_size::bytes_of(&reply) > max);
        if is_large || self.is_full() { Err(AbortReason::Full) } else { Ok(reply) }
    }

    pub(super) fn begin(&mut self, space: EntrySpace) {
        self.out.clear();
        (self.count, self.args, self.space) = (0, 0, space);
        (self.has_written, self.grows) = (false, false);
    }

    /// Returns the body of the script `sha`, and marks the script as recently used.
    pub(super) fn use_script(&mut self, db: u8, sha: &[u8]) -> Result<Option<Bytes>, AbortReason> {
        if let Some((_, body)) = self.last_script.as_ref().filter(|(last, _)| last == sha) {
            return Ok(Some(body.clone()));
        }
        let Some((body, is_news)) = self.keyspace.use_script(sha)? else { return Ok(None) };
        if is_news {
            let spec = command::spec(CommandId::ScriptUsed);
            self.call(db, spec, &[spec.name.as_bytes(), sha])?;
        }
        self.last_script = sha.try_into().ok().map(|sha| (sha, body.clone()));
        Ok(Some(body))
    }

    /// Returns whether `body` is known to be stored and marked as recently used.
    pub(super) fn is_last_script(&self, body: &[u8]) -> bool {
        self.last_script.as_ref().is_some_and(|(_, last)| last == body)
    }

    /// Executes a request without scripts. The log entry contains such a request unchanged.
    pub(super) fn run_as_it_is(
        &mut self,
        parts: &PartDecoder<'_>,
        part: &Part,
    ) -> Result<Reply, EngineError> {
        if part.commands().iter().any(|one| one.spec.flags.has(Flags::INTERNAL)) {
            self.last_script = None;
        }
        if let Part::Transaction { watches, .. } = part
            && !carry::watches_hold(self.keyspace, watches)?
        {
            return Ok(Reply::NilArray);
        }
        let mut run = |command| {
            let reply = carry::command(self.keyspace, parts, command)?;
            self.keep(reply)
        };
        match part {
            Part::Command(command) | Part::Attempt { command, .. } => run(command),
            _ => reply_size::transaction_reply(part.commands().iter().map(run)),
        }
    }

    /// Counts `reply` against the memory limit, because it stays in memory until its entry is
    /// applied.
    pub(super) fn keep(&mut self, reply: Reply) -> Result<Reply, EngineError> {
        self.keyspace.keep_reply(reply_size::bytes_of(&reply)).map(|()| reply)
    }

    /// Executes the command that [`entry::put_words`] has appended to `out` at offset `start`.
    /// Removes the command from `out` again if it changed nothing.
    fn carry_out(
        &mut self,
        (start, db): (usize, u8),
        spec: &'static Spec,
        spans: &[Span],
        draw: u64,
    ) -> Result<Reply, EngineError> {
        let Some(args) = Args::new(&self.out, spans) else {
            unreachable!("a span outside of what was just written")
        };
        let spec = spec.asked_for(args);
        if spec.flags.has(Flags::INTERNAL) {
            self.last_script = None;
        } else {
            self.has_written |= spec.is_write();
        }
        if spec.flags.has(Flags::SEEKS) {
            let reply = self.keyspace.look(db, spec, args)?;
            let destination = spec.destination(args).filter(|_| spec.is_write());
            let destination = destination.map(|at| args.at(at).to_vec());
            self.out.truncate(start);
            return match (reply, destination) {
                (Reply::Array(elements), Some(key)) => self.store(db, &key, elements, draw),
                (reply, _) => Ok(reply),
            };
        }
        let tried = self.keyspace.try_command(&self.budget, db, spec, args, draw)?;
        if tried.has_changed {
            self.count += 1;
            self.args += spans.len();
            self.grows |= spec.may_grow(args);
        } else {
            self.out.truncate(start);
        }
        Ok(tried.reply)
    }

    /// Stores the result of SORT under `key`.
    fn store(
        &mut self,
        db: u8,
        key: &[u8],
        elements: Vec<Reply>,
        draw: u64,
    ) -> Result<Reply, EngineError> {
        let (count, mut spans) = (elements.len(), Vec::new());
        for (id, words) in quorate_keyspace::stored(key, elements) {
            let start = self.out.len();
            if self.is_full() || !entry::put_words(&mut self.out, db, id, &words, &mut spans) {
                break;
            }
            let reply = self.carry_out((start, db), command::spec(id), &spans, draw)?;
            if reply.is_error() {
                return Ok(reply);
            }
        }
        Ok(Reply::Int(i64::try_from(count).unwrap_or(i64::MAX)))
    }

    /// True when the collected commands have too many arguments to be applied on the event loop.
    pub(super) fn is_long(&self) -> bool {
        self.args > entry::LONG_ARGS
    }

    /// Counts a Pub/Sub message against the entry's size limit. Returns false if it does not fit.
    fn publish(&mut self, message: &Message) -> bool {
        let bytes = message.weight();
        self.published_bytes += bytes;
        let left = self.space.bytes.checked_sub(bytes);
        self.space.bytes = left.unwrap_or(0);
        left.is_some() && !self.is_full()
    }

    /// True when the log entry has no space for further commands.
    fn is_full(&self) -> bool {
        self.out.len() > self.space.bytes || self.keyspace.position() >= self.space.position
    }
}

/// The host interface through which a running script calls commands.
pub(super) struct TrialScriptHost<'c, 't> {
    calls: &'c RefCell<TrialExecutor<'t>>,
    around: ScriptContext,
    inputs: &'c TrialContext<'c>,
    /// The script's work budget on the event loop. `None` on a worker thread.
    budget: Option<ScriptBudget<'c>>,
    /// On a worker thread: the work count beyond which the next call checks whether the script must
    /// stop.
    asks_at: u64,
    pub(super) why: Option<AbortReason>,
}

impl<'c, 't> TrialScriptHost<'c, 't> {
    pub(super) fn new(
        calls: &'c RefCell<TrialExecutor<'t>>,
        around: ScriptContext,
        inputs: &'c TrialContext<'c>,
    ) -> Self {
        let budget = inputs.loop_since.map(|it| ScriptBudget::new(calls.borrow().keyspace, it));
        let asks_at = calls.borrow().keyspace.spent().records + ASKED_EVERY_RECORDS;
        Self { calls, around, inputs, budget, asks_at, why: None }
    }
}

impl TrialContext<'_> {
    /// Halts the script if it was killed or the leader has abandoned the speculative execution.
    fn unless_ended(&self) -> Result<(), StopReason> {
        // Stop the whole speculative execution. After a mere kill, it would continue with the other
        // scripts, which may never end.
        if self.is_given_up.load(Ordering::Relaxed) {
            return Err(StopReason::TooLong);
        }
        // Clear the flag: the kill is not meant for later scripts, which are executed again.
        if self.killed.load(Ordering::Relaxed) && self.killed.swap(false, Ordering::Relaxed) {
            return Err(StopReason::Killed);
        }
        Ok(())
    }
}

impl TrialScriptHost<'_, '_> {
    fn answer(&mut self, words: &[Bytes]) -> Result<Reply, StopReason> {
        let (mut calls, node) = (self.calls.borrow_mut(), self.inputs.node);
        if let Some(budget) = &self.budget {
            budget.call(calls.keyspace)?;
        } else if calls.keyspace.spent().records > self.asks_at {
            // Check for a kill here too, because a few Lua instructions can make many long calls.
            self.asks_at = calls.keyspace.spent().records + ASKED_EVERY_RECORDS;
            self.inputs.unless_ended()?;
        }
        match self.around.call(words, node) {
            CallAction::Answered(reply) => Ok(reply),
            CallAction::Aborted(reply) => {
                self.why = Some(AbortReason::Refused(reply));
                Err(StopReason::Killed)
            }
            CallAction::Message(message) if !calls.publish(&message) => {
                self.why = Some(AbortReason::Full);
                Err(StopReason::Killed)
            }
            CallAction::Message(message) => {
                let pubsub_query = PubSubQuery::Receivers(message.topic.clone());
                calls.messages.push(message);
                drop(calls);
                node.inquire(&pubsub_query, || self.go_on())
            }
            CallAction::Inquiry(pubsub_query) => {
                drop(calls);
                node.inquire(&pubsub_query, || self.go_on())
            }
            CallAction::Command(spec) => calls.call(self.around.db, spec, words).map_err(|why| {
                self.why = Some(why);
                StopReason::Killed
            }),
        }
    }
}

impl Host for TrialScriptHost<'_, '_> {
    fn call(&mut self, words: &[Bytes]) -> Result<Reply, StopReason> {
        let reply = self.answer(words)?;
        self.inputs.node.note(words, &reply);
        Ok(self.around.hide_key_names(words, reply))
    }

    fn may(&self, words: &[Bytes]) -> bool {
        self.around.may(words)
    }

    fn go_on(&mut self) -> Result<(), StopReason> {
        self.inputs.unless_ended()?;
        let keyspace = &*self.calls.borrow().keyspace;
        self.budget.as_mut().map_or(Ok(()), |budget| budget.question(keyspace))
    }

    fn seed(&self) -> u64 {
        self.around.time_us
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        log(level, message);
    }
}
