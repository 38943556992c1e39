//! Tests that suggested commands receive the user's connection flags, and that every command quoted
//! in a message is valid.

use std::path::{Path, PathBuf};

use super::*;
use crate::flags::{COMMANDS, GROUPS};

fn advice(args: &[&str]) -> ConnectionFlags {
    let invocation = cli::parse(["quorate"].iter().chain(args).map(OsString::from)).unwrap();
    ConnectionFlags::of(invocation.table, &invocation.flags)
}

#[test]
fn a_suggested_command_gets_its_missing_connection_flags() {
    let given = ["doctor", "--config", "it's.toml", "--addr=[::1]:1", "--tls", "--data-dir", "d"];
    let (advice, config) = (advice(&given), r"--config 'it'\''s.toml'");
    for (text, expected) in [
        (
            "`quorate member remove n2`.",
            format!("`quorate member remove n2 --addr '[::1]:1' {config} --tls`."),
        ),
        ("`quorate status --addr h:2`", format!("`quorate status --addr h:2 {config} --tls`")),
    ] {
        assert_eq!(advice.completed(&[text; 2].join(" or ")), [&*expected; 2].join(" or "));
    }
    for text in ["`quorate serve`", "`quorate member remove`", "`quorate man`", "`quorate status"] {
        assert_eq!(advice.completed(text), text);
    }
}

#[test]
fn flags_are_inserted_before_a_double_dash() {
    assert_eq!(
        advice(&["doctor", "--addr", "h:1"]).completed("`quorate user change --disconnect -- -a`"),
        "`quorate user change --disconnect --addr h:1 -- -a`"
    );
}

#[test]
fn s3_flags_are_passed_on_but_serve_flags_are_not() {
    let backup = advice(&["backup", "create", "s3://b/f", "--addr", "h:1", "--s3-region", "r"]);
    let verify = backup.completed("`quorate backup verify s3://b/f`");
    assert_eq!(verify, "`quorate backup verify s3://b/f --s3-region r`");
    let node = advice(&["serve", "--tls", "require", "--tls-key", "k"]);
    assert_eq!(node.completed("`quorate status`"), "`quorate status`");
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.file_name().unwrap().to_str().unwrap() {
            "tests" | "tests.rs" | "sim" => {}
            _ if path.is_dir() => sources(&path, found),
            _ if path.extension().is_some_and(|it| it == "rs") => found.push(path),
            _ => {}
        }
    }
}

/// A file without comments and tests, with the lines of each string joined.
fn messages(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.split("\nmod tests {").next().unwrap().lines().map(str::trim_start);
    let lines = Vec::from_iter(lines.filter(|line| !line.starts_with("//")));
    lines.join("\n").replace("\\\n", "")
}

/// True for the name of a command or a group, with at most one of its flags after it.
fn is_mention(command: &str) -> bool {
    let (name, flag) = command.split_once(" --").map_or((command, None), |it| (it.0, Some(it.1)));
    let name = name.trim_end_matches(" ...");
    let is_group = GROUPS.iter().any(|(group, _)| *group == name);
    let mut named =
        COMMANDS.iter().filter(|it| it.name == name || (is_group && it.name.starts_with(name)));
    named.any(|table| flag.is_none_or(|flag| table.flag(flag).is_some()))
}

#[test]
fn every_command_in_a_message_parses_and_stands_between_backticks() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let alerts = ["packaging/monitoring/alerts.yml", "docs/operate/troubleshooting.md"];
    let mut paths = Vec::from(alerts.map(|path| root.join(path)));
    sources(&root.join("crates"), &mut paths);
    let (mut wrong, mut whole) = (Vec::new(), 0);
    for path in &paths {
        let text = messages(path);
        for (at, _) in text.match_indices("quorate ") {
            let (before, after) = (&text[..at], &text[at + "quorate ".len()..]);
            let command = after.split(['`', '"']).next().unwrap();
            // `{` starts a format placeholder, and `"` starts a string that is later put in
            // backticks.
            let is_right = if !before.ends_with('`') {
                let mut named = COMMANDS.iter().filter(|it| command.starts_with(it.name));
                before.ends_with('"') || named.all(|table| table.flag("addr").is_none())
            } else if command.is_empty() || command.starts_with('{') || is_mention(command) {
                true
            } else {
                whole += 1;
                let words = ["quorate"].into_iter().chain(command.split_whitespace());
                cli::parse(words.map(OsString::from)).is_ok()
            };
            if !is_right {
                wrong.push(format!("{}: quorate {command}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty() && whole > 10, "of {whole}: {wrong:#?}");
}
