//! How long parts and entries may take to apply, and what an entry's header says of that.

use quorate_api::command::{Flags, by_id};
use quorate_api::{Args, CommandId, Spec};

use super::{COMMAND, Command, Part, Parts, behind_grade};

/// An old format byte for long entries. It is read but never written, because not all builds can
/// read it.
pub(super) const FORMAT_LONG: u8 = 2;
/// The first bytes of the seed of a long entry. One in 65536 other entries has them by chance; it
/// is then applied on a lane, with the same result.
const SEED_LONG: [u8; 2] = *b"LO";
/// The mark of an entry that is long only if its collections are large. Each member checks that.
const SEED_WALKS: [u8; 2] = *b"LW";
const SEED_AT: usize = 9;

/// A command or block with more arguments counts as long.
pub(crate) const LONG_ARGS: usize = 8 * 1024;

/// How long a part or an entry may take to apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effort {
    #[default]
    Short,
    /// Long if it goes through a large collection.
    ByState,
    Long,
}

/// The work that parts need before and when they become an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Work {
    /// How long the longest may take.
    pub(crate) effort: Effort,
    /// How many parts need a trial: scripts, and commands like them.
    pub(crate) scripts: usize,
}

impl Work {
    /// The work of parts that this node has encoded. For one command only its head is read, because
    /// every SET passes here.
    pub(crate) fn of_parts(bytes: &[u8]) -> Self {
        let bare = bytes.get(behind_grade(bytes)..).unwrap_or_default();
        // An argument takes two bytes at least.
        if bytes.len() <= 2 * LONG_ARGS
            && let [COMMAND, _, low, high, args, ..] = *bare
            && let Some(spec) = by_id(u16::from_le_bytes([low, high]))
        {
            // One byte tells the number of arguments where that matters.
            let walks = walks(spec.id, spec.flags, args.into());
            let effort = if walks { Effort::ByState } else { Effort::Short };
            let is_tried = spec.flags.has(Flags::TRIED | Flags::SEEKS);
            return Self { effort, scripts: usize::from(is_tried) };
        }
        let (mut parts, mut work) = (Parts::bare(bytes, Vec::new()), Self::default());
        while let Ok(Some(part)) = parts.next() {
            work.add(Self::of(&part));
        }
        work
    }

    pub(super) fn of(part: &Part) -> Self {
        let commands = part.commands();
        let args: usize = commands.iter().map(|command| command.count).sum();
        let effort = if args > LONG_ARGS {
            Effort::Long
        } else if commands.iter().any(Command::walks) {
            Effort::ByState
        } else {
            Effort::Short
        };
        Self { effort, scripts: usize::from(part.is_tried()) }
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.effort = self.effort.max(more.effort);
        self.scripts += more.scripts;
    }
}

/// True if the proposer has marked the entry as long. Many small commands do not make it long,
/// because an entry is closed at [`quorate_api::limits::ENTRY_BYTES_TARGET`].
pub(crate) fn is_long(entry: &[u8]) -> bool {
    // An argument takes two bytes at least.
    entry.len() > 2 * LONG_ARGS
        && (entry.first() == Some(&FORMAT_LONG) || effort(entry) == Effort::Long)
}

/// The effort in the header of `entry`.
pub(crate) fn effort(entry: &[u8]) -> Effort {
    let begins = |mark: [u8; 2]| entry.get(SEED_AT..).is_some_and(|seed| seed.starts_with(&mark));
    if begins(SEED_LONG) {
        Effort::Long
    } else if begins(SEED_WALKS) {
        Effort::ByState
    } else {
        Effort::Short
    }
}

/// Says in the header of `entry` how long it may take.
pub(crate) fn mark(entry: &mut [u8], effort: Effort) {
    let mark = match effort {
        Effort::Short => return,
        Effort::ByState => SEED_WALKS,
        Effort::Long => SEED_LONG,
    };
    if let Some(beginning) = entry.get_mut(SEED_AT..SEED_AT + mark.len()) {
        beginning.copy_from_slice(&mark);
    }
}

/// True if the command, with this number of arguments, may go through many elements.
pub(super) fn walks(id: CommandId, flags: Flags, args: usize) -> bool {
    use CommandId::{Bitfield, Lpop, Rpop, Spop, Xadd, Zpopmax, Zpopmin};
    // The frequent forms of these take one element, or none.
    let is_short = match id {
        Lpop | Rpop | Spop | Zpopmin | Zpopmax => args == 2,
        Xadd => args <= 5,
        Bitfield => args <= 6,
        _ => false,
    };
    flags.has(Flags::WALKS) && !is_short
}

/// If `entry` is marked so: its commands whose time depends on their keys' sizes, each with its
/// database.
pub(crate) fn walking(entry: &[u8], mut visit: impl FnMut(u8, &'static Spec, Args<'_>)) {
    if effort(entry) != Effort::ByState {
        return;
    }
    let Ok((_, _, mut parts)) = Parts::of_entry(entry, Vec::new()) else { return };
    while let Ok(Some(part)) = parts.next() {
        for command in part.commands().iter().filter(|command| command.walks()) {
            visit(command.db, command.spec, parts.args(command));
        }
    }
}
