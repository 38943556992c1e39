//! Checks that each guide in the manual stays within the word limit, that the table of contents
//! lists every page, and that each alert has a runbook section.

use super::finding::Finding;
use super::markdown::{headings, links};
use super::tree::Tree;

/// The table of contents. mdBook leaves out the pages that are not in it.
const SUMMARY: &str = "docs/SUMMARY.md";
/// The reference folders below `docs`, which have no word limit. All other pages are guides.
const LOOK_UP: [&str; 3] = ["reference/", "internals/", "design/"];
const GUIDE_WORDS_MAX: usize = 2_500;
const ALERTS: &str = "packaging/monitoring/alerts.yml";
const RUNBOOKS: &str = "docs/operate/troubleshooting.md";

/// The pages, by their path below `docs`.
fn pages(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    tree.texts_with(&["md"])
        .filter(|(path, _)| *path != SUMMARY)
        .filter_map(|(path, text)| Some((path.strip_prefix("docs/")?, text)))
}

/// The guides, and their numbers of words. Code counts, but the bars of a table don't.
fn guides(tree: &Tree) -> impl Iterator<Item = (&str, usize)> {
    let is_word = |piece: &&str| piece.chars().any(char::is_alphanumeric);
    pages(tree)
        .filter(|(page, _)| !LOOK_UP.iter().any(|folder| page.starts_with(folder)))
        .map(move |(page, text)| (page, text.split_whitespace().filter(is_word).count()))
}

fn all_words(tree: &Tree) -> usize {
    guides(tree).map(|(_, words)| words).sum()
}

pub(super) fn summary(tree: &Tree) -> String {
    format!("guides: {} words", all_words(tree))
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (page, words) in guides(tree).filter(|(_, words)| *words > GUIDE_WORDS_MAX) {
        let message =
            format!("{words} words, above {GUIDE_WORDS_MAX}: move details beside the code");
        findings.push(Finding::new(&format!("docs/{page}"), 0, message));
    }

    let listed = links(tree.text(SUMMARY).unwrap_or_default());
    for (page, _) in pages(tree) {
        if !listed.iter().any(|link| link.target == page) {
            findings.push(Finding::new(SUMMARY, 0, format!("{page} has no line here")));
        }
    }

    let sections = headings(tree.text(RUNBOOKS).unwrap_or_default());
    let rules = tree.text(ALERTS).unwrap_or_default().lines();
    for alert in rules.filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        if !sections.iter().any(|section| section.text == alert) {
            findings.push(Finding::new(RUNBOOKS, 0, format!("{alert} has no section here")));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the findings for `pages` that are all in the table of contents and have `words`
    /// words each.
    fn findings_of(pages: &[&str], words: usize) -> Vec<String> {
        let text = "| word ".repeat(words);
        let contents = String::from_iter(pages.iter().map(|page| format!("- [x]({page})\n")));
        let paths = Vec::from_iter(pages.iter().map(|page| format!("docs/{page}")));
        let mut files = Vec::from_iter(paths.iter().map(|path| (path.as_str(), text.as_str())));
        files.push((SUMMARY, &contents));
        check(&Tree::of(&files)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_long_guide_is_reported_but_no_long_reference() {
        assert_eq!(findings_of(&["use/a.md"], GUIDE_WORDS_MAX).len(), 0);
        assert_eq!(
            findings_of(&["use/a.md", "reference/a.md"], GUIDE_WORDS_MAX + 1),
            ["docs/use/a.md: 2501 words, above 2500: move details beside the code"]
        );
    }

    #[test]
    fn a_page_missing_from_the_table_of_contents_is_reported() {
        let tree = Tree::of(&[(SUMMARY, ""), ("docs/design/1.md", "")]);
        assert_eq!(check(&tree), [Finding::new(SUMMARY, 0, "design/1.md has no line here")]);
    }

    #[test]
    fn an_alert_without_a_section_is_reported() {
        let tree = Tree::of(&[
            (SUMMARY, "- [x](operate/troubleshooting.md)\n"),
            (ALERTS, "  - alert: Old\n  - alert: New\n"),
            (RUNBOOKS, "# Alerts\n\n## Old\n"),
        ]);
        assert_eq!(check(&tree), [Finding::new(RUNBOOKS, 0, "New has no section here")]);
    }
}
