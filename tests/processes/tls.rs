//! Tests standard TLS clients on the port that a node shares among all protocols, including
//! certificate authentication and certificate rotation.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::Env;
use quorate_env::Stream;
use quorate_env::real::{Executor, env};
use quorate_tls::{Connector, TlsDialer};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, measured, until};
use crate::quorate::binary;
use crate::writer::WriteLoad;
use crate::{audit, tool};

const LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn file(name: &str) -> String {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tls/tests/data");
    data.join(name).display().to_string()
}

#[test]
fn redis_cli_curl_and_quorate_commands_use_tls_on_the_shared_port() {
    let wanted: [&[&str]; 2] = [&["redis-cli", "--tls", "--version"], &["curl", "--version"]];
    if !wanted.into_iter().all(tool::is_there) {
        return;
    }
    let (certificate, key, ca) = (file("server.pem"), file("server.key"), file("authority.pem"));
    let flags = ["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key];
    let cluster = Cluster::with_flags(1, &flags);
    let addr = cluster.addr(0);
    let port = addr.rsplit(':').next().unwrap();
    let say = |command: &[&str]| tool::output_of(command, "", LIMIT);
    let secured = ["redis-cli", "-p", port, "--tls", "--cacert", &ca];
    assert_eq!(say(&[&secured[..], &["SET", "k", "v"]].concat()), "OK\n");
    assert_eq!(say(&["redis-cli", "-p", port, "GET", "k"]), "v\n");
    let url = format!("https://{addr}/v1/kv/k");
    assert_eq!(say(&["curl", "--silent", "--cacert", &ca, &url]), "v");
    let status = [binary(), "status", "--addr", addr];
    for how in [&["--tls-ca", &ca][..], &["--tls-ca", &ca, "--tls-name", "localhost"], &[]] {
        assert!(say(&[&status[..], how].concat()).contains("n1"), "{how:?}");
    }
    // The client does not trust the CA that signed the node's certificate.
    let stranger = file("intruder.pem");
    let said = tool::run(&[&status[..], &["--tls-ca", &stranger]].concat(), "", LIMIT);
    assert!(!said.success && said.text.contains("certificate"), "{}", said.text);
}

#[test]
fn a_client_certificate_authenticates_its_user_over_resp_and_http() {
    let wanted: [&[&str]; 2] = [&["redis-cli", "--tls", "--version"], &["curl", "--version"]];
    if !wanted.into_iter().all(tool::is_there) {
        return;
    }
    let mut cluster = Cluster::empty(&[]);
    let log = cluster.dir().join("audit.log");
    let (certificate, key, ca) = (file("server.pem"), file("server.key"), file("authority.pem"));
    let own = ["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key];
    let clients =
        ["--tls-client-ca", &ca, "--tls-client-user", "cn", "--audit-log", log.to_str().unwrap()];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &[own, clients].concat());
    cluster.wait_until_ready();
    let addr = cluster.addr(node).to_owned();
    let run = |program: &[&str], name: &str, input: &str| {
        let (certificate, key) = (file(&format!("{name}.pem")), file(&format!("{name}.key")));
        let shown = ["--cacert", &ca, "--cert", &certificate, "--key", &key];
        tool::run(&[program, &shown].concat(), input, LIMIT).text
    };
    let port = addr.rsplit(':').next().unwrap();
    let redis = |name, input| run(&["redis-cli", "--tls", "-p", port], name, input);
    let curl =
        |name, key| run(&["curl", "--silent", &format!("https://{addr}/v1/kv/{key}")], name, "");
    cluster.tell(node, &["SET", "app:1", "v"]);
    cluster.tell(node, &["ACL", "SETUSER", "client", "on", "~app:*", "+get", "+acl|whoami"]);
    cluster.tell(node, &["ACL", "SETUSER", "other", "on", "nopass", "~*", "+get"]);
    cluster.tell(node, &["ACL", "SETUSER", "renewed", "off", "~*", "+get"]);
    cluster.tell(node, &["ACL", "SETUSER", "intruder", "on", "~*", "+get"]);
    cluster.tell(node, &["ACL", "SETUSER", "default", ">pw"]);

    let said = redis("client", "GET app:1\nAUTH pw\nACL WHOAMI\nRESET\nACL WHOAMI\n");
    assert_eq!(said, "v\nOK\ndefault\nRESET\nclient\n");
    assert_eq!(curl("client", "app:1"), "v");
    assert!(redis("client", "GET k\n").contains("NOPERM") && curl("client", "k").contains("403"));
    let body = r#"{"commands":[["ACL","WHOAMI"],["GET","app:1"],["GET","k"]]}"#;
    let commands = ["curl", "--silent", "-d", body, &format!("https://{addr}/v1/commands")];
    let said = run(&commands, "client", "");
    assert!(said.starts_with(r#"{"replies":["client","v",{"error":"NOPERM"#), "{said}");
    for name in ["other", "renewed", "server"] {
        assert!(redis(name, "GET app:1\n").contains("NOAUTH"), "{name}");
        assert!(curl(name, "app:1").contains("401"), "{name}");
    }
    assert!(redis("server", "AUTH client any\n").contains("WRONGPASS"));
    assert_eq!(curl("intruder", "app:1"), "");
    cluster.terminate(node);
    let lines = audit::lines(&log).join("\n");
    for line in [
        "denial failed http client get k key",
        "login failed resp certificate other the user has nopass",
        "login failed http certificate renewed the user is off",
        "login failed tls handshake its certificate is not signed by a trusted CA",
    ] {
        assert!(lines.contains(line), "{line} is not in {lines}");
    }
}

/// The environment of a client that trusts the certificate authority of these tests.
pub(crate) fn secured() -> Env {
    let env = env();
    let connector = Connector::new(Some(Path::new(&file("authority.pem"))), None).unwrap();
    let net = Arc::new(TlsDialer::new(Arc::clone(&env.net), connector));
    Env { net, ..env }
}

async fn ping(stream: &mut Box<dyn Stream>) -> io::Result<()> {
    stream.write_all(b"PING\r\n").await?;
    stream.flush().await?;
    let mut heard = [0; 7];
    stream.read_exact(&mut heard).await?;
    assert_eq!(&heard, b"+PONG\r\n");
    Ok(())
}

/// Connects `clients` clients at once, and waits until each has received a reply. Like real
/// clients, they reconnect if the connection closes before the reply.
async fn come(env: &Env, addr: &str, clients: usize) -> Vec<Box<dyn Stream>> {
    let (done, mut all) = mpsc::unbounded_channel();
    for _ in 0..clients {
        let (net, addr, done) = (Arc::clone(&env.net), addr.to_owned(), done.clone());
        env.tasks.spawn(Box::pin(async move {
            let deadline = Instant::now() + 10 * LONG;
            let greet = async || {
                let mut stream = net.connect(&addr).await?;
                ping(&mut stream).await.map(|()| stream)
            };
            while Instant::now() < deadline {
                if let Ok(stream) = greet().await {
                    drop(done.send(stream));
                    return;
                }
            }
        }));
    }
    drop(done);
    let mut there = Vec::with_capacity(clients);
    while let Some(stream) = all.recv().await {
        there.push(stream);
    }
    there
}

/// A thousand clients in CI, and ten thousand with `QUORATE_TEST_ALL=1`.
#[test]
fn thousands_of_clients_that_reconnect_at_once_cause_no_election() {
    let clients = if std::env::var_os("QUORATE_TEST_ALL").is_some() { 10_000 } else { 1_000 };
    let (certificate, key) = (file("server.pem"), file("server.key"));
    let flags = ["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key];
    // The default limit is 10,000, and the test opens other connections besides `clients`.
    let cluster = Cluster::with_flags(3, &[&flags[..], &["--max-connections", "20000"]].concat());
    let load = WriteLoad::start(&cluster, 3);
    load.go_on(30);
    let (leader, term) = {
        let leader = cluster.leader();
        (leader, cluster.status(leader).unwrap().number("/term"))
    };
    let env = secured();
    env.net.files_max(clients + 1_000);
    Executor::new().unwrap().run(async {
        for what in ["came", "came back"] {
            let moment = Instant::now();
            let there = come(&env, cluster.addr(leader), clients).await;
            measured(&format!("{clients} clients {what} within"), &moment.elapsed());
            assert_eq!(there.len(), clients, "the others had no answer");
        }
    });
    load.go_on(30);
    for node in 0..3 {
        assert_eq!(cluster.status(node).unwrap().number("/term"), term, "there was an election");
    }
    let ledger = load.stop();
    assert!(ledger.in_doubt.is_empty(), "{:?}", ledger.in_doubt);
}

/// The shared state of clients that reconnect repeatedly.
#[derive(Default)]
struct ReconnectState {
    count: AtomicUsize,
    is_over: AtomicBool,
}

/// Connects, pings and disconnects repeatedly until `is_over` is set. Returns the first error.
async fn come_and_go(env: Env, addr: String, visits: Arc<ReconnectState>) -> io::Result<()> {
    while !visits.is_over.load(Ordering::Relaxed) {
        let mut stream = env.net.connect(&addr).await?;
        for _ in 0..10 {
            ping(&mut stream).await?;
        }
        visits.count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

#[test]
fn replacing_certificates_under_load_causes_no_error() {
    const CLIENTS: usize = 50;
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("pem"), dir.path().join("key"));
    let put = |name: &str| {
        // Between the two copies, the certificate and the key do not match.
        for (place, kind) in [(&certificate, "pem"), (&key, "key")] {
            fs::copy(file(&format!("{name}.{kind}")), place).unwrap();
        }
    };
    put("server");
    let flags = [certificate.display().to_string(), key.display().to_string()];
    let mut cluster = Cluster::with_flags(
        1,
        &["--tls", "allow", "--tls-cert", &flags[0], "--tls-key", &flags[1]],
    );
    let (addr, visits) = (cluster.addr(0).to_owned(), Arc::new(ReconnectState::default()));
    let clients = thread::spawn({
        let visits = Arc::clone(&visits);
        move || {
            let env = secured();
            Executor::new().unwrap().run(async {
                let (done, mut all) = mpsc::unbounded_channel();
                for _ in 0..CLIENTS {
                    let client = come_and_go(env.clone(), addr.clone(), Arc::clone(&visits));
                    let done = done.clone();
                    env.tasks.spawn(Box::pin(async move { drop(done.send(client.await)) }));
                }
                drop(done);
                let mut outcomes = Vec::new();
                while let Some(outcome) = all.recv().await {
                    outcomes.push(outcome);
                }
                outcomes
            })
        }
    });
    for round in 1..=6 {
        put(if round % 2 == 0 { "server" } else { "renewed" });
        until("the new certificate is shown", LONG, || {
            cluster.process(0).signal(Signal::HUP);
            let log = cluster.log_text(0);
            match log.matches("certificates were renewed").count() {
                found if found >= round => Ok(()),
                found => Err(format!("{found} times")),
            }
        });
        let seen = visits.count.load(Ordering::Relaxed);
        until("all clients have seen it", 2 * LONG, || {
            match visits.count.load(Ordering::Relaxed) - seen {
                more if more >= 2 * CLIENTS => Ok(()),
                more => Err(format!("only {more} connections")),
            }
        });
    }
    visits.is_over.store(true, Ordering::Relaxed);
    measured("connections meanwhile", &visits.count);
    let outcomes = clients.join().unwrap();
    assert_eq!(outcomes.len(), CLIENTS);
    outcomes.into_iter().collect::<io::Result<()>>().unwrap();
}
