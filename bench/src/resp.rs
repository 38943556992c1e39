//! Implements a minimal RESP client, and fills a server with keys before the measurements start.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::fault::{BenchError, Context};

/// The size of a value, as for `redis-benchmark -d`.
pub(crate) const VALUE_BYTES: usize = 256;

const BATCH: u64 = 500;
const OK: &[u8] = b"+OK\r\n";

/// A key in the form that redis-benchmark uses.
pub(crate) fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// A connection for commands without spaces in their arguments, and replies without line breaks
/// in their strings.
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(port: u16) -> Result<Self, BenchError> {
        let stream = TcpStream::connect(("127.0.0.1", port)).context("connect")?;
        stream.set_nodelay(true).context("set nodelay")?;
        stream.set_read_timeout(Some(Duration::from_secs(30))).context("set a timeout")?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends all `commands` at once; returns the last reply.
    pub(crate) fn ask(&mut self, commands: &[String]) -> Result<String, BenchError> {
        let mut text = String::new();
        for command in commands {
            let words: Vec<&str> = command.split(' ').collect();
            write!(text, "*{}\r\n", words.len()).context("write a command")?;
            for word in words {
                write!(text, "${}\r\n{word}\r\n", word.len()).context("write a command")?;
            }
        }
        self.0.get_mut().write_all(text.as_bytes()).context("send commands")?;
        let mut last = String::new();
        for _ in commands {
            last = self.reply()?;
        }
        Ok(last)
    }

    /// Reads the next reply and returns its text. For an array, returns the text of the last
    /// element.
    fn reply(&mut self) -> Result<String, BenchError> {
        let line = self.line()?;
        match line.split_at_checked(1).unwrap_or_default() {
            ("-", _) => Err(BenchError::new(line)),
            ("$" | "*", "-1") => Ok(String::new()),
            ("$", _) => self.line(),
            ("*", count) => {
                let count: u64 = count.parse().context("read the length of an array")?;
                (0..count).try_fold(String::new(), |_, _| self.reply())
            }
            (_, text) => Ok(text.to_owned()),
        }
    }

    fn line(&mut self) -> Result<String, BenchError> {
        let mut line = String::new();
        self.0.read_line(&mut line).context("read a reply")?;
        if line.is_empty() {
            return Err(BenchError::new("the server has hung up"));
        }
        Ok(line.trim_end().to_owned())
    }
}

/// Sets every key below `keys`, so that every GET finds its key and no SET needs more memory.
pub(crate) fn fill(port: u16, keys: u64) -> Result<(), BenchError> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).context("connect to fill")?;
    stream.set_nodelay(true).context("set nodelay")?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).context("set a timeout")?;
    let value = "x".repeat(VALUE_BYTES);
    let mut first = 0;
    while first < keys {
        let end = keys.min(first + BATCH);
        let mut text = String::new();
        for number in first..end {
            let key = key(number);
            write!(
                text,
                "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${VALUE_BYTES}\r\n{value}\r\n",
                key.len()
            )
            .context("write a command")?;
        }
        stream.write_all(text.as_bytes()).context("fill")?;
        let mut replies = vec![0; OK.len() * usize::try_from(end - first).context("a batch")?];
        stream.read_exact(&mut replies).context("fill")?;
        if replies.chunks(OK.len()).any(|reply| reply != OK) {
            let said = String::from_utf8_lossy(&replies);
            return Err(BenchError::new(format!(
                "fill: {}",
                said.lines().next().unwrap_or_default()
            )));
        }
        first = end;
    }
    Ok(())
}
