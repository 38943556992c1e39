//! Assigns commands to Redis ACL categories. The categories are derived from a command's family and
//! flags, so a new command need not declare them.

use super::subcommand::{self, Subcommand};
use super::{Family, Flags, Spec};

/// The ACL category names without the `@`: first the Redis categories in Redis' order, then
/// Quorate's own.
pub const CATEGORIES: [&str; 24] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
    "json",
    "search",
    "versioned",
];

/// A set of ACL categories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Categories(u32);

impl Categories {
    /// Looks up a category by name, ignoring case.
    pub fn named(name: &[u8]) -> Option<Self> {
        let is_it = |one: &&str| name.eq_ignore_ascii_case(one.as_bytes());
        CATEGORIES.iter().position(is_it).map(|at| Self(1 << at))
    }

    /// Returns the categories of a command. A container command, which requires a subcommand, is
    /// only in `slow`, and its subcommands have their own categories.
    pub fn of(spec: &Spec) -> Self {
        // Only `versioned`: an older rule such as `+@read` must not grant access to these keys.
        if spec.family == Family::Versioned {
            return Self::default().with_family_of(spec);
        }
        if subcommand::is_container(spec) {
            return Self::that_follow_from(Flags::NONE);
        }
        Self::that_follow_from(spec.flags).with_family_of(spec)
    }

    /// The categories of a subcommand.
    pub fn of_subcommand(row: &Subcommand) -> Self {
        Self::that_follow_from(row.flags).with_family_of(super::spec(row.container))
    }

    /// Returns true if the two sets have a category in common.
    pub fn overlap(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns the names of the categories in the set, in Redis' order.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        CATEGORIES
            .into_iter()
            .enumerate()
            .filter(move |(at, _)| self.0 & (1 << at) != 0)
            .map(|(_, name)| name)
    }

    fn with(self, names: &str) -> Self {
        let found = names.split(' ').filter_map(|name| Self::named(name.as_bytes()));
        found.fold(self, |all, one| Self(all.0 | one.0))
    }

    fn that_follow_from(flags: Flags) -> Self {
        // A script is in neither `read` nor `write`: those apply to the commands that it calls.
        let acts = !flags.has(Flags::TRIED);
        let admin = Flags::ADMIN | Flags::ADMIN_CATEGORY;
        let named = [
            (flags.has(Flags::READ) && acts, "read"),
            (flags.has(Flags::WRITE) && acts, "write"),
            (flags.has(admin), "admin"),
            (flags.has(admin | Flags::DANGEROUS), "dangerous"),
            (flags.has(Flags::PUBSUB), "pubsub"),
            (flags.has(Flags::FAST), "fast"),
            (!flags.has(Flags::FAST), "slow"),
            (flags.has(Flags::BLOCKING), "blocking"),
        ];
        let named = named.into_iter().filter(|(is_set, _)| *is_set);
        named.fold(Self::default(), |all, (_, name)| all.with(name))
    }

    /// Adds the category of the command's family. Redis has none for server commands, and `pubsub`
    /// comes from a flag instead.
    fn with_family_of(self, spec: &Spec) -> Self {
        match (spec.category, spec.family) {
            (Some(category), _) => self.with(category),
            (None, Family::Server | Family::PubSub | Family::Internal) => self,
            (None, Family::Generic) => self.with("keyspace"),
            (None, family) => self.with(&format!("{family:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::lookup;

    #[test]
    fn acl_categories_match_redis() {
        let cases = [
            ("GET", "read string fast"),
            ("SET", "write string slow"),
            ("BLPOP", "write list slow blocking"),
            ("SORT", "write set sortedset list slow dangerous"),
            ("JSON.SET", "write slow json"),
            ("JSON.GET", "read slow json"),
            ("EVAL", "slow scripting"),
            ("PUBLISH", "pubsub fast"),
            ("MULTI", "fast transaction"),
            ("INFO", "slow dangerous"),
            ("ROLE", "admin fast dangerous"),
            ("CONFIG", "slow"),
            ("KEYS", "keyspace read slow dangerous"),
        ];
        for (name, expected) in cases {
            let found: Vec<_> = Categories::of(lookup(name.as_bytes()).unwrap()).names().collect();
            assert_eq!(found.join(" "), expected, "{name}");
        }
        let kill = subcommand::find(lookup(b"client").unwrap().id, b"kill").unwrap();
        let found: Vec<_> = Categories::of_subcommand(kill).names().collect();
        assert_eq!(found, ["admin", "slow", "dangerous", "connection"]);
    }
}
