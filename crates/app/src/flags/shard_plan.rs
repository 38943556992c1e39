//! Defines the flags and help of `quorate shard plan`.

use super::shared::{
    ADDR, CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandSpec, Flag, FlagGroup};

pub(super) const WATCH: Flag =
    Flag::value("watch", "TIME", "How long to watch the traffic of every node.")
        .default("1m")
        .on_command_line_only();

const ALL: Flag = Flag::switch(
    "all",
    "Also propose splits that would not raise throughput, for example to prepare for memory quotas \
     or for more nodes.",
)
.on_command_line_only();

pub(crate) const TABLE: CommandSpec = CommandSpec {
    name: "shard plan",
    about: "Watches the traffic, and proposes splits that give busy applications their own shards",
    after: "You can connect to any member. The command changes nothing, and needs the permissions \
        to run MONITOR and to read all keys.\n\n\
        Exit codes: 0 if every node was watched, 1 otherwise, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup { heading: "Options", flags: &[WATCH, ALL, OUTPUT] },
        FlagGroup {
            heading: "Connection",
            flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
        },
    ],
};
