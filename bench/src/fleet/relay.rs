//! Simulates the network latency between zones with a TCP proxy that delays traffic in both
//! directions.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::fault::{BenchError, Context};

/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(1);
/// The maximum number of chunks in flight. Beyond that, the sender waits.
const PIECES_MAX: usize = 1024;

/// Starts a relay to `port`, and returns the relay's port. The relay runs until this process exits.
pub(super) fn start(port: u16) -> Result<u16, BenchError> {
    let listener = TcpListener::bind("127.0.0.1:0").context("bind a relay")?;
    let own = listener.local_addr().context("read a relay's port")?.port();
    thread::spawn(move || {
        for from in listener.incoming().flatten() {
            // Ignore errors, because a member reconnects when its connection closes.
            drop(connect(from, port));
        }
    });
    Ok(own)
}

fn connect(from: TcpStream, port: u16) -> io::Result<()> {
    let to = TcpStream::connect(("127.0.0.1", port))?;
    pass(from.try_clone()?, to.try_clone()?)?;
    pass(to, from)
}

/// One thread reads and another writes, so that no piece waits for the delay of earlier ones.
fn pass(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, pieces) = mpsc::sync_channel(PIECES_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + DELAY, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, piece) in pieces {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&piece)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}
