//! Tests the `quorate` subcommands `get`, `set`, `del`, `keys`, `shell` and `leases`.

mod versioned;

use std::io::Write as _;
use std::process::{Output, Stdio};

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::LONG;
use crate::quorate::binary;
use crate::{quorate, tool};

fn fed(args: &[&str], input: &[u8]) -> Output {
    let mut command = quorate::command(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn set_get_and_del_work_when_the_first_address_is_down() {
    let mut cluster = Cluster::of(3);
    let dead = cluster.followers()[0];
    cluster.kill(&[dead]);
    let addrs = format!("{},{}", cluster.addr(dead), cluster.addr(cluster.followers()[0]));
    let on = |words: &[&'static str]| [words, &["--db", "3", "--addr", &addrs]].concat();
    for value in ["a,b", "-1", "", " "] {
        quorate::done(&on(&["set", "k", value]));
        assert_eq!(quorate::done(&on(&["get", "k"])), value);
    }
    let bytes: Vec<u8> = (0..=255).collect();
    assert!(fed(&on(&["set", "two words", "--ttl", "999"]), &bytes).status.success());
    assert_eq!(fed(&on(&["get", "two words"]), b"").stdout, bytes);
    assert_eq!(quorate::done(&on(&["keys", "two*"])), "\"two words\"\n");
    assert_eq!([(); 2].map(|()| quorate::done(&on(&["del", "k"]))), ["1\n", "0\n"]);
    assert!(quorate::refused(&on(&["get", "k"])).contains("there is no key k"));
    quorate::done(&on(&["set", "a,b", "v", "--ttl", "1h"]));
    let left = quorate::done(&on(&["shell", "TTL", "a,b"]));
    let left: u32 = left.trim().trim_start_matches("(integer) ").parse().unwrap();
    assert!((3000..=3600).contains(&left), "{left}");
    assert_eq!(quorate::done(&on(&["del", "a,b", "none", "two words"])), "2\n");
    quorate::done(&on(&["set", "k", "v"]));
    assert_eq!(cluster.ask::<i64>(cluster.leader(), &["DBSIZE"]), 0);
}

#[test]
fn the_keys_command_finds_the_largest_key_and_the_hottest_keys_across_all_members() {
    let cluster = Cluster::of(3);
    cluster.tell(0, &["EVAL", "for n = 1, 2500 do redis.call('SET', 'k' .. n, n) end", "0"]);
    cluster.tell(0, &["SETRANGE", "k77", "50000", "x"]);
    for (node, key, times) in [(0, "warm", 1400), (1, "hot", 1000), (2, "hot", 1000)] {
        let mut connection = connect(cluster.addr(node)).unwrap();
        let mut reads = redis::pipe();
        for _ in 0..times {
            reads.add_command(command(&["GET", key]));
        }
        reads.exec(&mut connection).unwrap();
    }
    let keys =
        |words: &[&str]| quorate::done(&[&["keys", "--addr", cluster.addr(0)], words].concat());
    let hottest = keys(&["--hottest", "--limit", "2"]);
    assert_eq!(
        Vec::from_iter(hottest.split_whitespace().skip(1).step_by(2)),
        ["KEY", "hot", "warm"]
    );
    assert!(keys(&["--largest", "--limit", "1"]).ends_with("  k77\n"));
    assert_eq!(
        [&[][..], &["--limit", "1200"]].map(|words| keys(words).lines().count()),
        [2500, 1200]
    );
}

#[test]
fn the_shell_runs_the_lines_of_its_input_until_one_fails() {
    let cluster = Cluster::of(1);
    let input = "\u{feff}# a comment\r\nhset h \"a b\" '\x1b'\r\n\nhgetall h\nget h\ndel h\n";
    let ended = fed(&["shell", "--addr", cluster.addr(0)], input.as_bytes());
    let said = String::from_utf8(ended.stdout).unwrap();
    assert!(said.starts_with("(integer) 1\n1# \"a b\" => \"\\x1b\"\n(error) WRONGTYPE"), "{said}");
    assert!(String::from_utf8(ended.stderr).unwrap().contains("stopped at line 5"));
    assert_eq!((ended.status.code(), cluster.ask::<i64>(0, &["DBSIZE"])), (Some(1), 1));
    let one = |command| quorate::run(&["shell", command, "h", "--addr", cluster.addr(0)]);
    assert_eq!((one("HGETALL").out.lines().count(), one("GET").code), (1, Some(1)));
}

#[test]
fn the_interactive_shell_completes_input_and_keeps_passwords_out_of_its_history() {
    if !tool::is_there(&["python3", "-c", "import pty"]) {
        return;
    }
    let cluster = Cluster::of(1);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/terminal.py");
    let home = cluster.dir().to_str().unwrap();
    tool::output_of(&["python3", script, binary(), cluster.addr(0), home], "", 3 * LONG);
    let history = std::fs::read_to_string(cluster.dir().join(".quorate_history")).unwrap();
    assert!(history.contains("incrby n 5") && !history.contains("hunter2"), "{history}");
}
