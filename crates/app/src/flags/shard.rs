//! Defines the flags and help of `quorate shard`.

use super::shard_plan::WATCH;
use super::shared::{
    ADDR, CONFIG, DATABASE, DRY_RUN, OUTPUT, PASSWORD, PREFIX, TLS, TLS_CA, TLS_CERT, TLS_KEY,
    TLS_NAME, USER, YES,
};
use super::table::{CommandSpec, Flag, FlagGroup};

pub(super) const LIST: CommandSpec = CommandSpec {
    name: "shard list",
    about: "Lists the shards, the nodes, and any splits and moves in progress",
    after: "You can connect to any member, which responds with its local view of the cluster. \
        Members that it cannot reach are marked as `silent`.\n\n\
        Exit codes: 0 if a member responds, 1 if none does, 2 for a usage error.\n\n\
        Flags can also be set through environment variables, such as QUORATE_ADDR for --addr.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT],
    }],
};

const NO_WAIT: Flag =
    Flag::switch("no-wait", "Start the operation without waiting for it to finish.")
        .on_command_line_only();

const FORCE: Flag = Flag::switch(
    "force",
    "Override the safety checks. Split even if clients have sent requests that will then fail with \
     CROSSSLOT, or if a prefix ends with *. Except with --slots and --key, also split if keys must \
     be evicted without a list of caches, or if the split aborts a running import.",
)
.on_command_line_only();

const AFTER: &str = "You can connect to any member. The operation continues even if you interrupt \
    the command or a node restarts, and it is safe to run the command again.\n\n\
    Exit codes: 0 when the operation is complete, 1 if it is rejected, is cancelled or makes no \
    progress for a minute, 2 for a usage error.\n\n\
    You can also set --addr, --user, --password-file and --output through environment variables, \
    such as QUORATE_ADDR for --addr.";

const NODE: FlagGroup = FlagGroup {
    heading: "Connection",
    flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
};

const fn table(
    name: &'static str,
    about: &'static str,
    families: &'static [FlagGroup],
) -> CommandSpec {
    CommandSpec { name, about, after: AFTER, env_prefix: "QUORATE_", families }
}

const fn options(flags: &'static [Flag]) -> FlagGroup {
    FlagGroup { heading: "Options", flags }
}

pub(super) const GROW: CommandSpec = table(
    "shard grow",
    "Spreads the keys of --prefix or --database, or else the default namespace, over NUMBER shards \
     by hash slot. Also converts an unsharded cluster. Only `backup restore --unsharded` can undo \
     this",
    &[
        options(&[
            Flag::word("number", "NUMBER", "The target number of shards for the selected keys."),
            PREFIX,
            DATABASE,
            WATCH,
            FORCE,
            DRY_RUN,
            YES,
            NO_WAIT,
            OUTPUT,
        ]),
        NODE,
    ],
);

pub(super) const SPLIT: CommandSpec = table(
    "shard split",
    "Moves key prefixes, databases or hash slots into a new shard, for example to isolate a busy \
     queue. Only `backup restore --unsharded` can undo this",
    &[
        options(&[
            PREFIX,
            DATABASE,
            Flag::value(
                "slots",
                "RANGES",
                "The slots to move, such as 100-199,5000. They must all belong to one shard.",
            )
            .on_command_line_only(),
            Flag::value(
                "key",
                "KEY",
                "Move the slot of this key or {tag}, instead of specifying --slots.",
            )
            .on_command_line_only(),
            WATCH,
            FORCE,
            DRY_RUN,
            YES,
            NO_WAIT,
            OUTPUT,
        ]),
        NODE,
    ],
);

pub(super) const BALANCE: CommandSpec = table(
    "shard balance",
    "Balances shard replicas across the nodes by size and zone. Creates a member policy with 3 \
     voters if the cluster has none",
    &[
        options(&[
            Flag::switch("dry-run", "Show the planned moves without changing anything.")
                .on_command_line_only(),
            YES,
            NO_WAIT,
            OUTPUT,
        ]),
        NODE,
    ],
);

pub(super) const CANCEL: CommandSpec = table(
    "shard cancel",
    "Cancels a grow, split or balance operation. Shards that were already created remain",
    &[options(&[OUTPUT]), NODE],
);

pub(super) const ADOPT: CommandSpec = table(
    "shard adopt",
    "Returns the slots of an unfinished split to the original shard, if the new shard permanently \
     lost its quorum during the split",
    &[
        options(&[
            DRY_RUN,
            Flag::switch(
                "yes",
                "Do not ask for confirmation. Required without a terminal. Every write that the \
                 new shard has accepted is lost.",
            )
            .on_command_line_only(),
            OUTPUT,
        ]),
        NODE,
    ],
);
