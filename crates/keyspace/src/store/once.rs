//! Implements the idempotency table, which maps each (client, sequence number) pair to a
//! fingerprint of the request and to its reply.
//!
//! A request that is retried within the retention window receives the stored reply and is not
//! applied again. Records expire by the timestamps of log entries, never by a local clock, so all
//! replicas remove the same records. To bound the table, the oldest records are also removed when
//! their number or total size exceeds a limit.

use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::reply::ReplyCause;
use quorate_api::{ErrorCode, Reply};
use quorate_engine::EngineError;

use crate::layout::codec::Decoder;
use crate::layout::reply_codec;
use crate::layout::space::{KeyBuf, damaged};
use crate::layout::system_space;
use crate::store::Store;
use crate::store::shares;

/// How long a request is remembered, measured by the timestamps of entries.
pub const ONCE_WINDOW_MS: u64 = 15 * 60 * 1000;
/// The maximum number of stored requests. Beyond this, the oldest request is removed early.
pub const ONCE_RECORDS_MAX: u64 = 1 << 20;
/// The maximum total size of all records. Beyond this, the oldest request is removed early.
pub const ONCE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The largest reply that is stored; any value fits. If a reply is larger, a repeated request does
/// not get it, but learns that the write was done.
pub(crate) const REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 64 * 1024;

const _: () = assert!((REPLY_BYTES_MAX as u64) < ONCE_BYTES_MAX);

/// The counters of the idempotency table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DedupTable {
    /// The number of stored requests.
    records: u64,
    /// The total size of the requests' records, including their keys.
    bytes: u64,
    /// The number of the next request.
    next: u64,
}

impl DedupTable {
    /// The bytes of the system record: three words.
    pub(crate) fn encode(&self) -> Vec<u8> {
        [self.records, self.bytes, self.next].map(u64::to_be_bytes).concat()
    }

    /// The reverse of [`DedupTable::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut decoder = Decoder::new(bytes);
        let (records, bytes, next) = (decoder.u64()?, decoder.u64()?, decoder.u64()?);
        decoder.is_empty().then_some(Self { records, bytes, next })
    }
}

/// One request's entry in the table's arrival order: the request's timestamp, and the key of its
/// record.
struct RequestRecord {
    number: u64,
    timestamp_ms: u64,
    bytes: u64,
    key: Vec<u8>,
}

impl RequestRecord {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16 + self.key.len());
        bytes.extend_from_slice(&self.timestamp_ms.to_be_bytes());
        bytes.extend_from_slice(&self.bytes.to_be_bytes());
        bytes.extend_from_slice(&self.key);
        bytes
    }

    fn decode(order_key: &[u8], value: &[u8]) -> Result<Self, EngineError> {
        let (mut at, mut decoder) = (Decoder::new(order_key), Decoder::new(value));
        let decoded = (|| {
            at.u16()?;
            Some(Self {
                number: at.u64()?,
                timestamp_ms: decoder.u64()?,
                bytes: decoder.u64()?,
                key: decoder.rest().to_vec(),
            })
        })();
        decoded.ok_or_else(|| damaged("idempotency order"))
    }
}

/// The stored reply if the request is a repeat, or a Conflict error if its idempotency key was used
/// for another request; `None` if it is new.
pub(crate) fn before(
    store: &Store,
    key: &KeyBuf,
    fingerprint: u64,
) -> Result<Option<Reply>, EngineError> {
    let Some(stored) = store.engine().get(key.as_slice())? else { return Ok(None) };
    let mut decoder = Decoder::new(&stored);
    let asked = decoder.u64().ok_or_else(|| damaged("idempotency record"))?;
    if asked != fingerprint {
        let text = "the idempotency key was already used for another request";
        return Ok(Some(Reply::error(ErrorCode::Conflict, text)));
    }
    decoder.u64().ok_or_else(|| damaged("idempotency record"))?;
    if decoder.is_empty() {
        return Ok(Some(ReplyCause::ReplyNotStored.reply()));
    }
    let reply = reply_codec::decode(decoder.rest());
    reply.map(Some).ok_or_else(|| damaged("idempotency record"))
}

/// Stores the reply to a request.
pub(crate) fn after(
    store: &mut Store,
    key: &KeyBuf,
    fingerprint: u64,
    timestamp_ms: u64,
    reply: &Reply,
) -> Result<(), EngineError> {
    assert!(
        store.engine().get(key.as_slice())?.is_none(),
        "a request that is remembered is not executed again"
    );
    let number = store.system.once.get().next;
    let mut value = Vec::with_capacity(64);
    value.extend_from_slice(&fingerprint.to_be_bytes());
    value.extend_from_slice(&number.to_be_bytes());
    let head_bytes = value.len();
    // One reply must not evict most other requests.
    let share = usize::try_from(shares::share_of_requests(store.system.memory_limit) / 16);
    if !reply_codec::encode(reply, &mut value, share.unwrap_or(usize::MAX).min(REPLY_BYTES_MAX)) {
        value.truncate(head_bytes);
    }
    value.shrink_to_fit();
    let bytes = length(key.as_slice()) + length(&value);
    let remembered = RequestRecord { number, timestamp_ms, bytes, key: key.as_slice().to_vec() };
    store.put(key.as_slice(), value.into())?;
    store.put(system_space::once_order_key(number).as_slice(), remembered.encode().into())?;
    let table = store.system.once.change();
    table.next += 1;
    table.records += 1;
    table.bytes += bytes;
    fit(store)
}

/// Returns the numbers of all remembered requests, the oldest first.
pub(crate) fn numbers(store: &Store) -> std::ops::Range<u64> {
    let DedupTable { records, next, .. } = *store.system.once.get();
    next.saturating_sub(records)..next
}

/// Appends the request `number` of `from` to the table of `to`, unless that table already has its
/// idempotency key. Returns the size of the request's record.
pub(crate) fn copy(from: &Store, number: u64, to: &mut Store) -> Result<usize, EngineError> {
    let order = system_space::once_order_key(number);
    let stored = from.engine().get(order.as_slice())?;
    let stored = stored.ok_or_else(|| damaged("idempotency order"))?;
    let remembered = RequestRecord::decode(order.as_slice(), &stored)?;
    let mut key = KeyBuf::EMPTY;
    key.push(&remembered.key);
    let record = from.engine().get(key.as_slice())?;
    let record = record.ok_or_else(|| damaged("idempotency record"))?;
    let fingerprint = Decoder::new(&record).u64().ok_or_else(|| damaged("idempotency record"))?;
    if before(to, &key, fingerprint)?.is_none()
        && let Some(reply) = before(from, &key, fingerprint)?
    {
        after(to, &key, fingerprint, remembered.timestamp_ms, &reply)?;
    }
    Ok(record.len())
}

/// Removes the oldest requests until the table is within its limits and its share of the memory.
pub(crate) fn fit(store: &mut Store) -> Result<(), EngineError> {
    let share = shares::share_of_requests(store.system.memory_limit);
    trim(store, |table| {
        table.records > ONCE_RECORDS_MAX
            || table.bytes > ONCE_BYTES_MAX
            || (table.records > 1 && table.bytes + table.records * shares::OVERHEAD_BYTES > share)
    })
}

fn trim(store: &mut Store, is_too_large: impl Fn(&DedupTable) -> bool) -> Result<(), EngineError> {
    while is_too_large(store.system.once.get()) {
        let Some(oldest) = oldest(store)? else { return Err(damaged("idempotency order")) };
        forget(store, &oldest)?;
    }
    Ok(())
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

/// The oldest remembered request. Requests are numbered without gaps, and only the oldest is ever
/// removed. Its key is therefore known, and no search is needed.
fn oldest(store: &Store) -> Result<Option<RequestRecord>, EngineError> {
    let DedupTable { records, next, .. } = *store.system.once.get();
    if records == 0 {
        return Ok(None);
    }
    let key = system_space::once_order_key(next.saturating_sub(records));
    let stored = store.engine().get(key.as_slice())?;
    stored.map(|stored| RequestRecord::decode(key.as_slice(), &stored)).transpose()
}

fn forget(store: &mut Store, remembered: &RequestRecord) -> Result<(), EngineError> {
    store.delete(&remembered.key)?;
    store.delete(system_space::once_order_key(remembered.number).as_slice())?;
    let table = store.system.once.change();
    table.records = table.records.saturating_sub(1);
    table.bytes = table.bytes.saturating_sub(remembered.bytes);
    Ok(())
}

/// The oldest request, if it is outside of the window at `now_ms`.
fn overdue(store: &Store, now_ms: u64) -> Result<Option<RequestRecord>, EngineError> {
    let is_out =
        |oldest: &RequestRecord| oldest.timestamp_ms.saturating_add(ONCE_WINDOW_MS) <= now_ms;
    Ok(oldest(store)?.filter(is_out))
}

/// True when the oldest request is outside of the window at `now_ms`.
pub(crate) fn due(store: &Store, now_ms: u64) -> Result<bool, EngineError> {
    Ok(overdue(store, now_ms)?.is_some())
}

/// Removes up to `budget` requests outside of the window; returns their number.
pub(crate) fn evict(store: &mut Store, now_ms: u64, budget: usize) -> Result<usize, EngineError> {
    let mut evicted = 0;
    while evicted < budget
        && let Some(overdue) = overdue(store, now_ms)?
    {
        forget(store, &overdue)?;
        evicted += 1;
    }
    Ok(evicted)
}

#[cfg(test)]
mod tests;
