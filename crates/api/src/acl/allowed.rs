//! Stores the set of commands and subcommands that an ACL selector allows, and applies rules to
//! that set.

use std::sync::LazyLock;

use crate::Spec;
use crate::command::subcommand::{self, SUBCOMMANDS, Subcommand};
use crate::command::{self, Categories, Family, Flags, NUMBERS, missing};

/// The command or subcommand that an ACL rule names.
#[derive(Clone, Copy, Debug)]
pub(super) enum RuleTarget {
    Command(&'static Spec),
    Subcommand(&'static Subcommand),
    /// A Redis command that Quorate does not implement. Rules written for Redis may name it.
    Missing,
}

/// Commands of Redis 7.2 that rules may name, besides those in [`missing::MISSING`], so that rules
/// written for Redis are accepted.
const ONLY_IN_REDIS: [&str; 7] = [
    "lolwut",
    "memory|malloc-stats",
    "memory|purge",
    "pfdebug",
    "pfselftest",
    "script|debug",
    "waitaof",
];

/// Looks up a command or subcommand (`config|get`) by its case-insensitive name.
pub(super) fn named(name: &[u8]) -> Option<RuleTarget> {
    let is_it = |other: &&str| name.eq_ignore_ascii_case(other.as_bytes());
    in_tables(name).or_else(|| ONLY_IN_REDIS.iter().any(is_it).then_some(RuleTarget::Missing))
}

fn in_tables(name: &[u8]) -> Option<RuleTarget> {
    let mut words = name.splitn(2, |byte| *byte == b'|');
    let (container, name) = (words.next()?, words.next());
    if missing::why(container).is_some() {
        return Some(RuleTarget::Missing);
    }
    let spec = command::lookup(container).filter(|spec| !spec.flags.has(Flags::INTERNAL))?;
    match name {
        None => Some(RuleTarget::Command(spec)),
        // Releases without CLUSTER, LATENCY, MODULE or SLOWLOG accepted rules for any subcommand of
        // those commands, so such rules must stay valid.
        Some(name) => subcommand::find(spec.id, name).map(RuleTarget::Subcommand).or_else(|| {
            use crate::CommandId::{Cluster, Latency, Module, Slowlog};
            matches!(spec.id, Cluster | Latency | Module | Slowlog).then_some(RuleTarget::Missing)
        }),
    }
}

/// The index of the bit for a command, or for its subcommand `row`, in an `AllowedCommands`.
pub(super) fn place(spec: &Spec, row: Option<&'static Subcommand>) -> usize {
    match row {
        None => spec.id as usize,
        Some(row) => {
            let at = SUBCOMMANDS.iter().position(|other| std::ptr::eq(other, row));
            NUMBERS + at.unwrap_or(SUBCOMMANDS.len())
        }
    }
}

/// Commands and subcommands that are allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AllowedCommands {
    bits: Box<[u64]>,
    /// Commands that are allowed only with a certain first argument: the index of the command's
    /// bit, and that argument.
    first_args: Vec<(usize, Vec<u8>)>,
}

impl AllowedCommands {
    /// The set of all commands, including future ones, or the empty set.
    pub(super) fn all_or_none(all: bool) -> Self {
        let words = (NUMBERS + SUBCOMMANDS.len()).div_ceil(64);
        let word = if all { u64::MAX } else { 0 };
        Self { bits: vec![word; words].into(), first_args: Vec::new() }
    }

    /// Returns true if all commands are allowed, ignoring MODULE. Up to version 0.4.0, `-module`
    /// had no effect, and an administrator with that rule must remain an administrator after an
    /// upgrade.
    pub(super) fn are_all(&self) -> bool {
        static REQUIRED: LazyLock<AllowedCommands> = LazyLock::new(|| {
            let mut required = AllowedCommands::all_or_none(true);
            required.change(RuleTarget::Command(command::spec(crate::CommandId::Module)), false);
            required
        });
        self.bits.iter().zip(&REQUIRED.bits).all(|(word, required)| required & !word == 0)
    }

    pub(super) fn are_only_versioned(&self) -> bool {
        static VERSIONED: LazyLock<AllowedCommands> = LazyLock::new(|| {
            let mut allowed = AllowedCommands::all_or_none(false);
            let specs = command::all().filter(|spec| spec.family == Family::Versioned);
            specs.for_each(|spec| allowed.change(RuleTarget::Command(spec), true));
            allowed
        });
        VERSIONED.cover(self)
    }

    pub(super) fn are_none(&self) -> bool {
        self.bits.iter().all(|word| *word == 0) && self.first_args.is_empty()
    }

    fn has(&self, place: usize) -> bool {
        self.bits.get(place / 64).is_some_and(|word| word & (1 << (place % 64)) != 0)
    }

    /// True if the command at `place` is allowed, either always or with this first argument.
    pub(super) fn allows(&self, place: usize, first: Option<&[u8]>) -> bool {
        let fits = |(of, arg): &(usize, Vec<u8>)| {
            *of == place && first.is_some_and(|first| first.eq_ignore_ascii_case(arg))
        };
        self.has(place) || self.first_args.iter().any(fits)
    }

    fn set(&mut self, place: usize, allow: bool) {
        if let Some(word) = self.bits.get_mut(place / 64) {
            let bit = 1 << (place % 64);
            if allow { *word |= bit } else { *word &= !bit }
        }
        self.first_args.retain(|(of, _)| *of != place);
    }

    /// Allows or forbids a subcommand, or a command together with all of its subcommands.
    pub(super) fn change(&mut self, what: RuleTarget, allow: bool) {
        match what {
            RuleTarget::Command(spec) => {
                self.set(place(spec, None), allow);
                for row in subcommand::of(spec.id) {
                    self.set(place(spec, Some(row)), allow);
                }
            }
            RuleTarget::Subcommand(row) => {
                self.set(place(command::spec(row.container), Some(row)), allow);
            }
            RuleTarget::Missing => {}
        }
    }

    /// Allows a command with this first argument.
    pub(super) fn allow_with(&mut self, spec: &Spec, first: &[u8]) {
        let entry = (place(spec, None), first.to_ascii_lowercase());
        if !self.first_args.contains(&entry) {
            self.first_args.push(entry);
        }
    }

    /// Allows or forbids all commands and subcommands in a category.
    pub(super) fn change_category(&mut self, category: Categories, allow: bool) {
        for spec in command::all() {
            if Categories::of(spec).overlap(category) {
                self.change(RuleTarget::Command(spec), allow);
            }
            for row in subcommand::of(spec.id) {
                if Categories::of_subcommand(row).overlap(category) {
                    self.change(RuleTarget::Subcommand(row), allow);
                }
            }
        }
    }

    /// True if this set allows everything that `other` allows.
    pub(super) fn cover(&self, other: &Self) -> bool {
        let mut words = self.bits.iter().zip(&other.bits);
        let has = |entry: &(usize, Vec<u8>)| self.has(entry.0) || self.first_args.contains(entry);
        words.all(|(ours, theirs)| theirs & !ours == 0) && other.first_args.iter().all(has)
    }
}
