//! `quorate get`, `set` and `del`: one key, without another program.

pub(crate) mod keys;
mod prompt;
pub(crate) mod shell;

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::time::Duration;

use quorate_api::duration::{self, MILLISECOND, SECOND};
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_client::redis::unexpected;
use quorate_client::shown;
use quorate_env::mux::Protocol;
use quorate_resp::Value;

use crate::failure::Failure;
use crate::flags::{DEL, GET, SET};
use crate::settings::layers::{Layer, Layers};
use crate::settings::tool;

fn key(layers: &Layers) -> &[u8] {
    layers.get("key").map_or("", |given| given.text).as_bytes()
}

/// `quorate get`.
///
/// # Errors
/// There is no such string.
pub(crate) fn get(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(GET, flags, Protocol::Resp)?;
    let name = shown::plain(key(&layers));
    match tool::redis(&layers)?.read(&[b"GET", key(&layers)])? {
        Value::Bulk(value) if io::stdout().is_terminal() => {
            writeln!(out, "{}", shown::text(&value))?;
        }
        Value::Bulk(value) => out.write_all(&value)?,
        Value::Nil => return Err(Failure::other(format!("there is no key {name}"))),
        Value::Error(why) if why.starts_with("WRONGTYPE") => {
            return Err(Failure::other(format!(
                "{name} is no string: `quorate shell` reads all types"
            )));
        }
        other => return Err(unexpected(&other).into()),
    }
    Ok(())
}

/// `quorate set`.
///
/// # Errors
/// It has not taken effect, or may not have.
pub(crate) fn set(flags: Layer) -> Result<(), Failure> {
    let given = flags.get("value").map(Vec::from);
    let layers = tool::layers(SET, flags, Protocol::Resp)?;
    let ttl = layers.parse("ttl", |text| {
        let range = MILLISECOND..=Duration::from_secs(u32::MAX.into());
        duration::parse(text, Some(SECOND), range).map(|time| time.as_millis().to_string())
    })?;
    let mut nodes = tool::redis(&layers)?;
    let value = given.map_or_else(standard_input, Ok)?;
    let mut words = vec![b"SET", key(&layers), &value];
    words.extend(ttl.iter().flat_map(|ms| [b"PX", ms.as_bytes()]));
    match nodes.write(&words)? {
        Value::Simple(_) => Ok(()),
        other => Err(unexpected(&other).into()),
    }
}

fn standard_input() -> Result<Vec<u8>, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::usage("give a VALUE, or redirect the input"));
    }
    let mut value = Vec::new();
    let read = io::stdin().lock().take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut value);
    match read.map_err(|error| Failure::other(format!("can't read the input: {error}")))? {
        ..=VALUE_BYTES_MAX => Ok(value),
        _ => Err(Failure::other(format!("a value has at most {VALUE_BYTES_MAX} bytes"))),
    }
}

/// `quorate del`.
///
/// # Errors
/// It has not taken effect, or may not have.
pub(crate) fn del(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(DEL, flags, Protocol::Resp)?;
    match tool::redis(&layers)?.write(&[b"DEL", key(&layers)])? {
        Value::Int(count) => Ok(writeln!(out, "{count}")?),
        other => Err(unexpected(&other).into()),
    }
}
