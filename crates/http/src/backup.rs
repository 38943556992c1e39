//! Serves `/v1/backup`, which streams a backup of all data as of one log index.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, Uri, header};
use axum::response::Response;
use axum::routing::{get, post};
use bytes::Bytes;
use hyper::body::Frame;
use quorate_api::{Backup, Error};
use serde_json::json;

use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::peer::Peer;
use crate::{answer, query, session};

/// The path of the backup endpoint.
pub(crate) const PATH: &str = "/v1/backup";

/// The path that issues tickets for downloads.
pub(crate) const TICKET_PATH: &str = "/v1/backup/ticket";

/// Returns the routes of the backup endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route(PATH, get(back_up)).route(TICKET_PATH, post(ticket))
}

/// The header with the log index at which the backup was taken.
const INDEX: HeaderName = HeaderName::from_static("quorate-index");

async fn back_up(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    let backup = client.back_up(query::consistency(&uri)?).await?;
    let index = backup.index;
    let body = Body::new(StreamingBody { backup, client });
    let mut response = answer::content("application/octet-stream", body);
    let headers = response.headers_mut();
    headers.insert(INDEX, HeaderValue::from(index));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Prepares the download of a backup by a page. The page can neither add a header to a download nor
/// see its response, so this handler reports a refusal in advance.
async fn ticket(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    query::none(&head.uri)?;
    client.may_back_up().await?;
    let peer = head.extensions.get::<Arc<Peer>>().ok_or_else(Problem::unexpected_reply)?;
    let ticket = session::proof(&head, peer)
        .zip(client.sessions.as_ref())
        .map(|(proof, it)| it.ticket(&client.users(), &proof).ok_or_else(session::ended));
    answer::json(&client, &json!({ "ticket": ticket.transpose()? }))
}

/// A body that is produced while it is read. After an error the connection is closed, so that the
/// client notices that the file is incomplete.
struct StreamingBody {
    backup: Backup,
    client: Arc<Client>,
}

impl hyper::body::Body for StreamingBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.client.has_session_ended() {
            return Poll::Ready(Some(Err(Error::not_applied("the session has ended"))));
        }
        self.backup.pieces.poll_recv(cx).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    }
}
