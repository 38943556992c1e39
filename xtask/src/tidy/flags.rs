//! Checks that library crates do not mention command-line flags, because a program that embeds the
//! library does not have these flags.

use super::finding::Finding;
use super::tree::Tree;

/// Returns true if `path` is library code, whose messages can reach applications that embed a node
/// as well as operators. Texts that describe the binary may name flags.
fn is_below_the_binary(path: &str) -> bool {
    let is_code = path.starts_with("src/")
        || path.split_once("/src/").is_some_and(|(dir, _)| dir.starts_with("crates/"));
    // These crates implement command lines of their own.
    let is_binary = ["crates/app/", "crates/client/", "crates/import/", "crates/sim/"]
        .iter()
        .any(|dir| path.starts_with(dir));
    let describes_binary =
        path.ends_with("/documentation.rs") || path == "crates/api/src/settings/table.rs";
    is_code && !is_binary && !describes_binary
}

/// True when the line names a flag. Flags within a complete command of the binary are allowed.
fn has_flag(line: &str) -> bool {
    let is_flag = |(start, _)| {
        let before = line.get(..start).and_then(|it| it.chars().next_back());
        let after = line.get(start + 2..).and_then(|it| it.chars().next());
        before.is_some_and(|c| matches!(c, ' ' | '"' | '(' | '`'))
            && after.is_some_and(|c| c.is_ascii_lowercase())
    };
    line.match_indices("--").any(is_flag) && !line.contains("quorate ")
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts_with(&["rs"]).filter(|(path, _)| is_below_the_binary(path)) {
        let lines = text.lines().enumerate();
        for (index, line) in lines.filter(|(_, line)| !line.trim_start().starts_with("//")) {
            if has_flag(line) {
                let message = "a flag of the binary in what programs are told, too";
                findings.push(Finding::new(path, index + 1, message));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, line: &str) -> usize {
        check(&Tree::of(&[(path, &format!("{line}\n"))])).len()
    }

    #[test]
    fn mention_of_a_cli_flag_in_a_library_crate_is_reported() {
        for line in ["\"give another --id\",", "\"--join it\"", "(see --secret-file)", "`--x`"] {
            assert_eq!(found("crates/node/src/a.rs", line), 1, "{line}");
            assert_eq!(found("src/a.rs", line), 1, "{line}");
            assert_eq!(found("crates/app/src/a.rs", line), 0, "{line}");
        }
    }

    #[test]
    fn comments_full_command_lines_and_other_dashes_are_not_reported_as_flags() {
        for line in ["// --id", "\"quorate recover --yes\"", "a - -b", "\"a--b\"", "x --> y", "--1"]
        {
            assert_eq!(found("src/a.rs", line), 0, "{line}");
        }
    }
}
