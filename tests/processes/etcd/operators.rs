//! Tests the etcd features that operators' scripts, health probes and alerts depend on.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_etcd::messages::{Done, Empty, LeaseGrantRequest, LeaseId, LeaseLeasesResponse};
use quorate_etcd::{Method, Status};
use serde_json::{Value, json};

use super::etcdctl::Etcdctl;
use super::{assert_refused, connect, get, put, run};
use crate::cluster::{Cluster, JoinMode};
use crate::import::servers::free_port;
use crate::patience::{LONG, until};
use crate::tls::file;
use crate::tool::ChildGuard;
use crate::wire::{LinkRule, VirtualNet};
use crate::{alarms, http, quorate, tool};

#[test]
fn a_snapshot_is_a_backup_that_is_verified_and_restored() {
    let mut cluster = Cluster::of(3);
    let node = cluster.followers()[0];
    let Some(etcdctl) = Etcdctl::at(cluster.addr(node)) else { return };
    let mut noise = crate::seed::Random::new(cluster.seed());
    let large = Vec::from_iter((0..3 << 17).flat_map(|_| noise.next().to_be_bytes()));
    run(async {
        put(&connect(cluster.addr(0)).await, "large", large.clone()).await.unwrap();
    });
    let [file, last] =
        ["nightly.db", "last.db"].map(|it| cluster.dir().join(it).display().to_string());
    etcdctl.done(&format!("snapshot save {file}"));
    let check = "test $(head -c -32 $0 | sha256sum | cut -c 1-64) = \
                 $(tail -c 32 $0 | od -An -tx1 -v | tr -d ' \n')";
    tool::output_of(&["sh", "-c", check, &file], "", LONG);
    quorate::done(&["backup", "verify", &file]);

    cluster.kill(&Vec::from_iter((0..3).filter(|other| *other != node)));
    cluster.wait_for_log(node, "cut off from the majority");
    etcdctl.done(&format!("snapshot save {last}"));
    cluster.wait_for_log(node, "etcd snapshot without a majority");
    let mut copy = Cluster::empty(&[]);
    let restored = copy.plan(&[]);
    let dir = copy.recipe(restored).data_dir.display().to_string();
    let mut restore = vec!["backup", "restore", &last, "--data-dir", &dir, "--id", "n1"];
    let engine = copy.recipe(restored).flags.iter().skip_while(|it| *it != "--engine").take(2);
    restore.extend(engine.map(String::as_str));
    quorate::done(&restore);
    copy.restart(restored);
    copy.wait_until_ready();
    run(async {
        assert!(get(&connect(copy.addr(0)).await, "large").await.unwrap() == Some(large.into()));
    });
}

#[test]
fn etcdctl_moves_the_leader_compares_hashes_and_disarms_a_nospace_alarm() {
    let cluster = Cluster::of(3);
    let Some(etcdctl) = Etcdctl::at(&cluster.addrs().join(",")) else { return };
    let target = cluster.followers()[1];
    etcdctl.done(&format!("move-leader {:x}", cluster.status(target).unwrap().number("/node")));
    assert_eq!(cluster.leader(), target);
    etcdctl.refused("move-leader 99", "bad leader transferee");

    (0..9).for_each(|at| cluster.tell(0, &["VKV.PUT", &format!("k{}", at % 7), "v"]));
    let hash = |revision| {
        let all = etcdctl.done(&format!("endpoint hashkv --rev={revision}"));
        let mut hashes = Vec::from_iter(all.lines().filter_map(|line| line.split(", ").nth(1)));
        assert_eq!(hashes.len(), 3, "{all}");
        hashes.dedup();
        assert_eq!(hashes.len(), 1, "{all}");
        hashes[0].to_owned()
    };
    let (last, before) = (hash(10), hash(9));
    cluster.tell(0, &["VKV.DEL", "k6"]);
    assert!(last != before && last == hash(10) && last != hash(11));
    etcdctl.refused("endpoint hashkv --rev=99", "future revision");

    let raise = json!({"action": "ACTIVATE", "alarm": "NOSPACE"}).to_string();
    let raised =
        http::request(cluster.addr(0), "POST /v3/maintenance/alarm", &[], raise.as_bytes());
    assert_eq!(raised.unwrap().json()["alarms"], json!([{"alarm": "NOSPACE"}]));
    etcdctl.refused("put k v", "database space exceeded");
    etcdctl.done("del k1");
    cluster.tell(1, &["SET", "k", "v"]);
    let health = |query: &str| http::get(cluster.addr(2), &format!("/health{query}")).unwrap();
    assert_eq!((health("").status, &health("").json()["reason"]), (503, &json!("ALARM NOSPACE")));
    assert_eq!(health("?exclude=NOSPACE&serializable=true").status, 200);
    alarms::shows(&cluster, "raised-by-hand", "an operator has raised", || ());
    assert!(etcdctl.done("alarm disarm").contains("NOSPACE"));
    etcdctl.done("put k v");
    assert_eq!((etcdctl.done("alarm list").trim(), health("").status), ("", 200));
}

/// The conditions of some of the alerts that come with etcd.
const ALERTS: [(&str, &str); 4] = [
    ("leader", "etcd_server_has_leader == 0"),
    ("space", "etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.95"),
    (
        "failures",
        r#"sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{grpc_code=~"ResourceExhausted|Unavailable"}[5m]))
            / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total[5m])) > 0.01"#,
    ),
    (
        "fsync",
        "histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0",
    ),
];

/// Checks which etcd alerts fire if the node's counters grow by their current values every minute.
#[track_caller]
fn fire(cluster: &Cluster, page: &str, expected: &[&str]) {
    let samples =
        page.lines().filter(|line| line.starts_with("etcd_") || line.starts_with("grpc_"));
    let series = samples.filter_map(|line| line.rsplit_once(' ')).map(|(name, value)| {
        let grows = name.starts_with("grpc_") || name.contains("_bucket");
        json!({"series": name, "values": format!("{value}+{}x9", if grows { value } else { "0" })})
    });
    let checks = ALERTS.map(|(name, condition)| {
        let fires = json!([{"labels": "{}", "value": u8::from(expected.contains(&name))}]);
        let expr = format!("clamp_max(count({condition}), 1) or vector(0)");
        json!({"expr": expr, "eval_time": "9m", "exp_samples": fires})
    });
    let test = json!({"interval": "1m", "input_series": Vec::from_iter(series), "promql_expr_test": checks});
    let file = cluster.dir().join("etcd_alerts.yml");
    fs::write(&file, json!({"tests": [test]}).to_string()).unwrap();
    tool::output_of(&["promtool", "test", "rules", file.to_str().unwrap()], "", LONG);
}

#[test]
fn etcds_alerts_fire_for_a_full_store_and_without_a_leader() {
    if !tool::is_there(&["promtool", "--version"]) {
        return;
    }
    let mut cluster = Cluster::with_flags(2, &["--engine", "memory", "--max-memory", "4mb"]);
    let page = |cluster: &Cluster| http::get(cluster.addr(0), "/metrics").unwrap().text();
    run(async {
        let client = connect(cluster.addr(0)).await;
        put(&client, "k", "v").await.unwrap();
        fire(&cluster, &page(&cluster), &["fsync"]);
        let mut key = 0;
        while put(&client, &key.to_string(), vec![0; 64 << 10]).await.is_ok() {
            key += 1;
        }
    });
    let health = || http::get(cluster.addr(0), "/health").unwrap().json()["reason"].clone();
    until("it is unhealthy", LONG, || {
        (health() == "ALARM NOSPACE").then_some(()).ok_or("no".into())
    });
    fire(&cluster, &page(&cluster), &["fsync", "space", "failures"]);
    cluster.kill(&[1]);
    cluster.wait_for_log(0, "cut off from the majority");
    fire(&cluster, &page(&cluster), &["fsync", "space", "failures", "leader"]);
}

#[test]
fn client_certificates_replace_a_password_and_the_metrics_port_serves_no_data() {
    let mut cluster = Cluster::empty(&[]);
    let (clients, probes) = (free_port(), format!("127.0.0.1:{}", free_port()));
    let (certificate, key, ca) = (file("server.pem"), file("server.key"), file("authority.pem"));
    let everywhere = format!("0.0.0.0:{clients}");
    let tls = ["--tls-cert", &certificate, "--tls-key", &key, "--tls-client-ca", &ca];
    let addrs = ["--http-listen", &everywhere, "--metrics-listen", &probes];
    for weaker in ["--tls=allow", "--tls-client-auth=optional"] {
        let ended =
            quorate::run(&[&["serve", "--print-config", weaker], &tls[..], &addrs].concat());
        assert!(
            ended.code == Some(2) && ended.err.contains("require client certificates"),
            "{ended:?}"
        );
    }
    cluster.add_with_flags(JoinMode::Bootstrap, &[&tls[..], &addrs].concat());
    let status = |path| http::get(&probes, path).map(|it| it.status).map_err(|it| it.to_string());
    until("it is ready", LONG, || (status("/readyz")? == 200).then_some(()).ok_or("no".into()));
    for path in ["/livez", "/health?exclude=NOSPACE&serializable=true", "/health", "/metrics"] {
        assert_eq!(status(path), Ok(200), "{path}");
    }
    for path in ["/", "/v1/backup", "/v1/kv/k", "/v3/kv/range", "/metrics/../v1/node"] {
        assert_eq!(status(path), Ok(404), "{path}");
    }
    assert_eq!(http::get(&format!("127.0.0.1:{clients}"), "/metrics").unwrap().status, 400);
    let Some(etcdctl) = Etcdctl::at(&format!("https://127.0.0.1:{clients}")) else { return };
    let (certificate, key) = (file("client.pem"), file("client.key"));
    etcdctl.done(&format!("--cacert={ca} --cert={certificate} --key={key} put k v"));
}

#[test]
fn an_isolated_node_rejects_calls_that_need_a_leader_but_serves_serializable_txns() {
    let mut cluster = Cluster::of(2);
    run(async {
        let mut client = connect(cluster.addr(0)).await;
        for (id, ttl) in [(1, 900), (2, 300), (3, 600)] {
            client.call::<Done>(Method::LeaseGrant, &LeaseGrantRequest { ttl, id }).await.unwrap();
        }
        let all: LeaseLeasesResponse = client.call(Method::LeaseLeases, &Empty {}).await.unwrap();
        assert_eq!(all.leases, [2, 3, 1].map(|id| LeaseId { id }));
        put(&client, "k", "v").await.unwrap();
        client.set_metadata("hasleader", "true").unwrap();
        let (mut renewals, mut answers) = client.open(Method::LeaseKeepAlive).await.unwrap();
        renewals.send(&LeaseId { id: 1 }).unwrap();
        answers.next::<Done>().await.unwrap();
        cluster.kill(&[1]);
        assert_refused(answers.next::<Done>().await, &Status::NO_LEADER);
        for method in Method::ALL {
            let status = client.call::<Done>(*method, &Empty {}).await.unwrap_err();
            assert!(status.reason.is_some_and(|it| it.contains("ask another node")), "{method:?}");
        }
    });
    let post = |path: &str, body: &str| -> Value {
        http::request(cluster.addr(0), &format!("POST {path}"), &[], body.as_bytes())
            .unwrap()
            .json()
    };
    // The key ends with a newline, as in the output of the `base64` program.
    let txn = r#"{"success": [{"request_range": {"key": "aw==\n", "serializable": true}}]}"#;
    assert_eq!(post("/v3/kv/txn", txn)["responses"][0]["response_range"]["count"], "1");
    assert_eq!(post("/v3/maintenance/status", "null")["errors"][0], "etcdserver: no leader");
}

#[test]
fn no_session_loses_its_lease_while_a_follower_is_cut_off() {
    const SESSIONS: usize = 24;
    const TTL: Duration = Duration::from_secs(10);
    let Some(mut wire) = VirtualNet::between(3, crate::seed::get()) else { return };
    wire.run(|wire| {
        let mut cluster = Cluster::empty(&[]);
        for _ in 0..3 {
            wire.add(&mut cluster, |_| ());
        }
        cluster.wait_for_voters(3);
        let (leader, cut) = (cluster.leader(), cluster.followers()[0]);
        let Some(etcdctl) = Etcdctl::at(cluster.addr(leader)) else { return };
        let hold = |number| {
            let mut command = Command::new("etcdctl");
            command.args(["--endpoints", &cluster.addrs().join(","), "--dial-timeout=30s", "lock"]);
            command.args([format!("--ttl={}", TTL.as_secs()), format!("locks/{number}")]);
            ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
        };
        let _holders = Vec::from_iter((0..SESSIONS).map(hold));
        let held = || etcdctl.done("get --prefix --keys-only locks/").matches("locks/").count();
        until("all hold their locks", LONG, || {
            (held() == SESSIONS).then_some(()).ok_or("no".into())
        });
        for other in (0..3).filter(|node| *node != cut) {
            wire.set(cut, other, LinkRule::CUT);
            wire.set(other, cut, LinkRule::CUT);
        }
        let end = Instant::now() + 2 * TTL;
        until("a lease without renewals would have ended", LONG, || {
            (Instant::now() > end).then_some(()).ok_or("no".into())
        });
        assert_eq!(held(), SESSIONS);
    });
}
