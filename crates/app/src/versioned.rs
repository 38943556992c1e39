//! `quorate watch` and `quorate lock`: clients of `/v1/versioned` that outlast the loss of a node.

mod child;
pub(crate) mod lock;
pub(crate) mod watch;

use std::cell::Cell;
use std::time::Duration;

use quorate_env::Env;
use serde_json::Value;

use crate::failure::Failure;
use crate::http::{Answer, Server};
use crate::layers::Layers;
use crate::login::Login;
use crate::{tls, tool};

/// The pause before the next node is asked.
const PAUSE: Duration = Duration::from_millis(100);

/// The nodes in `--addr`, of which one is in use.
struct Nodes {
    env: Env,
    servers: Vec<Server>,
    /// How often a node was left.
    changes: Cell<usize>,
}

impl Nodes {
    fn of(layers: &Layers) -> Result<Self, Failure> {
        let login = Login::of(layers)?;
        let server = |addr| Server { addr, login: login.clone() };
        let servers = tool::addrs(layers)?.into_iter().map(server).collect();
        Ok(Self { env: tls::env(layers)?, servers, changes: Cell::new(0) })
    }

    /// The node in use after so many changes.
    fn after(&self, changes: usize) -> &Server {
        self.servers.get(changes % self.servers.len()).expect("there is at least one address")
    }

    /// Goes to the next node, unless another request has left this one already.
    fn leave(&self, changes: usize) {
        self.changes.set(self.changes.get().max(changes + 1));
    }

    /// Asks the node in use, and leaves it if it can't serve the request within `limit`.
    async fn ask(&self, line: &str, body: &Value, limit: Duration) -> Result<Answer, String> {
        let changes = self.changes.get();
        let server = self.after(changes);
        let why = match tokio::time::timeout(limit, server.exchange(&self.env, line, body)).await {
            Ok(Ok(answer)) if answer.status < 500 => return Ok(answer),
            Ok(Ok(answer)) => answer.success().err().unwrap_or_default(),
            Ok(Err(why)) => why,
            Err(_) => "no answer in time".to_owned(),
        };
        self.leave(changes);
        Err(format!("{}: {why}", server.addr))
    }

    /// Asks each node once, until one serves the request, which must be safe to repeat.
    async fn ask_any(&self, line: &str, body: &Value, limit: Duration) -> Result<Answer, String> {
        let mut failures = Vec::new();
        for _ in &self.servers {
            match self.ask(line, body, limit).await {
                Ok(answer) => return Ok(answer),
                Err(why) => failures.push(why),
            }
        }
        Err(failures.join("; "))
    }
}

/// A field that must be a string.
fn text<'a>(value: &'a Value, name: &str) -> Result<&'a str, String> {
    value
        .get(name)
        .and_then(Value::as_str)
        .ok_or_else(|| format!("the node's answer has no {name}"))
}
