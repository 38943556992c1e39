//! Leases, and their clock. The clock is in the log and moves only with VKV.TICK, because the
//! timestamps of entries may run too fast (`docs/decisions/0046`).

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::limits::{LEASE_SECONDS_MAX, LEASE_SECONDS_MIN, LEASE_STEP_MS_MAX};
use quorate_api::versioned::parse::Lease as Request;
use quorate_api::versioned::{
    Header, LeaseGrant, LeaseKeepAlive, LeaseListResponse, LeaseResponse, LeaseRevoke,
    LeaseTimeToLive, LeaseTimeToLiveResponse, Refusal, Response as _,
};
use quorate_api::{Args, Reply, glob};
use quorate_engine::{EngineError, Reader};

use super::layout;
use super::view::{Order, View, continue_if, visit, visit_prefix};
use super::writer::{Doomed, Writer};
use crate::copies::ELEMENT_BYTES;
use crate::number;
use crate::space::{DEADLINES, KeyBuf, LEASES, damaged};
use crate::stop::{Outcome, Stop};

/// The most leases that one step of the clock ends. The others end with the next steps.
const ENDED_MAX: usize = 1024;
/// Ids that the cluster chooses stay below this, so that JavaScript and Lua hold them exactly.
const CHOSEN_ID_END: u64 = 1 << 53;

/// The record of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    ttl: i64,
    deadline_ms: i64,
}

pub(super) fn find(reader: &dyn Reader, id: i64) -> Result<Option<Lease>, EngineError> {
    let record = reader.get(layout::lease(id).as_slice())?;
    let numbers = record.map(|record| layout::numbers(&record)).transpose()?;
    Ok(numbers.map(|[ttl, deadline_ms]| Lease { ttl, deadline_ms }))
}

/// The TTL that a lease gets if it asks for `seconds`.
pub(super) fn granted(seconds: i64) -> Result<i64, Refusal> {
    if seconds > LEASE_SECONDS_MAX {
        return Err(Refusal::LeaseTtlTooLarge);
    }
    Ok(seconds.max(LEASE_SECONDS_MIN))
}

/// Starts the time of a lease, in place of `old`. The next step of the clock may cover time before
/// this moment, so it gets one step more.
pub(super) fn start(
    writer: &mut Writer<'_>,
    id: i64,
    ttl: i64,
    old: Option<Lease>,
) -> Result<(), EngineError> {
    let deadline_ms = writer.state.clock_ms + ttl * 1000 + LEASE_STEP_MS_MAX;
    match old {
        Some(old) => writer.store.delete(layout::deadline(old.deadline_ms, id).as_slice())?,
        None => writer.state.leases += 1,
    }
    writer.state.first_deadline_ms = writer.state.first_deadline_ms.min(deadline_ms);
    writer.store.put_copy(layout::deadline(deadline_ms, id).as_slice(), b"")?;
    let record = [ttl, deadline_ms].map(i64::to_be_bytes);
    writer.store.put_copy(layout::lease(id).as_slice(), record.as_flattened())
}

/// VKV.LEASE GRANT.
pub(super) fn grant(writer: &mut Writer<'_>, grant: LeaseGrant) -> Outcome {
    let ttl = granted(grant.ttl)?;
    let chosen = (writer.random % CHOSEN_ID_END).cast_signed().max(1);
    let mut id = if grant.id == 0 { chosen } else { grant.id };
    while find(writer.store.metered(), id)?.is_some() {
        if grant.id != 0 {
            return Err(Refusal::LeaseExists.into());
        }
        id += 1;
    }
    start(writer, id, ttl, None)?;
    Ok(LeaseResponse { revision: writer.state.revision, id, ttl }.into_reply())
}

/// VKV.LEASE KEEPALIVE.
pub(super) fn keep_alive(
    writer: &mut Writer<'_>,
    LeaseKeepAlive { id }: LeaseKeepAlive,
) -> Outcome {
    let found = find(writer.store.metered(), id)?;
    if let Some(lease) = found {
        start(writer, id, lease.ttl, found)?;
    }
    let ttl = found.map_or(0, |lease| lease.ttl);
    Ok(LeaseResponse { revision: writer.state.revision, id, ttl }.into_reply())
}

/// VKV.LEASE REVOKE.
pub(super) fn revoke(
    writer: &mut Writer<'_>,
    LeaseRevoke { id }: LeaseRevoke,
    within: Option<&[Bytes]>,
) -> Outcome {
    let lease = find(writer.store.metered(), id)?.ok_or(Refusal::LeaseNotFound)?;
    end(writer, id, lease.deadline_ms, within)?;
    Ok(Header { revision: writer.state.revision }.into_reply())
}

/// Visits the keys of a lease. With `within`, each must match one of these patterns.
fn visit_keys(
    reader: &dyn Reader,
    id: i64,
    within: Option<&[Bytes]>,
    visitor: &mut dyn FnMut(&[u8]) -> Result<(), Stop>,
) -> Result<(), Stop> {
    visit_prefix(reader, &layout::lease_key(id, b""), &mut |key, _| {
        if within.is_some_and(|all| !all.iter().any(|it| glob::matches(it, key))) {
            let text = "No permissions to access a key of this lease".to_owned();
            return Err(Refusal::PermissionDenied(text).into());
        }
        visitor(key).map(ControlFlow::Continue)
    })
}

/// Removes a lease, and deletes its keys in one revision.
fn end(
    writer: &mut Writer<'_>,
    id: i64,
    deadline_ms: i64,
    within: Option<&[Bytes]>,
) -> Result<(), Stop> {
    let mut keys = Vec::new();
    visit_keys(writer.store.metered(), id, within, &mut |key| {
        keys.push(key.to_vec());
        Ok(())
    })?;
    for key in keys {
        let record = writer.get(&key)?.ok_or_else(|| damaged("key of a lease"))?;
        let doomed = Doomed::new(&key, &record)?;
        writer.delete(doomed)?;
    }
    writer.store.delete(layout::lease(id).as_slice())?;
    writer.store.delete(layout::deadline(deadline_ms, id).as_slice())?;
    writer.state.leases -= 1;
    Ok(writer.end_revision()?)
}

/// The clock after VKV.TICK. A step names the time to go to, so one that a former leader has
/// proposed adds nothing to those of the new one.
pub(super) fn clock_after(clock_ms: i64, args: Args<'_>) -> i64 {
    number::parse(args.at(1)).unwrap_or(0).clamp(clock_ms, clock_ms + LEASE_STEP_MS_MAX)
}

/// VKV.TICK `milliseconds`: advances the clock, and returns how many leases that has ended.
pub(super) fn tick(writer: &mut Writer<'_>, args: Args<'_>) -> Outcome {
    let clock_ms = clock_after(writer.state.clock_ms, args);
    writer.state.clock_ms = clock_ms;
    if clock_ms < writer.state.first_deadline_ms {
        return Ok(Reply::Int(0));
    }
    // Starting here passes no deleted records on a disk.
    let from = layout::deadline(writer.state.first_deadline_ms, 0);
    let (mut due, mut next_ms) = (Vec::new(), i64::MAX);
    let bounds = [from.as_slice(), &KeyBuf::new(DEADLINES).end()];
    visit(writer.store.metered(), bounds, Order::Ascending, &mut |key, _| {
        let [deadline_ms, id] = layout::numbers_of_key(key)?;
        let ends = deadline_ms <= clock_ms && due.len() < ENDED_MAX;
        if ends {
            due.push((id, deadline_ms));
        } else {
            next_ms = deadline_ms;
        }
        Ok(continue_if(ends))
    })?;
    writer.state.first_deadline_ms = next_ms;
    let leases = writer.state.leases;
    due.into_iter().try_for_each(|(id, deadline_ms)| end(writer, id, deadline_ms, None))?;
    Ok(Reply::Int(leases - writer.state.leases))
}

/// VKV.LEASE TTL and LIST.
pub(super) fn read(view: &View<'_>, request: &Request) -> Outcome {
    match request {
        Request::TimeToLive(request, within) => time_to_live(view, *request, within.as_deref()),
        Request::List => list(view),
        _ => Ok(Reply::err("a read can't write")),
    }
}

fn time_to_live(view: &View<'_>, request: LeaseTimeToLive, within: Option<&[Bytes]>) -> Outcome {
    let (revision, id) = (view.state.revision, request.id);
    let mut response = LeaseTimeToLiveResponse { revision, id, ttl: -1, ..Default::default() };
    if let Some(lease) = find(view.reader, id)? {
        // Some time has passed since the last step, so a fresh lease has less than its whole TTL.
        let left_ms = lease.deadline_ms - LEASE_STEP_MS_MAX - view.state.clock_ms - 1;
        (response.ttl, response.granted_ttl) = (left_ms.max(0) / 1000, lease.ttl);
    }
    if request.keys {
        visit_keys(view.reader, id, within, &mut |key| {
            response.keys.push(Bytes::copy_from_slice(key));
            (view.keep)(ELEMENT_BYTES + key.len())
        })?;
    }
    Ok(response.into_reply())
}

fn list(view: &View<'_>) -> Outcome {
    let mut leases = Vec::new();
    visit_prefix(view.reader, &KeyBuf::new(LEASES), &mut |id, _| {
        leases.extend(layout::numbers::<1>(id)?);
        (view.keep)(ELEMENT_BYTES).map(ControlFlow::Continue)
    })?;
    Ok(LeaseListResponse { revision: view.state.revision, leases }.into_reply())
}
