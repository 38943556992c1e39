//! Pairs an HTTP request with the type of its response, and sends such a request to a node.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use quorate_env::Env;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::{Cluster, HttpResponse, NodeEndpoint, PATIENCE};

/// A request whose response contains a `T`. The module [`operations`](super::operations) has a
/// constructor for each route.
#[derive(Debug)]
pub struct Operation<T> {
    /// The method and the path.
    pub line: String,
    /// The body, or null.
    pub body: Value,
    response: PhantomData<fn() -> T>,
}

/// The response of an operation that returns nothing.
pub type EmptyResponse = IgnoredAny;

/// A successful response.
#[derive(Clone, Debug)]
pub struct Response<T> {
    /// The fields that this version knows.
    pub document: T,
    /// The entire body, so that JSON output includes the fields of later versions.
    pub json: Value,
}

/// Why an operation has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// No node has served the request. The request may still have taken effect.
    Unanswered(String),
    /// The node has responded with an error.
    Rejected {
        /// The HTTP status code.
        status: u16,
        /// The node's explanation.
        reason: String,
    },
    /// The response does not contain the expected document.
    Unreadable(String),
}

impl RequestError {
    /// Returns true if the node has responded with the error `status`.
    pub fn has_status(&self, status: u16) -> bool {
        matches!(self, Self::Rejected { status: own, .. } if *own == status)
    }

    fn at(self, addr: &str) -> Self {
        let text = format!("{addr}: {self}");
        match self {
            Self::Unanswered(_) => Self::Unanswered(text),
            Self::Rejected { status, .. } => Self::Rejected { status, reason: text },
            Self::Unreadable(_) => Self::Unreadable(text),
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unanswered(text) | Self::Unreadable(text) => f.write_str(text),
            Self::Rejected { reason, .. } => f.write_str(reason),
        }
    }
}

impl<T: DeserializeOwned> Operation<T> {
    pub(super) fn new(line: impl Into<String>, body: Value) -> Self {
        Self { line: line.into(), body, response: PhantomData }
    }

    fn read(&self, answer: HttpResponse) -> Result<Response<T>, RequestError> {
        let status = answer.status;
        let json = answer.success().map_err(|reason| RequestError::Rejected { status, reason })?;
        let document = T::deserialize(&json).map_err(|error| {
            RequestError::Unreadable(format!(
                "the response to {} can't be read ({error}): check that --addr is a Quorate node, \
                 and use that node's version of quorate",
                self.line
            ))
        })?;
        Ok(Response { document, json })
    }
}

impl NodeEndpoint {
    /// Sends `operation` to this node once.
    ///
    /// # Errors
    /// The operation has failed. The error's text starts with the node's address.
    pub async fn call<T: DeserializeOwned>(
        &self,
        env: &Env,
        operation: &Operation<T>,
    ) -> Result<Response<T>, RequestError> {
        self.call_within(env, operation, PATIENCE).await
    }

    /// Like [`NodeEndpoint::call`], with the timeout `limit`.
    ///
    /// # Errors
    /// The operation has failed. The error's text starts with the node's address.
    pub async fn call_within<T: DeserializeOwned>(
        &self,
        env: &Env,
        operation: &Operation<T>,
        limit: Duration,
    ) -> Result<Response<T>, RequestError> {
        let asking = self.exchange(env, &operation.line, &operation.body);
        let result = match tokio::time::timeout(limit, asking).await {
            Ok(Ok(answer)) => operation.read(answer),
            Ok(Err(why)) => Err(RequestError::Unanswered(why)),
            Err(_) => {
                Err(RequestError::Unanswered(format!("no response within {} s", limit.as_secs())))
            }
        };
        result.map_err(|error| error.at(&self.addr))
    }
}

impl Cluster {
    /// Sends `operation`, which must be safe to repeat, to one node after another until a node
    /// accepts or rejects it. `limit` is the timeout for each node.
    ///
    /// # Errors
    /// The operation has failed.
    pub async fn call_any<T: DeserializeOwned>(
        &self,
        operation: &Operation<T>,
        limit: Duration,
    ) -> Result<Response<T>, RequestError> {
        let answer = self.ask_any(&operation.line, &operation.body, limit).await;
        operation.read(answer.map_err(RequestError::Unanswered)?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::operations;
    use super::*;

    #[test]
    fn a_response_keeps_unknown_fields_and_requires_the_known_fields() {
        let read = |body| operations::shards().read(HttpResponse { status: 200, body });
        let body = json!({ "seen_by": "n1", "shards": [], "later": 1 });
        assert_eq!(read(body.clone()).unwrap().json, body);
        assert!(matches!(read(json!({ "seen_by": "n1" })), Err(RequestError::Unreadable(_))));
    }
}
