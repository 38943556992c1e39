//! Runs a Redis command that replies with text, such as INFO, on behalf of another route.

use std::sync::Arc;

use quorate_api::Error;

use super::link::{ReadError, RespConnection};
use crate::client::Client;
use crate::error::Problem;
use crate::peer::Peer;

/// The format that precedes the text of a RESP3 verbatim string.
const VERBATIM_PREFIX: &[u8] = b"txt:";

/// Runs the read-only `command` with the caller's permissions, and returns the text of its reply.
pub(crate) async fn read_text(
    client: &Client,
    peer: Arc<Peer>,
    command: &[&str],
) -> Result<String, Problem> {
    let mut link = RespConnection::new(client.connect(peer)?);
    link.send(command);
    let (kind, line) = link.line().await.map_err(unanswered)?;
    let line = String::from_utf8_lossy(&line);
    let length: usize = match kind {
        b'=' => line.parse().map_err(|_| Problem::unexpected_reply())?,
        b'-' => return Err(Error::not_applied(line.into_owned()).into()),
        _ => return Err(Problem::unexpected_reply()),
    };
    let mut bytes = Vec::new();
    while bytes.len() < length {
        bytes.extend(link.bytes(length - bytes.len()).await.map_err(unanswered)?);
    }
    let text = bytes.strip_prefix(VERBATIM_PREFIX).ok_or_else(Problem::unexpected_reply)?;
    Ok(String::from_utf8_lossy(text).into_owned())
}

fn unanswered(broken: ReadError) -> Problem {
    match broken {
        ReadError::Closed => {
            Error::not_applied("the node is stopping, or the user's permissions changed").into()
        }
        ReadError::Malformed => Problem::unexpected_reply(),
    }
}
