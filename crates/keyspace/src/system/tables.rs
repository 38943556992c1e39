//! Implements MEMORY.LIMIT, which stores the memory limit in the replicated state. The idempotency
//! table and the stored scripts may use fixed [fractions](crate::store::shares) of that limit.

use quorate_api::{Args, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::layout::system_space;
use crate::store::once;
use crate::system::scripts;

/// MEMORY.LIMIT bytes: stores the limit, and evicts the idempotency records and scripts that exceed
/// their shares.
pub(crate) fn limit(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let bytes = number::parse_u64(args.at(1)).ok_or_else(Reply::not_an_integer)?;
    on.store.put_copy(system_space::memory_limit_key().as_slice(), &bytes.to_be_bytes())?;
    on.store.system.memory_limit = bytes;
    once::fit(on.store)?;
    scripts::fit(on.store)?;
    Ok(Reply::Ok)
}
