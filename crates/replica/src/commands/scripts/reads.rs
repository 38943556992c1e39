//! Executes EVAL_RO, EVALSHA_RO and FCALL_RO, either on the event loop or against a
//! [view](crate::commands::read::deferred) on a worker thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_api::scope::is_cross_slot;
use quorate_api::{Args, OwnedArgs, Reply, Spec};
use quorate_engine::{DeferReason, EngineError};
use quorate_env::{Clock, Mono};
use quorate_keyspace::{Keyspace, ListFormat, ReadBudget, ReadOutcome, StoredCode};
use quorate_script::{Host, Interpreter, Limits, LogLevel, StopReason};

use crate::commands::propose::trial;
use crate::commands::scripts::budget::{RECORDS_MAX, ScriptBudget, TIME_MAX};
use crate::commands::scripts::code::{LuaCodeRef, reply_to};
use crate::commands::scripts::context::{CallAction, ScriptContext};
use crate::commands::scripts::node::ScriptNodeInfo;
use crate::commands::scripts::{ScriptRuntime, limited, limits};
use crate::context::local::ReplicaContext;
use crate::encoding::entry::{AclPreconditions, Command, Part, PartDecoder};
use crate::state::outcome::outcome_of;

/// The state that a read with scripts sees.
pub(crate) struct ScriptReadView<'a> {
    pub(crate) read: &'a dyn Fn(u8, &'static Spec, Args<'_>) -> Result<ReadOutcome, EngineError>,
    pub(crate) code: StoredCode<'a>,
    pub(crate) budget: &'a ReadBudget,
    /// Set on the event loop, where slow scripts are stopped: the keyspace that counts their work,
    /// the clock, and the start time of the first script.
    pub(crate) on_loop: Option<(&'a Keyspace, (&'a dyn Clock, Mono))>,
}

/// Everything that the scripts of one read need besides the keyspace. It can be sent to a worker
/// thread.
pub(crate) struct ReadScriptRunner {
    node: ScriptNodeInfo,
    limits: Limits,
    /// Each script begins with this context, in the database of its command.
    context: ScriptContext,
    /// The random seed for the next script.
    seed: u64,
    /// Setting this flag stops the scripts.
    pub(crate) killed: Option<Arc<AtomicBool>>,
}

impl ScriptRuntime {
    /// Captures the script context for a read with the permissions and scope in `conditions`.
    pub(crate) fn prepare_read(
        &self,
        on: &ReplicaContext,
        conditions: AclPreconditions,
    ) -> ReadScriptRunner {
        let AclPreconditions { acl_version, scope } = conditions;
        let (time_us, format) = (on.timestamp.time_us(&*on.env.clock), on.format());
        let user = on.keyspace().users().of_acl_version(acl_version).cloned();
        ReadScriptRunner {
            node: ScriptNodeInfo::of(on, &self.shared),
            limits: limits(&on.settings),
            context: ScriptContext {
                db: 0,
                time_us,
                may_write: false,
                full: None,
                format,
                user,
                scope: scope.zip(on.catalog().namespaces().cloned()),
            },
            seed: on.env.rng.next_u64(),
            killed: None,
        }
    }

    /// Executes a read with scripts on the event loop. Defers the read to a worker thread if the
    /// scripts that have run on the event loop from `since` on have used up the budget.
    pub(crate) fn read(
        &mut self,
        on: &ReplicaContext,
        (now_ms, since): (u64, Mono),
        budget: &ReadBudget,
        (part, parts): (&Part, &PartDecoder<'_>),
    ) -> Result<ReadOutcome, EngineError> {
        let keyspace = on.keyspace();
        if keyspace.spent().records > RECORDS_MAX || on.now().since(since) > TIME_MAX {
            return Err(DeferReason::ScriptTooSlow.into());
        }
        let state = ScriptReadView {
            read: &|db, spec, args| keyspace.read(budget, now_ms, db, spec, args),
            code: keyspace.code(),
            budget,
            on_loop: Some((keyspace, (&*on.env.clock, since))),
        };
        self.prepare_read(on, parts.conditions()).run(&mut self.lua, &state, (part, parts))
    }
}

impl ReadScriptRunner {
    /// Executes `part` with the Lua VM of the current worker thread.
    pub(crate) fn run_on_lane(
        &mut self,
        state: &ScriptReadView<'_>,
        part: (&Part, &PartDecoder<'_>),
    ) -> Result<ReadOutcome, EngineError> {
        self.node.shared.lane_lua.clone().with(|lua| self.run(lua, state, part))
    }

    /// Executes `part`. If `lua` is `None`, the first script creates the VM.
    fn run(
        &mut self,
        lua: &mut Option<Interpreter>,
        state: &ScriptReadView<'_>,
        (part, parts): (&Part, &PartDecoder<'_>),
    ) -> Result<ReadOutcome, EngineError> {
        let read = |command: &Command| self.command(lua, state, command, parts.args(command));
        let outcome = outcome_of(part, state.budget, ListFormat::Ordinary, read);
        self.node.end_run(matches!(outcome, Ok(ReadOutcome::Reply(_))));
        outcome
    }

    /// Answers one command, which may be a script.
    fn command(
        &mut self,
        lua: &mut Option<Interpreter>,
        state: &ScriptReadView<'_>,
        command: &Command,
        args: Args<'_>,
    ) -> Result<ReadOutcome, EngineError> {
        let Some(wanted) = LuaCodeRef::of(command.spec, args) else {
            return (state.read)(command.db, command.spec, args);
        };
        let mut around = ScriptContext { db: command.db, ..self.context.clone() };
        let admitted = wanted.find(state.code)?.and_then(|code| {
            let invocation =
                code.invocation(args, state.on_loop.is_none().then_some(around.time_us))?;
            around.heed(code.flags()?)?;
            Ok((code, invocation))
        });
        let (code, invocation) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => return Ok(ReadOutcome::Reply(refusal)),
        };
        let budget =
            state.on_loop.map(|(keyspace, since)| (keyspace, ScriptBudget::new(keyspace, since)));
        let (node, killed, seed) = (&self.node, self.killed.as_deref(), self.seed);
        self.seed = seed.wrapping_add(1);
        let (spec, time_us) = (command.spec, around.time_us);
        let judged = node.begin_script(&around, spec, args);
        let caller = ReadScriptHost { state, node, around, budget, killed, seed, why: None };
        let lua = limited(lua, self.limits);
        let library = |function: &_| state.code.library_of(function);
        let (ran, caller) = lua.session(|lua| code.run(lua, invocation, library, (node, caller)));
        judged.into_iter().for_each(|count| node.end_judging(spec, args, count, time_us));
        ran.map(ReadOutcome::Reply)
            .or_else(|halt| caller.why.unwrap_or_else(|| reply_to(halt).map(ReadOutcome::Reply)))
    }
}

struct ReadScriptHost<'a> {
    state: &'a ScriptReadView<'a>,
    node: &'a ScriptNodeInfo,
    around: ScriptContext,
    budget: Option<(&'a Keyspace, ScriptBudget<'a>)>,
    killed: Option<&'a AtomicBool>,
    seed: u64,
    /// The outcome of the read if a command call has halted the script, for example to defer the
    /// read.
    why: Option<Result<ReadOutcome, EngineError>>,
}

impl ReadScriptHost<'_> {
    fn unless_killed(&self) -> Result<(), StopReason> {
        let is_killed = self.killed.is_some_and(|killed| killed.load(Ordering::Relaxed));
        if is_killed { Err(StopReason::Killed) } else { Ok(()) }
    }

    fn answer(&mut self, words: &[Bytes]) -> Result<Reply, StopReason> {
        self.unless_killed()?;
        self.budget.as_ref().map_or(Ok(()), |(keyspace, budget)| budget.call(keyspace))?;
        let node = self.node;
        let spec = match self.around.call(words, node) {
            CallAction::Answered(reply) => return Ok(reply),
            CallAction::Aborted(reply) => {
                self.why = Some(Ok(ReadOutcome::Reply(reply)));
                return Err(StopReason::Killed);
            }
            CallAction::Command(spec) => spec,
            CallAction::Inquiry(pubsub_query) => {
                return node.inquire(&pubsub_query, || self.go_on());
            }
            CallAction::Message(_) => {
                unreachable!("a script that only reads publishes nothing")
            }
        };
        let args = OwnedArgs::new(words);
        match (self.state.read)(self.around.db, spec, args.as_args()) {
            // A SORT that has reached another namespace ends the script, even under `pcall`.
            Ok(ReadOutcome::Reply(reply)) if !matches!(&reply, Reply::Error(it) if is_cross_slot(it)) => {
                Ok(reply)
            }
            other => {
                self.why = Some(other);
                Err(StopReason::Killed)
            }
        }
    }
}

impl Host for ReadScriptHost<'_> {
    fn call(&mut self, words: &[Bytes]) -> Result<Reply, StopReason> {
        let reply = self.answer(words)?;
        self.node.note(words, &reply);
        Ok(self.around.hide_key_names(words, reply))
    }

    fn may(&self, words: &[Bytes]) -> bool {
        self.around.may(words)
    }

    fn go_on(&mut self) -> Result<(), StopReason> {
        self.unless_killed()?;
        self.budget.as_mut().map_or(Ok(()), |(keyspace, budget)| budget.question(keyspace))
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        trial::log(level, message);
    }
}
