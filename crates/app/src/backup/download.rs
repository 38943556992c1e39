//! Fetches a backup from a node over HTTP. It is checked while it is written. However large it is,
//! both sides need only a limited amount of memory.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use quorate_env::{Net, Stream};
use quorate_offline::backup::{self, Checked};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::advice;
use crate::login::Login;
use crate::progress::{Progress, Unit};

/// A node that sends nothing for this long counts as gone.
const PATIENCE: Duration = Duration::from_secs(60);
const HEAD_BYTES_MAX: usize = 64 * 1024;
const READ_BYTES: usize = 256 * 1024;
/// How many parts may wait to be checked.
const UNCHECKED_MAX: usize = 8;

/// The node that sends the backup.
pub(super) struct Source {
    pub(super) net: Arc<dyn Net>,
    pub(super) addr: String,
    pub(super) login: Option<Login>,
    pub(super) stale: bool,
}

/// Passes the received parts to the check, which reads them like a file.
struct Passing {
    pieces: Receiver<Vec<u8>>,
    piece: Vec<u8>,
    at: usize,
}

impl Read for Passing {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.at >= self.piece.len() {
            match self.pieces.recv() {
                Ok(piece) => (self.piece, self.at) = (piece, 0),
                Err(_) => return Ok(0),
            }
        }
        let rest = self.piece.get(self.at..).unwrap_or_default();
        let taken = rest.len().min(buf.len());
        buf.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
        self.at += taken;
        Ok(taken)
    }
}

impl Source {
    /// Fetches a backup into `sink`, and checks that it is complete.
    ///
    /// # Errors
    /// It is not complete, or could not be fetched; the text gives the reason.
    pub(super) async fn fetch(
        &self,
        sink: &mut dyn Write,
        progress: &mut Progress,
    ) -> Result<Checked, String> {
        let at = |text: String| format!("{}: {text}", self.addr);
        let (mut stream, first) = self.ask().await.map_err(at)?;
        let (checker, pieces) = sync_channel(UNCHECKED_MAX);
        let checking = std::thread::spawn(move || {
            backup::check(&mut Passing { pieces, piece: Vec::new(), at: 0 })
        });
        let passed = pass(&mut stream, first, sink, &checker, progress).await;
        drop(checker);
        let checked = checking.join().map_err(|_| "the check has panicked".to_owned())?;
        passed.map_err(at)?;
        checked.map_err(|error| at(error.to_string()))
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

async fn pass(
    stream: &mut Box<dyn Stream>,
    first: Vec<u8>,
    sink: &mut dyn Write,
    checker: &SyncSender<Vec<u8>>,
    progress: &mut Progress,
) -> Result<(), String> {
    let mut piece = first;
    let mut bytes = 0;
    loop {
        sink.write_all(&piece).map_err(|error| format!("can't write the backup: {error}"))?;
        bytes += piece.len() as u64;
        progress.show("fetched", Unit::Bytes, bytes, None);
        if !piece.is_empty() && checker.send(piece).is_err() {
            // The check has failed, and reports the reason itself.
            return Ok(());
        }
        piece = Vec::with_capacity(READ_BYTES);
        let more = tokio::time::timeout(PATIENCE, stream.read_buf(&mut piece)).await;
        let more = more.map_err(|_| "the node has stopped sending".to_owned())?;
        match more {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) => return Err(format!("the connection broke: {error}")),
        }
    }
    sink.flush().map_err(|error| format!("can't write the backup: {error}"))
}
