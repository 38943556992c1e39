//! Defines the types that describe a command and its flags: names, defaults, help and completions.

use quorate_api::settings::{Definition, SettingOwner};
use quorate_http::settings::Change;
use quorate_node::Config;

/// The kind of value that a flag has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    /// A boolean flag, given either without a value or with `=true` or `=false`.
    Switch,
    /// A value.
    Value,
    /// Several values, separated by commas or given one by one.
    List,
    /// A positional argument.
    Word,
}

/// The values that a shell can complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Completion {
    /// No completions, because only the user knows the value.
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

/// Separates the values of a [`Flag::many`]. A process argument can't contain this character.
pub(crate) const REST_SEPARATOR: &str = "\0";

/// Parses a flag's value, and stores the result in a node's configuration. An error describes the
/// accepted values.
pub(crate) type Setter = fn(&mut Config, &str) -> Result<(), String>;

/// One flag.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties, set by name")]
pub(crate) struct Flag {
    /// The flag's name, without the dashes.
    pub(crate) name: &'static str,
    /// The kind of value that the flag accepts.
    pub(crate) kind: ValueKind,
    /// The placeholder for the value in the help.
    pub(crate) value: &'static str,
    /// The values that shell completion offers.
    pub(crate) offer: Completion,
    /// The default value; empty if there is none, or if it depends on the machine.
    pub(crate) default: &'static str,
    /// True for an optional positional argument without a default.
    pub(crate) is_optional: bool,
    /// True if the flag accepts several values, which [`REST_SEPARATOR`] separates.
    pub(crate) is_many: bool,
    /// True if the flag collects all arguments after `--`.
    pub(crate) is_rest: bool,
    /// True if the flag can't be set by an environment variable or a configuration file.
    pub(crate) on_command_line_only: bool,
    /// How a running node can adopt a new value.
    pub(crate) change: Change,
    /// True if the members of a cluster are expected to have different values.
    pub(crate) is_per_node: bool,
    /// The setter of a flag of `quorate serve` whose meaning depends on no other flag.
    pub(crate) setter: Option<Setter>,
    /// The help text.
    pub(crate) help: &'static str,
}

impl Flag {
    const fn new(
        kind: ValueKind,
        name: &'static str,
        value: &'static str,
        help: &'static str,
    ) -> Self {
        let offer = Completion::Nothing;
        Self {
            name,
            kind,
            value,
            offer,
            default: "",
            is_optional: false,
            is_many: false,
            is_rest: false,
            on_command_line_only: false,
            change: Change::Restart,
            is_per_node: false,
            setter: None,
            help,
        }
    }

    pub(super) const fn switch(name: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::Switch, name, "BOOL", help)
    }

    pub(super) const fn value(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::Value, name, value, help)
    }

    /// The flag of a setting that a request can change on a running node.
    pub(super) const fn setting(definition: &Definition) -> Self {
        let change = match definition.target {
            SettingOwner::Cluster => Change::Cluster,
            SettingOwner::Node(_)
            | SettingOwner::FrontEnd
            | SettingOwner::Log
            | SettingOwner::Backups => Change::Node,
        };
        let value = definition.placeholder.expect("the setting has a flag");
        let flag = Self::value(definition.name, value, definition.help);
        Self { change, default: definition.default, ..flag }
    }

    pub(super) const fn list(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::List, name, value, help)
    }

    pub(super) const fn word(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self::new(ValueKind::Word, name, value, help).on_command_line_only()
    }

    /// A flag that may be repeated. Unlike the items of a list, its values may contain commas.
    pub(super) const fn repeated(
        name: &'static str,
        value: &'static str,
        help: &'static str,
    ) -> Self {
        Self { is_many: true, ..Self::list(name, value, help).on_command_line_only() }
    }

    /// A positional argument that collects everything after `--`.
    pub(super) const fn rest(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self { is_rest: true, ..Self::many(name, value, help) }
    }

    /// A positional argument with several values. Flags may appear between the values.
    pub(super) const fn many(name: &'static str, value: &'static str, help: &'static str) -> Self {
        Self { is_many: true, ..Self::word(name, value, help) }
    }

    /// A value that is the name of a file.
    pub(super) const fn file(name: &'static str, help: &'static str) -> Self {
        Self::value(name, "FILE", help).offer(Completion::File)
    }

    /// A value that is the name of a directory.
    pub(super) const fn dir(name: &'static str, help: &'static str) -> Self {
        Self::value(name, "DIR", help).offer(Completion::Directory)
    }

    pub(super) const fn offer(self, offer: Completion) -> Self {
        Self { offer, ..self }
    }

    pub(super) const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(super) const fn sets(self, setter: Setter) -> Self {
        Self { setter: Some(setter), ..self }
    }

    pub(super) const fn per_node(self) -> Self {
        Self { is_per_node: true, ..self }
    }

    /// Marks a flag that configures the backup destination, which SIGHUP reloads but no request can
    /// change. Otherwise, a stolen password would allow writing files on the machine, signing
    /// requests with the machine's credentials, or disabling encryption.
    pub(super) const fn reloaded_on_sighup(self) -> Self {
        Self { change: Change::Sighup, ..self }
    }

    pub(super) const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    pub(super) const fn on_command_line_only(self) -> Self {
        Self { on_command_line_only: true, ..self }
    }
}

/// Flags that the help shows together.
#[derive(Debug)]
pub(crate) struct FlagGroup {
    /// The heading in the help.
    pub(crate) heading: &'static str,
    /// The flags.
    pub(crate) flags: &'static [Flag],
}

/// A command of the binary.
#[derive(Debug)]
pub(crate) struct CommandSpec {
    /// The command's name, which has two words if the command belongs to one of the
    /// [`super::GROUPS`].
    pub(crate) name: &'static str,
    /// A one-line description of the command.
    pub(crate) about: &'static str,
    /// The text that follows the flags in the long help.
    pub(crate) after: &'static str,
    /// The prefix of the command's environment variables.
    pub(crate) env_prefix: &'static str,
    /// The command's flags, grouped by heading.
    pub(crate) families: &'static [FlagGroup],
}

impl CommandSpec {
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
