//! Implements an asynchronous RESP connection that sends pipelines and returns every reply.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::fault::{BenchError, Context};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit for the bytes of a string and the elements of a reply. INFO has the longest reply.
const LENGTH_MAX: usize = 1 << 20;

/// The strings and numbers of a reply in order, without nulls, or the server's error message.
pub(crate) type Reply = Result<Vec<String>, String>;

/// Has no `Debug` implementation, so that the password cannot reach a message.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

pub(crate) struct Connection {
    pub(crate) address: SocketAddr,
    stream: BufReader<TcpStream>,
    pipeline: Vec<u8>,
    queued: usize,
}

impl Connection {
    pub(crate) async fn open(
        address: SocketAddr,
        credentials: &Credentials,
    ) -> Result<Self, BenchError> {
        let tried = format!("connect to {address}");
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = stream.context(&tried)?.context(&tried)?;
        stream.set_nodelay(true).context(&tried)?;
        let stream = BufReader::new(stream);
        let mut connection = Self { address, stream, pipeline: Vec::new(), queued: 0 };
        if let Some(password) = &credentials.password {
            let user = credentials.user.as_deref().unwrap_or("default");
            connection.call(&["AUTH", user, password]).await?;
        }
        Ok(connection)
    }

    /// Sends one command, and treats an error reply as a failure.
    pub(crate) async fn call(&mut self, words: &[&str]) -> Result<Vec<String>, BenchError> {
        self.queue(words)?;
        let reply = self.exchange().await?.remove(0);
        reply.context(format_args!("{} on {}", words[0], self.address))
    }

    pub(crate) fn queue(&mut self, words: &[&str]) -> Result<(), BenchError> {
        write!(self.pipeline, "*{}\r\n", words.len()).context("encode a command")?;
        for word in words {
            write!(self.pipeline, "${}\r\n{word}\r\n", word.len()).context("encode a command")?;
        }
        self.queued += 1;
        Ok(())
    }

    /// Sends the queued commands and reads their replies. A failure makes the connection unusable.
    pub(crate) async fn exchange(&mut self) -> Result<Vec<Reply>, BenchError> {
        let replies = timeout(REPLY_TIMEOUT, async {
            self.stream.write_all(&self.pipeline).await.context("send commands")?;
            self.pipeline.clear();
            let mut replies = Vec::with_capacity(self.queued);
            for _ in 0..std::mem::take(&mut self.queued) {
                replies.push(self.reply().await?);
            }
            Ok(replies)
        });
        replies.await.context("wait for a reply").flatten().context(self.address)
    }

    async fn reply(&mut self) -> Result<Reply, BenchError> {
        let (mut values, mut line) = (Vec::new(), String::new());
        let mut unread = 1;
        for _ in 0..LENGTH_MAX {
            line.clear();
            let mut limited = (&mut self.stream).take(LENGTH_MAX as u64);
            if limited.read_line(&mut line).await.context("read a reply")? == 0 {
                return Err(BenchError::new("the server closed the connection"));
            }
            match line.trim_end().split_at_checked(1).unwrap_or_default() {
                ("-", message) => return Ok(Err(message.replace(char::is_control, " "))),
                ("$" | "*", "-1") => {}
                ("+" | ":", text) => values.push(text.to_owned()),
                ("*", count) => unread += length(count)?,
                ("$", count) => {
                    let mut bytes = vec![0; length(count)? + 2];
                    self.stream.read_exact(&mut bytes).await.context("read a reply")?;
                    bytes.truncate(bytes.len() - 2);
                    values.push(String::from_utf8(bytes).context("read a reply")?);
                }
                _ => {
                    return Err(BenchError::new(
                        "the reply is not RESP: use a Redis port without TLS",
                    ));
                }
            }
            unread -= 1;
            if unread == 0 {
                return Ok(Ok(values));
            }
        }
        Err(BenchError::new("a reply has too many elements"))
    }
}

fn length(text: &str) -> Result<usize, BenchError> {
    match text.parse() {
        Ok(length) if length <= LENGTH_MAX => Ok(length),
        _ => Err(BenchError::new(format!("a reply has the unsupported length {text:?}"))),
    }
}
