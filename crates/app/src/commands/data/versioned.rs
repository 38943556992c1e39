//! Implements the `--versioned` mode of `get`, `set` and `del` by sending `VKV.*` commands.

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::time::Duration;

use quorate_api::duration::{self, SECOND};
use quorate_api::limits::{KEY_BYTES_MAX, LEASE_SECONDS_MAX, LEASE_SECONDS_MIN};
use quorate_api::versioned::{
    Changes, DeleteRange, EventKind, KeyRange, KeyValue, LeaseGrant, Op, OpResponse, Put,
    RangeRequest, Refusal, Request, Txn,
};
use quorate_api::{Reply, ReplyError};
use quorate_client::halt::Outcome;
use quorate_client::progress::say;
use quorate_client::redis::Cluster;
use quorate_client::shown;
use quorate_resp::Value;

use super::selection::Selection;
use crate::failure::Failure;
use crate::settings;
use crate::settings::layers::Layers;

/// A node's response to a request, which may be a refusal.
type NodeResponse<R> = Outcome<Result<<R as Request>::Response, Refusal>>;

fn reply(value: Value) -> Reply {
    match value {
        Value::Error(text) => Reply::Error(ReplyError::from_spelled(text)),
        Value::Int(number) => Reply::Int(number),
        Value::Bulk(bytes) => Reply::Bulk(bytes),
        Value::Array(items) => Reply::Array(items.into_iter().map(reply).collect()),
        Value::Nil => Reply::Nil,
        // No valid response contains this value, so parsing rejects it as unexpected.
        _ => Reply::Ok,
    }
}

/// Sends a read, and retries on the next node after a failure.
pub(super) fn read<R: Request>(nodes: &mut Cluster, request: &R) -> NodeResponse<R> {
    let value = nodes.read(&Vec::from_iter(request.args().as_args().iter_from(0)))?;
    Ok(R::parse(reply(value)))
}

/// Sends a write, which is never retried if it may have taken effect.
fn write<R: Request>(nodes: &mut Cluster, request: &R) -> NodeResponse<R> {
    let value = nodes.write(&Vec::from_iter(request.args().as_args().iter_from(0)))?;
    Ok(R::parse(reply(value)))
}

/// Returns a request for the keys in `range` without their values.
pub(super) fn names(range: KeyRange) -> RangeRequest {
    RangeRequest { keys_only: true, ..RangeRequest::new(range) }
}

/// Returns the value of `--revision`, or 0 for the current revision.
pub(super) fn revision(layers: &Layers) -> Result<i64, Failure> {
    let given = layers.parse("revision", |it| settings::number(it, 1..=i64::MAX.unsigned_abs()))?;
    Ok(given.unwrap_or(0).cast_signed())
}

fn overtaken() -> Failure {
    Failure::other(
        "the output is incomplete, because the revision being read was compacted. Run the command \
         again",
    )
}

/// Reads the keys of `request` page by page, and passes them to `take`. All pages are read at the
/// same revision, which is returned.
pub(super) fn each(
    nodes: &mut Cluster,
    mut request: RangeRequest,
    mut take: impl FnMut(&KeyValue) -> io::Result<ControlFlow<()>>,
) -> Result<i64, Failure> {
    request.limit = if request.keys_only { 1000 } else { 100 };
    let start = request.range.key.clone();
    loop {
        let page = match read(nodes, &request)? {
            // The reply would take too much of the node's memory.
            Err(Refusal::NoSpace(_)) if request.limit > 1 => {
                request.limit /= 10;
                continue;
            }
            Err(Refusal::Compacted { .. }) if request.range.key != start => return Err(overtaken()),
            answer => answer?,
        };
        if request.revision == 0 {
            request.revision = page.revision;
        }
        for kv in &page.kvs {
            if take(kv)?.is_break() {
                return Ok(request.revision);
            }
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(request.revision) };
        request.range.key = match last.key.len() {
            ..KEY_BYTES_MAX => [&*last.key, b"\0"].concat().into(),
            // Appending a zero byte would exceed the key size limit, so continue after all keys
            // with this prefix.
            _ => KeyRange::prefix(last.key.clone()).range_end,
        };
    }
}

/// Prints the value of a key, the keys with a prefix, or their history. Returns false if nothing
/// was found.
pub(super) fn get(
    layers: &Layers,
    nodes: &mut Cluster,
    range: KeyRange,
    out: &mut dyn Write,
) -> Result<bool, Failure> {
    let request = RangeRequest { revision: revision(layers)?, ..RangeRequest::new(range) };
    if layers.is_on("history")? {
        return history(nodes, &request, out);
    }
    let (is_single, mut is_found) = (request.range.is_single(), false);
    each(nodes, request, |kv| {
        is_found = true;
        if is_single {
            super::print(&kv.value, out)?;
        } else {
            writeln!(out, "{} {}", shown::plain(&kv.key), shown::plain(&kv.value))?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(is_found)
}

/// Prints the changes up to the revision of `request`, as `quorate watch` does. The changes come
/// from the history of all keys, because a deleted key can be found only there.
fn history(
    nodes: &mut Cluster,
    request: &RangeRequest,
    out: &mut dyn Write,
) -> Result<bool, Failure> {
    let present = read(nodes, &RangeRequest { limit: 1, keys_only: true, ..request.clone() })??;
    let last = if request.revision == 0 { present.revision } else { request.revision };
    let mut is_found = false;
    let mut print = |kind, KeyValue { key, value, mod_revision, .. }: &KeyValue| {
        is_found = true;
        let key = shown::plain(key);
        match kind {
            EventKind::Put => writeln!(out, "{mod_revision} put {key} {}", shown::plain(value)),
            EventKind::Delete => writeln!(out, "{mod_revision} delete {key}"),
        }
    };
    let range = request.range.clone();
    let mut changes = Changes { range, start_revision: 1, ..Changes::default() };
    while changes.start_revision <= last {
        changes.start_revision = match read(nodes, &changes)? {
            Err(Refusal::Compacted { revision: oldest }) if changes.start_revision == 1 => {
                say(&format!("the history before revision {oldest} is compacted"));
                // Of the compacted history, only the last value of each key remains.
                each(
                    nodes,
                    RangeRequest { revision: oldest.min(last), ..request.clone() },
                    |kv| {
                        let printed = (kv.mod_revision < oldest).then(|| print(EventKind::Put, kv));
                        printed.transpose().map(|_| ControlFlow::Continue(()))
                    },
                )?;
                oldest
            }
            Err(Refusal::Compacted { .. }) => return Err(overtaken()),
            answer => {
                let page = answer?;
                let mut events = page.events.iter().filter(|it| it.kv.mod_revision <= last);
                events.try_for_each(|event| print(event.kind, &event.kv))?;
                page.next_revision
            }
        };
    }
    Ok(is_found)
}

/// The lease that a new key gets.
pub(super) enum LeaseChoice {
    /// An existing lease, or 0 for no lease.
    Given(i64),
    /// A new lease with this TTL in seconds.
    New(i64),
}

impl LeaseChoice {
    pub(super) fn of(layers: &Layers) -> Result<Self, Failure> {
        let [least, most] = [LEASE_SECONDS_MIN, LEASE_SECONDS_MAX]
            .map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
        let ttl = |text: &str| duration::parse_seconds(text, Some(SECOND), least..=most);
        let id = |text: &str| {
            let id = text.parse().ok().filter(|id| *id != 0);
            id.ok_or_else(|| "expected a lease ID, as listed by `quorate leases`".into())
        };
        match (layers.parse("ttl", ttl)?, layers.parse("lease", id)?) {
            (Some(_), Some(_)) => Err(Failure::usage("--ttl and --lease cannot be combined")),
            (Some(ttl), None) => Ok(Self::New(ttl.as_secs().cast_signed())),
            (None, id) => Ok(Self::Given(id.unwrap_or(0))),
        }
    }
}

/// Writes a key.
pub(super) fn set(nodes: &mut Cluster, mut put: Put, lease: &LeaseChoice) -> Result<(), Failure> {
    put.lease = match *lease {
        LeaseChoice::Given(id) => id,
        LeaseChoice::New(ttl) => {
            let granted = write(nodes, &LeaseGrant { ttl, id: 0 }).map_err(Failure::from);
            let failed = |why| {
                Failure::other(format!(
                    "the key is unchanged, because creating its lease failed: {why}"
                ))
            };
            granted.and_then(|answer| Ok(answer?)).map_err(failed)?.id
        }
    };
    let answer = write(nodes, &put)?;
    if answer.is_err() && matches!(lease, LeaseChoice::New(_)) {
        // Revoke the unused lease. WITHIN without a pattern revokes only a lease without keys, so
        // it needs no key permissions and keeps the lease if the key was written after all. If the
        // revocation fails, the lease eventually expires.
        drop(nodes.write(&[b"VKV.LEASE", b"REVOKE", put.lease.to_string().as_bytes(), b"WITHIN"]));
    }
    Ok(answer.map(drop)?)
}

/// Deletes keys in one revision, and counts them.
pub(super) fn del(nodes: &mut Cluster, keys: &[Selection]) -> Result<i64, Failure> {
    let delete = |keys: &Selection| DeleteRange { range: keys.range.clone(), prev_kv: false };
    if let [keys] = keys {
        return Ok(write(nodes, &delete(keys))??.deleted);
    }
    let success = keys.iter().map(delete).map(Op::DeleteRange).collect();
    let done = write(nodes, &Txn { success, ..Txn::default() })??;
    let count = |it: &OpResponse| if let OpResponse::DeleteRange(it) = it { it.deleted } else { 0 };
    Ok(done.responses.iter().map(count).sum())
}
