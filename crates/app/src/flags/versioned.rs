//! The flags of the commands on versioned keys.

use super::shared::{CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER};
use super::table::{CommandTable, Family, Flag};

const CLUSTER: Family = Family {
    heading: "The cluster",
    flags: &[
        Flag::list(
            "addr",
            "HOST[:PORT]",
            "A node, where it listens for HTTP clients. Of several, separated by commas, the next \
             is taken when one fails.",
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

pub(super) const WATCH: CommandTable = CommandTable {
    name: "watch",
    about: "Prints the changes of versioned keys as they happen",
    after: "These are the keys of etcd's clients and of /v1/versioned, not those of Redis. A line \
        has the revision, put or delete, the key and the value; in JSON, a line has a whole \
        revision. When a node fails, it goes on at the next one, and no change is missed or \
        repeated. Exit code 1 if the changes that it needs are compacted.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word("key", "KEY", "The key. Default: all keys.").optional(),
                Flag::switch("prefix", "Watches all keys that begin with KEY.")
                    .on_command_line_only(),
                Flag::value("from", "REVISION", "The first revision. Default: the next one.")
                    .on_command_line_only(),
                Flag::value("count", "NUMBER", "Ends after so many revisions.")
                    .on_command_line_only(),
                OUTPUT,
            ],
        },
        CLUSTER,
    ],
};

pub(super) const LOCK: CommandTable = CommandTable {
    name: "lock",
    about: "Runs a command while it holds a lock",
    after: "The command gets the fencing token as QUORATE_LOCK_TOKEN, and the lock's key as \
        QUORATE_LOCK_KEY. If no node confirms the lease, the command gets SIGTERM when a fifth of \
        the TTL is left, and SIGKILL at its end. The exit code is that of the command; 75 if the \
        lock was still taken after --wait, 125 if it was lost or could not be asked for, and 126 \
        or 127 if the command could not be started.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word("name", "NAME", "The lock. `etcdctl lock` with this name is the same."),
                Flag::rest("command", "COMMAND", "The command and its arguments, after --."),
                Flag::value(
                    "ttl",
                    "TIME",
                    "The lock is free so long after this process dies. A number alone is seconds.",
                )
                .default("15")
                .on_command_line_only(),
                Flag::value(
                    "wait",
                    "TIME",
                    "Gives up if the lock is still taken after so long. Default: never.",
                )
                .on_command_line_only(),
            ],
        },
        CLUSTER,
    ],
};
