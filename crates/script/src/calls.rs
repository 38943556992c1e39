//! Calls from a script to the host: `redis.call`, `redis.pcall`, `redis.log`, and whether it may
//! continue.

use std::os::raw::c_void;

use bytes::{Bytes, BytesMut};
use mlua::{IntoLua, Lua, MultiValue, Value};
use quorate_api::{Reply, command, double};

use crate::convert::{LuaReply, error_table, truncated};
use crate::failure::Raised;
use crate::host::{Halt, Host, LogLevel};
use crate::run::Run;

/// The first argument of host requests other than `redis.call`. Scripts can't create such a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Quietly = 1,
    Log = 2,
    GoOn = 3,
    Check = 4,
}

impl Request {
    pub(crate) fn marker(self) -> *mut c_void {
        std::ptr::without_provenance_mut(self as usize)
    }

    fn of(value: Option<&Value>) -> Option<Self> {
        let Some(Value::LightUserData(marker)) = value else { return None };
        [Self::Quietly, Self::Log, Self::GoOn, Self::Check]
            .into_iter()
            .find(|it| it.marker() == marker.0)
    }
}

/// Room for the arguments of several calls: one allocation instead of one for each argument.
const BUFFER_BYTES: usize = 512;

/// Free memory is not checked for a smaller reply.
const WEIGHED_BYTES_MIN: usize = 64 * 1024;

/// About how much memory a reply takes in Lua.
fn weight(reply: &Reply) -> usize {
    const VALUE_BYTES: usize = 40;
    let of_all = |items: &[Reply]| items.iter().map(weight).sum();
    VALUE_BYTES
        + match reply {
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => bytes.len(),
            Reply::Array(items) | Reply::Set(items) => of_all(items),
            Reply::Map(pairs) => pairs.iter().map(|(key, value)| weight(key) + weight(value)).sum(),
            _ => 0,
        }
}

/// Connects a running script to its host.
pub(crate) struct HostBridge<'a> {
    pub(crate) host: &'a mut dyn Host,
    pub(crate) run: &'a Run,
    pub(crate) words: &'a mut Words,
}

/// Memory for the arguments of calls. It is used again when the host has let go of them.
pub(crate) struct Words {
    buffer: BytesMut,
    args: Vec<Bytes>,
}

impl Default for Words {
    fn default() -> Self {
        Self { buffer: BytesMut::with_capacity(BUFFER_BYTES), args: Vec::new() }
    }
}

impl HostBridge<'_> {
    pub(crate) fn ask(&mut self, lua: &Lua, mut values: MultiValue) -> mlua::Result<Value> {
        self.run.unless_halted()?;
        let request = Request::of(values.front());
        if request.is_some() {
            values.pop_front();
        }
        match request {
            None | Some(Request::Quietly) => self.call(lua, &values, request.is_some()),
            Some(Request::Log) => {
                self.log(&values);
                Ok(Value::Nil)
            }
            Some(Request::Check) => {
                self.read(&values).map_err(|why| Raised::Reply(why.into()))?;
                let may = self.host.may(&self.words.args);
                self.words.args.clear();
                Ok(Value::Boolean(may))
            }
            Some(Request::GoOn) => {
                self.host.go_on().map(|()| Value::Nil).map_err(|halt| self.halt(halt))
            }
        }
    }

    fn call(&mut self, lua: &Lua, values: &MultiValue, quietly: bool) -> mlua::Result<Value> {
        let fail = |line: String| {
            if quietly { error_table(lua, &line) } else { Err(Raised::Reply(line.into()).into()) }
        };
        if let Err(refusal) = self.read(values) {
            return fail(refusal.to_owned());
        }
        let answer = self.host.call(&self.words.args);
        let resp3 = self.run.resp3.get();
        let spec = self.words.args.first().filter(|_| resp3).and_then(|name| command::lookup(name));
        self.words.args.clear();
        let answer = answer.map_err(|halt| self.halt(halt))?;
        self.make_room(lua, &answer)?;
        match answer {
            Reply::Error(error) => fail(error.spelled().into_owned()),
            // Plain bytes only need to be copied into Lua.
            Reply::Bulk(bytes) => lua.create_string(&bytes).map(Value::String),
            reply => {
                let reply = if let Some(spec) = spec { spec.resp3(reply) } else { reply };
                LuaReply { reply: &reply, resp3 }.into_lua(lua)
            }
        }
    }

    /// Refuses a reply for which the script has no memory. The limit is off during the conversion
    /// to Lua.
    fn make_room(&self, lua: &Lua, reply: &Reply) -> mlua::Result<()> {
        let (bytes, limit) = (weight(reply), self.run.memory_bytes.get());
        let fits = || lua.used_memory().saturating_add(bytes) <= limit;
        if bytes < WEIGHED_BYTES_MIN || fits() {
            return Ok(());
        }
        lua.gc_collect()?;
        if fits() { Ok(()) } else { Err(Raised::Text(b"not enough memory".to_vec()).into()) }
    }

    /// The arguments of a command, as Redis takes them.
    fn read(&mut self, values: &MultiValue) -> Result<(), &'static str> {
        self.words.args.clear();
        if values.is_empty() {
            return Err("ERR Please specify at least one argument for this redis lib call");
        }
        for value in values {
            match value {
                Value::String(text) => self.words.buffer.extend_from_slice(&text.as_bytes()),
                #[allow(clippy::cast_precision_loss, reason = "Lua has doubles only: it was one")]
                Value::Integer(number) => {
                    self.words.buffer.extend_from_slice(digits(*number as f64).as_bytes());
                }
                Value::Number(number) => {
                    self.words.buffer.extend_from_slice(digits(*number).as_bytes());
                }
                _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
            }
            self.words.args.push(self.words.buffer.split().freeze());
        }
        Ok(())
    }

    fn log(&mut self, values: &MultiValue) {
        let level = match values.front() {
            Some(Value::Integer(1)) => LogLevel::Verbose,
            Some(Value::Integer(2)) => LogLevel::Notice,
            Some(Value::Integer(3)) => LogLevel::Warning,
            _ => LogLevel::Debug,
        };
        if let Some(Value::String(message)) = values.get(1) {
            self.host.log(level, &message.as_bytes());
        }
    }

    fn halt(&self, halt: Halt) -> mlua::Error {
        self.run.halt.replace(Some(halt));
        Raised::Halted.into()
    }
}

/// Formats a number as an argument: integers up to a limit in full, others with the fewest digits.
fn digits(number: f64) -> String {
    const WHOLE_MAX: f64 = 4_611_686_018_427_387_904.0;
    if number.fract() == 0.0 && number.abs() <= WHOLE_MAX {
        truncated(number).to_string()
    } else {
        double(number)
    }
}

/// `redis.acl_check_cmd`.
pub(crate) fn check_command(run: &Run, args: MultiValue) -> mlua::Result<bool> {
    match args.front() {
        Some(Value::String(name)) if command::lookup(&name.as_bytes()).is_some() => run.may(args),
        _ => {
            Err(Raised::Reply(b"ERR Invalid command passed to redis.acl_check_cmd()".to_vec())
                .into())
        }
    }
}
