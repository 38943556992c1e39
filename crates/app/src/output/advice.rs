//! Adds the user's connection flags, such as `--addr`, to the commands that a message suggests, so
//! that the user can paste and run those commands.
//!
//! Nodes and the checks of `quorate doctor` don't know how the user connected, so they only enclose
//! the suggested command in backticks.

#[cfg(test)]
mod tests;

use std::ffi::OsString;

use quorate_client::shown::for_shell;

use crate::cli;
use crate::failure::Failure;
use crate::flags::s3::S3;
use crate::flags::table::{CommandSpec, Flag, ValueKind};
use crate::settings::layers::Layer;

/// The flags that specify how to reach a cluster and read its backups. The [`S3`] flags are passed
/// on too.
const WAY_IN: [&str; 11] = [
    "config",
    "addr",
    "db",
    "user",
    "password-file",
    "tls",
    "tls-ca",
    "tls-name",
    "tls-cert",
    "tls-key",
    "backup-key-file",
];

/// The connection flags on the user's command line, each with its name and shell-quoted form.
/// Environment variables are omitted, because the next command inherits them.
#[derive(Debug, Default)]
pub(crate) struct ConnectionFlags(Vec<(&'static str, String)>);

/// Returns false for `serve`, whose flags have the same names but different meanings.
fn is_client(table: &CommandSpec) -> bool {
    table.name != "serve"
}

impl ConnectionFlags {
    /// Collects the connection flags from the `flags` given to the command `table`.
    pub(crate) fn of(table: &CommandSpec, flags: &Layer) -> Self {
        let leads_in = |flag: &&Flag| {
            WAY_IN.contains(&flag.name) || S3.flags.iter().any(|it| it.name == flag.name)
        };
        let spelled = |Flag { name, kind, .. }: &Flag| {
            let words = match (kind, flags.get(name)?) {
                (ValueKind::Switch, "true") => format!("--{name}"),
                (_, text) if *kind == ValueKind::Switch || text.starts_with('-') => {
                    format!("--{name}={}", for_shell(text))
                }
                (_, text) => format!("--{name} {}", for_shell(text)),
            };
            is_client(table).then_some((*name, words))
        };
        Self(table.flags().filter(leads_in).filter_map(spelled).collect())
    }

    /// Returns `text` with the missing connection flags added to each suggested command that
    /// accepts them. A command that is only mentioned, without its arguments, is left unchanged.
    pub(crate) fn completed(&self, text: &str) -> String {
        let mut parts = text.split("`quorate ");
        let mut all = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (command, rest) = part.split_at(part.find('`').unwrap_or(0));
            // Words after `--` are not parsed as flags.
            let (head, operands) = command.split_at(command.find(" -- ").unwrap_or(command.len()));
            all.extend(["`quorate ", head, &self.lacked_by(command), operands, rest]);
        }
        all
    }

    /// Adds the connection flags to the commands suggested in a failure's message.
    pub(crate) fn on(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Other(text) => Failure::Other(self.completed(&text)),
            Failure::Code(code, text) => Failure::Code(code, text.map(|it| self.completed(&it))),
            other => other,
        }
    }

    fn lacked_by(&self, command: &str) -> String {
        let words = ["quorate"].into_iter().chain(command.split(' ')).map(OsString::from);
        let Ok(cli::Invocation { table, flags }) = cli::parse(words) else { return String::new() };
        // Without a location, `backup list` and `backup log` are only mentioned.
        if table.flag("place").is_some() && flags.get("place").is_none() {
            return String::new();
        }
        let lacks =
            |name| is_client(table) && table.flag(name).is_some() && flags.get(name).is_none();
        self.0.iter().filter(|(name, _)| lacks(name)).flat_map(|(_, words)| [" ", words]).collect()
    }
}
