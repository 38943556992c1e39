//! Replays scripts of commands against a Quorate cluster, and checks that the replies exactly match
//! the recorded Redis replies.
//!
//! To verify that a script still matches Redis, set `QUORATE_SCRIPTS_AT=host:port` to run the
//! scripts against that server instead. This deletes all data on that server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::cluster::{Cluster, ENGINES};

const SCRIPTS: [(&str, &str); 22] = [
    ("strings", include_str!("scripts/strings.resp")),
    ("comparisons", include_str!("scripts/comparisons.resp")),
    ("bits", include_str!("scripts/bits.resp")),
    ("hyperloglogs", include_str!("scripts/hyperloglogs.resp")),
    ("places", include_str!("scripts/places.resp")),
    ("keys", include_str!("scripts/keys.resp")),
    ("hashes", include_str!("scripts/hashes.resp")),
    ("sorted_sets", include_str!("scripts/sorted_sets.resp")),
    ("values", include_str!("scripts/values.resp")),
    ("pieces", include_str!("scripts/pieces.resp")),
    ("watches", include_str!("scripts/watches.resp")),
    ("evals", include_str!("scripts/evals.resp")),
    ("functions", include_str!("scripts/functions.resp")),
    ("fields", include_str!("scripts/fields.resp")),
    ("lists", include_str!("scripts/lists.resp")),
    ("sets", include_str!("scripts/sets.resp")),
    ("sorts", include_str!("scripts/sorts.resp")),
    ("streams", include_str!("scripts/streams.resp")),
    ("documents", include_str!("scripts/documents.resp")),
    ("search", include_str!("scripts/search.resp")),
    ("references", include_str!("scripts/references.resp")),
    ("blocking", include_str!("scripts/blocking.resp")),
];

/// The words of a line; double quotes keep spaces together, and `\n` in them is a newline.
/// `\"` is a literal double quote.
fn words(line: &str) -> Vec<String> {
    let line = line.replace("\\\"", "\0");
    let quoted = line.split('"').enumerate();
    let words = quoted.flat_map(|(at, part)| -> Vec<String> {
        if at % 2 == 1 {
            vec![part.replace("\\n", "\n")]
        } else {
            part.split_whitespace().map(str::to_owned).collect()
        }
    });
    words.map(|word| word.replace('\0', "\"")).collect()
}

fn send(stream: &mut TcpStream, words: &[String]) {
    let mut request = format!("*{}\r\n", words.len());
    for word in words {
        request.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    stream.write_all(request.as_bytes()).unwrap();
}

/// Reads one reply, and formats it with one line per value, indented by depth.
fn receive(reader: &mut BufReader<TcpStream>, indent: &str, out: &mut Vec<String>) {
    let mut line = String::new();
    assert_ne!(reader.read_line(&mut line).unwrap(), 0, "the server has closed the connection");
    let line = line.trim_end();
    let (kind, rest) = line.split_at(1);
    match (kind, rest) {
        ("$" | "*", "-1") => out.push(format!("{indent}_")),
        ("$", length) => {
            let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
            reader.read_exact(&mut bytes).unwrap();
            let text = String::from_utf8(bytes).unwrap();
            out.push(format!("{indent}${}", text.trim_end_matches("\r\n").replace('\n', "\\n")));
        }
        ("*", count) => {
            out.push(format!("{indent}{line}"));
            for _ in 0..count.parse::<usize>().unwrap() {
                receive(reader, &format!("{indent}  "), out);
            }
        }
        _ => out.push(format!("{indent}{line}")),
    }
}

/// Runs a script against `addr`, and returns the script with that server's replies.
fn play(addr: &str, script: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    send(&mut stream, &words("FLUSHALL"));
    receive(&mut reader, "", &mut Vec::new());
    let mut out = String::new();
    for line in script.lines() {
        if line.starts_with('<') {
            continue;
        }
        out.push_str(line);
        out.push('\n');
        let Some(command) = line.strip_prefix("> ") else { continue };
        send(&mut stream, &words(command));
        let mut replies = Vec::new();
        receive(&mut reader, "", &mut replies);
        for reply in replies {
            out.push_str(&format!("< {reply}\n"));
        }
    }
    out
}

#[test]
fn commands_on_keys_answer_as_redis_does_on_leader_and_follower() {
    if let Ok(addr) = std::env::var("QUORATE_SCRIPTS_AT") {
        for (name, script) in SCRIPTS {
            assert_eq!(play(&addr, script), script, "{name} at {addr}");
        }
        return;
    }
    for engine in ENGINES {
        let cluster = Cluster::with_stable_leader(3, engine);
        for node in [cluster.leader(), cluster.followers()[0]] {
            for (name, script) in SCRIPTS {
                let played = play(cluster.addr(node), script);
                assert_eq!(played, script, "{name} on node {node}, {engine:?}");
            }
        }
    }
}

/// Revisions are never reset, so this script needs a fresh cluster.
#[test]
fn commands_on_versioned_keys_answer_as_etcd_does_through_a_follower() {
    let script = include_str!("scripts/versioned.resp");
    for engine in ENGINES {
        let cluster = Cluster::with_stable_leader(3, engine);
        assert_eq!(play(cluster.addr(cluster.followers()[0]), script), script, "{engine:?}");
    }
}
