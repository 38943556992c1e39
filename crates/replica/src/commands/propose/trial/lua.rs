//! Handles the commands that need Lua while the leader executes an entry speculatively: calling and
//! loading scripts and functions.

use std::collections::BTreeSet;

use quorate_api::functions::{self, Library, RestorePolicy};
use quorate_api::limits::LIBRARIES_BYTES_MAX;
use quorate_api::{Args, CommandId, Reply, ReplyError, Spec, command};
use quorate_keyspace::functions::put_command;
use quorate_keyspace::scripts::{SEEN_BYTES_MAX, ScriptOrigin};
use quorate_script::{StopReason, sha1_hex};

use super::calls::TrialScriptHost;
use super::{AbortReason, TrialState};
use crate::commands::scripts::code::{LuaCode, LuaCodeRef, reply_to};
use crate::commands::scripts::context::ScriptContext;

impl From<Reply> for AbortReason {
    fn from(reply: Reply) -> Self {
        Self::Answered(reply)
    }
}

impl From<ReplyError> for AbortReason {
    fn from(error: ReplyError) -> Self {
        Self::Answered(Reply::Error(error))
    }
}

/// Returns why Lua was halted, preferring the more precise reason that `caller` has recorded.
fn why(halt: StopReason, caller: &mut TrialScriptHost<'_, '_>) -> AbortReason {
    caller.why.take().unwrap_or_else(|| match halt {
        StopReason::Exceeded(error) => AbortReason::Exceeded(Reply::Error(error)),
        _ => reply_to(halt).map_or_else(AbortReason::Failed, AbortReason::Refused),
    })
}

impl<'c, 't> TrialState<'_, '_, 'c, 't> {
    /// Executes a command that needs Lua, which the flag `TRIED` indicates.
    pub(super) fn with_lua(
        &mut self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<Reply, AbortReason> {
        let outcome = match (spec.id, LuaCodeRef::of(spec, args)) {
            (_, Some(wanted)) => self.call(db, spec, wanted, args),
            (CommandId::ScriptLoad, _) => {
                self.keep_script(db, spec, args.at(1), ScriptOrigin::Load)
            }
            (CommandId::FunctionLoad | CommandId::FunctionRestore, _) => {
                self.add_libraries(db, spec, args)
            }
            _ => unreachable!("{} has no Lua", spec.name),
        };
        match outcome {
            Ok(reply) | Err(AbortReason::Answered(reply)) => Ok(reply),
            halted => halted,
        }
    }

    fn surroundings(&self, db: u8, spec: &Spec) -> ScriptContext {
        ScriptContext {
            db,
            time_us: self.inputs.time_us.get(),
            may_write: !spec.is_read(),
            full: self.is_held_back().then_some(self.inputs.space.why),
            format: self.inputs.format,
            user: self.user.clone(),
            scope: self.scope.zip(self.inputs.catalog.namespaces().cloned()),
        }
    }

    fn caller(&self, around: ScriptContext) -> TrialScriptHost<'c, 't> {
        TrialScriptHost::new(self.calls, around, self.inputs)
    }

    /// Executes EVAL, FCALL or one of their variants.
    fn call(
        &mut self,
        db: u8,
        spec: &Spec,
        wanted: LuaCodeRef<'_>,
        args: Args<'_>,
    ) -> Result<Reply, AbortReason> {
        let code = self.find(db, spec, wanted)?;
        let mut around = self.surroundings(db, spec);
        let on_lane_us = self.inputs.loop_since.is_none().then_some(around.time_us);
        let invocation = code.invocation(args, on_lane_us)?;
        self.inputs.time_us.set(around.time_us + 1);
        around.heed(code.flags()?)?;
        let (node, time_us) = (self.inputs.node, around.time_us);
        let judged = node.begin_script(&around, spec, args);
        let (calls, host) = (self.calls, (node, self.caller(around)));
        let library = |function: &_| calls.borrow().keyspace.code().library_of(function);
        let (ran, mut caller) = code.run(self.lua, invocation, library, host);
        judged.into_iter().for_each(|count| node.end_judging(spec, args, count, time_us));
        ran.map_err(|halt| why(halt, &mut caller))
    }

    /// Like [`LuaCodeRef::find`], but also marks a script as recently used, and stores a new
    /// script.
    fn find<'a>(
        &mut self,
        db: u8,
        spec: &Spec,
        wanted: LuaCodeRef<'a>,
    ) -> Result<LuaCode<'a>, AbortReason> {
        match wanted {
            LuaCodeRef::Sha(sha) => {
                return Ok(LuaCode::stored(self.calls.borrow_mut().use_script(db, sha)?)?);
            }
            LuaCodeRef::Text(body) if !self.calls.borrow().is_last_script(body) => {
                self.keep_script(db, spec, body, ScriptOrigin::Eval)?;
            }
            LuaCodeRef::Text(_) | LuaCodeRef::Function(_) => {}
        }
        Ok(wanted.find(self.calls.borrow().keyspace.code())??)
    }

    /// Stores a script if it compiles, and replies with its SHA1.
    fn keep_script(
        &mut self,
        db: u8,
        spec: &Spec,
        body: &[u8],
        origin: ScriptOrigin,
    ) -> Result<Reply, AbortReason> {
        let sha = sha1_hex(body);
        if origin == ScriptOrigin::Load || self.calls.borrow_mut().use_script(db, &sha)?.is_none() {
            let caller = self.caller(self.surroundings(db, spec));
            let (compiled, mut caller) = self.lua.compile(body, caller);
            compiled.map_err(|halt| why(halt, &mut caller))??;
            if origin == ScriptOrigin::Load || body.len() <= SEEN_BYTES_MAX {
                let spec = command::spec(CommandId::ScriptKeep);
                let calls = &mut *self.calls.borrow_mut();
                calls.call(db, spec, &[spec.name.as_bytes(), &sha, body, origin.word()])?;
                calls.grows |= origin == ScriptOrigin::Load;
            }
        }
        Ok(Reply::bulk(&sha))
    }

    /// Executes FUNCTION.LOAD or FUNCTION.RESTORE, whose arguments are `policy [code ...]`. The
    /// entry records each library with the functions that the library registered on the leader.
    fn add_libraries(&mut self, db: u8, spec: &Spec, args: Args<'_>) -> Result<Reply, AbortReason> {
        let policy = if args.at(1) == functions::REPEAT {
            let stored = self.calls.borrow().keyspace.code().libraries()?;
            let stored = BTreeSet::from_iter(stored.iter().map(|code| &**code));
            let is_repeated = args.iter_from(2).all(|code| stored.contains(code));
            if is_repeated { RestorePolicy::Replace } else { RestorePolicy::Append }
        } else {
            RestorePolicy::from_word(args.at(1)).ok_or_else(Reply::syntax)?
        };
        // Use one script host for all libraries, so that they share one work budget.
        let mut caller = self.caller(self.surroundings(db, spec));
        let (mut libraries, mut bytes) = (Vec::new(), 0);
        for code in args.iter_from(2).map(bytes::Bytes::copy_from_slice) {
            let loaded;
            (loaded, caller) = self.lua.load(&code, &self.inputs.node.shared.libraries, caller);
            let library = loaded.map_err(|halt| why(halt, &mut caller))??;
            bytes += library.bytes();
            if bytes > LIBRARIES_BYTES_MAX {
                return Err(Reply::err(functions::too_large()).into());
            }
            libraries.push(library);
        }
        let calls = &mut *self.calls.borrow_mut();
        let loaded = libraries.first().filter(|_| spec.id == CommandId::FunctionLoad);
        if let Some(Library { name, .. }) = loaded.filter(|_| policy == RestorePolicy::Append)
            && calls.keyspace.code().has_library(name)?
        {
            return Ok(Reply::err(format!("Library '{}' already exists", name.escape_ascii())));
        }
        let put = command::spec(CommandId::FunctionPut);
        let reply = calls.call(db, put, &put_command(policy, &libraries))?;
        Ok(loaded.filter(|_| reply == Reply::Ok).map_or(reply, |it| Reply::Bulk(it.name.clone())))
    }
}
