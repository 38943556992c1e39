//! The nodes in `--addr`: a command goes to the first one that serves it.

use std::collections::VecDeque;

use quorate_api::limits::DATABASES;
use quorate_resp::Value;

use crate::failure::Failure;
use crate::layers::Layers;
use crate::login::Login;
use crate::redis::connection::{Connection, Endpoint, encoded, is_temporary};
use crate::redis::halt::{Halt, Outcome};
use crate::{tls, tool};

/// See the top of this file.
pub(crate) struct Nodes {
    pub(super) way_in: Endpoint,
    /// The first is the one in use.
    addrs: VecDeque<String>,
    pub(super) db: u8,
    connection: Option<Connection>,
}

/// The failure for an error, or for a reply that the command does not have.
pub(crate) fn unexpected(reply: &Value) -> Failure {
    match reply {
        Value::Error(why) => Failure::other(super::shown::text(why.as_bytes())),
        other => Failure::other(format!("the node gave an unexpected reply: {other:?}")),
    }
}

impl Nodes {
    pub(crate) fn of(layers: &Layers) -> Result<Self, Failure> {
        let db = layers.parse("db", |text| {
            let known = text.parse().ok().filter(|db| *db < DATABASES);
            known.ok_or_else(|| format!("it must be a number below {DATABASES}"))
        })?;
        let (net, login) = (tls::env(layers)?.net, Login::of(layers)?);
        let way_in = Endpoint { addr: String::new(), net, login, flags: "--" };
        let addrs = tool::addrs(layers)?.into();
        Ok(Self { way_in, addrs, db: db.unwrap_or_default(), connection: None })
    }

    /// The node that is in use.
    pub(crate) fn endpoint(&self) -> Endpoint {
        self.way_in.at(self.addrs.front().map_or("", String::as_str))
    }

    fn connect(&self) -> Outcome<Connection> {
        let mut connection = self.endpoint().connect()?;
        if self.db > 0 {
            connection.demand(&["SELECT", &self.db.to_string()])?;
        }
        Ok(connection)
    }

    /// Closes the connection. The next one goes to another node.
    pub(super) fn leave(&mut self) {
        self.connection = None;
        self.addrs.rotate_left(1);
    }

    /// Tries `work` on each node once, until it ends in something else than [`Halt::Broken`].
    fn on_any<T>(&mut self, work: impl Fn(&mut Connection) -> Outcome<T>) -> Result<T, Failure> {
        let mut failures = Vec::new();
        for _ in 0..self.addrs.len() {
            let connection = self.connection.take().map_or_else(|| self.connect(), Ok);
            match connection.and_then(|connection| work(self.connection.insert(connection))) {
                Ok(result) => return Ok(result),
                Err(Halt::Broken(why)) => failures.push(why),
                Err(halt) => return Err(Failure::other(halt.to_string())),
            }
            self.leave();
        }
        Err(Failure::other(failures.join("; ")))
    }

    /// Goes to a node that has a majority. If there is none, any can still tell what is wrong.
    pub(super) fn prefer_one_that_serves(&mut self) {
        if self.addrs.len() > 1 {
            drop(self.read(&[b"DBSIZE"]));
        }
    }

    /// The connection in use.
    pub(super) fn connection(&mut self) -> Result<&mut Connection, Failure> {
        self.on_any(|_| Ok(()))?;
        Ok(self.connection.as_mut().expect("a node has answered"))
    }

    /// Also for a write that may be repeated.
    pub(crate) fn read(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        self.on_any(|connection| connection.call(words))
    }

    /// The replies to `count` encoded reads.
    pub(super) fn read_all(&mut self, reads: &[u8], count: usize) -> Result<Vec<Value>, Failure> {
        self.on_any(|connection| {
            connection.send(reads)?;
            (0..count).map(|_| connection.answer()).collect()
        })
    }

    /// Another node is asked only if the write has certainly not taken effect.
    pub(super) fn write(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        self.on_any(|connection| {
            let unknown = |why| Halt::Failed(format!("{why}; the write may have taken effect"));
            let reply = connection.send(&encoded(words)).and_then(|()| connection.receive());
            match reply.map_err(|halt| unknown(halt.to_string()))? {
                Value::Error(why) if is_temporary(&why) && !why.starts_with("UNKNOWN") => {
                    Err(connection.broken(why))
                }
                reply => Ok(reply),
            }
        })
    }
}
