//! Defines the flags and help of the commands that read and write keys, or list leases and locks.

use super::shared::{
    CONFIG, OUTPUT, PASSWORD, REDIS_ADDR, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandSpec, Flag, FlagGroup};

const KEY: Flag = Flag::word("key", "KEY", "The key.");
const VERSIONED: Flag = Flag::switch(
    "versioned",
    "Operate on versioned keys instead of Redis keys. Versioned keys are the separate keyspace \
     that etcd clients and `quorate watch` use.",
)
.on_command_line_only();
const PREFIX: Flag =
    Flag::switch("prefix", "With --versioned, treat the argument as a key prefix.")
        .on_command_line_only();
const REVISION: Flag = Flag::value(
    "revision",
    "REVISION",
    "With --versioned, read the data as it was at this revision.",
)
.on_command_line_only();
const QUOTED: Flag = Flag::switch(
    "quoted-input",
    "Decode escape sequences in arguments that are enclosed in double quotes. This is the format \
     that `quorate keys` prints. For example, \"a\\xff\" is two bytes long.",
)
.on_command_line_only();

const CLUSTER: FlagGroup = FlagGroup {
    heading: "Connection",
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

/// The connection flags without `--db`, because versioned keys belong to no database.
const VERSIONED_CLUSTER: FlagGroup = FlagGroup {
    heading: CLUSTER.heading,
    flags: &[REDIS_ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
};

pub(super) const GET: CommandSpec = CommandSpec {
    name: "get",
    about: "Prints the value of a key",
    after: "The key must hold a string or a JSON document. When the output is a file or a pipe, \
        the command writes the exact bytes of the value. With --prefix, it prints one key and its \
        value per line.\n\n\
        The exit code is 1 if the key does not exist or the requested revision has been \
        compacted.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                KEY,
                VERSIONED,
                PREFIX,
                REVISION,
                Flag::switch(
                    "history",
                    "With --versioned, print all changes that have not been compacted. The output \
                     uses the format of `quorate watch`, and starts with the last value that \
                     precedes these changes.",
                )
                .on_command_line_only(),
                QUOTED,
            ],
        },
        CLUSTER,
    ],
};

pub(super) const SET: CommandSpec = CommandSpec {
    name: "set",
    about: "Sets the value of a key",
    after: "The exit code is 0 once a majority of the voters has written the value to disk. If \
        the outcome of the write is unknown, the command reports this and does not retry.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                KEY,
                Flag::word(
                    "value",
                    "VALUE",
                    "The value. If omitted, the value is read from standard input.",
                )
                .optional(),
                Flag::value(
                    "ttl",
                    "TIME",
                    "The key's time to live, in seconds or with units as in 1h30m. A versioned \
                     key is attached to a new lease with this TTL, in whole seconds.",
                )
                .on_command_line_only(),
                VERSIONED,
                Flag::value(
                    "lease",
                    "ID",
                    "With --versioned, attach the key to this lease. The key is deleted when the \
                     lease expires or is revoked.",
                )
                .on_command_line_only(),
                QUOTED,
            ],
        },
        CLUSTER,
    ],
};

pub(super) const DEL: CommandSpec = CommandSpec {
    name: "del",
    about: "Deletes keys",
    after: "The command deletes the keys in one operation, and prints how many of them existed.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[Flag::many("key", "KEY", "The keys."), VERSIONED, PREFIX, QUOTED],
        },
        CLUSTER,
    ],
};

pub(super) const KEYS: CommandSpec = CommandSpec {
    name: "keys",
    about: "Lists keys, or finds the largest or the hottest ones",
    after: "The command fetches 1,000 keys per request, so it does not block other clients. Keys \
        that contain special characters are printed in double quotes, in the format that `quorate \
        shell` and --quoted-input accept. Versioned keys are sorted, and are all read at the same \
        revision.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::word(
                    "pattern",
                    "PATTERN",
                    "List only keys that match this glob pattern, as in KEYS.",
                )
                .default("*"),
                Flag::switch("largest", "Measure all keys, and show the largest by size in bytes.")
                    .on_command_line_only(),
                Flag::switch(
                    "hottest",
                    "Show the keys that Redis clients accessed most often in the last 30 to 60 \
                     seconds, across all members.",
                )
                .on_command_line_only(),
                Flag::value(
                    "limit",
                    "COUNT",
                    "The maximum number of keys to show. Default: 20 with --largest or --hottest, \
                     otherwise unlimited.",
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

pub(super) const SHELL: CommandSpec = CommandSpec {
    name: "shell",
    about: "Runs an interactive shell for Redis commands, with history and completion",
    after: "Press Tab to complete a command, or type `help COMMAND` for its documentation. The \
        history is saved in ~/.quorate_history, except for lines that contain passwords.\n\n\
        If standard input is not a terminal, the shell executes each input line as a command, and \
        exits with code 1 at the first error.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::many(
                    "command",
                    "COMMAND",
                    "Execute this command and exit. The exit code is 1 if the command fails. Put \
                     -- before the command if an argument starts with a dash, such as -inf.",
                )
                .optional(),
                Flag::switch(
                    "stdin",
                    "Read the last argument of COMMAND from standard input, as redis-cli -x does.",
                )
                .on_command_line_only(),
                Flag::switch(
                    "raw",
                    "Print each string and number of a reply on its own line, without quotes. Use \
                     this flag to read JSON.",
                )
                .on_command_line_only(),
            ],
        },
        CLUSTER,
    ],
};

pub(super) const LEASES: CommandSpec = CommandSpec {
    name: "leases",
    about: "Lists the leases of versioned keys",
    after: "The keys attached to each lease are shown only if the user has permission to read all \
        keys. To revoke a lease and delete its keys, run `quorate shell VKV.LEASE REVOKE ID`.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[OUTPUT] }, VERSIONED_CLUSTER],
};

pub(super) const LOCKS: CommandSpec = CommandSpec {
    name: "locks",
    about: "Lists the locks that are held, and the number of waiters for each",
    after: "The list includes locks and elections created by `quorate lock`, by etcd clients and \
        through /v1/versioned. To find them, the command reads the names of all versioned keys \
        that start with PREFIX.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::word(
                    "start",
                    "PREFIX",
                    "List only locks whose names start with this prefix.",
                )
                .optional(),
                OUTPUT,
            ],
        },
        VERSIONED_CLUSTER,
    ],
};
