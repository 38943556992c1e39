//! Defines the flags and help of `quorate demo`.

use super::table::{CommandSpec, Flag, FlagGroup};

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "demo",
    about: "Runs a small local cluster for trying out Quorate",
    after: "Each node is a separate process. Kill a node and watch the cluster react, either in \
        the terminal or on the web page whose URL the demo prints. The nodes listen on \
        consecutive loopback ports. Ctrl-C stops the nodes but keeps their data, so the next run \
        resumes the same cluster.\n\n\
        Flags can also be set through environment variables, such as QUORATE_DEMO_PORT for \
        --port.",
    env_prefix: "QUORATE_DEMO_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[
            Flag::value(
                "nodes",
                "NUMBER",
                "The number of nodes, from 1 to 7. Default: 3, or the existing number when \
                 resuming a demo.",
            ),
            Flag::value(
                "shards",
                "NUMBER",
                "The number of shards, up to 64. Default: none, or the existing number when \
                 resuming a demo.",
            ),
            Flag::dir("dir", "The directory for the nodes' data and logs.").default("demo"),
            Flag::value(
                "port",
                "PORT",
                "The port of the first node. The other nodes use consecutive ports. Default: \
                 7400, or the previous port when resuming a demo.",
            ),
            Flag::value(
                "drill-port",
                "PORT",
                "The port of the web page that visualizes the cluster. Default: 7399, or any free \
                 port if 7399 is in use.",
            ),
        ],
    }],
};
