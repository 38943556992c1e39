//! Provides the binary of the last release, and the command that packages the published crates.

use std::path::Path;

use crate::command::CommandLine;

/// The commit of the last release.
const RELEASED: &str = "484dc06c";

pub(crate) fn package(options: &str) -> CommandLine {
    CommandLine::new(&format!(
        "cargo package --workspace --exclude quorate-sim --exclude quorate-processes \
         --exclude quorate-workspace-hack --exclude xtask {options}"
    ))
}

/// The path of the last release's binary, which exists after [`build_commands`] have run.
pub(crate) fn binary() -> String {
    format!("{}/target/debug/quorate", directory())
}

/// Whether the binary exists, or can be built from the history of this clone.
pub(crate) fn is_available() -> bool {
    !needs_build() || CommandLine::new(&format!("git cat-file -e {RELEASED}")).succeeds_quietly()
}

/// Returns the commands that build the last release's binary. The binary is kept below `target`, so
/// later calls return no commands. The upgrade test measures no speed, so a debug build suffices,
/// which compiles much faster.
pub(crate) fn build_commands() -> Vec<CommandLine> {
    if !needs_build() {
        return Vec::new();
    }
    let dir = directory();
    let lines = [
        format!("mkdir -p {dir}"),
        format!("git archive --output {dir}.tar {RELEASED}"),
        format!("tar -xf {dir}.tar -C {dir}"),
        format!(
            "cargo build --locked --manifest-path {dir}/Cargo.toml \
             --target-dir {dir}/target"
        ),
    ];
    lines.iter().map(|line| CommandLine::new(line)).collect()
}

fn needs_build() -> bool {
    !Path::new(&binary()).is_file()
}

fn directory() -> String {
    format!("target/released/{RELEASED}")
}
