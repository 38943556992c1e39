//! Implements a minimal HTTP client for tests. It sends one request per connection and expects a
//! response of known length.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use serde_json::Value;

/// A response may have to wait for a commit, or for the node's timeout when there is no leader.
const LIMIT: Duration = Duration::from_secs(8);

/// An HTTP response.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {}", self.text()))
    }

    fn parse(bytes: &[u8]) -> io::Result<Self> {
        let bad = |what: &str| io::Error::other(format!("{what}: {}", bytes.escape_ascii()));
        let end = bytes.windows(4).position(|four| four == b"\r\n\r\n");
        let end = end.ok_or_else(|| bad("no whole head"))?;
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let mut lines = head.split("\r\n");
        let status = lines.next().and_then(|line| line.split(' ').nth(1));
        let status = status.and_then(|text| text.parse().ok()).ok_or_else(|| bad("no status"))?;
        let headers: Vec<_> = lines
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let answer = Self { status, headers, body: bytes[end + 4..].to_vec() };
        let length = answer.header("content-length").map_or(Ok(0), str::parse);
        // A chunked body is returned without decoding.
        if answer.header("transfer-encoding").is_none() && length != Ok(answer.body.len()) {
            return Err(bad("a body of another length than announced"));
        }
        Ok(answer)
    }
}

/// Sends a request and reads the response.
///
/// # Errors
/// The connection failed. The request may still have taken effect.
pub(crate) fn request(
    addr: &str,
    line: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> io::Result<Response> {
    request_within(LIMIT, addr, line, headers, body)
}

/// Like [`request`], but waits up to `timeout` for each part of the response.
///
/// # Errors
/// As [`request`].
pub(crate) fn request_within(
    timeout: Duration,
    addr: &str,
    line: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> io::Result<Response> {
    let to = addr.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let mut stream = TcpStream::connect_timeout(&to, LIMIT)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(LIMIT))?;
    let mut text = format!("{line} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n");
    for (name, value) in headers {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    text.push_str(&format!("Content-Length: {}\r\n\r\n", body.len()));
    stream.write_all(text.as_bytes())?;
    stream.write_all(body)?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    Response::parse(&bytes)
}

/// `GET path`, without headers.
///
/// # Errors
/// As [`request`].
pub(crate) fn get(addr: &str, path: &str) -> io::Result<Response> {
    request(addr, &format!("GET {path}"), &[], b"")
}
