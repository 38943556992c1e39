//! Tests `quorate import` from a real etcd server, as packaged by Debian.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::servers::free_port;
use crate::cluster::{Cluster, ENGINES};
use crate::http_versioned::done;
use crate::patience::{LONG, until};
use crate::{quorate, tool};

/// An etcd server process, which is killed on drop.
pub(crate) struct Etcd {
    child: Child,
    dir: TempDir,
    pub(crate) addr: String,
    /// The flags that etcdctl needs to connect to this server.
    way_in: Vec<String>,
}

impl Etcd {
    pub(crate) fn start(scheme: &str, flags: &[&str], way_in: &[&str]) -> Option<Self> {
        if !tool::is_there(&["etcd", "--version"]) || !tool::is_there(&["etcdctl", "version"]) {
            return None;
        }
        let (dir, addr) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
        let (url, peer) =
            (format!("{scheme}://{addr}"), format!("http://127.0.0.1:{}", free_port()));
        let child = Command::new("etcd")
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("default={peer}")])
            .args(flags)
            .current_dir(dir.path())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let way_in =
            [&["--endpoints", &url], way_in].concat().into_iter().map(Into::into).collect();
        let etcd = Self { child, dir, addr, way_in };
        until("etcd to answer", LONG, || {
            let said = tool::run(&etcd.command(&["get", "a"]), "", LONG);
            said.success.then_some(()).ok_or(said.text)
        });
        Some(etcd)
    }

    fn command<'a>(&'a self, words: &[&'a str]) -> Vec<&'a str> {
        let way_in = self.way_in.iter().map(String::as_str);
        ["etcdctl"].into_iter().chain(way_in).chain(words.iter().copied()).collect()
    }

    pub(crate) fn ask(&self, words: &[&str], input: &str) -> String {
        tool::output_of(&self.command(words), input, LONG)
    }

    /// Grants a lease, and returns its ID in hexadecimal.
    pub(crate) fn grant(&self, ttl: &str) -> String {
        self.ask(&["lease", "grant", ttl], "").split(' ').nth(1).unwrap().to_owned()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait()));
    }
}

/// The revision and all keys, as etcdctl shows them.
pub(crate) fn contents(addr: &str) -> (Value, Value) {
    let words = ["get", "", "--prefix", "--write-out", "json", "--command-timeout", "60s"];
    let output = Command::new("etcdctl").args(["--endpoints", addr]).args(words).output().unwrap();
    assert!(output.status.success(), "{}", output.stderr.escape_ascii());
    let mut all: Value = serde_json::from_slice(&output.stdout).unwrap();
    (all["header"]["revision"].take(), all["kvs"].take())
}

#[test]
fn keys_arrive_with_their_revisions_versions_and_leases() {
    let Some(etcd) = Etcd::start("http", &[], &[]) else { return };
    for batch in 0..8 {
        let puts = (0..128).map(|at| format!("put /registry/{:04} v{batch}\n", batch * 100 + at));
        etcd.ask(&["txn"], &format!("\n{}\n\n", String::from_iter(puts)));
    }
    for key in ["large/1", "large/2", "large/3"] {
        etcd.ask(&["put", key], &"x".repeat(700_000));
    }
    let (used, unused) = (etcd.grant("600"), etcd.grant("900"));
    etcd.ask(&["put", "leased", "", "--lease", &used], "");
    etcd.ask(&["del", "/registry/0007"], "");
    let (source, expected) = (format!("etcd://{}", etcd.addr), contents(&etcd.addr));
    for engine in ENGINES {
        let cluster = Cluster::with_flags(3, engine);
        let addr = cluster.addr(cluster.followers()[0]);
        let import = ["import", &source, "--addr", addr];
        assert_eq!(quorate::json(&[&import[..], &["--check"]].concat())["keys"], 831);
        assert_eq!(done(addr, "GET keys", "")["count"], 0);
        // The import must discard the leftovers of an interrupted import.
        cluster.tell(0, &["VKV.IMPORT", "BEGIN", "9"]);
        cluster.tell(0, &["VKV.IMPORT", "ADD", "9", "KEY", "left", "", "2", "2", "1", "0"]);
        let advice = quorate::run(&["doctor", "--addr", addr]).out;
        assert!(advice.contains("an import from etcd has not ended"), "{advice}");

        let report = quorate::json(&import);
        assert_eq!([&report["revision"], &report["leases"]], [&json!("14"), &json!(2)]);
        assert!(contents(addr) == expected, "the keys differ");
        for (id, ttl) in [(&used, 600), (&unused, 900)] {
            let id = i64::from_str_radix(id, 16).unwrap();
            assert_eq!(done(addr, &format!("GET leases/{id}"), "")["ttl"], ttl);
        }
        assert!(quorate::refused(&import).contains("in use"));
        let next = done(addr, "POST txn", r#"{"then":[{"delete":{"key":"leased"}}]}"#);
        assert_eq!(next["revision"], "15");
    }
}

#[test]
fn an_import_fails_if_it_has_missed_writes() {
    let Some(etcd) = Etcd::start("http", &[], &[]) else { return };
    let source = format!("etcd://{}", etcd.addr);
    for key in ["large/1", "large/2", "large/3"] {
        etcd.ask(&["put", key], &"x".repeat(700_000));
    }
    until("a write overlaps an import", LONG, || {
        let cluster = Cluster::of(1);
        let import = ["import", &source, "--addr", cluster.addr(0), "--output", "json"];
        let ended = std::thread::scope(|scope| {
            let running = scope.spawn(|| quorate::run(&import));
            while !running.is_finished() {
                etcd.ask(&["put", "busy", "1"], "");
            }
            running.join().unwrap()
        });
        let report: Value = serde_json::from_str(&ended.out).unwrap();
        let has_missed = report["revision"] != report["source_revision"];
        assert_eq!(ended.code, Some(has_missed.into()), "{ended:?}");
        ended.err.contains("missing those writes").then_some(()).ok_or(ended.err)
    });
}

#[test]
fn an_import_that_does_not_fit_leaves_nothing() {
    let Some(etcd) = Etcd::start("http", &[], &[]) else { return };
    etcd.ask(&["put", "a", "1"], "");
    etcd.ask(&["put", &"k".repeat(70_000), "1"], "");
    let cluster = Cluster::of(1);
    let import = ["import", &format!("etcd://{}", etcd.addr), "--addr", cluster.addr(0)];
    let refusal = quorate::refused(&import);
    assert!(refusal.contains("too large") && refusal.contains("nothing was imported"), "{refusal}");
    assert_eq!(done(cluster.addr(0), "GET keys", "")["count"], 0);
    assert_eq!(quorate::run(&[&import[..], &["--follow"]].concat()).code, Some(2));
}

#[test]
fn an_import_from_etcd_with_tls_and_auth_copies_keys_users_and_roles() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tls/tests/data");
    let file = |name| data.join(name).display().to_string();
    let (certificate, key, ca) = (file("server.pem"), file("server.key"), file("authority.pem"));
    let flags = ["--cert-file", &certificate, "--key-file", &key, "--bcrypt-cost", "4"];
    let Some(etcd) = Etcd::start("https", &flags, &["--cacert", &ca]) else { return };
    etcd.ask(&["put", "a", "1"], "");
    etcd.ask(&["user", "add", "root:secret"], "");
    for line in [
        "role add app",
        "role grant-permission app --prefix readwrite app/",
        "user add ann:pw",
        "user grant-role ann app",
        "user add taken:pw",
        "user grant-role taken root",
        "auth enable",
    ] {
        etcd.ask(&Vec::from_iter(line.split(' ')), "");
    }
    let password = etcd.dir.path().join("password");
    fs::write(&password, "secret").unwrap();
    let cluster = Cluster::of(1);
    cluster.tell(0, &["ACL", "SETUSER", "taken", "on", ">other"]);
    let import = |source: &str, flags: &[&str]| {
        let source = format!("{source}{}", etcd.addr);
        quorate::run(&[&["import", &source, "--addr", cluster.addr(0)], flags].concat())
    };
    let trust = ["--source-tls-ca", &ca];
    for (source, flags, why) in [
        ("etcd://", &[][..], "etcds://"),
        ("etcds://", &trust, "--source-password-file"),
        ("etcds://root:wrong@", &trust, "authentication failed"),
    ] {
        let ended = import(source, flags);
        assert!(ended.code == Some(1) && ended.err.contains(why), "{source}: {ended:?}");
    }
    let login = ["--source-password-file", password.to_str().unwrap()];
    let ended = import("etcds://root@", &[trust, login].concat());
    assert!(ended.code == Some(1) && ended.err.contains("all keys were imported"), "{ended:?}");
    assert_eq!(done(cluster.addr(0), "GET keys", "")["keys"][0]["value"], "1");
    for note in ["the user taken is not copied", "etcdctl user passwd"] {
        assert!(ended.err.contains(note), "{ended:?}");
    }
    let users: Vec<String> = cluster.ask(0, &["ACL", "LIST"]);
    let roles = users.iter().map(|line| line.split_once(" role:").map(|(_, role)| role));
    assert_eq!(Vec::from_iter(roles), [Some("app"), None, Some("root"), None], "{users:?}");
    let may =
        |key| cluster.ask::<String>(0, &["ACL", "DRYRUN", "ann", "VKV.PUT", key, "v"]) == "OK";
    assert!(may("app/k") && !may("a"));
}
