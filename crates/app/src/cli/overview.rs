//! Lays out the top-level help, in which the commands are grouped by task.

use clap::Command;
use clap::builder::Styles;

/// The headings and their commands. `tests/release` recognizes a heading by its last word.
const TASKS: [(&str, &[&str]); 7] = [
    ("Setup commands", &["demo", "serve", "connection"]),
    ("Data commands", &["get", "set", "del", "keys", "shell", "watch", "lock", "locks", "leases"]),
    ("Monitoring commands", &["status", "doctor", "health", "slowlog", "clients"]),
    ("Administration commands", &["member", "user", "config", "cache", "quota", "shard"]),
    ("Backup and migration commands", &["backup", "import", "export"]),
    ("Disaster recovery commands", &["inspect", "recover"]),
    ("Other commands", &["completions", "man", "help"]),
];
/// Describes `help`, which clap adds to the commands later.
const HELP: &str = "Prints the help of a command";

/// Returns clap's help template. By itself, clap lists all commands under one heading.
pub(super) fn template(commands: &[Command]) -> String {
    let styles = Styles::default();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in TASKS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for name in names {
            let command = commands.iter().find(|command| command.get_name() == *name);
            let about = command.and_then(Command::get_about);
            let about = about.map_or_else(|| HELP.to_owned(), ToString::to_string);
            lines.push(format!("  {literal}{name:<13}{literal:#}{about}"));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{ClapTreeMode, tree};

    #[test]
    fn every_command_is_listed_under_one_task_and_fits_on_a_line() {
        let mut root = tree(ClapTreeMode::Parse);
        let help = root.render_help().to_string();
        assert!(help.contains("\n\nData commands:\n  get "), "{help}");
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
        let mut listed = TASKS.map(|(_, names)| names).concat();
        let mut existing = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        listed.sort_unstable();
        existing.sort_unstable();
        assert_eq!(listed, existing);
    }
}
