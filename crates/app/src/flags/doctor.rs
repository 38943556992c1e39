//! The flags of `quorate doctor`.

use super::shared::{
    ADDR, CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandTable, Family, Flag};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "doctor",
    about: "Looks for what could be wrong with a cluster and with this machine, and says what to \
        do",
    after: "Asks the node at --addr and every member it knows: clocks, disks, who reaches whom, \
        versions, limits. With --data-dir it also measures what an fsync takes there, and checks \
        the free space on that disk. Exit code 0 when all is well or only advice was found, 1 when \
        something is wrong, 2 for wrong usage. Flags can also be given as environment variables \
        (QUORATE_ADDR for --addr).",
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
            Flag::dir(
                "data-dir",
                "A directory on the disk to measure; some files of 4 KiB are written there and \
                 removed.",
            ),
            OUTPUT,
        ],
    }],
};
