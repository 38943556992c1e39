//! Checks the layering of `keyspace`, `replica` and `node`: a module must not import from a module
//! that `lib.rs` declares later. The rule also limits the number of modules in the crate root and
//! in each layer.

use std::collections::BTreeMap;

use super::finding::Finding;
use super::ratchet::is_test_file;
use super::tree::Tree;

const SOURCES: [&str; 3] = ["crates/keyspace/src/", "crates/replica/src/", "crates/node/src/"];
/// The maximum number of sibling modules in the crate root and in each layer.
const MODULES_MAX: usize = 20;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    SOURCES.iter().flat_map(|source| check_crate(tree, source)).collect()
}

fn check_crate(tree: &Tree, source: &str) -> Vec<Finding> {
    let files = || {
        tree.texts_with(&["rs"])
            .filter_map(|(path, text)| Some((path, path.strip_prefix(source)?, text)))
    };
    let root = files().find(|(_, within, _)| *within == "lib.rs");
    let layers: Vec<&str> =
        root.iter().flat_map(|(.., text)| text.lines()).filter_map(module).collect();
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    let (mut findings, mut modules) = (Vec::new(), BTreeMap::new());
    for (path, within, text) in files().filter(|(path, ..)| !is_test_file(path)) {
        if !within.contains('/') {
            modules.insert(path, text.lines().filter_map(module).count());
        }
        let layer = within.split(['/', '.']).next().unwrap_or_default();
        let Some(own) = rank(layer) else { continue };
        let code = text.split("\nmod tests {").next().unwrap_or_default();
        for (line, name) in imports(code) {
            if rank(name).is_some_and(|other| other > own) && name != "testing" {
                let text = format!("`{layer}` imports from `{name}`, which is a later layer");
                findings.push(Finding::new(path, line, text));
            }
        }
    }
    for (path, count) in modules.into_iter().filter(|(_, count)| *count > MODULES_MAX) {
        findings.push(Finding::new(path, 1, format!("{count} modules; at most {MODULES_MAX}")));
    }
    findings
}

/// The module that `line` declares.
fn module(line: &str) -> Option<&str> {
    let (visibility, name) = line.split_once("mod ")?;
    (visibility.is_empty() || visibility.starts_with("pub")).then_some(name.strip_suffix(';')?)
}

/// The first name of each path that begins with `crate::`, outside of comments, with its line.
fn imports(code: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for (at, start) in code.match_indices("crate::") {
        let (before, rest) = (code.get(..at).unwrap_or_default(), code.get(at + start.len()..));
        if before.rsplit('\n').next().is_some_and(|line| line.contains("//")) {
            continue;
        }
        let (line, rest) = (before.matches('\n').count() + 1, rest.unwrap_or_default());
        let paths: Vec<&str> = match rest.strip_prefix('{') {
            Some(group) => group.split(';').next().unwrap_or_default().split(',').collect(),
            None => vec![rest],
        };
        let is_end = |c: char| !(c.is_alphanumeric() || c == '_');
        let names = paths.into_iter().filter_map(|path| path.trim_start().split(is_end).next());
        found.extend(names.map(|name| (line, name)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(root: &str, path: &str, text: &str) -> usize {
        let [root_path, path] = ["lib.rs", path].map(|it| format!("{}{it}", SOURCES[0]));
        check(&Tree::of(&[(&root_path, root), (&path, text)])).len()
    }

    const ROOT: &str = "mod low;\n\nmod middle;\n\npub mod high;\n";

    #[test]
    fn an_import_from_a_later_layer_is_reported_in_each_spelling() {
        for text in ["use crate::high::A;", "use crate::{\n low,\n high,\n};", "crate::high::f();"]
        {
            assert_eq!(found(ROOT, "middle/a.rs", text), 1, "{text}");
            assert_eq!(found(ROOT, "high.rs", text), 0, "{text}");
        }
    }

    #[test]
    fn comments_and_tests_may_name_any_layer() {
        assert_eq!(found(ROOT, "low.rs", "/// [`crate::high`]\nmod tests {\nuse crate::high;"), 0);
        assert_eq!(found(ROOT, "low/tests.rs", "use crate::high;"), 0);
    }

    #[test]
    fn file_that_declares_too_many_submodules_is_reported() {
        assert_eq!(found(ROOT, "low.rs", &"pub(crate) mod a;\n".repeat(MODULES_MAX)), 0);
        assert_eq!(found(ROOT, "low.rs", &"pub(crate) mod a;\n".repeat(MODULES_MAX + 1)), 1);
    }
}
