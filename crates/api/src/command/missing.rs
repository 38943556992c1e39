//! Lists the Redis commands that Quorate does not support, with the advice that is added to their
//! `unknown command` errors.

/// The unsupported Redis commands, as pairs of an explanation and the commands to which it applies.
pub const MISSING: &[(&str, &[&str])] = &[
    ("use DUMP and RESTORE to copy a key to another server", &["MIGRATE", "RESTORE-ASKING"]),
    ("nodes replicate through Raft; `quorate export` writes an RDB file", &["PSYNC"]),
    ("stop a node with SIGTERM", &["SHUTDOWN"]),
    (
        "writes are always on disk before they are acknowledged; `quorate backup create` creates \
         a backup",
        &["BGREWRITEAOF", "BGSAVE", "LASTSAVE", "SAVE"],
    ),
    (
        "the nodes elect their leader; see ROLE and `quorate status`",
        &["FAILOVER", "REPLICAOF", "SLAVEOF"],
    ),
    ("every node serves every key, so no client is redirected", &["ASKING"]),
    (
        "Quorate supports exact queries only, with FT.SEARCH",
        &[
            "FT.AGGREGATE",
            "FT.CONFIG",
            "FT.CURSOR",
            "FT.DICTADD",
            "FT.DICTDEL",
            "FT.DICTDUMP",
            "FT.EXPLAIN",
            "FT.EXPLAINCLI",
            "FT.GET",
            "FT.HYBRID",
            "FT.MGET",
            "FT.PROFILE",
            "FT.SPELLCHECK",
            "FT.SUGADD",
            "FT.SUGDEL",
            "FT.SUGGET",
            "FT.SUGLEN",
            "FT.SYNDUMP",
            "FT.SYNUPDATE",
            "FT.TAGVALS",
        ],
    ),
    (
        "use FT.DROPINDEX and FT.CREATE; a new index can be searched immediately",
        &["FT.ALIASADD", "FT.ALIASDEL", "FT.ALIASUPDATE", "FT.ALTER", "FT.DROP"],
    ),
];

/// Missing subcommands, written as `COMMAND SUBCOMMAND`, with the reason for each group.
pub const MISSING_SUBCOMMANDS: &[(&str, &[&str])] = &[
    (
        "Quorate cannot load modules; JSON and search are built in",
        &["MODULE LOAD", "MODULE LOADEX", "MODULE UNLOAD"],
    ),
    ("`quorate member transfer` changes the leader", &["CLUSTER FAILOVER", "SENTINEL FAILOVER"]),
    (
        "`quorate member` adds and removes nodes",
        &["CLUSTER FORGET", "CLUSTER MEET", "CLUSTER REPLICATE", "CLUSTER RESET"],
    ),
    (
        "keys are always sampled; see HOTKEYS TOP",
        &["HOTKEYS GET", "HOTKEYS RESET", "HOTKEYS START", "HOTKEYS STOP"],
    ),
    (
        "the cluster assigns slots itself; see `quorate shard`",
        &[
            "CLUSTER ADDSLOTS",
            "CLUSTER ADDSLOTSRANGE",
            "CLUSTER DELSLOTS",
            "CLUSTER DELSLOTSRANGE",
            "CLUSTER FLUSHSLOTS",
            "CLUSTER SETSLOT",
        ],
    ),
    (
        "a node acts as a sentinel only for its own cluster, whose name is set with master-name",
        &["SENTINEL MONITOR", "SENTINEL REMOVE", "SENTINEL RESET", "SENTINEL SET"],
    ),
];

/// Returns the explanation if `name` is a Redis subcommand of `container` that Quorate does not
/// support.
pub fn why_not_in(container: &str, name: &[u8]) -> Option<&'static str> {
    let is_it = |one: &&str| {
        one.split_once(' ')
            .is_some_and(|(of, one)| of == container && name.eq_ignore_ascii_case(one.as_bytes()))
    };
    MISSING_SUBCOMMANDS.iter().find(|(_, names)| names.iter().any(is_it)).map(|(why, _)| *why)
}

/// Returns the explanation if `name` is a Redis command that Quorate does not support.
pub fn why(name: &[u8]) -> Option<&'static str> {
    let is_it = |one: &&str| name.eq_ignore_ascii_case(one.as_bytes());
    MISSING.iter().find(|(_, names)| names.iter().any(is_it)).map(|(why, _)| *why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_implemented_command_is_listed_as_missing() {
        for name in MISSING.iter().flat_map(|(_, names)| *names) {
            assert!(crate::command::lookup(name.as_bytes()).is_none(), "{name}");
            assert!(why(name.to_ascii_lowercase().as_bytes()).is_some(), "{name}");
        }
    }
}
