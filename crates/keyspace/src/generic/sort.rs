//! Implements SORT and SORT_RO, which sort the elements of a list, set or sorted set. They return
//! either the elements or the values of keys whose names are derived from the elements.
//!
//! The derived key names are not known in advance, so SORT itself is never written to the log. For
//! SORT with STORE, the leader sorts in a dry run, as it does for scripts, and logs the writes that
//! store the resulting list ([`stored`]).

mod order;
mod pattern;
mod request;

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use quorate_api::limits::{ARGS_MAX, OUTPUT_BYTES_MAX};
use quorate_api::{Args, CommandId as Id, Kind, Reply};

use self::order::{Sorter, too_much};
use self::pattern::Pattern;
use self::request::Request;
use crate::context::reading::ReadContext;
use crate::context::stop::wrong_type;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::generic::restore::FOR_SORT;
use crate::layout::copies::COPY_BYTES_MAX;
use crate::layout::record::Record;
use crate::types::dictionary::CollectionView;
use crate::types::{list, sorted_set};

/// How many elements are looked up together.
const CHUNK: usize = 256;

/// SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE
/// destination]. With STORE, this returns the elements to store.
pub(crate) fn sort(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let request = Request::parse(args, id == Id::Sort)?;
    let Some(record) = on.find(args.at(1))? else { return Ok(Reply::Array(Vec::new())) };
    let elements = if request.is_unsorted && record.kind() != Kind::Set {
        as_they_lie(on, &record, &request)?
    } else {
        in_order(on, &record, &request)?
    };
    if request.get.is_empty() {
        return Ok(Reply::Array(elements.into_iter().map(Reply::Bulk).collect()));
    }
    let (mut columns, mut bytes) = (Vec::with_capacity(request.get.len()), 0);
    for pattern in &request.get {
        let mut column = Vec::new();
        pattern.visit(on, &elements, &mut |_, value| {
            bytes +=
                size_of::<Reply>() + if let Reply::Bulk(value) = &value { value.len() } else { 0 };
            column.push(value);
            if bytes > OUTPUT_BYTES_MAX { Err(too_much()) } else { Ok(()) }
        })?;
        columns.push(column.into_iter());
    }
    let mut values = Vec::with_capacity(elements.len() * columns.len());
    for _ in &elements {
        values.extend(columns.iter_mut().filter_map(Iterator::next));
    }
    Ok(Reply::Array(values))
}

/// Copies an element. Small elements share one allocation.
fn keep(on: &ReadContext<'_>, element: &[u8]) -> Bytes {
    if element.len() <= COPY_BYTES_MAX {
        on.copies.copy(element)
    } else {
        Bytes::copy_from_slice(element)
    }
}

/// The requested elements, sorted by their weights.
fn in_order(
    on: &ReadContext<'_>,
    record: &Record<'_>,
    request: &Request<'_>,
) -> Result<Vec<Bytes>, EarlyExit> {
    // Clients can't rely on the order of a set, but it must be the same on every node.
    let (by, is_text) = match &request.by {
        Some(by) if !request.is_unsorted => (by, request.is_text),
        by => (&Pattern::Element, request.is_text || by.is_some()),
    };
    match record.kind() {
        Kind::List => {
            let list = list::ListView::of(on, record)?;
            let mut sorter = Sorter::new(request, is_text, list.len());
            let mut taken = 0;
            while taken < list.len() {
                let count = (list.len() - taken).min(CHUNK as u64);
                let mut some = Vec::new();
                list.visit(taken, count, &mut |element| {
                    some.push(keep(on, element));
                    ControlFlow::Continue(())
                })?;
                by.visit(on, &some, &mut |element, value| sorter.add(element, value))?;
                taken += count;
            }
            Ok(sorter.finish())
        }
        Kind::Set | Kind::Zset => {
            let set = CollectionView::of(on.reader, record)?;
            let mut sorter = Sorter::new(request, is_text, set.len());
            let mut cursor = 0;
            loop {
                let mut some = Vec::new();
                cursor = set.page(cursor, CHUNK, &mut |member, _| some.push(keep(on, member)))?;
                by.visit(on, &some, &mut |element, value| sorter.add(element, value))?;
                if cursor == 0 {
                    return Ok(sorter.finish());
                }
            }
        }
        Kind::String | Kind::Hash | Kind::Stream | Kind::Json => Err(wrong_type()),
    }
}

/// The requested elements, in the order of the collection.
fn as_they_lie(
    on: &ReadContext<'_>,
    record: &Record<'_>,
    request: &Request<'_>,
) -> Result<Vec<Bytes>, EarlyExit> {
    let of = |count: u64| {
        let Range { start, end } = request.range(count);
        (start as u64, (end - start) as u64)
    };
    let mut elements = Vec::new();
    match record.kind() {
        Kind::List => {
            let list = list::ListView::of(on, record)?;
            let (skipped, taken) = of(list.len());
            let first = if request.is_descending { list.len() - skipped - taken } else { skipped };
            list.visit(first, taken, &mut |element| {
                elements.push(keep(on, element));
                ControlFlow::Continue(())
            })?;
            if request.is_descending {
                elements.reverse();
            }
        }
        Kind::Zset => {
            let set = CollectionView::of(on.reader, record)?;
            let (skipped, taken) = of(set.len());
            let take = &mut |member: &[u8]| elements.push(keep(on, member));
            sorted_set::members_in_order(&set, request.is_descending, [skipped, taken], take)?;
        }
        _ => return Err(wrong_type()),
    }
    Ok(elements)
}

/// The writes that store the result of SORT at `key`: a list, or nothing if it is empty. Missing
/// values become empty elements.
pub fn stored(key: &[u8], elements: Vec<Reply>) -> Vec<(Id, Vec<Bytes>)> {
    let word = |word: &[u8]| Bytes::copy_from_slice(word);
    let mut elements = elements.into_iter().map(|element| match element {
        Reply::Bulk(element) => element,
        _ => Bytes::new(),
    });
    let mut some = |head: &[&[u8]]| {
        let mut words: Vec<_> = head.iter().copied().map(word).collect();
        let empty = words.len();
        words.extend(elements.by_ref().take(ARGS_MAX - empty));
        (words.len() > empty).then_some(words)
    };
    let Some(first) = some(&[b"KV.RESTORE", key, b"0", FOR_SORT, b"", b"list"]) else {
        return vec![(Id::Del, vec![word(b"DEL"), word(key)])];
    };
    // More commands, for elements that do not fit into the first one.
    let more = std::iter::from_fn(|| some(&[b"RPUSH", key]));
    let more: Vec<_> = more.map(|words| (Id::Rpush, words)).collect();
    std::iter::once((Id::KvRestore, first)).chain(more).collect()
}

#[cfg(test)]
mod tests;
