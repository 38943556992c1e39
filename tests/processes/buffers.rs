//! Sends pipelines and reads that exceed the smallest buffer pool. Every client must receive the
//! correct replies, and the node's memory must stay bounded.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use crate::client::command;
use crate::cluster::{Cluster, SHARDS};
use crate::http;
use crate::patience::{LONG, until};
use crate::seed::Random;

const ROUNDS: usize = 12;

/// The requests of one client, and the replies that the client must receive.
#[derive(Default)]
struct Pipeline {
    requests: Vec<u8>,
    replies: Vec<u8>,
}

impl Pipeline {
    /// Draws writes and reads of `key` until the requests and replies total `bytes`.
    fn draw(random: &mut Random, key: &str, bytes: usize) -> Self {
        let value_bytes_max = [20_000, 200_000, 3_000_000][random.below(3)];
        let mut pipeline = Self::default();
        while pipeline.requests.len() + pipeline.replies.len() < bytes {
            let value = random.below(10).to_string().repeat(1 + random.below(value_bytes_max));
            pipeline.push(&["SET", key, &value], "+OK\r\n");
            let bulk = format!("${}\r\n{value}\r\n", value.len());
            for _ in 0..random.below(3) {
                match random.below(4) {
                    0 => pipeline
                        .push(&["EVAL", "return redis.call('GET', KEYS[1])", "1", key], &bulk),
                    1 => pipeline.push(&["ECHO", &value], &bulk),
                    _ => pipeline.push(&["GET", key], &bulk),
                }
            }
        }
        pipeline.push(&["DEL", key], ":1\r\n");
        pipeline
    }

    fn push(&mut self, words: &[&str], reply: &str) {
        self.requests.extend(command(words).get_packed_command());
        self.replies.extend_from_slice(reply.as_bytes());
    }

    /// Runs the pipeline. A client that `writes_first` reads only after its last request, as
    /// redis-py does.
    fn run(&self, addr: &str, writes_first: bool) {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        stream.set_write_timeout(Some(LONG)).unwrap();
        thread::scope(|scope| {
            let writer = scope.spawn(|| (&stream).write_all(&self.requests).unwrap());
            if writes_first {
                writer.join().unwrap();
            }
            for expected in self.replies.chunks(64 * 1024) {
                let mut received = vec![0; expected.len()];
                (&stream).read_exact(&mut received).unwrap();
                if received != expected {
                    let equal = received.iter().zip(expected).take_while(|(a, b)| a == b).count();
                    panic!("wrong reply: {:.200}", String::from_utf8_lossy(&received[equal..]));
                }
            }
        });
    }
}

fn run_rounds(flags: &[&str]) {
    let cluster = Cluster::with_flags(1, &[flags, &["--max-memory", "480mb"]].concat());
    let (mut random, addr) = (Random::new(cluster.seed()), cluster.addr(0));
    for _ in 0..ROUNDS {
        let writes_first = random.below(2) == 0;
        let (clients, bytes) = match writes_first {
            true => (3 + random.below(6), 300_000_000),
            false => (1 + random.below(30), 300_000_000),
        };
        let draw = |client| Pipeline::draw(&mut random, &format!("k{client}"), bytes / clients);
        let pipelines = Vec::from_iter((0..clients).map(draw));
        thread::scope(|scope| {
            for pipeline in &pipelines {
                scope.spawn(move || pipeline.run(addr, writes_first));
            }
        });
        until("the pool is empty", LONG, || {
            let info: String = cluster.ask(0, &["INFO", "load"]);
            if info.contains("buffer_pool_used_bytes:0\r\n") { Ok(()) } else { Err(info) }
        });
    }
}

#[test]
fn random_large_pipelines_complete_without_errors() {
    run_rounds(&[]);
}

#[test]
fn random_large_pipelines_complete_without_errors_through_a_router() {
    run_rounds(SHARDS);
}

/// Relays one connection to `addr`, and returns the relay's address. While `is_slow` is set, the
/// relay reads the replies steadily at `bytes_per_second`.
fn slow_relay(addr: &str, bytes_per_second: u64, is_slow: &Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (own, is_slow) = (listener.local_addr().unwrap().to_string(), Arc::clone(is_slow));
    let mut node = TcpStream::connect(addr).unwrap();
    thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let mut requests = (client.try_clone().unwrap(), node.try_clone().unwrap());
        thread::spawn(move || std::io::copy(&mut requests.0, &mut requests.1));
        let mut buffer = vec![0; 25_000];
        while let Ok(count @ 1..) = node.read(&mut buffer)
            && client.write_all(&buffer[..count]).is_ok()
        {
            if is_slow.load(Relaxed) {
                thread::sleep(Duration::from_micros(count as u64 * 1_000_000 / bytes_per_second));
            }
        }
        drop(client.shutdown(Shutdown::Both));
    });
    own
}

/// Runs `read` for several slow clients, whose replies together exceed the pool of `cluster`. The
/// clients speed up after a time in which the kernel accepts only a few bursts of each reply.
pub(crate) fn read_slowly(cluster: &Cluster, bytes_per_second: u64, read: impl Fn(&str) + Sync) {
    let is_slow = Arc::new(AtomicBool::new(true));
    thread::scope(|scope| {
        for _ in 0..6 {
            let (relay, read) = (slow_relay(cluster.addr(0), bytes_per_second, &is_slow), &read);
            scope.spawn(move || read(&relay));
        }
        thread::sleep(Duration::from_secs(8));
        is_slow.store(false, Relaxed);
    });
}

fn node_with_large_value(value: &str) -> Cluster {
    let cluster = Cluster::with_flags(1, &["--max-memory", "480mb"]);
    cluster.tell(0, &["SET", "k", value]);
    cluster
}

#[test]
fn slow_but_steady_redis_clients_stay_connected_when_the_buffer_pool_is_full() {
    let value = "v".repeat(30_000_000);
    let mut get = Pipeline::default();
    get.push(&["GET", "k"], &format!("${}\r\n{value}\r\n", value.len()));
    read_slowly(&node_with_large_value(&value), 500_000, |addr| get.run(addr, true));
}

#[test]
fn slow_but_steady_http_clients_stay_connected_when_the_buffer_pool_is_full() {
    let value = "v".repeat(30_000_000);
    read_slowly(&node_with_large_value(&value), 500_000, |addr| {
        let answer = http::request_within(LONG, addr, "GET /v1/kv/k", &[], b"").unwrap();
        assert_eq!((answer.status, answer.body.len()), (200, value.len()));
    });
}

/// Returns the node's peak resident memory in mebibytes.
fn peak_memory(cluster: &mut Cluster) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.process(0).id()));
    let status = status.unwrap();
    let kibibytes = status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap();
    kibibytes.parse::<usize>().unwrap() >> 10
}

#[test]
fn concurrent_reads_of_a_large_value_fit_in_the_helm_charts_memory_headroom() {
    const VALUE_BYTES: usize = 25_000_000;
    // The chart's container has 1,024 MiB. A full memory engine uses 768 MiB of that, and a full
    // disk engine about twice its cache of 256 MiB.
    for (engine, headroom) in [("memory", 256), ("disk", 512)] {
        let mut cluster = Cluster::with_flags(1, &["--max-memory", "768mb", "--engine", engine]);
        let (addr, value) = (cluster.addr(0).to_owned(), "v".repeat(VALUE_BYTES));
        cluster.tell(0, &["SET", "k", &value]);
        let mut get = Pipeline::default();
        get.push(&["GET", "k"], &format!("${VALUE_BYTES}\r\n{value}\r\n"));
        let before = peak_memory(&mut cluster);
        let over_http = || {
            // The last request waits for buffer memory until the node has sent a gigabyte to the
            // other clients.
            let answer = http::request_within(LONG, &addr, "GET /v1/kv/k", &[], b"").unwrap();
            assert_eq!((answer.status, answer.body.len()), (200, VALUE_BYTES));
        };
        thread::scope(|scope| (0..40).for_each(|_| drop(scope.spawn(over_http))));
        thread::scope(|scope| (0..40).for_each(|_| drop(scope.spawn(|| get.run(&addr, true)))));
        // Linux updates the peak lazily, so the reported peak can fall slightly.
        let grown = peak_memory(&mut cluster).saturating_sub(before);
        assert!(grown < headroom, "the {engine} engine has grown by {grown} MiB");
    }
}
