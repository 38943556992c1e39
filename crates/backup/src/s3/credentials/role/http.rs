//! Sends one request to a credential provider. Requests carry tokens, so they never use a proxy or
//! follow a redirect. The S3 client is responsible for retries.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_tls::Connector;
use serde_json::Value;
use url::{Host, Url};

use crate::s3::EnvLookup;
use crate::s3::exchange::{HttpExchange, Request, Response, text_of};
use crate::s3::options::expanded;

/// The one second of most AWS SDKs is too short for agents that first have to ask STS.
const TIMEOUT_SECONDS: u64 = 5;
const TIMEOUT_SECONDS_MAX: u64 = 60;
const MESSAGE_CHARS_MAX: usize = 200;

pub(super) struct HttpClient {
    /// Covers the whole request, including a response that arrives byte by byte.
    timeout: Duration,
    ca: Option<PathBuf>,
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        Some(Host::Domain(name)) => name == "localhost",
        None => false,
    }
}

impl HttpClient {
    pub(super) fn new(variable: EnvLookup<'_>) -> Result<Self, String> {
        let name = "AWS_METADATA_SERVICE_TIMEOUT";
        let seconds = variable(name).map_or(Ok(TIMEOUT_SECONDS), |text| text.parse::<u64>());
        let Ok(seconds @ 1..=TIMEOUT_SECONDS_MAX) = seconds else {
            return Err(format!("{name} must be from 1 to {TIMEOUT_SECONDS_MAX} seconds"));
        };
        let ca = variable("AWS_CA_BUNDLE").map(|path| expanded(&path, variable));
        Ok(Self { timeout: Duration::from_secs(seconds), ca })
    }

    /// Returns the response, whatever its status is.
    pub(super) fn send(&self, url: Url, request: &Request) -> Result<Response, String> {
        #[cfg(test)]
        assert!(is_loopback(&url), "a test may only contact its own mock server");
        let connector = (url.scheme() == "https").then(|| Connector::new(self.ca.as_deref(), None));
        let connector = connector.transpose().map_err(|error| error.to_string())?;
        let began = Instant::now();
        let is_late = || began.elapsed() >= self.timeout;
        let exchange = HttpExchange {
            request,
            url,
            connector: connector.as_ref(),
            silence: self.timeout,
            is_stopped: &is_late,
        };
        match exchange.run() {
            Ok(answer) => Ok(answer),
            Err(_) if is_late() => Err(format!("timed out after {} s", self.timeout.as_secs())),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Returns the status and the error message of `answer`, without the request's `token`. STS reports
/// errors as XML, ECS and EC2 as JSON, and the Pod Identity agent as plain text.
pub(super) fn describe(answer: &Response, token: &str) -> String {
    let mut text = if let Some(xml) = answer.xml() {
        let error = xml.descendants().find(|node| node.has_tag_name("Error"));
        let parts = ["Code", "Message"].into_iter().filter_map(|name| text_of(error?, name));
        Vec::from_iter(parts).join(": ")
    } else if let Ok(json) = serde_json::from_slice::<Value>(&answer.body) {
        let names = ["Code", "code", "Message", "message"];
        Vec::from_iter(names.into_iter().filter_map(|name| json.get(name)?.as_str())).join(": ")
    } else if answer.status.is_success() || answer.body.starts_with(b"<") {
        // Truncated credentials are secret, and an HTML page adds nothing to the status.
        String::new()
    } else {
        String::from_utf8_lossy(&answer.body).into_owned()
    };
    if !token.is_empty() {
        text = text.replace(token, "...");
    }
    let text: String = text.chars().filter(|it| !it.is_control()).take(MESSAGE_CHARS_MAX).collect();
    format!("status {} {text}", answer.status.as_u16()).trim_end_matches([' ', '.']).to_owned()
}
