//! Catches the panics that corrupt files can cause in the tree, and reports them as damage.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, Location, catch_unwind};

use crate::engine::EngineError;

thread_local! {
    /// True while this thread is in [`guarded`]. The panic hook has no other way to detect that.
    static IS_GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Runs a call into the LSM tree, and converts a panic in that call to a corruption error.
pub(super) fn guarded<T>(call: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    let before = IS_GUARDED.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(call));
    IS_GUARDED.set(before);
    outcome.unwrap_or_else(|panic| {
        let what = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("no panic message");
        Err(EngineError::Damage(format!("a file of the disk engine can't be parsed ({what})")))
    })
}

/// Returns true if the panic at `place` on this thread will be reported as corruption, and does not
/// come from this crate. A bug in this crate would affect all members, which must not all discard
/// their data because of it.
pub(in crate::disk) fn is_damage(place: &Location<'_>) -> bool {
    let ours = file!().trim_end_matches("disk/base/guard.rs");
    IS_GUARDED.get() && !place.file().starts_with(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_this_crate_is_not_reported_as_corruption() {
        assert!(!guarded(|| Ok(is_damage(Location::caller()))).unwrap());
    }
}
