//! Checks that every command that clients can send is used in a test script.
//!
//! The rule extracts the commands from the source text of the command table, so it works even if
//! that crate does not compile.

use super::finding::Finding;
use super::tree::{Tree, extension, has_word, is_recorded};

const TABLE: &str = "crates/api/src/command/";
const CONSTRUCTORS: [&str; 2] = ["Spec::new(", "Spec::data("];
/// The file of internal commands, which only our own front-ends can send.
const INTERNAL: &str = "crates/api/src/command/internal.rs";

struct CommandRow<'a> {
    name: &'a str,
    path: &'a str,
    line: usize,
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let (rows, scripts) = (rows(tree), scripts(tree));
    if rows.is_empty() {
        return vec![Finding::new(TABLE, 0, "no commands found: update xtask's `commands` rule")];
    }
    let mut findings = Vec::new();
    for CommandRow { name, path, line } in rows {
        if !scripts.iter().any(|script| has_word(script, name)) {
            findings.push(Finding::new(path, line, format!("{name} is in no test script")));
        }
    }
    findings
}

fn rows(tree: &Tree) -> Vec<CommandRow<'_>> {
    let files =
        tree.texts_with(&["rs"]).filter(|(path, _)| path.starts_with(TABLE) && *path != INTERNAL);
    let mut rows = Vec::new();
    for (path, text) in files {
        for (start, constructor) in CONSTRUCTORS.iter().flat_map(|it| text.match_indices(it)) {
            // In `Spec::new(Id::Get, "GET", ...)`, the first argument is the command's ID in the
            // Raft log, and the second is its name.
            let (before, behind) = text.split_at(start);
            let mut arguments =
                behind.trim_start_matches(constructor).splitn(3, ',').map(str::trim);
            if let (Some(id), Some(name)) = (arguments.next(), arguments.next())
                && id.contains("Id::")
                && let Some(name) = name.strip_prefix('"').and_then(|it| it.strip_suffix('"'))
            {
                rows.push(CommandRow { name, path, line: before.matches('\n').count() + 1 });
            }
        }
    }
    rows
}

/// Returns all test scripts in upper case, because they may write command names in any case.
fn scripts(tree: &Tree) -> Vec<String> {
    let recorded = tree.texts().filter(|(path, _)| is_recorded(path) || extension(path) == "resp");
    recorded.map(|(_, text)| text.to_uppercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: &str = "//! Strings.\nconst C: &[Spec] = &[\n    Spec::new(Id::Get, \"GET\", 2, Family::String),\n    Spec::data(\n        Id::Set,\n        \"SET\",\n        -3,\n    ),\n];\n";

    #[test]
    fn redis_command_that_no_test_script_uses_is_reported() {
        let findings = check(&Tree::of(&[
            ("crates/api/src/command/string.rs", ROWS),
            (INTERNAL, "Spec::new(Id::KvGet, \"KV.GET\", 2)"),
            ("crates/resp/testscripts/string/get", "> get key\n> getset key 1\n> setnx key 1\n"),
        ]));
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert!(findings[0].message.starts_with("SET is in no"));
    }

    #[test]
    fn finding_no_redis_command_definitions_is_reported() {
        assert_eq!(check(&Tree::of(&[])).len(), 1);
    }
}
