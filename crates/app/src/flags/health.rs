//! The flags of `quorate health`.

use super::shared::{ADDR, CONFIG, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER};
use super::table::{CommandTable, Family, Flag};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "health",
    about: "Asks a node whether it is well, for health checks that run a program",
    after: "Exit code 0 when it is, 1 when it is not or does not answer within 3 seconds, 2 for \
        wrong usage. Without --ready it asks what `GET /livez` answers, which is what a container \
        should be restarted for. Flags can also be given as environment variables (QUORATE_ADDR \
        for --addr).",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[
            ADDR,
            CONFIG,
            Flag::switch(
                "ready",
                "Asks whether it can serve clients (`GET /readyz`): it is in a cluster with a \
                 leader, and up to date.",
            ),
            USER,
            PASSWORD,
            TLS,
            TLS_CA,
            TLS_NAME,
            TLS_CERT,
            TLS_KEY,
        ],
    }],
};
