//! Tests the first split of a cluster while clients pipeline more writes than the node admits.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crate::client::command;
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::quorate::done;

const LOADERS: usize = 6;
const BATCH: usize = 50;

/// Pipelines writes of `key` until `is_stopped` is set, and counts their replies in `replies`.
fn load(addr: &str, key: &str, is_stopped: &AtomicBool, replies: &AtomicUsize) {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream.set_write_timeout(Some(LONG)).unwrap();
    let batch = command(&["SET", key, &"x".repeat(2000)]).get_packed_command().repeat(BATCH);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_stopped.load(Ordering::Relaxed) {
                (&stream).write_all(&batch).unwrap();
            }
            (&stream).write_all(b"ECHO end\r\n").unwrap();
        });
        for line in BufReader::new(&stream).lines() {
            match line.as_deref() {
                Ok("+OK") => replies.fetch_add(1, Ordering::Relaxed),
                Ok("$3") => return,
                other => {
                    stream.shutdown(Shutdown::Both).unwrap();
                    panic!("a write of {key} has failed: {other:?}");
                }
            };
        }
        panic!("the node has closed the connection that writes {key}");
    });
}

/// Stops the loaders when the test ends, also after a failure.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn bulk_loads_continue_without_an_error_across_the_first_split() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let (is_stopped, replies) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    // More replies than the loaders can have outstanding at once.
    let wait_for_progress = || {
        let goal = replies.load(Ordering::Relaxed) + 40_000;
        until("the loaders make progress", LONG, || match replies.load(Ordering::Relaxed) {
            count if count >= goal => Ok(()),
            count => Err(format!("{count} of {goal} replies")),
        });
    };
    thread::scope(|scope| {
        let _stop = Stop(is_stopped);
        for number in 0..LOADERS {
            scope.spawn(move || load(addr, &format!("app{number}:key"), is_stopped, replies));
        }
        wait_for_progress();
        done(&["shard", "split", "--prefix", "app1:", "--watch", "1ms", "--addr", addr]);
        wait_for_progress();
    });
}
