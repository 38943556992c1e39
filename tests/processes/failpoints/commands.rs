//! Kills `quorate recover` and `quorate backup restore` at their disk operations, and tests that
//! running the command again succeeds without losing data.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use super::ALL;
use super::walk::{ARMED, ARRIVALS};
use crate::cluster::{Cluster, ENGINES, JoinMode, ON_DISK};
use crate::patience::say;
use crate::quorate::{command, done, run};
use crate::recovery::survivor;
use crate::seed::Random;

/// The number of failpoints to sample, because each crash takes seconds. [`ALL`] selects all of
/// them.
const DRAWN: usize = 8;

/// Selects the failpoints at which to crash, each with a random hit number.
fn chosen(counts: BTreeMap<String, u64>, drawn: usize, random: &mut Random) -> Vec<(String, u64)> {
    let mut points: Vec<_> =
        counts.into_iter().map(|(point, count)| (point, 1 + random.next() % count)).collect();
    while std::env::var_os(ALL).is_none() && points.len() > drawn {
        points.swap_remove(random.below(points.len()));
    }
    points
}

/// Runs `quorate` with `args` and one additional environment variable.
fn run_with(args: &[&str], name: &str, value: &str) -> ExitStatus {
    let mut command = command(args);
    command.env(name, value).stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null()).status().unwrap()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (here, there) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type().unwrap().is_dir() {
            copy(&here, &there);
        } else {
            fs::copy(here, there).unwrap();
        }
    }
}

/// Crashes a command at each selected failpoint and then reruns it, using a fresh directory each
/// time. `prepare` creates the directory, `line` builds the command, and `look` checks the result.
/// Returns the number of crashes.
fn walk(
    place: &Path,
    (seed, drawn): (u64, usize),
    prepare: &dyn Fn(&Path),
    line: &dyn Fn(&str) -> Vec<String>,
    mut look: impl FnMut(PathBuf),
) -> usize {
    let mut random = Random::new(seed);
    let mut number = 0;
    let mut in_fresh = |name: &str, value: &str| {
        number += 1;
        let dir = place.join(format!("walk-{number}"));
        prepare(&dir);
        let words = line(dir.to_str().unwrap());
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        (run_with(&words, name, value), dir)
    };
    let arrivals = place.join("arrivals");
    let (ended, dir) = in_fresh(ARRIVALS, arrivals.to_str().unwrap());
    assert!(ended.success(), "{ended}");
    look(dir);
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for point in fs::read_to_string(&arrivals).unwrap().lines() {
        *counts.entry(point.to_owned()).or_default() += 1;
    }
    let chosen = chosen(counts, drawn, &mut random);
    let deaths = chosen.len();
    assert!(deaths >= drawn, "it passes {deaths} points only");
    for (point, nth) in chosen {
        let (ended, dir) = in_fresh(ARMED, &format!("{point}@{nth}"));
        assert_eq!(ended.signal(), Some(9), "{point}, arrival {nth}");
        let again = line(dir.to_str().unwrap());
        let again: Vec<_> = again.iter().map(String::as_str).collect();
        let ended = run(&again);
        // Once the identity file has been renamed into place, the command has no work left.
        let is_last = point.starts_with(". ") || point.starts_with("identity rename");
        let is_done =
            ended.code == Some(0) || (is_last && ended.err.contains("belongs to a node already"));
        assert!(is_done, "{point}, arrival {nth}: {ended:?}");
        look(dir);
    }
    deaths
}

#[test]
fn recover_can_be_rerun_after_a_crash_at_any_disk_operation() {
    for flags in ENGINES {
        let (mut cluster, _) = survivor(flags);
        let template = cluster.recipe(0).data_dir.clone();
        let mut node = Cluster::empty(flags);
        let line = |dir: &str| ["recover", "--data-dir", dir, "--yes"].map(str::to_owned).to_vec();
        say(&format!("again: {}", node.again()));
        let (place, seed) = (node.dir().to_owned(), node.seed());
        let deaths = walk(&place, (seed, DRAWN), &|dir| copy(&template, dir), &line, |dir| {
            let at = node.add_as(JoinMode::Wait, |recipe| {
                recipe.name = "n1".to_owned();
                recipe.data_dir = dir;
            });
            node.wait_until_ready();
            assert_eq!(node.ask::<String>(at, &["GET", "k7"]), "7");
            assert_eq!(node.ask::<i64>(at, &["STRLEN", "large"]), 100_000);
            assert_eq!(node.ask::<i64>(at, &["DBSIZE"]), 102);
            node.kill(&[at]);
        });
        say(&format!("{deaths} deaths of a recovery, {flags:?}"));
        cluster.kill(&cluster.running());
    }
}

#[test]
fn restore_can_be_rerun_after_a_crash_at_any_disk_operation() {
    let old = Cluster::of(1);
    for n in 0..50 {
        old.tell(0, &["SET", &format!("k{n}"), &"v".repeat(n * 1000)]);
    }
    let file = old.dir().join("backup").display().to_string();
    done(&["backup", "create", &file, "--addr", old.addr(0)]);
    for flags in ENGINES {
        let engine = if flags == ON_DISK { "disk" } else { "memory" };
        let mut node = Cluster::empty(&["--engine", engine]);
        let line = |dir: &str| {
            let words = ["backup", "restore", &file, "--data-dir", dir, "--id", "n1", "--engine"];
            words.iter().chain(&[engine]).map(|&word| word.to_owned()).collect()
        };
        say(&format!("again: {}", node.again()));
        let (place, seed) = (node.dir().to_owned(), node.seed());
        let deaths = walk(&place, (seed, DRAWN), &|_| (), &line, |dir| {
            let at = node.add_as(JoinMode::Wait, |recipe| {
                recipe.name = "n1".to_owned();
                recipe.data_dir = dir;
            });
            node.wait_until_ready();
            assert_eq!(node.ask::<i64>(at, &["DBSIZE"]), 50);
            assert_eq!(node.ask::<i64>(at, &["STRLEN", "k49"]), 49_000);
            node.kill(&[at]);
        });
        say(&format!("{deaths} deaths of a restore to the {engine} engine"));
    }
}

#[test]
fn sharded_recover_and_restore_can_be_rerun_after_a_crash() {
    let mut old = Cluster::empty(&["--engine", "memory"]);
    old.add_with_flags(JoinMode::Bootstrap, &["--shards", "2"]);
    old.wait_until_ready();
    // One key for each shard.
    ["foo", "bar"].iter().for_each(|key| old.tell(0, &["SET", key, "v"]));
    let file = old.dir().join("backup").display().to_string();
    done(&["backup", "create", &file, "--addr", old.addr(0)]);
    old.kill(&[0]);
    let template = old.recipe(0).data_dir.clone();
    let restore = ["backup", "restore", &file, "--id", "n1", "--engine", "disk"];
    for (words, engine) in [(&["recover", "--yes"][..], "memory"), (&restore, "disk")] {
        let mut node = Cluster::empty(&["--engine", engine]);
        let line =
            |dir: &str| words.iter().chain(&["--data-dir", dir]).map(|&it| it.to_owned()).collect();
        let prepare = |dir: &Path| {
            if words[0] == "recover" {
                copy(&template, dir);
            }
        };
        say(&format!("again: {}", node.again()));
        let (place, seed) = (node.dir().to_owned(), node.seed());
        let deaths = walk(&place, (seed, DRAWN / 2), &prepare, &line, |dir| {
            let at = node.add_as(JoinMode::Wait, |recipe| {
                recipe.name = "n1".to_owned();
                recipe.data_dir.clone_from(&dir);
            });
            assert_eq!(node.ask::<i64>(at, &["EXISTS", "foo", "bar"]), 2);
            node.kill(&[at]);
            fs::remove_dir_all(dir).unwrap();
        });
        say(&format!("{deaths} deaths of {words:?}"));
    }
}
