//! Estimates the cost of applying an entry and its parts, and encodes that estimate in the entry's
//! header.

use quorate_api::Spec;
use quorate_api::command::{Cost, Flags, by_id};
use quorate_keyspace::may_supply;

use super::{AclPreconditions, COMMAND, Part, PartDecoder};

/// An obsolete format byte that marks an entry as slow to apply. It is read but never written,
/// because not all builds can read it.
pub(super) const FORMAT_LONG: u8 = 2;
/// The seed prefix that marks an entry as slow to apply (*long*). One in 65536 other entries has
/// this prefix by chance, and is then applied on a worker thread with the same result.
const SEED_LONG: [u8; 2] = *b"LO";
/// The seed prefix that marks an entry as slow to apply only if its keys have large values. Each
/// member checks that against its own state.
const SEED_BY_STATE: [u8; 2] = *b"LW";
const SEED_AT: usize = 9;

/// A command or transaction with more arguments than this counts as slow to apply (*long*).
pub(crate) const LONG_ARGS: usize = 8 * 1024;

/// How long a request or a log entry may take to apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ApplyDurationClass {
    #[default]
    Short,
    /// The duration depends on the stored data. The entry counts as `Long` if it exceeds a work
    /// budget.
    ByState,
    Long,
}

/// An estimate of the work of some requests, when the leader executes them speculatively or a
/// replica applies them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkEstimate {
    /// The duration class of the most expensive request.
    pub(crate) cost: ApplyDurationClass,
    /// The number of requests, such as scripts, that the leader must execute before logging them.
    pub(crate) scripts: usize,
    /// The number of arguments and watched keys. `bytes` is the encoded size of the requests.
    pub(crate) args: usize,
    pub(crate) bytes: usize,
    /// True if one of the commands may increase the data size.
    pub(crate) grows: bool,
    /// True if one of the commands may move a value to another key.
    pub(crate) renames: bool,
    /// True if a command other than a script may add elements that unblock clients.
    pub(crate) pushes: bool,
}

impl WorkEstimate {
    /// Estimates the work of requests that this node has encoded. For a single command, only the
    /// command's header is decoded, because this runs for every SET.
    pub(crate) fn of_parts(bytes: &[u8]) -> Self {
        let bare = bytes.get(AclPreconditions::length_in(bytes)..).unwrap_or_default();
        if let [COMMAND, _, low, high, args @ 0..0x80, ..] = *bare
            && let Some(spec) = by_id(u16::from_le_bytes([low, high]))
        {
            let scripts = usize::from(spec.flags.has(Flags::TRIED | Flags::SEEKS));
            return Self { scripts, bytes: bytes.len(), ..Self::of_command(spec, args.into()) };
        }
        let (mut parts, mut work) = (PartDecoder::bare(bytes, Vec::new()), Self::default());
        while let Ok(Some(part)) = parts.next() {
            work.add(Self::of(&part, 0));
        }
        Self { bytes: bytes.len(), ..work }
    }

    fn of_command(spec: &Spec, args: usize) -> Self {
        Self {
            cost: if spec.cost() == Cost::ByArguments {
                ApplyDurationClass::Short
            } else {
                ApplyDurationClass::ByState
            },
            args,
            grows: spec.flags.has(Flags::DENYOOM | Flags::DRAINS),
            renames: spec.flags.has(Flags::RENAMES | Flags::TRIED),
            pushes: may_supply(spec),
            ..Self::default()
        }
    }

    /// Estimates the work of `part`, whose encoded size is `bytes`.
    pub(crate) fn of(part: &Part, bytes: usize) -> Self {
        let mut work = Self { scripts: usize::from(part.is_tried()), bytes, ..Self::default() };
        part.commands().iter().for_each(|one| work.add(Self::of_command(one.spec, one.count)));
        if let Part::Transaction { watches, .. } = part {
            work.args += watches.len();
        }
        if work.args > LONG_ARGS {
            work.cost = ApplyDurationClass::Long;
        }
        work
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.cost = self.cost.max(more.cost);
        self.scripts += more.scripts;
        self.args += more.args;
        self.bytes += more.bytes;
        self.grows |= more.grows;
        self.renames |= more.renames;
        self.pushes |= more.pushes;
    }

    /// Returns whether an entry with this much work should accept no more requests. The event loop
    /// applies an entry without yielding, and each argument costs some work that no budget limits.
    pub(crate) fn is_enough(&self) -> bool {
        self.args >= if self.cost == ApplyDurationClass::Short { 4 * LONG_ARGS } else { LONG_ARGS }
    }
}

/// An entry with more bytes than this counts as slow to apply, because copying and hashing its
/// values would stall the event loop. Batches of small commands stay well below this size.
const LONG_BYTES: usize = 8 * 1024 * 1024;

/// True if the entry is slow to apply: it is very large, or the leader has marked it as slow. Many
/// small commands do not count, because [`WorkEstimate::is_enough`] limits their number.
pub(crate) fn is_long(entry: &[u8]) -> bool {
    // An argument takes at least two bytes, so a shorter entry can't have too many arguments.
    entry.len() > 2 * LONG_ARGS
        && (entry.len() > LONG_BYTES
            || entry.first() == Some(&FORMAT_LONG)
            || cost(entry) == ApplyDurationClass::Long)
}

/// Returns the cost class that the header of `entry` records.
pub(crate) fn cost(entry: &[u8]) -> ApplyDurationClass {
    let begins = |mark: [u8; 2]| entry.get(SEED_AT..).is_some_and(|seed| seed.starts_with(&mark));
    if begins(SEED_LONG) {
        ApplyDurationClass::Long
    } else if begins(SEED_BY_STATE) {
        ApplyDurationClass::ByState
    } else {
        ApplyDurationClass::Short
    }
}

/// Records the cost class `cost` in the header of `entry`.
pub(crate) fn mark(entry: &mut [u8], cost: ApplyDurationClass) {
    let mark = match cost {
        ApplyDurationClass::Short => return,
        ApplyDurationClass::ByState => SEED_BY_STATE,
        ApplyDurationClass::Long => SEED_LONG,
    };
    if let Some(beginning) = entry.get_mut(SEED_AT..SEED_AT + mark.len()) {
        beginning.copy_from_slice(&mark);
    }
}
