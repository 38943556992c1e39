//! Tests `quorate quota`, the reports about a full namespace, and quotas in restored clusters.

use super::splits::{archived, with_archive};
use crate::cluster::{Cluster, ON_DISK};
use crate::http;
use crate::import::backups::backup;
use crate::patience::{LONG, until};
use crate::quorate::{done, json, refused, run};
use crate::schedule::{restored, shown};

fn at<'a>(cluster: &'a Cluster, line: &'a str) -> Vec<&'a str> {
    line.split(' ').chain(["--addr", cluster.addr(0)]).collect()
}

/// Waits until the quota has `state`, and a write into the namespace gets the HTTP status `code`.
#[track_caller]
fn await_state(cluster: &Cluster, state: &str, code: u16) {
    until(&format!("the quota is {state}"), LONG, || {
        let list = json(&at(cluster, "quota list"));
        let answer = http::request(cluster.addr(0), "PUT /v1/kv/mail:new", &[], b"v").unwrap();
        let is_right = list["quotas"][0]["state"] == state && answer.status == code;
        if is_right { Ok(()) } else { Err(format!("{list} {} {}", answer.status, answer.text())) }
    });
}

#[test]
fn a_full_namespace_is_reported_and_keeps_its_quota_in_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let cluster =
        Cluster::with_flags(1, &[&with_archive(place)[..], &["--engine", "memory"]].concat());
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    let set = at(&cluster, "quota set 1mb --prefix mail:");
    assert!(refused(&set).contains("`quorate shard split --prefix mail: --addr "));
    done(&at(&cluster, "shard split --prefix mail: --force --watch 1ms"));
    assert_eq!(json(&set)["quotas"][0]["quota_bytes"], 1 << 20);
    cluster.tell(0, &["SETRANGE", "mail:large", "1100000", "x"]);
    await_state(&cluster, "full", 507);

    let doctor = run(&at(&cluster, "doctor")).out;
    let row = doctor.lines().find(|line| line.contains(r#"prefix "mail:" uses"#));
    assert!(row.is_some_and(|row| !row.contains("  ok  ")), "{doctor}");
    let page = |path| http::get(cluster.addr(0), path).unwrap().text();
    assert!(page("/v1/doctor").contains("quorate quota set 2mb --prefix mail:"));
    let sample = r#"quorate_quota_full{namespace_id="2",keys="prefix \"mail:\""} 1"#;
    assert!(page("/metrics").contains(sample));

    let file = backup(&cluster, "all.qbk", &[]);
    let time = archived(&cluster, "1");
    assert!(done(&at(&cluster, "quota remove --prefix mail:")).contains("No namespace"));
    await_state(&restored(&[place, "--until", &time], &[]), "full", 507);
    await_state(&restored(&[&file], ON_DISK), "not-enforced", 204);
}
