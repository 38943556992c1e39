//! Implements the writes that can create a document: JSON.SET, JSON.MSET and JSON.MERGE.

use std::collections::BTreeMap;

use quorate_api::limits::JSON_MSET_BYTES_MAX;
use quorate_api::{Args, Reply};
use quorate_json::limits::DOCUMENT_BYTES_MAX;
use quorate_json::write::{self, Change, Condition, MemberOrder, Target};
use quorate_json::{Budget, Document, Value};

use super::{arguments, memory, root, stored};
use crate::context::applying::WriteContext;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::layout::record::{Record, RecordSummary};

/// The first cluster format with [`MemberOrder::Sequential`].
const SEQUENTIAL_MERGE_FORMAT: u64 = 6;

#[derive(Clone, Copy)]
enum Operation {
    Set(Condition),
    Merge(MemberOrder),
}

/// JSON.SET key path value [NX | XX].
pub(super) fn set(on: &mut WriteContext<'_>, args: Args<'_>, budget: &mut Budget) -> CommandResult {
    arguments::refuse_format(args, 4)?;
    let condition = match args.len() {
        4 => Condition::Always,
        5 if args.at(4).eq_ignore_ascii_case(b"NX") => Condition::IfMissing,
        5 if args.at(4).eq_ignore_ascii_case(b"XX") => Condition::IfExists,
        _ => return Ok(Reply::syntax()),
    };
    write_one(on, Operation::Set(condition), "json.set", args, budget)
}

/// JSON.MERGE key path value.
pub(super) fn merge(
    on: &mut WriteContext<'_>,
    args: Args<'_>,
    budget: &mut Budget,
) -> CommandResult {
    budget.charge_bytes(args.at(3).len())?;
    on.store.metered().keep_reply(memory::merge_bytes(args.at(3)))?;
    let order = if on.store.format() >= SEQUENTIAL_MERGE_FORMAT {
        MemberOrder::Sequential
    } else {
        MemberOrder::FirstMention
    };
    write_one(on, Operation::Merge(order), "json.merge", args, budget)
}

fn write_one(
    on: &mut WriteContext<'_>,
    operation: Operation,
    event: &'static str,
    args: Args<'_>,
    budget: &mut Budget,
) -> CommandResult {
    let record = on.find(&on.place(args.at(1)))?;
    let current = record.as_ref().map(root).transpose()?;
    let change = change(current, operation, [args.at(2), args.at(3)], budget)?;
    let reply = if change == Change::None { Reply::Nil } else { Reply::Ok };
    stored::save(on, args.at(1), record.as_ref().map(Record::brief), change, event)?;
    Ok(reply)
}

/// JSON.MSET key path value [key path value ...]. Each write sees the earlier ones, and nothing is
/// stored until all of them have succeeded.
pub(super) fn mset(
    on: &mut WriteContext<'_>,
    args: Args<'_>,
    budget: &mut Budget,
) -> CommandResult {
    if args.len() % 3 != 1 {
        return Ok(wrong_arity(on.name));
    }
    let size = |document: &Document| document.root().as_bytes().len();
    let mut pending = BTreeMap::<&[u8], (Option<RecordSummary>, Document)>::new();
    let mut pending_bytes = 0;
    for at in (1..args.len()).step_by(3) {
        let key = args.at(at);
        let record = on.find(&on.place(key))?;
        // A write without a match copies nothing, but its document may have been read from disk.
        budget.charge_bytes(record.as_ref().map_or(0, Record::payload_len))?;
        let current = match pending.get(key) {
            Some((_, document)) => Some(document.root()),
            None => record.as_ref().map(root).transpose()?,
        };
        let operation = Operation::Set(Condition::Always);
        let change = change(current, operation, [args.at(at + 1), args.at(at + 2)], budget)?;
        let Change::Store(document) = change else { continue };
        pending_bytes += size(&document);
        let replaced = pending.insert(key, (record.map(|record| *record.brief()), document));
        pending_bytes -= replaced.map_or(0, |(_, document)| size(&document));
        if pending_bytes > JSON_MSET_BYTES_MAX {
            return Ok(Reply::err(format!(
                "the documents of one JSON.MSET would exceed the limit of {JSON_MSET_BYTES_MAX} \
                 bytes; write fewer keys at a time"
            )));
        }
    }
    for key in args.iter_from(1).step_by(3) {
        if let Some((old, document)) = pending.remove(key) {
            stored::save(on, key, old.as_ref(), Change::Store(document), "json.mset")?;
        }
    }
    Ok(Reply::Ok)
}

/// Computes the effect of a write on the `current` document, which is `None` for a missing key.
fn change(
    current: Option<Value<'_>>,
    operation: Operation,
    [path, value]: [&[u8]; 2],
    budget: &mut Budget,
) -> Result<Change, EarlyExit> {
    let path = &arguments::path(Some(path), budget)?;
    let document = arguments::document(value, budget)?;
    let value = document.root();
    let bytes_max = DOCUMENT_BYTES_MAX;
    let change = match (current.map(|root| Target { root, path, bytes_max }), operation) {
        (Some(target), Operation::Set(condition)) => write::set(target, value, condition, budget),
        (Some(target), Operation::Merge(order)) => write::merge(target, value, order, budget),
        (None, Operation::Set(condition)) => {
            write::create(path, value, condition, bytes_max, budget)
        }
        (None, Operation::Merge(_)) => {
            write::create(path, value, Condition::Always, bytes_max, budget)
        }
    };
    Ok(change?)
}
