//! The flags of `quorate shard ...`.

use super::shared::{
    ADDR, CONFIG, DRY_RUN, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER, YES,
};
use super::table::{CommandTable, Family, Flag};

pub(super) const LIST: CommandTable = CommandTable {
    name: "shard list",
    about: "Shows the shards, the machines, and the splits and moves under way",
    after: "Any member can be asked, and answers from what it knows itself. A member that it \
        can't reach is marked as silent. Exit code 0 when it has answered, 1 when none does, 2 for \
        wrong usage. Flags can also be given as environment variables (QUORATE_ADDR for --addr).",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT],
    }],
};

const NO_WAIT: Flag = Flag::switch("no-wait", "Return when it is ordered, not when it is done.")
    .on_command_line_only();

const AFTER: &str = "Any member can be asked. The cluster goes on with an order if the command or \
    a node ends, and the command can be repeated. Exit code 0 when it is done, 1 when it is \
    refused, is cancelled, or has not moved for a minute, 2 for wrong usage. --addr, --user, \
    --password-file and --output can also be given as environment variables (QUORATE_ADDR for \
    --addr).";

const NODE: Family = Family {
    heading: "The node that is asked",
    flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
};

const fn table(
    name: &'static str,
    about: &'static str,
    families: &'static [Family],
) -> CommandTable {
    CommandTable { name, about, after: AFTER, env_prefix: "QUORATE_", families }
}

const fn options(flags: &'static [Flag]) -> Family {
    Family { heading: "Options", flags }
}

pub(super) const GROW: CommandTable = table(
    "shard grow",
    "Halves the largest shard until there are so many, also in a cluster without shards. It can't \
     be undone",
    &[
        options(&[
            Flag::word("number", "NUMBER", "How many shards there should be."),
            Flag::switch(
                "force",
                "Split even though programs have used commands across slots, which then fail with \
                 CROSSSLOT; though a full cache has to evict keys; and though it stops an import.",
            )
            .on_command_line_only(),
            DRY_RUN,
            YES,
            NO_WAIT,
            OUTPUT,
        ]),
        NODE,
    ],
);

pub(super) const SPLIT: CommandTable = table(
    "shard split",
    "Gives some slots of a shard to a new one, such as those of a busy queue. It can't be undone",
    &[
        options(&[
            Flag::value("slots", "RANGES", "Slots of one shard, such as 100-199,5000.")
                .on_command_line_only(),
            Flag::value("key", "KEY", "The slot of this key or {tag}, in place of --slots.")
                .on_command_line_only(),
            DRY_RUN,
            YES,
            NO_WAIT,
            OUTPUT,
        ]),
        NODE,
    ],
);

pub(super) const BALANCE: CommandTable = table(
    "shard balance",
    "Spreads the shards over the machines, by size and zone. A cluster without a policy for \
     members gets one with 3 voters",
    &[
        options(&[
            Flag::switch("dry-run", "Show the moves; change nothing.").on_command_line_only(),
            YES,
            NO_WAIT,
            OUTPUT,
        ]),
        NODE,
    ],
);

pub(super) const CANCEL: CommandTable = table(
    "shard cancel",
    "Stops a growth, a split or a balance. The shards that are made stay",
    &[options(&[OUTPUT]), NODE],
);

pub(super) const ADOPT: CommandTable = table(
    "shard adopt",
    "Gives the slots of a split back to their shard, if most machines of the new one were lost \
     for good just as it got them",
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
