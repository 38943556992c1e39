//! Wraps a redis-rs client to classify the outcome of each command as applied, definitely not
//! applied, or unknown.

use std::time::Duration;

use redis::{Client, Cmd, Connection, FromRedisValue, RedisError};

/// Longer than the 3 s after which a node without a leader rejects a command.
const LIMIT: Duration = Duration::from_secs(8);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome<T> {
    Done(T),
    /// The command had no effect and never will.
    NotApplied(String),
    /// The node replied that the command may have taken effect, or may still do so.
    Unknown(String),
    /// The connection broke before the reply arrived, so the outcome is also unknown.
    Lost(String),
}

/// A node's address and the current connection to that node, if any.
pub(crate) struct NodeClient {
    addr: String,
    connection: Option<Connection>,
}

/// Connects to the node at `addr`.
///
/// # Errors
/// The node can't be reached, or does not answer.
pub(crate) fn connect(addr: &str) -> Result<Connection, RedisError> {
    let connection =
        Client::open(format!("redis://{addr}/"))?.get_connection_with_timeout(LIMIT)?;
    connection.set_read_timeout(Some(LIMIT))?;
    connection.set_write_timeout(Some(LIMIT))?;
    Ok(connection)
}

/// Builds a command from its name and arguments.
pub(crate) fn command(words: &[&str]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(word);
    }
    command
}

impl NodeClient {
    pub(crate) fn new(addr: &str) -> Self {
        Self { addr: addr.to_owned(), connection: None }
    }

    fn open(&mut self) -> Result<&mut Connection, RedisError> {
        let connection = match self.connection.take() {
            Some(open) => open,
            None => connect(&self.addr)?,
        };
        Ok(self.connection.insert(connection))
    }

    /// Sends a command and waits for its outcome.
    ///
    /// # Panics
    /// On an error reply that is none of the failures a client must expect.
    pub(crate) fn call<T: FromRedisValue>(&mut self, words: &[&str]) -> Outcome<T> {
        let connection = match self.open() {
            Ok(connection) => connection,
            Err(error) => return Outcome::NotApplied(format!("connect: {error}")),
        };
        let error = match command(words).query(connection) {
            Ok(value) => return Outcome::Done(value),
            Err(error) => error,
        };
        match error.code() {
            Some("TRYAGAIN" | "CLUSTERDOWN" | "LOADING" | "MISCONF" | "OVERLOADED") => {
                Outcome::NotApplied(error.to_string())
            }
            Some("UNKNOWN") => Outcome::Unknown(error.to_string()),
            Some(_) => panic!("{}: {words:?}: {error}", self.addr),
            None => {
                self.connection = None;
                Outcome::Lost(format!("{:?}: {error}", error.kind()))
            }
        }
    }
}
