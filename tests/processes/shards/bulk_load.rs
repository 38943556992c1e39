//! Tests the first splits of a cluster while clients pipeline more writes than the node admits. The
//! seed chooses the loads, their nodes and the splits. The simulator does not charge for CPU time,
//! so it cannot find a split that stalls a node.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crate::client::command;
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::quorate::{done, run};
use crate::seed::Random;

const LOADERS: usize = 6;
const ROUNDS_PER_BATCH: usize = 50;
/// More rounds than the loaders can have outstanding at once.
const ROUNDS_PER_PHASE: usize = 40_000;

/// A client that pipelines rounds of a write and an increment. The replies to the increments reveal
/// a lost, repeated or reordered command.
#[derive(Debug)]
struct Loader {
    addr: String,
    prefix: String,
    value_bytes: usize,
    /// Each round also reads the counter.
    reads: bool,
}

impl Loader {
    fn draw(number: usize, addrs: &[String], random: &mut Random) -> Self {
        Self {
            addr: addrs[random.below(addrs.len())].clone(),
            prefix: format!("app{number}:"),
            value_bytes: [100, 2000, 2000][random.below(3)],
            reads: random.below(3) == 0,
        }
    }

    fn batch(&self) -> Vec<u8> {
        let (key, counter) = (format!("{}key", self.prefix), format!("{}counter", self.prefix));
        let mut round = command(&["SET", &key, &"x".repeat(self.value_bytes)]).get_packed_command();
        round.extend(command(&["INCR", &counter]).get_packed_command());
        if self.reads {
            round.extend(command(&["GET", &counter]).get_packed_command());
        }
        round.repeat(ROUNDS_PER_BATCH)
    }

    fn expected_lines(&self, round: u64) -> Vec<String> {
        let mut lines = vec!["+OK".to_owned(), format!(":{round}")];
        if self.reads {
            let value = round.to_string();
            lines.extend([format!("${}", value.len()), value]);
        }
        lines
    }

    /// Sends batches until `is_stopped` is set, and counts the completed rounds in `rounds`.
    fn run(&self, is_stopped: &AtomicBool, rounds: &AtomicUsize) {
        let stream = TcpStream::connect(&self.addr).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        stream.set_write_timeout(Some(LONG)).unwrap();
        let batch = self.batch();
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_stopped.load(Ordering::Relaxed) {
                    (&stream).write_all(&batch).unwrap();
                }
                (&stream).write_all(b"PING\r\n").unwrap();
            });
            let mut lines = BufReader::new(&stream).lines();
            for round in 1.. {
                for expected in self.expected_lines(round) {
                    match lines.next() {
                        Some(Ok(line)) if line == expected => {}
                        Some(Ok(line)) if line == "+PONG" => return,
                        other => {
                            stream.shutdown(Shutdown::Both).unwrap();
                            panic!("{self:?} received {other:?} instead of {expected}");
                        }
                    }
                }
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
}

/// Stops the loaders when the test ends, also after a failure.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn split_under_load(cluster: &Cluster) {
    let mut random = Random::new(cluster.seed());
    let addrs = cluster.addrs();
    let loaders = Vec::from_iter((0..LOADERS).map(|it| Loader::draw(it, &addrs, &mut random)));
    let (is_stopped, rounds) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    let wait_for = |more: usize| {
        let goal = rounds.load(Ordering::Relaxed) + more;
        until("the loaders make progress", LONG, || match rounds.load(Ordering::Relaxed) {
            count if count >= goal => Ok(()),
            count => Err(format!("{count} of {goal} rounds")),
        });
    };
    thread::scope(|scope| {
        let _stop = StopGuard(is_stopped);
        for loader in &loaders {
            scope.spawn(|| loader.run(is_stopped, rounds));
        }
        wait_for(ROUNDS_PER_PHASE);
        let is_by_prefix = random.below(3) > 0;
        if !is_by_prefix {
            // A slot can only be split off an existing shard, so create the first shard beforehand.
            done(&["shard", "grow", "1", "--watch", "1ms", "--addr", &addrs[0]]);
        }
        let first = random.below(LOADERS);
        for loader in loaders.iter().cycle().skip(first).take(1 + random.below(3)) {
            let counter = format!("{}counter", loader.prefix);
            let keys = if is_by_prefix {
                ["--prefix", loader.prefix.as_str()]
            } else {
                ["--key", &counter]
            };
            let addr = &addrs[random.below(addrs.len())];
            // On a busy host, a saturated node can take seconds to accept a connection. The
            // command then changes nothing, and advises a retry.
            until("every member can be watched", 4 * LONG, || {
                let ended =
                    run(&["shard", "split", keys[0], keys[1], "--watch", "1ms", "--addr", addr]);
                if ended.err.contains("could not be watched") {
                    return Err(ended.err);
                }
                assert_eq!(ended.code, Some(0), "{ended:?}");
                Ok(())
            });
            wait_for(random.below(ROUNDS_PER_PHASE / 4));
        }
        wait_for(ROUNDS_PER_PHASE);
    });
}

#[test]
fn random_bulk_loads_on_one_node_stay_in_order_across_the_first_splits() {
    split_under_load(&Cluster::of(1));
}

#[test]
fn random_bulk_loads_on_three_nodes_stay_in_order_across_the_first_splits() {
    split_under_load(&Cluster::with_stable_leader(3, &[]));
}
