//! Executes an entry speculatively on the leader before it is proposed. This *trial* is needed for
//! entries that contain scripts (`docs/design/scripts.md`) or may exceed the memory limit
//! (`docs/design/memory.md`).
//!
//! ```text
//!   as submitted   | SET a 1 | EVAL ... | INCR b |
//!                       |         |
//!                       v         v                    on a temporary layer over the state
//!   as proposed    | SET a 1 | tried: reply, SET c 1 | INCR b |
//! ```
//!
//! The trial uses the entry's actual index, timestamp and seed, so a script's write commands
//! produce the same results when they are applied.
//!
//! If a request (a *part* of the entry) does not fit into memory, the entry ends before that part,
//! which becomes the first part of a later entry. Only a first part is rejected for its memory use.
//! The entry then ends after the rejected part, because the temporary layer still contains its
//! writes. A rejected part is logged as a `tried` part with the error and no commands. Before a
//! script is rejected for its size, it gets a [`large`] trial.

mod calls;
mod ending;
mod lua;
mod memory;
mod serving;
mod unchanging;

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::StoredUser;
use quorate_api::channels::SCRIPT_MESSAGES_FORMAT;
use quorate_api::limits::{ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX, OUTPUT_BYTES_MAX};
use quorate_api::scope::FullScope;
use quorate_api::{CommandId, ErrorCode, Message, Reply, ReplyError};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_engine::{DeferReason, EngineError};
use quorate_env::{Clock, Mono};
use quorate_keyspace::{EntryContext, Keyspace, reply_codec, reply_size};
use quorate_script::{Interpreter, Limits, LogLevel, Session};

use self::calls::{EntrySpace, TrialExecutor, TrialScriptHost};
use self::ending::{ForwardedBatchRange, RollbackPoint};
pub(crate) use self::serving::{BlockedClientsView, ServedClients};
pub(crate) use self::unchanging::run_unchanging;
use crate::commands::propose::carried::RetrySelector;
use crate::commands::propose::free_space::{self, GrowthAllowance};
use crate::commands::propose::large::{self, LargeTrialLimits, StagingEntries};
use crate::commands::scripts::node::ScriptNodeInfo;
use crate::context::session::Stopwatch;
use crate::encoding::entry::{
    self, AclPreconditions, ApplyDurationClass, Command, Part, PartDecoder, WorkEstimate,
};
use crate::state::carry::{self, IdempotencyKey};
use crate::state::catalog::Catalog;
use crate::state::error::ApplyError;
use crate::state::rights;

/// The bytes that a script must leave free in its entry, for housekeeping and request headers.
const SPARE_BYTES: usize = 64 * 1024;
/// The error for a staged transaction whose pieces have timed out.
const DROPPED: &str = "TRYAGAIN nothing was changed: this large transaction took too long to reach \
                       the leader; send it again";

/// The inputs and limits of a *trial*: the leader's speculative execution of an entry.
pub(crate) struct TrialContext<'a> {
    /// The clock and the start time, if the speculative execution runs on the event loop, where
    /// slow scripts are interrupted.
    pub(crate) loop_since: Option<(&'a dyn Clock, Mono)>,
    /// The clock and the start time, if the speculative execution runs on a worker thread.
    pub(crate) lane_since: Option<(&'a dyn Clock, Mono)>,
    /// Set whenever a script ends, so that the event loop can time each script separately.
    pub(crate) has_ended_script: &'a AtomicBool,
    /// Set when a client asks to kill the running script.
    pub(crate) killed: &'a AtomicBool,
    /// Set when the leader has abandoned the speculative execution.
    pub(crate) is_given_up: &'a AtomicBool,
    /// The clock time that the next script sees. It is unique, because some scripts derive names
    /// from it.
    pub(crate) time_us: &'a Cell<u64>,
    pub(crate) space: GrowthAllowance,
    /// The higher limits with which an oversized request is executed again (in a large trial).
    /// `None` if the cluster format does not permit a large trial.
    pub(crate) large: Option<LargeTrialLimits>,
    /// True in a large trial, which executes only the first request.
    pub(crate) is_large: bool,
    /// The growth bounds of the requests without scripts, if those requests are known to fit into
    /// memory. If `None`, all requests are executed speculatively.
    pub(crate) known: Option<free_space::EntryGrowthBounds>,
    /// The blocked clients, or `None` if no client is blocked.
    pub(crate) clients: Option<&'a BlockedClientsView>,
    pub(crate) format: u64,
    pub(crate) catalog: &'a Catalog,
    pub(crate) node: &'a ScriptNodeInfo,
}

/// A log entry that the leader has built for proposal, with the results of its speculative
/// execution, if it had one.
#[derive(Debug, Default)]
pub(crate) struct BuiltEntry {
    pub(crate) entry: Vec<u8>,
    /// After a large trial: the entries that must directly precede this one.
    pub(crate) pieces: Option<Box<StagingEntries>>,
    /// True if the request was rejected even with the higher limits of a large trial.
    pub(crate) has_refused_large: bool,
    /// The Pub/Sub messages that the leader publishes when the entry is applied.
    pub(crate) messages: Vec<Message>,
    /// True if the entry stores Pub/Sub messages of a request that the leader's own node received.
    pub(crate) has_logged_messages: bool,
    /// If the entry was cut short: how many requests it has. The others go into later entries.
    pub(crate) kept: Option<usize>,
    pub(crate) bounds: free_space::EntryGrowthBounds,
    pub(crate) served: ServedClients,
    /// The execution time of each slow request, with the request's index in the input.
    pub(crate) took: Vec<(usize, Duration)>,
}

/// Why the speculative execution of an entry stops early.
enum TrialStopReason {
    /// The execution failed. The replica must stop, unless the error only means that the execution
    /// is [deferred](ApplyError::is_deferred) to a worker thread.
    Failed(ApplyError),
    /// The current request has run, but is rejected with this reply and must have no effect.
    Refused(Reply),
    /// The entry must be cut short at this point.
    Ends(RollbackPoint),
    /// Applying the entry will take long, but the entry is not yet marked as long. The mark is
    /// stored in its random seed, so the entry must be executed again.
    Unmarked,
    /// The first request exceeds the ordinary limits, and must run again with higher limits.
    Outgrown,
}

impl<E: Into<ApplyError>> From<E> for TrialStopReason {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Executes the encoded entry `input` speculatively, and returns the entry to propose. `scripts` is
/// the number of requests with scripts. `keyspace` stays unchanged.
pub(crate) fn make_entry(
    keyspace: &mut Keyspace,
    lua: &mut Interpreter,
    input: &Bytes,
    scripts: usize,
    inputs: &TrialContext<'_>,
) -> Result<BuiltEntry, ApplyError> {
    let made = keyspace.dry_run_here(|keyspace| {
        if inputs.loop_since.is_some() && !planted::is(PlantedBug::NoBudget) {
            keyspace.limit_work();
        }
        keyspace.listen_to_all(inputs.clients.is_some());
        let calls = RefCell::new(TrialExecutor::new(keyspace, inputs.space.memory));
        lua.session(|lua| {
            let mut run = TrialState::new(lua, inputs, input, &calls);
            let kept = match run.run(scripts) {
                Ok(()) => None,
                Err(TrialStopReason::Ends(ending)) => Some(run.end_at(ending)),
                Err(other) => return Err(other),
            };
            let calls = &mut *calls.borrow_mut();
            let untried = inputs.known.map_or(0, |known| known.growth);
            let growth = untried.saturating_add(calls.keyspace.growth(0));
            let bounds = free_space::EntryGrowthBounds { growth, renames: true };
            let messages = std::mem::take(&mut calls.messages);
            Ok(BuiltEntry {
                entry: run.out,
                pieces: run.pieces,
                has_refused_large: run.has_refused_large,
                messages,
                has_logged_messages: run.has_logged_messages,
                kept,
                bounds,
                served: run.served,
                took: run.took,
            })
        })
    });
    inputs.node.end_run(made.is_ok());
    match made {
        Ok(made) => Ok(made),
        Err(TrialStopReason::Failed(error)) => Err(error),
        Err(TrialStopReason::Refused(_) | TrialStopReason::Ends(_)) => {
            unreachable!("that makes an entry")
        }
        // Mark the entry and run it again, because the mark changes the seed, on which results may
        // depend. This happens at most once.
        Err(TrialStopReason::Unmarked) => {
            let mut marked = input.to_vec();
            entry::mark(&mut marked, ApplyDurationClass::Long);
            make_entry(keyspace, lua, &marked.into(), scripts, inputs)
        }
        Err(TrialStopReason::Outgrown) if inputs.loop_since.is_some() => {
            Err(EngineError::from(DeferReason::OverBudget).into())
        }
        Err(TrialStopReason::Outgrown) => {
            make_large_entry(keyspace, lua.limits(), input, scripts, inputs)
        }
    }
}

/// Repeats a speculative execution for only the first request, with higher limits (a large trial).
/// `limits` are the ordinary limits of Lua.
fn make_large_entry(
    keyspace: &mut Keyspace,
    limits: Limits,
    input: &Bytes,
    scripts: usize,
    inputs: &TrialContext<'_>,
) -> Result<BuiltEntry, ApplyError> {
    // The limits assume that no other shard of this process uses the host's free memory.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let bytes = inputs.large.map_or(0, |large| large.bytes);
    let mut space = inputs.space;
    space.memory = space.memory.max(bytes as u64);
    space.evictable = space.evictable.max(space.evictable_max.min(bytes as u64));
    // Use a separate Lua VM, so that its memory is freed as soon as the trial ends.
    let mut lua =
        Interpreter::new(Limits { memory_bytes: limits.memory_bytes.max(bytes), ..limits });
    let mut marked = input.to_vec();
    entry::mark(&mut marked, ApplyDurationClass::Long);
    let inputs = TrialContext { space, is_large: true, ..*inputs };
    make_entry(keyspace, &mut lua, &marked.into(), scripts, &inputs)
}

/// One client request of the entry that is being executed speculatively.
struct TrialRequest<'a> {
    name: Option<IdempotencyKey<'a>>,
    /// The request's encoded idempotency key (empty if it has none), and the encoded request.
    encoded: [&'a [u8]; 2],
    /// How many commands and how many bytes follow the request in the input.
    behind: (usize, usize),
}

/// The state of one speculative execution of an entry's requests.
struct TrialState<'a, 's, 'c, 't> {
    lua: &'a mut Session<'s, TrialScriptHost<'c, 't>>,
    inputs: &'c TrialContext<'c>,
    input: &'a Bytes,
    /// The command executor. A running script borrows it too, so no borrow may last while a script
    /// runs.
    calls: &'c RefCell<TrialExecutor<'t>>,
    /// The output entry that has been encoded so far.
    out: Vec<u8>,
    retry_selector: Option<RetrySelector<'c>>,
    served: ServedClients,
    pieces: Option<Box<StagingEntries>>,
    has_refused_large: bool,
    has_logged_messages: bool,
    /// Reused memory for an encoded reply.
    reply: Vec<u8>,
    /// How many requests of the input the entry has so far.
    requests: usize,
    /// The position in the entry of the most recently started forwarded batch.
    origin: Option<ForwardedBatchRange>,
    /// The most recent point at which the entry can be cut short.
    ending: Option<RollbackPoint>,
    /// The user of the current request, if the user's permissions are restricted.
    user: Option<Arc<StoredUser>>,
    /// In a sharded cluster, the hash slots that the current request may access.
    scope: Option<FullScope>,
    /// About how many bytes the requests so far have added to the data.
    growth: u64,
    /// The bytes that the current request may add regardless of the other limits:
    /// [`GrowthAllowance::for_versioned`] if it uses only versioned (etcd) keys, or else zero.
    versioned_bytes: u64,
    stopwatch: Option<Stopwatch<'c>>,
    took: Vec<(usize, Duration)>,
}

impl<'a, 's, 'c, 't> TrialState<'a, 's, 'c, 't> {
    fn new(
        lua: &'a mut Session<'s, TrialScriptHost<'c, 't>>,
        inputs: &'c TrialContext<'c>,
        input: &'a Bytes,
        calls: &'c RefCell<TrialExecutor<'t>>,
    ) -> Self {
        let clock = inputs.lane_since.or(inputs.loop_since);
        Self {
            lua,
            inputs,
            input,
            calls,
            out: Vec::new(),
            retry_selector: inputs.clients.map(|it| RetrySelector::new(&it.waiting, &it.supplied)),
            served: ServedClients::default(),
            pieces: None,
            has_refused_large: false,
            has_logged_messages: false,
            reply: Vec::with_capacity(256),
            requests: 0,
            origin: None,
            ending: None,
            user: None,
            scope: None,
            growth: 0,
            versioned_bytes: 0,
            stopwatch: clock.map(|(clock, _)| Stopwatch::start(clock)),
            took: Vec::new(),
        }
    }

    fn run(&mut self, mut scripts: usize) -> Result<(), TrialStopReason> {
        let input = self.input;
        let bytes = |range| input.get(range).unwrap_or_default();
        let (timestamp_ms, seed, mut parts) = PartDecoder::of_entry(input, Vec::with_capacity(64))?;
        let pieces = if self.inputs.is_large { large::PIECES } else { 0 };
        let index = self.calls.borrow().keyspace.applied() + 1 + pieces;
        self.calls.borrow_mut().keyspace.begin_beyond(EntryContext { index, timestamp_ms, seed });
        let mut start = parts.position();
        self.out.reserve(input.len() + 256);
        self.out.extend_from_slice(bytes(0..start));
        // The commands after a script also count towards the entry's command limit.
        let requests = entry::requests(bytes(start..input.len()));
        let mut commands: usize = requests.map(|(_, part)| part.commands().len()).sum();
        let mut name = None;
        while scripts > 0 || name.is_some() || !self.rest_fits() {
            if self.inputs.is_given_up.load(Ordering::Relaxed) {
                return Err(EngineError::from(DeferReason::Cancelled).into());
            }
            // Skip the prefetch hint for a single script: it has few keys, and may not even use
            // them.
            if commands > 1 && parts.read_ahead() {
                self.calls.borrow().keyspace.expect(parts.upcoming());
            }
            let name_end = parts.position();
            let Some(part) = parts.next()? else { break };
            let end = parts.position();
            if name.is_none() {
                self.may_end(start)?;
            }
            match part {
                Part::Once { client, sequence, fingerprint } => {
                    name = Some((parts.client(client), sequence, fingerprint));
                    continue;
                }
                Part::Origin { node, forward, parts } => self.begin_batch(node, forward, parts),
                Part::Command(_) | Part::Transaction { .. } | Part::Attempt { .. } => {
                    commands = commands.saturating_sub(part.commands().len());
                    scripts = scripts.saturating_sub(usize::from(part.is_tried()));
                    let encoded = [start..name_end, name_end..end].map(bytes);
                    let behind = (commands, input.len() - end);
                    let request = TrialRequest { name: name.take(), encoded, behind };
                    match self.take_request(&request, (&parts, &part)) {
                        Err(TrialStopReason::Refused(_)) => {
                            return Err(self.end_after_refusal(&mut parts));
                        }
                        taken => taken?,
                    }
                }
                Part::Housekeep(_) | Part::Tried { .. } => {
                    unreachable!("clients send no such part")
                }
            }
            start = end;
        }
        self.out.extend_from_slice(bytes(start..input.len()));
        Ok(())
    }

    /// Adds a client's request to the entry, followed by retries of the commands that it unblocks.
    fn take_request(
        &mut self,
        request: &TrialRequest<'_>,
        (parts, part): (&PartDecoder<'_>, &Part),
    ) -> Result<(), TrialStopReason> {
        let before = self.here();
        let taken = self.take_part(request, (parts, part));
        if let Err(TrialStopReason::Refused(refusal)) = &taken {
            self.go_back(before);
            self.put_refusal((parts, part), refusal);
            // Log the rejection, because job queue libraries swallow this error and retry the same
            // script forever.
            if let (true, Reply::Error(error)) = (self.inputs.is_large, refusal) {
                tracing::warn!(error = %error.spelled(), "a large request was refused");
                self.has_refused_large = true;
            }
            self.pieces = None;
        }
        if let Some(took) = self.stopwatch.as_mut().and_then(Stopwatch::lap) {
            self.took.push((self.requests, took));
        }
        self.requests += 1;
        taken?;
        self.serve_clients(request)
    }

    /// Executes a request, and appends the unchanged request, its scripts' writes or its rejection
    /// to the entry. Returns the request's reply if it was executed.
    fn take_part(
        &mut self,
        request: &TrialRequest<'_>,
        (parts, part): (&PartDecoder<'_>, &Part),
    ) -> Result<Option<Reply>, TrialStopReason> {
        let &TrialRequest { name, encoded: [name_bytes, part_bytes], .. } = request;
        let work = WorkEstimate::of(part, part_bytes.len());
        // Do not execute a request that, when it is applied, will be rejected or answered with the
        // reply stored for its idempotency key.
        let is_settled = {
            let keyspace = &*self.calls.borrow().keyspace;
            let stored = |(client, sequence, print)| keyspace.once_before(client, sequence, print);
            rights::check(keyspace, self.inputs.catalog, parts, part).is_err()
                || name.map(stored).transpose()?.flatten().is_some()
        };
        if !is_settled && let Some(refusal) = self.admit((parts, part), work)? {
            self.put_refusal((parts, part), &refusal);
            return Ok(None);
        }
        self.out.extend_from_slice(name_bytes);
        if !part.is_tried() {
            self.out.extend_from_slice(part_bytes);
        } else if is_settled {
            put_reply(&mut self.out, parts.conditions(), &Reply::Nil);
        }
        if is_settled {
            return Ok(None);
        }
        let ran = if part.is_tried() {
            self.make_part(request, (parts, part))
        } else {
            self.calls.borrow_mut().run_as_it_is(parts, part).map_err(TrialStopReason::from)
        };
        let stored = ran.and_then(|reply| {
            if let Some((client, sequence, fingerprint)) = name {
                let keyspace = &mut *self.calls.borrow_mut().keyspace;
                keyspace.once_after(client, sequence, fingerprint, &reply)?;
            }
            Ok(reply)
        });
        // Ask the keyspace, because the script may have hidden the memory error. Moving to a worker
        // thread would not help: no other thread has more memory for this request.
        if self.calls.borrow().keyspace.exceeded() == Some(DeferReason::OverMemory) {
            let refusal = self.memory_error();
            return Err(if part.is_tried() {
                self.outgrows(refusal)
            } else {
                self.does_not_fit(refusal)
            });
        }
        let reply = stored?;
        // A command that puts a popped element back does not count as growth. Rejecting it would
        // lose data that the store had accepted.
        let may_grow = |one: &Command| {
            one.spec.may_grow(parts.args(one)) && !quorate_api::delivery::is_return(one.spec.id)
        };
        let grows =
            part.commands().iter().any(may_grow) || (part.is_tried() && self.calls.borrow().grows);
        self.check_growth(work, grows).map(|()| Some(reply))
    }

    /// Appends the rejection of a request without its idempotency key. The rejection is thus not
    /// stored as the request's reply, and the client can retry.
    fn put_refusal(&mut self, (parts, part): (&PartDecoder<'_>, &Part), refusal: &Reply) {
        if let (Part::Attempt { ticket, .. }, Reply::Error(error)) = (part, refusal) {
            self.served.has_refused = true;
            entry::put_refused_attempt(&mut self.out, *ticket, &error.message);
        } else {
            put_reply(&mut self.out, parts.conditions(), refusal);
        }
    }

    /// Returns the space left in the entry for `request`, or for a retry that follows it.
    fn space_for(
        &self,
        &TrialRequest { behind: (commands, bytes), .. }: &TrialRequest<'_>,
    ) -> EntrySpace {
        let taken = bytes + self.out.len() + self.calls.borrow().published_bytes;
        EntrySpace {
            bytes: ENTRY_BYTES_MAX.saturating_sub(SPARE_BYTES + taken),
            position: ENTRY_COMMANDS_MAX.saturating_sub(commands) as u64,
            read_bytes: None,
        }
    }

    /// Runs a request that contains scripts, and appends its writes and its reply to the entry.
    fn make_part(
        &mut self,
        request: &TrialRequest<'_>,
        (parts, part): (&PartDecoder<'_>, &Part),
    ) -> Result<Reply, TrialStopReason> {
        let mut space = self.space_for(request);
        space.bytes = match self.inputs.large {
            Some(large) if self.inputs.is_large => space.bytes.max(large.bytes),
            Some(large) => {
                // A script that reads this much will probably outgrow the entry, so stop it early.
                space.read_bytes = (self.requests == 0).then_some(ENTRY_BYTES_MAX);
                space.bytes.min(large.above_bytes)
            }
            None => space.bytes,
        };
        self.calls.borrow_mut().begin(space);
        let earlier_messages = self.calls.borrow().messages.len();
        let reply = self.execute(parts, part).map_err(|stop| match stop {
            AbortReason::Failed(error) => error.into(),
            AbortReason::Answered(_) => unreachable!("its command takes the reply"),
            AbortReason::Refused(reply) => TrialStopReason::Refused(reply),
            AbortReason::Exceeded(reply) => self.outgrows(reply),
            AbortReason::Full => self.outgrows(too_much(space)),
        })?;
        // The client's node publishes the messages, so that they stay in order with its PUBLISH.
        // A shard router, whose requests have a scope, needs them together with the reply.
        let is_relayed = self.is_forwarded() || parts.conditions().scope.is_some();
        let messages = if is_relayed && self.inputs.format >= SCRIPT_MESSAGES_FORMAT {
            self.calls.borrow_mut().messages.split_off(earlier_messages)
        } else {
            Vec::new()
        };
        self.has_logged_messages |= !messages.is_empty() && !self.is_forwarded();
        let calls = &*self.calls.borrow();
        self.reply.clear();
        let taken = calls.out.len() + messages.iter().map(Message::weight).sum::<usize>();
        let bytes_max = space.bytes.saturating_sub(taken).min(OUTPUT_BYTES_MAX);
        if self.inputs.is_large {
            // Growing the buffer in steps would touch twice the memory.
            self.reply.reserve(reply_size::bytes_of(&reply).min(bytes_max) + taken + SPARE_BYTES);
        }
        if !reply_codec::encode(&reply, &mut self.reply, bytes_max) {
            return Err(self.outgrows(too_much(space)));
        }
        if calls.is_long() && entry::cost(self.input) < ApplyDurationClass::Long {
            return Err(TrialStopReason::Unmarked);
        }
        if self.inputs.is_large {
            // Put the reply before the encoded commands, so that replicas can decode the reply
            // without joining the staged pieces.
            let mut effects = std::mem::take(&mut self.reply);
            entry::put_tried(&mut effects, &[], &messages, (calls.count, &calls.out));
            let (timestamp_ms, ..) = PartDecoder::of_entry(self.input, Vec::new())?;
            let first = calls.keyspace.applied() + 1;
            let pieces = StagingEntries::new(first, timestamp_ms, parts.conditions(), effects);
            self.pieces.insert(Box::new(pieces)).put_run(&mut self.out);
        } else {
            parts.conditions().put(&mut self.out);
            entry::put_tried(&mut self.out, &self.reply, &messages, (calls.count, &calls.out));
        }
        Ok(reply)
    }

    fn execute(&mut self, parts: &PartDecoder<'_>, part: &Part) -> Result<Reply, AbortReason> {
        let AclPreconditions { acl_version, scope } = parts.conditions();
        self.user = self.calls.borrow().keyspace.users().of_acl_version(acl_version).cloned();
        self.scope = scope;
        match part {
            Part::Command(command) if command.spec.id == CommandId::StageExec => {
                // A staged transaction is larger than one entry, so go directly to a large trial.
                // An execution with the ordinary limits would usually be wasted.
                if self.inputs.large.is_some() && !self.inputs.is_large {
                    return Err(AbortReason::Full);
                }
                let staged = self.calls.borrow_mut().keyspace.take_staged(parts.args(command))?;
                let staged = staged.into_bytes();
                let mut parts = PartDecoder::bare(&staged, Vec::new());
                match parts.next() {
                    Ok(Some(part @ Part::Transaction { .. })) => self.execute(&parts, &part),
                    _ => Err(AbortReason::Refused(Reply::Error(ReplyError::own(DROPPED)))),
                }
            }
            Part::Command(command) => self.command(parts, command),
            Part::Transaction { watches, commands } => {
                if !carry::watches_hold(self.calls.borrow().keyspace, watches)? {
                    return Ok(Reply::NilArray);
                }
                let replies =
                    commands.iter().map(|command| match self.command(parts, command)? {
                        // If a script is refused for lack of memory, reject the whole transaction,
                        // so that the later commands do not take effect without the script.
                        Reply::Error(error)
                            if error.code == ErrorCode::Oom && self.is_held_back() =>
                        {
                            Err(AbortReason::Refused(Reply::Error(error)))
                        }
                        reply => Ok(self.calls.borrow_mut().keep(reply)?),
                    });
                reply_size::transaction_reply(replies)
            }
            _ => unreachable!("a part without a script"),
        }
    }

    /// Returns whether the current request is forbidden to grow the data, because the data is at
    /// its limit and the request has not written yet.
    fn is_held_back(&self) -> bool {
        self.is_full() && !self.calls.borrow().has_written
    }

    fn command(
        &mut self,
        parts: &PartDecoder<'_>,
        command: &Command,
    ) -> Result<Reply, AbortReason> {
        let (db, spec, args) = (command.db, command.spec, parts.args(command));
        if command.is_script() {
            let outcome = self.with_lua(db, spec, args);
            self.inputs.has_ended_script.store(true, Ordering::Relaxed);
            return outcome;
        }
        let words: Vec<_> = args.iter_from(0).collect();
        self.calls.borrow_mut().call(db, spec, &words)
    }
}

/// Appends a request that changes nothing and has this reply. Applying it may still give another
/// reply: the reply stored for its idempotency key, or a permission error.
fn put_reply(out: &mut Vec<u8>, conditions: AclPreconditions, reply: &Reply) {
    let mut encoded = Vec::new();
    let fits = reply_codec::encode(reply, &mut encoded, ENTRY_BYTES_MAX);
    assert!(fits, "a refusal is short");
    conditions.put(out);
    entry::put_tried(out, &encoded, &[], (0, &[]));
}

/// Why the speculative execution of a request was not completed.
enum AbortReason {
    Failed(EngineError),
    /// A script command has ended early with this reply, and the rest of its transaction continues.
    Answered(Reply),
    /// The request is rejected with this reply, and has no effect.
    Refused(Reply),
    /// Like `Refused`, because the script has exceeded a limit of Lua.
    Exceeded(Reply),
    /// The request's writes or messages do not fit into the log entry.
    Full,
}

impl From<EngineError> for AbortReason {
    fn from(error: EngineError) -> Self {
        Self::Failed(error)
    }
}

fn too_much(EntrySpace { bytes, position, .. }: EntrySpace) -> Reply {
    Reply::err(format!(
        "nothing was changed: the writes, the messages and the reply of this request exceed \
         {bytes} bytes or {position} commands; do less at a time"
    ))
}

/// Implements `redis.log` by writing a script's message to the node's log.
pub(crate) fn log(level: LogLevel, message: &[u8]) {
    let message = String::from_utf8_lossy(message);
    match level {
        LogLevel::Warning => tracing::warn!(%message, "a script says"),
        LogLevel::Notice => tracing::info!(%message, "a script says"),
        LogLevel::Debug | LogLevel::Verbose => tracing::debug!(%message, "a script says"),
    }
}

#[cfg(test)]
mod tests;
