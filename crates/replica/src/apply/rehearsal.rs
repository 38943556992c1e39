//! Entries that change very large collections are first executed on a frozen state, on a lane.
//!
//! Which elements a command reads depends on the data, so they can't be prefetched by its
//! arguments. The rehearsal brings them into memory, and the loop does not wait for the disk. It
//! decides nothing: what it misses only costs a wait.

use quorate_keyspace::{Keyspace, Moment, reads_elements};

use crate::apply::carry;
use crate::apply::error::ApplyError;
use crate::entry::{Part, Parts};

/// A rehearsal doubles the work. A smaller collection fills few blocks, which stay in the cache
/// while it is in use.
const ELEMENTS_MIN: u64 = 8192;

/// True when `entry` reads elements of a very large collection. The records of its keys must be in
/// memory.
pub(super) fn is_needed(keyspace: &Keyspace, entry: &[u8]) -> bool {
    let Ok((_, _, mut parts)) = Parts::of_entry(entry, Vec::new()) else { return false };
    while let Ok(Some(part)) = parts.next() {
        for command in part.commands().iter().filter(|command| reads_elements(command.spec.id)) {
            let args = parts.args(command);
            let is_large = |at| keyspace.element_records(command.db, args.at(at)) >= ELEMENTS_MIN;
            if command.spec.key_positions(args).any(is_large) {
                return true;
            }
        }
    }
    false
}

/// Executes `entry` as the next one of `keyspace`, as far as the loop would: a long entry is
/// applied on a lane, which may wait for the disk.
pub(super) fn run(keyspace: &mut Keyspace, entry: &[u8]) -> Result<(), ApplyError> {
    let (timestamp_ms, seed, mut parts) = Parts::of_entry(entry, Vec::new())?;
    keyspace.limit_work();
    keyspace.begin(Moment { index: keyspace.applied() + 1, timestamp_ms, seed });
    while let Some(part) = parts.next()? {
        if let Part::Housekeep { expire_max, clear_max } = part {
            keyspace.housekeep(expire_max, clear_max)?;
        }
        for command in part.commands() {
            carry::command(keyspace, &parts, command)?;
        }
    }
    Ok(())
}
