//! Fetches a backup from a node over HTTP. It is checked while it is written. However large it is,
//! both sides need only a limited amount of memory.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use quorate_env::real::Executor;
use quorate_env::{Net, Stream};
use quorate_offline::backup::{self, BackupError, Checked};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::advice;
use crate::login::Login;
use crate::progress::{Progress, Unit};

/// A node that sends nothing for this long counts as gone.
const PATIENCE: Duration = Duration::from_secs(60);
const HEAD_BYTES_MAX: usize = 64 * 1024;
const READ_BYTES: usize = 256 * 1024;
/// How often a command that waits for the node looks for a signal.
const TICK: Duration = Duration::from_millis(100);
/// So much is fetched ahead of what is written, as fast as the node sends.
const AHEAD_BYTES: usize = 8 << 20;
/// Beyond that, fetching slows down but goes on: a node closes a connection on which nothing moves,
/// and notices a reader only when megabytes have left the kernel's buffers.
const SLOW_BYTES_PER_SECOND: u32 = 128 << 10;
/// This lasts for longer than a request to S3 is repeated.
const AHEAD_BYTES_MAX: usize = 128 << 20;

/// The node that sends the backup.
pub(super) struct Source {
    pub(super) net: Arc<dyn Net>,
    pub(super) addr: String,
    pub(super) login: Option<Login>,
    pub(super) stale: bool,
}

/// For how long fetching waits for the writer after a piece of `bytes`; `None` for no limit.
fn pause(ahead_bytes: usize, bytes: usize) -> Option<Duration> {
    let slowly = Duration::from_secs(bytes as u64) / SLOW_BYTES_PER_SECOND;
    let pause = if ahead_bytes > AHEAD_BYTES { slowly } else { Duration::ZERO };
    (ahead_bytes < AHEAD_BYTES_MAX).then_some(pause)
}

/// The node's answer, which the check reads like a file. The writer gets a copy of each piece.
struct Fetching<'a> {
    executor: &'a Executor,
    stream: Box<dyn Stream>,
    /// What came with the answer's headers.
    first: io::Cursor<Vec<u8>>,
    pieces: Sender<Vec<u8>>,
    /// The size of each piece that is written.
    written: Receiver<usize>,
    ahead_bytes: usize,
}

impl Fetching<'_> {
    fn receive(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = Read::read(&mut self.first, into)?;
        if bytes > 0 {
            return Ok(bytes);
        }
        let reading = async { tokio::time::timeout(PATIENCE, self.stream.read(into)).await };
        let read = self.executor.run(reading);
        let read = read.map_err(|_| io::Error::other("the node has stopped sending"))?;
        read.map_err(|error| io::Error::other(format!("the connection broke: {error}")))
    }

    fn wait_for_writer(&mut self, bytes: usize) -> io::Result<()> {
        let began = Instant::now();
        loop {
            let pause = pause(self.ahead_bytes, bytes).map(|it| it.saturating_sub(began.elapsed()));
            match self.written.recv_timeout(pause.unwrap_or(Duration::MAX)) {
                Ok(written) => self.ahead_bytes -= written,
                Err(RecvTimeoutError::Timeout) => return Ok(()),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}

impl Read for Fetching<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let (into, _) = into.split_at_mut(READ_BYTES.min(into.len()));
        let bytes = self.receive(into)?;
        self.pieces.send(into.split_at(bytes).0.to_vec()).map_err(io::Error::other)?;
        self.ahead_bytes += bytes;
        self.wait_for_writer(bytes).map(|()| bytes)
    }
}

impl Source {
    /// Fetches a backup into `sink`, and checks that it is complete. Another thread reads from the
    /// node, so that a sink that stalls does not cost the connection.
    ///
    /// # Errors
    /// It is not complete, or could not be fetched; the text gives the reason.
    pub(super) fn fetch(
        self,
        sink: &mut dyn Write,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Checked, String> {
        let ((sender, pieces), (written, receiver)) = (mpsc::channel(), mpsc::channel());
        // After a failure nobody waits for it. It ends with its next piece.
        let fetching = std::thread::spawn(move || {
            self.check(sender, receiver).map_err(|text| format!("{}: {text}", self.addr))
        });
        let unwritten = |error| format!("can't write the backup: {error}");
        let (mut progress, mut bytes) = (Progress::new(), 0);
        loop {
            if is_stopped() {
                return Err("stopped by a signal".to_owned());
            }
            let piece = match pieces.recv_timeout(TICK) {
                Ok(piece) => piece,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            sink.write_all(&piece).map_err(unwritten)?;
            bytes += piece.len() as u64;
            progress.show("fetched", Unit::Bytes, bytes, None);
            // The other thread ends before the last pieces are written.
            written.send(piece.len()).unwrap_or_default();
        }
        let checked = fetching.join().map_err(|_| "the check has panicked".to_owned())??;
        sink.flush().map(|()| checked).map_err(unwritten)
    }

    fn check(&self, pieces: Sender<Vec<u8>>, written: Receiver<usize>) -> Result<Checked, String> {
        let executor = &Executor::new().map_err(|error| error.to_string())?;
        let (stream, first) = executor.run(self.ask())?;
        let first = io::Cursor::new(first);
        let mut fetching = Fetching { executor, stream, first, pieces, written, ahead_bytes: 0 };
        backup::check(&mut fetching).map_err(|error| match error {
            BackupError::Io(error) => error.to_string(),
            error => error.to_string(),
        })
    }

    /// Returns the connection, and the bytes that came after the answer's headers.
    async fn ask(&self) -> Result<(Box<dyn Stream>, Vec<u8>), String> {
        let text = |error: io::Error| advice::on_tls(error.to_string());
        let slow = |_| "no answer in time".to_owned();
        let dialled = tokio::time::timeout(PATIENCE, self.net.connect(&self.addr)).await;
        let mut stream = dialled.map_err(slow)?.map_err(text)?;
        let path = if self.stale { "/v1/backup?consistency=stale" } else { "/v1/backup" };
        // With HTTP/1.0 the body ends with the connection. The file's own end shows whether it is
        // complete.
        let mut request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\n", self.addr);
        if let Some(login) = &self.login {
            request.push_str(&login.header());
        }
        request.push_str("\r\n");
        stream.write_all(request.as_bytes()).await.map_err(text)?;
        let mut bytes = Vec::new();
        let end = loop {
            if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
                break end;
            }
            let more = tokio::time::timeout(PATIENCE, stream.read_buf(&mut bytes)).await;
            let more = more.map_err(slow)?.map_err(text)?;
            if more == 0 || bytes.len() > HEAD_BYTES_MAX {
                return Err("this is no answer over HTTP; give the address at which the node \
                            listens for HTTP clients"
                    .to_owned());
            }
        };
        let body = bytes.split_off(end + 4);
        let head = String::from_utf8_lossy(&bytes);
        match head.split(' ').nth(1) {
            Some("200") => Ok((stream, body)),
            Some("401") => {
                Err("the node has a password: give the file with it as --password-file".to_owned())
            }
            _ => Err(refusal(&mut stream, body).await),
        }
    }
}

/// The node's own message about why there is no backup.
async fn refusal(stream: &mut Box<dyn Stream>, mut body: Vec<u8>) -> String {
    let mut limited = stream.take(HEAD_BYTES_MAX as u64);
    let rest = tokio::time::timeout(PATIENCE, limited.read_to_end(&mut body));
    // Whatever has arrived by then is used.
    drop(rest.await);
    let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let text = problem.get("detail").or(problem.get("title")).and_then(|text| text.as_str());
    text.unwrap_or("the node makes no backup, and does not say why").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetching_slows_down_ahead_of_the_writer_and_stands_still_only_at_its_limit() {
        assert_eq!(pause(AHEAD_BYTES, READ_BYTES), Some(Duration::ZERO));
        assert_eq!(pause(AHEAD_BYTES + 1, READ_BYTES), Some(Duration::from_secs(2)));
        assert_eq!(pause(AHEAD_BYTES_MAX, READ_BYTES), None);
    }
}
