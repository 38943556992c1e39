//! Tests that the getting-started commands in the README work exactly as written.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::operations::{commands, ports};
use crate::patience::{LONG, until};
use crate::quorate::binary;
use crate::tool;

const README: &str = include_str!("../../README.md");

/// Stops the demo and its nodes when it is dropped.
struct DemoGuard(Child);

impl Drop for DemoGuard {
    fn drop(&mut self) {
        // The process may have exited already.
        kill_process(Pid::from_child(&self.0), Signal::INT).unwrap_or_default();
        drop(self.0.wait());
    }
}

fn quorate() -> Command {
    Command::new(binary())
}

#[test]
fn the_first_commands_of_the_readme_work() {
    let tools = [&["redis-cli", "--version"][..], &["curl", "--version"]];
    if !tools.iter().all(|tool| tool::is_there(tool)) {
        return;
    }
    let dir = TempDir::with_prefix("quorate-readme-").unwrap();
    let ports = ports(1_800);
    let mut demo = None;
    for line in commands(README, "```sh").lines() {
        match line {
            "cargo run -- demo" => {
                let mut command = quorate();
                command.args(["demo", "--port", &format!("{ports}0")]).current_dir(&dir);
                let said = fs::File::create(dir.path().join("said")).unwrap();
                demo = Some(DemoGuard(command.stdout(said).stdin(Stdio::null()).spawn().unwrap()));
                for node in 0..3 {
                    let addr = format!("127.0.0.1:{ports}{node}");
                    until("the demo is ready", LONG, || {
                        let asked = quorate().args(["health", "--ready", "--addr", &addr]).output();
                        let asked = asked.map_err(|error| error.to_string())?;
                        if asked.status.success() { Ok(()) } else { Err(format!("{asked:?}")) }
                    });
                }
            }
            // Only check that CI runs this command, instead of running it again.
            "cargo test" => {
                let ci = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/run");
                assert!(fs::read_to_string(ci).unwrap().lines().any(|it| it.starts_with(line)));
            }
            line if line.starts_with("etcdctl") && !tool::is_there(&["etcdctl", "version"]) => {}
            line => {
                assert!(demo.is_some(), "{line}: before anything has started");
                let output = Command::new("sh").args(["-c", &line.replace("740", &ports)]).output();
                let output = output.unwrap();
                let said = String::from_utf8_lossy(&output.stdout).into_owned();
                let is_answer = said.trim() == "OK" || said.trim() == "hello";
                assert!(output.status.success() && is_answer, "{line}: {output:?}");
            }
        }
    }
    assert!(demo.is_some(), "the README starts no demo");
}

#[test]
fn the_quorate_serve_examples_in_the_readme_have_valid_flags() {
    let dir = TempDir::with_prefix("quorate-readme-").unwrap();
    for (name, text) in [("password", "s3cret"), ("secret", "0123456789abcdef")] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let text = commands(README, "```console").replace("\\\n", " ");
    let nodes: Vec<&str> =
        text.lines().filter_map(|line| line.strip_prefix("$ quorate serve")).collect();
    assert_eq!(nodes.len(), 2, "{text}");
    for flags in nodes {
        let mut command = quorate();
        command.arg("serve").args(flags.split_whitespace()).arg("--print-config");
        let output = command.current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{flags}: {output:?}");
    }
}

#[test]
fn the_readme_is_short_and_names_every_part_of_the_manual() {
    assert!(README.len() <= 8 * 1024, "{} bytes", README.len());
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    for entry in fs::read_dir(docs).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        // `cargo xtask tidy` checks that the table of contents has each page.
        let is_page = name.ends_with(".md");
        assert!(
            is_page || README.contains(&format!("(docs/{name}")),
            "{name} is not in the README's table"
        );
    }
}
