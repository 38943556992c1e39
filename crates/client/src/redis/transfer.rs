//! Receives the RDB file that a server sends in reply to SYNC or PSYNC.

use super::connection::Connection;
use crate::halt::{Halt, Outcome};

/// The length of the mark that ends a file whose size was not known.
pub const MARK_BYTES: usize = 40;
const HEADER_BYTES_MAX: usize = 128;

/// A file that is arriving.
#[derive(Debug)]
pub struct Transfer<'a> {
    from: &'a mut Connection,
    /// The bytes that are still to come; with a mark, as many as may come.
    left: u64,
    mark: Vec<u8>,
    /// Bytes of the connection's input that were handed out.
    taken: usize,
    broken: Option<Halt>,
}

impl<'a> Transfer<'a> {
    /// Reads the length of the file, or the mark after it.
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
                    return Err(Halt::Failed(why));
                }
            };
        Ok(Self { from, left, mark, taken: 0, broken: None })
    }

    /// The next bytes; `None` after the last. If the connection breaks, all that has arrived is
    /// handed out before the error.
    pub fn next_bytes(&mut self) -> Outcome<Option<&[u8]>> {
        self.from.consume(std::mem::take(&mut self.taken));
        let count = loop {
            if let Some(halt) = self.broken.take() {
                return Err(halt);
            }
            let unread = self.from.unread();
            // Nothing follows the mark until it is acknowledged, so it is the last to arrive.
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

/// Passes over the newlines with which a server shows that it lives while it makes a snapshot.
pub fn skip_newlines(connection: &mut Connection) -> Outcome<()> {
    loop {
        match connection.unread().first() {
            Some(b'\n') => connection.consume(1),
            Some(_) => return Ok(()),
            None => connection.await_more()?,
        }
    }
}
