//! Streams changes to versioned keys as server-sent events, one event per revision. The event ID is
//! the revision, so a client can resume the watch on any node.

use std::convert::Infallible;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::Frame;
use quorate_api::versioned::watch::{WatchNotification, WatchRequest, Watcher};
use quorate_api::versioned::{Changes, Event, EventKind, KeyRange, first};
use quorate_api::{Consistency, Error, limits};
use quorate_env::Env;
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;

use super::open_ended;
use super::shapes::{self, Key, StringInt};
use crate::answer;
use crate::binary::JsonBytes;
use crate::charged::{self, OverflowPolicy};
use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::events::{COMMENT, LAST_EVENT_ID, RETRY};
use crate::query::Parameters;

/// A keepalive comment is sent after this much idle time. It exceeds the node's interval between
/// progress notifications, which also serve as keepalives.
const SILENCE_MAX: Duration = Duration::from_secs(6);
const NO_LEADER: &str =
    "this node has no leader, so it may be missing recent changes; reconnect to another node";
const TOO_LARGE: &str = "the next revision is too large for a JSON response";
/// The header that stops nginx from buffering events.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

fn requested(head: &Parts) -> Result<WatchRequest, Problem> {
    let given = Parameters::of(&head.uri, &["key", "range_end", "prefix", "from", "previous"])?;
    let bytes = |name| given.bytes(name).map(|it| JsonBytes(Bytes::copy_from_slice(it)));
    let range = match (bytes("key"), bytes("range_end"), bytes("prefix")) {
        (None, None, None) => KeyRange::all(),
        (key, range_end, prefix) => shapes::range(key, range_end, prefix)?,
    };
    if range.is_empty() || !(1..=limits::KEY_BYTES_MAX).contains(&range.key.len()) {
        return Err(Problem::bad(
            "The key range is empty or invalid. Send a valid key, and a range_end that sorts \
             after the key.",
        ));
    }
    // The header overrides `from`, because a browser reconnects with the same URL.
    let start_revision = match head.headers.get(LAST_EVENT_ID) {
        None => given.number("from", 1..=i64::MAX)?,
        Some(id) => {
            let id = id.to_str().ok().and_then(|id| id.parse::<i64>().ok());
            let next = id.filter(|id| *id >= 0).and_then(|id| id.checked_add(1));
            Some(next.ok_or_else(|| {
                Problem::bad(
                    "Last-Event-ID is not a valid revision. Send the last event ID that you \
                     received.",
                )
            })?)
        }
    };
    let prev_kv = given.is_on("previous")?;
    Ok(WatchRequest { start_revision, prev_kv, progress_notify: true, ..WatchRequest::new(range) })
}

pub(super) async fn watch(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let request = requested(&head)?;
    let start = request.start_revision;
    if let Some(start_revision) = start {
        // Check now, because only an error status stops a browser from retrying a compacted
        // revision.
        let range = request.range.clone();
        let probe = Changes { range, start_revision, limit: 1, ..Changes::default() };
        client.versioned(&probe, Consistency::Linearizable, None).await?;
    }
    let mut watcher = client.watch(request).await?;
    let (env, open_ended) = open_ended(&client, &head)?;
    let seen = match watcher.next().await {
        WatchNotification::Created { revision, .. } => start.map_or(revision, |start| start - 1),
        WatchNotification::Ended(error) => return Err(error.into()),
        _ => return Err(Error::not_applied(NO_LEADER).into()),
    };
    let (sender, chunks) = mpsc::channel(1);
    let opening = [RETRY, &progress(seen)].concat().into();
    Arc::clone(&env.tasks).spawn(Box::pin(async move {
        first(sender.closed(), relay(&client, &env, watcher, opening, &sender)).await;
    }));
    let body = open_ended.during(Body::new(EventBody(chunks)));
    let mut response = answer::content("text/event-stream", body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(BUFFERING, HeaderValue::from_static("no"));
    Ok(response)
}

/// Forwards the watcher's notices. Each is fetched only after the client has read the previous one,
/// so a slow client falls behind in the history.
async fn relay(
    client: &Client,
    env: &Env,
    mut watcher: Watcher,
    opening: Bytes,
    sender: &mpsc::Sender<Bytes>,
) {
    let Ok(()) = sender.send(opening).await else { return };
    while let Ok(permit) = sender.reserve().await {
        let silence = async {
            env.clock.sleep(SILENCE_MAX).await;
            None
        };
        let ended = |reason: &str| event("ended", None, &json!({ "reason": reason }));
        let chunk = match first(async { Some(watcher.next().await) }, silence).await {
            // The node ends a watcher if its permissions change, but not if its password does.
            _ if !client.is_logged_in() => Err(ended("the login is no longer valid")),
            None | Some(WatchNotification::Created { .. }) => Ok(Bytes::from_static(COMMENT)),
            Some(WatchNotification::Progress { revision, .. }) => Ok(progress(revision).into()),
            Some(WatchNotification::Events { events, .. }) => {
                let weight = events.iter().map(|it| it.weight()).sum();
                let mut charge = client.account().charge(0);
                charge.grow(limits::OUTPUT_BYTES_MAX.min(weight)).await;
                let encode = move || {
                    charged::encode(charge, OverflowPolicy::Send, |out| write_changes(out, &events))
                };
                client.work(weight, encode).await.map_err(|_| ended(TOO_LARGE))
            }
            Some(WatchNotification::Compacted { compact_revision, .. }) => {
                Err(event("compacted", None, &json!({ "revision": StringInt(compact_revision) })))
            }
            Some(WatchNotification::Cancelled { reason, .. }) => Err(ended(&reason)),
            Some(WatchNotification::NoLeader) => Err(ended(NO_LEADER)),
            Some(WatchNotification::Ended(error)) => Err(ended(&error.to_string())),
        };
        match chunk {
            Ok(chunk) => permit.send(chunk),
            Err(last) => return permit.send(last.into()),
        }
    }
}

#[derive(Serialize)]
struct RevisionEvents {
    revision: StringInt,
    events: Vec<Change>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Change {
    Put {
        #[serde(flatten)]
        key: Key,
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Key>,
    },
    Delete {
        key: JsonBytes,
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Key>,
    },
}

impl Change {
    fn of(event: &Event) -> Self {
        let previous = event.prev_kv.clone().map(Key::from);
        match event.kind {
            EventKind::Put => Self::Put { key: event.kv.clone().into(), previous },
            EventKind::Delete => Self::Delete { key: JsonBytes(event.kv.key.clone()), previous },
        }
    }
}

fn write_changes(out: &mut impl Write, events: &[Arc<Event>]) -> io::Result<()> {
    for events in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
        let revision = events.first().map_or(0, |event| event.kv.mod_revision);
        let events = events.iter().map(|event| Change::of(event)).collect();
        write_event(
            out,
            "change",
            Some(revision),
            &RevisionEvents { revision: StringInt(revision), events },
        )?;
    }
    Ok(())
}

fn progress(revision: i64) -> Vec<u8> {
    event("progress", Some(revision), &json!({ "revision": StringInt(revision) }))
}

fn event(name: &str, id: Option<i64>, data: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    write_event(&mut out, name, id, data).expect("strings and numbers can be written");
    out
}

fn write_event(
    out: &mut impl Write,
    name: &str,
    id: Option<i64>,
    data: &impl Serialize,
) -> io::Result<()> {
    if let Some(id) = id {
        writeln!(out, "id: {id}")?;
    }
    write!(out, "event: {name}\ndata: ")?;
    // Compact JSON has no line breaks, so no key or value can end the event.
    serde_json::to_writer(&mut *out, data)?;
    out.write_all(b"\n\n")
}

struct EventBody(mpsc::Receiver<Bytes>);

impl HttpBody for EventBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}
