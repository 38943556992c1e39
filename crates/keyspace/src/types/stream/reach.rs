//! Estimates how many entries a write will read, before it is applied: see [`crate::reach`].

use std::ops::ControlFlow;

use quorate_api::{Args, CommandId as Id};
use quorate_engine::{EngineError, Reader};

use super::id::{Range, StreamId};
use super::request::Request;
use super::trim::Trim;
use super::view::{Order, View};
use crate::record::Record;
use crate::stop::Stop;
use crate::types::Kind;

/// Counting stops here: this is enough to know that a write is long.
const MUCH: u64 = 16 * 1024;
/// How many entries XAUTOCLAIM checks for each one that it may return.
const ATTEMPTS: u64 = 10;

/// True if its arguments show that a command takes one entry of a stream at most. Looking at its
/// keys, before any hint was given, would take longer than applying it.
pub(crate) fn is_short(id: Id, args: Args<'_>) -> bool {
    match id {
        Id::Xadd => Trim::of(args).is_ok_and(|trim| trim.is_none()),
        Id::Xreadgroup => Request::parse(args, "XREADGROUP", true).is_ok_and(|it| it.count == 1),
        _ => false,
    }
}

/// How many entries of the stream at `key`, which has this record, a command reads.
pub(crate) fn reach(
    reader: &dyn Reader,
    (key, record): (&[u8], &Record<'_>),
    id: Id,
    args: Args<'_>,
) -> u64 {
    let reach = || {
        if record.kind() != Kind::Stream {
            return Ok(0);
        }
        let view = View::of(reader, record)?;
        Ok::<_, Stop>(match id {
            Id::Xadd | Id::Xtrim => Trim::of(args)?.reach(&view, MUCH)?,
            Id::Xreadgroup => delivered(&view, key, &Request::parse(args, "XREADGROUP", true)?)?,
            Id::Xgroup => of_consumer(&view, args)?,
            _ => claimed(args).min(view.figures.count),
        })
    };
    // Errors are reported when the command is applied.
    reach().unwrap_or_default()
}

/// How many entries XREADGROUP delivers.
fn delivered(view: &View<'_>, key: &[u8], request: &Request<'_>) -> Result<u64, EngineError> {
    let most = MUCH.min(request.count as u64);
    let is_new = request.keys().any(|(name, id)| name == key && id == b">");
    let group = match (view.groups(), request.group) {
        (Some(groups), Some((name, _))) => groups.find(name)?,
        _ => None,
    };
    match group.map(|group| group.last.next()) {
        Some(Some(first)) if is_new => count(view, Range { first, last: StreamId::MAX }, most),
        // Earlier entries of a consumer are returned again.
        Some(_) if !is_new => Ok(view.figures.count.min(most)),
        _ => Ok(0),
    }
}

/// How many pending entries XGROUP DELCONSUMER removes.
fn of_consumer(view: &View<'_>, args: Args<'_>) -> Result<u64, EngineError> {
    let (Some(groups), 5) = (view.groups(), args.len()) else { return Ok(0) };
    if !args.at(1).eq_ignore_ascii_case(b"DELCONSUMER") {
        return Ok(0);
    }
    let Some(group) = groups.find(args.at(3))? else { return Ok(0) };
    let Some(number) = groups.number_of(group.number, args.at(4))? else { return Ok(0) };
    Ok(groups.consumer(number)?.pending)
}

/// How many entries XAUTOCLAIM checks. Its arguments may end with `COUNT count` and `JUSTID`.
fn claimed(args: Args<'_>) -> u64 {
    let mut words = args.iter_from(6);
    let count = words.find(|word| word.eq_ignore_ascii_case(b"COUNT")).and_then(|_| words.next());
    let count = count.and_then(crate::number::parse).and_then(|count| u64::try_from(count).ok());
    count.unwrap_or(100).saturating_mul(ATTEMPTS)
}

/// How many entries are in `range`; stops counting at `most`.
pub(super) fn count(view: &View<'_>, range: Range, most: u64) -> Result<u64, EngineError> {
    let mut count = 0;
    view.visit(range, Order::Forwards, &mut |_, _| {
        count += 1;
        if count < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(count)
}
