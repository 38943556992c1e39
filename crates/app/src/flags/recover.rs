//! The flags of `quorate recover`.

use super::shared::OUTPUT;
use super::table::{CommandTable, Family, Flag};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "recover",
    about: "Makes a new cluster of one node from a data directory, when the majority is lost for \
        good",
    after: "If a majority can come back, start its nodes instead. Run it with --dry-run on every \
        survivor first, and recover the one with the highest term, among those the one with the \
        highest entry: what others had beyond that is lost. With shards, compare each shard, and \
        copy its directory from the survivor that has the most; if only some shards have lost \
        their majority, give --shard. The node must be stopped. The old \
        log and state are kept, so the disk needs space for both old and new. Afterwards start the \
        node as before; all others join it with empty data directories. Exit code 0 when it is \
        done, 1 when it can't be, 2 for wrong usage.",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[
            Flag::dir("data-dir", "The survivor's data directory."),
            Flag::switch("dry-run", "Show what there is and what would be lost; change nothing.")
                .on_command_line_only(),
            Flag::switch("yes", "Do not ask for confirmation. Required without a terminal.")
                .on_command_line_only(),
            Flag::switch(
                "take-over",
                "The new cluster stops the old one for good, if that comes back. For a learner \
                 whose voters are in a lost region. Never use it for a drill on a copy.",
            )
            .on_command_line_only(),
            Flag::value(
                "shard",
                "NUMBER",
                "Recovers only this shard, while the rest of the cluster goes on. Remove its other \
                 voters from the cluster first.",
            )
            .on_command_line_only(),
            Flag::value(
                "engine",
                "ENGINE",
                "With `disk`, the new node has the disk engine. For shards that do not fit into \
                 the memory of one machine together.",
            )
            .on_command_line_only(),
            OUTPUT,
        ],
    }],
};
