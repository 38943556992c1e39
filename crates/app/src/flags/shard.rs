//! The flags of `quorate shard ...`.

use super::shared::{
    ADDR, CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandTable, Family};

pub(super) const LIST: CommandTable = CommandTable {
    name: "shard list",
    about: "Shows the shards, with their slots, leaders and voters",
    after: "Any member can be asked, and answers from what it knows itself. A member that it \
        can't reach is marked as silent. Exit code 0 when it has answered, 1 when none does, 2 for \
        wrong usage. Flags can also be given as environment variables (QUORATE_ADDR for --addr).",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT],
    }],
};
