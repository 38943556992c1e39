//! Implements SCAN by iterating over the slot index. The node keeps no state between calls.
//!
//! A cursor is the index position at which to continue (see [`crate::layout::slot::position`]).
//! Positions depend only on key names, so a cursor remains valid on any node, after any write and
//! after a failover. A key that exists throughout the scan is always returned, because keys never
//! change position and all keys between two cursors are returned together. A key that is created or
//! deleted during the scan may or may not be returned. No key is returned twice.
//!
//! Some clients, such as node-redis 4, store cursors as doubles. Cursors are therefore below 2^53,
//! and consist of the high bits of a position followed by [`SHORT_MARK`]. However, Quorate 0.1.0
//! uses full positions as cursors. While a member may still run that version (cluster format 1), a
//! cursor is a position whose lowest [`FINE_BITS`] bits are zero, which a double represents
//! exactly. Such cursors remain valid after the upgrade.

use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::slot::{HASH_BITS, POSITION_BITS, SLOTS, position};
use crate::layout::system_space;
use crate::types::scan::{Options, cursor};

/// The number of low bits that are zero in a cursor that is a position, so that a double can
/// represent the cursor exactly.
const FINE_BITS: u32 = POSITION_BITS - f64::MANTISSA_DIGITS;

/// The value of the lowest bits of a short cursor (below 2^53). It distinguishes a short cursor
/// from a cursor that is a position.
const SHORT_MARK: u64 = 0xa5b;
const MARK_BITS: u32 = 12;
/// The number of low bits of a position that a short cursor leaves out.
const LEFT_OUT_BITS: u32 = FINE_BITS + MARK_BITS;

/// A page ends after this many foreign keys, unless its COUNT is higher.
const FOREIGN_KEYS_MAX: usize = 1024;

/// The original cursor, if a client has converted `number` to a double. JavaScript writes only as
/// many digits of a double as are needed to distinguish it from others, and then zeros: 2^61
/// becomes 2305843009213694000.
#[expect(clippy::cast_precision_loss, reason = "the nearest double is what is wanted")]
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturates")]
fn undo_double(number: u64) -> u64 {
    let double = number as f64;
    if double.to_string() == number.to_string() { double as u64 } else { number }
}

fn position_of(cursor: u64) -> u64 {
    let is_short = cursor >> f64::MANTISSA_DIGITS == 0 && cursor % (1 << MARK_BITS) == SHORT_MARK;
    if is_short { cursor >> MARK_BITS << LEFT_OUT_BITS } else { undo_double(cursor) }
}

fn short_cursor(position: u64) -> u64 {
    if position == 0 { 0 } else { position >> FINE_BITS | SHORT_MARK }
}

/// Returns the slot at which SCAN continues from this cursor, or `None` if the cursor is invalid or
/// beyond all slots.
pub fn slot_of_cursor(text: &[u8]) -> Option<u16> {
    u16::try_from(position_of(cursor(text)?) >> HASH_BITS).ok().filter(|slot| *slot < SLOTS)
}

/// Returns the cursor from which SCAN continues with the first key of `slot`, or 0 beyond the last
/// slot.
pub fn cursor_of_slot(slot: u16) -> u64 {
    short_cursor(u64::from(slot % SLOTS) << HASH_BITS)
}

/// Returns true if a scan has already passed `key` when it continues from `cursor`, which must not
/// be 0.
pub fn is_before_cursor(key: &[u8], cursor: u64) -> bool {
    position(key) < position_of(cursor)
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type].
pub(crate) fn scan(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let cursor = cursor(args.at(1)).ok_or_else(|| Reply::err("invalid cursor"))?;
    let options = Options::parse(on, args.iter_from(2), None)?;
    let format = system_space::node_key(system_space::CLUSTER_FORMAT);
    let mut found = on.list_reply(ReplyShape::Array);
    let take = |key: &[u8]| {
        if options.admits(on, key)? {
            found.push_uncounted(key);
        }
        Ok(())
    };
    let next = if on.reader.get(format.as_slice())?.is_some() {
        short_cursor(page(on, position_of(cursor), options.count, LEFT_OUT_BITS, take)?)
    } else if on.is_replicated {
        // The reply to a request with an idempotency key is stored in the state. So all replicas
        // must give the same reply, including those of version 0.1.0, whose cursors are whole
        // positions.
        page(on, cursor, options.count, 0, take)?
    } else {
        page(on, undo_double(cursor), options.count, FINE_BITS, take)?
    };
    Ok(Reply::Array(vec![Reply::Bulk(next.to_string().into()), found.finish()]))
}

/// Passes at least `count` keys from position `from` on to `take`, and returns the next cursor,
/// whose lowest `fine_bits` are zero. The cursor is 0 after the last key. Among many foreign keys,
/// a page may be short or empty.
pub(super) fn page(
    on: &ReadContext<'_>,
    from: u64,
    count: usize,
    fine_bits: u32,
    mut take: impl FnMut(&[u8]) -> Result<(), EngineError>,
) -> Result<u64, EngineError> {
    // Without this check, the engine might have to skip many deleted records.
    if on.row().keys == 0 {
        return Ok(0);
    }
    let (mut taken, mut last, mut next) = (0, from, 0);
    let mut skips_left = count.max(FOREIGN_KEYS_MAX);
    on.visit_slots_unfiltered(from..u64::MAX, |bytes, position, key| {
        let is_own = on.owns(key);
        if is_own {
            on.budgeted.keep(bytes)?;
        }
        if (taken >= count || skips_left == 0) && position >> fine_bits != last >> fine_bits {
            next = ((last >> fine_bits) + 1) << fine_bits;
            return Ok(ControlFlow::Break(()));
        }
        last = position;
        if is_own {
            taken += 1;
            take(key)?;
        } else {
            skips_left = skips_left.saturating_sub(1);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(next)
}
