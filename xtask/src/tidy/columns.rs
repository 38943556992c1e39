//! Checks that comments and the product's messages are at most 100 columns wide, which `rustfmt`
//! does not enforce. Tables and fenced blocks, such as diagrams and examples, may be wider.

use super::finding::Finding;
use super::ratchet::is_test_file;
use super::tree::{Tree, extension};

const COLUMNS_MAX: usize = 100;

/// The paths that are exempt, because they contain tables of commands with one row per line.
const TABLES: &[&str] = &["crates/api/src/command/", "crates/resp/src/documentation.rs"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let sources = tree.texts().filter(|(path, _)| extension(path) == "rs");
    sources.flat_map(|(path, text)| too_wide(path, text)).collect()
}

fn too_wide(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut is_in_fence = false;
    let mut is_product = path.starts_with("crates/")
        && path.contains("/src/")
        && !is_test_file(path)
        && !TABLES.iter().any(|table| path.starts_with(table));
    for (index, line) in text.lines().enumerate() {
        is_product &= line != "mod tests {";
        let columns = line.chars().count();
        let Some(comment) = line.trim_start().strip_prefix("//") else {
            is_in_fence = false;
            if is_product && columns > COLUMNS_MAX && (line.contains('"') || line.ends_with('\\')) {
                let message = format!("a string of {columns} columns; break it at {COLUMNS_MAX}");
                findings.push(Finding::new(path, index + 1, message));
            }
            continue;
        };
        let comment = comment.trim_start_matches(['/', '!', ' ']);
        if comment.starts_with("```") {
            is_in_fence = !is_in_fence;
        }
        if columns > COLUMNS_MAX && !is_in_fence && !comment.starts_with('|') {
            let message = format!("a comment of {columns} columns; break it at {COLUMNS_MAX}");
            findings.push(Finding::new(path, index + 1, message));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlong_string_literal_line_is_reported_except_in_tests_and_command_tables() {
        let line = format!("let a = \"{}\";\n", "x".repeat(COLUMNS_MAX));
        let text = format!("{line}mod tests {{\n{line}}}\n");
        assert_eq!(too_wide("crates/node/src/a.rs", &text).len(), 1);
        assert_eq!(too_wide("crates/node/src/a/tests.rs", &text), []);
        assert_eq!(too_wide("crates/api/src/command/set.rs", &text), []);
    }

    #[test]
    fn wide_comment_is_reported_and_a_drawing_is_not() {
        let wide = "x".repeat(COLUMNS_MAX);
        let text = format!(
            "//! {wide}\n//! | {wide} |\n//! ```text\n//! {wide}\n//! ```\n    /// {wide}\nlet a = \"{wide}\"; // no\n// ok\n"
        );
        let tree = Tree::of(&[("a.rs", &text), ("a.md", &text)]);
        let lines: Vec<usize> = check(&tree).iter().map(|finding| finding.line).collect();
        assert_eq!(lines, [1, 6]);
    }
}
