//! Defines the flags and help of `quorate health`.

use super::shared::{ADDR, CONFIG, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER};
use super::table::{CommandSpec, Flag, FlagGroup};

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "health",
    about: "Checks the health of a node, for use as a container health check command",
    after: "By default, the command checks liveness (`GET /livez`). Restart a container only if \
        this check fails. Pass --ready to check readiness instead.\n\n\
        Exit codes: 0 if the node is healthy, 1 if it is unhealthy or does not respond within 3 \
        seconds, 2 for a usage error.\n\n\
        Flags can also be set through environment variables, such as QUORATE_ADDR for --addr. \
        Without an address, the command checks the node at QUORATE_HTTP_LISTEN or QUORATE_LISTEN.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[
            ADDR,
            CONFIG,
            Flag::switch(
                "ready",
                "Check whether the node is ready to serve clients (`GET /readyz`). A ready node \
                 belongs to a cluster that has a leader, and is up to date.",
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
