//! The flags of `quorate demo`.

use super::table::{CommandTable, Family, Flag};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "demo",
    about: "Runs a small cluster on this machine, to play with",
    after: "The nodes are processes of their own: kill one and see what happens, here or on \
        the page whose address is printed. They listen on loopback, on consecutive ports; their \
        data stays, and the next demo resumes it. Ctrl-C stops them. Flags can also be given as \
        environment variables (QUORATE_DEMO_PORT for --port).",
    env_prefix: "QUORATE_DEMO_",
    families: &[Family {
        heading: "Options",
        flags: &[
            Flag::value(
                "nodes",
                "NUMBER",
                "How many nodes, from 1 to 7. Default: 3, or as many as the demo to resume has.",
            ),
            Flag::value(
                "shards",
                "NUMBER",
                "How many shards, up to 64. Default: none, or those of the demo to resume.",
            ),
            Flag::dir("dir", "Where their data and logs go.").default("demo"),
            Flag::value(
                "port",
                "PORT",
                "The first node's port; the others follow. Default: 7400, or that of the demo to \
                 resume.",
            ),
            Flag::value(
                "drill-port",
                "PORT",
                "The port of the page that shows the cluster. Default: 7399, or any free port if \
                 that is in use.",
            ),
        ],
    }],
};
