//! Implements `quorate leases` and `quorate locks`, which list the cluster's leases and locks.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::ControlFlow;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_api::duration;
use quorate_api::versioned::{
    KeyRange, KeyValue, LeaseList, LeaseTimeToLive, RangeRequest, Refusal, lock,
};
use quorate_client::shown;
use quorate_env::mux::Protocol;
use serde_json::{Value, json};

use super::selection::words;
use super::versioned::{each, names, read};
use crate::failure::Failure;
use crate::flags::{LEASES, LOCKS};
use crate::output::{self, Output, table};
use crate::settings::layers::Layer;
use crate::settings::tool;

/// Encodes `bytes` as the HTTP API does: as a string, or as `{"base64":".."}`.
fn binary(bytes: &[u8]) -> Value {
    let encoded = |_| json!({ "base64": BASE64_STANDARD.encode(bytes) });
    str::from_utf8(bytes).map_or_else(encoded, Value::from)
}

/// Prints `rows`, each of which has its cells and its JSON.
fn show(
    output: Output,
    (name, headings): (&str, &[&str]),
    rows: Vec<(Vec<String>, Value)>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (cells, objects): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    match output {
        Output::Table => writeln!(out, "{}", table::lines(headings, &cells).join("\n"))?,
        Output::Json => writeln!(out, "{:#}", json!({ name: objects }))?,
    }
    Ok(())
}

/// `quorate leases`.
///
/// # Errors
/// The leases can't be read.
pub(crate) fn leases(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(LEASES, flags, Protocol::Resp)?;
    let (output, mut nodes) = (output::chosen(&layers)?, tool::redis(&layers)?);
    let (mut rows, mut keys) = (Vec::new(), true);
    for id in read(&mut nodes, &LeaseList)??.leases {
        let lease = match read(&mut nodes, &LeaseTimeToLive { id, keys })? {
            // Stop requesting keys: every lease would be denied too, and add an audit log record.
            Err(Refusal::PermissionDenied(_)) if keys => {
                keys = false;
                read(&mut nodes, &LeaseTimeToLive { id, keys })??
            }
            answer => answer?,
        };
        // A negative TTL means that the lease has ended since it was listed.
        let Ok(left) = u64::try_from(lease.ttl).map(Duration::from_secs) else { continue };
        let named = match lease.keys.as_slice() {
            _ if !keys => "(not allowed)".to_owned(),
            [] => "(none)".to_owned(),
            [key] => shown::plain(key),
            [key, more @ ..] => format!("{} and {} more", shown::plain(key), more.len()),
        };
        let ttl = duration::show(Duration::from_secs(lease.granted_ttl.unsigned_abs()));
        let object = json!({
            "id": id.to_string(), "ttl": lease.granted_ttl, "remaining": lease.ttl,
            "keys": keys.then(|| Vec::from_iter(lease.keys.iter().map(|key| binary(key)))),
        });
        rows.push((vec![id.to_string(), ttl, duration::show(left), named], object));
    }
    show(output, ("leases", &["LEASE", "TTL", "REMAINING", "KEYS"]), rows, out)
}

/// Returns the name of the lock for which `kv` contends. Locks are not registered anywhere, so they
/// are recognized by the format of their keys.
fn lock_of(kv: &KeyValue) -> Option<&[u8]> {
    kv.key.strip_suffix(&*lock::key(b"", kv.lease)).filter(|_| kv.lease != 0)
}

/// `quorate locks`.
///
/// # Errors
/// The locks can't be read.
pub(crate) fn locks(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(LOCKS, flags, Protocol::Resp)?;
    let (output, mut nodes) = (output::chosen(&layers)?, tool::redis(&layers)?);
    let range = KeyRange::prefix(words(&layers, "start")?.concat());
    let (mut found, mut rows) = (BTreeSet::new(), Vec::new());
    let revision = each(&mut nodes, names(range), |kv| {
        found.extend(lock_of(kv).map(Vec::from));
        Ok(ControlFlow::Continue(()))
    })?;
    for name in found {
        let request = RangeRequest { revision, keys_only: true, ..lock::holder(&name) };
        let contenders = read(&mut nodes, &request)??;
        let Some(holder) = contenders.kvs.first() else { continue };
        let (lease, token) = (holder.lease.to_string(), holder.create_revision.to_string());
        let waiting = contenders.count - 1;
        let object = json!({
            "name": binary(&name), "key": binary(&holder.key), "lease": lease, "token": token,
            "waiting": waiting,
        });
        rows.push((vec![shown::plain(&name), lease, token, waiting.to_string()], object));
    }
    show(output, ("locks", &["LOCK", "LEASE", "TOKEN", "WAITING"]), rows, out)
}
