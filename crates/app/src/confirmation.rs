//! Asks the operator before an irreversible command, and implements `--yes` and `--dry-run`.

use std::io::{self, IsTerminal as _, Write};

use quorate_client::shown;
use serde_json::json;

use crate::failure::Failure;
use crate::output::Output;
use crate::settings::layers::Layers;

/// How an irreversible command gets permission to proceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// `--dry-run`: the command only shows its consequences.
    DryRun,
    /// `--yes`.
    Given,
    /// Neither flag, at a terminal: the command shows its consequences and waits for an answer.
    Interactive,
    /// Neither flag, and no terminal. Most commands proceed, because scripts rely on that.
    Unattended,
}

impl Confirmation {
    /// Reads the flags, and detects the terminal.
    ///
    /// # Errors
    /// Both flags are given.
    pub(crate) fn of(layers: &Layers) -> Result<Self, Failure> {
        match (layers.is_on("dry-run")?, layers.is_on("yes")?) {
            (true, true) => Err(Failure::usage(
                "--dry-run and --yes cannot be combined: pass --dry-run to preview the change, or \
                 --yes to apply it",
            )),
            (true, false) => Ok(Self::DryRun),
            (false, true) => Ok(Self::Given),
            // A question that nobody sees would look like a hang.
            _ if io::stdin().is_terminal() && io::stderr().is_terminal() => Ok(Self::Interactive),
            _ => Ok(Self::Unattended),
        }
    }

    /// True if the consequences are shown. Otherwise a command need not determine them.
    pub(crate) fn shows_consequences(self) -> bool {
        matches!(self, Self::DryRun | Self::Interactive)
    }

    /// If the command is interactive and has `consequences`, shows them and waits for the answer.
    ///
    /// # Errors
    /// The operator has not agreed.
    pub(crate) fn ask(self, consequences: &[String]) -> Result<(), Failure> {
        if self != Self::Interactive || consequences.is_empty() {
            return Ok(());
        }
        let answer = prompt(consequences).map_err(|error| {
            Failure::other(format!(
                "can't ask for confirmation: {error}. Pass --yes to skip the prompt"
            ))
        })?;
        if ["y", "yes"].iter().any(|word| answer.trim().eq_ignore_ascii_case(word)) {
            return Ok(());
        }
        Err(Failure::other("not confirmed; nothing was changed"))
    }
}

fn prompt(consequences: &[String]) -> io::Result<String> {
    let mut terminal = io::stderr();
    write_lines(consequences, &mut terminal)?;
    write!(terminal, "Continue? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer)
}

/// Prints `lines` with control characters escaped, because the lines may contain text from a node.
fn write_lines(lines: &[String], out: &mut dyn Write) -> io::Result<()> {
    lines.iter().try_for_each(|line| writeln!(out, "{}", shown::text(line.as_bytes())))
}

/// Prints the result of a dry run.
///
/// # Errors
/// The output is closed.
pub(crate) fn show_dry_run(
    consequences: &[String],
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if output == Output::Json {
        return Ok(writeln!(out, "{}", json!({ "dry_run": true, "consequences": consequences }))?);
    }
    write_lines(consequences, out)?;
    Ok(writeln!(out, "This was a dry run; nothing was changed.")?)
}
