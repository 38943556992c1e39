//! Propagates errors through Lua code and formats them as Redis does.
//!
//! Lua can raise any value, but mlua can raise only an `mlua::Error`. Errors from Rust code
//! therefore propagate as `mlua::Error`, and are converted to Redis' format when a script catches
//! them. When the `Host` halts a script, the halt propagates in the same way, but the script cannot
//! catch it.

use std::fmt;

use mlua::{Error, Lua, Value};

/// The chunk name of the sandbox's own Lua code, which errors never report as their location.
pub(crate) const SANDBOX_NAME: &str = "=sandbox";

/// Lua's error message for a failed allocation.
pub(crate) const NO_MEMORY: &str = "not enough memory";

/// The error messages for the other limits that Redis does not have.
pub(crate) const TOO_LARGE: &str = "the reply of the script is too large";
pub(crate) const TOO_MANY: &str = "stack overflow (too many values at once)";

/// The length at which errors and log lines are truncated, because their copies do not count
/// towards the script's memory limit.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of stack frames to search for an error's location. Every tail call counts as
/// a frame, and an endless loop creates millions.
const FRAMES_MAX: usize = 64;

/// Truncates an error or log line to `LINE_BYTES_MAX`.
pub(crate) fn cut(line: &[u8]) -> &[u8] {
    line.get(..LINE_BYTES_MAX).unwrap_or(line)
}

/// An error that a function written in Rust raises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RaisedError {
    /// A table whose `err` field holds this error code and message, as `redis.call` raises it.
    Reply(Vec<u8>),
    /// A plain string, as Lua's own functions raise it.
    Text(Vec<u8>),
    /// The host has ended the script.
    Halted,
}

impl fmt::Display for RaisedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reply(text) | Self::Text(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::Halted => f.write_str("the script was ended"),
        }
    }
}

impl std::error::Error for RaisedError {}

impl RaisedError {
    pub(crate) fn no_memory() -> Self {
        Self::Text(NO_MEMORY.into())
    }

    /// Creates an error message prefixed with the current script location, like `luaL_error`.
    pub(crate) fn text(lua: &Lua, message: impl AsRef<[u8]>) -> Error {
        let mut text = place(lua).unwrap_or_default().into_bytes();
        text.extend_from_slice(cut(message.as_ref()));
        Self::Text(text).into()
    }

    /// Creates the error for an invalid argument, like `luaL_argerror`.
    pub(crate) fn argument(lua: &Lua, position: usize, function: &str, why: &str) -> Error {
        Self::text(lua, format!("bad argument #{position} to '{function}' ({why})"))
    }
}

impl From<RaisedError> for Error {
    fn from(raised: RaisedError) -> Self {
        Self::external(raised)
    }
}

/// Extracts the underlying error from an `mlua::Error` that a script has caught.
pub(crate) fn raised(error: &Error) -> RaisedError {
    if let Some(raised) = error.downcast_ref::<RaisedError>() {
        return raised.clone();
    }
    // mlua itself raised the error, for example because an argument had the wrong type or a
    // function's VM was gone.
    let cause = match error {
        Error::CallbackError { cause, .. } => cause,
        other => other,
    };
    match cause {
        Error::MemoryError(_) => RaisedError::no_memory(),
        Error::StackError | Error::BindError => RaisedError::Text(TOO_MANY.into()),
        // Drop the traceback that mlua appends.
        Error::RuntimeError(text) => {
            RaisedError::Text(text.lines().next().unwrap_or_default().into())
        }
        other => RaisedError::Text(other.to_string().into()),
    }
}

/// Formats a raised Lua value as Redis does.
pub(crate) fn describe(value: &Value) -> Vec<u8> {
    match value {
        Value::Error(error) => match raised(error) {
            RaisedError::Reply(text) => text,
            other => format!("ERR {other}").into(),
        },
        Value::Table(table) => match table.raw_get::<Value>("err") {
            Ok(Value::String(text)) => cut(&text.as_bytes()).to_vec(),
            _ => b"ERR the script raised a table without a text in its field 'err'".to_vec(),
        },
        Value::String(text) => [b"ERR ", cut(without_own_place(&text.as_bytes()))].concat(),
        other => {
            format!("ERR {}", other.to_string().unwrap_or_else(|_| other.type_name().to_owned()))
                .into()
        }
    }
}

/// Removes a leading position in our own Lua code, such as `sandbox:7: `. Lua adds that position if
/// a script attributes an error to its caller, as `error(text, 2)` does.
fn without_own_place(text: &[u8]) -> &[u8] {
    let message = || {
        let rest = text.strip_prefix(b"sandbox:")?;
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        rest.get(digits..)?.strip_prefix(b": ")
    };
    message().unwrap_or(text)
}

/// Returns the script location that called the running function, such as `user_script:3: `.
fn place(lua: &Lua) -> Option<String> {
    (1..FRAMES_MAX).find_map(|level| {
        let frame = lua.inspect_stack(level, |frame| {
            let source = frame.source();
            let ours = source.source.is_some_and(|source| source == SANDBOX_NAME);
            (!ours).then(|| Some(format!("{}:{}: ", source.short_src?, frame.current_line()?)))
        });
        // Skip our own frames, and stop when there are no more.
        frame.unwrap_or(Some(None))
    })?
}

/// Returns the script location of an error, such as `@user_script:3`. The error handler calls this
/// one frame above the function that raised the error.
pub(crate) fn origin(lua: &Lua) -> Option<String> {
    let mut natives = 0;
    for level in 1..FRAMES_MAX {
        let (source, line, native) = lua.inspect_stack(level, |frame| {
            let source = frame.source();
            let name = source.source.as_deref().unwrap_or_default();
            // The name of a chunk from `loadstring` is its whole text.
            let name = String::from_utf8_lossy(cut(name.as_bytes())).into_owned();
            (name, frame.current_line(), source.what == "C")
        })?;
        // After a tail call such as `return string.gsub(..)`, Lua does not know the caller.
        if source == SANDBOX_NAME || source == "=(tail call)" {
            continue;
        }
        // An error in a native function is reported at its caller.
        if native && natives == 0 {
            natives += 1;
            continue;
        }
        let line = line.map_or_else(|| "-1".to_owned(), |line| line.to_string());
        return Some(format!("{source}:{line}"));
    }
    None
}
