//! Runs external commands, and prints each command line as a user would type it in a shell.

use std::env;
use std::error::Error;
use std::fmt;
use std::io::{self, BufRead, BufReader, Read};
use std::process::{Command, ExitStatus, Stdio};

use crate::outcome::{Outcome, Verdict};

/// The exit code of a script that has skipped its work, as in Automake.
const SKIPPED_CODE: i32 = 77;

#[derive(Clone, Debug)]
pub(crate) struct CommandLine {
    variables: Vec<(String, String)>,
    /// Environment variables that all commands of a run share. They are not printed, because they
    /// would make each command line hard to read.
    unprinted_variables: Vec<(String, String)>,
    words: Vec<String>,
}

impl CommandLine {
    /// Creates a command by splitting `line` at white space. Quotes are not supported.
    pub(crate) fn new(line: &str) -> Self {
        Self::of(&Vec::from_iter(line.split_whitespace()))
    }

    /// Creates a command from arguments that may contain white space, such as paths.
    pub(crate) fn of(words: &[&str]) -> Self {
        let words = words.iter().map(|&word| word.to_owned()).collect();
        Self { variables: Vec::new(), unprinted_variables: Vec::new(), words }
    }

    pub(crate) fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(crate) fn set_unprinted_variable(&mut self, name: &str, value: &str) {
        self.unprinted_variables.push((name.to_owned(), value.to_owned()));
    }

    pub(crate) fn run(&self) -> Outcome {
        Ok(verdict(self.command()?.status().map_err(|error| format!("{self}: {error}"))?))
    }

    /// Runs the command. Each line of its output is printed and also passed to `see`.
    pub(crate) fn run_watched(&self, mut see: impl FnMut(&str)) -> Outcome {
        let spawned = self.command()?.stdout(Stdio::piped()).spawn();
        let mut child = spawned.map_err(|error| format!("{self}: {error}"))?;
        if let Some(stdout) = child.stdout.take() {
            // The output of tests may have any bytes: a line that is not UTF-8 must not end the
            // run.
            for line in BufReader::new(stdout).split(b'\n') {
                let line = line?;
                let line = String::from_utf8_lossy(&line);
                println!("{line}");
                see(&line);
            }
        }
        Ok(verdict(child.wait()?))
    }

    pub(crate) fn output(&self) -> Result<Vec<u8>, Box<dyn Error>> {
        let mut command = self.command()?;
        let output = command.stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| format!("{self}: {error}"))?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(format!("`{self}` failed").into())
        }
    }

    /// Runs the command with the lowest priority, and returns all that it has printed.
    pub(crate) fn run_idly(&self) -> Result<(Verdict, String), Box<dyn Error>> {
        let (mut reader, writer) = io::pipe()?;
        let mut command = self.command_after(&["nice", "-n", "19"])?;
        let spawned = command.stdout(writer.try_clone()?).stderr(writer).spawn();
        // Drop the command, because it holds the pipe's write end open.
        drop(command);
        let mut child = spawned.map_err(|error| format!("{self}: {error}"))?;
        let mut output = Vec::new();
        reader.read_to_end(&mut output)?;
        Ok((verdict(child.wait()?), String::from_utf8_lossy(&output).into_owned()))
    }

    /// Whether the program exists and succeeds. Its output is not shown.
    pub(crate) fn succeeds_quietly(&self) -> bool {
        let Ok(mut command) = self.command() else { return false };
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    }

    fn command(&self) -> Result<Command, String> {
        self.command_after(&[])
    }

    /// Builds the command with the prefix `starter`, which is a wrapper program and its arguments.
    fn command_after(&self, starter: &[&str]) -> Result<Command, String> {
        let (program, arguments) = self.words.split_first().ok_or("an empty command line")?;
        // Use the cargo binary that started xtask, so that every command uses the same toolchain.
        let program = match (program.as_str(), env::var_os("CARGO")) {
            ("cargo", Some(cargo)) => cargo,
            _ => program.into(),
        };
        let mut command = Command::new(starter.first().map_or(program.clone(), Into::into));
        if let [_, options @ ..] = starter {
            command.args(options).arg(program);
        }
        // `cargo run` has set these variables for xtask. The build script of ring watches them, so
        // alternating between xtask and a shell would rebuild every crate that depends on ring.
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                command.env_remove(&name);
            }
        }
        // No test may reach the cluster in the developer's saved connection.
        command.env("QUORATE_CONNECTION", "off");
        command.args(arguments);
        command.envs(self.unprinted_variables.iter().chain(&self.variables).cloned());
        Ok(command)
    }
}

fn verdict(status: ExitStatus) -> Verdict {
    match status.code() {
        Some(SKIPPED_CODE) => Verdict::Skipped,
        _ => Verdict::passed_if(status.success()),
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.variables {
            write!(f, "{name}='{value}' ")?;
        }
        f.write_str(&self.words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_displayed_in_shell_syntax() {
        let line = CommandLine::new("cargo  doc --no-deps").variable("RUSTDOCFLAGS", "-D warnings");
        assert_eq!(line.to_string(), "RUSTDOCFLAGS='-D warnings' cargo doc --no-deps");
    }

    #[test]
    fn failure_of_the_program_is_a_failed_check() {
        assert_eq!(CommandLine::new("false").run().unwrap(), Verdict::Failed);
        assert_eq!(CommandLine::new("true").run().unwrap(), Verdict::Passed);
    }

    #[test]
    fn child_process_does_not_inherit_cargo_package_variables() {
        assert!(env::var_os("CARGO_PKG_NAME").is_some());
        assert!(!CommandLine::new("printenv CARGO_PKG_NAME").succeeds_quietly());
        assert!(CommandLine::new("printenv PATH").succeeds_quietly());
    }

    #[test]
    fn absent_program_is_an_error_that_names_it() {
        let error = CommandLine::new("no-such-program-here").run().unwrap_err();
        assert!(error.to_string().contains("no-such-program-here"));
    }

    #[test]
    fn run_idly_uses_nice_19_and_captures_stdout_and_stderr() {
        let line = CommandLine::of(&["sh", "-c", "nice; echo $WORD >&2; false"]);
        let (verdict, output) = line.variable("WORD", "late").run_idly().unwrap();
        assert_eq!((verdict, output.as_str()), (Verdict::Failed, "19\nlate\n"));
    }

    #[test]
    fn run_watched_passes_each_output_line_to_the_callback() {
        let mut seen = Vec::new();
        let verdict =
            CommandLine::new("printf a\\nb").run_watched(|line| seen.push(line.to_owned()));
        assert_eq!(verdict.unwrap(), Verdict::Passed);
        assert_eq!(seen, ["a", "b"]);
    }
}
