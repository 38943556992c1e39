//! Lints for the programs that are not Rust: the Python of the tests, and shell scripts.

use std::error::Error;
use std::fs;

use crate::command::CommandLine;

const MYPY: &str = "python3 -m mypy --cache-dir target/mypy --python-version 3.11 \
                    --disallow-incomplete-defs --ignore-missing-imports";
/// The shellcheck command. SC1091 is excluded, because sourced files have different paths when the
/// scripts run.
const SHELLCHECK: &str = "shellcheck --external-sources --exclude SC1091";

/// Returns the ruff and mypy commands. The settings of ruff are in `ruff.toml`.
pub(crate) fn python() -> Result<Vec<CommandLine>, Box<dyn Error>> {
    Ok(vec![CommandLine::new("python3 -m ruff check"), with_files(MYPY, is_typed_python)?])
}

pub(crate) fn shell() -> Result<Vec<CommandLine>, Box<dyn Error>> {
    Ok(vec![with_files(SHELLCHECK, |_, text| is_shell(text))?])
}

/// Appends to `line` the tracked files whose path and text satisfy `wanted`.
fn with_files(line: &str, wanted: fn(&str, &str) -> bool) -> Result<CommandLine, Box<dyn Error>> {
    let list = String::from_utf8(CommandLine::new("git ls-files -z").output()?)?;
    // Skip files that were deleted or cannot be read as text.
    let is_wanted = |path: &&str| fs::read_to_string(path).is_ok_and(|text| wanted(path, &text));
    let words: Vec<&str> =
        line.split_whitespace().chain(list.split('\0').filter(is_wanted)).collect();
    Ok(CommandLine::of(&words))
}

fn is_typed_python(path: &str, text: &str) -> bool {
    path.ends_with(".py") && text.contains(") -> ")
}

fn is_shell(text: &str) -> bool {
    let first = text.lines().next().unwrap_or_default();
    (first.starts_with("#!/") && first.ends_with("sh")) || first.starts_with("# shellcheck shell=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_scripts_are_detected_by_their_first_line_and_typed_python_by_type_hints() {
        for text in ["#!/bin/sh\n", "#!/usr/bin/env bash\n", "# shellcheck shell=bash\n"] {
            assert!(is_shell(text), "{text}");
        }
        for text in ["", "#!/usr/bin/env python3\n", "# Title\n#!/bin/sh\n"] {
            assert!(!is_shell(text), "{text}");
        }
        assert!(is_typed_python("a.py", "def f() -> None:"));
        assert!(!is_typed_python("a.py", "def f():") && !is_typed_python("a.rs", "fn f() -> u8"));
    }
}
