//! Enforces a limit on the number of lines per source file, excluding tests.

use super::finding::Finding;
use super::tree::{Tree, directories, file_name};

const LINES_MAX: usize = 1_000;
const EXTENSIONS: &[&str] = &["rs", "js", "css", "html", "py", "sh"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts_with(EXTENSIONS).filter(|(path, _)| !is_test_file(path)) {
        let lines = lines_without_tests(text);
        if lines > LINES_MAX {
            let message = format!("{lines} lines without tests, above {LINES_MAX}: split the file");
            findings.push(Finding::new(path, 0, message));
        }
    }
    findings
}

pub(super) fn is_test_file(path: &str) -> bool {
    file_name(path) == "tests.rs" || directories(path).any(|it| it == "tests")
}

/// Counts lines without modules under `#[cfg(test)]`. With rustfmt, the closing brace of a module
/// is indented like its first line.
fn lines_without_tests(text: &str) -> usize {
    let mut count = 0;
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        count += 1;
        let Some(indent) = line.strip_suffix("#[cfg(test)]").filter(|it| it.trim().is_empty())
        else {
            continue;
        };
        let opening = lines.by_ref().find(|line| !line.trim_start().starts_with("#["));
        if opening.is_some_and(|it| it.trim_start().starts_with("mod ") && it.ends_with('{')) {
            count -= 1;
            let closing = format!("{indent}}}");
            let _ = lines.by_ref().find(|line| *line == closing);
        } else {
            count += 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_over_the_line_limit_is_reported_and_its_tests_are_not_counted() {
        let code = "fn f() {}\n".repeat(LINES_MAX);
        let tests = format!("#[cfg(test)]\nmod tests {{\n{}}}\n", "    // x\n".repeat(500));
        let good = Tree::of(&[
            ("src/a.rs", &format!("{code}{tests}")),
            ("src/a/tests.rs", &code.repeat(2)),
        ]);
        assert_eq!(check(&good), []);
        let bad = Tree::of(&[("src/a.rs", &format!("{code}fn g() {{}}\n{tests}"))]);
        assert_eq!(check(&bad).len(), 1);
        assert!(check(&bad)[0].message.starts_with("1001 lines"));
    }

    #[test]
    fn line_count_excludes_only_the_inline_test_module() {
        assert_eq!(lines_without_tests("a\n#[cfg(test)]\nmod tests {\n    b\n}\nc\n"), 2);
        assert_eq!(lines_without_tests("a\n#[cfg(test)]\nmod tests;\nc\n"), 4);
        assert_eq!(lines_without_tests("    #[cfg(test)]\n    fn f() {}\nc\n"), 3);
    }
}
