//! Maintains one blocking connection to a cluster, and reconnects to another node when the current
//! node fails.

use quorate_api::limits::MEMBERS_MAX;
use quorate_resp::Value;

use super::connection::{Connection, Endpoint, encoded, is_temporary};
use crate::halt::{Outcome, StepError};
use crate::{Attempt, FailoverList, shown};

/// A function that prepares each new connection, and returns the addresses of any other nodes that
/// it discovers.
pub type ConnectHook = fn(&mut Connection) -> Outcome<Vec<String>>;

/// The nodes of a cluster, and the connection to the one in use.
#[derive(Debug)]
pub struct Cluster {
    nodes: FailoverList,
    link: ConnectionState,
    /// The database that each new connection selects.
    pub db: u8,
}

#[derive(Debug)]
struct ConnectionState {
    way_in: Endpoint,
    greeting: ConnectHook,
    connection: Option<Connection>,
    /// The node addresses that the `ConnectHook` returned for the last new connection.
    learned: Vec<String>,
}

/// Creates the failure for an error reply, or for a reply of an unexpected type.
pub fn unexpected(reply: &Value) -> StepError {
    StepError::Failed(match reply {
        Value::Error(why) => shown::text(why.as_bytes()),
        other => format!("the node sent an unexpected reply: {other:?}"),
    })
}

impl ConnectionState {
    /// Does `work` on the open connection, or on a new one to `addr`.
    fn work<T>(
        &mut self,
        (addr, db): (&str, u8),
        work: impl FnOnce(&mut Connection) -> Outcome<T>,
    ) -> Outcome<T> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let mut connection = self.way_in.at(addr).connect()?;
                if db > 0 {
                    connection.demand(&["SELECT", &db.to_string()])?;
                }
                self.learned = (self.greeting)(&mut connection)?;
                connection
            }
        };
        work(self.connection.insert(connection))
    }
}

impl Cluster {
    /// Creates a client that is not connected yet. The address of `way_in` is ignored.
    pub fn new(way_in: Endpoint, addrs: Vec<String>) -> Self {
        Self::greeted(way_in, addrs, |_| Ok(Vec::new()))
    }

    /// Like `new`, and runs `greeting` on each new connection.
    pub fn greeted(way_in: Endpoint, addrs: Vec<String>, greeting: ConnectHook) -> Self {
        let link = ConnectionState { way_in, greeting, connection: None, learned: Vec::new() };
        Self { nodes: FailoverList::new(addrs), link, db: 0 }
    }

    /// Returns a client for the same nodes that uses a separate connection.
    #[must_use]
    pub fn another(&self) -> Self {
        let ConnectionState { way_in, greeting, .. } = &self.link;
        let (nodes, db) = (self.nodes.clone(), self.db);
        Self { nodes, db, ..Self::greeted(way_in.clone(), Vec::new(), *greeting) }
    }

    /// The node that is in use.
    pub fn endpoint(&self) -> Endpoint {
        self.link.way_in.at(self.nodes.current())
    }

    /// Closes the connection, so that the next request goes to another node.
    pub fn leave(&mut self) {
        self.link.connection = None;
        self.nodes.leave(self.nodes.changes());
    }

    /// Tries `work` once on each node, moving on after each failure for which `passes_on` returns
    /// true.
    ///
    /// # Errors
    /// Any other failure of `work`, or [`StepError::Broken`] with the reasons of all nodes.
    pub fn on_any<T>(
        &mut self,
        passes_on: impl Fn(&StepError) -> bool,
        mut work: impl FnMut(&mut Connection) -> Outcome<T>,
    ) -> Outcome<T> {
        let Self { nodes, link, db } = self;
        let done = nodes.on_any_blocking(|addr| match link.work((addr, *db), &mut work) {
            Err(halt) if passes_on(&halt) => {
                link.connection = None;
                Attempt::Failed(halt.to_string())
            }
            done => Attempt::Done(done),
        });
        for addr in link.learned.drain(..) {
            if nodes.addrs().len() < 2 * MEMBERS_MAX {
                nodes.add(addr);
            }
        }
        done.map_err(StepError::Broken)?
    }

    /// Switches to a node that can reach a majority. If there is none, the failure is ignored,
    /// because any node can report the problem in reply to the caller's own request.
    pub fn prefer_one_that_serves(&mut self) {
        if self.nodes.addrs().len() > 1 {
            drop(self.read(&[b"DBSIZE"]));
        }
    }

    /// The connection in use.
    ///
    /// # Errors
    /// No node responds.
    pub fn connection(&mut self) -> Outcome<&mut Connection> {
        self.on_any(StepError::is_broken, |_| Ok(()))?;
        Ok(self.link.connection.as_mut().expect("a node has answered"))
    }

    /// Sends a read, or a write that may be repeated.
    ///
    /// # Errors
    /// No node serves the command. An error reply is returned as a value.
    pub fn read(&mut self, words: &[&[u8]]) -> Outcome<Value> {
        self.on_any(StepError::is_broken, |connection| connection.call(words))
    }

    /// Sends `count` encoded reads, and returns their replies.
    ///
    /// # Errors
    /// No node serves the reads.
    pub fn read_all(&mut self, reads: &[u8], count: usize) -> Outcome<Vec<Value>> {
        self.on_any(StepError::is_broken, |connection| {
            connection.send(reads)?;
            (0..count).map(|_| connection.answer()).collect()
        })
    }

    /// Sends a write. It is retried on another node only if it certainly has not taken effect.
    ///
    /// # Errors
    /// No node serves the write, or its outcome is unknown.
    pub fn write(&mut self, words: &[&[u8]]) -> Outcome<Value> {
        self.on_any(StepError::is_broken, |connection| {
            let unknown =
                |why| StepError::Failed(format!("{why}; the write may have taken effect"));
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
