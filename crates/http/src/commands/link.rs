//! Writes an HTTP request's commands to its in-process Redis connection, and reads the replies
//! incrementally.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use bytes::{Buf, Bytes, BytesMut};
use quorate_env::tasks::yield_now;
use tokio::io::{AsyncReadExt, AsyncWrite, DuplexStream};

/// The number of bytes to read before yielding to other tasks.
const READ_BYTES: usize = 16 * 1024;

/// The reason why a reply could not be read.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReadError {
    Closed,
    Malformed,
}

pub(super) struct RespConnection {
    stream: DuplexStream,
    unsent: BytesMut,
    unread: BytesMut,
}

impl RespConnection {
    pub(super) fn new(stream: DuplexStream) -> Self {
        Self { stream, unsent: BytesMut::new(), unread: BytesMut::new() }
    }

    /// Queues a command. It is written while replies are read, so neither side waits for the other.
    pub(super) fn send(&mut self, command: &[impl AsRef<[u8]>]) {
        self.unsent.extend_from_slice(format!("*{}\r\n", command.len()).as_bytes());
        for argument in command.iter().map(AsRef::as_ref) {
            self.unsent.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
            self.unsent.extend_from_slice(argument);
            self.unsent.extend_from_slice(b"\r\n");
        }
    }

    /// Reads the next RESP line, and returns its type byte and the rest.
    pub(super) async fn line(&mut self) -> Result<(u8, Bytes), ReadError> {
        let mut searched = 0;
        loop {
            if let Some(at) = self.unread.iter().skip(searched).position(|byte| *byte == b'\n') {
                let line = self.unread.split_to(searched + at + 1).freeze();
                let [kind, rest @ .., b'\r', b'\n'] = &line[..] else {
                    return Err(ReadError::Malformed);
                };
                return Ok((*kind, line.slice_ref(rest)));
            }
            searched = self.unread.len();
            self.read().await?;
        }
    }

    /// Reads a status or error reply, and returns the message if it is an error.
    pub(super) async fn error(&mut self) -> Result<Option<String>, ReadError> {
        match self.line().await? {
            (b'+', _) => Ok(None),
            (b'-', text) => Ok(Some(String::from_utf8_lossy(&text).into_owned())),
            _ => Err(ReadError::Malformed),
        }
    }

    /// The next bytes: at least one, and at most `most`.
    pub(super) async fn bytes(&mut self, most: usize) -> Result<Bytes, ReadError> {
        if self.unread.is_empty() {
            self.read().await?;
        }
        Ok(self.unread.split_to(most.min(self.unread.len())).freeze())
    }

    async fn read(&mut self) -> Result<(), ReadError> {
        yield_now().await;
        self.unread.reserve(READ_BYTES);
        poll_fn(|cx| {
            while !self.unsent.is_empty() {
                match Pin::new(&mut self.stream).poll_write(cx, &self.unsent) {
                    Poll::Ready(Ok(count)) => self.unsent.advance(count),
                    // The other side has closed, but its last replies can still be read.
                    Poll::Ready(Err(_)) => self.unsent.clear(),
                    Poll::Pending => break,
                }
            }
            pin!(self.stream.read_buf(&mut self.unread)).poll(cx).map(|read| match read {
                Ok(0) | Err(_) => Err(ReadError::Closed),
                Ok(_) => Ok(()),
            })
        })
        .await
    }
}
