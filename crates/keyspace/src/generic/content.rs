//! Whole values of any type, for DUMP and RESTORE: KV.CONTENT, KV.RESTORE.

use std::ops::ControlFlow;

use quorate_api::{Args, CommandId as Id, Reply};

use crate::applying::Applying;
use crate::expiry::invalid;
use crate::number;
use crate::reading::Reading;
use crate::record::Brief;
use crate::stop::Outcome;
use crate::store::Place;
use crate::types::dictionary::{self, Dictionary};
use crate::types::editing::Editing;
use crate::types::hash::expiry::{self, Gone};
use crate::types::list::{self, End};
use crate::types::{Kind, set, sorted_set, stream, wrong_type};

/// The argument of KV.RESTORE with the first element's name.
const FIRST_ELEMENT: usize = 6;
/// In the place of REPLACE, this word says that the list is the result of SORT. Only the event
/// differs.
pub(crate) const FOR_SORT: &[u8] = b"SORT";

/// KV.CONTENT key: nil, a string, or a collection's elements as a map, a set or a list. The list
/// for a stream begins with the type. Fields that expire come with their time.
pub(crate) fn content(on: &Reading<'_>, args: Args<'_>) -> Outcome {
    let Some(record) = on.find(args.at(1))? else { return Ok(Reply::Nil) };
    if matches!(record.kind(), Kind::Zset | Kind::Stream) {
        on.budgeted.keep_all();
    }
    match record.kind() {
        Kind::String => Ok(record.reply(on.copies)),
        Kind::Hash => {
            let gone = Gone::of(on, &record).all()?;
            let (mut elements, mut failed) = (Vec::new(), None);
            Dictionary::of(on.reader, &record)?.visit(&mut |name, value| {
                if gone.contains(name) {
                    return ControlFlow::Continue(());
                }
                let value = dictionary::reply(value, on.copies);
                match expiry::time_at(on, &record, name) {
                    Ok(None) => elements.push((on.copies.reply(name), value)),
                    Ok(Some(time)) => {
                        let time = Reply::Int(i64::try_from(time).unwrap_or(i64::MAX));
                        elements.push((on.copies.reply(name), Reply::Array(vec![value, time])));
                    }
                    Err(error) => {
                        failed = Some(error);
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            })?;
            // A hash ends with its last field.
            let content = if elements.is_empty() { Reply::Nil } else { Reply::Map(elements) };
            failed.map_or(Ok(content), |error| Err(error.into()))
        }
        Kind::List => {
            let list = list::View::of(on.reader, &record)?;
            let mut elements = Vec::new();
            list.visit(0, list.len(), &mut |element| {
                elements.push(dictionary::reply(element, on.copies));
                ControlFlow::Continue(())
            })?;
            Ok(Reply::Array(elements))
        }
        Kind::Set => {
            let mut members = Vec::new();
            Dictionary::of(on.reader, &record)?.visit(&mut |name, _| {
                members.push(on.copies.reply(name));
                ControlFlow::Continue(())
            })?;
            Ok(Reply::Set(members))
        }
        Kind::Zset => sorted_set::content(&Dictionary::of(on.reader, &record)?),
        Kind::Stream => Ok(stream::content(&stream::View::of(on.reader, &record)?, on.copies)?),
    }
}

/// KV.RESTORE key ttl replace absolute type name value [name value ...]: OK, or nil if the key
/// exists. Arguments that do not apply are empty. For the type `hash-times`, each field has a third
/// argument: the time at which it expires. The arguments for a stream are described in
/// `types::stream::content`.
pub(crate) fn restore(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let ttl = number::parse_u64(args.at(2)).ok_or_else(|| invalid(on.name))?;
    let (replaces, is_absolute) = (!args.at(3).is_empty(), !args.at(4).is_empty());
    let expire_ms = match ttl {
        0 => None,
        ttl => {
            let moment = if is_absolute { Some(ttl) } else { on.now_ms.checked_add(ttl) };
            let moment = moment.filter(|moment| i64::try_from(*moment).is_ok());
            Some(moment.ok_or_else(|| invalid(on.name))?)
        }
    };
    let place = on.place(args.at(1));
    let old = on.find_brief(&place)?;
    if old.is_some() && !replaces {
        return Ok(Reply::Nil);
    }
    if expire_ms.is_some_and(|expire_ms| expire_ms <= on.now_ms) {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Ok);
    }
    let kind = match args.at(5) {
        b"list" => Kind::List,
        b"stream" => Kind::Stream,
        b"hash" | b"hash-times" => Kind::Hash,
        b"set" => Kind::Set,
        b"zset" => Kind::Zset,
        _ => return Err(wrong_type()),
    };
    let replaced = on.replaced(&place, old.as_ref(), kind)?;
    let reply = fill(on, (place, old), (kind, expire_ms), args)?;
    let place = on.place(args.at(1));
    // If all fields of a hash have expired, there is no new value.
    if on.store.tells_any() && reply == Reply::Ok && on.store.brief(&place)?.is_some() {
        let id = if args.at(3) == FOR_SORT { Id::Sort } else { Id::Restore };
        on.notify_result(&place, replaced, id);
    }
    Ok(reply)
}

/// Replaces `old` by a collection of the elements of KV.RESTORE.
fn fill(
    on: &mut Applying<'_>,
    (place, old): (Place<'_>, Option<Brief>),
    (kind, expire_ms): (Kind, Option<u64>),
    args: Args<'_>,
) -> Outcome {
    if kind == Kind::List {
        let mut list = list::Editing::new(on, place, old);
        list.expire_at(expire_ms);
        for element in args.iter_from(FIRST_ELEMENT) {
            list.push(on, End::Right, element)?;
        }
        list.close(on)?;
        return Ok(Reply::Ok);
    }
    if kind == Kind::Stream {
        let mut stream = stream::Editing::new(on, place, old);
        stream.expire_at(expire_ms);
        return stream::restore(on, stream, args, FIRST_ELEMENT);
    }
    let words = if args.at(5) == b"hash-times" { 3 } else { 2 };
    if !args.len().saturating_sub(FIRST_ELEMENT).is_multiple_of(words) {
        return Err(Reply::syntax().into());
    }
    let mut collection = Editing::new(on, place, old, kind);
    collection.expire_at(expire_ms);
    if kind == Kind::Zset {
        return sorted_set::restore(on, collection, args, FIRST_ELEMENT);
    }
    let mut rest = args.iter_from(FIRST_ELEMENT);
    while let (Some(name), Some(value)) = (rest.next(), rest.next()) {
        if kind == Kind::Set {
            set::add(on, &mut collection, name)?;
            continue;
        }
        let time = if words == 3 { rest.next() } else { None };
        let time = time.and_then(number::parse_u64).filter(|time| *time > 0);
        if time.is_some_and(|time| time <= on.now_ms) {
            continue;
        }
        collection.put(on, name, value)?;
        if let Some(time) = time {
            expiry::set(on, &mut collection, name, time)?;
        }
    }
    collection.close(on)?;
    Ok(Reply::Ok)
}
