//! Implements CLOCK.OFFSET, with which the leader records a step of the wall clock.

use quorate_api::{Args, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::layout::clock_offset::ClockOffset;
use crate::layout::system_space;

/// CLOCK.OFFSET log-ms wall-ms hold-ms.
pub(crate) fn set_offset(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let time = |at| number::parse_u64(args.at(at)).ok_or_else(Reply::not_an_integer);
    let offset = ClockOffset { log_ms: time(1)?, wall_ms: time(2)?, hold_ms: time(3)? };
    on.store.put_copy(system_space::clock_offset_key().as_slice(), &offset.encode())?;
    on.store.system.databases.change_unstored().clock_offset = offset;
    Ok(Reply::Ok)
}
