//! Implements a proxy that limits the bandwidth of each connection to a node.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

pub(super) struct SlowLink {
    pub(super) addr: String,
    carried: Arc<AtomicU64>,
}

impl SlowLink {
    pub(super) fn to(node: &str, rate: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (addr, carried) = (listener.local_addr().unwrap().to_string(), Arc::default());
        let (node, all) = (node.to_owned(), Arc::clone(&carried));
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let Ok(far) = TcpStream::connect(&node) else { continue };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let all = Arc::clone(&all);
                    thread::spawn(move || carry(from, to, rate, &all));
                }
            }
        });
        Self { addr, carried }
    }

    /// The bytes that have passed so far.
    pub(super) fn carried_bytes(&self) -> u64 {
        self.carried.load(Ordering::Relaxed)
    }
}

fn carry(mut from: TcpStream, mut to: TcpStream, rate: u64, carried: &AtomicU64) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if to.write_all(&buffer[..count]).is_err() {
            break;
        }
        carried.fetch_add(count as u64, Ordering::Relaxed);
        thread::sleep(Duration::from_micros(count as u64 * 1_000_000 / rate));
    }
    // This ends the other direction, too.
    drop(from.shutdown(Shutdown::Both));
    drop(to.shutdown(Shutdown::Both));
}
