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
use crate::flags::table::{CommandTable, Flag, ValueKind};
use crate::settings::layers::Layer;

/// The flags that lead to a cluster, and into its backups. Those of [`S3`] lead to them.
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

/// The names of such flags on the command line, each with the words for a shell. Variables are
/// left out, because the next command has them, too.
#[derive(Debug, Default)]
pub(crate) struct Advice(Vec<(&'static str, String)>);

/// `serve` has flags with the same names, which mean something else.
fn is_client(table: &CommandTable) -> bool {
    table.name != "serve"
}

impl Advice {
    /// For the command `table`, which was given `flags`.
    pub(crate) fn of(table: &CommandTable, flags: &Layer) -> Self {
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
            Some((*name, words)).filter(|_| is_client(table))
        };
        Self(table.flags().filter(leads_in).filter_map(spelled).collect())
    }

    /// `text`, in which each whole command has the flags that it takes and lacks. A command that
    /// is only mentioned, without its arguments, stays as it is.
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

    /// The same for the message of a failure.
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
