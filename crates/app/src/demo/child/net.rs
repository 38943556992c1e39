//! Injects latency and partitions into the outgoing connections of a demo node.
//!
//! A member sends messages only on its outgoing connections, and connects only to other members, so
//! client connections are unaffected. A partition behaves like a firewall that drops packets:
//! neither side receives an error while the partition lasts.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_env::net::{ConnectFuture, Listener, Net, ResolveFuture, Stream};
use quorate_env::peer::PeerState;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::LINK_DELAY;
use crate::demo::pipe::ControlMessage;

/// How often a waiting connection rechecks the injected faults.
const RECHECK: Duration = Duration::from_millis(50);
/// Writes block while this many bytes are delayed.
const DELAYED_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) struct FaultyNet {
    pub(super) real: Arc<dyn Net>,
    pub(super) orders: watch::Receiver<ControlMessage>,
}

impl Net for FaultyNet {
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.real.listen(addr)
    }

    fn connect(&self, addr: &str) -> ConnectFuture {
        let (real, orders, addr) = (Arc::clone(&self.real), self.orders.clone(), addr.to_owned());
        Box::pin(async move {
            loop {
                if !orders.borrow().unreachable.contains(&addr) {
                    match real.connect(&addr).await {
                        // In slow motion, retry here instead of returning the error. The caller's
                        // pause before its next attempt would be slowed down, and a restarted node
                        // would wait many seconds for its connections.
                        Err(_) if orders.borrow().is_slow => {}
                        Err(error) => return Err(error),
                        Ok(real) => return Ok(Box::new(Link::new(real, addr, orders)) as _),
                    }
                }
                tokio::time::sleep(RECHECK).await;
            }
        })
    }

    fn resolve(&self, addr: &str) -> ResolveFuture {
        self.real.resolve(addr)
    }

    fn files_max(&self, wanted: usize) -> Option<usize> {
        self.real.files_max(wanted)
    }
}

/// An outgoing connection to another member. Delayed bytes are delivered whenever the connection is
/// polled, which suffices because a member always has a read pending on its links.
struct Link {
    real: Box<dyn Stream>,
    addr: String,
    orders: watch::Receiver<ControlMessage>,
    /// The delayed writes, each with the time at which it was made.
    delayed: VecDeque<(Instant, Vec<u8>)>,
    delayed_bytes: usize,
    timer: Pin<Box<Sleep>>,
    /// True if bytes were dropped, in which case the connection resets when the partition heals.
    has_gap: bool,
}

impl Link {
    fn new(real: Box<dyn Stream>, addr: String, orders: watch::Receiver<ControlMessage>) -> Self {
        let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
        let delayed = VecDeque::new();
        Self { real, addr, orders, delayed, delayed_bytes: 0, timer, has_gap: false }
    }

    fn is_cut(&self) -> bool {
        self.orders.borrow().unreachable.contains(&self.addr)
    }

    fn delay(&self) -> Duration {
        if self.orders.borrow().is_slow { LINK_DELAY } else { Duration::ZERO }
    }

    /// Writes the delayed bytes that are due, and schedules a wake-up if more work may follow.
    fn deliver(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.has_gap && !self.is_cut() {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if self.delayed.is_empty() && !self.has_gap {
            return Ok(());
        }
        let (now, delay) = (Instant::now(), self.delay());
        let mut wake_at = now + RECHECK;
        while let Some((at, bytes)) = self.delayed.front_mut() {
            if *at + delay > now {
                wake_at = wake_at.min(*at + delay);
                break;
            }
            let Poll::Ready(written) = Pin::new(&mut self.real).poll_write(cx, bytes)? else {
                break;
            };
            self.delayed_bytes -= written;
            drop(bytes.drain(..written));
            if bytes.is_empty() {
                self.delayed.pop_front();
            }
        }
        self.timer.as_mut().reset(wake_at);
        if self.timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        loop {
            self.deliver(cx)?;
            ready!(Pin::new(&mut self.real).poll_read(cx, buf))?;
            if !self.is_cut() || buf.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            buf.set_filled(before);
            self.has_gap = true;
        }
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.deliver(cx)?;
        if self.has_gap || self.is_cut() {
            self.has_gap = true;
        } else if self.delayed.is_empty() && self.delay().is_zero() {
            return Pin::new(&mut self.real).poll_write(cx, bytes);
        } else if self.delayed_bytes >= DELAYED_BYTES_MAX {
            return Poll::Pending;
        } else {
            self.delayed.push_back((Instant::now(), bytes.to_vec()));
            self.delayed_bytes += bytes.len();
        }
        Poll::Ready(self.deliver(cx).map(|()| bytes.len()))
    }

    /// Flushes without waiting for delayed bytes, which count as sent like data in a socket buffer.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.real).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.deliver(cx)?;
        if !self.delayed.is_empty() {
            return Poll::Pending;
        }
        Pin::new(&mut self.real).poll_shutdown(cx)
    }
}

impl Stream for Link {
    fn peer_addr(&self) -> String {
        self.real.peer_addr()
    }

    fn local_addr(&self) -> String {
        self.real.local_addr()
    }

    fn move_to_this_thread(&mut self) -> io::Result<()> {
        self.real.move_to_this_thread()
    }

    fn peer_state(&self) -> PeerState {
        self.real.peer_state()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use quorate_env::real::Executor;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Returns the fault controls, and the connecting and accepting ends of a connection.
    async fn connection() -> (watch::Sender<ControlMessage>, Box<dyn Stream>, Box<dyn Stream>) {
        let (sender, orders) = watch::channel(ControlMessage::default());
        let net = FaultyNet { real: quorate_env::real::env().net, orders };
        let mut listener = net.listen("127.0.0.1:0").unwrap();
        let dialler = net.connect(&listener.local_addr()).await.unwrap();
        (sender, dialler, poll_fn(|cx| listener.poll_accept(cx)).await.unwrap())
    }

    #[test]
    fn a_partition_drops_data_and_resets_the_connection_when_it_heals() {
        Executor::new().unwrap().run(async {
            let (orders, mut dialler, mut acceptor) = connection().await;
            dialler.write_all(b"before").await.unwrap();
            orders.send_modify(|orders| orders.unreachable = vec![dialler.peer_addr()]);
            dialler.write_all(b"during").await.unwrap();
            orders.send_replace(ControlMessage::default());
            assert!(dialler.write_all(b"after").await.is_err());
            drop(dialler);
            let mut arrived = String::new();
            acceptor.read_to_string(&mut arrived).await.unwrap();
            assert_eq!(arrived, "before");
        });
    }

    #[test]
    fn bytes_keep_their_order_when_slow_motion_ends() {
        Executor::new().unwrap().run(async {
            let (orders, mut dialler, mut acceptor) = connection().await;
            orders.send_modify(|orders| orders.is_slow = true);
            dialler.write_all(b"slow ").await.unwrap();
            orders.send_replace(ControlMessage::default());
            dialler.write_all(b"fast").await.unwrap();
            dialler.shutdown().await.unwrap();
            let mut arrived = String::new();
            acceptor.read_to_string(&mut arrived).await.unwrap();
            assert_eq!(arrived, "slow fast");
        });
    }
}
