//! Tests the `quorate` subcommands that read and write keys when they are run with `--versioned`.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use serde_json::json;

use super::fed;
use crate::cluster::Cluster;
use crate::quorate::{self, done, refused, run};

fn on<'a>(cluster: &'a Cluster, line: &'a str) -> Vec<&'a str> {
    line.split(' ').chain(["--versioned", "--addr", cluster.addr(0)]).collect()
}

#[test]
fn get_history_lists_puts_and_deletes_back_to_the_compacted_revision() {
    let cluster = Cluster::of(1);
    let said = |line| done(&on(&cluster, line));
    for line in ["set c/a 1", "set c/b 2", "set c/a 3", "del c/a", "set c/a 4"] {
        said(line);
    }
    assert_eq!([said("get c/a"), said("get c/a --revision 3")], ["4", "1"]);
    assert_eq!(said("get c/ --prefix --revision 4"), "c/a 3\nc/b 2\n");
    assert_eq!(said("del c/a c/none c/a"), "1\n");
    let changes = "4 put c/a 3\n5 delete c/a\n6 put c/a 4\n7 delete c/a\n";
    assert_eq!(said("get c/a --history"), format!("2 put c/a 1\n{changes}"));
    assert_eq!(said("get c/a --history --revision 3"), "2 put c/a 1\n");

    cluster.tell(0, &["VKV.COMPACT", "4"]);
    let rest = run(&on(&cluster, "get c/ --prefix --history"));
    assert_eq!(rest.out, format!("3 put c/b 2\n{changes}"));
    assert!(rest.err.contains("before revision 4 is compacted"), "{rest:?}");
    for (line, why) in [
        ("get c/a --revision 3", "the oldest revision is 4"),
        ("keys --revision 99", "future revision"),
        ("get c/a", "there is no key c/a\n"),
        ("set c/a 1 --lease 5", "lease not found"),
    ] {
        assert!(refused(&on(&cluster, line)).contains(why), "{line}");
    }
    // The two spaces in the second command produce an empty argument.
    for line in ["get c/a --db 1", "del  --prefix", "set k v --ttl 1500ms", "keys --largest"] {
        assert_eq!(run(&on(&cluster, line)).code, Some(2), "{line}");
    }
    let unsure = run(&["del", "c/", "--prefix", "--addr", cluster.addr(0)]);
    assert!(unsure.code == Some(2) && unsure.err.contains("add --versioned"), "{unsure:?}");

    cluster.tell(0, &["SET", "r/a", "1"]);
    for line in ["get r/a", "get r/ --prefix", "del r/a", "keys r/*"] {
        assert!(run(&on(&cluster, line)).err.contains("without --versioned"), "{line}");
    }
    for (words, is_there) in [
        (["get", "c/b"], true),
        (["del", "c/b"], true),
        (["keys", "*b"], true),
        (["keys", "*x"], false),
    ] {
        let ended = run(&[&words[..], &["--db", "2", "--addr", cluster.addr(0)]].concat());
        assert_eq!(ended.err.contains("add --versioned"), is_there, "{ended:?}");
    }
}

#[test]
fn the_cli_handles_binary_keys_and_long_key_lists_and_respects_acl_permissions() {
    let cluster = Cluster::of(1);
    let said = |line: &str| done(&on(&cluster, line));
    let (key, bytes) = (r#""b\xff\x00""#, Vec::from_iter(0..=255_u8));
    let [set, get] = ["set", "get"].map(|command| format!("{command} {key} --quoted-input"));
    assert!(fed(&on(&cluster, &format!("{set} --ttl 1h")), &bytes).status.success());
    assert_eq!(fed(&on(&cluster, &get), b"").stdout, bytes);
    assert_eq!(said("keys b --prefix"), format!("{key}\n"));
    let leases = || quorate::json(&["leases", "--addr", cluster.addr(0)])["leases"].clone();
    let lease = leases()[0].clone();
    assert_eq!((&lease["ttl"], &lease["keys"]), (&json!(3600), &json!([{ "base64": "Yv8A" }])));
    said(&format!("set other v --lease {}", lease["id"].as_str().unwrap()));
    assert!(done(&["leases", "--addr", cluster.addr(0)]).contains("and 1 more"));

    let names = Vec::from_iter((0..2100).map(|number| format!("m/{number:04}")));
    for some in names.chunks(100) {
        let puts = some.iter().flat_map(|name| ["THEN", "PUT", name, "v"]);
        cluster.tell(0, &Vec::from_iter(["VKV.TXN"].into_iter().chain(puts)));
    }
    let file = cluster.dir().join("password").display().to_string();
    std::fs::write(&file, "secret").unwrap();
    cluster.tell(0, &["ACL", "SETUSER", "app", "on", ">secret", "~m/*", "+@all"]);
    let login = ["--user", "app", "--password-file", &file];
    let limited = |line| [&on(&cluster, line)[..], &login].concat();
    assert!(refused(&limited("get m/0000")).contains("+@versioned"));
    cluster.tell(0, &["ACL", "SETUSER", "app", "+@versioned"]);
    assert_eq!(Vec::from_iter(done(&limited("keys m/*")).lines()), names);
    assert_eq!(done(&limited("keys m/*7 --limit 150")).lines().last(), Some("m/1497"));
    assert_eq!(done(&limited("get m/ --prefix")).lines().count(), names.len());
    assert_eq!(done(&limited("get m/2099 --history")).lines().count(), 1);
    for line in ["keys", "get other", "del m/0000 other", "set other v --ttl 1h"] {
        assert!(refused(&limited(line)).contains("permissions"), "{line}");
    }
    assert_eq!(leases().as_array().unwrap().len(), 1, "a refused key leaves no lease");
    let shown = done(&[&["leases", "--addr", cluster.addr(0)], &login[..]].concat());
    assert!(shown.contains("1h") && shown.contains("(not allowed)"), "{shown}");
    assert_eq!(done(&limited("del m/ --prefix")), "2100\n");
}

#[test]
fn a_write_whose_answer_is_lost_is_not_sent_to_the_next_node() {
    let cluster = Cluster::of(1);
    done(&on(&cluster, "set k old"));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addrs = format!("{},{}", listener.local_addr().unwrap(), cluster.addr(0));
    let writes = [&["set", "k", "new"][..], &["del", "k"], &["del", "k", "l"]];
    let dying = std::thread::spawn(move || {
        for stream in listener.incoming().take(writes.len()) {
            let mut stream = stream.unwrap();
            stream.read_exact(&mut [0; b"*1\r\n$4\r\nPING\r\n".len()]).unwrap();
            stream.write_all(b"+PONG\r\n").unwrap();
            stream.read_exact(&mut [0]).unwrap();
        }
    });
    for words in writes {
        let said = refused(&[words, &["--versioned", "--addr", &addrs]].concat());
        assert!(said.contains("may have taken effect"), "{said}");
    }
    dying.join().unwrap();
    assert_eq!(done(&on(&cluster, "get k")), "old");
}
