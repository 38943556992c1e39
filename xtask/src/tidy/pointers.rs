//! Rejects doc comments that only refer the reader elsewhere instead of describing the item.

use super::finding::Finding;
use super::tree::Tree;

fn only_points(line: &str) -> bool {
    let Some(rest) = line.trim().strip_prefix("/// See ") else { return false };
    let is_link = rest.starts_with('[') && rest.ends_with("].") && !rest.contains(' ');
    is_link || rest.starts_with("the module") || rest.starts_with("the top of this file")
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts_with(&["rs"]) {
        for (index, _) in text.lines().enumerate().filter(|(_, line)| only_points(line)) {
            let message = "this comment only points elsewhere; say what the item is, or delete it";
            findings.push(Finding::new(path, index + 1, message));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_pointer_is_reported_and_a_sentence_with_a_link_is_not() {
        for (line, count) in [
            ("/// See the module.", 1),
            ("    /// See [`Log::reader`].", 1),
            ("/// Blocks: see [`Log::reader`].", 0),
            ("/// See [`Log`] for why this blocks.", 0),
        ] {
            assert_eq!(check(&Tree::of(&[("src/a.rs", line)])).len(), count, "{line}");
        }
    }
}
