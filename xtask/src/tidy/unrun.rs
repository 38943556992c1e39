//! Finds tests that nothing would run, because their package sets `doctest = false` or
//! `test = false` to save build time.

use super::finding::Finding;
use super::tree::Tree;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (manifest, settings) in tree.texts() {
        let Some(package) = manifest.strip_suffix("Cargo.toml") else { continue };
        let sources = format!("{package}src/");
        for (path, text) in tree.texts_with(&["rs"]).filter(|it| it.0.starts_with(&sources)) {
            let tests =
                [("doctest = false", first_example(text)), ("test = false", first_test(text))];
            for (setting, line) in tests {
                if let Some(line) = line
                    && settings.lines().any(|it| it == setting)
                {
                    let message = format!("this test never runs: {manifest} has `{setting}`");
                    findings.push(Finding::new(path, line, message));
                }
            }
        }
    }
    findings
}

/// The line number of the first code block in a doc comment that is not marked as `text`.
fn first_example(text: &str) -> Option<usize> {
    let mut is_in_block = false;
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        let Some(comment) = line.strip_prefix("///").or(line.strip_prefix("//!")) else { continue };
        let Some(language) = comment.trim().strip_prefix("```") else { continue };
        if !is_in_block && language != "text" {
            return Some(number);
        }
        is_in_block = !is_in_block;
    }
    None
}

fn first_test(text: &str) -> Option<usize> {
    let index = text.lines().position(|line| matches!(line.trim(), "#[test]" | "#[cfg(test)]"))?;
    Some(index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(manifest: &str, source: &str) -> usize {
        check(&Tree::of(&[("a/Cargo.toml", manifest), ("a/src/lib.rs", source)])).len()
    }

    #[test]
    fn example_is_reported_only_where_doctests_are_disabled() {
        let example = "/// ```\n/// f();\n/// ```\n";
        assert_eq!(findings("doctest = false", example), 1);
        assert_eq!(findings("test = false", example), 0);
        assert_eq!(findings("doctest = false", "//! ```text\n//! a diagram\n//! ```\n"), 0);
    }

    #[test]
    fn unit_test_is_reported_only_where_unit_tests_are_disabled() {
        assert_eq!(findings("test = false", "#[test]\nfn f() {}\n"), 1);
        assert_eq!(findings("doctest = false", "#[test]\nfn f() {}\n"), 0);
    }
}
