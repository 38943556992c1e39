//! Defines the flags and help of `quorate cache`.

use super::shared::{
    ADDR, CONFIG, DATABASE, DRY_RUN, OUTPUT, PASSWORD, PREFIX, TLS, TLS_CA, TLS_CERT, TLS_KEY,
    TLS_NAME, USER, YES,
};
use super::table::{CommandSpec, FlagGroup};

pub(super) const CONNECTION: FlagGroup = FlagGroup {
    heading: "Connection",
    flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
};

pub(super) const LIST: CommandSpec = CommandSpec {
    name: "cache list",
    about: "Lists the key prefixes and databases that may be evicted",
    after: "The cache list applies to the whole cluster. While the list is empty, the eviction \
        policy may delete any key.\n\n\
        Exit codes: 0 on success, 1 otherwise, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[OUTPUT] }, CONNECTION],
};

pub(super) const ADD: CommandSpec = CommandSpec {
    name: "cache add",
    about: "Marks key prefixes or databases as caches. Keys outside the caches are never evicted",
    families: &[FlagGroup { heading: "Options", flags: &[PREFIX, DATABASE, OUTPUT] }, CONNECTION],
    ..LIST
};

pub(super) const REMOVE: CommandSpec = CommandSpec {
    name: "cache remove",
    about: "Removes key prefixes or databases from the cache list, without deleting their keys",
    families: &[
        FlagGroup { heading: "Options", flags: &[PREFIX, DATABASE, DRY_RUN, YES, OUTPUT] },
        CONNECTION,
    ],
    ..LIST
};
