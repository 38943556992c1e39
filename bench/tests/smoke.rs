//! Runs the benchmarks with minimal load, to test that they start their servers, produce all
//! measurements and clean up afterwards.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Returns the path of a `quorate` binary. Any build will do, because the measured values do not
/// matter.
fn quorate() -> PathBuf {
    if let Some(path) = std::env::var_os("QUORATE") {
        return path.into();
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let built = Command::new("cargo")
        .args(["build", "--package", "quorate"])
        .current_dir(&root)
        .status()
        .expect("run cargo");
    assert!(built.success(), "building quorate");
    root.join("target/debug/quorate")
}

/// Appends the directory of `QUORATE_TEST_VALKEY_SERVER` to the `PATH` of `program`.
fn with_valkey(program: &str) -> Command {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    let valkey = std::env::var_os("QUORATE_TEST_VALKEY_SERVER").map(PathBuf::from);
    if let Some(dir) = valkey.as_deref().and_then(Path::parent) {
        path.push(":");
        path.push(dir);
    }
    let mut command = Command::new(program);
    command.env("PATH", path);
    command
}

fn bench(args: &[&str]) -> Output {
    let mut command = with_valkey(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args(args).output().expect("run the benchmark")
}

fn is_there(program: &str) -> bool {
    with_valkey(program).arg("--version").output().is_ok()
}

#[test]
fn a_quick_benchmark_run_measures_quorate_and_each_installed_competitor() {
    // If another server is not installed, its cases are left out.
    let redis = is_there("redis-server") && is_there("redis-benchmark");
    let only = match (redis, is_there("etcd")) {
        (true, true) => "set,get,tls,etcd",
        (true, false) => "set,get,tls,http",
        (false, true) => "etcd",
        (false, false) => "http",
    };
    let quorate = quorate().display().to_string();
    let output = bench(&[
        "--quick",
        "--requests",
        "400",
        "--keys",
        "200",
        "--only",
        only,
        "--quorate",
        &quorate,
    ]);
    let table = String::from_utf8_lossy(&output.stdout);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{only}\n{table}\n{said}");
    // The width of a column depends on the longest name in it.
    let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("| HTTP get 50x1 | quorate, 3 nodes, leader"), "{table}\n{said}");
    if redis {
        assert!(words.contains("| TLS, GET 50x1 | quorate, 3 nodes, TLS"), "{table}\n{said}");
        assert!(table.contains("| SET 200x1"), "{table}\n{said}");
        assert!(table.contains("SET 50x16: quorate, 3 nodes, leader"), "{table}\n{said}");
    }
    // An older binary has no leases; everything else must have results.
    let failed = said.lines().filter(|it| it.starts_with("no numbers") && !it.contains("lease"));
    assert_eq!(failed.count(), 0, "{table}\n{said}");
    let place = said.lines().find_map(|it| it.strip_prefix("data in ")?.split(" (").next());
    assert!(!Path::new(place.expect("a place")).exists(), "data left behind");
}

#[test]
fn the_peers_benchmark_measures_waitaof_lease_reads_and_a_delayed_network() {
    if !is_there("redis-server") || !is_there("valkey-server") {
        eprintln!("skipped: there is no redis-server or no valkey-server");
        return;
    }
    let quorate = quorate().display().to_string();
    let small = ["--only", "peers", "--quick", "--requests", "800", "--keys", "200"];
    let output = bench(&[&small[..], &["--secret", "--quorate", &quorate]].concat());
    let (table, said) = (String::from_utf8_lossy(&output.stdout), output.stderr.escape_ascii());
    assert!(output.status.success() && !table.contains("no numbers"), "{table}\n{said}");
    let is_apart = |line: &&str| line.starts_with("| SET 1x1") && line.contains("apart, leader");
    let row = table.lines().find(is_apart).expect("a row");
    let p50_ms: f64 = row.split('|').nth(4).unwrap().trim().parse().unwrap();
    assert!(p50_ms >= 2.0, "the relay delays nothing: {row}");
    let is_lease = |line: &&str| line.starts_with("| GET") && line.contains("lease, leader");
    let leases = table.lines().filter(is_lease).filter(|row| !row.ends_with("- |"));
    assert_eq!(leases.count(), 3, "{table}\n{said}");
    let waiting = table.lines().filter(|row| row.contains("WAITAOF") && !row.ends_with("- |"));
    assert_eq!(waiting.count(), 6, "{table}\n{said}");
}

#[test]
fn the_bullmq_benchmark_runs_with_live_producers_and_with_a_backlog() {
    let bullmq = Path::new(env!("CARGO_MANIFEST_DIR")).join("jobs/node_modules");
    if !is_there("redis-server") || !is_there("valkey-server") || !bullmq.exists() {
        eprintln!("skipped: there is no redis-server, no valkey-server or no BullMQ");
        return;
    }
    let quorate = quorate().display().to_string();
    let small =
        ["--only", "jobs", "--cases", "jobs", "--quick", "--requests", "100", "--keys", "9"];
    let output = bench(&[&small[..], &["--quorate", &quorate]].concat());
    let (table, said) = (String::from_utf8_lossy(&output.stdout), output.stderr.escape_ascii());
    assert!(output.status.success() && !table.contains("no numbers"), "{table}\n{said}");
    for case in ["BullMQ 1x1", "BullMQ 20x1", "BullMQ, backlog 4x16"] {
        let target = format!("{case}: quorate, 3 nodes, leader, against valkey, 2 replicas");
        assert!(table.contains(&target), "{table}\n{said}");
    }
}

#[test]
fn unknown_flags_and_missing_binaries_are_refused_by_name() {
    let refused = bench(&["--fast"]);
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("unknown argument --fast"));
    let refused = bench(&["--only", "http", "--quorate", "/nowhere/quorate"]);
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("/nowhere/quorate"));
}

#[test]
fn engines_are_measured_side_by_side_and_compared() {
    let quorate = quorate().display().to_string();
    let (keys, phases) = ("10000", "get,join,restart");
    let flags = ["engines", "--keys", keys, "--requests", "800", "--phases", phases];
    let output = bench(&[&flags[..], &["--quorate", &quorate]].concat());
    let (said, told) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{said}\n{told}");
    let compared = said.split_once("disk / memory, CPU per command").expect("a comparison").1;
    for (name, lines) in [("GET, any key", 1), ("SET, new keys", 1), ("SET, hot keys", 0)] {
        assert_eq!(compared.matches(name).count(), lines, "{name}: {said}");
    }
    for words in ["the first read", "  a new member: "] {
        assert_eq!(said.matches(words).count(), 2, "{said}");
    }
}

#[test]
fn the_stalls_benchmark_reports_a_row_for_each_large_command() {
    let quorate = quorate().display().to_string();
    let output = bench(&["stalls", "--elements", "10000", "--quorate", &quorate]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    for row in ["idle", "ZUNIONSTORE", "HGETALL", "XRANGE", "DEL"] {
        assert!(said.contains(&format!("| {row}")), "{row}: {said}");
    }
}

#[test]
fn an_import_is_measured_beside_redis_loading_the_same_file() {
    if !is_there("redis-server") {
        eprintln!("skipped: there is no redis-server");
        return;
    }
    let quorate = quorate().display().to_string();
    let output = bench(&["import", "--keys", "2500", "--runs", "1", "--quorate", &quorate]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.contains("| import into 3, --compare all"), "{said}");
}

#[test]
fn versioned_keys_are_measured_beside_etcd() {
    if !is_there("etcd") {
        eprintln!("skipped: there is no etcd");
        return;
    }
    let quorate = quorate().display().to_string();
    let small = ["versioned", "--keys", "600", "--requests", "400", "--runs", "1"];
    let output = bench(&[&small[..], &["--quorate", &quorate]].concat());
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(said.matches("CPU us").count(), 4, "{said}");
    assert_eq!(said.matches("p99 until the event").count(), 2, "{said}");
}

#[test]
fn the_life_benchmark_prints_the_requested_rows_and_a_median() {
    let quorate = quorate().display().to_string();
    let output = bench(&["life", "--seconds", "1", "--rows", "2", "--quorate", &quorate]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.contains("\n| 2 | ") && said.contains("median"), "{said}");
}

#[test]
fn nodes_are_measured_with_and_without_an_io_thread_and_an_archive() {
    if !is_there("redis-benchmark") {
        eprintln!("skipped: there is no redis-benchmark");
        return;
    }
    let quorate = quorate().display().to_string();
    for setting in ["threads", "archive"] {
        let output = bench(&[setting, "--requests", "500", "--runs", "1", "--quorate", &quorate]);
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
        assert!(said.contains("| CPU us of the leader's loop | "), "{said}");
    }
}

#[test]
fn the_shards_benchmark_reports_nonzero_measurements_for_eight_shards() {
    if !is_there("redis-benchmark") {
        eprintln!("skipped: there is no redis-benchmark");
        return;
    }
    let quorate = quorate().display().to_string();
    let output = bench(&["shards", "--requests", "2000", "--runs", "1", "--quorate", &quorate]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    let row = said.lines().find(|line| line.starts_with("| 8 |")).expect("a row");
    assert!(!row.contains(" 0.00 "), "{said}");
    if is_there("valkey-server") {
        assert_eq!(said.matches("| Valkey Cluster, ").count(), 12, "{said}");
    }
}

#[test]
fn clusters_in_network_namespaces_are_compared_and_keep_their_keys() {
    // The PID namespace ends all servers when the script exits.
    let isolated = || {
        let mut command = with_valkey("unshare");
        command.args([
            "--map-root-user",
            "--net",
            "--mount",
            "--pid",
            "--kill-child",
            "--mount-proc",
        ]);
        command
    };
    let probe = isolated().args(["ip", "link", "add", "type", "veth"]).output();
    if !probe.is_ok_and(|it| it.status.success()) || !is_there("valkey-server") {
        eprintln!("skipped: there are no network namespaces or no valkey-server");
        return;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/remote");
    let status =
        isolated().args([script, env!("CARGO_BIN_EXE_quorate-bench")]).arg(quorate()).status();
    assert!(status.expect("run the script").success());
}
