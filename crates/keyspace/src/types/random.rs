//! Picks elements of a collection uniformly at random, for HRANDFIELD, ZRANDMEMBER, SPOP and
//! similar commands.
//!
//! A large collection is sampled by rejection. Each attempt picks a range of name hashes (a
//! "window") and an index within the window. The number of possible indexes is larger than the
//! number of elements in most windows. If there is no element at the index, both the window and the
//! index are picked again. A window can start at any hash, so every element belongs to the same
//! number of windows. The only bias comes from windows with more elements than indexes, whose last
//! elements cannot be picked. This bias shifts about a thousandth of the total probability.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_api::Reply;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_engine::{EngineError, Reader};

use super::dictionary::{CollectionMeta, CollectionView, Element, Storage};
use super::packed;
use crate::context::reading::ReadContext;
use crate::context::stop::EarlyExit;
use crate::store::chance::SplitMix;
use crate::store::hint::EXPECTED_MAX;

/// The average number of elements in a sampling window. Smaller windows need a larger share of
/// empty indexes; larger windows make the engine skip more elements.
const WINDOW_ELEMENTS: u64 = 64;
/// An attempt picks an element's index within its window (a range of name hashes) below this bound,
/// which is two standard deviations above the average number of elements in a window.
const WINDOW_PLACES: u64 = 80;
/// Up to this many elements, an element is chosen by scanning all of them.
const FEW: u64 = 256;
/// After this many attempts without finding an element, the names probably have similar hashes by
/// design. An element is then chosen by scanning all elements.
const TRIES_MAX: usize = 64;
/// The maximum number of elements that a command may request when repeats are allowed. The limit is
/// needed because the reply holds them all.
pub(crate) const REPEATED_MAX: u64 = 1 << 20;

/// The cost of drawing one random element, as the number of elements that a scan passes in the same
/// time. The cost decides whether a command draws or scans, and so which elements a seed selects.
#[derive(Clone, Copy)]
pub(crate) struct DrawCost(u64);

impl DrawCost {
    /// The cost that every version assumes within an entry.
    pub(crate) const REPLICATED: Self = Self(128);
    const LOCAL: Self = Self(32);

    /// True if drawing `count` elements is cheaper than scanning `all`.
    fn is_cheaper(self, count: u64, all: u64) -> bool {
        count.saturating_mul(self.0) < all
    }
}

impl ReadContext<'_> {
    /// Charges the read's budget for drawing from a collection of `there` elements: up to `count`
    /// distinct ones, or that many with repeats if `count` is negative. Counting reads would not be
    /// enough, because a draw need not read a record.
    pub(crate) fn draw(&self, count: Option<i64>, there: u64) -> Result<DrawCost, EngineError> {
        // The memory per drawn element: the element, a copy of a short name, and two replies.
        const DRAWN_BYTES: usize = 192;
        let count = match count.unwrap_or(1) {
            // A larger count is refused later, so it is not charged.
            repeated @ ..0 => repeated.unsigned_abs().min(REPEATED_MAX),
            different => different.unsigned_abs().min(there),
        };
        self.budgeted.spend_bytes(count, 0)?;
        self.budgeted
            .keep(usize::try_from(count).unwrap_or(usize::MAX).saturating_mul(DRAWN_BYTES))?;
        Ok(if self.is_replicated { DrawCost::REPLICATED } else { DrawCost::LOCAL })
    }
}

/// Picks one element at random. Returns `None` if the collection is empty.
pub(crate) fn one(
    of: &CollectionView<'_>,
    chance: &mut SplitMix,
) -> Result<Option<Element>, EngineError> {
    match &of.form {
        Storage::Packed { count: 0, .. } => Ok(None),
        Storage::Packed { bytes, count } => {
            let nth = usize::try_from(chance.below(*count)).unwrap_or_default();
            let found = packed::elements(bytes).nth(nth);
            Ok(found.map(|it| (it.name.to_vec(), it.value.to_vec().into())))
        }
        Storage::Spread(spread) => of_spread(of, spread, chance),
    }
}

fn of_spread(
    of: &CollectionView<'_>,
    spread: &CollectionMeta,
    chance: &mut SplitMix,
) -> Result<Option<Element>, EngineError> {
    if spread.count == 0 {
        return Ok(None);
    }
    for (range, before) in draws(spread.count, chance) {
        let found = spread.nth(of.reader(), range, before)?;
        if found.is_some() {
            return Ok(found);
        }
    }
    spread.nth(of.reader(), [0, u32::MAX], chance.below(spread.count))
}

/// Returns the positions to try in a collection of `count` elements. Each position is a range of
/// hashes and an index within that range.
fn draws(count: u64, chance: &mut SplitMix) -> impl Iterator<Item = ([u32; 2], u64)> {
    let hashes = u64::from(u32::MAX) + 1;
    let width = (hashes * WINDOW_ELEMENTS / count.max(1)).max(1);
    let bound = |hash: u64| u32::try_from(hash).unwrap_or(u32::MAX);
    let tries = if count <= FEW { 0 } else { TRIES_MAX };
    (0..tries).map(move |_| {
        // Windows may extend past both ends of the hash range. Otherwise elements near the ends
        // would be in fewer windows, and be drawn less often.
        let last = chance.below(hashes + width - 1);
        ([bound(last.saturating_sub(width - 1)), bound(last)], chance.below(WINDOW_PLACES))
    })
}

/// Tells the engine which records [`one`] will probably read from each of these collections, given
/// the random generator that it will use.
pub(crate) fn expect(
    reader: &dyn Reader,
    upcoming: impl Iterator<Item = (CollectionMeta, SplitMix)>,
) {
    let mut places = Vec::with_capacity(3 * EXPECTED_MAX);
    for (spread, mut chance) in upcoming {
        for ([first, _], before) in draws(spread.count, &mut chance) {
            places.push((spread.from(first), usize::try_from(before).unwrap_or_default()));
            // Most windows have an element at an index this low, so later tries are unlikely.
            if before < WINDOW_ELEMENTS {
                break;
            }
        }
    }
    let places = places.iter().map(|(from, before)| (from.as_slice(), *before));
    reader.expect_nth(&places.collect::<Vec<_>>());
}

/// Picks `count` distinct elements, or all elements if the collection has no more than that.
pub(crate) fn different(
    of: &CollectionView<'_>,
    count: u64,
    cost: DrawCost,
    chance: &mut SplitMix,
) -> Result<Vec<Element>, EngineError> {
    let all = of.len();
    if count == 1 {
        return Ok(Vec::from_iter(one(of, chance)?));
    }
    let mut found = Vec::with_capacity(usize::try_from(count.min(all).min(FEW)).unwrap_or(0));
    if cost.is_cheaper(count, all) {
        let mut names = BTreeSet::new();
        while (names.len() as u64) < count {
            let Some((name, value)) = one(of, chance)? else { break };
            if names.insert(name.clone()) {
                found.push((name, value));
            }
        }
        return Ok(found);
    }
    // Select each element with the probability of the number still needed divided by the number
    // remaining.
    let (mut wanted, mut left) = (count.min(all), all);
    of.visit(&mut |name, value| {
        if chance.below(left) < wanted {
            found.push((name.to_vec(), value.to_bytes()));
            wanted -= 1;
        }
        left = left.saturating_sub(1);
        if wanted > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

/// Picks `count` elements independently, so repeats are possible.
pub(crate) fn repeated(
    of: &CollectionView<'_>,
    count: u64,
    cost: DrawCost,
    chance: &mut SplitMix,
) -> Result<Vec<Element>, EarlyExit> {
    let all = of.len();
    if count <= REPEATED_MAX && cost.is_cheaper(count, all) {
        let drawn = (0..count).filter_map(|_| one(of, chance).transpose());
        return within_a_reply(drawn);
    }
    let count = i64::try_from(count).unwrap_or(i64::MAX);
    among(different(of, all, cost, chance)?, -count, chance)
}

/// Draws `count` distinct elements from `elements`. A negative `count` draws that many elements and
/// allows repeats.
pub(crate) fn among(
    mut elements: Vec<Element>,
    count: i64,
    chance: &mut SplitMix,
) -> Result<Vec<Element>, EarlyExit> {
    let wanted = count.unsigned_abs();
    if count >= 0 {
        let (mut wanted, mut left) = (wanted, elements.len() as u64);
        elements.retain(|_| {
            let taken = chance.below(left) < wanted;
            wanted -= u64::from(taken);
            left -= 1;
            taken
        });
        return Ok(elements);
    }
    if wanted > REPEATED_MAX {
        return Err(Reply::err(format!("value is out of range, at least -{REPEATED_MAX}")).into());
    }
    let nth = |nth| usize::try_from(nth).ok().and_then(|nth| elements.get(nth)).cloned();
    within_a_reply((0..wanted).filter_map(|_| nth(chance.below(elements.len() as u64))).map(Ok))
}

/// Collects drawn elements, and fails if their names exceed the limit of a reply. Each repeat
/// copies its name, so even a small collection could otherwise fill the memory of every replica.
fn within_a_reply(
    drawn: impl Iterator<Item = Result<Element, EngineError>>,
) -> Result<Vec<Element>, EarlyExit> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for element in drawn {
        let element = element?;
        bytes += element.0.len();
        if bytes > OUTPUT_BYTES_MAX {
            let text =
                format!("the reply would exceed {OUTPUT_BYTES_MAX} bytes; ask for fewer elements");
            return Err(Reply::err(text).into());
        }
        all.push(element);
    }
    Ok(all)
}
