//! Tests that `--io-threads` does not change the behaviour that Redis clients observe.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::{tls, tool};

const THREADS: [&str; 2] = ["--io-threads", "2"];

#[test]
fn a_large_value_and_a_long_pipeline_are_served_and_survive_a_leader_kill() {
    let mut cluster = Cluster::with_flags(3, &THREADS);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    let value: String = (0..1_000_000)
        .map(|number| char::from(b'a' + u8::try_from(number % 23).unwrap()))
        .collect();
    let mut pipeline = redis::pipe();
    pipeline.add_command(command(&["SET", "large", &value])).ignore();
    for _ in 0..5000 {
        pipeline.add_command(command(&["INCR", "count"]));
    }
    let counts: Vec<u64> = pipeline.query(&mut connect(cluster.addr(follower)).unwrap()).unwrap();
    assert!(counts.into_iter().eq(1..=5000));
    cluster.kill(&[leader]);
    assert!(cluster.ask::<String>(follower, &["GET", "large"]) == value);
    assert_eq!(cluster.ask::<u64>(follower, &["GET", "count"]), 5000);
}

#[test]
fn a_half_closed_connection_receives_all_replies_before_eof() {
    let cluster = Cluster::with_flags(1, &THREADS);
    let value = "v".repeat(500_000);
    cluster.tell(0, &["SET", "k", &value]);
    let mut client = TcpStream::connect(cluster.addr(0)).unwrap();
    client.set_read_timeout(Some(LONG)).unwrap();
    client.write_all(&command(&["GET", "k"]).get_packed_command().repeat(20)).unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    client.read_to_string(&mut replies).unwrap();
    assert!(replies == format!("$500000\r\n{value}\r\n").repeat(20), "{} bytes", replies.len());
}

#[test]
fn nothing_is_popped_for_a_blocked_client_that_has_hung_up() {
    let cluster = Cluster::with_flags(1, &THREADS);
    for pushed in 1..=20 {
        let mut client = TcpStream::connect(cluster.addr(0)).unwrap();
        client.set_read_timeout(Some(LONG)).unwrap();
        client
            .write_all(&command(&["BLPOP", &format!("q{pushed}"), "0"]).get_packed_command())
            .unwrap();
        until("it is blocked", LONG, || {
            let info: String = cluster.ask(0, &["INFO", "clients"]);
            if info.contains("blocked_clients:1") { Ok(()) } else { Err(info) }
        });
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        assert_eq!(cluster.ask::<u64>(0, &["RPUSH", &format!("q{pushed}"), "job"]), 1);
        assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), pushed);
    }
}

#[test]
fn a_tls_client_writes_and_reads_a_value_larger_than_the_io_queues() {
    if !tool::is_there(&["redis-cli", "--tls", "--version"]) {
        return;
    }
    let [certificate, key, ca] = ["server.pem", "server.key", "authority.pem"].map(tls::file);
    let flags = ["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key];
    let cluster = Cluster::with_flags(1, &[&flags[..], &THREADS].concat());
    let port = cluster.addr(0).rsplit(':').next().unwrap();
    let say = |words: &[&str]| {
        let line = [&["redis-cli", "-p", port, "--tls", "--cacert", &ca], words].concat();
        tool::output_of(&line, "", Duration::from_secs(30))
    };
    let value = "v".repeat(120_000);
    assert_eq!(say(&["SET", "k", &value]), "OK\n");
    assert!(say(&["GET", "k"]).trim_end() == value);
}
