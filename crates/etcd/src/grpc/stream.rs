//! Runs one gRPC call on its HTTP/2 stream: handles the headers and messages, and sends the final
//! status in the trailers.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};

use super::CONTENT_TYPE;
use super::requests::RequestReader;
use super::windows::FlowControl;
use crate::call::{Call, Metadata};
use crate::method::Method;
use crate::peer::{ClientConnection, QueuedResponse, SizeClass};
use crate::server::Server;
use crate::services;
use crate::stats::CallRecorder;
use crate::status::Status;
use crate::wire::{CallTransport, Format, RecvResult};

const METADATA: [&str; 2] = ["token", "hasleader"];

/// Serves a call to its end.
pub(super) async fn serve(
    server: &Rc<Server>,
    peer: &Rc<ClientConnection>,
    windows: &FlowControl,
    request: Request<RecvStream>,
    mut respond: SendResponse<QueuedResponse>,
) {
    let (head, body) = request.into_parts();
    if !is_grpc(&head) {
        return refuse_other(peer, &mut respond);
    }
    let timeout = head.headers.get("grpc-timeout").and_then(timeout);
    let (call, tally) = match begin(server, peer, head).await {
        Ok(begun) => begun,
        Err(status) => return end_at_once(&mut respond, &Err(status)),
    };
    let stream = Stream {
        server,
        requests: RefCell::new(RequestReader::new(&call, windows, body)),
        responses: RefCell::new(ResponseSender::Unbegun(respond)),
    };
    let mut deadline = timeout.map(|timeout| server.env.clock.sleep(timeout));
    let mut serving = pin!(services::serve(&call, &stream));
    let result = poll_fn(|cx| {
        // Order matters: a call that was cancelled must not begin.
        if stream.poll_cancelled(cx).is_ready() {
            return Poll::Ready(Err(Status::CANCELLED));
        }
        match (serving.as_mut().poll(cx), &mut deadline) {
            (Poll::Pending, Some(end)) => end.as_mut().poll(cx).map(|()| Err(Status::DEADLINE)),
            (result, _) => result,
        }
    })
    .await;
    tally.end(&result);
    if let Err(status) = &result {
        let (peer, method) = (&peer.origin.addr, call.method);
        tracing::debug!(peer, ?method, %status, "a call has failed");
    }
    stream.end(&result);
}

fn is_grpc(head: &Parts) -> bool {
    let kind = head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    head.method == http::Method::POST
        && matches!(kind, Some(b"application/grpc" | b"application/grpc+proto"))
}

async fn begin<'a>(
    server: &'a Rc<Server>,
    peer: &Rc<ClientConnection>,
    head: Parts,
) -> Result<(Call, CallRecorder<'a>), Status> {
    let Parts { uri, headers, .. } = head;
    let method = Method::at(uri.path()).inspect_err(|status| server.stats.count_failure(status))?;
    let (tally, metadata) = (CallRecorder::begin(server, method), Metadata::of(&headers, METADATA));
    match Call::begin(server, peer, (method, Format::Protobuf), metadata).await {
        Ok(call) => Ok((call, tally)),
        Err(status) => {
            tally.end(&Err(status.clone()));
            Err(status)
        }
    }
}

/// Parses a `grpc-timeout` header, which has up to eight digits and a unit.
fn timeout(value: &HeaderValue) -> Option<Duration> {
    let (unit, digits) = value.as_bytes().split_last().filter(|(_, digits)| digits.len() <= 8)?;
    let number: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_hours(number),
        b'M' => Duration::from_mins(number),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    })
}

fn head() -> Response<()> {
    let mut head = Response::new(());
    head.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
    head
}

/// Ends a call that has sent nothing yet. Sending fails only if the client has gone.
fn end_at_once(respond: &mut SendResponse<QueuedResponse>, result: &Result<(), Status>) {
    let mut head = head();
    Status::write(result, head.headers_mut());
    drop(respond.send_response(head, true));
}

/// Rejects an HTTP/2 request that is not gRPC. No browser can send a gRPC request, so gRPC needs no
/// check of `Host` or `Origin`.
fn refuse_other(peer: &ClientConnection, respond: &mut SendResponse<QueuedResponse>) {
    let text =
        "This port accepts HTTP/2 only for etcd's gRPC API. Use HTTP/1.1 for everything else.\n";
    let mut head = Response::new(());
    *head.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    head.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    for (name, value) in quorate_env::browsers::HEADERS {
        head.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    let body = respond.send_response(head, false);
    drop(body.and_then(|mut body| body.send_data(peer.hold(SizeClass::Small, text.into()), true)));
}

struct Stream<'a> {
    server: &'a Server,
    requests: RefCell<RequestReader<'a>>,
    responses: RefCell<ResponseSender>,
}

/// The sending side of a call. The response headers are sent with the first response message, so a
/// call that fails before that message sends only trailers.
enum ResponseSender {
    Unbegun(SendResponse<QueuedResponse>),
    Begun(SendStream<QueuedResponse>),
}

impl Stream<'_> {
    fn poll_cancelled(&self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut *self.responses.borrow_mut() {
            ResponseSender::Unbegun(respond) => respond.poll_reset(cx).map(drop),
            ResponseSender::Begun(body) => body.poll_reset(cx).map(drop),
        }
    }

    fn end(&self, result: &Result<(), Status>) {
        match &mut *self.responses.borrow_mut() {
            ResponseSender::Unbegun(respond) => end_at_once(respond, result),
            ResponseSender::Begun(body) => {
                let mut trailers = HeaderMap::new();
                Status::write(result, &mut trailers);
                drop(body.send_trailers(trailers));
            }
        }
    }
}

impl CallTransport for Stream<'_> {
    fn poll_receive(&self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<RecvResult> {
        let request = ready!(self.requests.borrow_mut().poll_next(cx, bytes_max))?;
        if let Some(request) = &request {
            self.server.stats.received_bytes.update(|all| all + request.len());
        }
        Poll::Ready(Ok(request))
    }

    fn awaits_memory(&self) -> bool {
        self.requests.borrow().awaits_memory()
    }

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if let ResponseSender::Begun(body) = &mut *self.responses.borrow_mut() {
            // Reserve only one byte, because reserved capacity is taken from the flow control
            // window that all streams of the connection share.
            body.reserve_capacity(1);
            while body.capacity() == 0 {
                ready!(body.poll_capacity(cx)).ok_or(Status::CANCELLED)?.map_err(cancelled)?;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn send(&self, response: QueuedResponse) -> Result<(), Status> {
        self.server.stats.sent_bytes.update(|all| all + response.counted());
        let responses = &mut *self.responses.borrow_mut();
        match responses {
            ResponseSender::Begun(body) => body.send_data(response, false).map_err(cancelled),
            ResponseSender::Unbegun(respond) => {
                let mut body = respond.send_response(head(), false).map_err(cancelled)?;
                let sent = body.send_data(response, false).map_err(cancelled);
                *responses = ResponseSender::Begun(body);
                sent
            }
        }
    }
}

pub(super) fn cancelled(error: h2::Error) -> Status {
    Status::CANCELLED.because(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_up_to_eight_digits_and_a_unit() {
        let read = |text| timeout(&HeaderValue::from_static(text));
        assert_eq!(read("4999876u"), Some(Duration::from_micros(4_999_876)));
        assert_eq!(read("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        assert_eq!(["", "S", "5", "5s", "999999999H"].map(read), [None; 5]);
    }
}
