//! Defines the flags and help of `quorate inspect`.

use super::shared::OUTPUT;
use super::table::{CommandSpec, Flag, FlagGroup};

const DATA_DIR: Flag = Flag::dir("data-dir", "The data directory of a stopped node.");
const SHARD: Flag = Flag::value(
    "shard",
    "NUMBER",
    "The shard to inspect. On a sharded node, the default is the root group.",
)
.on_command_line_only();
const AFTER: &str = "The command never modifies the data directory. It works on an in-memory \
    copy, and reads the disk engine's files through links in a temporary directory. It fails if a \
    running node is using the data directory.";

pub(super) const LOG: CommandSpec = CommandSpec {
    name: "inspect log",
    about: "Shows a node's Raft log: the term, vote, commit index and entries",
    after: AFTER,
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[
            DATA_DIR,
            SHARD,
            Flag::value(
                "from",
                "INDEX",
                "The index of the first entry to show. By default, the last entries are shown.",
            )
            .on_command_line_only(),
            Flag::value("count", "NUMBER", "The number of entries to show.")
                .default("20")
                .on_command_line_only(),
            OUTPUT,
        ],
    }],
};

pub(super) const SNAPSHOT: CommandSpec = CommandSpec {
    name: "inspect snapshot",
    about: "Shows and fully verifies a node's latest snapshot, or the state that its disk engine \
        has persisted",
    after: AFTER,
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[DATA_DIR, SHARD, OUTPUT] }],
};

pub(super) const ENGINE: CommandSpec = CommandSpec {
    name: "inspect engine",
    about: "Shows a node's state after applying the committed log entries to its persisted data",
    after: AFTER,
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[DATA_DIR, SHARD, OUTPUT] }],
};
