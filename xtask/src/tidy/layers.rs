//! Checks that the `replica` crate stays independent of specific engines and data types.
//!
//! The replica must not branch on the kind of engine or refer to individual data commands. It must
//! query the engine or the keyspace for the property that it needs instead.

use super::finding::Finding;
use super::ratchet::is_test_file;
use super::tree::{Tree, has_word};

/// Prefixes of the command IDs that the replica may refer to: commands that it sends itself,
/// commands that run or store Lua, commands whose effects it propagates, and keyless commands that
/// it answers for a script.
const OWN_COMMANDS: &[&str] = &[
    "Acl",
    "Alarm",
    "Attempt",
    "Clock",
    "Echo",
    "Eval",
    "Evict",
    "Fcall",
    "Function",
    "Info",
    "MemoryLimit",
    "Ping",
    "Publish",
    "Pubsub",
    "Script",
    "Select",
    "Spublish",
    "Stage",
    "Time",
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let is_checked = |path: &str| path.starts_with("crates/replica/src/") && !is_test_file(path);
    for (path, text) in tree.texts_with(&["rs"]).filter(|(path, _)| is_checked(path)) {
        for (index, line) in text.lines().take_while(|line| *line != "mod tests {").enumerate() {
            let mut report = |text: String| findings.push(Finding::new(path, index + 1, text));
            if has_word(line, "EngineKind") {
                report("the kind of the engine: ask the engine for what you need".to_owned());
            }
            for id in ids(line).filter(|id| !OWN_COMMANDS.iter().any(|own| id.starts_with(own))) {
                report(format!("the command `{id}`: ask the keyspace, or the command's row"));
            }
        }
    }
    findings
}

/// Returns the names after `CommandId::`, which is also imported as `Id`.
fn ids(line: &str) -> impl Iterator<Item = &str> {
    let paths = line.split(|c: char| !(c.is_alphanumeric() || c == ':'));
    paths.filter_map(|path| {
        let (kind, id) = path.rsplit_once("::")?;
        (kind == "Id" || kind.ends_with("CommandId")).then_some(id)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines_found(path: &str, text: &str) -> usize {
        check(&Tree::of(&[(path, text)])).len()
    }

    #[test]
    fn data_command_ids_and_engine_kinds_are_reported_only_in_the_replica_crate() {
        let text = "f(api::CommandId::Xread, Id::Blpop);\nkind == EngineKind::Disk\n";
        assert_eq!(lines_found("crates/replica/src/read.rs", text), 3);
        assert_eq!(lines_found("crates/replica/src/read/tests.rs", text), 0);
        assert_eq!(lines_found("crates/keyspace/src/read.rs", text), 0);
    }

    #[test]
    fn replica_command_ids_and_unrelated_id_types_are_not_reported() {
        let text = "f(CommandId::StagePut, Id::EvalRo, NodeId::default());\n";
        assert_eq!(lines_found("crates/replica/src/read.rs", text), 0);
    }
}
