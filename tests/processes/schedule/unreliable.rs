//! Tests backups to a real S3 server through a proxy that corrupts, rejects, drops and stalls
//! requests.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::encrypted::keygen;
use super::s3::{KEY, PREFIX, Proxy, SECRET, Server};
use super::{contents, fill, metric, names, only_has, restored, shown};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::quorate;
use crate::tool::ChildGuard;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Refusal(u16, &'static str),
    DamagedRequest,
    /// The server accepts the request, and then one byte of the stored object is corrupted.
    DamagedObject,
    DamagedAnswer,
    LostAnswer,
    HalfAnswer,
}

/// Each fault is injected once, into the next request whose head contains the fault's text.
type Faults = Arc<Mutex<Vec<(&'static str, Fault)>>>;

/// Starts a faulty proxy. Returns its endpoint and the faults that are still pending.
fn faulty(server: &Server, faults: &[(&'static str, Fault)]) -> (String, Faults) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let faults = Arc::new(Mutex::new(faults.to_vec()));
    let (addr, left, object) =
        (server.addr.clone(), Arc::clone(&faults), server.objects().join("a"));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if pass(client, &addr, &left).is_ok_and(|it| it == Some(Fault::DamagedObject)) {
                fs::write(&object, damaged(fs::read(&object).unwrap())).unwrap();
            }
        }
    });
    (endpoint, faults)
}

fn damaged(mut bytes: Vec<u8>) -> Vec<u8> {
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

fn pass(mut client: TcpStream, addr: &str, faults: &Faults) -> io::Result<Option<Fault>> {
    let (mut reader, mut head) = (BufReader::new(&client), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let fault = {
        let mut faults = faults.lock().unwrap();
        faults.iter().position(|(words, _)| head.contains(words)).map(|at| faults.remove(at).1)
    };
    if let Some(Fault::Refusal(status, code)) = fault {
        write!(client, "HTTP/1.1 {status} X\r\n\r\n<Error><Code>{code}</Code></Error>")?;
        return Ok(fault);
    }
    let (mut server, mut answer) = (TcpStream::connect(addr)?, Vec::new());
    write!(server, "{}\r\nconnection: close\r\n\r\n", head.trim_end())?;
    server.write_all(&if fault == Some(Fault::DamagedRequest) { damaged(body) } else { body })?;
    server.read_to_end(&mut answer)?;
    match fault {
        Some(Fault::LostAnswer) => answer.clear(),
        Some(Fault::HalfAnswer) => answer.truncate(answer.len() / 2),
        Some(Fault::DamagedAnswer) => answer = damaged(answer),
        _ => {}
    }
    client.write_all(&answer).map(|()| fault)
}

/// Creates a home directory with a profile for `endpoint`, as `aws configure` writes it.
fn home(endpoint: &str) -> TempDir {
    let home = TempDir::new().unwrap();
    let write = |name, text: String| fs::write(home.path().join(".aws").join(name), text).unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    write("config", format!("[profile ours]\nregion = eu-west-1\nendpoint_url = {endpoint}\n"));
    write(
        "credentials",
        format!("[ours]\naws_access_key_id={KEY}\naws_secret_access_key={SECRET}"),
    );
    home
}

/// Builds `quorate backup VERB` for the object `a`, with the AWS profile in `home`. The endpoint is
/// also set explicitly, so that a bug in reading the profile cannot send requests to Amazon.
fn backup(verb: &str, home: &TempDir, endpoint: &str) -> Command {
    let mut command = quorate::command(&["backup", verb, &format!("{PREFIX}/a")]);
    command.env_clear().env("HOME", home.path()).env("AWS_PROFILE", "ours");
    command.env("AWS_ENDPOINT_URL", endpoint);
    command
}

fn create(endpoint: &str, cluster: &Cluster) -> Output {
    backup("create", &home(endpoint), endpoint).args(["--addr", cluster.addr(0)]).output().unwrap()
}

const COMPLETE: &str = "content-type: application/xml";
const RANGE: &str = "range: ";
const TROUBLE: [(&str, Fault); 7] = [
    ("&uploads", Fault::Refusal(503, "SlowDown")),
    ("partNumber=1", Fault::DamagedRequest),
    ("partNumber=2", Fault::Refusal(400, "RequestTimeout")),
    ("partNumber=2", Fault::LostAnswer),
    (COMPLETE, Fault::LostAnswer),
    (RANGE, Fault::HalfAnswer),
    (RANGE, Fault::Refusal(500, "InternalError")),
];

#[test]
fn backup_and_restore_succeed_despite_s3_errors_and_lost_or_corrupt_responses() {
    let Some(server) = Server::start(&[]) else { return };
    let mut cluster = Cluster::of(1);
    fill(&cluster, 0, 9);
    let (endpoint, faults) = faulty(&server, &TROUBLE);
    let created = create(&endpoint, &cluster);
    assert!(created.status.success(), "{created:?}");
    assert!(String::from_utf8_lossy(&created.stderr).contains("SlowDown; trying again"));
    assert_eq!(*faults.lock().unwrap(), []);

    let reading = [Fault::DamagedAnswer, Fault::HalfAnswer, Fault::LostAnswer];
    faults.lock().unwrap().extend(reading.map(|fault| (RANGE, fault)));
    let s3 = ["--s3-endpoint", &endpoint, "--s3-credentials-file", &server.credentials()];
    let new = restored(&[&[&*format!("{PREFIX}/a")], &s3[..]].concat(), &[]);
    assert!(contents(&new, 0) == contents(&cluster, 0));

    let copying = [Fault::Refusal(200, "InternalError"), Fault::LostAnswer];
    faults.lock().unwrap().extend(TROUBLE.into_iter().chain(copying.map(|it| ("copy-source", it))));
    let flags = [s3, ["--backup-to", PREFIX, "--backup-every", "999999d"]].concat();
    cluster.recipe_mut(0).flags.extend(flags.into_iter().map(str::to_owned));
    cluster.restart_after_kill(0);
    shown(&cluster, 0, "a scheduled backup", |it| it["last"].is_object());
    assert_eq!((metric(&cluster, 0, "failures_total"), &*faults.lock().unwrap()), (0, &vec![]));
    only_has(&server.objects(), 1, &["a"]);
    quorate::done(&[&["backup", "verify", PREFIX], &s3[..]].concat());
}

#[test]
fn an_object_that_reads_back_corrupt_is_removed_and_a_denied_read_is_reported() {
    let Some(server) = Server::start(&[]) else { return };
    let cluster = Cluster::of(1);
    for (fault, code, words, objects) in [
        (("PUT ", Fault::DamagedObject), 1, "differs from what was sent", 0),
        ((RANGE, Fault::Refusal(403, "AccessDenied")), 0, "only the server has checked", 1),
    ] {
        let created = create(&faulty(&server, &[fault]).0, &cluster);
        assert_eq!(created.status.code(), Some(code), "{created:?}");
        assert!(String::from_utf8_lossy(&created.stderr).contains(words), "{created:?}");
        assert_eq!(names(&server.objects()).len(), objects);
    }
}

#[test]
fn write_only_credentials_add_no_plain_backup_beside_backups_that_they_cannot_read() {
    let Some(server) = Server::start(&[]) else { return };
    let cluster = Cluster::of(1);
    let denied = Fault::Refusal(403, "AccessDenied");
    let (endpoint, faults) = faulty(&server, &[(RANGE, denied); 100]);
    let (key, credentials) = (keygen(cluster.dir(), "key").0, server.credentials());
    let s3 = ["--s3-endpoint", &endpoint, "--s3-credentials-file", &credentials];
    let create = |name: &str, flags: &[&str]| {
        let url = format!("{PREFIX}/{name}");
        quorate::run(
            &[&["backup", "create", &url, "--addr", cluster.addr(0)], &s3[..], flags].concat(),
        )
    };
    let with_key = ["--backup-key-file", &key];
    for (name, flags) in [("a", &[][..]), ("", &with_key), ("", &with_key), ("b", &with_key)] {
        let created = create(name, flags);
        assert_eq!(created.code, Some(0), "{created:?}");
    }
    for name in ["", "c"] {
        let plain = create(name, &[]);
        assert!(plain.code == Some(1) && plain.err.contains("can't check whether"), "{plain:?}");
    }
    assert_eq!(names(&server.objects()).len(), 4);

    // An S3 access policy that permits only one object also denies listing the other backups.
    faults.lock().unwrap().extend([("quorate-", denied); 100]);
    let created = create("c", &[]);
    assert_eq!(created.code, Some(0), "{created:?}");
}

/// Starts a relay to the node. Returns its address, and a thread that finishes once a complete
/// backup has been fetched through it.
fn relay(node: &str) -> (String, JoinHandle<()>) {
    let (listener, node) = (TcpListener::bind("127.0.0.1:0").unwrap(), node.to_owned());
    let addr = listener.local_addr().unwrap().to_string();
    let relayed = move |mut client: TcpStream| {
        let mut server = TcpStream::connect(&node).unwrap();
        let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
        let asking = thread::spawn(move || io::copy(&mut from, &mut to));
        let bytes = io::copy(&mut server, &mut client).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        asking.join().unwrap().unwrap();
        bytes
    };
    let thread = thread::spawn(move || {
        assert!(listener.incoming().flatten().map(relayed).any(|bytes| bytes > 1 << 20));
    });
    (addr, thread)
}

#[test]
fn a_stalled_s3_upload_is_aborted_on_a_signal_or_by_the_next_backup_create() {
    let Some(server) = Server::start(&[]) else { return };
    let cluster = Cluster::of(1);
    fill(&cluster, 0, 16);
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let (proxy, (addr, fetched)) = (Proxy::to(&server, "partNumber=1"), relay(cluster.addr(0)));
        let home = home(&proxy.endpoint);
        let mut command = backup("create", &home, &proxy.endpoint);
        let mut child =
            ChildGuard(command.args(["--addr", &addr]).stderr(Stdio::null()).spawn().unwrap());
        let held = until("the upload stalls", LONG, || proxy.held().ok_or("not yet".to_owned()));
        let is_fetched = || fetched.is_finished().then_some(()).ok_or("not yet".to_owned());
        until("the backup is fetched", LONG, is_fetched);
        fetched.join().unwrap();
        kill_process(Pid::from_child(&child.0), signal).unwrap();
        let ended = until("it ends", LONG, || child.0.try_wait().unwrap().ok_or("no".to_owned()));
        assert!(!ended.success());
        assert_eq!(names(&server.objects()), BTreeSet::new());
        if signal == Signal::KILL {
            proxy.let_go();
            let created = create(&proxy.endpoint, &cluster);
            assert!(created.status.success(), "{created:?}");
        }
        let upload = held.split('&').find(|part| part.starts_with("uploadId=")).unwrap();
        let aborts = |line: &String| line.starts_with("DELETE") && line.contains(upload);
        assert!(proxy.passed().iter().any(aborts), "{signal:?}: {:?}", proxy.passed());
    }
}
