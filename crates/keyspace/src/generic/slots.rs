//! Counts and lists the keys of one hash slot by reading the slot's range of the slot index.

use std::ops::ControlFlow;

use quorate_api::{Args, Reply};

use super::scan::page;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::slot::{HASH_BITS, SLOTS, slot};

/// How many entries of the index are read at a time. Most slots have few keys.
const PAGE_KEYS: usize = 32;

/// SLOT.COUNT slot.
pub(crate) fn count(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let wanted = valid(number::parse_or_error(args.at(1))?);
    let mut count = 0;
    visit(on, wanted.ok_or_else(|| Reply::err("Invalid slot"))?, |_| {
        count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(Reply::Int(count))
}

/// SLOT.KEYS slot count.
pub(crate) fn keys(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let wanted = valid(number::parse_or_error(args.at(1))?);
    let most = usize::try_from(number::parse_or_error(args.at(2))?).ok();
    let (wanted, most) =
        wanted.zip(most).ok_or_else(|| Reply::err("Invalid slot or number of keys"))?;
    let mut found = Vec::new();
    visit(on, wanted, |key| {
        if found.len() == most {
            return ControlFlow::Break(());
        }
        found.push(Reply::Bulk(key.into()));
        ControlFlow::Continue(())
    })?;
    Ok(Reply::Array(found))
}

fn valid(number: i64) -> Option<u16> {
    u16::try_from(number).ok().filter(|number| *number < SLOTS)
}

/// Passes the keys of a slot that have not expired to `take`.
fn visit(
    on: &ReadContext<'_>,
    wanted: u16,
    mut take: impl FnMut(Vec<u8>) -> ControlFlow<()>,
) -> Result<(), EarlyExit> {
    let mut from = u64::from(wanted) << HASH_BITS;
    loop {
        let mut keys = Vec::new();
        let next = page(on, from, PAGE_KEYS, 0, |key| {
            keys.push(key.to_vec());
            Ok(())
        })?;
        for key in keys {
            if slot(&key) != wanted {
                return Ok(());
            }
            let exists = on.row().expiring == 0 || on.peek(&key)?.is_some();
            if exists && take(key).is_break() {
                return Ok(());
            }
        }
        if next == 0 || next >> HASH_BITS > u64::from(wanted) {
            return Ok(());
        }
        from = next;
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::Reply;

    use crate::testing::{TestKeyspace, play};

    #[test]
    fn a_slot_has_the_keys_of_its_tag_and_no_others() {
        let mut play = TestKeyspace::in_format(3);
        for number in 0..100 {
            play.run(&format!("MSET {{bar}}{number} v {{foo}}{number} v other{number} v"));
        }
        assert_eq!(play.say("SLOT.COUNT 5061"), "100");
        assert_eq!(play.say("SLOT.COUNT 12182"), "100");
        for (asked, expected) in [(0, 0), (40, 40), (1000, 100)] {
            let Reply::Array(keys) = play.run(&format!("SLOT.KEYS 5061 {asked}")) else { panic!() };
            assert_eq!(keys.len(), expected);
            assert!(
                keys.iter().all(|it| matches!(it, Reply::Bulk(it) if it.starts_with(b"{bar}")))
            );
        }
    }

    #[test]
    fn invalid_slot_numbers_and_key_counts_get_the_same_errors_as_in_redis() {
        play(&[
            ("SLOT.COUNT 16383", "0"),
            ("SLOT.COUNT 16384", "(Err) Invalid slot"),
            ("SLOT.COUNT x", "(Err) value is not an integer or out of range"),
            ("SLOT.KEYS -1 1", "(Err) Invalid slot or number of keys"),
            ("SLOT.KEYS 1 -1", "(Err) Invalid slot or number of keys"),
        ]);
    }
}
