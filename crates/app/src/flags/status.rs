//! Defines the flags and help of `quorate status`, `slowlog` and `clients`, which query all
//! members.

use super::shared::MEMBERS;
use super::table::{CommandSpec, Completion, Flag, FlagGroup};

const LIMIT: Flag = Flag::value(
    "limit",
    "NUMBER",
    "The maximum number of rows, or 0 for no limit. Default: 20 for table output, no limit for \
     JSON.",
)
.on_command_line_only();

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "status",
    about: "Shows the status of each member of a cluster",
    after: "You can connect to any member. The command fetches the member list, queries each \
        member at its own address, and marks members that do not respond. Alarms in the output \
        explain why writes are rejected or backups are at risk.\n\n\
        Exit codes: 0 if the node serves clients and the cluster and all shards have a leader, \
        1 otherwise, 2 for a usage error. Alarms do not affect the exit code; use `quorate doctor` \
        to fail on an alarm.\n\n\
        Flags can also be set through environment variables, such as QUORATE_ADDR for --addr.",
    env_prefix: "QUORATE_",
    families: &[
        MEMBERS,
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::switch(
                    "watch",
                    "Refresh the status every --interval until interrupted, and include the \
                     cluster's throughput. With --output json, print one line per refresh.",
                )
                .on_command_line_only(),
                Flag::value(
                    "interval",
                    "TIME",
                    "The refresh interval for --watch, from 1s to 1h. A number without a unit is \
                     in seconds.",
                )
                .default("1"),
            ],
        },
    ],
};

pub(super) const SLOWLOG: CommandSpec = CommandSpec {
    name: "slowlog",
    about: "Shows the slow commands of all members, longest execution time first",
    after: "The EXECUTING column is the time spent executing the command. WAITING is the \
        remaining time until the reply, spent waiting for the disk, for replication to a \
        majority, or for other commands.\n\n\
        Exit codes: 0 if any member responds, 1 if none does, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::value(
                    "by",
                    "WHAT",
                    "Show totals grouped by command, client (name or host) or node.",
                )
                .offer(Completion::OneOf(&["command", "client", "node"]))
                .on_command_line_only(),
                Flag::value(
                    "sort",
                    "WHAT",
                    "Sort by executing, waiting or total duration, or by time of occurrence.",
                )
                .offer(Completion::OneOf(&["executing", "waiting", "total", "time"]))
                .default("executing")
                .on_command_line_only(),
                LIMIT,
            ],
        },
        MEMBERS,
    ],
};

pub(super) const CLIENTS: CommandSpec = CommandSpec {
    name: "clients",
    about: "Lists the Redis client connections of all members, highest memory usage first",
    after: "Exit codes: 0 if any member responds, 1 if none does, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::value(
                    "by",
                    "WHAT",
                    "Show totals grouped by last command, client (name or host), user or node. \
                     Totals by user include the write cost and waiting time of the last five \
                     seconds, and the buffers, for all protocols.",
                )
                .offer(Completion::OneOf(&["command", "client", "user", "node"]))
                .on_command_line_only(),
                LIMIT,
            ],
        },
        MEMBERS,
    ],
};
