//! Forwards a script's calls, such as `redis.call`, `redis.pcall` and `redis.log`, to the `Host`
//! that runs the script, and asks the `Host` whether the script may continue.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use mlua::{IntoLua, Lua, MultiValue, Value};
use quorate_api::limits::COMMAND_BYTES_MAX;
use quorate_api::{Reply, command, double};

use crate::convert::{LuaReply, error_table, truncated};
use crate::failure::{RaisedError, cut};
use crate::host::{Host, LogLevel};
use crate::meter::{
    AbortReason, COPIED_BYTES_PER_STEP, HostRequest, VALUE_BYTES, VALUE_STEPS, unlimited,
};
use crate::number::with_digits;
use crate::run::RunState;

/// The size of the buffer that the arguments of several calls share, which avoids one allocation
/// per argument.
const BUFFER_BYTES: usize = 2048;
/// The maximum size of an argument buffer that is kept for reuse. A kept buffer does not count
/// against the memory limit of later scripts.
const KEPT_BYTES_MAX: usize = 32 * 1024;
/// The initial capacity of the argument list, which suffices for most calls.
const USUAL_ARGS: usize = 16;
/// The maximum length of a formatted number.
const NUMBER_BYTES_MAX: usize = 32;

/// The cost of a call to the host, without the command itself.
const COMMAND_STEPS: usize = 600;
const LOG_STEPS: usize = 10_000;

fn request(value: Option<&Value>) -> Option<HostRequest> {
    let Some(Value::LightUserData(marker)) = value else { return None };
    [HostRequest::Quietly, HostRequest::Log, HostRequest::GoOn, HostRequest::Check]
        .into_iter()
        .find(|it| it.marker() == *marker)
}

/// Estimates the memory that a reply uses as a Lua value.
fn weight(reply: &Reply) -> usize {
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
pub(crate) struct HostBridge<'a, H> {
    /// The host of the running script. It must not be borrowed while work is charged to the meter,
    /// because the meter may ask the host whether the script can continue.
    pub(crate) host: RefCell<Option<H>>,
    run: &'a RunState,
    words: RefCell<ArgBuffers>,
}

/// The buffers for command arguments, which are reused once the host has released them. Only the
/// execution of a command borrows the buffers, so they may stay borrowed while work is charged to
/// the meter.
struct ArgBuffers {
    buffer: BytesMut,
    args: Vec<Bytes>,
}

impl<'a, H: Host> HostBridge<'a, H> {
    pub(crate) fn new(run: &'a RunState) -> Self {
        let buffer = BytesMut::with_capacity(BUFFER_BYTES);
        let words = ArgBuffers { buffer, args: Vec::with_capacity(USUAL_ARGS) };
        Self { host: RefCell::new(None), run, words: RefCell::new(words) }
    }

    pub(crate) fn ask(&self, lua: &Lua, mut values: MultiValue) -> mlua::Result<Value> {
        self.run.meter.unless_ended()?;
        let request = request(values.front());
        if request.is_some() {
            values.pop_front();
        }
        let values = &*values.make_contiguous();
        match request {
            None | Some(HostRequest::Quietly) => {
                unlimited(lua, || self.call(lua, values, request.is_some()))
            }
            Some(HostRequest::Log) => self.log(lua, values).map(|()| Value::Nil),
            Some(HostRequest::Check) => {
                let may = self.with_words(lua, values, |host, words| host.may(words))?;
                may.map(Value::Boolean).map_err(|why| RaisedError::Reply(why.into()).into())
            }
            Some(HostRequest::GoOn) => {
                self.go_on(values.first().and_then(Value::as_usize).unwrap_or(1));
                Ok(Value::Nil)
            }
        }
    }

    fn go_on(&self, times: usize) {
        let mut host = self.host.borrow_mut();
        let Some(host) = host.as_mut() else { return };
        if let Err(halt) = (0..times).try_for_each(|_| host.go_on()) {
            self.run.meter.end.replace(Some(AbortReason::Halted(halt)));
        }
    }

    fn call(&self, lua: &Lua, values: &[Value], quietly: bool) -> mlua::Result<Value> {
        let (meter, resp3) = (&self.run.meter, self.run.resp3.get());
        let answered = self.with_words(lua, values, |host, words| {
            let spec = words.first().filter(|_| resp3).and_then(|name| command::lookup(name));
            let reply = host.call(words)?;
            Ok(match spec {
                Some(spec) => spec.resp3(reply),
                None => reply,
            })
        })?;
        let line = match answered {
            Ok(Ok(Reply::Error(error))) => error.spelled().into_owned(),
            Ok(Ok(reply)) => {
                meter.make_space(lua, weight(&reply))?;
                return LuaReply { reply: &reply, resp3, meter }.into_lua(lua);
            }
            Ok(Err(halt)) => return Err(meter.halt(halt)),
            Err(refusal) => refusal.to_owned(),
        };
        if !quietly {
            return Err(RaisedError::Reply(cut(line.as_bytes()).to_vec()).into());
        }
        meter.make_space(lua, 3 * VALUE_BYTES + line.len())?;
        error_table(lua, &line)
    }

    /// Converts `values` to command arguments and passes them to `work` along with the host, or
    /// returns the error with which Redis would refuse them.
    fn with_words<T>(
        &self,
        lua: &Lua,
        values: &[Value],
        work: impl FnOnce(&mut H, &[Bytes]) -> T,
    ) -> mlua::Result<Result<T, &'static str>> {
        let meter = &self.run.meter;
        let ArgBuffers { buffer, args } = &mut *self.words.borrow_mut();
        args.clear();
        // Order matters: copy at most `KEPT_BYTES_MAX` of the arguments before their total size is
        // checked against the memory limit. A script can pass one large string thousands of times.
        let bytes = match copy_words(values, buffer, KEPT_BYTES_MAX, args) {
            Ok(bytes) => bytes,
            Err(refusal) => return Ok(Err(refusal)),
        };
        meter.make_space(lua, bytes)?;
        let steps = COMMAND_STEPS + values.len() * VALUE_STEPS + bytes / COPIED_BYTES_PER_STEP;
        meter.charge(lua, steps)?;
        if let Some(rest @ [_, ..]) = values.get(args.len()..)
            && let Err(refusal) = copy_words(rest, &mut BytesMut::with_capacity(bytes), bytes, args)
        {
            return Ok(Err(refusal));
        }
        let result = self.host.borrow_mut().as_mut().map(|host| work(host, args));
        args.clear();
        result.map(Ok).ok_or_else(|| RaisedError::Halted.into())
    }

    fn log(&self, lua: &Lua, values: &[Value]) -> mlua::Result<()> {
        let level = match values.first() {
            Some(Value::Integer(1)) => LogLevel::Verbose,
            Some(Value::Integer(2)) => LogLevel::Notice,
            Some(Value::Integer(3)) => LogLevel::Warning,
            _ => LogLevel::Debug,
        };
        let Some(Value::String(message)) = values.get(1) else { return Ok(()) };
        let message = message.as_bytes();
        self.run.meter.charge(lua, LOG_STEPS + cut(&message).len())?;
        if let Some(host) = self.host.borrow_mut().as_mut() {
            host.log(level, cut(&message));
        }
        Ok(())
    }
}

/// Appends the first `values` to `args`, as long as their total size is within `bytes_max`. Returns
/// an upper bound for the size of all values.
fn copy_words(
    values: &[Value],
    buffer: &mut BytesMut,
    bytes_max: usize,
    args: &mut Vec<Bytes>,
) -> Result<usize, &'static str> {
    if values.is_empty() {
        return Err("ERR Please specify at least one argument for this redis lib call");
    }
    let (mut texts, mut numbers) = (0, 0);
    for value in values {
        let mut copy = |bytes: usize, word: &[u8]| {
            if bytes <= bytes_max {
                buffer.extend_from_slice(word);
                args.push(buffer.split().freeze());
            }
        };
        let number = match value {
            Value::String(text) => {
                let text = text.as_bytes();
                texts += text.len();
                copy(texts + numbers, &text);
                continue;
            }
            #[allow(clippy::cast_precision_loss, reason = "Lua has doubles only: it was one")]
            Value::Integer(number) => *number as f64,
            Value::Number(number) => *number,
            _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
        };
        numbers += NUMBER_BYTES_MAX;
        match integer_argument(number) {
            Some(integer) => with_digits(integer, |digits| copy(texts + numbers, digits)),
            None => copy(texts + numbers, double(number).as_bytes()),
        }
    }
    if texts > COMMAND_BYTES_MAX {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    }
    Ok(texts + numbers)
}

/// Returns `number` as an integer if it becomes a command argument in plain integer notation. All
/// other numbers are formatted as the shortest representation of the double.
fn integer_argument(number: f64) -> Option<i64> {
    const WHOLE_MAX: f64 = 4_611_686_018_427_387_904.0;
    (number.fract() == 0.0 && number.abs() <= WHOLE_MAX).then(|| truncated(number))
}

/// `redis.acl_check_cmd`.
pub(crate) fn check_command(run: &RunState, mut args: MultiValue) -> mlua::Result<bool> {
    let is_known = |name: &mlua::LuaString| command::lookup(&name.as_bytes()).is_some();
    if !args.front().and_then(Value::as_string).is_some_and(is_known) {
        let line = b"ERR Invalid command passed to redis.acl_check_cmd()";
        return Err(RaisedError::Reply(line.to_vec()).into());
    }
    let host = run.meter.host.borrow().clone();
    args.push_front(Value::LightUserData(HostRequest::Check.marker()));
    host.map_or(Ok(true), |host| host.call(args))
}
