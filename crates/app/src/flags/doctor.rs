//! Defines the flags and help of `quorate doctor`.

use super::shared::{
    ADDR, CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandSpec, Flag, FlagGroup};

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "doctor",
    about: "Diagnoses problems in a cluster and on this host, and suggests fixes",
    after: "The command queries the node at --addr and all other members, and checks their \
        clocks, disks, connectivity, versions and limits. If a node is saturated, the command \
        names the thread that limits the request rate. With --data-dir, it also measures the \
        fsync latency and free space of a local disk.\n\n\
        Exit codes: 0 if there are no problems or only advice, 1 if there is a problem, 2 for a \
        usage error.\n\n\
        Flags can also be set through environment variables, such as QUORATE_ADDR for --addr.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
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
            Flag::dir(
                "data-dir",
                "A local directory on the disk to measure. The command creates and deletes a few \
                 4 KiB files in this directory.",
            ),
            OUTPUT,
        ],
    }],
};
