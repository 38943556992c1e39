//! One request to an S3 server: signed, with a time limit, and repeated a few times.
//!
//! The signature and the session token are in the URL, so no error may show a URL.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_env::real::Executor;
use quorate_tls::Connector;
use rusty_s3::{Credentials as Keys, Method, UrlStyle};
use url::{Position, Url};

use super::{Credentials, Settings, Style};

/// The pauses before the second and the third try.
const PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
/// The time for any request, and what is added for its size.
const PATIENCE: Duration = Duration::from_secs(15);
const SENT_BYTES_PER_SECOND: u64 = 128 << 10;
const COPIED_BYTES_PER_SECOND: u64 = 4 << 20;
/// How long a signature is valid. It covers a difference between the clocks.
const VALID_SECONDS: u64 = 15 * 60;
const ANSWER_BYTES_MAX: usize = 16 << 20;
const MESSAGE_CHARS_MAX: usize = 200;

pub(super) struct Request {
    /// A verb, for errors.
    action: &'static str,
    method: Method,
    /// Empty for the bucket itself.
    key: String,
    pub(super) query: Vec<(&'static str, String)>,
    /// Names are in lower case.
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Bytes,
    /// The expected size of the answer.
    pub(super) answer_bytes: u64,
    /// What the server has to copy before it answers.
    pub(super) work_bytes: u64,
}

impl Request {
    pub(super) fn new(action: &'static str, method: Method, key: String) -> Self {
        let (query, headers, body) = (Vec::new(), Vec::new(), Bytes::new());
        Self { action, method, key, query, headers, body, answer_bytes: 0, work_bytes: 0 }
    }

    fn patience(&self) -> Duration {
        let sending = (self.body.len() as u64 + self.answer_bytes) / SENT_BYTES_PER_SECOND;
        PATIENCE + Duration::from_secs(sending + self.work_bytes / COPIED_BYTES_PER_SECOND)
    }
}

pub(super) struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    pub(super) body: Bytes,
}

/// The text of the element `name` in `node`.
pub(super) fn text_of<'a>(node: roxmltree::Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.has_tag_name(name))?.text()
}

impl Answer {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// A server that works long sends blanks meanwhile.
    pub(super) fn xml(&self) -> Option<roxmltree::Document<'_>> {
        roxmltree::Document::parse(std::str::from_utf8(&self.body).ok()?.trim_start()).ok()
    }

    /// The text of the element `name` at the top of the body.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        text_of(self.xml()?.root_element(), name).map(str::to_owned)
    }

    /// A copy and the completion of an upload may fail after the status 200 was sent.
    fn is_late_error(&self, request: &Request) -> bool {
        request.work_bytes > 0
            && self.status.is_success()
            && self.xml().is_none_or(|xml| xml.root_element().has_tag_name("Error"))
    }

    fn refusal(&self, keys: &Keys) -> String {
        let said = ["Code", "Message"].into_iter().filter_map(|name| self.text(name));
        let region = self.header("x-amz-bucket-region").filter(|_| self.status.as_u16() <= 400);
        let region = region.map(|region| format!("the bucket's region is {region}"));
        let mut text = Vec::from_iter(said.chain(region)).join(": ");
        for secret in [keys.secret()].into_iter().chain(keys.token()) {
            text = text.replace(secret, "...");
        }
        // A server may quote the URL, in which the token is encoded.
        let text = text.split("X-Amz-").next().unwrap_or_default().chars();
        let text: String = text.filter(|it| !it.is_control()).take(MESSAGE_CHARS_MAX).collect();
        let advice = match self.status {
            StatusCode::FORBIDDEN => "; check the credentials, their rights, and the clock",
            _ => "",
        };
        format!("{} {text}", self.status.as_u16()).trim_end_matches([' ', '.']).to_owned() + advice
    }
}

#[derive(Clone, Debug)]
pub(super) struct Client {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// `None` for plain HTTP.
    connector: Option<Connector>,
}

impl Client {
    pub(super) fn new(bucket: &str, settings: Settings) -> Result<Self, String> {
        let Settings { endpoint, region, style, ca, credentials } = settings;
        // Amazon's certificates do not cover host names with more dots.
        let is_host = endpoint.is_none() && !bucket.contains('.');
        let style = match style {
            Some(Style::VirtualHost) => UrlStyle::VirtualHost,
            None if is_host => UrlStyle::VirtualHost,
            Some(Style::Path) | None => UrlStyle::Path,
        };
        let of_amazon = || super::endpoint(&format!("https://s3.{region}.amazonaws.com"));
        let endpoint = endpoint.map_or_else(of_amazon, Ok)?;
        let connector = match endpoint.scheme() {
            "https" => Some(Connector::new(ca.as_deref(), None).map_err(|it| it.to_string())?),
            _ if ca.is_some() => return Err("a CA needs an endpoint with https://".to_owned()),
            _ => None,
        };
        let bucket = rusty_s3::Bucket::new(endpoint, style, bucket.to_owned(), region);
        let bucket = bucket.map_err(|_| "bucket and endpoint make no host name; use path style")?;
        Ok(Self { bucket, credentials, connector })
    }

    /// How a copy names its source.
    pub(super) fn source(&self, key: &str) -> String {
        let (url, base) = (self.bucket.object_url(key), self.bucket.base_url().path());
        format!("/{}/{}", self.bucket.name(), url.path().strip_prefix(base).unwrap_or(key))
    }

    fn failed(&self, request: &Request, kind: ErrorKind, why: &str) -> io::Error {
        let (Request { action, key, .. }, bucket) = (request, self.bucket.name());
        let server = &self.bucket.base_url()[Position::BeforeHost..Position::AfterPort];
        io::Error::new(kind, format!("can't {action} s3://{bucket}/{key} at {server}: {why}"))
    }

    pub(super) fn unexpected(&self, request: &Request) -> io::Error {
        self.failed(request, ErrorKind::Other, "the answer is not one of S3; check the endpoint")
    }

    /// Returns a successful answer. The error for the status 404 is [`ErrorKind::NotFound`].
    pub(super) fn send(&self, request: &Request) -> io::Result<Answer> {
        let failed = |why: String| self.failed(request, ErrorKind::Other, &why);
        let mut pauses = PAUSES.into_iter();
        loop {
            let keys = self.credentials.keys().map_err(failed)?;
            let why = match self.send_once(request, &keys) {
                Ok(answer) if answer.is_late_error(request) => answer.refusal(&keys),
                Ok(answer) => match answer.status.as_u16() {
                    200..300 => return Ok(answer),
                    408 | 429 | 500 | 502..=504 => answer.refusal(&keys),
                    404 => {
                        let why = answer.refusal(&keys);
                        return Err(self.failed(request, ErrorKind::NotFound, &why));
                    }
                    _ => return Err(failed(answer.refusal(&keys))),
                },
                Err(error) => error.to_string(),
            };
            std::thread::sleep(pauses.next().ok_or_else(|| failed(why))?);
        }
    }

    /// Uses a thread of its own, because the caller's may be inside an executor.
    fn send_once(&self, request: &Request, keys: &Keys) -> io::Result<Answer> {
        let (url, patience) = (self.signed(request, keys), request.patience());
        let exchange = || {
            let late = |_| io::Error::other(format!("no answer within {} s", patience.as_secs()));
            let limited =
                async { tokio::time::timeout(patience, self.exchange(request, &url)).await };
            Executor::new()?.run(limited).map_err(late)?
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("backup-s3".to_owned());
            let outcome = thread.spawn_scoped(scope, exchange)?.join();
            outcome.unwrap_or_else(|_| Err(io::Error::other("the request has panicked")))
        })
    }

    fn signed(&self, request: &Request, keys: &Keys) -> Url {
        fn sorted<'a>(pairs: &'a [(&'static str, String)]) -> Vec<(&'a str, &'a str)> {
            let mut pairs = Vec::from_iter(pairs.iter().map(|(name, it)| (*name, it.as_str())));
            pairs.sort_unstable();
            pairs
        }
        rusty_s3::signing::sign(
            &jiff::Timestamp::now(),
            request.method,
            self.bucket.object_url(&request.key),
            keys.key(),
            keys.secret(),
            keys.token(),
            self.bucket.region(),
            VALID_SECONDS,
            sorted(&request.query).into_iter(),
            sorted(&request.headers).into_iter(),
        )
    }

    async fn exchange(&self, request: &Request, url: &Url) -> io::Result<Answer> {
        let (host, port) = (url.host_str().unwrap_or_default(), url.port_or_known_default());
        let addr = format!("{host}:{}", port.unwrap_or_default());
        let mut stream = quorate_env::real::env().net.connect(&addr).await?;
        if let Some(connector) = &self.connector {
            stream = connector.connect(&addr, stream).await?;
        }
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(io::Error::other)?;
        // Its errors reach the request, too.
        tokio::task::spawn_local(connection);
        let mut head = hyper::Request::builder()
            .method(request.method.to_str())
            .uri(&url[Position::BeforePath..])
            .header("host", &url[Position::BeforeHost..Position::AfterPort]);
        if matches!(request.method, Method::Put | Method::Post) {
            head = head.header("content-length", request.body.len());
        }
        let head = request.headers.iter().fold(head, |head, (name, it)| head.header(*name, it));
        let whole = head.body(Full::new(request.body.clone())).map_err(io::Error::other)?;
        let (head, body) = sender.send_request(whole).await.map_err(io::Error::other)?.into_parts();
        let body =
            Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Answer { status: head.status, headers: head.headers, body: body.to_bytes() })
    }
}
