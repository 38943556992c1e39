//! Defines the flags and help of `quorate quota`.

use super::cache::CONNECTION;
use super::shared::{DATABASE, OUTPUT, PREFIX};
use super::table::{CommandSpec, Flag, FlagGroup};

const SIZE: Flag = Flag::word("size", "SIZE", "The quota, such as 2gb. At least 1mb.");

pub(super) const LIST: CommandSpec = CommandSpec {
    name: "quota list",
    about: "Lists the memory quotas and their usage",
    after: "A quota applies to an entire namespace, which `quorate shard split` creates. At its \
        quota, a namespace evicts keys if the eviction policy permits, and otherwise rejects \
        writes that add data. Quotas do not limit disk space.\n\n\
        Exit codes: 0 on success, 1 otherwise, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[OUTPUT] }, CONNECTION],
};

pub(super) const SET: CommandSpec = CommandSpec {
    name: "quota set",
    about: "Limits the memory of the namespace that has a key prefix or database",
    families: &[
        FlagGroup { heading: "Options", flags: &[SIZE, PREFIX, DATABASE, OUTPUT] },
        CONNECTION,
    ],
    ..LIST
};

pub(super) const REMOVE: CommandSpec = CommandSpec {
    name: "quota remove",
    about: "Removes the quota of a namespace, without deleting its keys",
    families: &[FlagGroup { heading: "Options", flags: &[PREFIX, DATABASE, OUTPUT] }, CONNECTION],
    ..LIST
};
