//! Defines the flags of every command. One table per command generates the parser, the help, the
//! environment variables and the keys of the configuration file, so a flag has the same name
//! everywhere: `--data-dir`, `QUORATE_DATA_DIR`, `data-dir`.

mod backup;
mod cache;
#[cfg(test)]
mod chart;
mod config;
pub(crate) mod connection;
mod data;
mod demo;
mod doctor;
pub(crate) mod encryption;
mod export;
pub(crate) mod foreign;
mod health;
mod import;
mod inspect;
mod member;
#[cfg(test)]
pub(crate) mod page;
mod quota;
mod recover;
pub(crate) mod s3;
mod serve;
mod shard;
pub(crate) mod shard_plan;
mod shared;
mod shell;
mod status;
pub(crate) mod table;
mod user;
mod versioned;

use self::table::CommandSpec;

/// Runs a node.
pub(crate) const SERVE: &CommandSpec = &serve::TABLE;
/// The keys in a node's configuration file that only client commands read.
pub(crate) const FOR_TOOLS: &CommandSpec = &CommandSpec {
    families: &[table::FlagGroup {
        heading: "Options",
        flags: &[shared::TLS_CA, shared::TLS_NAME],
    }],
    ..serve::TABLE
};
/// Prints a value.
pub(crate) const GET: &CommandSpec = &data::GET;
/// Sets a value.
pub(crate) const SET: &CommandSpec = &data::SET;
/// Deletes keys.
pub(crate) const DEL: &CommandSpec = &data::DEL;
/// Lists keys.
pub(crate) const KEYS: &CommandSpec = &data::KEYS;
/// Sends commands.
pub(crate) const SHELL: &CommandSpec = &data::SHELL;
/// Prints changes of versioned keys.
pub(crate) const WATCH: &CommandSpec = &versioned::WATCH;
/// Runs a command under a lock.
pub(crate) const LOCK: &CommandSpec = &versioned::LOCK;
/// Lists leases.
pub(crate) const LEASES: &CommandSpec = &data::LEASES;
/// Lists locks.
pub(crate) const LOCKS: &CommandSpec = &data::LOCKS;
/// Shows a cluster.
pub(crate) const STATUS: &CommandSpec = &status::TABLE;
/// Shows the slow commands of all members.
pub(crate) const SLOWLOG: &CommandSpec = &status::SLOWLOG;
/// Shows the clients of all members.
pub(crate) const CLIENTS: &CommandSpec = &status::CLIENTS;
/// Shows the shards.
pub(crate) const SHARD_LIST: &CommandSpec = &shard::LIST;
/// Asks a node whether it is healthy.
pub(crate) const HEALTH: &CommandSpec = &health::TABLE;
/// Looks for problems of a cluster.
pub(crate) const DOCTOR: &CommandSpec = &doctor::TABLE;
/// Makes a new cluster from the data of a surviving node.
pub(crate) const RECOVER: &CommandSpec = &recover::TABLE;
/// Fetches a backup from a node.
pub(crate) const BACKUP_CREATE: &CommandSpec = &backup::CREATE;
/// Lists scheduled backups.
pub(crate) const BACKUP_LIST: &CommandSpec = &backup::LIST;
/// Searches an archive.
pub(crate) const BACKUP_LOG: &CommandSpec = &backup::LOG;
/// Checks a backup.
pub(crate) const BACKUP_VERIFY: &CommandSpec = &backup::VERIFY;
/// Makes a new cluster from a backup.
pub(crate) const BACKUP_RESTORE: &CommandSpec = &backup::RESTORE;
/// Makes a key for backups.
pub(crate) const BACKUP_KEYGEN: &CommandSpec = &backup::KEYGEN;
/// Copies the data of Redis into a cluster.
pub(crate) const IMPORT: &CommandSpec = &import::TABLE;
/// Writes the data of a cluster to a file for Redis.
pub(crate) const EXPORT: &CommandSpec = &export::TABLE;
/// Shows the log in a directory.
pub(crate) const INSPECT_LOG: &CommandSpec = &inspect::LOG;
/// Shows the snapshots in a directory.
pub(crate) const INSPECT_SNAPSHOT: &CommandSpec = &inspect::SNAPSHOT;
/// Shows the state in a directory.
pub(crate) const INSPECT_ENGINE: &CommandSpec = &inspect::ENGINE;
/// Prints completions for a shell.
pub(crate) const COMPLETIONS: &CommandSpec = &shell::COMPLETIONS;
/// Prints manual pages.
pub(crate) const MAN: &CommandSpec = &shell::MAN;
/// Runs a small cluster on this machine.
pub(crate) const DEMO: &CommandSpec = &demo::TABLE;
/// All commands.
pub(crate) const COMMANDS: &[&CommandSpec] = &[
    SERVE,
    &connection::SAVE,
    &connection::SHOW,
    &connection::FORGET,
    GET,
    SET,
    DEL,
    KEYS,
    SHELL,
    WATCH,
    LOCK,
    LOCKS,
    LEASES,
    STATUS,
    SLOWLOG,
    CLIENTS,
    &member::LIST,
    &member::ADD,
    &member::REMOVE,
    &member::PROMOTE,
    &member::DEMOTE,
    &member::TRANSFER,
    &member::REPLACE,
    &member::POLICY,
    &user::LIST,
    &user::ADD,
    &user::CHANGE,
    &user::REMOVE,
    SHARD_LIST,
    &shard_plan::TABLE,
    &shard::GROW,
    &shard::SPLIT,
    &shard::BALANCE,
    &shard::CANCEL,
    &shard::ADOPT,
    &cache::LIST,
    &cache::ADD,
    &cache::REMOVE,
    &quota::LIST,
    &quota::SET,
    &quota::REMOVE,
    &config::SHOW,
    &config::SET,
    &config::RESET,
    HEALTH,
    DOCTOR,
    BACKUP_CREATE,
    BACKUP_LIST,
    BACKUP_LOG,
    BACKUP_VERIFY,
    BACKUP_RESTORE,
    BACKUP_KEYGEN,
    IMPORT,
    EXPORT,
    RECOVER,
    INSPECT_LOG,
    INSPECT_SNAPSHOT,
    INSPECT_ENGINE,
    DEMO,
    COMPLETIONS,
    MAN,
];
/// The command groups, each with the first word of its commands and a description.
pub(crate) const GROUPS: &[(&str, &str)] = &[
    ("connection", "Saves the address and login that other commands use by default"),
    ("user", "Lists, adds, changes and removes users"),
    ("member", "Shows and changes the members of a cluster"),
    ("shard", "Shows, splits and moves the shards of a cluster"),
    ("cache", "Limits eviction to certain key prefixes or databases"),
    ("quota", "Limits the memory of a key prefix or database"),
    ("config", "Shows and changes the settings of all members"),
    ("backup", "Creates, lists, verifies and restores backups, and searches the log archive"),
    ("inspect", "Shows the contents of a stopped node's data directory without modifying it"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::table::Completion;
    use super::*;

    #[test]
    fn no_name_is_given_twice_within_a_command() {
        for table in COMMANDS {
            let names: BTreeSet<_> = table.flags().map(|flag| flag.name).collect();
            assert_eq!(names.len(), table.flags().count(), "{}", table.name);
        }
    }

    #[test]
    fn every_flag_is_explained_with_a_sentence() {
        for flag in COMMANDS.iter().flat_map(|table| table.flags()) {
            assert!(flag.help.ends_with('.'), "{}", flag.name);
        }
    }

    #[test]
    fn file_and_dir_flags_have_shell_completion_for_paths() {
        for flag in COMMANDS.iter().flat_map(|table| table.flags()) {
            let offer = match flag.value {
                "FILE" => Completion::File,
                "DIR" => Completion::Directory,
                _ => continue,
            };
            assert_eq!(flag.offer, offer, "{}", flag.name);
        }
    }

    #[test]
    fn completion_values_are_documented_and_include_the_default() {
        for flag in COMMANDS.iter().flat_map(|table| table.flags()) {
            if let Completion::OneOf(words) | Completion::Also(words) = flag.offer {
                assert!(words.iter().all(|word| flag.help.contains(word)), "{}", flag.name);
                assert!(flag.default.is_empty() || words.contains(&flag.default), "{}", flag.name);
            }
        }
    }

    #[test]
    fn commands_of_two_words_belong_to_a_group() {
        for table in COMMANDS {
            if let Some((group, _)) = table.name.split_once(' ') {
                assert!(GROUPS.iter().any(|(name, _)| *name == group), "{}", table.name);
            }
        }
    }

    #[test]
    fn an_environment_variable_has_its_flags_name() {
        let flag = SERVE.flag("data-dir").unwrap();
        assert_eq!(SERVE.env(flag), "QUORATE_DATA_DIR");
        assert_eq!(DEMO.env(DEMO.flag("port").unwrap()), "QUORATE_DEMO_PORT");
    }
}
