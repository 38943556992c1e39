//! Rejects a test script that has no row in the table of suites, because no run would start it.

use super::finding::Finding;
use super::tree::{Tree, extension, file_name};
use crate::ci;

const TABLE: &str = "xtask/src/ci/suites.rs";
/// Scripts that are started like suites, but that record data instead of testing.
const EXEMPT: &[&str] = &["tests/release/make_data.py"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts() {
        if is_suite(path, text) && !EXEMPT.contains(&path) && !ci::has_row_for(path) {
            let message = format!("no run starts this suite: add a row to {TABLE}");
            findings.push(Finding::new(path, 0, message));
        }
    }
    findings
}

/// A suite is a script that is named `run` or `test`, or a Python program in `tests`.
fn is_suite(path: &str, text: &str) -> bool {
    let Some((top, _)) = path.split_once('/') else { return false };
    if !text.starts_with("#!") || !["tests", "bench", "packaging"].contains(&top) {
        return false;
    }
    matches!(file_name(path), "run" | "test") || (top == "tests" && extension(path) == "py")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> usize {
        check(&Tree::of(&[(path, text)])).len()
    }

    #[test]
    fn a_test_script_missing_from_the_suite_table_is_reported() {
        for path in ["tests/new/run", "bench/new/run", "packaging/new/test", "tests/new/trial.py"] {
            assert_eq!(findings(path, "#!/usr/bin/env bash\n"), 1, "{path}");
        }
    }

    #[test]
    fn registered_suite_scripts_and_non_suite_files_are_not_reported() {
        for path in ["tests/jobs/run", "tests/release/rolling.py", ".ci/run", "packaging/deb/build"]
        {
            assert_eq!(findings(path, "#!/usr/bin/env bash\n"), 0, "{path}");
        }
        assert_eq!(findings("tests/kit/node.py", "import os\n"), 0);
    }
}
