//! Replaces the placeholders `BINARY` and `RELEASED` with the paths of binaries, in the table of
//! suites and in `cargo xtask run`.

use std::io;

use crate::command::CommandLine;
use crate::{optimized, release};

/// The optimized binary of this checkout.
const BINARY: &str = "BINARY";
/// The binary of the last release.
const RELEASED: &str = "RELEASED";

pub(crate) fn replace(word: &str) -> io::Result<String> {
    match word {
        BINARY => optimized::program("quorate"),
        RELEASED => Ok(release::binary()),
        _ => Ok(word.to_owned()),
    }
}

/// Returns the command line for `words`. If `words` contains `RELEASED`, the commands that build
/// the last release come first.
pub(crate) fn commands(words: &[&str]) -> io::Result<Vec<CommandLine>> {
    let mut commands = Vec::new();
    if words.contains(&RELEASED) {
        commands = release::build_commands();
    }
    let words = words.iter().map(|word| replace(word)).collect::<io::Result<Vec<_>>>()?;
    commands.push(CommandLine::of(&Vec::from_iter(words.iter().map(String::as_str))));
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_are_replaced() {
        let lines = commands(&["run", "BINARY", "NO_BINARY"]).unwrap();
        let binary = optimized::program("quorate").unwrap();
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0].to_string(), format!("run {binary} NO_BINARY"));
    }

    #[test]
    fn last_release_is_built_before_the_command_that_uses_it() {
        let lines = commands(&["run", "RELEASED"]).unwrap();
        assert_eq!(lines.len(), release::build_commands().len() + 1);
        assert_eq!(lines.last().unwrap().to_string(), format!("run {}", release::binary()));
    }
}
