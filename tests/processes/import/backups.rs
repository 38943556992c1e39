//! Tests importing keys from a Quorate backup into a cluster that is serving clients.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::servers::{ask, assert_equal, assert_mapped, text};
use super::{ImportProcess, assert_finished};
use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};
use crate::quorate;
use crate::tool::ChildGuard;

const MARK: &str = "hold-here";

pub(crate) fn tell(cluster: &Cluster, lines: &str) {
    let mut connection = connect(cluster.addr(0)).unwrap();
    for line in lines.split([';', '\n']) {
        ask::<redis::Value>(&mut connection, line);
    }
}

/// Sends `command` with the arguments `words(n)` for each `n` from 1 to `count`, in batches of
/// 1,000.
pub(crate) fn add(cluster: &Cluster, command: &str, count: usize, words: impl Fn(usize) -> String) {
    for numbers in Vec::from_iter(1..=count).chunks(1000) {
        let words = Vec::from_iter(numbers.iter().map(|number| words(*number)));
        tell(cluster, &format!("{command} {}", words.join(" ")));
    }
}

/// Creates a list that spans many import blocks. The element `MARK` comes after the second block.
fn add_long_list(cluster: &Cluster) {
    let element = |n: usize| if n == 20_000 { MARK.to_owned() } else { n.to_string() };
    add(cluster, "RPUSH long", 60_000, element);
}

pub(crate) fn backup(cluster: &Cluster, name: &str, flags: &[&str]) -> String {
    let file = text(&cluster.dir().join(name));
    quorate::done(&[&["backup", "create", &file, "--addr", cluster.addr(0)], flags].concat());
    file
}

/// Imports, and returns the report.
#[track_caller]
pub(crate) fn import(cluster: &Cluster, args: &[&str]) -> Value {
    let said = ImportProcess::start(cluster, &[args, &["--output", "json"]].concat()).succeeds();
    assert_finished(cluster);
    serde_json::from_str(&said).expect(&said)
}

pub(crate) fn counts(report: &Value, names: &str) -> Value {
    names.split(' ').map(|name| report[name].clone()).collect()
}

#[test]
fn import_flags_check_missing_and_merge_compare_keep_and_overwrite_existing_keys() {
    for engine in ENGINES {
        let (old, cluster) = (Cluster::with_flags(1, engine), Cluster::with_flags(1, engine));
        tell(
            &old,
            "SET text hello; SET timed v EX 9999; RPUSH list a b; SADD set a; ZADD zset 0.1 a
            HSET hash f v g w; HPEXPIREAT hash 70000000000000 FIELDS 1 f; EXPIRE list 9999
            XADD stream 1-1 f v; XGROUP CREATE stream g 0; XREADGROUP GROUP g ann STREAMS stream >
            XGROUP CREATE empty g $ MKSTREAM; VKV.PUT versioned v; SELECT 15; SET text other",
        );
        add(&old, "RPUSH large:list", 4500, |n| n.to_string());
        add(&old, "SADD large:set", 4500, |n| format!("m{n}"));
        add(&old, "HSET large:hash", 4500, |n| format!("{n} {n}"));
        add(&old, "ZADD large:zset", 4500, |n| format!("0.{n} {n}"));
        let mut entries = redis::pipe();
        for n in 1..=2500 {
            entries.add_command(command(&["XADD", "large:stream", &format!("{n}-1"), "f", "v"]));
        }
        entries.exec(&mut connect(old.addr(0)).unwrap()).unwrap();
        tell(
            &old,
            "XGROUP CREATE large:stream g 0; XREADGROUP GROUP g c STREAMS large:stream >
            EXPIRE large:set 9999",
        );
        let file = backup(&old, "backup", &[]);

        let since =
            "SET text new; SET large:list new; RPUSH set new; SET own 1; SELECT 15; SET text other";
        tell(&cluster, since);
        let checked = import(&cluster, &[&file, "--check"]);
        assert_eq!(counts(&checked, "missing different equal expired"), json!([10, 3, 1, 0]));
        assert_eq!(checked["first_missing"][0], "key \"empty\" of database 0");
        assert!(checked["notes"][0].as_str().unwrap().starts_with("1 versioned keys were skipped"));
        assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 4);

        let missing = import(&cluster, &[&file, "--missing"]);
        assert_eq!(counts(&missing, "restored left_alone"), json!([10, 4]));
        assert_eq!(missing["first_left_alone"][0], "key \"large:list\" of database 0");
        assert_eq!(cluster.ask::<Vec<String>>(0, &["MGET", "text", "large:list"]), ["new", "new"]);
        let checked = import(&cluster, &[&file, "--check"]);
        assert_eq!(counts(&checked, "missing different equal"), json!([0, 3, 11]), "{checked}");

        assert_eq!(import(&cluster, &[&file, "--merge"])["restored"], 14);
        assert_eq!(cluster.ask::<u64>(0, &["DEL", "own"]), 1);
        assert_equal(&[old.addr(0)], cluster.addr(0));

        let flags = ["--match", "large:*,text", "--db", "0:3", "--add-prefix", "old:"];
        assert_eq!(import(&cluster, &[&[&file, "--missing"], &flags[..]].concat())["restored"], 6);
        let chosen =
            |db, key: &str| (db == 0 && (key.starts_with("large:") || key == "text")).then_some(3);
        assert_mapped(&[old.addr(0)], cluster.addr(0), "old:", chosen);
    }
}

#[test]
fn keys_that_expired_since_the_backup_are_counted_and_overwrite_nothing() {
    let cluster = Cluster::of(1);
    tell(
        &cluster,
        "MULTI; SET lock old PX 4000; HSET gone f v; HPEXPIRE gone 4000 FIELDS 1 f
        HSET half f v g w; HPEXPIRE half 4000 FIELDS 1 f; EXEC",
    );
    let file = backup(&cluster, "backup", &[]);
    until("they expire", LONG, || match cluster.ask(0, &["EXISTS", "lock"]) {
        0 => Ok(()),
        _ => Err("not yet".to_owned()),
    });
    tell(&cluster, "SET lock new; SET gone new; DEL half");
    assert_eq!(counts(&import(&cluster, &[&file, "--check"]), "missing expired"), json!([1, 2]));
    assert_eq!(counts(&import(&cluster, &[&file, "--merge"]), "restored expired"), json!([1, 2]));
    assert_eq!(cluster.ask::<Vec<String>>(0, &["MGET", "lock", "gone"]), ["new", "new"]);
    assert_eq!(cluster.ask::<Vec<String>>(0, &["HGETALL", "half"]), ["g", "w"]);
}

#[test]
fn an_import_with_a_bad_file_encryption_key_or_flag_fails_and_writes_nothing() {
    let cluster = Cluster::of(1);
    let key = text(&cluster.dir().join("key"));
    quorate::done(&["backup", "keygen", &key]);
    let with_key = ["--backup-key-file", &key];
    tell(&cluster, "SET a 1");
    let (place, plain) = (backup(&cluster, "place/", &with_key), backup(&cluster, "plain", &[]));
    let (cut, bytes) = (text(&cluster.dir().join("cut")), fs::read(&plain).unwrap());
    fs::write(&cut, &bytes[..bytes.len() - 1]).unwrap();
    tell(&cluster, "FLUSHALL");
    for (args, code, why) in [
        (&[&*plain][..], 2, "one of these flags is required"),
        (&[&plain, "--merge", "--missing"], 2, "one of these flags is required"),
        (&[&plain, "--merge", "--follow"], 2, "--follow cannot be used"),
        (&["redis://127.0.0.1:1", "--missing"], 2, "SOURCE is not a backup"),
        (&[&cut, "--merge"], 1, "cut: the backup is incomplete"),
        (&[&place, "--merge"], 1, ".qbk: the file is encrypted with the key"),
        (&[&plain, "--merge", with_key[0], &key], 1, "plain: the file is not encrypted"),
        (&[&plain, "--merge", "--spool-dir", "no/such"], 1, "use --spool-dir"),
    ] {
        let said = ImportProcess::start(&cluster, args).ends(code);
        assert!(said.contains(why), "{said}");
        assert_finished(&cluster);
    }
    let password = text(&cluster.dir().join("password"));
    fs::write(&password, "secret").unwrap();
    tell(&cluster, "ACL SETUSER app on >secret ~a +@all");
    ImportProcess::start(
        &cluster,
        &[&plain, "--merge", "--user", "app", "--password-file", &password],
    )
    .fails_with(&["its user needs"]);
    tell(&cluster, "IMPORT STEP 0 1 another");
    ImportProcess::start(&cluster, &[&plain, "--merge"]).fails_with(&["an unfinished import"]);
    tell(&cluster, "IMPORT END");
    assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 0);
    let none = import(&cluster, &[&plain, "--merge", "--match", "b*"]);
    assert!(none["notes"][0].as_str().unwrap().contains("no matching keys"), "{none}");
    assert_eq!(import(&cluster, &[&place, "--missing", with_key[0], &key])["restored"], 1);
}

/// What a proxy does with the block that it has held.
#[derive(PartialEq)]
enum ProxyAction {
    Pass,
    /// The proxy forwards the block to the node, but drops the reply.
    LoseAnswer,
}

/// An import through a proxy that holds back the first block containing [`MARK`].
struct StalledImport {
    import: ImportProcess,
    then: Sender<ProxyAction>,
}

/// Forwards the requests of one connection to the node.
fn pass(
    mut client: TcpStream,
    node: &str,
    hold: &mut Option<(Sender<()>, Receiver<ProxyAction>)>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(node)?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    let (end, mut seen, mut buffer) = (b"EXEC\r\n", Vec::new(), vec![0; 1 << 16]);
    thread::spawn(move || io::copy(&mut from, &mut to));
    loop {
        let count = client.read(&mut buffer)?;
        if count == 0 {
            return server.shutdown(Shutdown::Both);
        }
        seen.extend_from_slice(&buffer[..count]);
        if seen.starts_with(b"*1\r\n$5\r\nMULTI") && !seen.ends_with(end) {
            continue;
        }
        let has_mark = seen.windows(MARK.len()).any(|it| it == MARK.as_bytes());
        if let Some((held, then)) = hold.take_if(|_| has_mark) {
            held.send(()).unwrap();
            match then.recv() {
                Ok(ProxyAction::Pass) => {}
                Ok(ProxyAction::LoseAnswer) => {
                    let mut blind = TcpStream::connect(node)?;
                    blind.write_all(&[&seen[..], b"QUIT\r\n"].concat())?;
                    blind.read_to_end(&mut Vec::new())?;
                    return client.shutdown(Shutdown::Both);
                }
                Err(_) => return client.shutdown(Shutdown::Both),
            }
        }
        server.write_all(&std::mem::take(&mut seen))?;
    }
}

impl StalledImport {
    fn start(cluster: &Cluster, args: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (addr, node) = (listener.local_addr().unwrap().to_string(), cluster.addr(0).to_owned());
        let ((holds, held), (then, told)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || {
            let mut hold = Some((holds, told));
            // Either side may have been killed.
            listener.incoming().flatten().for_each(|client| drop(pass(client, &node, &mut hold)));
        });
        let import = ImportProcess::at(cluster, &addr, &[args, &["--output", "json"]].concat());
        assert!(held.recv_timeout(3 * LONG).is_ok(), "{}", import.said());
        Self { import, then }
    }

    fn then(self, then: ProxyAction) -> ImportProcess {
        self.then.send(then).unwrap();
        self.import
    }
}

fn temporary_keys(cluster: &Cluster) -> Vec<String> {
    cluster.ask(0, &["KEYS", "quorate-import:*"])
}

fn scratch_dirs(cluster: &Cluster) -> Vec<PathBuf> {
    let all = fs::read_dir(cluster.dir()).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| text(path).contains("quorate-replay-")).collect()
}

#[test]
fn import_missing_keeps_a_key_that_a_client_creates_during_the_import() {
    let cluster = Cluster::of(1);
    tell(&cluster, "SET a hold-here; RPUSH b old; RPUSH c old");
    add_long_list(&cluster);
    let file = backup(&cluster, "backup", &[]);
    tell(&cluster, "FLUSHALL");
    for (pattern, write) in [("?", "SET a new; SET b new"), ("long", "SET long new")] {
        let held = StalledImport::start(&cluster, &[&file, "--missing", "--match", pattern]);
        tell(&cluster, write);
        let said = held.then(ProxyAction::Pass).succeeds();
        assert!(said.contains(&format!("\"left_alone\": {}", write.split(';').count())), "{said}");
    }
    assert_eq!(cluster.ask::<Vec<String>>(0, &["MGET", "a", "b", "long"]), ["new"; 3]);
    assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 4);
}

#[test]
fn an_interrupted_import_of_a_large_key_never_exposes_or_leaves_partial_data() {
    let cluster = Cluster::of(1);
    add_long_list(&cluster);
    let file = backup(&cluster, "backup", &[]);
    let length = || cluster.ask::<u64>(0, &["LLEN", "long"]);
    tell(&cluster, "LTRIM long 0 0");
    let halfway = || {
        let held = StalledImport::start(&cluster, &[&file, "--merge"]);
        assert_eq!((temporary_keys(&cluster).len(), length()), (1, 1));
        assert!(scratch_dirs(&cluster).is_empty(), "the keys wait in a file without a name");
        held
    };
    let is_left_with = |elements| {
        assert_eq!((cluster.ask::<u64>(0, &["DBSIZE"]), length()), (1, elements));
        assert_finished(&cluster);
    };

    let held = halfway();
    held.import.signal(Signal::INT);
    held.then(ProxyAction::Pass).fails_with(&["stopped by a signal", "0 keys were restored"]);
    is_left_with(1);

    let held = halfway();
    cluster.tell(0, &["DEL", &temporary_keys(&cluster)[0]]);
    held.then(ProxyAction::Pass).fails_with(&["\"long\"", "its temporary key was flushed"]);
    is_left_with(1);

    drop(halfway());
    let time_left: i64 = cluster.ask(0, &["TTL", &temporary_keys(&cluster)[0]]);
    assert!((1..=120).contains(&time_left), "{time_left}");
    // This import finds the leftovers of the killed import.
    halfway().then(ProxyAction::LoseAnswer).succeeds();
    is_left_with(60_000);
    assert_eq!(cluster.ask::<i64>(0, &["TTL", "long"]), -1);
}

#[test]
fn an_import_that_fails_with_oom_leaves_no_partial_key() {
    let cluster = Cluster::with_flags(1, &["--engine", "memory", "--max-memory", "64mb"]);
    add(&cluster, "RPUSH long", 600, |_| "x".repeat(10_000));
    let file = backup(&cluster, "backup", &[]);
    let small = Cluster::with_flags(1, &["--engine", "memory", "--max-memory", "4mb"]);
    ImportProcess::start(&small, &[&file, "--missing"]).fails_with(&["OOM", "max-memory"]);
    assert_eq!(small.ask::<u64>(0, &["DBSIZE"]), 0);
    assert_finished(&small);
}

#[test]
fn an_unpacked_backup_is_private_and_is_removed_on_a_signal_or_by_the_next_import() {
    let cluster = Cluster::of(1);
    tell(&cluster, "SET a 1");
    let file = backup(&cluster, "backup", &[]);
    let loading = || {
        let mut command = quorate::command(&["import", "-", "--check", "--addr", cluster.addr(0)]);
        let child =
            ChildGuard(command.current_dir(cluster.dir()).stdin(Stdio::piped()).spawn().unwrap());
        let dir = until("it waits for the backup", LONG, || {
            scratch_dirs(&cluster)
                .pop()
                .filter(|it| it.join("engine").exists())
                .ok_or("no".to_owned())
        });
        assert_eq!(fs::metadata(dir).unwrap().permissions().mode() & 0o777, 0o700);
        child
    };
    let mut child = loading();
    kill_process(Pid::from_child(&child.0), Signal::TERM).unwrap();
    let ended = until("it ends", LONG, || child.0.try_wait().unwrap().ok_or("no".to_owned()));
    assert_eq!((ended.code(), scratch_dirs(&cluster).len()), (Some(130), 0));

    let child = loading();
    let args = [&file, "--check"];
    ImportProcess::start(&cluster, &args).succeeds();
    assert_eq!(scratch_dirs(&cluster).len(), 1, "that of a living import stays");
    drop(child);
    import(&cluster, &args);
}
