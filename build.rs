//! Sets the binary's version, including the commit from which it is built: `0.7.0-dev+1a2b3c4d`.
//!
//! The top-level crate does this, so that a new commit does not rebuild the other crates. Without
//! git or a repository, the version has no commit unless `SOURCE_COMMIT` names one.

use std::env;
use std::path::Path;
use std::process::Command;

const COMMIT_VARIABLE: &str = "SOURCE_COMMIT";
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    // Programs that only embed a node do not build the binary.
    if env::var_os("CARGO_FEATURE_CLI").is_none() {
        return;
    }
    let given = env::var(COMMIT_VARIABLE).ok().filter(|commit| !commit.is_empty());
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    if let Some(commit) = given.or_else(checked_out) {
        if commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            version.push('+');
            version.extend(commit.chars().take(COMMIT_DIGITS));
        } else {
            println!("cargo::error={COMMIT_VARIABLE} must be the hash of a commit, not {commit:?}");
        }
    }
    // `cargo run` also passes this variable to the node. The name does not begin with QUORATE_,
    // because a node warns about unknown variables with that prefix.
    println!("cargo::rustc-env=BUILD_VERSION={version}");
}

fn checked_out() -> Option<String> {
    // Sources that are unpacked inside of another repository must not get its commit.
    if !Path::new(".git").exists() {
        return None;
    }
    // Each commit or checkout changes one of these paths. Register only paths that exist, because
    // Cargo would rerun this script at every build for a missing path.
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--verify", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
