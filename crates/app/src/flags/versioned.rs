//! Defines the flags and help of `quorate watch` and `quorate lock`.

use super::shared::{CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER};
use super::table::{CommandSpec, Flag, FlagGroup};

const CLUSTER: FlagGroup = FlagGroup {
    heading: "Connection",
    flags: &[
        Flag::list(
            "addr",
            "HOST[:PORT]",
            "The HTTP address of a node. With a comma-separated list, the command fails over to \
             the next address when a node fails.",
        )
        .default("127.0.0.1:7400"),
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

pub(super) const WATCH: CommandSpec = CommandSpec {
    name: "watch",
    about: "Prints changes to versioned keys as they happen",
    after: "Versioned keys are the keys that etcd clients and /v1/versioned use. They are \
        separate from Redis keys.\n\n\
        Each line shows the revision, the event type (put or delete), the key and the value. With \
        --output json, each line contains all changes of one revision. If a node fails, the watch \
        resumes on the next node without missing or repeating a change.\n\n\
        The exit code is 1 if the required revisions have been compacted.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::word("key", "KEY", "The key to watch. Default: all keys.").optional(),
                Flag::switch("prefix", "Watch all keys that start with KEY.")
                    .on_command_line_only(),
                Flag::value(
                    "from",
                    "REVISION",
                    "The revision to start from. Default: the next revision.",
                )
                .on_command_line_only(),
                Flag::value("count", "NUMBER", "Exit after printing this many revisions.")
                    .on_command_line_only(),
                OUTPUT,
            ],
        },
        CLUSTER,
    ],
};

pub(super) const LOCK: CommandSpec = CommandSpec {
    name: "lock",
    about: "Runs a command while holding a distributed lock",
    after: "COMMAND receives the fencing token in the environment variable QUORATE_LOCK_TOKEN, \
        and the lock's key in QUORATE_LOCK_KEY. If the lock's lease cannot be renewed, COMMAND \
        receives SIGTERM when a fifth of the TTL remains, and SIGKILL when the TTL expires.\n\n\
        The exit code is normally that of COMMAND. It is 75 if another client still holds the \
        lock after --wait, 125 if the lock was lost or could not be requested, and 126 or 127 if \
        COMMAND could not be started.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::word(
                    "name",
                    "NAME",
                    "The name of the lock. `etcdctl lock` with the same name competes for the \
                     same lock.",
                ),
                Flag::rest("command", "COMMAND", "The command and its arguments, after --."),
                Flag::value(
                    "ttl",
                    "TIME",
                    "The TTL of the lock's lease. If this process dies, the lock is released when \
                     the TTL expires. A number without a unit is in seconds.",
                )
                .default("15")
                .on_command_line_only(),
                Flag::value(
                    "wait",
                    "TIME",
                    "The maximum time to wait for the lock. Default: no limit.",
                )
                .on_command_line_only(),
            ],
        },
        CLUSTER,
    ],
};
