//! Provides the in-process connection from an HTTP request handler to the Redis front-end.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_api::acl::Caller;
use quorate_env::Stream;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};

use crate::peer::Peer;

/// How many bytes a writer may be ahead of the reader.
const WINDOW_BYTES: usize = 64 * 1024;

/// The Redis front-end's end of the pipe. It reports the addresses of the HTTP connection.
#[derive(Debug)]
pub struct Pipe {
    bytes: DuplexStream,
    peer: Arc<Peer>,
    caller: Caller,
}

impl Pipe {
    /// Creates a pipe, and returns the handler's end and the Redis front-end's end.
    pub(crate) fn open(peer: Arc<Peer>, caller: Caller) -> (DuplexStream, Self) {
        let (near, bytes) = duplex(WINDOW_BYTES);
        (near, Self { bytes, peer, caller })
    }

    /// Returns the user as which the pipe's commands are executed.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }
}

impl Stream for Pipe {
    fn peer_addr(&self) -> String {
        self.peer.addr.clone()
    }

    fn local_addr(&self) -> String {
        self.peer.local_addr.clone()
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(cx)
    }
}
