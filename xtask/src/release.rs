//! Runs the release checks that are too slow for every CI run: a rolling upgrade from the previous
//! release, and a build of every published crate outside the workspace.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use crate::command::CommandLine;
use crate::optimized;
use crate::outcome::{Outcome, Verdict};

/// The commit of the last release.
const RELEASED: &str = "3c7b5cab";
/// Needs a clean checkout, because files that are not committed will not be published.
pub(crate) const PACKAGE: &str = "cargo package --workspace --exclude quorate-sim \
     --exclude quorate-processes --exclude quorate-workspace-hack --exclude xtask";

#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    /// Built from the commit of the last release if it is not given.
    old: Option<PathBuf>,
    /// Built from this checkout if it is not given.
    new: Option<PathBuf>,
}

impl Options {
    fn parse(words: &[&str]) -> Result<Self, Box<dyn Error>> {
        let mut options = Self::default();
        for pair in words.chunks(2) {
            match pair {
                ["--old", path] => options.old = Some(whole(Path::new(path))?),
                ["--new", path] => options.new = Some(whole(Path::new(path))?),
                _ => {
                    let given = pair.join(" ");
                    return Err(format!("`{given}` is not --old BINARY or --new BINARY").into());
                }
            }
        }
        Ok(options)
    }
}

pub(crate) fn run(words: &[&str]) -> Outcome {
    Ok(upgrade(words)?.and(told(&CommandLine::new(PACKAGE))?))
}

pub(crate) fn upgrade(words: &[&str]) -> Outcome {
    let options = Options::parse(words)?;
    let old = options.old.map_or_else(build_released, Ok)?;
    let new = options.new.map_or_else(build_checkout, Ok)?;
    let (old, new) = (old.to_string_lossy(), new.to_string_lossy());
    told(&CommandLine::of(&["python3", "-B", "tests/release/rolling.py", &old, &new]))
}

fn build_checkout() -> Result<PathBuf, Box<dyn Error>> {
    if optimized::build("quorate")? == Verdict::Failed {
        return Err("the optimized build failed".into());
    }
    Ok(optimized::program("quorate")?.into())
}

/// The binary of the last release. It is built once, and kept below `target`.
fn build_released() -> Result<PathBuf, Box<dyn Error>> {
    let dir = format!("target/released/{RELEASED}");
    let binary = Path::new(&dir).join("target/release/quorate");
    if !binary.is_file() {
        fs::create_dir_all(&dir)?;
        must(&format!("git archive --output {dir}.tar {RELEASED}")).map_err(|error| {
            format!("{error}: get the history with `git fetch --unshallow`, or give --old BINARY")
        })?;
        must(&format!("tar -xf {dir}.tar -C {dir}"))?;
        must(&format!(
            "cargo build --release --locked --manifest-path {dir}/Cargo.toml --target-dir {dir}/target"
        ))?;
    }
    Ok(binary)
}

fn must(line: &str) -> Result<(), Box<dyn Error>> {
    match told(&CommandLine::new(line))? {
        Verdict::Passed => Ok(()),
        Verdict::Failed | Verdict::Skipped => Err(format!("`{line}` failed").into()),
    }
}

fn told(line: &CommandLine) -> Outcome {
    println!("\n$ {line}");
    line.run()
}

fn whole(path: &Path) -> Result<PathBuf, String> {
    fs::canonicalize(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binaries_may_be_named_and_must_exist_then() {
        assert_eq!(Options::parse(&[]).unwrap(), Options::default());
        let options = Options::parse(&["--old", "Cargo.toml", "--new", "src/main.rs"]).unwrap();
        assert!(options.old.unwrap().ends_with("xtask/Cargo.toml"));
        assert!(options.new.unwrap().ends_with("xtask/src/main.rs"));
        let error = Options::parse(&["--old", "absent"]).unwrap_err().to_string();
        assert!(error.starts_with("absent: "), "{error}");
        assert!(Options::parse(&["--old"]).is_err());
        assert!(Options::parse(&["--newer", "Cargo.toml"]).is_err());
    }
}
