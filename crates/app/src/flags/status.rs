//! The flags of `quorate status`.

use super::shared::{
    ADDR, CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandTable, Family, Flag};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "status",
    about: "Shows the members of a cluster and how they are",
    after: "Any member can be asked; the progress of the others is known to the leader, which is \
        asked, too, when it can be reached. Alarms say why writes are refused or backups are not \
        safe. Exit code 0 when the cluster has a leader, 1 when it has none or the node can't be \
        asked, 2 for wrong usage; `quorate doctor` also fails on an alarm. Flags can also be given \
        as environment variables (QUORATE_ADDR for --addr).",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[
            ADDR,
            CONFIG,
            USER,
            PASSWORD,
            TLS,
            TLS_CA,
            TLS_NAME,
            TLS_CERT,
            TLS_KEY,
            OUTPUT,
            Flag::switch(
                "watch",
                "Ask every member, and show it all anew every --interval until interrupted; with \
                 json, one line for each look.",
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
