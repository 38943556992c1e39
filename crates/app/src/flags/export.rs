//! The flags of `quorate export`.

use super::shared::{
    CONFIG, OUTPUT, PASSWORD, REDIS_ADDR, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandTable, Family, Flag, Offer};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "export",
    about: "Writes all keys and functions to an RDB file, which Redis and Valkey load",
    after: "Any node can be asked, and the cluster goes on meanwhile. The file holds the state of \
        one moment, with everything that was acknowledged before the command was given. It is \
        checked on its way; FILE is there when it is whole, and not before. Users and settings are \
        not in it.",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[
            Flag::word("file", "FILE", "Where it goes; - is standard output.").offer(Offer::File),
            Flag::value(
                "for",
                "SERVER",
                "Who is to load it: any, redis, redis-7 or valkey. They have no common form for \
                 hash fields with a TTL; if there are such, any means redis.",
            )
            .offer(Offer::OneOf(&["any", "redis", "redis-7", "valkey"]))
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
            Flag::switch("stale", "Takes what the node has, without asking the others.")
                .on_command_line_only(),
            OUTPUT,
        ],
    }],
};
