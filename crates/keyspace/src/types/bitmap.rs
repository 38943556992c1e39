//! Dispatches the bitmap commands, which treat a string as an array of bits. Bit 0 is the most
//! significant bit of the first byte.

mod bits;
mod blocks;
mod combine;
mod field;

#[cfg(test)]
mod tests;

use quorate_api::{Args, CommandId as Id, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};

/// The number of bits in the longest string that Redis allows. Larger offsets get Redis's error
/// text. Quorate's own limit on the length is checked when a string grows.
const OFFSETS: u64 = 1 << 32;

/// Executes a bitmap write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Setbit => bits::setbit(on, args),
        Id::Bitop => combine::bitop(on, args),
        Id::Bitfield => field::bitfield(on, args),
        _ => return None,
    })
}

/// Executes a bitmap read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Getbit => bits::getbit(on, args),
        Id::Bitcount => bits::bitcount(on, args),
        Id::Bitpos => bits::bitpos(on, args),
        Id::BitfieldRo => field::bitfield_ro(on, args),
        _ => return None,
    })
}

/// The offset of a bit.
fn offset(text: &[u8]) -> Result<u64, EarlyExit> {
    in_range(number::parse(text))
}

/// `number` as a bit offset, or Redis's error if it is missing or out of range.
fn in_range(number: Option<i64>) -> Result<u64, EarlyExit> {
    let offset = number.and_then(|number| u64::try_from(number).ok());
    let refusal = || Reply::err("bit offset is not an integer or out of range").into();
    offset.filter(|offset| *offset < OFFSETS).ok_or_else(refusal)
}

/// The byte in which the bit `offset` is.
fn byte_of(offset: u64) -> usize {
    usize::try_from(offset / 8).unwrap_or(usize::MAX)
}
