//! Rejects project-specific words for concepts that have an established name in Redis, etcd or the
//! Raft paper.
//!
//! The list contains only words that have no legitimate use in this repository. Words such as
//! "found", "block" and "room" do have such uses, so they are left to code review.

use super::finding::Finding;
use super::tree::Tree;

/// The forms of a word, and what to write instead.
const WORDS: &[(&[&str], &str)] = &[
    (&["stamp", "stamps", "stamped"], "timestamp"),
    (&["twin", "twins"], "read-only copy"),
    (&["founds", "founded", "founding"], "bootstrap"),
    (&["founder", "founders"], "initial member"),
    (&["mend", "mends", "mended", "mending"], "fix"),
];

/// Strings that are exempt because releases already depend on them.
const RELEASED: &[&str] = &[
    // A field of the library, of JSON and of INFO.
    "stamp_ms",
    // This string is hashed into the ID of a cluster.
    "quorate founding 1",
];

/// Paths that are exempt from this rule.
const EXEMPT: &[&str] = &[
    // The changelog tells operators which messages have changed.
    "CHANGELOG.md",
    // Data stored by earlier releases.
    "tests/data/",
    // This list.
    "xtask/src/tidy/words.rs",
];

const EXTENSIONS: &[&str] = &["rs", "md", "js", "py", "txt", "resp", "toml"];

/// The words of a line in lower case. Names such as `is_ready` and `IsReady` have two.
fn words(line: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for c in line.chars() {
        if follows_lower_case && c.is_ascii_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if c.is_ascii_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
        follows_lower_case = c.is_ascii_lowercase();
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let is_exempt = |path: &str| EXEMPT.iter().any(|it| path.starts_with(it));
    let mut findings = Vec::new();
    for (path, text) in tree.texts_with(EXTENSIONS).filter(|(path, _)| !is_exempt(path)) {
        for (index, line) in text.lines().enumerate() {
            let line =
                RELEASED.iter().fold(line.to_owned(), |line, released| line.replace(released, " "));
            for word in words(&line) {
                if let Some((_, better)) = WORDS.iter().find(|(forms, _)| forms.contains(&&*word)) {
                    let message = format!("`{word}` is a private word; write \"{better}\"");
                    findings.push(Finding::new(path, index + 1, message));
                }
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, line: &str) -> usize {
        check(&Tree::of(&[(path, &format!("{line}\n"))])).len()
    }

    #[test]
    fn a_private_word_is_reported_in_texts_and_in_names() {
        for line in ["// The stamp.", "struct NeedsStamp;", "fn a_twin_stays()", "FOUNDERS_MAX"] {
            assert_eq!(count("src/a.rs", line), 1, "{line}");
        }
        assert_eq!(count("docs/A.md", "Founding mends it"), 2);
    }

    #[test]
    fn longer_words_released_names_and_the_changelog_are_not() {
        for line in ["timestamp_ms", "NeedsTimestamp", "status.stamp_ms", "recommends", "not found"]
        {
            assert_eq!(count("src/a.rs", line), 0, "{line}");
        }
        assert_eq!(count("CHANGELOG.md", "founded a cluster"), 0);
    }
}
