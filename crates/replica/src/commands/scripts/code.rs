//! Looks up and runs the Lua code that a command refers to, both for scripts that the leader
//! executes before logging their writes and for read-only scripts.

use bytes::Bytes;
use quorate_api::{Args, CommandId as Id, ErrorCode, Reply, Spec, functions};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_engine::{DeferReason, EngineError};
use quorate_keyspace::StoredCode;
use quorate_keyspace::functions::Function;
use quorate_script::{Flags, FunctionRef, Host, Session, StopReason};

use crate::commands::scripts::node::ScriptNodeInfo;

/// How a command specifies the Lua code to run: as source text, by SHA1, or by function name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LuaCodeRef<'a> {
    Text(&'a [u8]),
    Sha(&'a [u8]),
    Function(&'a [u8]),
}

impl<'a> LuaCodeRef<'a> {
    /// Returns the code that a command refers to, or `None` if it calls neither a script nor a
    /// function.
    pub(crate) fn of(spec: &Spec, args: Args<'a>) -> Option<Self> {
        match spec.id {
            Id::Eval | Id::EvalRo => Some(Self::Text(args.at(1))),
            Id::Evalsha | Id::EvalshaRo => Some(Self::Sha(args.at(1))),
            Id::Fcall | Id::FcallRo => Some(Self::Function(args.at(1))),
            _ => None,
        }
    }

    /// Looks up the code. The inner error is the reply for an unknown script or function.
    pub(crate) fn find(self, stored: StoredCode<'_>) -> Result<CodeLookup<'a>, EngineError> {
        Ok(match self {
            Self::Text(body) => Ok(LuaCode::Sent(body)),
            Self::Sha(sha) => LuaCode::stored(stored.script(sha)?),
            Self::Function(name) => {
                let found = stored.function(name)?.map(LuaCode::Function);
                found.ok_or_else(|| Reply::Error(functions::not_found()))
            }
        })
    }
}

/// The Lua code that a lookup has found, or the error reply if the code does not exist.
pub(crate) type CodeLookup<'a> = Result<LuaCode<'a>, Reply>;

/// A script or a function that exists.
#[derive(Debug)]
pub(crate) enum LuaCode<'a> {
    Sent(&'a [u8]),
    Stored(Bytes),
    Function(Function),
}

/// The arguments of a script or function call whose number of keys has been validated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScriptKeysAndArgs<'a> {
    args: Args<'a>,
    keys: usize,
    /// The start time for FUNCTION STATS if the call runs on a worker thread. A call on the event
    /// loop needs none, because FUNCTION STATS can't be served while the function runs.
    on_lane_us: Option<u64>,
}

impl LuaCode<'_> {
    /// Converts the result of an EVALSHA lookup into code, or into a NOSCRIPT error.
    pub(crate) fn stored(body: Option<Bytes>) -> CodeLookup<'static> {
        let missing = || Reply::error(ErrorCode::NoScript, "No matching script. Please use EVAL.");
        body.map(LuaCode::Stored).ok_or_else(missing)
    }

    /// Returns the flags that the script or function declares.
    pub(crate) fn flags(&self) -> Result<Flags, Reply> {
        match self {
            Self::Sent(body) => quorate_script::flags(body).map_err(Reply::Error),
            Self::Stored(body) => quorate_script::flags(body).map_err(Reply::Error),
            Self::Function(function) => Ok(Flags::of_names(&function.flags)),
        }
    }

    /// Checks the number of keys in `args`. For `on_lane_us`, see [`ScriptKeysAndArgs`].
    pub(crate) fn invocation<'a>(
        &self,
        args: Args<'a>,
        on_lane_us: Option<u64>,
    ) -> Result<ScriptKeysAndArgs<'a>, Reply> {
        let count: Option<i64> =
            std::str::from_utf8(args.at(2)).ok().and_then(|text| text.parse().ok());
        let count = count.ok_or_else(|| match self {
            Self::Function(_) => Reply::err("Bad number of keys provided"),
            Self::Sent(_) | Self::Stored(_) => Reply::not_an_integer(),
        })?;
        let keys =
            usize::try_from(count).map_err(|_| Reply::err("Number of keys can't be negative"))?;
        if keys > args.len() - 3 {
            return Err(Reply::err("Number of keys can't be greater than number of args"));
        }
        Ok(ScriptKeysAndArgs { args, keys, on_lane_us })
    }

    /// Runs the code, and returns its result together with `host`. `library` reads the source of a
    /// function's library, which is needed only until the node has compiled the library.
    pub(crate) fn run<H: Host>(
        &self,
        lua: &mut Session<'_, H>,
        ScriptKeysAndArgs { args, keys, on_lane_us }: ScriptKeysAndArgs<'_>,
        library: impl FnOnce(&Function) -> Result<Bytes, EngineError>,
        (node, host): (&ScriptNodeInfo, H),
    ) -> (Result<Reply, StopReason>, H) {
        let (keys, rest) = (args.iter_from(3).take(keys), args.iter_from(3 + keys));
        let function = match self {
            Self::Sent(body) => return lua.run(body, keys, rest, host),
            Self::Stored(body) => return lua.run(body, keys, rest, host),
            Self::Function(function) => function,
        };
        let _shown = on_lane_us.map(|us| node.shared.running.show(&function.name, args, us));
        let compiled = &node.shared.libraries;
        let code = || {
            library(function).map_err(|error| match error {
                EngineError::Deferred(_) => StopReason::Cold,
                error => StopReason::Engine(error.to_string()),
            })
        };
        let name = &*function.name;
        let sha = if planted::is(PlantedBug::KeptVmRunsOldFunction) { name } else { &function.sha };
        lua.call(FunctionRef { name, sha, compiled }, code, keys, rest, host)
    }
}

/// Returns the reply for a halted script, or an error if the engine failed or the run is deferred.
pub(crate) fn reply_to(halt: StopReason) -> Result<Reply, EngineError> {
    match halt {
        StopReason::Killed => Ok(Reply::err(
            "Error running script: Script killed by user with SCRIPT KILL. Nothing was changed.",
        )),
        StopReason::Exceeded(error) => Ok(Reply::Error(error)),
        StopReason::Engine(text) => Err(std::io::Error::other(text).into()),
        StopReason::TooLong => Err(DeferReason::ScriptTooSlow.into()),
        StopReason::Cold => Err(DeferReason::NotInMemory.into()),
    }
}
