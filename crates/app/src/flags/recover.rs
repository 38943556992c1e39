//! Defines the flags and help of `quorate recover`.

use super::shared::OUTPUT;
use super::table::{CommandSpec, Flag, FlagGroup};

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "recover",
    about: "Creates a new cluster from a surviving node after a permanent loss of quorum",
    after: "Recovery can lose acknowledged writes. If you can bring a majority of the voters \
        back, restart those nodes instead.\n\n\
        The node must be stopped. First run the command with --dry-run on every surviving node. \
        Then recover the node with the highest term or, if the terms are equal, with the highest \
        log index. Any writes that are missing from that node are lost.\n\n\
        In a sharded cluster, compare the survivors for each shard, and copy each shard's \
        directory from the most up-to-date survivor to the node that you recover. If only some \
        shards have lost their quorum, use --shard.\n\n\
        The command keeps the old log and state, so the disk needs space for both the old and the \
        new data. After the recovery, start the node as usual. All other nodes must join it with \
        empty data directories.\n\n\
        Exit codes: 0 on success, 1 if recovery fails, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[
            Flag::dir("data-dir", "The data directory of the surviving node."),
            Flag::switch(
                "dry-run",
                "Show what the directory contains and what would be lost, without changing \
                 anything.",
            )
            .on_command_line_only(),
            Flag::switch("yes", "Do not ask for confirmation. Required without a terminal.")
                .on_command_line_only(),
            Flag::switch(
                "take-over",
                "Make the new cluster permanently stop the old cluster's nodes if they come back. \
                 Use this flag to recover a learner after losing the region that hosts the \
                 voters. Never use it to rehearse on a copy of a data directory, because it would \
                 stop the live cluster.",
            )
            .on_command_line_only(),
            Flag::value(
                "shard",
                "NUMBER",
                "Recover only this shard while the rest of the cluster keeps running. First \
                 remove the shard's other voters from the cluster.",
            )
            .on_command_line_only(),
            Flag::value(
                "engine",
                "ENGINE",
                "Specify `disk` to convert the recovered node to the disk engine. Use this if the \
                 shards together do not fit in the memory of one host.",
            )
            .on_command_line_only(),
            OUTPUT,
        ],
    }],
};
