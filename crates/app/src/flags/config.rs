//! Defines the flags and help of `quorate config`.

use super::shared::MEMBERS;
use super::table::{CommandSpec, Flag, FlagGroup};

const NAME: Flag =
    Flag::word("name", "NAME", "The name of the setting, as in its flag or in the CONFIG command.");
const FORCE: Flag = Flag::switch(
    "force",
    "Allow a max-memory below the current size of the data. Writes then fail, or keys are evicted.",
)
.on_command_line_only();

const AFTER_CHANGE: &str = "All reachable members validate the value first. If any member rejects \
    the value, no member applies it. Members that are down or join later adopt the value \
    automatically, unless you pass --node.\n\n\
    The value persists across restarts. It overrides a node's flags, environment variables and \
    configuration file until you change the setting in one of them.\n\n\
    Exit codes: 0 if all members confirmed the change, 1 otherwise, 2 for a usage error.";

pub(super) const SHOW: CommandSpec = CommandSpec {
    name: "config show",
    about: "Shows the value and source of each setting, and any differences between members",
    after: "`quorate config` and `quorate config list` are aliases of this command. You can \
        connect to any member, which then queries the other members.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[Flag::word(
                "name",
                "NAME",
                "Show only settings whose names contain this text.",
            )
            .optional()],
        },
        MEMBERS,
    ],
};

pub(super) const SET: CommandSpec = CommandSpec {
    name: "config set",
    about: "Changes a setting on all members without a restart",
    after: AFTER_CHANGE,
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[NAME, Flag::word("value", "VALUE", "The new value."), FORCE],
        },
        MEMBERS,
    ],
};

pub(super) const RESET: CommandSpec = CommandSpec {
    name: "config reset",
    about: "Resets a setting to the value in each member's flags, environment or configuration \
        file",
    after: "This command undoes `quorate config set` and CONFIG SET.\n\n\
        Exit codes: 0 if all members reset the setting, 1 otherwise, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[NAME, FORCE] }, MEMBERS],
};
