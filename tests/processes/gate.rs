//! Implements a TCP proxy that stands in front of a node like a NAT router, and records the traffic
//! that it forwards.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

pub(crate) struct GatedProxy {
    pub(crate) addr: String,
    is_open: Arc<AtomicBool>,
    heard: Arc<Mutex<Vec<u8>>>,
}

impl GatedProxy {
    pub(crate) fn to(node: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let (is_open, heard) = (Arc::new(AtomicBool::new(true)), Arc::default());
        let (node, open, all) = (node.to_owned(), Arc::clone(&is_open), Arc::clone(&heard));
        thread::spawn(move || {
            for inside in listener.incoming() {
                let Ok(client) = inside else { return };
                let Ok(server) = TcpStream::connect(&node) else { continue };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let (open, all) = (Arc::clone(&open), Arc::clone(&all));
                    thread::spawn(move || pass(from, to, &open, &all));
                }
            }
        });
        Self { addr, is_open, heard }
    }

    /// Closes all connections, and forwards nothing more.
    pub(crate) fn shut(&self) {
        self.is_open.store(false, Ordering::Relaxed);
    }

    /// Returns true if the proxy has forwarded `words`, within one direction of one connection.
    pub(crate) fn has_heard(&self, words: &[u8]) -> bool {
        self.heard.lock().unwrap().windows(words.len()).any(|part| part == words)
    }
}

/// Forwards bytes until either side closes the connection, or the gate is shut.
fn pass(mut from: TcpStream, mut to: TcpStream, open: &AtomicBool, heard: &Mutex<Vec<u8>>) {
    let mut buffer = [0; 16 * 1024];
    from.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    while open.load(Ordering::Relaxed) {
        match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                heard.lock().unwrap().extend_from_slice(&buffer[..count]);
                if to.write_all(&buffer[..count]).is_err() {
                    break;
                }
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => break,
        }
    }
    // This ends the other direction, too.
    drop(from.shutdown(Shutdown::Both));
    drop(to.shutdown(Shutdown::Both));
}
