//! Provides a single-threaded test harness with a fake node, a manual clock and in-memory pipes
//! instead of sockets. The harness polls the connections until all of them are idle.

#![allow(dead_code, unreachable_pub, reason = "each test binary uses its own part")]
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::needless_pass_by_value,
    reason = "test code that clippy does not recognise as such"
)]

pub mod env;
pub mod fake;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use quorate_env::Stream;
use quorate_resp::{Options, PerThreadServer, serve};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

pub use env::FakeClock;
pub use fake::FakeNode;

/// The default capacity of a pipe in each direction, in bytes.
pub const PIPE_BYTES: usize = 64 * 1024;

/// Returns a seeded generator of pseudorandom numbers below the limit that each call specifies.
pub fn random_below(seed: u64) -> impl FnMut(usize) -> usize {
    let mut state = seed;
    move |limit| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(state >> 33).unwrap() % limit
    }
}

/// One end of an in-memory pipe, which the server uses in place of a socket.
pub struct Pipe {
    inner: DuplexStream,
    peer: String,
    /// Set once this end has shut down its write side, which the peer sees as the end of the
    /// stream.
    shut: Arc<AtomicBool>,
    /// The number of reads that have found no data.
    empty_reads: Arc<AtomicUsize>,
}

impl Pipe {
    /// Creates a pipe with a capacity of `bytes`, and returns both of its ends.
    pub fn pair(bytes: usize) -> (Self, Self) {
        let (one, other) = tokio::io::duplex(bytes);
        let end = |inner| Self {
            inner,
            peer: "10.0.0.9:5001".to_owned(),
            shut: Arc::default(),
            empty_reads: Arc::default(),
        };
        (end(one), end(other))
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        if read.is_pending() {
            self.empty_reads.fetch_add(1, Ordering::SeqCst);
        }
        read
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shut.store(true, Ordering::SeqCst);
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl Stream for Pipe {
    fn peer_addr(&self) -> String {
        self.peer.clone()
    }
    fn local_addr(&self) -> String {
        "10.0.0.1:7000".to_owned()
    }
}

/// A waker that records that its connection must be polled again, and counts the wake-ups.
#[derive(Default)]
struct WakeFlag {
    is_set: AtomicBool,
    wakes: AtomicUsize,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::SeqCst);
        self.wakes.fetch_add(1, Ordering::SeqCst);
    }
}

/// A test connection: the server's task for the connection, and the client's end of the pipe.
struct TestConnection {
    task: Option<Pin<Box<dyn Future<Output = ()>>>>,
    flag: Arc<WakeFlag>,
    client: Option<DuplexStream>,
    shut: Arc<AtomicBool>,
}

/// A server on a fake node, and the connections that the test has opened to that server.
pub struct TestHarness {
    pub fake: Rc<FakeNode>,
    pub clock: Arc<FakeClock>,
    pub server: Rc<PerThreadServer>,
    links: Vec<TestConnection>,
    /// How many times the harness has polled a connection.
    pub turns: usize,
    /// The number of jobs that the fake worker thread has run.
    pub jobs: usize,
    empty_reads: Arc<AtomicUsize>,
}

impl TestHarness {
    pub fn new(options: Options) -> Self {
        let fake = Rc::new(FakeNode::default());
        let clock = Arc::new(FakeClock::default());
        let api: Rc<dyn quorate_api::Api> = Rc::new(fake::api(&fake));
        let server = PerThreadServer::new(api, env::fake(Arc::clone(&clock)), options);
        server.number_connections_from_one();
        let empty_reads = Arc::default();
        Self { fake, clock, server, links: Vec::new(), turns: 0, jobs: 0, empty_reads }
    }

    /// Opens a connection and returns its number.
    pub fn connect(&mut self) -> usize {
        self.connect_with(PIPE_BYTES)
    }

    /// Opens a connection whose pipe holds this many bytes.
    pub fn connect_with(&mut self, bytes: usize) -> usize {
        let (client, inner) = tokio::io::duplex(bytes);
        let peer = format!("10.0.0.9:{}", 5001 + self.links.len());
        let shut = Arc::<AtomicBool>::default();
        let empty_reads = Arc::clone(&self.empty_reads);
        let pipe = Pipe { inner, peer, shut: Arc::clone(&shut), empty_reads };
        let task = Box::pin(serve(Rc::clone(&self.server), Box::new(pipe)));
        let flag = Arc::new(WakeFlag { is_set: AtomicBool::new(true), ..WakeFlag::default() });
        self.links.push(TestConnection { task: Some(task), flag, client: Some(client), shut });
        self.settle();
        self.links.len() - 1
    }

    /// Polls the connections and runs the worker thread's jobs until all of them are idle.
    pub fn settle(&mut self) {
        let mut gave = true;
        while gave {
            let jobs = env::run_jobs();
            self.jobs += jobs;
            gave = jobs > 0;
            for link in &mut self.links {
                let Some(task) = &mut link.task else { continue };
                if !link.flag.is_set.swap(false, Ordering::SeqCst) {
                    continue;
                }
                gave = true;
                self.turns += 1;
                assert!(self.turns < 10_000_000, "a connection spins");
                let waker = Waker::from(Arc::clone(&link.flag));
                if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                    link.task = None;
                }
            }
        }
    }

    /// Returns how many of the server's reads have found no data, summed over all connections.
    pub fn empty_reads(&self) -> usize {
        self.empty_reads.load(Ordering::SeqCst)
    }

    /// True when the server has closed the connection.
    pub fn is_closed(&self, at: usize) -> bool {
        self.is_gone(at) || self.links[at].shut.load(Ordering::SeqCst)
    }

    /// Returns true once the server's task for the connection has finished.
    pub fn is_gone(&self, at: usize) -> bool {
        self.links[at].task.is_none()
    }

    /// Sends as much of `bytes` as the server accepts, and returns the number of bytes sent. Does
    /// not read replies.
    pub fn push(&mut self, at: usize, bytes: &[u8]) -> usize {
        let mut sent = 0;
        while sent < bytes.len() {
            let Some(client) = &mut self.links[at].client else { break };
            let mut cx = Context::from_waker(Waker::noop());
            match Pin::new(client).poll_write(&mut cx, &bytes[sent..]) {
                Poll::Ready(Ok(count)) => sent += count,
                Poll::Ready(Err(_)) => break,
                Poll::Pending => {
                    let before = self.turns;
                    self.settle();
                    if before == self.turns {
                        break;
                    }
                }
            }
        }
        self.settle();
        sent
    }

    /// Writes `bytes`, which must fit into the pipe, without polling the server.
    pub fn push_unsettled(&mut self, at: usize, bytes: &[u8]) {
        let client = Pin::new(self.links[at].client.as_mut().unwrap());
        let written = client.poll_write(&mut Context::from_waker(Waker::noop()), bytes);
        assert!(matches!(written, Poll::Ready(Ok(count)) if count == bytes.len()));
    }

    /// Sends all of `bytes`, and returns the reply bytes that arrived in the meantime.
    pub fn send(&mut self, at: usize, bytes: &[u8]) -> Vec<u8> {
        let (mut sent, mut received) = (0, Vec::new());
        while sent < bytes.len() {
            let pushed = self.push(at, &bytes[sent..]);
            let more = self.receive(at);
            if pushed == 0 && more.is_empty() {
                break;
            }
            sent += pushed;
            received.extend(more);
        }
        received.extend(self.receive(at));
        received
    }

    /// Reads all reply bytes that are available on the connection.
    pub fn receive(&mut self, at: usize) -> Vec<u8> {
        let mut received = Vec::new();
        loop {
            let some = self.receive_some(at, PIPE_BYTES);
            if some.is_empty() {
                return received;
            }
            received.extend(some);
        }
    }

    /// Reads at most `most` reply bytes from the connection.
    pub fn receive_some(&mut self, at: usize, most: usize) -> Vec<u8> {
        self.settle();
        let mut bytes = vec![0; most];
        let Some(client) = &mut self.links[at].client else { return Vec::new() };
        let mut buf = ReadBuf::new(&mut bytes);
        let mut cx = Context::from_waker(Waker::noop());
        let read = Pin::new(client).poll_read(&mut cx, &mut buf);
        let count = if read.is_ready() { buf.filled().len() } else { 0 };
        bytes.truncate(count);
        self.settle();
        bytes
    }

    /// Shuts down the client's write side. The client can still read replies.
    pub fn half_close(&mut self, at: usize) {
        let mut cx = Context::from_waker(Waker::noop());
        if let Some(client) = &mut self.links[at].client {
            assert!(Pin::new(client).poll_shutdown(&mut cx).is_ready());
        }
        self.settle();
    }

    /// Closes the client's end of the connection.
    pub fn hang_up(&mut self, at: usize) {
        self.links[at].client = None;
        self.settle();
    }

    /// Returns the fake clock's time in milliseconds.
    pub fn clock_ms(&self) -> u64 {
        u64::try_from(quorate_env::Clock::now(&*self.clock).0.as_millis()).unwrap()
    }

    /// Advances the fake clock by `ms`, and polls the connections until they are idle.
    pub fn advance_ms(&mut self, ms: u64) {
        self.clock.advance_ms(ms);
        self.settle();
    }

    /// Lets the node answer `count` commands that it has held back.
    pub fn release(&mut self, count: usize) {
        self.fake.release(count);
        self.settle();
    }
}
