//! The flags of the commands that read and write keys.

use super::shared::{
    CONFIG, OUTPUT, PASSWORD, REDIS_ADDR, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandTable, Family, Flag};

const KEY: Flag = Flag::word("key", "KEY", "The key.");
const VERSIONED: Flag = Flag::switch(
    "versioned",
    "Works on the versioned keys: those of etcd's clients and of `quorate watch`, not those of \
     Redis.",
)
.on_command_line_only();
const PREFIX: Flag =
    Flag::switch("prefix", "With --versioned, takes all keys that begin with the given word.")
        .on_command_line_only();
const REVISION: Flag =
    Flag::value("revision", "REVISION", "With --versioned, reads the past as of this revision.")
        .on_command_line_only();
const QUOTED: Flag = Flag::switch(
    "quoted-input",
    "Takes words in double quotes as `quorate keys` prints them: \"a\\xff\" has two bytes.",
)
.on_command_line_only();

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

/// Versioned keys are in no database.
const VERSIONED_CLUSTER: Family = Family {
    heading: CLUSTER.heading,
    flags: &[REDIS_ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
};

pub(super) const GET: CommandTable = CommandTable {
    name: "get",
    about: "Prints the value of a key",
    after: "A file or a pipe gets exactly the bytes of the value. With --prefix, a line has a key \
        and its value. Exit code 1 if there is no such key, or if the revision is compacted.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                KEY,
                VERSIONED,
                PREFIX,
                REVISION,
                Flag::switch(
                    "history",
                    "With --versioned, prints the changes that are not compacted, as `quorate \
                     watch` does. The last value from before them comes first.",
                )
                .on_command_line_only(),
                QUOTED,
            ],
        },
        CLUSTER,
    ],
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
                    "The key expires after so many seconds, or as in 1h30m. A versioned key gets \
                     a new lease for that, of whole seconds.",
                )
                .on_command_line_only(),
                VERSIONED,
                Flag::value("lease", "ID", "With --versioned, the key ends with this lease.")
                    .on_command_line_only(),
                QUOTED,
            ],
        },
        CLUSTER,
    ],
};

pub(super) const DEL: CommandTable = CommandTable {
    name: "del",
    about: "Deletes keys",
    after: "It deletes them in one step, and prints how many there were.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[Flag::many("key", "KEY", "The keys."), VERSIONED, PREFIX, QUOTED],
        },
        CLUSTER,
    ],
};

pub(super) const KEYS: CommandTable = CommandTable {
    name: "keys",
    about: "Lists keys, or finds the largest or the hottest ones",
    after: "It asks for a thousand keys at a time, so other clients don't wait. A key with unusual \
        bytes is printed in quotes, as `quorate shell` and --quoted-input take it. Versioned keys \
        are in order, and all of one revision.",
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
                VERSIONED,
                PREFIX,
                REVISION,
                QUOTED,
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
    families: &[
        Family {
            heading: "Options",
            flags: &[Flag::many(
                "command",
                "COMMAND",
                "Sends only this command, and ends with exit code 1 if it fails. Write -- before \
                 it if it has a word such as -inf.",
            )
            .optional()],
        },
        CLUSTER,
    ],
};

pub(super) const LEASES: CommandTable = CommandTable {
    name: "leases",
    about: "Lists the leases of versioned keys",
    after: "Their keys are shown to a user who may read all keys. `quorate shell VKV.LEASE REVOKE \
        ID` ends a lease, and deletes its keys.",
    env_prefix: "QUORATE_",
    families: &[Family { heading: "Options", flags: &[OUTPUT] }, VERSIONED_CLUSTER],
};

pub(super) const LOCKS: CommandTable = CommandTable {
    name: "locks",
    about: "Lists the locks that are held, and counts who waits for them",
    after: "These are the locks and elections of `quorate lock`, of etcd's clients and of \
        /v1/versioned. To find them, it reads the names of all versioned keys with the prefix.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word("start", "PREFIX", "Only the locks whose names begin with it.")
                    .optional(),
                OUTPUT,
            ],
        },
        VERSIONED_CLUSTER,
    ],
};
