//! Derives from the arguments of a stream write command how many entries it can read at most.
//! [`crate::plan::memory_bound`] uses this number to estimate the command's memory.

use std::ops::ControlFlow;

use quorate_api::{Args, CommandId as Id};
use quorate_engine::EngineError;

use super::id::Range;
use super::request::XreadArgs;
use super::trim::TrimOptions;
use super::view::{Order, StreamView};

/// How many entries XAUTOCLAIM checks for each one that it may return.
const ATTEMPTS: u64 = 10;

/// Returns the maximum number of entries that a write reads, if its arguments limit that number.
pub(crate) fn entries_asked(id: Id, args: Args<'_>) -> Option<u64> {
    match id {
        Id::Xadd | Id::Xtrim => TrimOptions::of(args).ok().map(|trim| trim.reach()),
        Id::Xreadgroup => {
            let request = XreadArgs::parse(args, "XREADGROUP", true, true).ok()?;
            let asked = (request.count as u64).saturating_mul(request.keys().count() as u64);
            request.claim_ms.is_none().then_some(asked)
        }
        Id::Xdelex | Id::Xackdel => Some(args.len() as u64),
        Id::Xautoclaim => Some(claimed(args)),
        _ => None,
    }
}

/// How many entries XAUTOCLAIM checks. Its arguments may end with `COUNT count` and `JUSTID`.
fn claimed(args: Args<'_>) -> u64 {
    // If there are several COUNT options, the command uses the last one.
    let pairs = args.iter_from(6).zip(args.iter_from(7));
    let count = pairs.filter(|(word, _)| word.eq_ignore_ascii_case(b"COUNT")).last().map(|it| it.1);
    let count =
        count.and_then(crate::context::number::parse).and_then(|count| u64::try_from(count).ok());
    count.unwrap_or(100).saturating_mul(ATTEMPTS)
}

/// How many entries are in `range`; stops counting at `most`.
pub(super) fn count(view: &StreamView<'_>, range: Range, most: u64) -> Result<u64, EngineError> {
    let mut count = 0;
    view.visit(range, Order::Forwards, &mut |_, _| {
        count += 1;
        if count < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedArgs;

    use super::*;

    #[test]
    fn the_entry_estimate_for_xautoclaim_uses_the_last_count_option() {
        let args = OwnedArgs::new("XAUTOCLAIM k g c 0 0 COUNT 1 JUSTID COUNT 5000".split(' '));
        assert_eq!(entries_asked(Id::Xautoclaim, args.as_args()), Some(5000 * ATTEMPTS));
    }
}
