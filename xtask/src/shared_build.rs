//! Checks that `cargo test` reuses every library that `cargo run` has compiled.

use serde_json::Value;

use crate::command::CommandLine;
use crate::metadata::artifacts;
use crate::outcome::{Outcome, Verdict};

pub(crate) fn check() -> Outcome {
    let of_test = artifacts(&CommandLine::new("cargo test --no-run"))?;
    let of_run = artifacts(&CommandLine::new("cargo build --bin quorate"))?;
    let unshared = unshared(&of_run, &of_test);
    if unshared.is_empty() {
        println!("`cargo test` reuses all {} artifacts of `cargo run`", of_run.len());
        return Ok(Verdict::Passed);
    }
    eprintln!(
        "`cargo run` and `cargo test` compile these crates separately: {}\n\
         A dev-dependency probably enables another feature of the first one. Find the feature with \
         `cargo tree -e features -i CRATE`, and enable it in crates/workspace-hack/Cargo.toml.",
        unshared.join(", ")
    );
    Ok(Verdict::Failed)
}

/// Returns the names of the crates that `cargo run` compiles and `cargo test` does not reuse. An
/// artifact's file name contains a hash of the crate's features, profile and dependencies, so equal
/// file names mean one compilation.
fn unshared<'a>(of_run: &'a [Value], of_test: &[Value]) -> Vec<&'a str> {
    let mut names = Vec::new();
    for artifact in of_run {
        if !of_test.iter().any(|other| other.get("filenames") == artifact.get("filenames")) {
            names.push(artifact.pointer("/target/name").and_then(Value::as_str).unwrap_or("?"));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn library_rebuilt_for_tests_is_reported_but_a_dev_dependency_is_not() {
        let artifact =
            |name: &str, file: &str| json!({"target": {"name": name}, "filenames": [file]});
        let of_run = [artifact("bytes", "bytes-1"), artifact("tokio", "tokio-1")];
        let of_test = [of_run[0].clone(), artifact("tokio", "tokio-2"), artifact("nom", "nom-1")];
        assert_eq!(unshared(&of_run, &of_test), ["tokio"]);
    }
}
