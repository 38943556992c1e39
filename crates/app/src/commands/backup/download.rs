//! Downloads a backup from a node over HTTP, and verifies the data while writing it. Memory use is
//! bounded on both sides, regardless of the size of the backup.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_backup::Keys;
use quorate_client::http::NodeEndpoint;
use quorate_client::progress::{Progress, Unit};
use quorate_env::real::Executor;
use quorate_env::{Net, Stream};
use quorate_offline::backup::{self, BackupError, BlockReader, ChecksummedBackup, TableOfContents};
use tokio::io::AsyncReadExt as _;

/// The download fails if the node sends nothing for this long.
const PATIENCE: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 256 * 1024;
/// How often the command checks for a signal while it waits for the node.
const TICK: Duration = Duration::from_millis(100);
/// How many bytes are downloaded ahead of the writer at full speed.
const AHEAD_BYTES: usize = 8 << 20;
/// The download rate beyond `AHEAD_BYTES`. The download must not stop, because a node closes a
/// stalled connection, and sees progress only after megabytes have left the kernel's buffers.
const SLOW_BYTES_PER_SECOND: u32 = 128 << 10;
/// The read-ahead limit. At the reduced rate, reaching it takes longer than S3 requests are
/// retried.
const AHEAD_BYTES_MAX: usize = 128 << 20;

/// The node that sends the backup.
#[derive(Clone)]
pub(super) struct SourceNode {
    pub(super) net: Arc<dyn Net>,
    pub(super) server: NodeEndpoint,
    pub(super) stale: bool,
}

/// Returns how long the download waits for the writer after a chunk of `bytes`, or `None` to wait
/// indefinitely.
fn pause(ahead_bytes: usize, bytes: usize) -> Option<Duration> {
    let slowly = Duration::from_secs(bytes as u64) / SLOW_BYTES_PER_SECOND;
    let pause = if ahead_bytes > AHEAD_BYTES { slowly } else { Duration::ZERO };
    (ahead_bytes < AHEAD_BYTES_MAX).then_some(pause)
}

/// The node's response as a reader for the verifier. The writer receives a copy of each chunk.
struct ResponseReader<'a> {
    executor: &'a Executor,
    stream: Box<dyn Stream>,
    /// The body bytes that arrived together with the response headers.
    first: io::Cursor<Vec<u8>>,
    pieces: Sender<Vec<u8>>,
    /// Receives the size of each chunk that the writer has written.
    written: Receiver<usize>,
    ahead_bytes: usize,
}

impl ResponseReader<'_> {
    fn receive(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = Read::read(&mut self.first, into)?;
        if bytes > 0 {
            return Ok(bytes);
        }
        let reading = async { tokio::time::timeout(PATIENCE, self.stream.read(into)).await };
        let read = self.executor.run(reading);
        let read = read.map_err(|_| {
            io::Error::other("the backup download timed out because the node stopped sending data")
        })?;
        read.map_err(|error| {
            io::Error::other(format!("the connection failed during the backup download: {error}"))
        })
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

impl Read for ResponseReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let (into, _) = into.split_at_mut(READ_BYTES.min(into.len()));
        let bytes = self.receive(into)?;
        self.pieces.send(into.split_at(bytes).0.to_vec()).map_err(io::Error::other)?;
        self.ahead_bytes += bytes;
        self.wait_for_writer(bytes).map(|()| bytes)
    }
}

/// A download in progress. A separate thread reads from the node, so that a stalled sink does not
/// cause a disconnect. After a failure the thread is not joined: it exits at its next chunk.
pub(super) struct Transfer {
    fetching: JoinHandle<Result<ChecksummedBackup, String>>,
    pieces: Receiver<Vec<u8>>,
    written: Sender<usize>,
    /// The bytes already consumed from `pieces` to parse the header.
    start: Vec<u8>,
}

fn outcome(
    fetching: JoinHandle<Result<ChecksummedBackup, String>>,
) -> Result<ChecksummedBackup, String> {
    fetching
        .join()
        .map_err(|_| "the thread that downloads and verifies the backup panicked".to_owned())?
}

impl Transfer {
    /// Waits for the header of the backup.
    ///
    /// # Errors
    /// The download failed. The error text contains the reason.
    pub(super) fn with_header(mut self) -> Result<(Self, TableOfContents), String> {
        // The download thread exits on an invalid header, so an error here means more data is
        // needed.
        while let Ok(piece) = self.pieces.recv() {
            self.start.extend(piece);
            let contents = BlockReader::new(self.start.as_slice()).map(|it| it.contents().clone());
            if let Ok(contents) = contents {
                return Ok((self, contents));
            }
        }
        Err(outcome(self.fetching).err().unwrap_or_else(|| BackupError::Short.to_string()))
    }

    /// Writes the backup to `sink`, and verifies that the backup is complete. The returned
    /// `file_bytes` is the number of bytes written to `sink`.
    ///
    /// # Errors
    /// The backup is incomplete or the download failed. The error text contains the reason.
    pub(super) fn write_to(
        self,
        sink: &mut dyn Write,
        keys: &Keys,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<ChecksummedBackup, String> {
        let Self { fetching, pieces, written, start } = self;
        let mut start = Some(start).filter(|start| !start.is_empty());
        let unwritten = |error| format!("can't write the backup: {error}");
        let mut sink = keys.encrypt(sink).map_err(unwritten)?;
        let (mut progress, mut bytes) = (Progress::new(), 0);
        loop {
            if is_stopped() {
                return Err("stopped by a signal".to_owned());
            }
            let piece = match start.take().map_or_else(|| pieces.recv_timeout(TICK), Ok) {
                Ok(piece) => piece,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            sink.write_all(&piece).map_err(unwritten)?;
            bytes += piece.len() as u64;
            progress.show("fetched", Unit::Bytes, bytes, None);
            // The send may fail, because the download thread exits before the last chunks are
            // written.
            written.send(piece.len()).unwrap_or_default();
        }
        let checked = outcome(fetching)?;
        let (sink, file_bytes) = sink.end().map_err(unwritten)?;
        sink.flush().map(|()| ChecksummedBackup { file_bytes, ..checked }).map_err(unwritten)
    }
}

impl SourceNode {
    /// Asks the node for a backup.
    pub(super) fn begin(self) -> Transfer {
        let ((sender, pieces), (written, receiver)) = (mpsc::channel(), mpsc::channel());
        let fetching = std::thread::spawn(move || {
            self.check(sender, receiver).map_err(|text| format!("{}: {text}", self.server.addr))
        });
        Transfer { fetching, pieces, written, start: Vec::new() }
    }

    fn check(
        &self,
        pieces: Sender<Vec<u8>>,
        written: Receiver<usize>,
    ) -> Result<ChecksummedBackup, String> {
        let executor = &Executor::new().map_err(|error| error.to_string())?;
        let path = if self.stale { "/v1/backup?consistency=stale" } else { "/v1/backup" };
        let (stream, first) = executor.run(self.server.download(&*self.net, path))?;
        let first = io::Cursor::new(first);
        let mut fetching =
            ResponseReader { executor, stream, first, pieces, written, ahead_bytes: 0 };
        backup::check(&mut fetching).map_err(|error| match error {
            BackupError::Io(error) => error.to_string(),
            error => error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_slows_when_ahead_of_the_writer_and_pauses_only_at_the_buffer_limit() {
        assert_eq!(pause(AHEAD_BYTES, READ_BYTES), Some(Duration::ZERO));
        assert_eq!(pause(AHEAD_BYTES + 1, READ_BYTES), Some(Duration::from_secs(2)));
        assert_eq!(pause(AHEAD_BYTES_MAX, READ_BYTES), None);
    }
}
