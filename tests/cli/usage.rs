//! Tests that a usage error prints the correct usage and exits with code 2, and that help exits
//! with code 0.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;

use crate::process::{Node, TestDir, quorate, run, run_command, until};

/// Runs `quorate serve` with the required flags and `args`. Expects a usage error, and returns the
/// error output.
fn refused(args: &[&str]) -> String {
    let ended = run(&[&["serve", "--id", "n1", "--data-dir", "never-made"], args].concat());
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.err.contains("Usage: quorate serve"), "{ended:?}");
    assert!(ended.out.is_empty(), "{ended:?}");
    assert!(!Path::new("never-made").exists());
    ended.err
}

#[test]
fn an_unknown_flag_or_command_shows_the_usage() {
    refused(&["--lisen", "127.0.0.1:0"]);
    for args in [&[][..], &["sevre"], &["serve", "surplus"]] {
        let ended = run(args);
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.err.contains("Usage: quorate"), "{ended:?}");
    }
}

#[test]
fn serve_refuses_secrets_in_environment_variables_and_suggests_the_file_variables() {
    for variable in ["QUORATE_PASSWORD", "QUORATE_CLUSTER_SECRET"] {
        let mut command = quorate();
        command.args(["serve", "--id", "n1", "--data-dir", "never-made"]);
        let ended = run_command(command.env(variable, "green tea"));
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.err.contains(&format!("set {variable}_FILE")), "{ended:?}");
    }
}

#[test]
fn an_invalid_value_is_reported_with_its_flag() {
    let err = refused(&["--tick-ms", "0"]);
    assert!(err.contains("--tick-ms is \"0\": it must be from 5ms to 1s"), "{err}");
    let err = refused(&["--bootstrap", "--join", "127.0.0.1:1"]);
    assert!(err.contains("leave one of them out"), "{err}");
    let mut command = quorate();
    command.args(["serve", "--id", "n1", "--data-dir", "never-made"]);
    let ended = run_command(command.env("QUORATE_MAX_MEMORY", "much"));
    assert_eq!(ended.code, Some(2));
    assert!(ended.err.contains("QUORATE_MAX_MEMORY is \"much\""), "{}", ended.err);
}

#[test]
fn an_invalid_positional_argument_is_reported_by_its_name_in_the_usage() {
    let ended = run(&["member", "add", "a b"]);
    assert!(ended.err.contains("HOST[:PORT] is \"a b\""), "{}", ended.err);
    let ended = run(&["completions", "tcsh"]);
    assert!(ended.err.contains("SHELL is \"tcsh\": it must be bash or"), "{}", ended.err);
}

#[test]
fn missing_arguments_are_reported() {
    let ended = run(&["backup", "restore", "file"]);
    assert_eq!(ended.code, Some(2));
    assert!(ended.err.contains("--data-dir is missing"), "{}", ended.err);
}

#[test]
fn backup_commands_use_the_location_in_the_configuration_file() {
    let dir = TestDir::new();
    let file = dir.path().join("node.toml");
    std::fs::write(&file, format!("backup-to = '{}'", dir.path().display())).unwrap();
    let ended = run(&["backup", "list", "--config", file.to_str().unwrap()]);
    assert!(ended.out.contains("has no backups"), "{ended:?}");
    let data = dir.path().join("new");
    let restore = ["restore", "--id", "n1", "--data-dir", data.to_str().unwrap()];
    for command in [&["verify"][..], &["verify", "--replay"], &restore, &["log"]] {
        let ended = run(&[&["backup"], command, &["--config", file.to_str().unwrap()]].concat());
        assert!(ended.code == Some(1) && ended.err.contains("has no backups"), "{ended:?}");
        let ended = run(&[&["backup"], command].concat());
        assert!(ended.code == Some(2) && ended.err.contains("sets backup-to"), "{ended:?}");
    }
    let ended = run(&["backup", "list"]);
    assert!(ended.code == Some(2) && ended.err.contains("sets backup-to"), "{ended:?}");
}

#[test]
fn listening_on_a_public_address_without_a_secret_is_refused() {
    let err = refused(&["--listen", "0.0.0.0:0", "--advertise", "127.0.0.1:7400"]);
    assert!(err.contains("--password-file") && err.contains("--cluster-secret-file"), "{err}");
    assert!(err.contains("--insecure"), "{err}");
    let args = ["serve", "--id", "n1", "--data-dir", "never-made", "--print-config"];
    let ended = run(&[args.as_slice(), &["--listen", "10.0.0.1:7400", "--insecure"]].concat());
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
fn help_lists_every_flag_with_its_variable() {
    for (command, words) in [
        (
            "serve",
            &["--data-dir", "QUORATE_DATA_DIR", "--cluster-secret-file", "[default: 64mb]"][..],
        ),
        ("status", &["--addr", "QUORATE_ADDR", "--output"]),
        ("demo", &["--nodes", "QUORATE_DEMO_NODES", "--port"]),
    ] {
        let ended = run(&[command, "--help"]);
        assert_eq!(ended.code, Some(0));
        for word in words {
            assert!(ended.out.contains(word), "{word} is not in {}", ended.out);
        }
    }
    let ended = run(&["--help"]);
    assert!(ended.out.contains("quorate demo"), "{}", ended.out);
}

#[test]
fn the_version_includes_the_git_commit_and_differs_from_the_recorded_release() {
    let ended = run(&["--version"]);
    assert_eq!(ended.code, Some(0));
    let version = ended.out.trim().strip_prefix("quorate ").unwrap();
    let (number, commit) = version.split_once('+').unwrap_or((version, ""));
    assert_eq!(number, env!("CARGO_PKG_VERSION"));
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let recordings = std::fs::read_to_string(root.join("tests/release/recordings.jsonl")).unwrap();
    let release: String = serde_json::from_str(recordings.lines().next().unwrap()).unwrap();
    assert_ne!(release, number, "this version is released");
    // Sources without git have no commit.
    let known = Command::new("git").args(["--git-dir=.git", "rev-parse", "HEAD"]).output();
    if known.is_ok_and(|known| known.status.success()) {
        assert_eq!(commit.len(), 8, "{version}");
    }

    let dir = TestDir::new();
    let node = Node::start(dir.path(), &["--bootstrap"]);
    until("doctor names the version that INFO has", || {
        run(&["doctor", "--addr", &node.addr]).out.contains(version).then_some(())
    });
}

#[test]
fn a_demo_on_a_taken_port_says_so() {
    let dir = TestDir::new();
    // Occupy a port that is low enough for the demo's other nodes to have ports above it.
    let taken = (0..)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap())
        .find(|listener| listener.local_addr().unwrap().port() < 65_000)
        .unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let mut command = quorate();
    command.args(["demo", "--port", &port, "--dir"]).arg(dir.path().join("demo"));
    let ended = run_command(&mut command);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains(&format!("port {port}")), "{ended:?}");
    assert!(!dir.path().join("demo").exists());
}

#[test]
fn json_output_is_also_json_when_the_command_fails() {
    let nobody = "127.0.0.1:1";
    for (args, code) in [
        (&["status", "--addr", nobody][..], 1),
        (&["member", "list", "--addr", nobody], 1),
        (&["member", "remove", "n1", "--addr", nobody], 1),
        (&["doctor", "--addr", nobody], 1),
        (&["backup", "create", "never-made", "--addr", nobody], 1),
        (&["backup", "verify", "no-such-file"], 1),
        (&["inspect", "log", "--data-dir", "no-such-dir"], 1),
        (&["recover", "--data-dir", "no-such-dir", "--dry-run"], 1),
        (&["recover", "--data-dir", "no-such-dir"], 2),
    ] {
        let ended = run(&[args, &["--output", "json"]].concat());
        assert_eq!(ended.code, Some(code), "{args:?}: {ended:?}");
        assert!(!ended.err.is_empty(), "people are told, too: {args:?}");
        let value: serde_json::Value =
            serde_json::from_str(&ended.out).unwrap_or_else(|_| panic!("{args:?}: {ended:?}"));
        // The doctor reports the failure in its findings instead of an `error` field.
        let is_said = value["error"].is_string() || value["findings"].is_array();
        assert!(is_said, "{args:?}: {value}");
    }
    // When the backup goes to standard output, no JSON error may be written there.
    let ended = run(&["backup", "create", "-", "--addr", nobody, "--output", "json"]);
    assert_eq!((ended.code, ended.out.as_str()), (Some(1), ""), "{ended:?}");
}
