//! Runs `cargo deny` offline. Licences, bans and sources can always be checked, but advisories are
//! checked only if an advisory database is available.
//!
//! cargo-deny expects the database in `<db-path>/advisory-db-<hash of its URL>/`. In that
//! directory, it reads the time of the last fetch from `.git/FETCH_HEAD` and the advisories from
//! `crates/**/*.md`. To use a plain copy of the database, this module creates such a directory
//! under `target/`, with a link to the copy.

use std::error::Error;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};
use crate::variables;

/// The variable with a directory that has the files of github.com/rustsec/advisory-db, with or
/// without its git history.
const COPY_VARIABLE: &str = "QUORATE_ADVISORY_DB";
/// The variable that deny.toml uses for its `db-path`.
const PATH_VARIABLE: &str = "QUORATE_ADVISORY_DBS";
/// The directory for `cargo deny fetch db`, which is the default in deny.toml.
const FETCHED: &str = "target/advisory-dbs";
const COPIED: &str = "target/advisory-dbs-copied";
/// The database's directory name, which contains a hash of the URL as it is written in deny.toml.
const DIRECTORY: &str = "advisory-db-3157b0e258782691";

const INSTALL: &str = "cargo install cargo-deny --locked";

pub(crate) fn run() -> Outcome {
    Ok(policy()?.and(advisories()?))
}

/// Checks the rules that only a change to the repository can break.
pub(crate) fn policy() -> Outcome {
    check("bans licenses sources", FETCHED)
}

/// Checks the advisory database. A new advisory can fail any commit, so this is not in the gate.
pub(crate) fn advisories() -> Outcome {
    let Some(root) = database()? else {
        println!("skipped: run `cargo deny fetch db`, or set {COPY_VARIABLE} to a copy of it");
        return Ok(Verdict::Skipped);
    };
    println!("advisories from {}", root.origin);
    check("advisories", root.db_path)
}

fn check(which: &str, db_path: &str) -> Outcome {
    if !CommandLine::new("cargo deny --version").succeeds_quietly() {
        return Err(format!("cargo-deny is not installed: {INSTALL}").into());
    }
    // Without a network, cargo-deny needs the sources for every platform, but a build has fetched
    // only those for this one.
    let fetch = CommandLine::new("cargo fetch --quiet --locked");
    if fetch.run()? == Verdict::Failed {
        return Err(format!("`{fetch}` failed").into());
    }
    let mut line =
        CommandLine::new(&format!("cargo deny --offline check --hide-inclusion-graph {which}"));
    line.set_unprinted_variable(PATH_VARIABLE, db_path);
    println!("$ {line}");
    line.run()
}

struct AdvisoryDb {
    db_path: &'static str,
    origin: String,
}

fn database() -> Result<Option<AdvisoryDb>, Box<dyn Error>> {
    if let Some(copy) = variables::get(COPY_VARIABLE)?.filter(|value| !value.is_empty()) {
        let copy = PathBuf::from(copy);
        lay_out(&copy, Path::new(COPIED))
            .map_err(|error| format!("{COPY_VARIABLE}={}: {error}", copy.display()))?;
        return Ok(Some(AdvisoryDb { db_path: COPIED, origin: describe(&copy)? }));
    }
    let fetched = Path::new(FETCHED).join(DIRECTORY);
    if fetched.join("crates").is_dir() {
        return Ok(Some(AdvisoryDb { db_path: FETCHED, origin: describe(&fetched)? }));
    }
    Ok(None)
}

/// Makes `root` look as if cargo-deny had just fetched `copy` itself.
fn lay_out(copy: &Path, root: &Path) -> Result<(), Box<dyn Error>> {
    let crates = fs::canonicalize(copy.join("crates"))?;
    let directory = root.join(DIRECTORY);
    let git = directory.join(".git");
    fs::create_dir_all(&git)?;
    fs::write(git.join("FETCH_HEAD"), "")?;
    let link = directory.join("crates");
    if fs::symlink_metadata(&link).is_ok() {
        fs::remove_file(&link)?;
    }
    symlink(crates, link)?;
    Ok(())
}

/// Describes the database, including its age, because an old database is missing new advisories.
fn describe(database: &Path) -> Result<String, Box<dyn Error>> {
    let mut count = 0_usize;
    let mut newest = String::new();
    for directory in fs::read_dir(database.join("crates"))? {
        let directory = directory?.path();
        if !directory.is_dir() {
            continue;
        }
        for file in fs::read_dir(directory)? {
            let text = fs::read_to_string(file?.path())?;
            count += 1;
            newest = newest.max(date(&text).unwrap_or_default().to_owned());
        }
    }
    Ok(format!("{}: {count} entries, the newest of {newest}", database.display()))
}

fn date(advisory: &str) -> Option<&str> {
    let line = advisory.lines().find_map(|line| line.strip_prefix("date = \""))?;
    line.strip_suffix('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_of_an_advisory_is_read() {
        assert_eq!(
            date("```toml\n[advisory]\nid = \"X\"\ndate = \"2026-02-03\"\n"),
            Some("2026-02-03")
        );
        assert_eq!(date("[advisory]\n"), None);
    }

    #[test]
    fn local_advisory_database_is_installed_as_a_git_checkout_and_can_be_reinstalled() {
        let root = std::env::temp_dir().join(format!("quorate-xtask-deny-{}", std::process::id()));
        let copy = root.join("copy");
        fs::create_dir_all(copy.join("crates/some")).unwrap();
        fs::write(copy.join("crates/some/RUSTSEC-2026-0001.md"), "date = \"2026-02-03\"\n")
            .unwrap();
        for _ in 0..2 {
            lay_out(&copy, &root.join("dbs")).unwrap();
        }
        let laid = root.join("dbs").join(DIRECTORY);
        assert!(laid.join(".git/FETCH_HEAD").is_file());
        assert!(laid.join("crates/some/RUSTSEC-2026-0001.md").is_file());
        assert!(describe(&laid).unwrap().ends_with("1 entries, the newest of 2026-02-03"));
        assert!(lay_out(&root.join("absent"), &root.join("dbs")).is_err());
        fs::remove_dir_all(&root).unwrap();
    }
}
