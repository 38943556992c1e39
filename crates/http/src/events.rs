//! Serves `/v1/events`, which streams cluster events as server-sent events. A client can resume
//! after the last event that it received.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use hyper::body::Frame;
use quorate_api::{AdminReply, AdminRequest, Event, EventPlace};
use serde::Serialize;

use crate::answer;
use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::query;

/// Returns the route of the event stream.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/events", get(events))
}

/// The header that browsers and other clients send when they reconnect.
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// A server-sent comment that serves as a keepalive.
pub(crate) const COMMENT: &[u8] = b": still here\n\n";
/// Tells a client how long to wait before it reconnects.
pub(crate) const RETRY: &[u8] = b"retry: 1000\n\n";

async fn events(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let after = match query::after(&head.uri)? {
        Some(text) => Some(place(&text)?),
        None => last_event_id(&head.headers)?,
    };
    // Determine the position before the response starts, so that no event is missed.
    let (place, events) = match after {
        Some(place) => {
            client.may_ask(&AdminRequest::Events { after })?;
            (place, Vec::new())
        }
        None => match client.ask(AdminRequest::Events { after: None }).await? {
            AdminReply::Events { place, events } => (place, events),
            _ => return Err(Problem::unexpected_reply()),
        },
    };
    let mut opening = RETRY.to_vec();
    for event in &events {
        put(&mut opening, place.run, event).map_err(|_| Problem::unexpected_reply())?;
    }
    let stream = Stream { client, place, asking: None, opening: Some(opening.into()) };
    let mut response = answer::content("text/event-stream", Body::new(stream));
    let no_store = HeaderValue::from_static("no-store");
    response.headers_mut().insert(header::CACHE_CONTROL, no_store);
    Ok(response)
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<EventPlace>, Problem> {
    let Some(value) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    place(value.to_str().unwrap_or_default()).map(Some)
}

/// Formats an event position for an `id:` line.
fn id(place: EventPlace) -> String {
    format!("{:x}-{}", place.run, place.number)
}

fn place(text: &str) -> Result<EventPlace, Problem> {
    let parsed = text.split_once('-').and_then(|(run, number)| {
        let run = u64::from_str_radix(run, 16).ok()?;
        Some(EventPlace { run, number: number.parse().ok()? })
    });
    parsed.ok_or_else(|| {
        Problem::bad("The event ID is invalid. Send the last ID that you received, or omit the ID.")
    })
}

#[derive(Serialize)]
struct Data<'a> {
    at_ms: u64,
    index: Option<u64>,
    member: Option<&'a str>,
    text: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shards: Vec<u16>,
}

fn put(out: &mut Vec<u8>, run: u64, event: &Event) -> Result<(), serde_json::Error> {
    let data = Data {
        at_ms: event.wall_ms,
        index: Some(event.index).filter(|index| *index > 0),
        member: Some(event.member.as_str()).filter(|member| !member.is_empty()),
        text: &event.text,
        shards: event.shards.iter().map(|shard| shard.0).collect(),
    };
    // Compact JSON contains no line breaks, so it fits in one `data:` line.
    let data = serde_json::to_string(&data)?;
    let id = id(EventPlace { run, number: event.number });
    out.extend_from_slice(
        format!("id: {id}\nevent: {}\ndata: {data}\n\n", event.kind.as_str()).as_bytes(),
    );
    Ok(())
}

type EventsFuture = Pin<Box<dyn Future<Output = Result<AdminReply, Problem>> + Send>>;

/// A response body that continues until the client disconnects or the node stops.
struct Stream {
    client: Arc<Client>,
    place: EventPlace,
    asking: Option<EventsFuture>,
    /// The first chunk. It is sent immediately, so that the response's headers are sent too.
    opening: Option<Bytes>,
}

impl Stream {
    fn ask(&self) -> EventsFuture {
        let (client, place) = (Arc::clone(&self.client), self.place);
        Box::pin(async move {
            let request = AdminRequest::Events { after: Some(place) };
            let reply = client.ask(request.clone()).await?;
            // The user may have lost the permission during the wait.
            client.may_ask(&request)?;
            Ok(reply)
        })
    }

    /// Advances the position, and encodes `events`, or a keepalive if there are none.
    fn tell(&mut self, place: EventPlace, events: &[Event]) -> Result<Bytes, serde_json::Error> {
        self.place = place;
        if events.is_empty() {
            return Ok(Bytes::from_static(COMMENT));
        }
        let mut out = Vec::new();
        for event in events {
            put(&mut out, place.run, event)?;
        }
        Ok(out.into())
    }
}

impl HttpBody for Stream {
    type Data = Bytes;
    type Error = serde_json::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(opening) = self.opening.take() {
            return Poll::Ready(Some(Ok(Frame::data(opening))));
        }
        let mut asking = match self.asking.take() {
            Some(asking) => asking,
            None => self.ask(),
        };
        let Poll::Ready(reply) = asking.as_mut().poll(cx) else {
            self.asking = Some(asking);
            return Poll::Pending;
        };
        Poll::Ready(match reply {
            Ok(AdminReply::Events { place, events }) => {
                Some(self.tell(place, &events).map(Frame::data))
            }
            // The node is stopping or unresponsive. The client will reconnect to any node.
            Ok(_) | Err(_) => None,
        })
    }
}
