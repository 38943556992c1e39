//! Locates or builds the `quorate` binary, runs its subcommands to completion and captures their
//! output.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::Value;

use crate::launcher;
pub(crate) use crate::launcher::ExitOutput;

/// A timeout for subcommands, which normally finish within their own timeouts.
const LIMIT: Duration = Duration::from_secs(90);

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Returns the path of the program under test: `QUORATE_TEST_BINARY` (absolute, or relative to the
/// repository root) if it is set, and otherwise a development build of this checkout.
///
/// The path is a symbolic link named `quorate`, because the manual's scripts look up that name in
/// `PATH`, and usage messages contain it.
pub(crate) fn binary() -> &'static str {
    static LINK: LazyLock<String> = LazyLock::new(|| {
        let program = std::env::var("QUORATE_TEST_BINARY").unwrap_or_else(|_| build());
        let program = Path::new(ROOT).join(program);
        assert!(program.is_file(), "{} does not exist", program.display());
        // Concurrent runs share a link only if they test the same program.
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&program);
        let dir = format!("{}/bin-{hash:016x}", env!("CARGO_TARGET_TMPDIR"));
        std::fs::create_dir_all(&dir).unwrap();
        let link = format!("{dir}/quorate");
        if let Err(error) = std::os::unix::fs::symlink(&program, &link) {
            assert_eq!(error.kind(), ErrorKind::AlreadyExists, "{link}: {error}");
        }
        link
    });
    &LINK
}

/// Builds the binary and returns its path. Cargo does not build another package's binary for a
/// test, so a binary that already exists could be stale.
fn build() -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--bin", "quorate", "--message-format", "json-render-diagnostics"]);
    if cfg!(feature = "failpoints") {
        cargo.args(["--features", "failpoints"]);
    }
    // ring's build script watches the variables that cargo sets for a test, and would run again.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    let output = cargo.current_dir(ROOT).stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "building the binary failed");
    let mut messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    messages.find_map(|message| Some(message.unwrap()["executable"].as_str()?.to_owned())).unwrap()
}

/// Builds a `quorate` command with `args`, without the test variables that the binary would treat
/// as its own settings.
pub(crate) fn command(args: &[&str]) -> Command {
    let mut command = launcher::command(binary());
    command.args(args);
    command
}

/// Runs `quorate` with `args`.
#[track_caller]
pub(crate) fn run(args: &[&str]) -> ExitOutput {
    launcher::run(command(args).stdin(Stdio::null()), LIMIT)
}

/// Runs a `quorate` command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn done(args: &[&str]) -> String {
    let ended = run(args);
    assert_eq!(ended.code, Some(0), "quorate {args:?}: {ended:?}");
    ended.out
}

/// Runs a `quorate` command with `--output json`, and returns the parsed output. The command must
/// succeed.
#[track_caller]
pub(crate) fn json(args: &[&str]) -> Value {
    let out = done(&[args, &["--output", "json"]].concat());
    serde_json::from_str(&out).unwrap_or_else(|_| panic!("quorate {args:?} said no JSON: {out}"))
}

/// Runs a `quorate` command that must fail with exit code 1, and returns its error output.
#[track_caller]
pub(crate) fn refused(args: &[&str]) -> String {
    let ended = run(args);
    assert_eq!(ended.code, Some(1), "quorate {args:?}: {ended:?}");
    ended.err
}
