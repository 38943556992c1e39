//! Reads and writes the record of a document.

use quorate_api::Kind;
use quorate_engine::EngineError;
use quorate_json::Value;
use quorate_json::write::Change;

use crate::context::applying::WriteContext;
use crate::context::stop::{EarlyExit, wrong_type};
use crate::layout::record::{Record, RecordHeader, RecordSummary};
use crate::store::ElementCleanup;
use crate::store::event::KeyspaceEvent;

/// Returns the document in `record` in constant time, or the WRONGTYPE error for another type.
pub(crate) fn root<'a>(record: &'a Record<'_>) -> Result<Value<'a>, EarlyExit> {
    if record.kind() != Kind::Json {
        return Err(wrong_type());
    }
    // Invariant: only parsed or validated bytes are stored.
    Ok(Value::from_trusted(record.payload()))
}

/// Applies `change` to `key`, whose record is `old`, and emits `event`. The key keeps its TTL.
pub(super) fn save(
    on: &mut WriteContext<'_>,
    key: &[u8],
    old: Option<&RecordSummary>,
    change: Change,
    event: &'static str,
) -> Result<(), EngineError> {
    let place = on.place(key);
    match (change, old) {
        (Change::None, _) | (Change::Delete, None) => return Ok(()),
        (Change::Delete, Some(old)) => {
            on.store.remove(&place, old, ElementCleanup::Drop, on.revision)?;
        }
        (Change::Store(document), _) => {
            let expire_ms = old.and_then(RecordSummary::expire_ms);
            let head = RecordHeader { expire_ms, ..RecordHeader::new(Kind::Json, on.revision) };
            on.store.write_whole(&place, old, head, document.root().as_bytes())?;
        }
    }
    on.notify(&place, KeyspaceEvent::json(event));
    Ok(())
}
