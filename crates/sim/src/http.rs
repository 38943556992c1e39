//! Encodes requests and parses responses for the subset of HTTP/1.1 that the simulated clients use.

use crate::resp::FrameError;

/// A request, without the headers that every request has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// `GET`, `PUT`, `DELETE`.
    pub method: &'static str,
    /// The path, with its query.
    pub path: String,
    /// Headers.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: String,
}

impl Request {
    /// Appends the request, for a node with the name `host`.
    pub fn encode(&self, host: &str, into: &mut Vec<u8>) {
        into.extend(format!("{} {} HTTP/1.1\r\nhost: {host}\r\n", self.method, self.path).bytes());
        for (name, value) in &self.headers {
            into.extend(format!("{name}: {value}\r\n").bytes());
        }
        into.extend(format!("content-length: {}\r\n\r\n{}", self.body.len(), self.body).bytes());
    }
}

/// A response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The revision in the entity tag.
    pub revision: Option<u64>,
    /// The body. It is text, because all our values are.
    pub body: String,
}

impl Response {
    /// A text field of a JSON body. This needs no parser, because our fields contain no quotes.
    pub fn field(&self, name: &str) -> Option<&str> {
        let (_, rest) = self.body.split_once(&format!("\"{name}\":\""))?;
        rest.split_once('"').map(|(field, _)| field)
    }
}

/// The largest response that a reader accepts.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Reads responses from bytes that arrive in parts.
#[derive(Debug, Default)]
pub struct Reader {
    bytes: Vec<u8>,
}

impl Reader {
    /// Adds bytes that have arrived.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The next response, once it is complete.
    ///
    /// # Errors
    /// [`FrameError`]; then the connection can't be used any more.
    pub fn next_response(&mut self) -> Result<Option<Response>, FrameError> {
        if self.bytes.len() > RESPONSE_BYTES_MAX {
            return Err(FrameError);
        }
        let end = self.bytes.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let Some(end) = end else { return Ok(None) };
        let head = self.bytes.get(..end).and_then(|head| std::str::from_utf8(head).ok());
        let (mut response, body_bytes) = parse_head(head.ok_or(FrameError)?)?;
        let body = end + 4..end + 4 + body_bytes;
        let Some(bytes) = self.bytes.get(body.clone()) else { return Ok(None) };
        response.body = String::from_utf8(bytes.to_vec()).map_err(|_| FrameError)?;
        drop(self.bytes.drain(..body.end));
        Ok(Some(response))
    }
}

/// A response without its body, and the body's length.
fn parse_head(head: &str) -> Result<(Response, usize), FrameError> {
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 ")).ok_or(FrameError)?;
    let status = status.get(..3).and_then(|code| code.parse().ok()).ok_or(FrameError)?;
    let (mut revision, mut body_bytes) = (None, None);
    for line in lines {
        let (name, value) = line.split_once(':').ok_or(FrameError)?;
        let value = value.trim();
        match name.to_ascii_lowercase().as_str() {
            "etag" => {
                let tag = value.strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
                revision = Some(tag.and_then(|tag| tag.parse().ok()).ok_or(FrameError)?);
            }
            "content-length" => body_bytes = Some(value.parse().map_err(|_| FrameError)?),
            // The simulated clients never request a response that is streamed without a length.
            "transfer-encoding" => return Err(FrameError),
            _ => {}
        }
    }
    let bodiless = matches!(status, 204 | 304);
    let body_bytes = if bodiless { 0 } else { body_bytes.ok_or(FrameError)? };
    Ok((Response { status, revision, body: String::new() }, body_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_parsed_from_chunks_of_any_size() {
        let bytes = b"HTTP/1.1 200 OK\r\nETag: \"77\"\r\nContent-Length: 3\r\n\r\nabc\
            HTTP/1.1 204 No Content\r\netag: \"78\"\r\n\r\n\
            HTTP/1.1 503 Service Unavailable\r\ncontent-length: 25\r\n\r\n{\"outcome\":\"not-applied\"}";
        for step in 1..bytes.len() {
            let (mut reader, mut read) = (Reader::default(), Vec::new());
            for piece in bytes.chunks(step) {
                reader.feed(piece);
                while let Some(response) = reader.next_response().unwrap() {
                    read.push(response);
                }
            }
            let found: Vec<_> = read.iter().map(|it| (it.status, it.revision)).collect();
            assert_eq!(found, [(200, Some(77)), (204, Some(78)), (503, None)]);
            assert_eq!(read[0].body, "abc");
            assert_eq!(read[2].field("outcome"), Some("not-applied"));
        }
    }

    #[test]
    fn malformed_bytes_are_refused() {
        for bytes in
            ["HTTP/2 200\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 200\r\netag: x\r\n\r\n"]
        {
            let mut reader = Reader::default();
            reader.feed(bytes.as_bytes());
            assert_eq!(reader.next_response(), Err(FrameError), "{bytes:?}");
        }
    }
}
