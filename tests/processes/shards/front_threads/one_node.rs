//! Tests that moving a connection changes nothing that its client or an administrator observes.
//! The cases of each test share one node, to save time.

use quorate_env::real::Executor;
use quorate_sim::client::within;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{
    BURST, FRONT_CONNECTIONS, THREADS, check_metric, expect, expect_burst, move_to_front,
    move_to_main, open_on_front, stop_cleanly, wait_until_fronts_are_empty,
};
use crate::cluster::SHARDS;
use crate::patience::{LONG, until};
use crate::shards::machines::alone;
use crate::tls;
use crate::tracking::Connection;

const MOVES: [fn(&str, &mut Connection); 2] = [move_to_front, move_to_main];
const NO_PERMISSION: &str = "NOPERM No permissions to access a key";
/// How often a case repeats a race between two threads.
const RACES: usize = 5;

#[test]
fn a_connection_keeps_its_state_when_it_moves_between_main_and_front_threads() {
    let (certificate, key) = (tls::file("server.pem"), tls::file("server.key"));
    let flags = ["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key];
    let mut cluster = alone(&[THREADS, SHARDS, &flags].concat());
    let addr = cluster.addr(0);
    database_protocol_name_and_login_survive(addr);
    check_metric(addr, "quorate_front_threads", 2).unwrap();
    watches_survive(addr);
    a_partly_queued_transaction_survives(addr);
    scripts_are_known_on_every_thread(addr);
    a_client_may_write_a_huge_pipeline_before_it_reads(addr);
    a_tls_session_survives(addr);
    stop_cleanly(&mut cluster, 0);
}

#[test]
fn administrative_commands_reach_connections_on_front_threads() {
    let mut cluster = alone(&[THREADS, SHARDS].concat());
    let addr = cluster.addr(0);
    let admin = &mut Connection::open(addr, "3");
    a_blocked_client_is_listed_and_unblocked(addr, admin);
    for _ in 0..RACES {
        nothing_executes_after_a_kill(addr, admin);
        a_killed_client_pops_nothing(addr, admin);
        a_deleted_user_does_not_stay_blocked(addr, admin);
        a_pipeline_executes_although_its_client_closes(addr, admin);
        no_write_executes_during_a_pause(addr, admin);
    }
    a_change_of_permissions_applies_at_once_and_denials_are_logged(addr, admin);
    commands_are_monitored_and_logged_as_slow(addr, admin);
    commands_are_counted_until_a_reset(addr, admin);
    invalidations_are_redirected(addr, admin);

    // A blocked client must not prevent the shutdown.
    let mut client = open_on_front(addr);
    client.send("BLPOP queue 0");
    wait_until_blocked(admin, &client);
    stop_cleanly(&mut cluster, 0);
}

/// Repeats `command` until its reply contains `text`, and returns that reply.
#[track_caller]
fn wait_for_text(admin: &mut Connection, command: &str, text: &str) -> String {
    until(&format!("{command} shows {text}"), LONG, || {
        admin.send(command);
        let reply = admin.receive();
        if reply.contains(text) { Ok(reply) } else { Err(reply) }
    })
}

#[track_caller]
fn wait_until_blocked(admin: &mut Connection, client: &Connection) -> String {
    wait_for_text(admin, &format!("CLIENT LIST ID {}", client.id), " flags=b ")
}

fn database_protocol_name_and_login_survive(addr: &str) {
    let client = &mut Connection::open(addr, "3");
    expect(client, "ACL SETUSER app on >secret ~app:* +@all", "OK");
    expect(client, "AUTH app secret; CLIENT SETNAME worker", "OK; OK");
    for (db, move_connection) in (1..).zip(MOVES) {
        expect(client, &format!("SELECT {db}; ZADD app:scores {db} m"), "OK; 1");
        move_connection(addr, client);
        // RESP2 would return a flat list.
        expect(client, "ZRANGE app:scores 0 -1 WITHSCORES", &format!("[[m {db}]]"));
        expect(client, "GET other", NO_PERMISSION);
    }
    expect(client, "CLIENT GETNAME; ACL WHOAMI", "worker; app");
}

fn watches_survive(addr: &str) {
    for (interference, result) in [("SET unwatched 5", "[2]"), ("SET watched 5", "nil")] {
        let [mut client, mut other] = [(); 2].map(|()| Connection::open(addr, "3"));
        for move_connection in MOVES {
            expect(&mut client, "SET watched 1; WATCH watched", "OK; OK");
            expect(&mut other, interference, "OK");
            move_connection(addr, &mut client);
            expect(&mut client, "MULTI; INCR watched; EXEC", &format!("OK; QUEUED; {result}"));
        }
    }
}

fn a_partly_queued_transaction_survives(addr: &str) {
    let subscriber = &mut Connection::open(addr, "3");
    expect(subscriber, "SUBSCRIBE news", ">[subscribe news 1]");
    let client = &mut open_on_front(addr);
    expect(client, "MULTI; INCR queued; PUBLISH news hello", "OK; QUEUED; QUEUED");
    wait_until_fronts_are_empty(addr);
    // Outside of a transaction, this many data commands would move the connection again.
    for _ in 0..3 {
        expect_burst(client, "INCR queued", "QUEUED");
    }
    client.send("EXEC");
    let reply = client.receive();
    assert!(
        reply.starts_with("[1 ") && reply.ends_with(&format!(" {}]", 3 * BURST + 1)),
        "{reply}"
    );
    assert_eq!(subscriber.receive(), ">[message news hello]");
}

fn scripts_are_known_on_every_thread(addr: &str) {
    let scripts = [
        ("return KEYS[1]", "4a2267357833227dd98abdedb8cf24b15a986445"),
        ("return redis.call('GET',KEYS[1])", "620cd258c2c9c88c9d10db67812ccf663d96bdc6"),
    ];
    let client = &mut Connection::open(addr, "3");
    // These keys are in different shards, so only the router can supply the script's body.
    expect(client, "SET a a; SET b b", "OK; OK");
    for ((body, sha), move_connection) in scripts.into_iter().zip(MOVES) {
        expect(client, &format!(r#"EVAL "{body}" 1 a"#), "a");
        move_connection(addr, client);
        expect(client, &format!("MULTI; EVALSHA {sha} 1 b; EXEC"), "OK; QUEUED; [b]");
    }
    move_to_front(addr, client);
    // A script without keys runs in the root group, whose member is on the main thread.
    expect(client, r#"GET a; EVAL "return 7" 0; GET b"#, "a; 7; b");
}

fn a_client_may_write_a_huge_pipeline_before_it_reads(addr: &str) {
    // Each half exceeds the socket buffers, so the connection must move with unsent replies.
    const PAIRS: usize = 500;
    let text = "x".repeat(32_000);
    let half = format!("INCR piped; ECHO {text}; ").repeat(PAIRS);
    let client = &mut open_on_front(addr);
    client.send(&format!("{half}PUBLISH unheard 1; {half}PING"));
    for count in 1..=2 * PAIRS {
        assert_eq!(client.receive(), count.to_string());
        assert!(client.receive() == text, "ECHO number {count} has a wrong reply");
        if count == PAIRS {
            assert_eq!(client.receive(), "0");
        }
    }
    assert_eq!(client.receive(), "PONG");
}

fn a_tls_session_survives(addr: &str) {
    let (env, executor) = (tls::secured(), Executor::new().unwrap());
    let mut stream = executor.run(async { env.net.connect(addr).await.unwrap() });
    let mut exchange = |commands: &str, expected: &str| {
        let mut replies = vec![0; expected.len()];
        let round_trip = async {
            stream.write_all(commands.as_bytes()).await?;
            stream.flush().await?;
            stream.read_exact(&mut replies).await
        };
        executor.run(within(&env, LONG, round_trip)).expect("the node replies in time").unwrap();
        assert_eq!(String::from_utf8_lossy(&replies), expected);
    };
    wait_until_fronts_are_empty(addr);
    until("the TLS connection moves to a front thread", LONG, || {
        exchange(&"PING\r\n".repeat(BURST), &"+PONG\r\n".repeat(BURST));
        check_metric(addr, FRONT_CONNECTIONS, 1)
    });
    // The value spans several TLS records, which arrive while the connection returns.
    let value = "v".repeat(60_000);
    exchange(
        &format!("INCR tls\r\nCLIENT SETNAME tls\r\nAPPEND tls {value}\r\n"),
        ":1\r\n+OK\r\n:60001\r\n",
    );
    wait_until_fronts_are_empty(addr);
}

fn a_blocked_client_is_listed_and_unblocked(addr: &str, admin: &mut Connection) {
    let client = &mut open_on_front(addr);
    for (reason, expected) in [("TIMEOUT", "nil"), ("ERROR", "UNBLOCKED")] {
        client.send("BLPOP queue 0");
        let line = wait_until_blocked(admin, client);
        assert!(line.contains(" cmd=blpop "), "{line}");
        wait_for_text(admin, "INFO clients", "blocked_clients:1");
        check_metric(addr, FRONT_CONNECTIONS, 1).unwrap();
        expect(admin, &format!("CLIENT UNBLOCK {} {reason}", client.id), "1");
        let reply = client.receive();
        assert!(reply.starts_with(expected), "{reply}");
    }
    client.send("BLPOP queue 0");
    wait_until_blocked(admin, client);
    expect(admin, "RPUSH queue job", "1");
    assert_eq!(client.receive(), "[queue job]");
}

fn nothing_executes_after_a_kill(addr: &str, admin: &mut Connection) {
    let client = &mut open_on_front(addr);
    expect(admin, &format!("CLIENT KILL ID {}", client.id), "1");
    expect(client, "SET killed 1", "(nothing)");
    wait_until_fronts_are_empty(addr);
    // Unlike a read, this write is ordered after any SET that the shard has received.
    expect(admin, "DEL killed", "0");
}

fn a_killed_client_pops_nothing(addr: &str, admin: &mut Connection) {
    let client = &mut open_on_front(addr);
    client.send("BLPOP queue 0");
    wait_until_blocked(admin, client);
    expect(admin, &format!("CLIENT KILL ID {}; RPUSH queue job", client.id), "1; 1");
    wait_until_fronts_are_empty(addr);
    expect(admin, "LPOP queue", "job");
}

fn a_deleted_user_does_not_stay_blocked(addr: &str, admin: &mut Connection) {
    expect(admin, "ACL SETUSER worker on >secret ~* +@all", "OK");
    let client = &mut Connection::open(addr, "3");
    expect(client, "AUTH worker secret", "OK");
    move_to_front(addr, client);
    client.send("BLPOP queue 0");
    expect(admin, "ACL DELUSER worker", "1");
    wait_until_fronts_are_empty(addr);
}

fn a_pipeline_executes_although_its_client_closes(addr: &str, admin: &mut Connection) {
    Connection::open(addr, "3").send(&["INCR unread"; 200].join("; "));
    // CLIENT ID keeps the polling connection on the main thread.
    until("the whole pipeline has executed", LONG, || {
        admin.send("CLIENT ID; GET unread");
        let (_, count) = (admin.receive(), admin.receive());
        if count == "200" { Ok(()) } else { Err(count) }
    });
    expect(admin, "DEL unread", "1");
}

fn no_write_executes_during_a_pause(addr: &str, admin: &mut Connection) {
    let client = &mut open_on_front(addr);
    expect(admin, "CLIENT PAUSE 600000 WRITE", "OK");
    client.send("SET paused 1");
    wait_until_blocked(admin, client);
    expect(admin, "GET paused", "nil");
    expect(admin, "CLIENT UNPAUSE", "OK");
    assert_eq!(client.receive(), "OK");
    expect(admin, "DEL paused", "1");
}

fn a_change_of_permissions_applies_at_once_and_denials_are_logged(
    addr: &str,
    admin: &mut Connection,
) {
    expect(admin, "ACL SETUSER app on >secret +@all", "OK");
    let client = &mut Connection::open(addr, "3");
    expect(client, "AUTH app secret", "OK");
    move_to_front(addr, client);
    for count in 1..=RACES {
        expect(admin, "ACL SETUSER app ~guarded", "OK");
        expect(client, "INCR guarded", &count.to_string());
        expect(admin, "ACL SETUSER app resetkeys", "OK");
        expect(client, "INCR guarded", NO_PERMISSION);
    }
    check_metric(addr, FRONT_CONNECTIONS, 1).unwrap();
    wait_for_text(admin, "ACL LOG", "object guarded username app");
    expect(admin, "ACL DELUSER app", "1");
    // The node must close the connection although the client is idle.
    wait_until_fronts_are_empty(addr);
    assert_eq!(client.receive(), "(nothing)");
}

fn commands_are_monitored_and_logged_as_slow(addr: &str, admin: &mut Connection) {
    let client = &mut open_on_front(addr);
    expect(admin, "CONFIG SET slowlog-log-slower-than 0", "OK");
    let monitor = &mut Connection::open(addr, "2");
    expect(monitor, "MONITOR", "OK");
    expect(client, "GET observed", "nil");
    let line = monitor.receive();
    assert!(line.ends_with(r#""GET" "observed""#), "{line}");
    wait_for_text(admin, "SLOWLOG GET 128", "[GET observed]");
    check_metric(addr, FRONT_CONNECTIONS, 1).unwrap();
}

fn commands_are_counted_until_a_reset(addr: &str, admin: &mut Connection) {
    let client = &mut open_on_front(addr);
    expect(admin, "STRLEN counted", "0");
    expect(client, "STRLEN counted; STRLEN counted", "0; 0");
    wait_for_text(admin, "INFO commandstats", "cmdstat_strlen:calls=3,");
    // The front thread has probably not reported this call when the reset arrives.
    expect(client, "STRLEN counted", "0");
    expect(admin, "CONFIG RESETSTAT", "OK");
    expect(client, "LLEN counted", "0");
    let stats = wait_for_text(admin, "INFO commandstats", "cmdstat_llen:calls=1,");
    assert!(!stats.contains("cmdstat_strlen"), "{stats}");
}

fn invalidations_are_redirected(addr: &str, admin: &mut Connection) {
    let target = &mut open_on_front(addr);
    let reader = &mut Connection::open(addr, "3");
    expect(reader, &format!("CLIENT TRACKING ON REDIRECT {}; GET cached", target.id), "OK; nil");
    expect(admin, "SET cached 1", "OK");
    assert_eq!(target.receive(), ">[invalidate [cached]]");

    // A blocked connection cannot return to the main thread, and must not keep a stale cache.
    let target = &mut open_on_front(addr);
    target.send("BLPOP queue 0");
    wait_until_blocked(admin, target);
    expect(reader, &format!("CLIENT TRACKING ON REDIRECT {}", target.id), "OK");
    wait_until_fronts_are_empty(addr);
    assert_eq!(target.receive(), "(nothing)");
}
