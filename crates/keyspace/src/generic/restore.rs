//! Collections that are made of their elements, for RESTORE and import: KV.RESTORE, KV.LOAD,
//! RESTORE-PIECE.
//!
//! All three take a type and then the words of elements, which `quorate_rdb::words` describes.

use quorate_api::{Args, CommandId as Id, Reply, Span, stream_fields};

use crate::context::applying::Applying;
use crate::context::events::Replaced;
use crate::context::expiry::invalid;
use crate::context::number;
use crate::context::stop::wrong_type;
use crate::context::stop::{Outcome, Stop};
use crate::layout::kind::Kind;
use crate::layout::record::Brief;
use crate::types::editing::Editing;
use crate::types::hash::expiry;
use crate::types::list::{self, End};
use crate::types::{set, sorted_set, stream};

/// In the place of REPLACE, this word says that the list is the result of SORT. Only the event
/// differs.
pub(crate) const FOR_SORT: &[u8] = b"SORT";
/// The argument of KV.RESTORE with the type, and that of KV.LOAD with the first piece.
const VALUE: usize = 5;

/// What becomes of the key's old value.
#[derive(Clone, Copy)]
enum Old {
    Replaced(Option<Brief>),
    /// The elements are added to it.
    Kept,
}

/// A type, and the elements after it.
#[derive(Clone, Copy)]
struct Elements<'a> {
    kind: Kind,
    has_times: bool,
    args: Args<'a>,
    first: usize,
}

impl<'a> Elements<'a> {
    /// The type is at `at`.
    fn of(args: Args<'a>, at: usize) -> Option<Self> {
        let kind = match args.at(at) {
            b"list" => Kind::List,
            b"stream" => Kind::Stream,
            b"hash" | b"hash-times" => Kind::Hash,
            b"set" => Kind::Set,
            b"zset" => Kind::Zset,
            _ => return None,
        };
        Some(Self { kind, has_times: args.at(at) == b"hash-times", args, first: at + 1 })
    }

    /// True if a client may give them. `fill` finds the other faults before it writes.
    fn are_valid(&self) -> bool {
        let is_time = |time| number::parse_u64(time).is_some_and(|ms| i64::try_from(ms).is_ok());
        match self.kind {
            Kind::Stream => stream::are_valid(self.args, self.first),
            _ => !self.has_times || self.args.iter_from(self.first + 2).step_by(3).all(is_time),
        }
    }
}

/// The deadline for a `ttl`, of which 0 means none.
fn deadline(on: &Applying<'_>, ttl: &[u8], is_absolute: bool) -> Result<Option<u64>, Stop> {
    let moment = match number::parse_u64(ttl) {
        Some(0) => return Ok(None),
        ttl if is_absolute => ttl,
        ttl => ttl.and_then(|ttl| on.now_ms.checked_add(ttl)),
    };
    let moment = moment.filter(|moment| i64::try_from(*moment).is_ok());
    Ok(Some(moment.ok_or_else(|| invalid(on.name))?))
}

/// KV.RESTORE key ttl replace absolute type element [element ...]: OK, or nil if the key exists.
/// Arguments that do not apply are empty.
///
/// KV.LOAD is the same for more elements than a command has arguments. In place of the type it has
/// pieces, each a type and its elements, which are packed like the fields of a stream's entry.
pub(crate) fn restore(on: &mut Applying<'_>, id: Id, args: Args<'_>) -> Outcome {
    let expire_ms = deadline(on, args.at(2), !args.at(4).is_empty())?;
    let (key, place) = (args.at(1), on.place(args.at(1)));
    let old = on.find_brief(&place)?;
    if old.is_some() && args.at(3).is_empty() {
        return Ok(Reply::Nil);
    }
    if has_passed(on, expire_ms) {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Ok);
    }
    let replaced = if id == Id::KvLoad {
        load(on, (key, old, expire_ms), args)?
    } else {
        let elements = Elements::of(args, VALUE).ok_or_else(wrong_type)?;
        fill(on, (key, Old::Replaced(old), expire_ms), elements)?
    };
    notify(on, key, replaced, if args.at(3) == FOR_SORT { Id::Sort } else { Id::Restore })
}

/// Invariant: the pieces are those of one sound value, so no error leaves a part of it.
fn load(
    on: &mut Applying<'_>,
    (key, old, expire_ms): (&[u8], Option<Brief>, Option<u64>),
    args: Args<'_>,
) -> Result<Replaced, Stop> {
    let mut first = None;
    for piece in args.iter_from(VALUE) {
        let place = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
        let spans =
            stream_fields::read(piece, |at| Span { start: place(at.start), end: place(at.end) });
        let words = spans.as_ref().and_then(|spans| Args::new(piece, spans));
        let elements = words.and_then(|words| Elements::of(words, 0)).ok_or_else(Reply::syntax)?;
        let old = if first.is_none() { Old::Replaced(old) } else { Old::Kept };
        first.get_or_insert(fill(on, (key, old, expire_ms), elements)?);
    }
    Ok(first.unwrap_or(Replaced::Nothing))
}

/// RESTORE-PIECE key deadline <REPLACE | APPEND> type element [element ...].
pub(crate) fn restore_piece(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let expire_ms = deadline(on, args.at(2), true)?;
    let is = |word: &str| args.at(3).eq_ignore_ascii_case(word.as_bytes());
    let elements =
        Elements::of(args, 4).filter(|it| (is("REPLACE") || is("APPEND")) && it.are_valid());
    let elements = elements.ok_or_else(Reply::syntax)?;
    let (key, place) = (args.at(1), on.place(args.at(1)));
    let old = on.find_brief(&place)?;
    // Otherwise the later pieces of a key that has expired would stay.
    if has_passed(on, expire_ms) {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Ok);
    }
    let old = if is("APPEND") { Old::Kept } else { Old::Replaced(old) };
    let replaced = fill(on, (key, old, expire_ms), elements)?;
    notify(on, key, replaced, Id::Restore)
}

fn has_passed(on: &Applying<'_>, deadline_ms: Option<u64>) -> bool {
    deadline_ms.is_some_and(|deadline_ms| deadline_ms <= on.expiry_clock())
}

fn notify(on: &mut Applying<'_>, key: &[u8], replaced: Replaced, id: Id) -> Outcome {
    let place = on.place(key);
    // If all fields of a hash have expired, there is no new value.
    if on.store.tells_any() && on.store.brief(&place)?.is_some() {
        on.notify_result(&place, replaced, id);
    }
    Ok(Reply::Ok)
}

/// Writes the elements and the deadline of the collection at `key`.
fn fill(
    on: &mut Applying<'_>,
    (key, old, expire_ms): (&[u8], Old, Option<u64>),
    elements: Elements<'_>,
) -> Result<Replaced, Stop> {
    let (Elements { kind, args, first, .. }, place) = (elements, on.place(key));
    let replaced = match old {
        Old::Replaced(old) => on.replaced(&place, old.as_ref(), kind)?,
        Old::Kept => Replaced::Nothing,
    };
    match kind {
        Kind::List => {
            let mut list = match old {
                Old::Replaced(old) => list::Editing::new(on, place, old),
                Old::Kept => list::Editing::open(on, key)?,
            };
            list.expire_at(expire_ms);
            args.iter_from(first).try_for_each(|element| list.push(on, End::Right, element))?;
            list.close(on)?;
        }
        Kind::Stream => {
            let mut stream = match old {
                Old::Replaced(old) => stream::Editing::new(on, place, old),
                Old::Kept => stream::Editing::open(on, key)?,
            };
            stream.expire_at(expire_ms);
            stream::restore(on, stream, args, first)?;
        }
        _ => {
            if !args.len().saturating_sub(first).is_multiple_of(2 + usize::from(elements.has_times))
            {
                return Err(Reply::syntax().into());
            }
            let mut collection = match old {
                Old::Replaced(old) => Editing::new(on, place, old, kind),
                Old::Kept => Editing::open(on, key, kind)?,
            };
            collection.expire_at(expire_ms);
            if kind == Kind::Zset {
                sorted_set::restore(on, collection, args, first)?;
            } else {
                fill_by_name(on, collection, old, elements)?;
            }
        }
    }
    Ok(replaced)
}

/// The same for a set or a hash.
fn fill_by_name(
    on: &mut Applying<'_>,
    mut collection: Editing<'_>,
    old: Old,
    Elements { kind, has_times, args, first }: Elements<'_>,
) -> Result<(), Stop> {
    let mut rest = args.iter_from(first);
    while let (Some(name), Some(value)) = (rest.next(), rest.next()) {
        if kind == Kind::Set {
            set::add(on, &mut collection, name)?;
            continue;
        }
        let time = if has_times { rest.next() } else { None };
        let time = time.and_then(number::parse_u64).filter(|time| *time > 0);
        if has_passed(on, time) {
            continue;
        }
        collection.put(on, name, value)?;
        match (time, old) {
            (Some(time), _) => expiry::set(on, &mut collection, name, time)?,
            (None, Old::Kept) => drop(expiry::forget(on, &mut collection, name)?),
            (None, Old::Replaced(_)) => {}
        }
    }
    Ok(collection.close(on)?)
}

#[cfg(test)]
mod tests;
