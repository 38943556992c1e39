//! Sends random stream commands to Quorate and to real Redis and Valkey servers, and checks that
//! the replies match.
//!
//! `redis_differential` generates the arguments and defines the permitted differences. The random
//! tests do not compare `XINFO CONSUMERS`, whose reply depends on timing, or the result of
//! approximate trimming with `~`, which depends on how Redis stores a stream in memory.

use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};
use crate::redis_differential::reference::{self, ReferenceKind};
use crate::redis_differential::{Client, Reply, play_for_a_while, play_rounds, without_times};
use crate::seed;

const COMMANDS: &[&str] = &[
    "XADD q 5-* e v",
    "XADD q 5-* e v",
    "XADD q 5-* e v &",
    "XADD q 5-* e v &",
    "XADD q 5-* e v",
    "XADD q 5-* e v",
    "XADD q 5-* e v &",
    "XADD q 5-* e v &",
    "XADD q ?NOMKSTREAM 5-* e v",
    "XADD q o e v",
    "XADD q 5-* e v e",
    "XADD q MAXLEN/MINID ?= 40 5-* e v",
    "XADD q MAXLEN ~ 1000 LIMIT n 5-* e v",
    "XADD q MAXLEN ?= n ?LIMIT ?n 5-* e v",
    "XLEN q",
    "XRANGE q u u ?COUNT ?s",
    "XRANGE q - + COUNT 9",
    "XREVRANGE q u u",
    "XREVRANGE q + - COUNT 9",
    "XDEL q o o",
    "XTRIM q MAXLEN ?= 30",
    "XTRIM q MINID o",
    "XTRIM q MAXLEN/MINID ?=/LIMIT n ?LIMIT ?n",
    "XREAD ?COUNT ?s STREAMS q q o o",
    "XREAD COUNT 5 STREAMS q o/$/>",
    "XSETID q 5-95/x ?ENTRIESADDED ?n ?MAXDELETEDID ?o",
    "XGROUP CREATE q one/two 0/$ ?MKSTREAM",
    "XGROUP CREATE q one/two o ?MKSTREAM ?ENTRIESREAD ?n",
    "XGROUP SETID q one o/$ ?ENTRIESREAD ?n",
    "XGROUP DESTROY q two",
    "XGROUP CREATECONSUMER q one/two dave",
    "XGROUP DELCONSUMER q one/two alice/bob/carol",
    "XGROUP CREATE/SETID/DESTROY/NONSENSE q ?one ?s",
    "XREADGROUP GROUP one/two alice/bob COUNT 7 STREAMS q >",
    "XREADGROUP GROUP one/two alice/bob ?NOACK STREAMS q >",
    "XREADGROUP GROUP one alice/bob ?COUNT ?s ?NOACK STREAMS q o/>/$",
    "XREADGROUP GROUP one bob STREAMS q q > 0",
    "XACK q one/two o o o",
    "XPENDING q one/two",
    "XPENDING q one/two u u s ?alice/bob",
    "XPENDING q one/two ?IDLE ?1000000/0 - + 100 ?alice/bob",
    "XCLAIM q one/two alice/bob 0 o o o ?JUSTID ?FORCE",
    "XCLAIM q one alice/bob 0/1000000/x o o FORCE ?RETRYCOUNT ?n ?LASTID ?o",
    "XAUTOCLAIM q one/two alice/carol 0 u ?COUNT ?n ?JUSTID",
    "XAUTOCLAIM q one alice/carol 1000000 - COUNT 3",
    "XINFO STREAM q",
    "XINFO GROUPS q",
    "XINFO STREAM q NONSENSE",
    "SET k v",
    "DEL q",
    "TYPE q",
    "OBJECT ENCODING q",
    "COPY q q ?REPLACE",
    "RENAME q q",
    "EXISTS q q",
];

/// A small set of commands on one stream, so that consumer groups often encounter deleted entries.
const LAG: &[&str] = &[
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XDEL q0 o o ?o ?o",
    "XTRIM q0 MAXLEN 0/2/5/9/30",
    "XGROUP CREATE q0 one/two 0/$/o MKSTREAM",
    "XGROUP SETID q0 two 0/$/o ENTRIESREAD -1/d/i",
    "XREADGROUP GROUP one/two alice COUNT 1/2/7 STREAMS q0 >",
    "XREADGROUP GROUP one/two alice COUNT 1/2/7 STREAMS q0 >",
    "XINFO GROUPS q0",
    "XINFO GROUPS q0",
];

/// Redis 8 commands for entries that consumer groups reference. The test does not compare the owner
/// of entries released by XNACK, or the claim order of entries delivered in the same millisecond.
const REFERENCES: &[&str] = &[
    // Valkey replies with nil in some states in which Redis returns the last entry.
    "XREAD STREAMS q0 +",
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XADD q0 KEEPREF/DELREF/ACKED MAXLEN 9/30 5-* e v",
    "XTRIM q0 MAXLEN 2/9/30 KEEPREF/DELREF/ACKED",
    "XTRIM q0 DELREF/ACKED MINID o ?ACKED",
    "XDELEX q0 ?KEEPREF/DELREF/ACKED IDS 4/4/4/s o o o o",
    "XACKDEL q0 one/two IDS 4/4/4/s o o o o ?KEEPREF/DELREF/ACKED",
    "XGROUP CREATE q0 one/two 0/$ MKSTREAM",
    "XREADGROUP GROUP one/two alice/bob COUNT 2/7 ?NOACK STREAMS q0 >",
    "XREADGROUP GROUP one/two alice/bob COUNT 2/7 CLAIM 1000000/1000000/-1 STREAMS q0 >/0/+",
    "XACK q0 one/two o o o o o o",
    "XPENDING q0 one/two - + 100",
    "XRANGE q0 - +",
    "XINFO STREAM q0",
];

const RELEASES: &[&str] = &[
    "XADD q0 5-* e v",
    "XADD q0 5-* e v",
    "XGROUP CREATE q0 one 0 MKSTREAM",
    "XREADGROUP GROUP one alice COUNT 7 STREAMS q0 >",
    "XNACK q0 one/one/two SILENT/FAIL/FATAL/x IDS 3/3/3/s o o o ?FORCE",
    "XNACK q0 one FAIL IDS 2 o o RETRYCOUNT s",
    "XAUTOCLAIM q0 one bob 1000000 o COUNT 2",
    "XACK q0 one o o",
    "XDEL q0 o",
    "XPENDING q0 one - + 100",
];

#[test]
fn consumer_groups_reference_and_release_stream_entries_as_in_redis() {
    let Some(redis) = ReferenceKind::Redis.start() else { return };
    let seed = seed::get();
    let cluster = Cluster::with_flags(1, ENGINES[usize::try_from(seed % 2).unwrap()]);
    for commands in [REFERENCES, RELEASES] {
        play_rounds(seed, (commands, "groups_hold_and_release"), cluster.addr(0), &redis);
    }
}

#[test]
fn a_blocked_read_with_claim_gets_an_entry_that_becomes_idle_or_is_released() {
    let cluster = Cluster::with_flags(3, &[]);
    let [mut worker, mut other] =
        [(); 2].map(|()| Client::connect(cluster.addr(cluster.followers()[0])));
    for line in ["XADD s 1-1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g a STREAMS s >"] {
        say(&mut other, line);
    }
    let entry = |deliveries| format!("Int({deliveries})]))]))]))]))");
    let claimed = say(&mut worker, "XREADGROUP GROUP g b BLOCK 0 CLAIM 500 STREAMS s >");
    assert!(format!("{claimed:?}").ends_with(&entry(1)), "{claimed:?}");
    let claimed = std::thread::scope(|scope| {
        let line = "XREADGROUP GROUP g c BLOCK 0 CLAIM 1000000 STREAMS s >";
        let waiting = scope.spawn(|| say(&mut worker, line));
        until("the worker waits", LONG, || {
            let info = format!("{:?}", say(&mut other, "XINFO CONSUMERS s g"));
            if info.contains("Some([99])") { Ok(()) } else { Err(info) }
        });
        assert_eq!(say(&mut other, "XNACK s g FAIL IDS 1 1-1"), Reply::Int(1));
        waiting.join().unwrap()
    });
    assert!(format!("{claimed:?}").ends_with(&entry(2)), "{claimed:?}");
}

#[test]
fn the_lag_of_a_group_is_what_redis_says() {
    let Some(redis) = ReferenceKind::Redis.start() else { return };
    let cluster = Cluster::with_flags(1, &[]);
    play_for_a_while(seed::get(), (LAG, "the_lag_of_a_group"), cluster.addr(0), &redis);
}

#[test]
fn commands_on_streams_answer_as_redis_does() {
    let seed = seed::get();
    let flags = ENGINES[usize::try_from(seed % 2).unwrap()];
    for server in reference::servers() {
        let cluster = Cluster::with_flags(1, flags);
        play_for_a_while(seed, (COMMANDS, "commands_on_streams"), cluster.addr(0), &server);
        let [mut ours, mut theirs] = [cluster.addr(0), &server.addr].map(Client::connect);
        carry(&mut ours, &mut theirs, server.reference);
        // RESTORE does not read the streams of Redis 8.8.
        if server.reference == ReferenceKind::Valkey {
            carry(&mut theirs, &mut ours, server.reference);
        }
    }
}

fn say(client: &mut Client, line: &str) -> Reply {
    client.ask(&line.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>())
}

/// Dumps a stream at one server, and restores it at the other.
fn carry(from: &mut Client, to: &mut Client, reference: ReferenceKind) {
    for client in [&mut *from, &mut *to] {
        say(client, "FLUSHALL");
    }
    for nth in 1..=250 {
        say(from, &format!("XADD s 7-{nth} name {nth} text {}", "t".repeat(nth)));
    }
    for line in [
        "XDEL s 7-9 7-250",
        "XGROUP CREATE s g 0",
        "XGROUP CREATE s behind $ ENTRIESREAD 5",
        "XREADGROUP GROUP g alice COUNT 20 STREAMS s >",
        "XREADGROUP GROUP g bob COUNT 150 STREAMS s >",
        "XREADGROUP GROUP g bob COUNT 3 STREAMS s 0",
        "XACK s g 7-3",
    ] {
        assert!(!matches!(say(from, line), Reply::Error(_)), "{line}");
    }
    let Reply::Bulk(Some(dump)) = say(from, "DUMP s") else { panic!("no dump") };
    let words = [&b"RESTORE"[..], b"s", b"0", &dump].map(<[u8]>::to_vec);
    assert_eq!(to.ask(&words), Reply::Simple("OK".to_owned()));
    for line in [
        "XRANGE s - +",
        "XINFO STREAM s",
        "XINFO GROUPS s",
        "XPENDING s g",
        "XPENDING s g - + 1000",
        "XADD s 7-* a b",
        "XREADGROUP GROUP g alice STREAMS s >",
    ] {
        let [to, from] = [say(to, line), say(from, line)].map(|it| without_times(&it, reference));
        assert_eq!(to, from, "{line}");
    }
}

#[test]
fn a_blocked_stream_read_keeps_waiting_while_the_key_is_not_a_stream() {
    let cluster = Cluster::with_flags(1, &[]);
    let [mut reader, mut writer] = [(); 2].map(|()| Client::connect(cluster.addr(0)));
    let found = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| say(&mut reader, "XREAD BLOCK 0 STREAMS s 0"));
        until("the reader waits", LONG, || {
            let info: String = cluster.ask(0, &["INFO", "clients"]);
            if info.contains("blocked_clients:1\r\n") { Ok(()) } else { Err(info) }
        });
        for line in ["SET s text", "DEL s", "XADD s 1-1 f v"] {
            say(&mut writer, line);
        }
        waiting.join().unwrap()
    });
    assert_eq!(found, say(&mut writer, "XREAD STREAMS s 0"));
}
