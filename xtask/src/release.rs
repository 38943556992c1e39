//! Checks before a release that the promises of earlier ones still hold. Every published crate must
//! build outside of this directory. The scripts in `tests/release` need Python, the old release's
//! binary and some minutes.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};

/// Needs a clean checkout, because files that are not committed will not be published.
const PACKAGE: &str = "cargo package --workspace --exclude quorate-sim --exclude xtask";
pub(crate) const BUILD: &str = "cargo build --profile sim -p quorate --bin quorate";
pub(crate) const BUILT: &str = "target/sim/quorate";
/// The directory for builds of programs that use the library, kept between runs.
const TARGET: (&str, &str) = ("RELEASED_TARGET", "target/release-check");
/// The message if there is no old binary.
const OLD: &str = "release: --old wants the binary of the last release: git worktree add ../old COMMIT && \
                   (cd ../old && cargo build --release), then --old ../old/target/release/quorate";

#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    old: PathBuf,
    /// Built from this checkout if it is not given.
    new: Option<PathBuf>,
}

impl Options {
    fn parse(words: &[&str]) -> Result<Self, Box<dyn Error>> {
        let mut options = Self::default();
        for pair in words.chunks(2) {
            match pair {
                ["--old", path] => options.old = PathBuf::from(path),
                ["--new", path] => options.new = Some(PathBuf::from(path)),
                _ => return Err(format!("release: unknown `{}`", pair.join(" ")).into()),
            }
        }
        if options.old.as_os_str().is_empty() { Err(OLD.into()) } else { Ok(options) }
    }
}

pub(crate) fn run(words: &[&str]) -> Outcome {
    let options = Options::parse(words)?;
    let old = whole(&options.old)?;
    if options.new.is_none() && told(&CommandLine::new(BUILD))? == Verdict::Failed {
        return Ok(Verdict::Failed);
    }
    let new = whole(options.new.as_deref().unwrap_or(Path::new(BUILT)))?;
    let checkout = whole(Path::new("."))?;
    let target = Path::new(&checkout).join(TARGET.1);
    let script = |words: [&str; 3]| {
        CommandLine::of(&[&["python3", "-B"], &words[..]].concat())
            .variable(TARGET.0, &target.to_string_lossy())
    };
    // The fast ones first. If one fails, the others still run.
    let checks = [
        script(["tests/release/rolling.py", &old, &new]),
        script(["tests/release/check_surface.py", &new, &checkout]),
        CommandLine::new(PACKAGE),
    ];
    let mut failed = Vec::new();
    for check in &checks {
        if told(check)? == Verdict::Failed {
            failed.push(check);
        }
    }
    failed.iter().for_each(|check| println!("release: failed: {check}"));
    Ok(Verdict::passed_if(failed.is_empty()))
}

fn told(line: &CommandLine) -> Outcome {
    println!("\n$ {line}");
    line.run()
}

fn whole(path: &Path) -> Result<String, String> {
    let path = fs::canonicalize(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_binary_must_be_named_and_the_new_one_may() {
        let options = Options::parse(&["--old", "a b", "--new", "c"]).unwrap();
        assert_eq!((options.old, options.new), ("a b".into(), Some("c".into())));
        let error = Options::parse(&[]).unwrap_err().to_string();
        assert!(error.contains("git worktree add"), "{error}");
        assert!(Options::parse(&["--old"]).is_err());
        assert!(Options::parse(&["--old", "a", "--newer", "b"]).is_err());
    }
}
