//! Builds optimized versions of the simulator, the `quorate` binary and their test executables.
//!
//! The build uses the `dev` profile with the overrides in `.cargo/optimized.toml`, so it reuses the
//! dependencies that `cargo test` has compiled. Cargo reuses our own crates only between commands
//! that select the same packages and features, so this module constructs all of these commands.

use std::path::{self, PathBuf};
use std::{env, fs, io};

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};
use crate::{metadata, variables};

/// Failpoints and planted bugs do nothing until a test enables one.
const OPTIONS: &str = "--config .cargo/optimized.toml --features failpoints,planted-bugs \
     -p quorate -p quorate-sim -p quorate-processes -p quorate-workspace-hack";
pub(crate) const PROCESSES: &str = "--test processes";

/// The absolute path of the program `name` after [`build`].
pub(crate) fn program(name: &str) -> io::Result<String> {
    Ok(target_directory()?.join("optimized").join(name).display().to_string())
}

/// The command that runs the tests which `options` select.
pub(crate) fn test(options: &str) -> CommandLine {
    CommandLine::new(&format!("cargo test {OPTIONS} {options}"))
}

/// Builds one program: `quorate` or `quorate-sim`.
pub(crate) fn build(name: &str) -> Outcome {
    build_with(&[name], "")
}

/// Builds the binary, and runs a command that tests it.
pub(crate) fn run_with_binary(line: CommandLine) -> Outcome {
    if build("quorate")? == Verdict::Failed {
        return Ok(Verdict::Failed);
    }
    let mut line = line.variable("QUORATE_TEST_BINARY", &program("quorate")?);
    for (name, value) in variables::of_run(None)? {
        line.set_unprinted_variable(&name, &value);
    }
    println!("$ {line}");
    line.run()
}

/// Builds both programs and all their integration tests in one command, which keeps all cores busy.
pub(crate) fn build_all() -> Outcome {
    build_with(&["quorate", "quorate-sim"], &format!("{PROCESSES} {}", simulator_tests()?))
}

fn build_with(programs: &[&str], targets: &str) -> Outcome {
    let binaries = programs.join(" --bin ");
    let line = CommandLine::new(&format!("cargo build {OPTIONS} --bin {binaries} {targets}"));
    println!("$ {line}");
    if line.run()? != Verdict::Passed {
        return Ok(Verdict::Failed);
    }
    // The next `cargo run` or `cargo test` replaces cargo's programs, so tests use copies.
    // The rename also works while an older copy is running.
    let artifacts = metadata::artifacts(&line)?;
    fs::create_dir_all(target_directory()?.join("optimized"))?;
    for name in programs {
        let partial = program(&format!("{name}.partial"))?;
        fs::copy(metadata::executable(&artifacts, name)?, &partial)?;
        fs::rename(partial, program(name)?)?;
    }
    Ok(Verdict::Passed)
}

/// The options that select all integration tests of the simulator.
pub(crate) fn simulator_tests() -> io::Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/sim/tests"))? {
        names.extend(entry?.path().file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    names.sort_unstable();
    Ok(format!("--test {}", names.join(" --test ")))
}

fn target_directory() -> io::Result<PathBuf> {
    path::absolute(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
