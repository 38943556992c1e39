//! The flags of the commands that read and write keys.

use super::shared::{CONFIG, PASSWORD, REDIS_ADDR, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER};
use super::table::{CommandTable, Family, Flag};

const KEY: Flag = Flag::word("key", "KEY", "The key.");

const CLUSTER: Family = Family {
    heading: "The cluster",
    flags: &[
        REDIS_ADDR,
        Flag::value("db", "NUMBER", "The database, from 0 to 15.").default("0"),
        CONFIG,
        USER,
        PASSWORD,
        TLS,
        TLS_CA,
        TLS_NAME,
        TLS_CERT,
        TLS_KEY,
    ],
};

pub(super) const GET: CommandTable = CommandTable {
    name: "get",
    about: "Prints the value of a key",
    after: "A file or a pipe gets exactly the bytes of the value. Exit code 1 if there is no such \
        key.",
    env_prefix: "QUORATE_",
    families: &[Family { heading: "Options", flags: &[KEY] }, CLUSTER],
};

pub(super) const SET: CommandTable = CommandTable {
    name: "set",
    about: "Sets the value of a key",
    after: "Exit code 0 when a majority has the value on disk. A write whose outcome is unknown is \
        not sent again, and the message says so.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                KEY,
                Flag::word("value", "VALUE", "The value. Default: all of standard input.")
                    .optional(),
                Flag::value(
                    "ttl",
                    "TIME",
                    "The key expires after so many seconds, or as in 1h30m.",
                )
                .on_command_line_only(),
            ],
        },
        CLUSTER,
    ],
};

pub(super) const DEL: CommandTable = CommandTable {
    name: "del",
    about: "Deletes a key",
    after: "Prints 1 if the key was there, and 0 if not.",
    env_prefix: "QUORATE_",
    families: &[Family { heading: "Options", flags: &[KEY] }, CLUSTER],
};

pub(super) const KEYS: CommandTable = CommandTable {
    name: "keys",
    about: "Lists keys, or finds the largest or the hottest ones",
    after: "It asks for a thousand keys at a time, so other clients don't wait. A key with unusual \
        bytes is printed in quotes, as `quorate shell` takes it.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word("pattern", "PATTERN", "Only the keys that match, as in KEYS.")
                    .default("*"),
                Flag::switch("largest", "Measures all keys, and shows those with the most bytes.")
                    .on_command_line_only(),
                Flag::switch(
                    "hottest",
                    "Shows the keys that Redis clients have used most often in the last 30 to 60 \
                     seconds, on all members together.",
                )
                .on_command_line_only(),
                Flag::value(
                    "limit",
                    "COUNT",
                    "Shows so many keys at most. Default: all, and 20 of the largest or hottest.",
                )
                .on_command_line_only(),
            ],
        },
        CLUSTER,
    ],
};

pub(super) const SHELL: CommandTable = CommandTable {
    name: "shell",
    about: "Sends Redis commands, with history and completion",
    after: "Tab completes commands, and `help COMMAND` explains one. The history is in \
        ~/.quorate_history, without the lines that have passwords. If standard input is no \
        terminal, it runs the lines of that, and ends with exit code 1 at the first error.",
    env_prefix: "QUORATE_",
    families: &[CLUSTER],
};
