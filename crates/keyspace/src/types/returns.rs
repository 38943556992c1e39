//! Preserves the TTL of a list or sorted set that a pop empties, in case the popped element is not
//! delivered and returns (`docs/design/blocking-commands.md`).

use quorate_api::{Kind, Reply};
use quorate_engine::EngineError;

use crate::context::applying::WriteContext;
use crate::context::stop::CommandResult;
use crate::layout::record::RecordSummary;
use crate::store::{KeyLocation, tombstones};

/// Deletes the collection `old`, which has lost its last element.
pub(super) fn remove_emptied(
    on: &mut WriteContext<'_>,
    place: &KeyLocation<'_>,
    old: &RecordSummary,
    kind: Kind,
) -> Result<(), EngineError> {
    on.remove(place, old)?;
    match old.expire_ms() {
        Some(expire_ms) if matches!(kind, Kind::List | Kind::Zset) => {
            tombstones::remember_expiry(on.store, place.db, place.key, expire_ms)
        }
        _ => Ok(()),
    }
}

/// Runs `put_back`, which returns elements to `key`. If that recreates the key, the key gets its
/// former expiry time. Does nothing after that time, because the elements would have expired.
pub(super) fn with_former_expiry(
    on: &mut WriteContext<'_>,
    key: &[u8],
    put_back: impl FnOnce(&mut WriteContext<'_>) -> CommandResult,
) -> CommandResult {
    let place = on.place(key);
    let expire_ms = match on.find_brief(&place)? {
        Some(_) => None,
        None => tombstones::former_expiry(on.store, on.db, key)?,
    };
    if expire_ms.is_some_and(|expire_ms| expire_ms <= on.expiry_clock()) {
        return Ok(Reply::Int(0));
    }
    let reply = put_back(on)?;
    if expire_ms.is_some()
        && let Some(record) = on.find(&place)?
    {
        on.set_expiry(&place, record, expire_ms)?;
    }
    Ok(reply)
}
