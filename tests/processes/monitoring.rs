//! Tests the metrics that a node exposes to Prometheus and to Redis monitoring tools, and the
//! dashboard and alerts in `packaging/monitoring`.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::import::servers::free_port;
use crate::patience::{LONG, until};
use crate::{http, quorate, tool};

fn path(name: &str) -> String {
    format!("{}/../../{name}", env!("CARGO_MANIFEST_DIR"))
}

fn page(cluster: &Cluster, node: usize) -> String {
    http::get(cluster.addr(node), "/metrics").unwrap().text()
}

fn sample(page: &str, name: &str) -> Option<f64> {
    page.lines().find_map(|line| {
        line.strip_prefix("quorate_")?.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()
    })
}

/// Starts a sharded node, which exposes every metric.
fn with_shards() -> Cluster {
    let mut cluster = Cluster::empty(&["--shards", "2"]);
    cluster.add(JoinMode::Bootstrap);
    crate::shards::wait_for_members(&cluster, "n1");
    cluster
}

/// Returns the name, type and help text of each metric.
fn metrics(page: &str) -> Vec<[&str; 3]> {
    let helps = page.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '));
    let kinds = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').nth(1));
    helps.zip(kinds).map(|((name, help), kind)| [name, kind, help]).collect()
}

#[test]
fn a_follower_times_each_step_of_a_write_and_info_reports_the_same_values() {
    let cluster = Cluster::of(3);
    let node = cluster.followers()[0];
    (0..20).for_each(|_| cluster.tell(node, &["LPUSH", "list", "x"]));
    let script = command(&["EVAL", "return {err = 'MINE made up'}", "0"]);
    script.exec(&mut connect(cluster.addr(node)).unwrap()).unwrap_err();
    let file = cluster.dir().join("backup").display().to_string();
    quorate::done(&["backup", "create", &file, "--addr", cluster.addr(node)]);
    let trip = format!("member_round_trip_seconds_count{{member=\"n{}\"}}", cluster.leader() + 1);
    let least = [
        ("log_fsync_duration_seconds_count", 1.0),
        ("commit_duration_seconds_count", 20.0),
        ("apply_duration_seconds_count", 20.0),
        ("redis_request_duration_seconds_count{family=\"list\"}", 20.0),
        ("redis_errors_total{code=\"other\"}", 1.0),
        ("http_request_duration_seconds_count", 1.0),
        ("last_backup_timestamp_seconds", 1.7e9),
        ("disk_free_bytes", 1e6),
        ("process_resident_memory_bytes", 1e6),
        (&trip, 1.0),
    ];
    let page = until("all are measured", LONG, || {
        let page = page(&cluster, node);
        match least.iter().find(|(name, least)| sample(&page, name).is_none_or(|it| it < *least)) {
            Some((name, _)) => Err(format!("{name}: {:?}", sample(&page, name))),
            None => Ok(page),
        }
    });
    let info: String = cluster.ask(node, &["INFO", "metrics"]);
    for [name, ..] in metrics(&page).into_iter().filter(|[name, ..]| name.starts_with("quorate_")) {
        let has_samples = page.lines().any(|line| line.starts_with(name));
        assert!(
            !has_samples || info.contains(&name.replacen("quorate_", "\n", 1)),
            "{name}: {info}"
        );
    }
}

#[test]
fn every_metric_is_documented_and_dashboards_and_alerts_use_only_existing_metrics() {
    let page = page(&with_shards(), 0);
    let all = metrics(&page);
    let names: BTreeSet<_> = all.iter().map(|[name, ..]| *name).collect();
    assert_eq!(names.len(), all.len(), "a name is there twice");
    for file in ["alerts.yml", "grafana.json"] {
        let text = fs::read_to_string(path(&format!("packaging/monitoring/{file}"))).unwrap();
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        for word in words.filter(|word| word.starts_with("quorate_")) {
            let name = word.trim_end_matches("_bucket").trim_end_matches("_count");
            assert!(names.contains(name), "{file}: {word}");
        }
    }

    let rows = all.iter().map(|[name, kind, help]| format!("| `{name}` | {kind} | {help} |\n"));
    let table =
        format!("| metric | type | meaning |\n| --- | --- | --- |\n{}", String::from_iter(rows));
    let manual = fs::read_to_string(path("docs/reference/metrics.md")).unwrap();
    let (before, rest) = manual.split_once("<!-- metrics -->").unwrap();
    let (_, after) = rest.split_once("<!-- /metrics -->").unwrap();
    let fresh = format!("{before}<!-- metrics -->\n\n{table}\n<!-- /metrics -->{after}");
    if std::env::var_os("QUORATE_BLESS").is_some() {
        return fs::write(path("docs/reference/metrics.md"), fresh).unwrap();
    }
    let advice = "QUORATE_BLESS=1 cargo xtask test --test processes monitoring";
    assert!(manual == fresh, "docs/reference/metrics.md is out of date: {advice}");
}

/// Under Kubernetes, clusters in different namespaces have the same `job` label.
#[test]
fn alert_and_grafana_queries_that_use_the_job_label_also_use_the_namespace_label() {
    for file in ["alerts.yml", "grafana.json"] {
        let text = fs::read_to_string(path(&format!("packaging/monitoring/{file}"))).unwrap();
        for line in text.lines().filter(|line| !line.contains(r#""name": "namespace""#)) {
            for job in ["(job", r#"{job=~\"$job\""#] {
                let count = |text: &str| line.matches(text).count();
                assert_eq!(count(job), count(&format!("{job}, namespace")), "{file}: {line}");
            }
        }
    }
}

#[test]
fn promtool_accepts_metrics_and_queries_and_each_alert_fires_when_it_should() {
    if !tool::is_there(&["promtool", "--version"]) {
        return;
    }
    let cluster = Cluster::of(3);
    cluster.tell(cluster.leader(), &["SET", "k", "v"]);
    // Some of etcd's gauges have the names of counters, which promtool objects to.
    let misnamed = [
        "etcd_debugging_mvcc_keys_total",
        "etcd_debugging_mvcc_watcher_total",
        "etcd_server_proposals_applied_total",
        "etcd_server_proposals_committed_total",
    ];
    let is_misnamed = |line: &&str| misnamed.iter().any(|name| line.contains(name));
    for all in [page(&cluster, cluster.leader()), page(&with_shards(), 0)] {
        let checked =
            String::from_iter(all.split_inclusive('\n').filter(|line| !is_misnamed(line)));
        tool::output_of(&["promtool", "check", "metrics"], &checked, LONG);
    }

    let [rules, tests, board] = ["alerts.yml", "alerts_test.yml", "grafana.json"]
        .map(|name| path(&format!("packaging/monitoring/{name}")));
    tool::output_of(&["promtool", "test", "rules", &tests], "", 3 * LONG);
    let [rules, tests, board] = [rules, tests, board].map(|it| fs::read_to_string(it).unwrap());
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tests.contains(&format!("alertname=\"{alert}\"")), "{alert} has no test");
    }

    let board: serde_json::Value = serde_json::from_str(&board).unwrap();
    let panels = board["panels"].as_array().unwrap().iter();
    let queries = panels.filter_map(|panel| panel["targets"].as_array()).flatten().map(|target| {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        serde_json::json!({"alert": "Query", "expr": query})
    });
    let rules = serde_json::json!({"groups": [{"name": "all", "rules": Vec::from_iter(queries)}]});
    let file = cluster.dir().join("queries.yml");
    fs::write(&file, rules.to_string()).unwrap();
    tool::output_of(&["promtool", "check", "rules", file.to_str().unwrap()], "", LONG);
}

#[test]
fn redis_exporter_reads_a_node_without_an_error() {
    const EXPORTER: &str = "prometheus-redis-exporter";
    if !tool::is_there(&[EXPORTER, "-version"]) {
        return;
    }
    let cluster = Cluster::of(1);
    cluster.tell(0, &["CONFIG", "SET", "latency-monitor-threshold", "1"]);
    cluster.tell(0, &["DEBUG", "SLEEP", "0.05"]);
    let (addr, log) = (format!("127.0.0.1:{}", free_port()), cluster.dir().join("exporter.log"));
    let exporter = Command::new(EXPORTER)
        .args([
            "-redis.addr",
            &format!("redis://{}", cluster.addr(0)),
            "-web.listen-address",
            &addr,
        ])
        .stdin(Stdio::null())
        .stderr(fs::File::create(&log).unwrap())
        .spawn();
    let _exporter = tool::ChildGuard(exporter.unwrap());
    let page = until("the exporter answers", LONG, || {
        http::get(&addr, "/metrics").map(|answer| answer.text()).map_err(|error| error.to_string())
    });
    for line in ["redis_up 1", "redis_slowlog_last_id", "redis_latency_spike_duration_seconds{"] {
        assert!(page.lines().any(|it| it.starts_with(line)), "{line}: {page}");
    }
    let log = fs::read_to_string(log).unwrap();
    assert!(!log.to_lowercase().contains("err"), "{log}");
}

#[test]
#[cfg(target_os = "linux")]
fn metrics_and_info_report_the_load_of_each_thread() {
    let cluster = with_shards();
    for thread in ["main", "shard-2"] {
        until("the thread is measured", LONG, || {
            let info: String = cluster.ask(0, &["INFO", "shards"]);
            let field = format!("thread_load_{thread}:running=");
            if info.contains(&field) { Ok(()) } else { Err(info) }
        });
        let name = format!("thread_running_percent{{thread=\"{thread}\"}}");
        assert!(sample(&page(&cluster, 0), &name).is_some(), "{name}");
    }
}
