//! Sends HTTP requests to a cluster, and fails over to another node when the current node fails.

use std::time::Duration;

use quorate_env::Env;
use serde_json::Value;

use super::{HttpResponse, NodeEndpoint};
use crate::{FailoverList, Login};

/// The nodes of a cluster, with the network and credentials for reaching them.
#[derive(Debug)]
pub struct Cluster {
    /// The network, which may have TLS, and the clock.
    pub env: Env,
    /// The node addresses, one of which is in use.
    pub nodes: FailoverList,
    /// The credentials, which apply to all nodes.
    pub login: Option<Login>,
}

impl Cluster {
    /// The node at `addr`.
    pub fn server(&self, addr: &str) -> NodeEndpoint {
        NodeEndpoint { addr: addr.to_owned(), login: self.login.clone() }
    }

    async fn ask_at(
        &self,
        addr: &str,
        line: &str,
        body: &Value,
        limit: Duration,
    ) -> Result<HttpResponse, String> {
        let server = self.server(addr);
        let why = match tokio::time::timeout(limit, server.exchange(&self.env, line, body)).await {
            Ok(Ok(answer)) if answer.status < 500 => return Ok(answer),
            Ok(Ok(answer)) => answer.success().err().unwrap_or_default(),
            Ok(Err(why)) => why,
            Err(_) => "the request timed out".to_owned(),
        };
        Err(format!("{addr}: {why}"))
    }

    /// Sends a request to the current node.
    ///
    /// # Errors
    /// The node can't serve the request within `limit`. Later requests then use the next node.
    pub async fn ask(
        &self,
        line: &str,
        body: &Value,
        limit: Duration,
    ) -> Result<HttpResponse, String> {
        let changes = self.nodes.changes();
        let answer = self.ask_at(self.nodes.after(changes), line, body, limit).await;
        answer.inspect_err(|_| self.nodes.leave(changes))
    }

    /// Tries each node once, until one serves the request, which must be safe to repeat.
    ///
    /// # Errors
    /// No node serves the request.
    pub async fn ask_any(
        &self,
        line: &str,
        body: &Value,
        limit: Duration,
    ) -> Result<HttpResponse, String> {
        self.nodes.on_any(async |addr| self.ask_at(addr, line, body, limit).await.into()).await
    }
}
