//! The flags of `quorate config ...`.

use super::shared::MEMBERS;
use super::table::{CommandTable, Family, Flag};

const NAME: Flag = Flag::word("name", "NAME", "The setting, as its flag or CONFIG calls it.");
const FORCE: Flag = Flag::switch(
    "force",
    "Lower max-memory even below what the data takes: writes then fail, or keys are evicted.",
)
.on_command_line_only();

const AFTER_CHANGE: &str = "All reachable members validate the value first, and if one refuses, \
    none is changed. Members that are down or join later adopt the value automatically, unless you \
    pass --node. The value survives restarts, and overrides a node's flag, variable or file until \
    you change the setting there. Exit code 0 when all members have confirmed the change, 1 if \
    not, 2 for wrong usage.";

pub(super) const SHOW: CommandTable = CommandTable {
    name: "config show",
    about: "Shows each setting on all members, where it comes from, and what differs",
    after: "`quorate config` alone does the same. Any member can be asked; it asks the others.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word("name", "NAME", "Only settings with this in their name.").optional()
            ],
        },
        MEMBERS,
    ],
};

pub(super) const SET: CommandTable = CommandTable {
    name: "config set",
    about: "Changes a setting on all members, while they run",
    after: AFTER_CHANGE,
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[NAME, Flag::word("value", "VALUE", "Its new value."), FORCE],
        },
        MEMBERS,
    ],
};

pub(super) const RESET: CommandTable = CommandTable {
    name: "config reset",
    about: "Gives a setting the value of each member's flags, variables or file again",
    after: "It undoes `quorate config set` and CONFIG SET. Exit code 0 when all members have done \
        so, 1 if not, 2 for wrong usage.",
    env_prefix: "QUORATE_",
    families: &[Family { heading: "Options", flags: &[NAME, FORCE] }, MEMBERS],
};
