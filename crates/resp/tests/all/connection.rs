//! Tests connection handling: fragmented input, backpressure, fairness and memory usage.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::{AclVersion, DEFAULT_USER, StoredUser, User, Users};
use quorate_api::buffers::{Pool, SharedBufferKind};
use quorate_api::limits::{
    COMMAND_BYTES_MAX, OUTPUT_BYTES_PAUSE, PIPELINE_COMMANDS_MAX, REFUSED_BYTES_MAX,
    UNREAD_BYTES_EASY, UNREAD_BYTES_MAX, UNREAD_PAUSE_MS_MAX, UNREAD_STALL_MS_MAX, VALUE_BYTES_MAX,
};
use quorate_resp::Options;

use crate::support::{PIPE_BYTES, TestHarness};

fn world() -> (TestHarness, usize) {
    let mut world = TestHarness::new(Options::default());
    let link = world.connect();
    (world, link)
}

/// Encodes `command` as a RESP array of bulk strings.
pub(crate) fn encode(command: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
    for part in command {
        bytes.extend(format!("${}\r\n", part.len()).bytes());
        bytes.extend_from_slice(part);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// Returns the size of the replies that clients have not read yet, summed over all connections.
fn unread(world: &mut TestHarness) -> usize {
    let other = world.connect();
    let list = String::from_utf8(world.send(other, b"CLIENT LIST\r\n")).unwrap();
    world.hang_up(other);
    let fields = list.split(' ').filter_map(|field| field.strip_prefix("obl="));
    fields.map(|number| number.parse::<usize>().unwrap()).sum()
}

/// Returns a harness whose node stores a 1 MB value, and an MGET that reads the value `times`
/// times.
fn world_with_a_big_value(times: usize) -> (TestHarness, Vec<u8>) {
    let world = TestHarness::new(Options::default());
    world.fake.put(b"big", Bytes::from(vec![b'v'; BIG]));
    let mut command: Vec<&[u8]> = vec![b"MGET"];
    command.resize(times + 1, b"big");
    (world, encode(&command))
}

const BIG: usize = 1_000_000;

/// Returns the numeric field `name` of the first connection, which a second connection reads from
/// `CLIENT LIST`.
fn figure(world: &mut TestHarness, name: &str) -> usize {
    let other = world.connect();
    let list = String::from_utf8(world.send(other, b"CLIENT LIST ID 1\r\n")).unwrap();
    world.hang_up(other);
    let field = list.split(' ').find_map(|field| field.strip_prefix(&format!("{name}=")));
    field.unwrap().parse().unwrap()
}

#[test]
fn a_loading_node_replies_loading_to_data_commands_until_its_data_is_loaded() {
    let mut world = TestHarness::new(Options::default());
    world.fake.is_loading.set(true);
    let link = world.connect();
    let loading =
        b"-LOADING nothing was changed: this node is reading its data back\r\n".as_slice();
    for command in [&b"PING\r\n"[..], b"GET k\r\n", b"SET k v\r\n", b"DBSIZE\r\n"] {
        assert_eq!(world.send(link, command), loading);
    }
    // While the node is loading, a client can still set up its connection, and can poll INFO to
    // learn when to retry.
    assert_eq!(world.send(link, b"SELECT 1\r\nCLIENT SETNAME c\r\n"), b"+OK\r\n+OK\r\n");
    let info = world.send(link, b"INFO persistence\r\n");
    assert!(String::from_utf8(info).unwrap().contains("\r\nloading:1\r\n"));
    let multi = world.send(link, b"MULTI\r\nSET k v\r\nEXEC\r\n");
    let expected = [b"+OK\r\n", loading, b"-EXECABORT "].concat();
    assert!(multi.starts_with(&expected), "{}", multi.escape_ascii());
    assert_eq!(world.fake.submitted.get(), 0);
    world.fake.is_loading.set(false);
    assert_eq!(world.send(link, b"PING\r\nSET k v\r\nGET k\r\n"), b"+PONG\r\n+OK\r\n$1\r\nv\r\n");
}

#[test]
fn a_command_that_redis_serves_while_loading_waits_for_the_data() {
    for (command, expected) in [
        ("SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n"),
        ("PUBLISH news hello", ":0\r\n"),
        ("PUBSUB NUMPAT", ":0\r\n"),
        ("WATCH k", "+OK\r\n"),
        ("CONFIG SET slowlog-max-len 7", "+OK\r\n"),
        ("CLIENT LIST", "$"),
        ("ACL USERS", "*1\r\n"),
        ("AUTH nobody secret", "-WRONGPASS "),
        // A node knows whether it supports LASTSAVE and SHUTDOWN only once it has loaded its data.
        ("LASTSAVE", "-ERR unknown command"),
        ("SHUTDOWN", "-ERR unknown command"),
    ] {
        let mut world = TestHarness::new(Options::default());
        world.fake.is_loading.set(true);
        let link = world.connect();
        assert_eq!(world.send(link, format!("{command}\r\n").as_bytes()), b"", "{command}");
        world.advance_ms(5000);
        assert_eq!(world.receive(link), b"", "{command}");
        world.fake.is_loading.set(false);
        world.advance_ms(20);
        let reply = String::from_utf8(world.receive(link)).unwrap();
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
}

#[test]
fn on_an_unlocked_node_the_default_user_keeps_all_permissions_after_an_acl_change() {
    for (is_unlocked, expected) in [(true, &b"+OK\r\n"[..]), (false, b"-NOPERM ")] {
        let password = Some("file".to_owned());
        let mut world = TestHarness::new(Options { password, is_unlocked, ..Options::default() });
        let link = world.connect();
        assert_eq!(world.send(link, b"AUTH file\r\nSET k v\r\n"), b"+OK\r\n+OK\r\n");
        let (mut users, mut user) = (Users::default(), User::default());
        for rule in ["on", ">new", "~*", "+get"] {
            user.set(rule.as_bytes()).unwrap();
        }
        let name = Bytes::from_static(DEFAULT_USER);
        users.put(StoredUser { name, user, born: 100, acl_version: AclVersion(100), changed: 100 });
        // The node now learns of the ACL change, which after a restart may be the last entry that
        // it loads from the log.
        world.fake.roster.follow(&Arc::new(users));
        let answer = world.send(link, b"SET k v\r\n");
        assert!(answer.starts_with(expected), "{is_unlocked}: {}", answer.escape_ascii());
    }
}

#[test]
fn input_sent_byte_by_byte_gets_the_same_replies_as_input_sent_at_once() {
    let mut input = Vec::new();
    input.extend(encode(&[b"SET", b"k", b"a\r\nb"]));
    input.extend(b"MULTI\r\nPING 'x y'\r\n");
    input.extend(encode(&[b"GET", b"k"]));
    input.extend(b"EXEC\r\nHELLO 3\r\n");
    input.extend(encode(&[b"GET", b"nosuch"]));
    input.extend(b"WATCH k\r\nINFO cluster\r\nCLIENT REPLY SKIP\r\nPING\r\nPING\r\n*x\r\n");
    let (mut whole, link) = world();
    let expected = whole.send(link, &input);
    assert!(expected.ends_with(b"+PONG\r\n-ERR Protocol error: invalid multibulk length\r\n"));
    let (mut pieces, link) = world();
    let mut received = Vec::new();
    for byte in &input {
        received.extend(pieces.send(link, &[*byte]));
    }
    assert_eq!(received.escape_ascii().to_string(), expected.escape_ascii().to_string());
    assert!(pieces.is_closed(link) && whole.is_closed(link));
}

#[test]
fn a_drained_socket_is_read_only_once_in_each_poll() {
    let (mut world, link) = world();
    let (turns, empty_reads) = (world.turns, world.empty_reads());
    world.fake.hold();
    assert_eq!(world.send(link, b"SET k v\r\n"), b"");
    world.release(1);
    assert_eq!(world.receive(link), b"+OK\r\n");
    assert_eq!(world.empty_reads() - empty_reads, world.turns - turns);
}

#[test]
fn the_rest_of_a_command_is_read_when_it_arrives_after_a_stall_has_ended() {
    let large = encode(&[b"SET", b"large", &vec![b'v'; 4 * PIPE_BYTES]]);
    for received_bytes in [0, 1, 30, 1000, PIPE_BYTES / 2] {
        let (mut world, link) = world();
        let (start, rest) = large.split_at(received_bytes);
        // A full pipeline stalls the session, which then reads ahead until the socket is drained.
        world.fake.hold();
        world.push(link, &b"SET k v\r\n".repeat(PIPELINE_COMMANDS_MAX));
        assert_eq!(world.push(link, start), start.len());
        world.release(PIPELINE_COMMANDS_MAX);
        assert_eq!(world.receive(link).len(), b"+OK\r\n".len() * PIPELINE_COMMANDS_MAX);

        assert_eq!(world.push(link, rest), rest.len(), "after {received_bytes} bytes");
        world.release(1);
        assert_eq!(world.receive(link), b"+OK\r\n", "after {received_bytes} bytes");
    }
}

#[test]
fn a_large_value_arrives_and_leaves_again() {
    let (mut world, link) = world();
    let value: Vec<u8> = (0..VALUE_BYTES_MAX).map(|at| u8::try_from(at % 251).unwrap()).collect();
    assert_eq!(world.send(link, &encode(&[b"SET", b"k", &value])), b"+OK\r\n");
    let expected = [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat();
    assert!(world.send(link, &encode(&[b"GET", b"k"])) == expected);
    // The connection has released its input buffer.
    assert_eq!((figure(&mut world, "qbuf"), figure(&mut world, "qbuf-free")), (0, 0));
}

#[test]
fn a_large_value_needs_few_polls() {
    let (mut world, link) = world();
    let input = encode(&[b"SET", b"k", &vec![b'x'; 8 << 20]]);
    let before = world.turns;
    assert_eq!(world.send(link, &input), b"+OK\r\n");
    let pieces = input.len() / PIPE_BYTES;
    assert!(world.turns - before < pieces * 3, "{} turns", world.turns - before);
}

#[test]
fn an_announced_value_reserves_at_most_twice_the_received_bytes() {
    let (mut world, link) = world();
    let header = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES_MAX}\r\n");
    assert!(world.send(link, header.as_bytes()).is_empty());
    assert!(figure(&mut world, "qbuf-free") <= 64 * 1024);
    let sent = 1 << 20;
    assert!(world.send(link, &vec![b'x'; sent]).is_empty());
    assert!(figure(&mut world, "qbuf") >= sent);
    assert!(figure(&mut world, "qbuf-free") <= sent + 64 * 1024);
}

#[test]
fn a_client_that_does_not_read_costs_bounded_memory() {
    let (mut world, link) = world();
    world.fake.put(b"k", Bytes::from(vec![b'v'; 5_000]));
    let get = encode(&[b"GET", b"k"]);
    let input = get.repeat(30_000);
    let pushed = world.push(link, &input);
    assert!(pushed < input.len(), "the socket was read although nothing was");
    assert!(figure(&mut world, "obl") <= UNREAD_BYTES_EASY + OUTPUT_BYTES_PAUSE);
    assert!(world.fake.submitted.get() <= PIPELINE_COMMANDS_MAX);
    // Once the client starts reading, it receives every reply, complete and in order.
    let mut received = 0;
    let mut sent = pushed;
    loop {
        sent += world.push(link, &input[sent..]);
        let some = world.receive_some(link, PIPE_BYTES).len();
        received += some;
        if some == 0 && sent == input.len() {
            break;
        }
    }
    assert_eq!(received, 30_000 * (b"$5000\r\n".len() + 5_000 + 2));
}

#[test]
fn replies_queued_behind_a_pending_reply_use_bounded_memory() {
    let (mut world, link) = world();
    world.fake.hold();
    let mut input = b"GET k\r\n".to_vec();
    input.extend(b"COMMAND DOCS\r\n".repeat(400));
    world.push(link, &input);
    let commands = usize::try_from(world.server.stats().commands).unwrap();
    assert!(commands < 200, "{commands} commands were executed");
    world.release(usize::MAX);
    assert!(!world.receive(link).is_empty());
}

#[test]
fn no_more_commands_are_submitted_than_the_pipeline_holds() {
    let (mut world, link) = world();
    world.fake.hold();
    let count = PIPELINE_COMMANDS_MAX + 5_000;
    let input = encode(&[b"GET", b"k"]).repeat(count);
    let pushed = world.push(link, &input);
    assert_eq!(world.fake.submitted.get(), PIPELINE_COMMANDS_MAX);
    world.release(10);
    assert_eq!(world.fake.submitted.get(), PIPELINE_COMMANDS_MAX + 10);
    world.release(usize::MAX);
    let mut received = world.send(link, &input[pushed..]);
    received.extend(world.receive(link));
    assert_eq!(received.len() + 50, count * 5 + 50, "every command was answered once");
}

#[test]
fn long_pipelines_that_mix_sort_and_sort_store_are_answered_completely() {
    let (mut world, link) = world();
    let (read, write) = (b"SORT l\r\n".as_slice(), b"SORT l STORE x\r\n".as_slice());
    for pipeline in [&[read, write][..], &[write, read, read]] {
        let replies = world.send(link, &pipeline.concat().repeat(1_000));
        let lines = replies.iter().filter(|byte| **byte == b'\n').count();
        assert_eq!(lines, 1_000 * pipeline.len());
    }
    assert_eq!(world.send(link, b"GET k\r\n"), b"$-1\r\n");
}

#[test]
fn a_busy_connection_lets_others_have_their_turn() {
    let (mut world, link) = world();
    let before = world.turns;
    let input = b"PING\r\n".repeat(10_000);
    let received = world.send(link, &input);
    assert_eq!(received.len(), 10_000 * 7);
    assert!(world.turns - before >= 10_000 / 1024, "turns are bounded");
}

#[test]
fn a_large_reply_lets_others_have_their_turn() {
    let (mut world, get) = world_with_a_big_value(20);
    // The pipe is large enough for the whole reply, so the client never slows the connection down.
    let link = world.connect_with(64 << 20);
    let before = world.turns;
    world.push(link, &get);
    let turns = world.turns - before;
    assert!(turns > 20, "{turns} turns for 20 MB");
    assert_eq!(world.receive(link).len(), 5 + 20 * (b"$1000000\r\n".len() + BIG + 2));
    assert_eq!(unread(&mut world), 0);
}

/// Writes all of `input` before it reads anything, as most clients do with a pipeline.
pub(crate) fn write_whole(world: &mut TestHarness, link: usize, input: &[u8]) {
    let mut sent = 0;
    while sent < input.len() {
        let pushed = world.push(link, &input[sent..]);
        sent += pushed;
        if pushed == 0 {
            world.advance_ms(UNREAD_PAUSE_MS_MAX);
            assert!(!world.is_gone(link), "cut with {} bytes unsent", input.len() - sent);
        }
        assert!(world.clock_ms() < UNREAD_STALL_MS_MAX, "it stands still after {sent} bytes");
    }
}

#[test]
fn a_pipeline_that_is_written_whole_before_it_is_read_is_answered() {
    let (mut world, link) = world();
    world.fake.put(b"k", Bytes::from(vec![b'v'; 5_000]));
    write_whole(&mut world, link, &encode(&[b"GET", b"k"]).repeat(40_000));
    assert_eq!(world.receive(link).len(), 40_000 * (b"$5000\r\n".len() + 5_000 + 2));
    // The pipeline contains a read with a large reply, followed by a write of a large value.
    world.fake.put(b"k", Bytes::from(vec![b'v'; 10 << 20]));
    let set = encode(&[b"SET", b"other", &vec![b'x'; 20 << 20]]);
    write_whole(&mut world, link, &[encode(&[b"GET", b"k"]), set].concat());
    let received = world.receive(link);
    assert_eq!(received.len(), b"$10485760\r\n".len() + (10 << 20) + b"\r\n+OK\r\n".len());
    assert_eq!(unread(&mut world), 0);
}

#[test]
fn a_connection_with_few_unread_reply_bytes_is_not_counted_in_mem_clients_normal() {
    let (mut world, other) = world();
    world.fake.put(b"k", Bytes::from(vec![b'v'; 3_900]));
    let link = world.connect();
    world.push(link, &encode(&[b"GET", b"k"]).repeat((PIPE_BYTES + 100_000) / 3_900));
    while unread(&mut world) > 60_000 {
        world.receive_some(link, 10_000);
    }
    assert!(unread(&mut world) > 0);
    let info = String::from_utf8(world.send(other, b"INFO memory\r\n")).unwrap();
    assert!(info.contains("mem_clients_normal:0\r"), "{info}");
}

#[test]
fn a_command_that_is_too_large_is_refused_and_the_connection_stays_open() {
    let (mut world, link) = world();
    let large = vec![b'x'; VALUE_BYTES_MAX + 1];
    let set = encode(&[b"SET", b"k", &large]);
    let received = world.send(link, &[&set, b"GET k\r\n".as_slice()].concat());
    let text = String::from_utf8(received).unwrap();
    let expected =
        "-ERR nothing was changed: an argument has 33554433 bytes, but the limit is 33554432; ";
    assert!(text.starts_with(expected) && text.ends_with("\r\n$-1\r\n"), "{text}");
    // The arguments of this MSET exceed the size limit only in total. Rejecting the MSET must also
    // abort its transaction.
    let part = vec![b'x'; 1 << 20];
    let mut mset: Vec<&[u8]> = vec![b"MSET"];
    mset.extend([b"key".as_slice(), &part].repeat(50));
    let input = [b"MULTI\r\nINCR n\r\n", encode(&mset).as_slice(), b"EXEC\r\nGET n\r\n"].concat();
    let text = String::from_utf8(world.send(link, &input)).unwrap();
    assert!(
        text.contains("-ERR nothing was changed: a command can have at most 41943040 bytes"),
        "{text}"
    );
    assert!(text.contains("-EXECABORT") && text.ends_with("\r\n$-1\r\n"), "{text}");
    assert_eq!((figure(&mut world, "qbuf"), figure(&mut world, "qbuf-free")), (0, 0));
}

#[test]
fn a_protocol_error_reaches_a_client_that_is_still_writing() {
    let (mut world, link) = world();
    let input = [format!("*1\r\n${}\r\n", REFUSED_BYTES_MAX + 1).as_bytes(), &vec![b'x'; 10 << 20]]
        .concat();
    assert_eq!(world.push(link, &input), input.len());
    assert_eq!(world.receive(link), b"-ERR Protocol error: invalid bulk length\r\n");
    assert!(world.is_closed(link) && !world.is_gone(link));
    // The server drops the connection after a timeout, even if the client never closes its side.
    world.advance_ms(5_000);
    assert!(world.is_gone(link));
}

#[test]
fn a_transaction_above_half_of_the_buffer_pool_is_refused_and_the_refusal_recorded() {
    let buffers = Pool::with_limit(2 * COMMAND_BYTES_MAX);
    let mut world = TestHarness::new(Options { buffers: buffers.clone(), ..Options::default() });
    let link = world.connect();
    let big = encode(&[b"SET", b"k", &vec![b'x'; COMMAND_BYTES_MAX / 3]]);
    assert_eq!(world.send(link, b"MULTI\r\n"), b"+OK\r\n");
    assert_eq!(world.send(link, &big), b"+QUEUED\r\n");
    assert_eq!(world.send(link, &big), b"+QUEUED\r\n");
    assert!(world.send(link, &big).starts_with(b"-ERR a transaction can have at most"));
    assert_eq!(buffers.take_refusals(), [SharedBufferKind::LargeRequests]);
    assert!(world.send(link, b"EXEC\r\n").starts_with(b"-EXECABORT"));
    assert_eq!(world.send(link, b"PING\r\n"), b"+PONG\r\n");
}

#[test]
fn a_client_that_has_gone_is_forgotten_even_while_it_waits() {
    let (mut world, link) = world();
    world.fake.hold();
    assert!(world.send(link, b"GET k\r\n").is_empty());
    assert_eq!(world.server.stats().connections, 1);
    world.hang_up(link);
    world.release(usize::MAX);
    assert!(world.is_closed(link));
    assert_eq!(world.server.stats().connections, 0);
}

#[test]
fn answers_that_come_one_by_one_wake_the_connection_each_time() {
    let (mut world, link) = world();
    world.fake.hold();
    assert!(world.send(link, &b"INCR k\r\n".repeat(3)).is_empty());
    for answer in [":1\r\n", ":2\r\n", ":3\r\n"] {
        world.release(1);
        assert_eq!(world.receive(link), answer.as_bytes());
    }
}

#[test]
fn script_kill_replies_after_earlier_commands() {
    let (mut world, link) = world();
    world.fake.hold();
    assert!(world.send(link, b"INCR k\r\nSCRIPT KILL\r\nPING\r\n").is_empty());
    world.release(usize::MAX);
    assert_eq!(world.receive(link), b":1\r\n+OK\r\n+PONG\r\n");
}

#[test]
fn an_idle_connection_holds_no_buffers() {
    let (mut world, link) = world();
    assert_eq!(world.send(link, b"PING\r\n"), b"+PONG\r\n");
    assert_eq!((figure(&mut world, "tot-mem"), figure(&mut world, "qbuf-free")), (0, 0));
}

#[test]
fn a_read_whose_reply_is_too_large_reports_that_and_no_unknown_outcome() {
    let (mut world, get) = world_with_a_big_value(UNREAD_BYTES_MAX / BIG + 1);
    let link = world.connect();
    let received = world.send(link, &get);
    assert!(
        received.starts_with(b"-ERR the reply would exceed 268435456 bytes; request less"),
        "{}",
        received[..received.len().min(100)].escape_ascii()
    );
    assert_eq!(world.send(link, b"PING\r\n"), b"+PONG\r\n");
}

#[test]
fn a_hung_subscriber_buffers_one_message_and_is_closed_when_its_subscription_is_cut() {
    let mut world = TestHarness::new(Options::default());
    let (slow, quick, publisher) = (world.connect(), world.connect(), world.connect());
    for link in [slow, quick] {
        world.send(link, b"SUBSCRIBE a\r\n");
    }
    let payload = vec![b'x'; BIG];
    let publish = encode(&[b"PUBLISH", b"a", &payload]);
    for _ in 0..5 {
        assert_eq!(world.send(publisher, &publish), b":2\r\n");
        let heard = world.receive(quick);
        let expected = [b"*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1000000\r\n", &payload[..], b"\r\n"];
        assert!(heard == expected.concat());
    }
    let waiting = figure(&mut world, "obl");
    assert!((BIG - 2 * PIPE_BYTES..BIG + PIPE_BYTES).contains(&waiting), "{waiting}");
    world.fake.channels.cut();
    world.settle();
    assert!(world.is_gone(slow));
}

#[test]
fn large_dumps_restores_and_lists_are_left_to_the_worker_and_keep_their_order() {
    let mut world = TestHarness::new(Options::default());
    let (link, value) = (world.connect(), vec![b'x'; 100_000]);
    world.send(link, &encode(&[b"SET", b"k", &value]));
    let dump = world.send(link, b"DUMP k\r\n");
    let multi = world.send(link, b"MULTI\r\nPING\r\nGET none\r\nDUMP k\r\nEXEC\r\n");
    assert!(multi.ends_with(&[b"*3\r\n+PONG\r\n$-1\r\n", &dump[..]].concat()));
    assert_eq!(world.jobs, 2);
    let payload = &dump[b"$100016\r\n".len()..dump.len() - 2];
    let restores =
        [&payload[2..], payload].map(|it| encode(&[b"RESTORE", b"to", b"0", it, b"REPLACE"]));
    let replies =
        world.send(link, &[b"GET to\r\n", &restores.concat()[..], b"GET to\r\n"].concat());
    let start = b"$-1\r\n-ERR DUMP payload version or checksum are wrong\r\n+OK\r\n$100000\r\n";
    assert!(replies == [start, &value[..], b"\r\n"].concat());
    assert_eq!(world.jobs, 4);
    let many = encode(&[&[&b"MGET"[..]], &vec![&b"none"[..]; 40_000][..]].concat());
    let replies = world.send(link, &[&many[..], b"MGET none\r\n"].concat());
    assert!(replies == format!("*40000\r\n{}*1\r\n$-1\r\n", "$-1\r\n".repeat(40_000)).as_bytes());
    assert_eq!(world.jobs, 5);
}

#[test]
fn restore_payloads_that_add_up_in_a_transaction_or_pipeline_use_the_worker_thread() {
    let (mut world, link) = world();
    let payload = |bytes| quorate_rdb::dump(&[quorate_rdb::ValuePiece::String(vec![b'x'; bytes])]);
    let [restore, long] =
        [1000, 4000].map(|bytes| encode(&[b"RESTORE", b"to", b"0", &payload(bytes), b"REPLACE"]));
    assert_eq!((world.send(link, &restore), world.jobs), (b"+OK\r\n".to_vec(), 0));
    assert_eq!((world.send(link, &restore.repeat(3)), world.jobs), (b"+OK\r\n".repeat(3), 1));
    let multi = [b"MULTI\r\n", &restore.repeat(3)[..], b"EXEC\r\nPING\r\n"].concat();
    assert!(world.send(link, &multi).ends_with(b"*3\r\n+OK\r\n+OK\r\n+OK\r\n+PONG\r\n"));
    assert_eq!(world.jobs, 2);

    // In one event loop iteration, the clients send more jobs than the worker thread accepts at
    // once.
    let links: Vec<_> = (0..10).map(|_| world.connect()).collect();
    links.iter().for_each(|link| world.push_unsettled(*link, &long));
    world.settle();
    assert!(links.iter().all(|link| world.receive(*link) == b"+OK\r\n"));
    assert_eq!(world.jobs, 12);
}

#[test]
fn subscribe_with_many_channels_is_all_or_nothing_and_spans_several_polls() {
    let mut world = TestHarness::new(Options::default());
    let (link, publisher) = (world.connect_with(1 << 20), world.connect());
    let names: Vec<String> = (1..=3000).map(|n| format!("{n:04}")).collect();
    let told = |word: &str, count: fn(usize) -> usize| {
        let one =
            |n| format!("*3\r\n${}\r\n{word}\r\n$4\r\n{n:04}\r\n:{}\r\n", word.len(), count(n));
        (1..=3000).map(one).collect::<String>().into_bytes()
    };
    let all = format!("SUBSCRIBE {}", names.join(" "));
    world.send(link, b"SUBSCRIBE 0001\r\n");
    assert!(
        world.send(link, format!("{all} fail:full\r\n").as_bytes()).starts_with(b"-OVERLOADED")
    );
    assert_eq!(world.send(publisher, b"PUBLISH 0001 m\r\nPUBLISH 0002 m\r\n"), b":1\r\n:0\r\n");
    world.receive(link);
    let before = world.turns;
    let replies = world.send(link, format!("{all}\r\nUNSUBSCRIBE\r\n").as_bytes());
    assert!(replies == [told("subscribe", |n| n), told("unsubscribe", |n| 3000 - n)].concat());
    assert!(world.turns - before >= 10);
}

#[test]
fn blpop_pops_nothing_for_a_disconnected_client_however_much_input_follows_it() {
    let value = vec![b'v'; 100_000];
    for behind in [0, 1, 100, 400] {
        let (mut world, worker) = world();
        let more = encode(&[b"SET", b"heartbeat", &value]).repeat(behind);
        let sent = [b"BLPOP jobs 0\r\n", &more[..]].concat();
        assert_eq!(world.push(worker, &sent), sent.len());
        // If too much input follows the blocked command, the command returns nil as if it had timed
        // out.
        assert_eq!(world.receive(worker).starts_with(b"*-1\r\n+OK\r\n"), behind == 400);
        world.hang_up(worker);
        assert!(world.is_gone(worker), "{behind}");
        let other = world.connect();
        assert_eq!(world.send(other, b"SET jobs job\r\n"), b"+OK\r\n");
        assert_eq!(world.send(other, b"GET jobs\r\n"), b"$3\r\njob\r\n", "{behind}");
    }
}

#[test]
fn pipelining_publishers_build_no_backlog_for_a_subscriber_whose_socket_has_space() {
    const PUBLISHERS: usize = 8;
    const MESSAGES: usize = 300;
    let mut world = TestHarness::new(Options::default());
    let subscriber = world.connect_with(64 << 20);
    world.send(subscriber, b"SUBSCRIBE c\r\n");
    let payload = [b'x'; 10_000];
    let pipeline = encode(&[b"PUBLISH", b"c", &payload]).repeat(MESSAGES);
    let publishers = [(); PUBLISHERS].map(|()| world.connect_with(pipeline.len()));
    for publisher in publishers {
        world.push_unsettled(publisher, &pipeline);
    }
    world.settle();

    let message = encode(&[b"message", b"c", &payload]);
    assert_eq!(world.receive(subscriber).len(), PUBLISHERS * MESSAGES * message.len());
    // Each publisher yields after 64 KiB, which is seven messages.
    assert_eq!(world.fake.channels.longest_queue.get(), PUBLISHERS * 7);
}

#[test]
fn deferred_pubsub_replies_keep_their_order() {
    let commands: &[u8] =
        b"PUBLISH a 1\r\nPING\r\nPUBLISH b 2\r\nGET k\r\nPUBLISH a 3\r\nPUBSUB NUMSUB a\r\n\
        MULTI\r\nPUBLISH a 4\r\nPING\r\nPUBSUB CHANNELS\r\nEXEC\r\nPING\r\n\
        MULTI\r\nSET k v\r\nPUBLISH a 5\r\nGET k\r\nEXEC\r\n\
        CLIENT REPLY SKIP\r\nPUBLISH a 6\r\nPING\r\n";
    let [quick, slow] = [false, true].map(|is_slow| {
        let (mut world, link) = world();
        world.fake.channels.is_slow.set(is_slow);
        let listener = world.connect();
        world.send(listener, b"SUBSCRIBE a\r\n");
        let replies = world.send(link, commands);
        let stats = String::from_utf8(world.send(link, b"INFO commandstats\r\n")).unwrap();
        let calls: Vec<_> = stats.lines().skip(1).filter_map(|it| it.split(',').next()).collect();
        (replies.escape_ascii().to_string(), world.receive(listener), calls.join(" "))
    });
    assert_eq!(quick, slow);
    assert!(slow.0.contains(r"*3\r\n:1\r\n+PONG\r\n*1\r\n$1\r\na\r\n+PONG"), "{}", slow.0);
}
