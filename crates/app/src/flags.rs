//! The flags: one table per command, which defines the parser, the help, the environment variables
//! and the keys of the settings file. A flag has one name everywhere: `--data-dir`,
//! `QUORATE_DATA_DIR`, `data-dir`.

mod backup;
mod demo;
mod doctor;
mod health;
mod inspect;
mod member;
#[cfg(test)]
mod page;
mod recover;
mod serve;
mod shell;
mod status;

/// The kind of value that a flag has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    /// None, or `=true` or `=false`.
    Switch,
    /// A value.
    Value,
    /// Several values, separated by commas or given one by one.
    List,
    /// A word in a fixed place, without a name in front of it.
    Word,
}

/// The values that a shell can complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    /// None: only the user knows the value.
    Nothing,
    /// These words; no others are allowed.
    OneOf(&'static [&'static str]),
    /// These words, but others are allowed, too.
    Also(&'static [&'static str]),
    /// The files of this machine.
    File,
    /// The directories of this machine.
    Directory,
}

/// One flag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    /// Its name, without the dashes.
    pub(crate) name: &'static str,
    /// The kind of its value.
    pub(crate) kind: ValueKind,
    /// The name of its value in the help.
    pub(crate) value: &'static str,
    /// The values that a shell offers for it.
    pub(crate) offer: Offer,
    /// The default value; empty if there is none, or if it depends on the machine.
    pub(crate) default: &'static str,
    /// True when it may be given only on the command line.
    pub(crate) on_command_line_only: bool,
    /// What it does, and what the user must know about it.
    pub(crate) help: &'static str,
}

impl Flag {
    const fn new(
        kind: ValueKind,
        name: &'static str,
        value: &'static str,
        help: &'static str,
    ) -> Self {
        let offer = Offer::Nothing;
        Self { name, kind, value, offer, default: "", on_command_line_only: false, help }
    }

    const fn switch(name: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::Switch, name, "BOOL", help)
    }

    const fn value(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::Value, name, value, help)
    }

    const fn list(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::List, name, value, help)
    }

    const fn word(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::Word, name, value, help).on_command_line_only()
    }

    /// A value that is the name of a file.
    const fn file(name: &'static str, help: &'static str) -> Self {
        Self::value(name, "FILE", help).offer(Offer::File)
    }

    /// A value that is the name of a directory.
    const fn dir(name: &'static str, help: &'static str) -> Self {
        Self::value(name, "DIR", help).offer(Offer::Directory)
    }

    const fn offer(self, offer: Offer) -> Self {
        Self { offer, ..self }
    }

    const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    const fn on_command_line_only(self) -> Self {
        Self { on_command_line_only: true, ..self }
    }
}

/// Flags that the help shows together.
#[derive(Debug)]
pub(crate) struct Family {
    /// Their heading.
    pub(crate) heading: &'static str,
    /// The flags.
    pub(crate) flags: &'static [Flag],
}

/// A command of the binary.
#[derive(Debug)]
pub(crate) struct CommandTable {
    /// Its name. It has two words if it belongs to one of the [`GROUPS`].
    pub(crate) name: &'static str,
    /// What it does, in a line.
    pub(crate) about: &'static str,
    /// The text after the flags in its long help.
    pub(crate) after: &'static str,
    /// The prefix of its environment variables.
    pub(crate) env_prefix: &'static str,
    /// Its flags.
    pub(crate) families: &'static [Family],
}

impl CommandTable {
    /// All flags.
    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static Flag> {
        self.families.iter().flat_map(|family| family.flags)
    }

    /// The flag of this name.
    pub(crate) fn flag(&self, name: &str) -> Option<&'static Flag> {
        self.flags().find(|flag| flag.name == name)
    }

    /// The flag's environment variable.
    pub(crate) fn env(&self, flag: &Flag) -> String {
        format!("{}{}", self.env_prefix, flag.name.replace('-', "_").to_ascii_uppercase())
    }
}

/// The output format, for every command that shows something.
const OUTPUT: Flag = Flag::value("output", "FORMAT", "table, or json for programs.")
    .offer(Offer::OneOf(&["table", "json"]))
    .default("table");
/// The user, for commands that connect to a node.
const USER: Flag = Flag::value(
    "user",
    "NAME",
    "The user whose password is in --password-file, if it is not default.",
);
/// The password, for commands that connect to a node.
const PASSWORD: Flag = Flag::file("password-file", "The file with the nodes' password.");
/// Whether to use TLS. If the environment has a node's own settings, these work as well.
const TLS: Flag = Flag::switch("tls", "The node takes TLS.");
/// The authorities to trust.
const TLS_CA: Flag = Flag::file(
    "tls-ca",
    "The authorities that the node's certificate is checked with; implies --tls. Default: those of \
     this machine.",
);
/// The expected name in the certificate: needed for tunnels, and when a node is asked at its
/// loopback address.
const TLS_NAME: Flag = Flag::value(
    "tls-name",
    "NAME",
    "The name that the node's certificate must have. Default: that in the address.",
);
/// The client's certificate, for nodes that ask for one.
const TLS_CERT: Flag =
    Flag::file("tls-cert", "The certificate to show, if the node asks clients for one.");
/// The key for [`TLS_CERT`].
const TLS_KEY: Flag = Flag::file("tls-key", "Its private key.");
/// The engines for the keys.
const ENGINES: Offer = Offer::OneOf(&["memory", "disk"]);

/// Runs a node.
pub(crate) const SERVE: &CommandTable = &serve::TABLE;
/// Shows a cluster.
pub(crate) const STATUS: &CommandTable = &status::TABLE;
/// Asks a node whether it is healthy.
pub(crate) const HEALTH: &CommandTable = &health::TABLE;
/// Looks for problems of a cluster.
pub(crate) const DOCTOR: &CommandTable = &doctor::TABLE;
/// Makes a new cluster from the data of a surviving node.
pub(crate) const RECOVER: &CommandTable = &recover::TABLE;
/// Fetches a backup from a node.
pub(crate) const BACKUP_CREATE: &CommandTable = &backup::CREATE;
/// Checks a backup.
pub(crate) const BACKUP_VERIFY: &CommandTable = &backup::VERIFY;
/// Makes a new cluster from a backup.
pub(crate) const BACKUP_RESTORE: &CommandTable = &backup::RESTORE;
/// Shows the log in a directory.
pub(crate) const INSPECT_LOG: &CommandTable = &inspect::LOG;
/// Shows the snapshots in a directory.
pub(crate) const INSPECT_SNAPSHOT: &CommandTable = &inspect::SNAPSHOT;
/// Shows the state in a directory.
pub(crate) const INSPECT_ENGINE: &CommandTable = &inspect::ENGINE;
/// Prints completions for a shell.
pub(crate) const COMPLETIONS: &CommandTable = &shell::COMPLETIONS;
/// Prints manual pages.
pub(crate) const MAN: &CommandTable = &shell::MAN;
/// Runs a small cluster on this machine.
pub(crate) const DEMO: &CommandTable = &demo::TABLE;
/// All commands.
pub(crate) const COMMANDS: &[&CommandTable] = &[
    SERVE,
    STATUS,
    &member::LIST,
    &member::ADD,
    &member::REMOVE,
    &member::PROMOTE,
    &member::DEMOTE,
    &member::TRANSFER,
    &member::REPLACE,
    HEALTH,
    DOCTOR,
    BACKUP_CREATE,
    BACKUP_VERIFY,
    BACKUP_RESTORE,
    RECOVER,
    INSPECT_LOG,
    INSPECT_SNAPSHOT,
    INSPECT_ENGINE,
    DEMO,
    COMPLETIONS,
    MAN,
];
/// Commands with the same first word, and what they are for.
pub(crate) const GROUPS: &[(&str, &str)] = &[
    ("member", "Shows and changes the members of a cluster"),
    ("backup", "Makes, checks and restores backups"),
    ("inspect", "Shows what a stopped node's directory holds, and changes nothing"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
    fn files_and_directories_are_offered_where_one_is_named() {
        for flag in COMMANDS.iter().flat_map(|table| table.flags()) {
            let offer = match flag.value {
                "FILE" => Offer::File,
                "DIR" => Offer::Directory,
                _ => continue,
            };
            assert_eq!(flag.offer, offer, "{}", flag.name);
        }
    }

    #[test]
    fn what_is_offered_is_explained_and_a_default_is_among_it() {
        for flag in COMMANDS.iter().flat_map(|table| table.flags()) {
            if let Offer::OneOf(words) | Offer::Also(words) = flag.offer {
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
