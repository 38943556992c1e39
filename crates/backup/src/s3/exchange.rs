//! Performs one S3 request over a dedicated HTTP connection. Slow transfers are tolerated, but a
//! request times out if it stops making progress.

use std::cell::Cell;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_env::Stream;
use quorate_env::real::Executor;
use quorate_tls::Connector;
use rusty_s3::Method;
use url::{Position, Url};

/// The base timeout for a request that makes no progress.
const SILENCE: Duration = Duration::from_secs(20);
/// The client can't observe the end of a body leaving the kernel's buffers. These values extend the
/// timeout by the time that this takes on a slow link.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;
const SENT_BYTES_PER_SECOND: u64 = 128 << 10;
/// The assumed speed of a server-side copy, which extends the timeout. Amazon sends whitespace
/// while it copies or joins parts, but other servers send nothing.
const COPIED_BYTES_PER_SECOND: u64 = 4 << 20;
const WORK_SECONDS_MAX: u64 = 30 * 60;
/// The total time limit of a request, even if it keeps making progress.
const DURATION_MAX: Duration = Duration::from_secs(60 * 60);
/// How often a waiting request checks its timeouts.
pub(super) const TICK: Duration = Duration::from_millis(100);
const FRAME_BYTES: usize = 64 << 10;
const ANSWER_BYTES_MAX: usize = 16 << 20;

pub(super) struct Request {
    /// A verb that describes the request in error messages.
    pub(super) action: &'static str,
    pub(super) method: Method,
    /// The object key, or an empty string for the bucket itself.
    pub(super) key: String,
    pub(super) query: Vec<(&'static str, String)>,
    /// The request headers, with lower-case names.
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Bytes,
    /// The number of bytes that the server must copy before it responds.
    pub(super) work_bytes: u64,
    /// True for a step of an upload, download or copy, whose failure would waste the other steps.
    pub(super) is_transfer: bool,
}

impl Request {
    pub(super) fn new(action: &'static str, method: Method, key: String) -> Self {
        let (query, headers, body) = (Vec::new(), Vec::new(), Bytes::new());
        Self { action, method, key, query, headers, body, work_bytes: 0, is_transfer: false }
    }

    pub(super) fn of_transfer(action: &'static str, method: Method, key: String) -> Self {
        Self { is_transfer: true, ..Self::new(action, method, key) }
    }

    pub(super) fn silence(&self) -> Duration {
        let sending = BUFFERED_BYTES_MAX.min(self.body.len() as u64) / SENT_BYTES_PER_SECOND;
        let working = WORK_SECONDS_MAX.min(self.work_bytes / COPIED_BYTES_PER_SECOND);
        SILENCE + Duration::from_secs(sending + working)
    }
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    /// The response body. For a range request, it may be truncated.
    pub(super) body: Bytes,
}

/// The text of the element `name` in `node`.
pub(super) fn text_of<'a>(node: roxmltree::Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.has_tag_name(name))?.text()
}

/// True for an answer with a range of an object. Some servers give it the status 200.
pub(super) fn is_range(status: StatusCode, headers: &HeaderMap) -> bool {
    status == StatusCode::PARTIAL_CONTENT
        || (status == StatusCode::OK && headers.contains_key("content-range"))
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Parses the body as XML, after the whitespace that a server sends during a long operation.
    pub(super) fn xml(&self) -> Option<roxmltree::Document<'_>> {
        roxmltree::Document::parse(std::str::from_utf8(&self.body).ok()?.trim_start()).ok()
    }

    /// Returns the text of the root element's child `name`.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        text_of(self.xml()?.root_element(), name).map(str::to_owned)
    }
}

pub(super) struct HttpExchange<'a> {
    pub(super) request: &'a Request,
    /// The signed URL. It contains the signature and the session token, so errors must not show it.
    pub(super) url: Url,
    /// `None` for plain HTTP.
    pub(super) connector: Option<&'a Connector>,
    pub(super) silence: Duration,
    pub(super) is_stopped: &'a (dyn Fn() -> bool + Sync),
}

impl HttpExchange<'_> {
    /// Performs the request on a separate thread, because the calling thread may be inside an
    /// executor.
    ///
    /// # Errors
    /// [`ErrorKind::NotConnected`] if the server was not reached, and [`ErrorKind::InvalidData`]
    /// if its answer is too large.
    pub(super) fn run(&self) -> io::Result<Response> {
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("backup-s3".to_owned());
            let outcome = thread.spawn_scoped(scope, || Executor::new()?.run(self.ask()))?.join();
            outcome
                .unwrap_or_else(|_| Err(io::Error::other("the thread for the S3 request panicked")))
        })
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let (host, port) = (self.url.host_str(), self.url.port_or_known_default());
        let addr = format!("{}:{}", host.unwrap_or_default(), port.unwrap_or_default());
        let stream = quorate_env::real::env().net.connect(&addr).await?;
        match self.connector {
            Some(connector) => connector.connect(&addr, stream).await,
            None => Ok(stream),
        }
    }

    async fn ask(&self) -> io::Result<Response> {
        let (Self { request, url, .. }, began) = (self, Instant::now());
        let watchdog = Watchdog { exchange: self, began, moved: Rc::new(Cell::new(began)) };
        let stream = watchdog.watch(self.connect()).await.flatten();
        let stream = stream.map_err(|error| io::Error::new(ErrorKind::NotConnected, error))?;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(broken)?;
        // The task's result can be ignored, because the request receives its errors too.
        tokio::task::spawn_local(connection);
        let mut head = hyper::Request::builder()
            .method(request.method.to_str())
            .uri(&url[Position::BeforePath..])
            .header("host", &url[Position::BeforeHost..Position::AfterPort]);
        if matches!(request.method, Method::Put | Method::Post) {
            head = head.header("content-length", request.body.len());
        }
        let head = request.headers.iter().fold(head, |head, (name, it)| head.header(*name, it));
        let frames = ProgressBody { rest: request.body.clone(), moved: Rc::clone(&watchdog.moved) };
        let sending = sender.send_request(head.body(frames).map_err(io::Error::other)?);
        let (head, mut frames) = watchdog.watch(sending).await?.map_err(broken)?.into_parts();
        let mut body = Vec::new();
        loop {
            let frame = watchdog.watch(frames.frame()).await;
            match frame.and_then(|frame| frame.transpose().map_err(broken)) {
                Ok(Some(frame)) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Ok(None) => break,
                // Keep the partial range, or a download over an unreliable link would never finish.
                Err(_) if is_range(head.status, &head.headers) && !body.is_empty() => break,
                Err(error) => return Err(error),
            }
            if body.len() > ANSWER_BYTES_MAX {
                let why = "the response is too large to be an S3 response; check the endpoint";
                return Err(io::Error::new(ErrorKind::InvalidData, why));
            }
        }
        Ok(Response { status: head.status, headers: head.headers, body: body.into() })
    }
}

/// Converts a hyper error, and appends its cause, which hyper's message omits.
fn broken(error: hyper::Error) -> io::Error {
    match std::error::Error::source(&error) {
        Some(cause) => io::Error::other(format!("{error}: {cause}")),
        None => io::Error::other(error),
    }
}

struct Watchdog<'a> {
    exchange: &'a HttpExchange<'a>,
    began: Instant,
    moved: Rc<Cell<Instant>>,
}

impl Watchdog<'_> {
    async fn watch<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        let (mut step, silence) = (pin!(step), self.exchange.silence);
        let why = loop {
            if (self.exchange.is_stopped)() {
                break "stopped".to_owned();
            }
            if self.began.elapsed() > DURATION_MAX {
                break format!("the request timed out after {} s", DURATION_MAX.as_secs());
            }
            if let Ok(outcome) = tokio::time::timeout(TICK, &mut step).await {
                self.moved.set(Instant::now());
                return Ok(outcome);
            }
            if self.moved.get().elapsed() > silence {
                break format!("no answer within {} s", silence.as_secs());
            }
        };
        Err(io::Error::other(why))
    }
}

/// A request body that records the time whenever the connection accepts more data.
struct ProgressBody {
    rest: Bytes,
    moved: Rc<Cell<Instant>>,
}

impl hyper::body::Body for ProgressBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.moved.set(Instant::now());
        let bytes = FRAME_BYTES.min(self.rest.len());
        Poll::Ready((bytes > 0).then(|| Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }
}
