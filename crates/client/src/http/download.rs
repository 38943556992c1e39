//! Starts the download of a backup. The caller streams the response body, which is too large to
//! keep in memory.

use std::io;
use std::time::Duration;

use quorate_env::{Net, Stream};
use tokio::io::AsyncReadExt as _;

use super::NodeEndpoint;
use crate::advice;

/// The download fails if the node sends nothing for this long.
const PATIENCE: Duration = Duration::from_secs(60);
const HEAD_BYTES_MAX: usize = 64 * 1024;

impl NodeEndpoint {
    /// Requests the backup at `path`. Returns the connection, and the body bytes that arrived with
    /// the response headers.
    ///
    /// # Errors
    /// The node does not send a backup. The error text contains the reason.
    pub async fn download(
        &self,
        net: &dyn Net,
        path: &str,
    ) -> Result<(Box<dyn Stream>, Vec<u8>), String> {
        let text = |error: io::Error| advice::on_tls(error.to_string());
        let slow = |_| "the request timed out".to_owned();
        let dialled = tokio::time::timeout(PATIENCE, net.connect(&self.addr)).await;
        let mut stream = dialled.map_err(slow)?.map_err(text)?;
        // With HTTP/1.0 the body ends with the connection. The backup file's trailer shows whether
        // the download is complete.
        let line = format!("GET {path} HTTP/1.0");
        self.write_request(&mut stream, &line, &serde_json::Value::Null).await.map_err(text)?;
        let mut bytes = Vec::new();
        let end = loop {
            if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
                break end;
            }
            let more = tokio::time::timeout(PATIENCE, stream.read_buf(&mut bytes)).await;
            let more = more.map_err(slow)?.map_err(text)?;
            if more == 0 || bytes.len() > HEAD_BYTES_MAX {
                return Err(
                    "the response is not valid HTTP; specify the address on which the node serves \
                     HTTP clients"
                        .to_owned(),
                );
            }
        };
        let body = bytes.split_off(end + 4);
        let head = String::from_utf8_lossy(&bytes);
        match head.split(' ').nth(1) {
            Some("200") => Ok((stream, body)),
            Some("401") => {
                Err("the node requires a valid password; specify the password file with \
                     --password-file"
                    .to_owned())
            }
            _ => Err(refusal(&mut stream, body).await),
        }
    }
}

/// Reads the node's reason for rejecting the backup request.
async fn refusal(stream: &mut Box<dyn Stream>, mut body: Vec<u8>) -> String {
    let mut limited = stream.take(HEAD_BYTES_MAX as u64);
    let rest = tokio::time::timeout(PATIENCE, limited.read_to_end(&mut body));
    // After a timeout or an error, use the part of the body that has arrived.
    drop(rest.await);
    let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let text = problem.get("detail").or(problem.get("title")).and_then(|text| text.as_str());
    text.unwrap_or("the node rejected the backup request without giving a reason").to_owned()
}
