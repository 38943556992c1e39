//! Implements a blocking Redis protocol connection to a Quorate node or a Redis server.

use std::fmt::{self, NumBuffer};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::real::Executor;
use quorate_env::{Net, Stream};
use quorate_resp::value::{Decoder, Value};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::advice;
use crate::cause::ConnectionFailure;
use crate::halt::{Outcome, StepError};
use crate::login::Login;

/// How long to wait for expected data from the server. Redis pings its replicas every 10 seconds.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 256 * 1024;
/// The error codes with which Quorate and Redis report a temporary condition.
const TEMPORARY: [&str; 9] = [
    "BUSY",
    "CLUSTERDOWN",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "NOMASTERLINK",
    "OVERLOADED",
    "TRYAGAIN",
    "UNKNOWN",
];

/// A server's address, with the network and credentials for reaching it.
#[derive(Clone)]
pub struct Endpoint {
    /// `host:port`.
    pub addr: String,
    /// The network, which may have TLS.
    pub net: Arc<dyn Net>,
    /// The credentials, or `None` if no password is configured.
    pub login: Option<Login>,
    /// The prefix of this server's command-line flags, such as `--source-`, for advice in errors.
    pub flags: &'static str,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.addr)
    }
}

impl Endpoint {
    /// Returns an endpoint for `addr` with the same network and credentials.
    pub fn at(&self, addr: &str) -> Self {
        Self { addr: addr.to_owned(), ..self.clone() }
    }

    /// Connects, and logs in.
    pub fn connect(&self) -> Outcome<Connection> {
        let executor = Executor::new().map_err(|error| StepError::Failed(error.to_string()))?;
        let connecting = async { within(CONNECT_TIME_MAX, self.net.connect(&self.addr)).await };
        let stream = executor.run(connecting).map_err(|error| {
            StepError::Broken(self.advised(advice::unreachable(&error))).within(&self.addr)
        })?;
        let mut connection = Connection {
            addr: self.addr.clone(),
            stream,
            input: Vec::new(),
            taken: 0,
            // Use the connect timeout for the first replies too, because a frozen server process
            // still accepts connections.
            silence_max: CONNECT_TIME_MAX,
            decoder: Decoder::new(),
            executor,
        };
        let greeting = match &self.login {
            None => connection.call(&["PING"]),
            // Omit the user name, because proxies and old servers don't support one.
            Some(Login { user, password }) if user == "default" => {
                connection.call(&["AUTH", password])
            }
            Some(Login { user, password }) => connection.call(&["AUTH", user, password]),
        };
        let greeting =
            greeting.map_err(|halt| StepError::Broken(self.advised(halt.to_string())))?;
        let text = match greeting {
            Value::Error(text) if text.starts_with("NOAUTH") => {
                format!(
                    "the server requires a password; specify the password file with \
                     {}password-file",
                    self.flags
                )
            }
            Value::Error(text) if !text.starts_with("NOPERM") => self.advised(text),
            _ => return Ok(Connection { silence_max: SILENCE_MAX, ..connection }),
        };
        Err(StepError::Failed(text).within(&self.addr))
    }

    /// Appends advice to the TLS error `text` that names the command-line flag that fixes the
    /// error.
    fn advised(&self, text: String) -> String {
        if self.flags == "--" {
            return advice::on_tls(text);
        }
        let advice = ConnectionFailure::all_in(&text).find_map(|cause| match cause {
            ConnectionFailure::TlsRequired => Some("use rediss:// instead of redis://".into()),
            ConnectionFailure::TlsUnsupported => {
                Some("to connect without TLS, use redis:// instead of rediss://".into())
            }
            cause => advice::on_certificate(cause, self.flags),
        });
        match advice {
            Some(advice) => format!("{text}; {advice}"),
            // Redis closes a plain connection to its TLS port without a reply.
            None if text.contains("closed") || text.contains("reset") => {
                format!("{text}; if the server requires TLS, use rediss://")
            }
            None => text,
        }
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}"));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// An open connection that has logged in.
pub struct Connection {
    /// The address of the server.
    pub addr: String,
    stream: Box<dyn Stream>,
    input: Vec<u8>,
    /// The number of bytes at the start of `input` that have been consumed.
    taken: usize,
    silence_max: Duration,
    decoder: Decoder,
    /// Declared last, so that the stream is dropped while the executor still exists.
    executor: Executor,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({})", self.addr)
    }
}

impl Connection {
    /// Creates a retryable error for this connection.
    pub fn broken(&self, why: impl fmt::Display) -> StepError {
        StepError::Broken(why.to_string()).within(&self.addr)
    }

    /// Sends encoded commands.
    pub fn send(&mut self, bytes: &[u8]) -> Outcome<()> {
        let stream = &mut self.stream;
        let sending = async {
            // The timeout applies to each chunk, so that a large value can cross a slow link.
            for part in bytes.chunks(READ_BYTES) {
                within(SILENCE_MAX, stream.write_all(part)).await?;
            }
            within(SILENCE_MAX, stream.flush()).await
        };
        self.executor.run(sending).map_err(|error| self.broken(error))
    }

    /// Waits up to `limit` for more bytes; false if none came.
    pub fn fill(&mut self, limit: Duration) -> Outcome<bool> {
        drop(self.input.drain(..self.taken));
        self.taken = 0;
        if self.input.is_empty() {
            // Release the buffer space that a large value has left behind.
            self.input.shrink_to(2 * READ_BYTES);
        }
        self.input.reserve(READ_BYTES);
        let reading = self.stream.read_buf(&mut self.input);
        match self.executor.run(async { tokio::time::timeout(limit, reading).await }) {
            Err(_) => Ok(false),
            Ok(Ok(0)) => Err(self.broken("the server closed the connection")),
            Ok(Ok(_)) => Ok(true),
            Ok(Err(error)) => Err(self.broken(error)),
        }
    }

    /// Waits for more data, and fails if the server sends none in time.
    pub fn await_more(&mut self) -> Outcome<()> {
        if self.fill(self.silence_max)? { Ok(()) } else { Err(self.silent()) }
    }

    /// Creates the error for a server that has not sent the expected data in time.
    pub fn silent(&self) -> StepError {
        self.broken(format!("the server has sent no data for {:?}", self.silence_max))
    }

    /// Returns the received bytes that have not been consumed yet.
    pub fn unread(&self) -> &[u8] {
        self.input.get(self.taken..).unwrap_or_default()
    }

    /// Marks `bytes` of the unread bytes as consumed.
    pub fn consume(&mut self, bytes: usize) {
        self.taken += bytes;
    }

    /// The next reply, if all of it has arrived.
    pub fn arrived(&mut self) -> Outcome<Option<Value>> {
        let unread = self.input.get(self.taken..).unwrap_or_default();
        let failed = |error| StepError::Failed(format!("{}: {error}", self.addr));
        let (taken, value) = self.decoder.decode(unread).map_err(failed)?;
        self.taken += taken;
        Ok(value)
    }

    /// Waits for the next reply. An error reply is returned as a value.
    pub fn receive(&mut self) -> Outcome<Value> {
        loop {
            if let Some(value) = self.arrived()? {
                return Ok(value);
            }
            self.await_more()?;
        }
    }

    /// Waits for the next reply, and treats a temporary error like a broken connection.
    pub fn answer(&mut self) -> Outcome<Value> {
        match self.receive()? {
            Value::Error(text) if is_temporary(&text) => Err(self.broken(text)),
            value => Ok(value),
        }
    }

    /// Sends a command, and returns its [answer](Connection::answer).
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Outcome<Value> {
        self.send(&encoded(words))?;
        self.answer()
    }

    /// Like [`Connection::call`], but fails on any error reply.
    pub fn demand(&mut self, words: &[&str]) -> Outcome<Value> {
        match self.call(words)? {
            Value::Error(text) => {
                let name = words.first().unwrap_or(&"");
                Err(StepError::refusal(&self.addr, name, &text))
            }
            value => Ok(value),
        }
    }

    /// Returns the fields of an INFO section, or no fields if the server rejects the command.
    pub fn info(&mut self, section: &str) -> Outcome<Info> {
        Ok(Info(text(&self.call(&["INFO", section])?).unwrap_or_default()))
    }
}

/// A reply of INFO.
#[derive(Debug)]
pub struct Info(pub String);

impl Info {
    /// All names with their values.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }

    /// The value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The value of a field that is a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    /// Returns each database that has keys, with the number that follows `figure` in its INFO line.
    pub fn databases(&self, figure: &'static str) -> impl Iterator<Item = (u64, u64)> {
        self.fields().filter_map(move |(name, figures)| {
            let count = figures.split(',').find_map(|it| it.strip_prefix(figure))?;
            Some((name.strip_prefix("db")?.parse().ok()?, count.parse().ok()?))
        })
    }
}

/// Returns true if the error reply reports a temporary condition.
pub fn is_temporary(error: &str) -> bool {
    let error = error.split_once("because of: ").map_or(error, |(_, cause)| cause);
    error.split(' ').next().is_some_and(|code| TEMPORARY.contains(&code))
}

/// A string or a number as text.
pub fn text(value: &Value) -> Option<String> {
    match value {
        Value::Bulk(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Value::Simple(text) => Some(text.clone()),
        Value::Int(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Returns the items of an array reply, or an empty slice for any other reply.
pub fn items(value: &Value) -> &[Value] {
    if let Value::Array(items) = value { items } else { &[] }
}

/// Returns the value that follows `name` in a flat array of names and values.
pub fn field<'a>(map: &'a Value, name: &str) -> &'a Value {
    let found = items(map).as_chunks().0.iter().find_map(|pair| match pair {
        [Value::Bulk(known), value] if known == name.as_bytes() => Some(value),
        _ => None,
    });
    found.unwrap_or(&Value::Nil)
}

/// Appends the RESP header of an array or a bulk string.
pub fn put_header(out: &mut Vec<u8>, kind: char, count: usize) {
    // `write!` would cost more than copying most arguments.
    out.extend_from_slice(kind.encode_utf8(&mut [0; 4]).as_bytes());
    out.extend_from_slice(count.format_into(&mut NumBuffer::new()).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Appends one argument.
pub fn put_word(out: &mut Vec<u8>, word: &[u8]) {
    put_header(out, '$', word.len());
    out.extend_from_slice(word);
    out.extend_from_slice(b"\r\n");
}

/// Appends a command.
pub fn put_command(out: &mut Vec<u8>, words: &[impl AsRef<[u8]>]) {
    put_header(out, '*', words.len());
    words.iter().for_each(|word| put_word(out, word.as_ref()));
}

/// The bytes of a command.
pub fn encoded(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = Vec::new();
    put_command(&mut out, words);
    out
}
