//! Implements `quorate get`, `set` and `del`, which access Redis keys and versioned keys without a
//! separate client program.

pub(crate) mod keys;
pub(crate) mod leases;
mod prompt;
pub(super) mod selection;
pub(crate) mod shell;
mod versioned;

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::time::Duration;

use quorate_api::Kind;
use quorate_api::duration::{self, MILLISECOND, SECOND};
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::versioned::Put;
use quorate_client::progress::say;
use quorate_client::redis::connection::text;
use quorate_client::redis::{Cluster, unexpected};
use quorate_client::shown;
use quorate_cluster::content::Content;
use quorate_env::mux::Protocol;
use quorate_resp::Value;

use self::selection::{Selection, hint, is_versioned, words};
use crate::commands::content::command_that_shows;
use crate::failure::Failure;
use crate::flags::{DEL, GET, SET};
use crate::settings::layers::Layer;
use crate::settings::tool;

fn print(value: &[u8], out: &mut dyn Write) -> io::Result<()> {
    if io::stdout().is_terminal() {
        writeln!(out, "{}", shown::text(value))
    } else {
        out.write_all(value)
    }
}

/// `quorate get`.
///
/// # Errors
/// The key does not exist, or holds neither a string nor a JSON document.
pub(crate) fn get(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(GET, flags, Protocol::Resp)?;
    let (key, is_prefix) = (words(&layers, "key")?.concat(), layers.is_on("prefix")?);
    let (keys, mut nodes) = (Selection::of_key(key.clone(), is_prefix), tool::redis(&layers)?);
    let is_found = if is_versioned(&layers)? {
        versioned::get(&layers, &mut nodes, keys.range.clone(), out)?
    } else {
        get_value(&mut nodes, &key, out)?
    };
    if is_found {
        return Ok(());
    }
    let which = if is_prefix { "that begins with " } else { "" };
    let hint = hint(&layers, &mut nodes, &[keys]).map(|hint| format!("; but {hint}"));
    let (name, hint) = (shown::plain(&key), hint.unwrap_or_default());
    Err(Failure::other(format!("there is no key {which}{name}{hint}")))
}

fn get_value(nodes: &mut Cluster, key: &[u8], out: &mut dyn Write) -> Result<bool, Failure> {
    let mut reply = nodes.read(&[b"GET", key])?;
    if matches!(&reply, Value::Error(why) if why.starts_with("WRONGTYPE")) {
        reply = read_other_type(nodes, key)?;
    }
    match reply {
        Value::Bulk(value) => Ok(print(&value, out).map(|()| true)?),
        Value::Nil => Ok(false),
        other => Err(unexpected(&other).into()),
    }
}

/// Reads a key that GET has rejected, or names the command that reads the key's data type.
fn read_other_type(nodes: &mut Cluster, key: &[u8]) -> Result<Value, Failure> {
    let name = text(&nodes.read(&[b"TYPE", key])?).unwrap_or_default();
    let command = match Kind::from_name(name.as_bytes()) {
        Some(Kind::Json) => return Ok(nodes.read(&[b"JSON.GET", key])?),
        // Another client has replaced or deleted the key since the first read.
        Some(Kind::String) => return Ok(nodes.read(&[b"GET", key])?),
        None if name == "none" => return Ok(Value::Nil),
        Some(kind @ (Kind::List | Kind::Set | Kind::Zset | Kind::Hash | Kind::Stream)) => {
            command_that_shows(Content::Keys(kind))
        }
        // The user may not run TYPE, or the node has a newer data type.
        None => "`quorate shell`",
    };
    let key = shown::plain(key);
    Err(Failure::other(format!("the key {key} does not hold a string; read it with {command}")))
}

/// `quorate set`.
///
/// # Errors
/// The write failed, or its outcome is unknown.
pub(crate) fn set(flags: Layer) -> Result<(), Failure> {
    let layers = tool::layers(SET, flags, Protocol::Resp)?;
    let (key, mut nodes) = (words(&layers, "key")?.concat(), tool::redis(&layers)?);
    let input = || standard_input("specify a VALUE, or provide the value on standard input");
    let value = || words(&layers, "value")?.pop().map_or_else(input, Ok);
    if is_versioned(&layers)? {
        let lease = versioned::LeaseChoice::of(&layers)?;
        return versioned::set(&mut nodes, Put::new(key, value()?), &lease);
    }
    let ttl = layers.parse("ttl", |text| {
        let range = MILLISECOND..=Duration::from_secs(u32::MAX.into());
        duration::parse(text, Some(SECOND), range).map(|time| time.as_millis().to_string())
    })?;
    let value = value()?;
    let mut words: Vec<&[u8]> = vec![b"SET", &key, &value];
    words.extend(ttl.iter().flat_map(|ms| [b"PX", ms.as_bytes()]));
    match nodes.write(&words)? {
        Value::Simple(_) => Ok(()),
        other => Err(unexpected(&other).into()),
    }
}

/// Reads a value from standard input. Fails with `advice` if standard input is a terminal.
fn standard_input(advice: &str) -> Result<Vec<u8>, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::usage(advice));
    }
    let mut value = Vec::new();
    let read = io::stdin().lock().take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut value);
    match read.map_err(|error| Failure::other(format!("can't read standard input: {error}")))? {
        ..=VALUE_BYTES_MAX => Ok(value),
        _ => Err(Failure::other(format!(
            "the value exceeds the maximum size of {VALUE_BYTES_MAX} bytes"
        ))),
    }
}

/// `quorate del`.
///
/// # Errors
/// The deletion failed, or its outcome is unknown.
pub(crate) fn del(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(DEL, flags, Protocol::Resp)?;
    let (keys, is_prefix) = (words(&layers, "key")?, layers.is_on("prefix")?);
    let selected = Vec::from_iter(keys.iter().map(|key| Selection::of_key(key.clone(), is_prefix)));
    let mut nodes = tool::redis(&layers)?;
    let count = if is_versioned(&layers)? {
        // In a script, an unset variable produces an empty key.
        if is_prefix && keys.iter().any(Vec::is_empty) {
            return Err(Failure::usage(
                "KEY is empty, so --prefix would delete all versioned keys; specify a non-empty \
                 prefix",
            ));
        }
        versioned::del(&mut nodes, &selected)?
    } else {
        let words = [b"DEL".as_slice()].into_iter().chain(keys.iter().map(Vec::as_slice));
        match nodes.write(&Vec::from_iter(words))? {
            Value::Int(count) => count,
            other => return Err(unexpected(&other).into()),
        }
    };
    writeln!(out, "{count}")?;
    if let Some(hint) = (count == 0).then(|| hint(&layers, &mut nodes, &selected)).flatten() {
        say(&format!("nothing was deleted; but {hint}"));
    }
    Ok(())
}
