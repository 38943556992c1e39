//! Stores the alarms that operators have raised through etcd's API. While any alarm is active,
//! writes that add data to the versioned keys are rejected.
//!
//! ```text
//! [01][33] -> member u64 ...
//! ```

use quorate_api::limits::MEMBERS_MAX;
use quorate_api::{Args, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::layout::system_space;

/// The maximum number of alarms. It exceeds `MEMBERS_MAX`, because an alarm stays when its member
/// is removed.
const ALARMS_MAX: usize = 2 * MEMBERS_MAX;

/// The members that the stored record names.
pub(crate) fn members(record: &[u8]) -> Vec<u64> {
    record.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect()
}

/// ALARM.SET member raised: raises or clears a member's alarm, and replies whether the alarm was
/// raised before.
pub(crate) fn set(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let member = number::parse_u64(args.at(1)).ok_or_else(Reply::not_an_integer)?;
    let mut all = members(&on.store.system.alarms);
    let was_raised = all.extract_if(.., |other| *other == member).count() > 0;
    all.extend((args.at(2) == b"1").then_some(member));
    if all.len() > ALARMS_MAX {
        return Ok(Reply::err(format!("there are {ALARMS_MAX} alarms already; disarm them")));
    }
    on.store.system.alarms = all.into_iter().flat_map(u64::to_be_bytes).collect();
    on.store.put(system_space::alarms_key().as_slice(), on.store.system.alarms.clone())?;
    Ok(Reply::Int(was_raised.into()))
}
