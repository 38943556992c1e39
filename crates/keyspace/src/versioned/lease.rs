//! Implements etcd's leases and the replicated clock by which they expire.
//!
//! The lease clock advances only through VKV.TICK commands in the log. It does not use the
//! timestamps of log entries, because they can advance too quickly (`docs/design/etcd.md`).

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::glob::Pattern;
use quorate_api::limits::{
    LEASE_END_BYTES_MAX, LEASE_SECONDS_MAX, LEASE_SECONDS_MIN, LEASE_STEP_MS_MAX,
};
use quorate_api::versioned::parse::{Lease as Request, PermittedKeys};
use quorate_api::versioned::{
    Header, LeaseGrant, LeaseKeepAlive, LeaseListResponse, LeaseResponse, LeaseRevoke,
    LeaseTimeToLive, LeaseTimeToLiveResponse, RangeSet, Refusal, Response as _,
};
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, Reader};

use super::layout;
use super::view::{Order, View, continue_if, visit, visit_prefix};
use super::writer::{KeyToDelete, Writer};
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::codec::numbers;
use crate::layout::copies::ELEMENT_BYTES;
use crate::layout::space::{DEADLINES, KeyBuf, LEASES, damaged};
use crate::layout::versioned_state::State;
use crate::store::Store;

/// The maximum number of leases that expire in one step of the lease clock. The others expire in
/// later steps.
const ENDED_MAX: usize = 1024;
/// Once a step of the lease clock has deleted this many bytes, it expires no further lease.
const ENDED_BYTES_MAX: usize = LEASE_END_BYTES_MAX / 4;
/// The overhead of each key, besides its name and its record, in the size limits for deleting the
/// keys of a lease.
const KEY_BYTES: usize = 512;
/// The work limit for matching the keys of a lease against the permitted key patterns that the
/// command's WITHIN option lists.
const MATCH_STEPS_MAX: usize = 1 << 23;
/// The maximum number of keys of a lease whose permissions a renewal checks. A renewal must stay
/// cheap however many keys there are.
const RENEWED_KEYS_CHECKED: usize = 128;
/// The TTL that marks an expired lease with more keys than one step deletes. Such a lease cannot be
/// renewed.
const ENDING: i64 = 0;
/// Ids that the cluster chooses stay below this, so that JavaScript and Lua hold them exactly.
const CHOSEN_ID_END: u64 = 1 << 53;

/// The record of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    ttl: i64,
    deadline_ms: i64,
}

/// The lease, unless it has ended.
pub(super) fn find(reader: &dyn Reader, id: i64) -> Result<Option<Lease>, EngineError> {
    Ok(record(reader, id)?.filter(|lease| lease.ttl != ENDING))
}

fn record(reader: &dyn Reader, id: i64) -> Result<Option<Lease>, EngineError> {
    let record = reader.get(layout::lease(id).as_slice())?;
    record.map(|record| Lease::decode(&record)).transpose()
}

impl Lease {
    fn decode(record: &[u8]) -> Result<Self, EngineError> {
        numbers(record).map(|[ttl, deadline_ms]| Self { ttl, deadline_ms })
    }

    fn save(self, store: &mut Store, id: i64) -> Result<(), EngineError> {
        let record = [self.ttl, self.deadline_ms].map(i64::to_be_bytes);
        store.put_copy(layout::lease(id).as_slice(), record.as_flattened())
    }
}

/// The TTL that a lease gets if it asks for `seconds`.
pub(super) fn granted(seconds: i64) -> Result<i64, Refusal> {
    if seconds > LEASE_SECONDS_MAX {
        return Err(Refusal::LeaseTtlTooLarge);
    }
    Ok(seconds.max(LEASE_SECONDS_MIN))
}

/// Sets a lease's deadline, replacing the deadline of `old`. The lease lasts `LEASE_STEP_MS_MAX`
/// longer than its TTL, because the next advance of the lease clock may include time from before
/// this call.
pub(super) fn start(
    store: &mut Store,
    state: &mut State,
    (id, ttl): (i64, i64),
    old: Option<Lease>,
) -> Result<(), EngineError> {
    let deadline_ms = state.clock_ms + ttl * 1000 + LEASE_STEP_MS_MAX;
    match old {
        Some(old) => store.delete(layout::deadline(old.deadline_ms, id).as_slice())?,
        None => state.leases += 1,
    }
    state.first_deadline_ms = state.first_deadline_ms.min(deadline_ms);
    store.put_copy(layout::deadline(deadline_ms, id).as_slice(), b"")?;
    Lease { ttl, deadline_ms }.save(store, id)
}

/// Gives every lease its whole TTL again.
pub(crate) fn renew_all(store: &mut Store, state: &mut State) -> Result<(), EngineError> {
    let (mut records, space) = (Vec::new(), KeyBuf::new(LEASES));
    store.metered().visit(space.as_slice(), &space.end(), &mut |key, record| {
        records.push((key.to_vec(), Lease::decode(record)));
        ControlFlow::Continue(())
    })?;
    for (key, lease) in records {
        let ([id], lease) = (layout::numbers_of_key(&key)?, lease?);
        if lease.ttl != ENDING {
            start(store, state, (id, lease.ttl), Some(lease))?;
        }
    }
    Ok(())
}

/// VKV.LEASE GRANT.
pub(super) fn grant(writer: &mut Writer<'_>, grant: LeaseGrant) -> CommandResult {
    let ttl = granted(grant.ttl)?;
    let chosen = (writer.random % CHOSEN_ID_END).cast_signed().max(1);
    let mut id = if grant.id == 0 { chosen } else { grant.id };
    while record(writer.store.metered(), id)?.is_some() {
        if grant.id != 0 {
            return Err(Refusal::LeaseExists.into());
        }
        id += 1;
    }
    start(writer.store, &mut writer.state, (id, ttl), None)?;
    Ok(LeaseResponse { revision: writer.state.revision, id, ttl }.into_reply())
}

/// VKV.LEASE KEEPALIVE.
pub(super) fn keep_alive(
    writer: &mut Writer<'_>,
    LeaseKeepAlive { id }: LeaseKeepAlive,
    within: Option<&PermittedKeys>,
) -> CommandResult {
    if within.is_some() {
        let mut checked = 0;
        visit_keys(writer.store.metered(), id, within, |_| {
            checked += 1;
            Ok(continue_if(checked < RENEWED_KEYS_CHECKED))
        })?;
    }
    let found = find(writer.store.metered(), id)?;
    if let Some(lease) = found {
        start(writer.store, &mut writer.state, (id, lease.ttl), found)?;
    }
    let ttl = found.map_or(0, |lease| lease.ttl);
    Ok(LeaseResponse { revision: writer.state.revision, id, ttl }.into_reply())
}

/// VKV.LEASE REVOKE.
pub(super) fn revoke(
    writer: &mut Writer<'_>,
    LeaseRevoke { id }: LeaseRevoke,
    within: Option<&PermittedKeys>,
) -> CommandResult {
    let lease = find(writer.store.metered(), id)?.ok_or(Refusal::LeaseNotFound)?;
    let (keys, bytes) = first_keys(writer, id, within)?;
    if bytes > LEASE_END_BYTES_MAX {
        let why = "this lease has too much data to be revoked at once";
        return Err(Reply::err(format!("{why}; delete its keys first, or let it end")).into());
    }
    end(writer, (id, lease.deadline_ms), keys)?;
    Ok(Header { revision: writer.state.revision }.into_reply())
}

/// Visits the keys of a lease. If `within` is given, fails with a permission error at the first key
/// that matches none of its ranges and patterns.
fn visit_keys(
    reader: &dyn Reader,
    id: i64,
    within: Option<&PermittedKeys>,
    mut visitor: impl FnMut(&[u8]) -> Result<ControlFlow<()>, EarlyExit>,
) -> Result<(), EarlyExit> {
    let own = within.map(|PermittedKeys { ranges, patterns }| {
        let patterns = Vec::from_iter(patterns.iter().map(|it| Pattern::new(it)));
        (RangeSet::from_iter(ranges.iter().cloned()), patterns)
    });
    let mut steps = 0;
    let denied = |text: &str| EarlyExit::from(Refusal::PermissionDenied(text.to_owned()));
    visit_prefix(reader, &layout::lease_key(id, b""), &mut |key, _| {
        let Some((_, patterns)) = own.as_ref().filter(|(ranges, _)| !ranges.contains(key)) else {
            return visitor(key);
        };
        for pattern in patterns {
            steps = pattern.cost(key).max(1).saturating_add(steps);
            if steps > MATCH_STEPS_MAX {
                return Err(denied(
                    "Too many keys and patterns to check; use a user with all keys",
                ));
            }
            if pattern.matches(key) {
                return visitor(key);
            }
        }
        Err(denied("No permissions to access a key of this lease"))
    })
}

/// Returns the next keys to delete for the lease `id`, and their total size. The list ends with the
/// key that takes the size beyond [`LEASE_END_BYTES_MAX`], because the disk engine holds all keys
/// that one log entry deletes in memory, and a whole lease may not fit.
fn first_keys(
    writer: &Writer<'_>,
    id: i64,
    within: Option<&PermittedKeys>,
) -> Result<(Vec<KeyToDelete>, usize), EarlyExit> {
    let (mut names, mut bytes) = (Vec::new(), 0);
    visit_keys(writer.store.metered(), id, within, |key| {
        names.push(key.to_vec());
        bytes += KEY_BYTES + key.len();
        Ok(continue_if(bytes <= LEASE_END_BYTES_MAX))
    })?;
    let (mut keys, mut bytes) = (Vec::new(), 0);
    for name in names {
        let record = writer.get(&name)?.ok_or_else(|| damaged("key of a lease"))?;
        keys.push(KeyToDelete::new(&name, &record)?);
        bytes += KEY_BYTES + name.len() + record.len();
        if bytes > LEASE_END_BYTES_MAX {
            break;
        }
    }
    Ok((keys, bytes))
}

/// Deletes `keys` in one revision.
fn delete(writer: &mut Writer<'_>, keys: Vec<KeyToDelete>) -> Result<(), EngineError> {
    keys.into_iter().try_for_each(|key| writer.delete(key))?;
    writer.end_revision()
}

/// Removes a lease with all its `keys`.
fn end(
    writer: &mut Writer<'_>,
    (id, deadline_ms): (i64, i64),
    keys: Vec<KeyToDelete>,
) -> Result<(), EngineError> {
    writer.store.delete(layout::lease(id).as_slice())?;
    writer.store.delete(layout::deadline(deadline_ms, id).as_slice())?;
    writer.state.leases -= 1;
    delete(writer, keys)
}

/// Returns the lease clock after VKV.TICK. A step specifies a target time, not a duration, so a
/// step from a former leader does not count the same time again.
pub(super) fn clock_after(clock_ms: i64, args: Args<'_>) -> i64 {
    number::parse(args.at(1)).unwrap_or(0).clamp(clock_ms, clock_ms + LEASE_STEP_MS_MAX)
}

/// VKV.TICK `milliseconds`: advances the clock, and returns the number of leases that have expired
/// as a result.
pub(super) fn tick(writer: &mut Writer<'_>, args: Args<'_>) -> CommandResult {
    let clock_ms = clock_after(writer.state.clock_ms, args);
    writer.state.clock_ms = clock_ms;
    if clock_ms < writer.state.first_deadline_ms {
        return Ok(Reply::Int(0));
    }
    // Start at the first deadline, so that the disk engine need not skip earlier, deleted records.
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
    let (leases, mut deleted_bytes) = (writer.state.leases, 0);
    for (id, deadline_ms) in due {
        if deleted_bytes < ENDED_BYTES_MAX {
            let (keys, bytes) = first_keys(writer, id, None)?;
            deleted_bytes += bytes;
            if bytes <= LEASE_END_BYTES_MAX {
                end(writer, (id, deadline_ms), keys)?;
                continue;
            }
            Lease { ttl: ENDING, deadline_ms }.save(writer.store, id)?;
            delete(writer, keys)?;
        }
        writer.state.first_deadline_ms = deadline_ms;
        break;
    }
    Ok(Reply::Int(leases - writer.state.leases))
}

/// Executes VKV.LEASE TTL and LIST. LIST sorts the leases by deadline if `lists_by_end` is true,
/// and by ID in older cluster formats.
pub(super) fn read(view: &View<'_>, request: &Request, lists_by_end: bool) -> CommandResult {
    match request {
        Request::TimeToLive(request, within) => time_to_live(view, *request, within.as_ref()),
        Request::List => list(view, lists_by_end),
        _ => Ok(Reply::err("a read can't write")),
    }
}

fn time_to_live(
    view: &View<'_>,
    request: LeaseTimeToLive,
    within: Option<&PermittedKeys>,
) -> CommandResult {
    let (revision, id) = (view.state.revision, request.id);
    let mut response = LeaseTimeToLiveResponse { revision, id, ttl: -1, ..Default::default() };
    let Some(lease) = find(view.reader, id)? else { return Ok(response.into_reply()) };
    // Some time has passed since the last step, so a fresh lease has less than its whole TTL.
    let left_ms = lease.deadline_ms - LEASE_STEP_MS_MAX - view.state.clock_ms - 1;
    (response.ttl, response.granted_ttl) = (left_ms.max(0) / 1000, lease.ttl);
    if request.keys {
        visit_keys(view.reader, id, within, |key| {
            response.keys.push(Bytes::copy_from_slice(key));
            (view.keep)(ELEMENT_BYTES + key.len()).map(ControlFlow::Continue)
        })?;
    }
    Ok(response.into_reply())
}

fn list(view: &View<'_>, by_end: bool) -> CommandResult {
    let mut leases = Vec::new();
    visit_prefix(view.reader, &KeyBuf::new(LEASES), &mut |id, record| {
        let (lease, [id]) = (Lease::decode(record)?, numbers(id)?);
        if lease.ttl != ENDING {
            leases.push((lease.deadline_ms, id));
        }
        (view.keep)(ELEMENT_BYTES).map(ControlFlow::Continue)
    })?;
    if by_end {
        leases.sort_by_key(|(deadline_ms, _)| *deadline_ms);
    }
    let leases = leases.into_iter().map(|(_, id)| id).collect();
    Ok(LeaseListResponse { revision: view.state.revision, leases }.into_reply())
}
