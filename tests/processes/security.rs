//! Tests the manual's guarantees about file permissions, passwords and certificates on real nodes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::{Cluster, JoinMode};
use crate::operations::commands;
use crate::patience::{LONG, until};
use crate::quorate::binary;
use crate::{quorate, tool};

const PAGE: &str = concat!(
    include_str!("../../docs/operate/deploy.md"),
    include_str!("../../docs/operate/tls.md")
);
const LIMIT: Duration = Duration::from_secs(60);

fn data(name: &str) -> String {
    format!("{}/../../crates/tls/tests/data/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Runs `script` in `dir` with a umask of 0. The script must succeed.
#[track_caller]
fn shell(dir: &Path, script: &str) -> String {
    let binary = Path::new(binary()).parent().unwrap().display();
    let script = format!("cd '{}'; umask 0; PATH='{binary}':$PATH\n{script}", dir.display());
    tool::output_of(&["sh", "-eu", "-c", &script], "", LIMIT)
}

/// Returns the files and directories in `path`, including `path` itself, that grant permissions to
/// the group or to others.
fn not_private(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap().path());
    let is_open = fs::metadata(path).unwrap().mode() & 0o077 != 0;
    below.flat_map(|path| not_private(&path)).chain(is_open.then(|| path.to_owned())).collect()
}

#[test]
fn only_their_owner_can_read_data_and_backups() {
    for engine in ["memory", "disk"] {
        let mut cluster = Cluster::empty(&["--engine", engine]);
        let node = cluster.add_as(JoinMode::Bootstrap, |recipe| {
            recipe.wrapper = ["sh", "-c", "umask 0; exec \"$@\"", "sh"].map(str::to_owned).into();
        });
        cluster.tell(node, &["SET", "k", &"v".repeat(5_000)]);
        let (dir, addr) = (cluster.dir().to_owned(), cluster.addr(node));
        shell(&dir, &format!("quorate backup create --addr {addr} saved"));
        shell(
            &dir,
            &format!("quorate backup restore saved --id n9 --data-dir new --engine {engine}"),
        );
        cluster.terminate(node);
        for path in [&cluster.recipe(node).data_dir, &dir.join("saved"), &dir.join("new")] {
            assert_eq!(not_private(path), [] as [PathBuf; 0], "{engine}");
        }
    }
}

/// The library does not change the umask of the program that embeds it.
#[test]
fn the_directories_of_an_embedded_node_are_private_to_their_owner() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let builder = ::quorate::Builder::new("n1").data_dir(&data).engine(::quorate::Engine::disk());
    drop(builder.bootstrap().start_blocking().unwrap());
    let engine = data.join("engine");
    let mut open = not_private(&data);
    open.retain(|path| *path == engine || !path.starts_with(&engine));
    assert_eq!(open, [] as [PathBuf; 0]);
}

#[test]
fn a_node_warns_of_secrets_and_data_that_all_can_read() {
    let mut cluster = Cluster::empty(&[]);
    let secret = cluster.dir().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    set_mode(&secret, 0o640);
    set_mode(cluster.dir(), 0o755);
    let flags = ["--cluster-secret-file", secret.to_str().unwrap()];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    cluster.wait_until_ready();
    cluster.terminate(node);
    assert!(!cluster.log_text(node).contains("chmod"), "{}", cluster.log_text(node));
    let data_dir = cluster.recipe(node).data_dir.clone();
    for path in [&secret, &data_dir, &data_dir.join("log")] {
        set_mode(path, 0o755);
    }
    cluster.restart(node);
    cluster.wait_for_log(node, &format!("chmod o= {}", secret.display()));
    cluster.wait_for_log(node, &format!("chmod -R o= {}", data_dir.display()));
}

#[test]
fn a_node_says_that_a_stored_password_overrides_its_unchanged_password_file() {
    const WARNING: &str = "has no effect, because ACL SETUSER";
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("password");
    fs::write(&file, "new").unwrap();
    let flags = ["--password-file", file.to_str().unwrap()];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    let addr = cluster.addr(node).to_owned();
    let set_user = |password: &str, rules: &[&str]| {
        let client = redis::Client::open(format!("redis://:{password}@{addr}")).unwrap();
        until("the user is changed", LONG, || {
            let mut command = redis::cmd("ACL");
            command.arg("SETUSER").arg(rules);
            let done = client.get_connection().and_then(|mut link| command.exec(&mut link));
            done.map_err(|error| error.to_string())
        });
    };
    set_user("new", &["default", "-flushall"]);
    cluster.terminate(node);
    assert!(!cluster.log_text(node).contains(WARNING));
    cluster.restart(node);
    set_user("new", &["default", "resetpass", ">old"]);
    cluster.wait_for_log(node, WARNING);

    // The Raft log then has an entry with the old password, and a later entry with the file's
    // password.
    set_user("old", &["default", "resetpass", ">new"]);
    cluster.kill(&[node]);
    cluster.restart(node);
    set_user("new", &["backup", "on", ">new", "+sync", "%R~*"]);
    let backup = format!("backup create --addr {addr} --user backup --password-file password b");
    shell(cluster.dir(), &format!("quorate {backup}; quorate health --ready --addr {addr}"));
    assert_eq!(cluster.log_text(node).matches(WARNING).count(), 1);
}

#[test]
fn the_documented_openssl_and_curl_commands_work() {
    if ![["openssl", "version"], ["curl", "--version"]].iter().all(|tool| tool::is_there(tool)) {
        return;
    }
    let mut cluster = Cluster::empty(&[]);
    let dir = cluster.dir().to_owned();
    let lines = commands(PAGE, "```console").replace("\\\n", "");
    let lines = lines.lines().filter_map(|line| line.strip_prefix("$ "));
    let makes_files =
        |line: &&str| ["head", "openssl", "printf"].iter().any(|it| line.starts_with(it));
    shell(&dir, &lines.filter(makes_files).collect::<Vec<_>>().join("\n"));
    // Python applies these strict checks since version 3.13.
    shell(&dir, "openssl verify -x509_strict -CAfile ca.pem node1.pem shop.pem");
    let file = |name: &str| dir.join(name).display().to_string();
    let (certificate, key, password) = (file("node1.pem"), file("node1.key"), file("password"));
    let flags = ["--tls-cert", &certificate, "--tls-key", &key, "--password-file", &password];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    let addr = cluster.addr(node);
    let health = ["health", "--ready", "--addr", addr, "--tls-ca", &file("ca.pem")];
    until("the node is ready", LONG, || {
        let ended = quorate::run(&health);
        if ended.code == Some(0) { Ok(()) } else { Err(ended.err) }
    });
    let curl = PAGE.lines().find_map(|line| line.strip_prefix("| curl | `")?.strip_suffix("` |"));
    let curl =
        format!("{} -sf --noproxy '*' --connect-to node1.example:7400:{addr}", curl.unwrap());
    assert_eq!(shell(&dir, &format!("{curl} -X PUT -d hello -o answer; {curl}")), "hello");
}

#[test]
fn the_cli_accepts_a_self_signed_certificate_and_names_the_missing_tls_flag() {
    let (certificate, key) = (data("self-signed.pem"), data("self-signed.key"));
    let own = ["--tls-cert", &certificate, "--tls-key", &key];
    let flags = [&own[..], &["--tls", "allow", "--tls-client-ca", &certificate]].concat();
    let (secured, plain) = (Cluster::with_flags(1, &flags), Cluster::of(1));
    let (ca, name) = (["--tls-ca", &certificate], ["--tls-name", "localhost"]);
    let other_ca = ["--tls-ca", &data("plain.pem")];
    for command in [&["health"][..], &["status"], &["doctor"], &["member", "list"]] {
        let run = |cluster: &Cluster, flags: &[&[&str]]| {
            let ended =
                quorate::run(&[command, &["--addr", cluster.addr(0)], &flags.concat()].concat());
            ended.out + &ended.err
        };
        let said = run(&secured, &[&ca, &name, &own]);
        assert!(said.contains("n1") || said == "ok\n", "{command:?}: {said}");
        for (said, flag) in [
            (run(&secured, &[&ca, &name]), "--tls-cert"),
            (run(&secured, &[&ca, &own]), "--tls-name"),
            (run(&secured, &[&other_ca, &name, &own]), "--tls-ca"),
            (run(&plain, &[&ca]), "QUORATE_TLS=off"),
        ] {
            assert!(said.contains(flag), "{command:?} does not name {flag}: {said}");
        }
    }
}

#[test]
fn the_log_and_the_doctor_name_certificates_that_expire() {
    if !tool::is_there(&["openssl", "version"]) {
        return;
    }
    let mut cluster = Cluster::empty(&["--tls", "allow"]);
    let dir = cluster.dir().to_owned();
    let make = |name: &str, names: &str, days: u32| {
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        let names = format!("-subj /CN={name} -addext subjectAltName={names}");
        let files = format!("-keyout {name}.key -out {name}.pem");
        shell(&dir, &format!("openssl req -x509 {key} -days {days} {names} {files}"));
    };
    let file = |name: &str| dir.join(name).display().to_string();
    // The doctor is given the first node's host name, and discovers the second node by its address.
    for (name, names, mode) in
        [("a", "DNS:a.example", JoinMode::Bootstrap), ("b", "IP:127.0.0.1", JoinMode::Join)]
    {
        make(name, names, 100);
        let (certificate, key) = (file(&format!("{name}.pem")), file(&format!("{name}.key")));
        cluster.add_with_flags(mode, &["--tls-cert", &certificate, "--tls-key", &key]);
    }
    cluster.wait_until_ready();
    let doctor = |cluster: &Cluster, flags: &[&str], what: &str| {
        let args = [&["doctor", "--output", "json", "--addr", cluster.addr(0)], flags].concat();
        let out = quorate::run(&args).out;
        let all = serde_json::Deserializer::from_str(&out).into_iter::<serde_json::Value>().next();
        let all = all.unwrap().unwrap();
        let found = all["findings"].as_array().unwrap().iter().find(|it| it["what"] == what);
        found.unwrap_or_else(|| panic!("no {what} in {out}"))["state"].as_str().unwrap().to_owned()
    };
    shell(&dir, "cat a.pem b.pem > both.pem");
    let tls = ["--tls-ca", &file("both.pem"), "--tls-name", "a.example"];
    assert_eq!(doctor(&cluster, &tls, "n2 certificate"), "ok");
    assert!(!cluster.log_text(1).contains("the certificate in"));

    make("b", "IP:127.0.0.1", 5);
    cluster.wait_for_log(1, "b.pem expires on");
    assert_eq!(doctor(&cluster, &[], "n2 certificate"), "advice");

    cluster.terminate(1);
    cluster.recipe_mut(1).set(&[
        "--tls-cert",
        &data("expired.pem"),
        "--tls-key",
        &data("expired.key"),
    ]);
    cluster.restart(1);
    cluster.wait_for_log(1, "expired.pem expired on 2001-02-01");
    cluster.wait_until_ready();
    assert_eq!(doctor(&cluster, &[], "n2 certificate"), "wrong");
}
