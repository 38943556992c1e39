//! Uses the library as an application does, through the items that `src/lib.rs` exports.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::too_many_lines,
    reason = "programs of users, who have real files and ports, and rules of their own"
)]

mod advice;
mod blocking;
mod conditions;
mod matches;
mod operations;
mod stream_traits;

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// A free port on loopback that no other test of this process gets. It is below those that the
/// system gives to outgoing connections, so it stays free while a node restarts.
fn free_port() -> u16 {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    let first = 25_000 + u16::try_from(std::process::id() % 900).unwrap();
    loop {
        let port = first + TRIED.fetch_add(1, Ordering::Relaxed);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
