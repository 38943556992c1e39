//! Implements a small HTTP client for the `/v1` API. It sends one request per connection, and uses
//! JSON for request and response bodies.

mod cluster;
mod download;
mod operation;
pub mod operations;

use std::time::Duration;

use quorate_env::{Env, Stream};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

pub use self::cluster::Cluster;
pub use self::operation::{EmptyResponse, Operation, RequestError, Response};
use crate::{Attempt, FailoverList, Login, advice};

/// The default request timeout. A membership change needs a committed entry, and may wait for an
/// election.
const PATIENCE: Duration = Duration::from_secs(40);
/// The timeout for probing one of several nodes. It is longer than a node waits for a leader before
/// reporting that it is not ready.
const ONE_OF_SEVERAL: Duration = Duration::from_secs(5);
/// The maximum size of a response from `/v1/cluster`.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A node's address, and the password for it.
#[derive(Clone, Debug)]
pub struct NodeEndpoint {
    /// `host:port`.
    pub addr: String,
    /// The user and its password.
    pub login: Option<Login>,
}

/// An HTTP response from a node.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The body: null if there is none, a string if it is text.
    pub body: Value,
}

impl HttpResponse {
    /// Returns the body of a successful response.
    ///
    /// # Errors
    /// The status is not 2xx. The error text contains the reason.
    pub fn success(self) -> Result<Value, String> {
        if (200..300).contains(&self.status) {
            return Ok(self.body);
        }
        let detail = self.body.get("detail").unwrap_or(&self.body);
        let detail =
            detail.as_str().unwrap_or("the request failed, and the response contains no reason");
        let advice = match self.status {
            401 => " Specify the file that contains the cluster's password with --password-file.",
            421 => {
                " Allow this host name with --http-host on that node, or use the node's IP \
                 address in --addr."
            }
            _ => "",
        };
        Err(format!("{detail}{advice}"))
    }
}

impl NodeEndpoint {
    /// Selects the first of `addrs` that is ready, or else the first that responds. The request
    /// itself goes to only one node, because a change must not be sent twice.
    ///
    /// # Errors
    /// There are several addresses, and none responds. The error text contains the reasons.
    pub async fn first_of(
        env: &Env,
        addrs: &[String],
        login: Option<Login>,
    ) -> Result<Self, String> {
        if let [addr] = addrs {
            return Ok(Self { addr: addr.clone(), login });
        }
        let visit = async |addr: &str| {
            let server = Self { addr: addr.to_owned(), login: login.clone() };
            let asked = server.exchange(env, "GET /readyz", &Value::Null);
            match tokio::time::timeout(ONE_OF_SEVERAL, asked).await {
                Ok(Ok(answer)) if answer.status == 200 => Attempt::Done(server),
                Ok(Ok(_)) => Attempt::Weak(server),
                Ok(Err(text)) => Attempt::Failed(format!("{addr}: {text}")),
                Err(_) => Attempt::Failed(format!("{addr}: the request timed out")),
            }
        };
        FailoverList::new(addrs.to_vec()).on_any(visit).await
    }

    /// Sends `METHOD /path`, with `body` if that is not null.
    ///
    /// # Errors
    /// The node did not respond, or responded with an error. The error text contains the reason.
    pub async fn ask(&self, env: &Env, line: &str, body: &Value) -> Result<Value, String> {
        let response = self.call(env, &Operation::<EmptyResponse>::new(line, body.clone())).await;
        response.map(|response| response.json).map_err(|error| error.to_string())
    }

    /// Like [`NodeEndpoint::ask`], but has no timeout, and returns the response whatever its
    /// status.
    ///
    /// # Errors
    /// The node did not respond. The error text contains the reason.
    pub async fn exchange(
        &self,
        env: &Env,
        line: &str,
        body: &Value,
    ) -> Result<HttpResponse, String> {
        let stream = self.send(env, &format!("{line} HTTP/1.1"), body).await?;
        let mut bytes = Vec::new();
        let mut limited = stream.take(ANSWER_BYTES_MAX as u64);
        limited.read_to_end(&mut bytes).await.map_err(|error| error.to_string())?;
        read(&bytes)
    }

    /// Sends a request whose first line is `line`, and returns the connection for reading the
    /// response.
    ///
    /// # Errors
    /// The node can't be reached; the text gives the reason.
    pub async fn send(
        &self,
        env: &Env,
        line: &str,
        body: &Value,
    ) -> Result<Box<dyn Stream>, String> {
        let stream = env.net.connect(&self.addr).await;
        let mut stream = stream.map_err(|error| advice::unreachable(&error))?;
        self.write_request(&mut stream, line, body).await.map_err(|error| error.to_string())?;
        Ok(stream)
    }

    async fn write_request(
        &self,
        stream: &mut Box<dyn Stream>,
        line: &str,
        body: &Value,
    ) -> std::io::Result<()> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut request = format!("{line}\r\nHost: {}\r\nConnection: close\r\n", self.addr);
        if let Some(login) = &self.login {
            request.push_str(&login.header());
        }
        request.push_str(&format!("Content-Length: {}\r\n\r\n{body}", body.len()));
        stream.write_all(request.as_bytes()).await
    }
}

/// Parses `bytes` as an HTTP response.
///
/// # Errors
/// The bytes are empty or not HTTP. The error text contains the reason.
pub fn read(bytes: &[u8]) -> Result<HttpResponse, String> {
    if bytes.is_empty() {
        return Err("the server closed the connection without sending an HTTP response".to_owned());
    }
    parse(bytes).ok_or_else(|| {
        "the response is not valid HTTP; specify the address on which the node serves HTTP clients"
            .to_owned()
    })
}

/// Parses a response whose body either has a declared length or ends with the connection.
fn parse(bytes: &[u8]) -> Option<HttpResponse> {
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = std::str::from_utf8(bytes.get(..end)?).ok()?;
    let mut lines = head.split("\r\n");
    let mut words = lines.next()?.split(' ');
    if !words.next()?.starts_with("HTTP/1.") {
        return None;
    }
    let status = words.next()?.parse().ok()?;
    let body = bytes.get(end + 4..)?;
    let mut is_text = false;
    for line in lines {
        let (name, value) = line.split_once(':')?;
        if name.eq_ignore_ascii_case("content-length") && value.trim().parse() != Ok(body.len()) {
            return None;
        }
        is_text |= name.eq_ignore_ascii_case("content-type") && value.trim().starts_with("text/");
    }
    let body = match body {
        b"" => Value::Null,
        text if is_text => Value::String(String::from_utf8_lossy(text).trim_end().to_owned()),
        json => serde_json::from_slice(json).ok()?,
    };
    Some(HttpResponse { status, body })
}

/// Percent-encodes `text` for use as a segment of a URL path.
pub fn segment(text: &str) -> String {
    percent_encoded(text.as_bytes())
}

fn percent_encoded(bytes: &[u8]) -> String {
    let mut out = String::new();
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || b"-._~:[]".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read_with_and_without_a_body() {
        let parsed = parse(b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n{\"a\":1}").unwrap();
        assert_eq!((parsed.status, &parsed.body["a"]), (200, &Value::from(1)));
        let empty = parse(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        assert_eq!((empty.status, empty.body), (204, Value::Null));
    }

    #[test]
    fn a_truncated_or_non_http_response_is_rejected() {
        for bytes in [&b"-ERR unknown command\r\n\r\n"[..], b"HTTP/1.1 200 OK\r\n", b""] {
            assert_eq!(parse(bytes), None);
        }
        assert_eq!(parse(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{}"), None);
    }

    #[test]
    fn names_in_paths_are_encoded() {
        assert_eq!(segment("n 4/x"), "n%204%2Fx");
        assert_eq!(segment("[::1]:7400"), "[::1]:7400");
    }
}
