//! Serves `/v1/backup`, which streams a backup of all data as of one log index.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Uri, header};
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use hyper::body::Frame;
use quorate_api::Backup;

use crate::client::{Client, RequestClient};
use crate::error::Problem;
use crate::{answer, query};

/// The path of the backup endpoint.
pub(crate) const PATH: &str = "/v1/backup";

/// Returns the route of the backup endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route(PATH, get(back_up))
}

/// The header with the log index at which the backup was taken.
const INDEX: HeaderName = HeaderName::from_static("quorate-index");

async fn back_up(RequestClient(client): RequestClient, uri: Uri) -> Result<Response, Problem> {
    let backup = client.back_up(query::consistency(&uri)?).await?;
    let index = backup.index;
    let mut response =
        answer::content("application/octet-stream", Body::new(StreamingBody(backup)));
    let headers = response.headers_mut();
    headers.insert(INDEX, HeaderValue::from(index));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// A body that is produced while it is read. After an error the connection is closed, so that the
/// client notices that the file is incomplete.
struct StreamingBody(Backup);

impl hyper::body::Body for StreamingBody {
    type Data = Bytes;
    type Error = quorate_api::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.0.pieces.poll_recv(cx).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    }
}
