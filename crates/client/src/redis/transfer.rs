//! Receives the RDB file that a server sends in reply to SYNC or PSYNC.

use super::connection::Connection;
use crate::halt::{Outcome, StepError};

/// The length of the end marker of a transfer whose size is not known in advance.
pub const MARK_BYTES: usize = 40;
const HEADER_BYTES_MAX: usize = 128;

/// An RDB transfer in progress.
#[derive(Debug)]
pub struct Transfer<'a> {
    from: &'a mut Connection,
    /// The number of bytes still to come, or an upper bound if the transfer ends with a marker.
    left: u64,
    mark: Vec<u8>,
    /// The number of bytes of the connection's input that were last returned to the caller.
    taken: usize,
    broken: Option<StepError>,
}

impl<'a> Transfer<'a> {
    /// Reads the transfer's header, which contains either the file's length or its end marker.
    pub fn begin(from: &'a mut Connection) -> Outcome<Self> {
        skip_newlines(from)?;
        while !from.unread().contains(&b'\n') && from.unread().len() < HEADER_BYTES_MAX {
            from.await_more()?;
        }
        let line = from.unread().split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        let line = line.get(..HEADER_BYTES_MAX).unwrap_or(line).to_vec();
        from.consume(line.len());
        let line = String::from_utf8_lossy(line.trim_ascii_end());
        let (left, mark) =
            match (line.strip_prefix("$EOF:"), line.strip_prefix('$').map(str::parse)) {
                (Some(mark), _) if mark.len() == MARK_BYTES => (u64::MAX, mark.into()),
                (_, Some(Ok(length))) => (length, Vec::new()),
                _ => {
                    let why = format!("{} sent {line:?} instead of an RDB snapshot", from.addr);
                    return Err(StepError::Failed(why));
                }
            };
        Ok(Self { from, left, mark, taken: 0, broken: None })
    }

    /// Returns the next bytes, or `None` at the end. If the connection breaks, all received bytes
    /// are returned before the error.
    pub fn next_bytes(&mut self) -> Outcome<Option<&[u8]>> {
        self.from.consume(std::mem::take(&mut self.taken));
        let count = loop {
            if let Some(halt) = self.broken.take() {
                return Err(halt);
            }
            let unread = self.from.unread();
            // Nothing follows the end marker until it is acknowledged, so it is the last data to
            // arrive.
            if self.left == 0 || (!self.mark.is_empty() && unread == self.mark) {
                self.from.consume(std::mem::take(&mut self.mark).len());
                self.left = 0;
                return Ok(None);
            }
            let count = unread.len().saturating_sub(self.mark.len());
            if count > 0 {
                break count.min(usize::try_from(self.left).unwrap_or(usize::MAX));
            }
            self.broken = self.from.await_more().err();
            if self.broken.is_some() && !self.from.unread().is_empty() {
                break self.from.unread().len();
            }
        };
        self.left -= count as u64;
        self.taken = count;
        Ok(self.from.unread().get(..count))
    }
}

/// Skips the newlines that a server sends as keepalives while it creates a snapshot.
pub fn skip_newlines(connection: &mut Connection) -> Outcome<()> {
    loop {
        match connection.unread().first() {
            Some(b'\n') => connection.consume(1),
            Some(_) => return Ok(()),
            None => connection.await_more()?,
        }
    }
}
