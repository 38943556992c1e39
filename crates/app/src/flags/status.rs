//! The flags of `quorate status`, `slowlog` and `clients`, which ask every member.

use super::shared::MEMBERS;
use super::table::{CommandTable, Family, Flag, Offer};

const LIMIT: Flag = Flag::value(
    "limit",
    "NUMBER",
    "The most rows; 0 for all. Default: 20 in a table, all in json.",
)
.on_command_line_only();

pub(super) const TABLE: CommandTable = CommandTable {
    name: "status",
    about: "Shows the members of a cluster and how they are",
    after: "Any member can be asked; it names the others, which are asked at their addresses. One \
        that does not answer is marked. Alarms say why writes are refused or backups are not \
        safe. Exit code 0 when the cluster has a leader, 1 when it has none or the node can't be \
        asked, 2 for wrong usage; `quorate doctor` also fails on an alarm. Flags can also be given \
        as environment variables (QUORATE_ADDR for --addr).",
    env_prefix: "QUORATE_",
    families: &[MEMBERS, Family {
        heading: "Options",
        flags: &[
            Flag::switch(
                "watch",
                "Show it anew every --interval until interrupted, with the rates of the cluster; \
                 with json, one line for each look.",
            )
            .on_command_line_only(),
            Flag::value(
                "interval",
                "TIME",
                "Between two looks, from 1s to 1h. A number alone is seconds.",
            )
            .default("1"),
        ],
    }],
};

pub(super) const SLOWLOG: CommandTable = CommandTable {
    name: "slowlog",
    about: "Shows the slow commands of all members, the longest execution first",
    after: "EXECUTING is the command's own work. WAITING is the rest of the time until its reply: \
        for the disk, the majority, or other commands. Members before 0.4.0 know only the TOTAL. \
        Exit code 0 if any member answers, 1 if none does, 2 for wrong usage.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::value("by", "WHAT", "Totals by command, client (its name or host) or node.")
                    .offer(Offer::OneOf(&["command", "client", "node"]))
                    .on_command_line_only(),
                Flag::value("sort", "WHAT", "What comes first: executing, waiting, total or time.")
                    .offer(Offer::OneOf(&["executing", "waiting", "total", "time"]))
                    .default("executing")
                    .on_command_line_only(),
                LIMIT,
            ],
        },
        MEMBERS,
    ],
};

pub(super) const CLIENTS: CommandTable = CommandTable {
    name: "clients",
    about: "Shows the Redis connections of all members, the one with the most memory first",
    after: "Exit code 0 if any member answers, 1 if none does, 2 for wrong usage.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::value(
                    "by",
                    "WHAT",
                    "Totals by last command, client (its name or host), user or node.",
                )
                .offer(Offer::OneOf(&["command", "client", "user", "node"]))
                .on_command_line_only(),
                LIMIT,
            ],
        },
        MEMBERS,
    ],
};
