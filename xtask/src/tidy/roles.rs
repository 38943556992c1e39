//! Keeps tests away from the metadata services of AWS.
//!
//! Quorate contacts a credential provider only if `s3-role-source` is set. This rule confines that
//! setting and the providers' addresses to known files, so that no other test, benchmark, packaged
//! configuration or executed guide can enable a provider.

use super::finding::Finding;
use super::tree::Tree;

/// The restricted words. Lines are compared in lower case and without `-` and `_`, which covers the
/// flag, the environment variable, the chart's value and the Rust names.
const WORDS: &[&str] = &["rolesource", "169.254.169.254", "169.254.170.", "fd00:ec2:"];

/// The path prefixes in which the restricted words may appear.
const ALLOWED: &[&str] = &[
    // The implementation. Its unit tests panic before they connect to anything but loopback.
    "crates/backup/src/s3",
    // These files only parse the setting.
    "crates/app/src/commands/backup/place.rs",
    "crates/app/src/commands/backup/plan.rs",
    "crates/app/src/flags/s3.rs",
    // The chart's tests run in a network namespace without a route to the outside.
    "packaging/helm/",
    // This test clears the environment, and disables every provider but its mock.
    "tests/processes/schedule/role.rs",
    // Text that no test executes.
    "CHANGELOG.md",
    "docs/design/",
    "docs/internals/",
    "docs/reference/",
    "tests/release/recordings.jsonl",
    "xtask/src/tidy/roles.rs",
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let is_allowed = |path: &str| ALLOWED.iter().any(|prefix| path.starts_with(prefix));
    for (path, text) in tree.texts().filter(|(path, _)| !is_allowed(path)) {
        let text = text.to_ascii_lowercase().replace(['-', '_'], "");
        for (index, line) in text.lines().enumerate() {
            if WORDS.iter().any(|word| line.contains(word)) {
                let message = "this could make a test contact a real metadata service; use the \
                               mocks in crates/backup, or link to docs/reference/settings.md";
                findings.push(Finding::new(path, index + 1, message));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_role_source_in_any_spelling_is_reported_outside_the_allowed_files() {
        for text in ["--s3-role-source", "QUORATE_S3_ROLE_SOURCE", "roleSource", "169.254.170.2"] {
            for path in ["tests/cli/a.rs", "bench/a.py", "docs/operate/a.md", "Containerfile"] {
                assert_eq!(check(&Tree::of(&[(path, text)])).len(), 1, "{path}: {text}");
            }
            assert_eq!(check(&Tree::of(&[("docs/reference/a.md", text)])), []);
        }
    }
}
