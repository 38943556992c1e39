//! Tests that the cluster raises alarms when a Raft group is not backed up or archived because its
//! members are missing the backup settings.

use serde_json::Value;

use super::archive::{archived, flags};
use super::{restored, shown};
use crate::cluster::{Cluster, JoinMode};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::{done, refused, run};

/// The alarms of `node` whose kinds begin with `prefix`.
pub(crate) fn alarms(cluster: &Cluster, node: usize, prefix: &str) -> Result<Vec<Value>, String> {
    let status = http::get(cluster.addr(node), "/v1/node").map_err(|it| it.to_string())?.json();
    let all = status["alarms"].as_array().ok_or("the status has no alarms")?.iter();
    Ok(all.filter(|it| it["kind"].as_str().unwrap().starts_with(prefix)).cloned().collect())
}

#[track_caller]
fn wait_for_alarm(cluster: &Cluster, node: usize, kind: &str, words: &str) {
    until(kind, 6 * LONG, || {
        let text = Value::from(alarms(cluster, node, kind)?).to_string();
        if text.contains(words) && text.contains("SIGHUP") { Ok(()) } else { Err(text) }
    });
}

#[track_caller]
fn wait_for_no_alarm(cluster: &Cluster, node: usize, kind: &str) {
    until("the alarm ends", 2 * LONG, || {
        alarms(cluster, node, kind)?.first().map_or(Ok(()), |alarm| Err(alarm.to_string()))
    });
}

#[test]
fn a_shard_missing_from_the_archive_raises_an_alarm_and_fails_restore_until_end() {
    let mut cluster = Cluster::empty(&["--tick-ms", "60"]);
    let [place, other, data, spool] =
        ["place", "other", "new", ""].map(|it| cluster.dir().join(it).display().to_string());
    cluster.add_with_flags(JoinMode::Bootstrap, &[&flags(&place)[..], &["--shards", "2"]].concat());
    shown(&cluster, 0, "an archive", |it| it["archive"]["restorable"].is_object());
    let addr = cluster.addr(0).to_owned();
    cluster.add_with_flags(JoinMode::Join, &flags(&place));
    cluster.add_with_flags(JoinMode::Join, &flags(&place));
    crate::shards::wait_for_members(&cluster, "n1 n2 n3");
    done(&["member", "policy", "--voters", "3", "--addr", &addr]);
    // Before the first balance, new nodes copy every shard. The planner prefers existing copies, so
    // the placement would depend on which copies had started.
    done(&["shard", "balance", "--addr", &addr]);
    let [new, _] = [(); 2].map(|()| cluster.add(JoinMode::Join));
    cluster.add_with_flags(JoinMode::Join, &flags(&other));
    cluster.wait_until_ready();
    done(&["shard", "balance", "--no-wait", "--addr", &addr]);
    wait_for_alarm(&cluster, 0, "archive-overdue", "the members on n4, n5, n6");
    wait_for_alarm(&cluster, new, "archive-overdue", "writes to shard ");
    ["a", "b"].iter().for_each(|key| cluster.tell(0, &["SET", key, "v"]));

    let doctor = run(&["doctor", "--addr", &addr]);
    assert!(doctor.code == Some(1) && doctor.out.contains("not archived"), "{doctor:?}");
    assert!(!doctor.out.contains("the archive can restore"), "{doctor:?}");
    let source = [&place, "--until", "end"];
    let import = ["import", "--check", "--spool-dir", &spool, "--addr", &addr, "--output", "json"];
    let import = [&import[..], &source].concat();
    until("the import fails", LONG, || match run(&import) {
        ended if ended.code == Some(1) && ended.err.contains("never archived") => Ok(()),
        ended => Err(format!("{ended:?}")),
    });
    let restore = ["backup", "restore", "--data-dir", &data, "--id", "n1"];
    assert!(refused(&[&restore[..], &source].concat()).contains("never archived"));

    cluster.recipe_mut(new).set(&flags(&place));
    cluster.restart_after_kill(new);
    wait_for_no_alarm(&cluster, 0, "archive-");
    until("both writes are archived", 2 * LONG, || match run(&import) {
        ended if ended.out.contains(r#""equal": 2"#) => Ok(()),
        ended => Err(format!("{ended:?}")),
    });
    cluster.kill(&cluster.running());
    assert_eq!(restored(&source, &[]).ask::<u64>(0, &["DBSIZE"]), 2);
}

#[test]
fn replacing_all_nodes_that_have_backup_settings_raises_alarms_until_one_has_them_again() {
    let mut cluster = Cluster::empty(&[]);
    let place = cluster.dir().join("place").display().to_string();
    cluster.add_with_flags(JoinMode::Bootstrap, &flags(&place));
    archived(&cluster, 0);
    let [second, third] = [(); 2].map(|()| cluster.add(JoinMode::Join));
    cluster.wait_for_voters(3);
    done(&["member", "remove", "n1", "--addr", cluster.addr(second)]);
    cluster.wait_for_end(0, LONG);
    for kind in ["backup-overdue", "archive-overdue"] {
        wait_for_alarm(&cluster, second, kind, "no reachable member has backup-to");
    }
    assert_eq!(run(&["doctor", "--addr", cluster.addr(second)]).code, Some(1));
    for (settings, kind) in [(4, "backup-overdue"), (6, "archive-overdue")] {
        cluster.recipe_mut(third).set(&flags(&place)[..settings]);
        cluster.restart_after_kill(third);
        cluster.wait_until_ready();
        wait_for_no_alarm(&cluster, second, kind);
    }
}

#[test]
fn rebuilding_the_only_node_with_backup_settings_under_its_name_raises_an_alarm() {
    let mut cluster = Cluster::empty(&[]);
    let place = cluster.dir().join("place").display().to_string();
    cluster.add_with_flags(JoinMode::Bootstrap, &flags(&place));
    archived(&cluster, 0);
    let [second, _] = [(); 2].map(|()| cluster.add(JoinMode::Join));
    cluster.wait_for_voters(3);
    until("members without backup-to accept a cluster-wide backup setting", LONG, || {
        let ended = run(&["config", "set", "backup-keep", "100", "--addr", cluster.addr(second)]);
        if ended.code == Some(0) { Ok(()) } else { Err(ended.err) }
    });
    cluster.kill(&[0]);
    wait_for_alarm(&cluster, second, "backup-overdue", "no reachable member has backup-to");
    cluster.recipe_mut(0).data_dir = cluster.dir().join("rebuilt");
    cluster.recipe_mut(0).flags =
        ["--replace-lost", "--join", cluster.addr(second)].map(str::to_owned).to_vec();
    cluster.restart(0);
    cluster.wait_for_voters(3);
    let rejoined = std::time::Instant::now();
    until("the alarm outlasts several checks", 2 * LONG, || {
        assert!(!alarms(&cluster, second, "backup-overdue")?.is_empty(), "the alarm has ended");
        if rejoined.elapsed().as_secs() >= 10 { Ok(()) } else { Err("too early".to_owned()) }
    });
}
