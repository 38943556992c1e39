//! Predicts whether Quorate, or a given version of Redis or Valkey, would load a function library,
//! without contacting a server.
//!
//! Imports and exports need this check, because a server rejects an entire RDB file if it cannot
//! load one of the file's libraries.
//!
//! A library cannot be rewritten for another server: `redis` is a different table at the top level
//! than in a call, so no prepended line can make `server` an alias of both.

use std::cell::Cell;

use bytes::Bytes;
use mlua::{HookTriggers, Lua, LuaOptions, StdLib, VmState};
use quorate_api::Reply;
use quorate_api::functions::Library;

use crate::{CompiledLibraries, Host, Interpreter, Limits, LogLevel, StopReason, library};

/// How many times a library's top-level code may execute `ROUND_INSTRUCTIONS` instructions. The
/// total is more than Quorate itself allows.
const ROUNDS_MAX: u32 = 1000;
const ROUND_INSTRUCTIONS: u32 = 1_000_000;

/// A Lua script that runs a library's top-level code with only the globals that Redis or Valkey
/// provides, and returns the reason if it fails.
const LOADER: &str = r#"
local text, is_valkey, major, minor, patch, may_log = ...
local function unknown(_, name)
  error("its top level uses '" .. tostring(name) .. "', which is not known there", 0)
end
local has_functions = false
local api = setmetatable({
  REDIS_VERSION = major .. "." .. minor .. "." .. patch,
  REDIS_VERSION_NUM = major * 65536 + minor * 256 + patch,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  register_function = function() has_functions = true end,
  log = function() assert(may_log, "its top level calls log, which ends that server") end,
}, { __index = unknown })
local globals = setmetatable({ redis = api, server = is_valkey and api or nil }, { __index = unknown })
local chunk, why = loadstring(text, "@user_function")
if not chunk then return why end
local fine, why = pcall(setfenv(chunk, globals))
if not fine then return (tostring(why):gsub("^loader:%d+: ", "")) end
if not has_functions then return "it registers no function there" end
"#;

/// A Redis or Valkey release, identified by its major and minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "their names")]
pub enum ServerVersion {
    Redis(u8, u8),
    Valkey(u8, u8),
}

impl std::fmt::Display for ServerVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Redis(major, minor) => write!(f, "Redis {major}.{minor}"),
            Self::Valkey(major, minor) => write!(f, "Valkey {major}.{minor}"),
        }
    }
}

impl ServerVersion {
    /// Why this server would not load `code`, which Quorate has loaded. `None` if it would.
    #[must_use]
    pub fn refusal(self, code: &[u8]) -> Option<String> {
        let text = match library::split(code) {
            Ok((_, text)) => text,
            Err(error) => return Some(error.message.to_string()),
        };
        if code.iter().take(code.len() - text.len()).any(|byte| *byte == b'\x0c') {
            return Some("its first line has a form feed".to_owned());
        }
        self.run_top_level(text).unwrap_or_else(|error| Some(error.to_string()))
    }

    fn run_top_level(self, mut text: &[u8]) -> mlua::Result<Option<String>> {
        let (is_valkey, major, minor, patch) = match self {
            Self::Redis(major, minor) => (false, major, minor, 0),
            // Every Valkey release reports this Redis version to libraries.
            Self::Valkey(..) => (true, 7, 2, 4),
        };
        if self >= Self::Valkey(9, 0) {
            // Valkey 9.0 and later read the code as a C string, which ends at a zero byte.
            text = text.split(|byte| *byte == 0).next().unwrap_or_default();
        }
        let may_log = self != Self::Valkey(9, 1);
        let lua = Lua::new_with(StdLib::STRING, LuaOptions::default())?;
        lua.set_memory_limit(Limits::default().memory_bytes)?;
        let rounds = Cell::new(0);
        let triggers = HookTriggers::new().every_nth_instruction(ROUND_INSTRUCTIONS);
        lua.set_hook(triggers, move |_, _| match rounds.replace(rounds.get() + 1) {
            ..ROUNDS_MAX => Ok(VmState::Continue),
            _ => Err(mlua::Error::runtime("its top level does not end there")),
        })?;
        let args = (lua.create_string(text)?, is_valkey, major, minor, patch, may_log);
        let why: Option<mlua::LuaString> = lua.load(LOADER).set_name("=loader").call(args)?;
        Ok(why.map(|why| why.to_string_lossy()))
    }
}

/// Loads `code` as Quorate's FUNCTION LOAD would, and returns the library.
///
/// # Errors
/// The text of its refusal.
pub fn load(code: &[u8]) -> Result<Library, String> {
    let (code, compiled) = (Bytes::copy_from_slice(code), CompiledLibraries::default());
    let mut interpreter = Interpreter::new(Limits::default());
    match interpreter.session(|session| session.load(&code, &compiled, NullHost).0) {
        Ok(Ok(library)) => Ok(library),
        Ok(Err(error)) | Err(StopReason::Exceeded(error)) => Err(error.message.to_string()),
        Err(halt) => Err(format!("its top level was stopped: {halt:?}")),
    }
}

/// The host for a library's top-level code, which cannot call commands.
struct NullHost;

impl Host for NullHost {
    fn call(&mut self, _: &[Bytes]) -> Result<Reply, StopReason> {
        Err(StopReason::Engine("there is no store".to_owned()))
    }

    fn go_on(&mut self) -> Result<(), StopReason> {
        Ok(())
    }

    fn seed(&self) -> u64 {
        0
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {}
}
