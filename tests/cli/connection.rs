//! Tests the saved connection, each time in a temporary home directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use crate::process::{ExitOutput, Node, TestDir, quorate, run_command, until};

/// A home directory with a saved connection to a node that requires a password.
pub(crate) struct SavedLogin {
    node: Node,
    home: TestDir,
}

fn start_node(home: &TestDir, dir: &str) -> Node {
    let password = home.path().join("password");
    let flags = ["--bootstrap", "--password-file", password.to_str().unwrap()];
    Node::start(&home.path().join(dir), &flags)
}

impl SavedLogin {
    pub(crate) fn new() -> Self {
        let home = TestDir::new();
        fs::write(home.path().join("password"), "s3cret\n").unwrap();
        let operator = Self { node: start_node(&home, "data"), home };
        let addr = &operator.node.addr;
        let save = format!("connection save --addr http://{addr} --password-file password");
        for line in [save.as_str(), "set greeting hello"] {
            until(line, || (operator.run(line).code == Some(0)).then_some(()));
        }
        operator
    }

    pub(crate) fn addr(&self) -> &str {
        &self.node.addr
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).unwrap();
    }

    fn file(&self) -> PathBuf {
        self.home.path().join(".config/quorate/connection.toml")
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = quorate();
        command.env_remove("QUORATE_CONNECTION").env_remove("XDG_CONFIG_HOME");
        command.env("HOME", self.home.path()).current_dir(self.home.path()).args(line.split(' '));
        command
    }

    pub(crate) fn run(&self, line: &str) -> ExitOutput {
        run_command(&mut self.command(line))
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> ExitOutput {
        let ended = self.run(line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended
    }

    #[track_caller]
    pub(crate) fn fails(&self, line: &str, reason: &str) {
        let ended = self.run(line);
        assert!(ended.code != Some(0) && ended.err.contains(reason), "{line}: {ended:?}");
    }
}

#[test]
fn a_saved_connection_file_has_mode_600_and_cli_writes_print_the_saved_address() {
    let operator = SavedLogin::new();
    let addr = &operator.node.addr;
    assert_eq!(fs::metadata(operator.file()).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!fs::read_to_string(operator.file()).unwrap().contains("s3cret"));
    // A failed attempt keeps the previous connection.
    operator.fails(&format!("connection save --addr {addr}"), "was not saved");
    let read = run_command(operator.command("get greeting").current_dir("/"));
    assert_eq!((read.out.as_str(), read.err.as_str()), ("hello", ""));
    operator.succeeds("member list");
    assert!(operator.succeeds("del greeting").err.contains(addr));
    assert!(operator.succeeds("connection show").out.contains(addr));
    operator.succeeds("connection forget");
    operator.fails("connection show", "no connection is saved");
}

#[test]
fn the_saved_password_is_used_only_for_the_saved_addresses_and_user() {
    let operator = SavedLogin::new();
    // This node would accept the saved password.
    let stranger = start_node(&operator.home, "other");
    let (own, other) = (&operator.node.addr, &stranger.addr);
    operator.succeeds(&format!("get greeting --addr redis://{own}"));
    operator.write("other.toml", &format!("listen = '{other}'"));
    operator.fails("get greeting --config other.toml", "requires a password");
    operator.fails(&format!("get greeting --addr {other},{own}"), "requires a password");
    operator.fails("get greeting --user somebody", "this user's password");
    for (addr, connection) in [(other, ""), (own, "off")] {
        let mut command = operator.command("get greeting");
        command.env("QUORATE_ADDR", addr).env("QUORATE_CONNECTION", connection);
        let ended = run_command(&mut command);
        assert!(ended.err.contains("requires a password"), "{ended:?}");
    }
}

#[test]
fn the_connection_file_may_have_crlf_but_not_invalid_toml_or_open_permissions() {
    let operator = SavedLogin::new();
    let text = fs::read_to_string(operator.file()).unwrap().replace('\n', "\r\n");
    fs::write(operator.file(), format!("\u{feff}{text}")).unwrap();
    operator.succeeds("get greeting");
    fs::write(operator.file(), "addr =").unwrap();
    operator.fails("get greeting", "not valid TOML");
    fs::set_permissions(operator.file(), Permissions::from_mode(0o666)).unwrap();
    operator.fails("get greeting", "another user can modify");
    let flags = format!("--addr {} --password-file password", operator.node.addr);
    operator.succeeds(&format!("get greeting {flags}"));
    operator.succeeds(&format!("connection save {flags}"));
    operator.succeeds("get greeting");
}
