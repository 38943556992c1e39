//! Defines the flags and help of `quorate export`.

use super::shared::{
    CONFIG, OUTPUT, PASSWORD, REDIS_ADDR, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandSpec, Completion, Flag, FlagGroup};

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "export",
    about: "Exports all keys and functions to an RDB file that Redis and Valkey can load",
    after: "You can connect to any node, and the cluster continues to serve clients during the \
        export. The file is a point-in-time snapshot that contains every write acknowledged \
        before the command started, unless you pass --stale. In a sharded cluster, each shard is \
        captured at a slightly different moment.\n\n\
        The data is verified during the download, and FILE appears only when it is complete.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[
            Flag::word("file", "FILE", "The RDB file to write, or - for standard output.")
                .offer(Completion::File),
            Flag::value(
                "for",
                "SERVER",
                "The server that will load the file: any, redis, redis-7 or valkey. These servers \
                 have no common encoding for hash fields with a TTL. If the data contains such \
                 fields, `any` is equivalent to `redis`.",
            )
            .offer(Completion::OneOf(&["any", "redis", "redis-7", "valkey"]))
            .default("any")
            .on_command_line_only(),
            REDIS_ADDR,
            CONFIG,
            USER,
            PASSWORD,
            TLS,
            TLS_CA,
            TLS_NAME,
            TLS_CERT,
            TLS_KEY,
            Flag::switch(
                "stale",
                "Export the node's local data, which may be missing recent writes. Works without \
                 a quorum.",
            )
            .on_command_line_only(),
            OUTPUT,
        ],
    }],
};
