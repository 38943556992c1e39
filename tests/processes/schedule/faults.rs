//! Tests scheduled backups when files, settings, mounts or clocks no longer agree with the
//! cluster's record of its backups.

use std::fs;
use std::path::Path;

use quorate_backup::Name;
use serde_json::Value;

use super::s3::{Proxy, Server};
use super::{fails_with, metric, names, next_backup, only_has, schedule, shown};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::wall_clock::{self, WallClock};
use crate::{http, quorate};

/// A schedule that makes one backup immediately and no further backups.
const ONCE: [&str; 2] = ["--backup-every", "999999d"];

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Restarts a node with another value for one of its flags.
fn change(cluster: &mut Cluster, node: usize, flag: &str, value: &str) {
    let flags = &mut cluster.recipe_mut(node).flags;
    let at = flags.iter().position(|it| it == flag).unwrap();
    value.clone_into(&mut flags[at + 1]);
    cluster.restart_after_kill(node);
}

fn backup_in(cluster: &Cluster, node: usize, place: &Path) -> Value {
    shown(cluster, node, "a backup there", |it| it["last"]["place"] == text(place))["last"].take()
}

#[track_caller]
fn doctor_says(cluster: &Cluster, words: &str) {
    until(words, LONG, || {
        let out = quorate::run(&["doctor", "--addr", cluster.addr(0)]).out;
        let joined = Vec::from_iter(out.split_whitespace()).join(" ");
        if joined.contains(words) { Ok(()) } else { Err(out) }
    });
}

#[test]
fn an_empty_file_with_a_backup_name_is_not_recorded_as_the_latest_backup() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--backup-to", text(dir.path()), "--backup-every", "2s", "--backup-keep", "1"];
    let cluster = Cluster::with_flags(1, &flags);
    let first = Name::parse(next_backup(&cluster, 0)["name"].as_str().unwrap()).unwrap();
    for interval in 1..100 {
        let name =
            Name { at_ms: (first.at_ms / 2000 + interval) * 2000, index: 1, ..first.clone() };
        fs::write(dir.path().join(name.to_string()), "").unwrap();
    }
    shown(&cluster, 0, "two more backups", |it| {
        assert_ne!(it["last"]["bytes"], 0);
        it["last"]["at_ms"].as_u64() >= Some(first.at_ms + 4000)
    });
    until("the recorded backup is there", LONG, || {
        let name = next_backup(&cluster, 0)["name"].take();
        fs::read(dir.path().join(name.as_str().unwrap())).map_err(|error| error.to_string())
    });
}

#[test]
fn a_backup_uploaded_just_before_a_crash_is_recorded_only_if_it_verifies() {
    for is_damaged in [false, true] {
        let Some(server) = Server::start(&[]) else { return };
        let mut cluster = Cluster::of(1);
        // The temporary object is removed after the copy, and before the backup is recorded.
        let proxy = Proxy::to(&server, "DELETE");
        schedule(&mut cluster, 0, &server, &proxy);
        until("the backup has its name", LONG, || proxy.held().ok_or("not yet".to_owned()));
        let counts_as_sent = |cluster: &Cluster| {
            let page = http::get(cluster.addr(0), "/metrics").unwrap().text();
            page.contains("\nquorate_last_backup_timestamp_seconds ")
        };
        assert!(!counts_as_sent(&cluster));
        cluster.kill(&[0]);
        proxy.let_go();
        let name = names(&server.objects()).into_iter().find(|it| it.ends_with(".qbk")).unwrap();
        if is_damaged {
            let mut bytes = fs::read(server.objects().join(&name)).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            fs::write(server.objects().join(&name), bytes).unwrap();
        }
        cluster.restart(0);
        let backup = shown(&cluster, 0, "a backup", |it| it["last"].is_object());
        assert_eq!(backup["last"]["name"] != name.as_str(), is_damaged, "{backup}");
        assert!(counts_as_sent(&cluster));
    }
}

#[test]
fn a_new_destination_gets_one_backup_even_while_members_disagree_on_the_destination() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, unusable] = ["old", "new", "file/below"].map(|name| dir.path().join(name));
    fs::write(dir.path().join("file"), "").unwrap();
    let mut cluster = Cluster::with_flags(3, &[["--backup-to", text(&old)], ONCE].concat());
    let first = backup_in(&cluster, 1, &old);

    change(&mut cluster, 1, "--backup-to", text(&unusable));
    shown(&cluster, 1, "the node runs, and its backup fails", fails_with("Not a directory"));
    doctor_says(&cluster, &format!("is {} in {}", first["name"].as_str().unwrap(), text(&old)));

    change(&mut cluster, 1, "--backup-to", text(&new));
    let second = backup_in(&cluster, 1, &new);
    doctor_says(&cluster, "differ in backup-to");
    // A restarting member makes a backup in its own location, which must not trigger another backup
    // in the other location.
    cluster.restart_after_kill(2);
    backup_in(&cluster, 1, &old);
    for node in [0, 2] {
        change(&mut cluster, node, "--backup-to", text(&new));
    }
    let third = backup_in(&cluster, 1, &new);
    assert!(third["by"] != "n2" && third["name"] != second["name"], "{third}");
    only_has(&old, 2, &[]);
    only_has(&new, 2, &[]);
}

#[test]
fn the_next_scheduled_backup_reports_that_the_previous_backup_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_flags(1, &[["--backup-to", text(dir.path())], ONCE].concat());
    let name = backup_in(&cluster, 0, dir.path())["name"].take();
    fs::remove_file(dir.path().join(name.as_str().unwrap())).unwrap();
    change(&mut cluster, 0, "--backup-every", "2s");
    cluster.wait_for_log(0, &format!("{}, has vanished", name.as_str().unwrap()));
    assert_eq!(metric(&cluster, 0, "failures_total"), 1);
}

#[test]
fn a_wall_clock_that_jumps_neither_makes_a_backup_overdue_nor_hides_that_it_is() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let Some(library) = wall_clock::library() else { return };
    for (every, jump_ms) in [("1h", DAY_MS), ("1s", -DAY_MS)] {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("backups");
        let mut cluster = Cluster::empty(&["--backup-to", text(&place), "--backup-every", every]);
        let clock = WallClock::new(cluster.dir(), "n1", &library);
        cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.variables = clock.variables());
        backup_in(&cluster, 0, &place);
        clock.set_ahead(jump_ms);
        assert_eq!(metric(&cluster, 0, "overdue"), 0);
        if jump_ms < 0 {
            fs::rename(&place, dir.path().join("away")).unwrap();
            shown(&cluster, 0, "it is overdue", |it| it["overdue"] == true);
        }
    }
}

#[test]
fn restore_takes_the_engine_id_and_data_dir_from_a_config_file() {
    let dir = tempfile::tempdir().unwrap();
    let [place, data, file] = ["backups", "data", "q.toml"].map(|name| dir.path().join(name));
    let cluster = Cluster::with_flags(1, &[["--backup-to", text(&place)], ONCE].concat());
    backup_in(&cluster, 0, &place);
    fs::write(&file, format!("engine = 'disk'\nid = 'n7'\ndata-dir = '{}'", text(&data))).unwrap();
    let restored = quorate::json(&["backup", "restore", text(&place), "--config", text(&file)]);
    let said = ["engine", "id", "data_dir"].map(|name| restored[name].as_str().unwrap());
    assert_eq!(said, ["disk", "n7", text(&data)]);
}
