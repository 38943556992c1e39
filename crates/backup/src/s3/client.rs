//! Signs and sends S3 requests, and retries them after transient failures.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::StatusCode;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use quorate_tls::Connector;
use rusty_s3::{Credentials as Keys, Method, UrlStyle};
use url::{Position, Url};

use super::exchange::{HttpExchange, Request, Response, TICK};
use super::refusal::{self, FailureKind};
use super::settings::{AddressingStyle, Settings, amazon_domain};

/// The minimum number of attempts after a retryable failure, however long they take.
const TRIES_MIN: u32 = 3;
/// How long a request is retried after its first failure: in general, and during a transfer.
const BRIEFLY: Duration = Duration::from_secs(10);
const PERSISTENTLY: Duration = Duration::from_secs(5 * 60);
/// The limits of the pause between attempts, which doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// How long a signature is valid.
const VALID_SECONDS: u64 = 15 * 60;
/// The clock skew above which signatures use the server's time. Servers tolerate more than this.
const SKEW_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Returns true if transfers must be aborted.
pub(super) type CancelCheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// The settings that the client corrects from the server's error responses.
struct LearnedSettings {
    /// The bucket, including its region and, on AWS, that region's endpoint.
    bucket: rusty_s3::Bucket,
    server_clock_ahead: SignedDuration,
}

/// A failed attempt of a request.
struct Failure {
    cause: FailureKind,
    kind: ErrorKind,
    why: String,
}

#[derive(Clone)]
pub(super) struct Client {
    settings: Settings,
    /// `None` for plain HTTP.
    connector: Option<Connector>,
    corrected: Arc<Mutex<LearnedSettings>>,
    pub(super) is_stopped: CancelCheck,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

fn bucket(name: &str, region: &str, of: &Settings) -> Result<rusty_s3::Bucket, String> {
    // Use path style for a bucket name with dots, which Amazon's certificates do not cover.
    let is_host = of.endpoint.is_none() && !name.contains('.');
    let style = match of.style {
        Some(AddressingStyle::VirtualHost) => UrlStyle::VirtualHost,
        None if is_host => UrlStyle::VirtualHost,
        Some(AddressingStyle::Path) | None => UrlStyle::Path,
    };
    let of_amazon = || super::endpoint(&format!("https://s3.{region}.{}", amazon_domain(region)));
    let endpoint = of.endpoint.clone().map_or_else(of_amazon, Ok)?;
    rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region.to_owned()).map_err(|_| {
        "the bucket name and the endpoint do not form a valid host name; set s3-url-style to path"
            .to_owned()
    })
}

impl Client {
    pub(super) fn new(name: &str, settings: Settings) -> Result<Self, String> {
        let (bucket, ca) = (bucket(name, &settings.region, &settings)?, settings.ca.as_deref());
        let connector = match bucket.base_url().scheme() {
            "https" => Some(Connector::new(ca, None).map_err(|it| it.to_string())?),
            _ if ca.is_some() => return Err("s3-ca requires an endpoint with https://".to_owned()),
            _ => None,
        };
        let corrected = LearnedSettings { bucket, server_clock_ahead: SignedDuration::ZERO };
        let corrected = Arc::new(Mutex::new(corrected));
        Ok(Self { settings, connector, corrected, is_stopped: Arc::new(|| false) })
    }

    fn corrected(&self) -> MutexGuard<'_, LearnedSettings> {
        self.corrected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Builds a request that creates an object or starts a multipart upload, with the encryption
    /// headers. S3 rejects those headers on a part.
    pub(super) fn creating(&self, action: &'static str, method: Method, key: String) -> Request {
        let headers = self.settings.encryption.headers();
        Request { headers, ..Request::of_transfer(action, method, key) }
    }

    /// Returns the value of `x-amz-copy-source` for the object `key`.
    pub(super) fn source(&self, key: &str) -> String {
        let bucket = &self.corrected().bucket;
        let (url, base) = (bucket.object_url(key), bucket.base_url().path());
        format!("/{}/{}", bucket.name(), url.path().strip_prefix(base).unwrap_or(key))
    }

    fn failed(&self, request: &Request, kind: ErrorKind, why: &str) -> io::Error {
        let (Request { action, key, .. }, bucket) = (request, &self.corrected().bucket);
        let server = &bucket.base_url()[Position::BeforeHost..Position::AfterPort];
        let name = bucket.name();
        io::Error::new(kind, format!("can't {action} s3://{name}/{key} at {server}: {why}"))
    }

    pub(super) fn unexpected(&self, request: &Request) -> io::Error {
        self.failed(
            request,
            ErrorKind::Other,
            "the server did not send a valid S3 response; check the endpoint",
        )
    }

    /// Sends a request with retries, and returns the successful response. The status 404 becomes
    /// [`ErrorKind::NotFound`], and a missing permission becomes [`ErrorKind::PermissionDenied`].
    pub(super) fn send(&self, request: &Request) -> io::Result<Response> {
        self.repeat(request, || self.try_once(request))
    }

    /// Sends a request that creates an object of `bytes` bytes, and can succeed only once. If its
    /// response is lost, the existence of the object shows that it has succeeded.
    pub(super) fn complete(&self, request: &Request, bytes: u64) -> io::Result<()> {
        let head = Request::of_transfer("read the metadata of", Method::Head, request.key.clone());
        let is_there = || self.try_once(&head).is_ok_and(|answer| has_size(&answer, bytes));
        self.repeat(request, || match self.try_once(request) {
            Err(failure) if !is_there() => Err(failure),
            _ => Ok(()),
        })
    }

    fn must_stop(&self, request: &Request) -> bool {
        request.is_transfer && (self.is_stopped)()
    }

    /// Returns how long to retry after a failure with `cause`, or `None` if a retry can't help.
    pub(super) fn patience(&self, request: &Request, cause: FailureKind) -> Option<Duration> {
        let awaits_keys = request.is_transfer && self.settings.credentials.is_renewable();
        Some(match cause {
            FailureKind::Permanent => return None,
            FailureKind::Transient | FailureKind::Unreachable if request.is_transfer => {
                PERSISTENTLY
            }
            FailureKind::Expired if awaits_keys => PERSISTENTLY,
            FailureKind::WrongKeys if awaits_keys => BRIEFLY,
            FailureKind::Transient | FailureKind::Doubtful => BRIEFLY,
            FailureKind::Unreachable | FailureKind::Expired | FailureKind::WrongKeys => {
                Duration::ZERO
            }
        })
    }

    fn repeat<T>(&self, request: &Request, once: impl Fn() -> Result<T, Failure>) -> io::Result<T> {
        let (mut tries, mut pause, mut first_failed) = (0, PAUSE_MIN, None);
        while !self.must_stop(request) {
            let Failure { cause, kind, why } = match once() {
                Ok(done) => return Ok(done),
                Err(_) if self.must_stop(request) => break,
                Err(failure) => failure,
            };
            tries += 1;
            let failing = first_failed.get_or_insert_with(Instant::now).elapsed();
            let error = self.failed(request, kind, &why);
            if self.patience(request, cause).is_none_or(|it| tries >= TRIES_MIN && failing >= it) {
                return Err(error);
            }
            if request.is_transfer {
                tracing::warn!("{error}; trying again");
            }
            let paused = Instant::now();
            while paused.elapsed() < pause && !self.must_stop(request) {
                std::thread::sleep(TICK);
            }
            pause = PAUSE_MAX.min(2 * pause);
        }
        Err(self.failed(request, ErrorKind::Other, "stopped by a signal"))
    }

    fn try_once(&self, request: &Request) -> Result<Response, Failure> {
        let failure = |cause, why| Failure { cause, kind: ErrorKind::Other, why };
        // Retry as for expired credentials, because a file may be empty while a tool renews it.
        let keys =
            self.settings.credentials.keys().map_err(|why| failure(FailureKind::Expired, why))?;
        let exchange = HttpExchange {
            request,
            url: self.signed(request, &keys),
            connector: self.connector.as_ref(),
            silence: request.silence(),
            is_stopped: &|| self.must_stop(request),
        };
        let answer = exchange.run().map_err(|error| match error.kind() {
            ErrorKind::NotConnected => failure(FailureKind::Unreachable, error.to_string()),
            ErrorKind::InvalidData => failure(FailureKind::Permanent, error.to_string()),
            _ => failure(FailureKind::Transient, error.to_string()),
        })?;
        let Some(mut cause) = refusal::cause(request, &answer) else { return Ok(answer) };
        if self.correct_region(&answer) || self.correct_clock(&answer) {
            cause = FailureKind::Doubtful;
        } else if matches!(cause, FailureKind::Expired | FailureKind::WrongKeys) {
            self.settings.credentials.forget();
        }
        let kind = match (answer.status, cause) {
            (StatusCode::NOT_FOUND, _) => ErrorKind::NotFound,
            (StatusCode::FORBIDDEN, FailureKind::Permanent) => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        Err(Failure { cause, kind, why: refusal::text(request, &answer, &keys) })
    }

    /// Adopts the region that an error response names. Never adopts a host, so a configured
    /// endpoint is kept.
    pub(super) fn correct_region(&self, answer: &Response) -> bool {
        let current = &mut self.corrected().bucket;
        let can_help = |region: &String| match self.settings.endpoint {
            Some(_) => !answer.status.is_redirection(),
            None => amazon_domain(region) == amazon_domain(current.region()),
        };
        let region = refusal::region(answer).filter(|it| it != current.region()).filter(can_help);
        let moved = region.and_then(|region| bucket(current.name(), &region, &self.settings).ok());
        moved.map(|moved| *current = moved).is_some()
    }

    /// Adopts the server's time from the `Date` header of an error response. Servers use many
    /// different error codes for clock skew, but all of them send their time.
    fn correct_clock(&self, answer: &Response) -> bool {
        let date = answer.header("date").filter(|_| matches!(answer.status.as_u16(), 400 | 403));
        let date = date.and_then(|text| DateTimeParser::new().parse_timestamp(text).ok());
        let ahead = date.map(|date| date.duration_since(Timestamp::now()));
        let known = &mut self.corrected().server_clock_ahead;
        ahead.filter(|ahead| (*ahead - *known).abs() > SKEW_MAX).map(|it| *known = it).is_some()
    }

    pub(super) fn signed(&self, request: &Request, keys: &Keys) -> Url {
        fn sorted<'a>(pairs: &'a [(&'static str, String)]) -> Vec<(&'a str, &'a str)> {
            let mut pairs = Vec::from_iter(pairs.iter().map(|(name, it)| (*name, it.as_str())));
            pairs.sort_unstable();
            pairs
        }
        let (LearnedSettings { bucket, server_clock_ahead }, now) =
            (&*self.corrected(), Timestamp::now());
        rusty_s3::signing::sign(
            &now.checked_add(*server_clock_ahead).unwrap_or(now),
            request.method,
            bucket.object_url(&request.key),
            keys.key(),
            keys.secret(),
            keys.token(),
            bucket.region(),
            VALID_SECONDS,
            sorted(&request.query).into_iter(),
            sorted(&request.headers).into_iter(),
        )
    }
}

/// True if a response to HEAD describes an object of `bytes` bytes.
pub(super) fn has_size(answer: &Response, bytes: u64) -> bool {
    answer.header("content-length") == Some(&bytes.to_string())
}
