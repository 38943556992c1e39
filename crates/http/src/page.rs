//! Serves a standalone web page for a program that is not a node. The program supplies the page's
//! files and handles its requests.
//!
//! A [`PageServer`] uses the dashboard's request guards, content security policy and shared files.
//! Only POST requests are passed to the program, and they must pass the origin check first.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, Request};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_api::limits;
use quorate_env::{Clock, Stream};
use serde_json::Value;
use tower::ServiceExt as _;

use crate::error::{Problem, ProblemKind};
use crate::guard::RequestChecks;
use crate::options::Options;
use crate::peer::Peer;
use crate::server::protect;
use crate::{answer, dashboard};

/// A connection without a request is closed after this time, or up to twice that.
const UNUSED_TIME: Duration = Duration::from_secs(10);

/// The reason why the program behind a page rejects a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The path does not exist.
    NoSuchPath,
    /// The request is currently not possible, for the given reason.
    Refused(String),
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::NoSuchPath => {
                Self::new(ProblemKind::NoSuchPath, "This path does not exist. Open / instead.")
            }
            Denial::Refused(reason) => Self::new(ProblemKind::Refused, reason),
        }
    }
}

/// Serves a page to browsers that address this host by IP address or as `localhost`.
#[derive(Debug)]
pub struct PageServer {
    guard: RequestChecks,
    files: Router,
}

impl PageServer {
    /// A page with `index` at `/`, and with further `files`: their paths and contents.
    pub fn new(index: &'static str, files: &[(&'static str, &'static str)]) -> Self {
        let index = get(move || ready(dashboard::file("index.html", index)));
        let shared = dashboard::routes().route("/", index);
        let files = files.iter().fold(shared, |router, &(path, content)| {
            router.route(path, get(move || ready(dashboard::file(path, content))))
        });
        let files = files.fallback(|| ready(Problem::from(Denial::NoSuchPath)));
        Self { guard: RequestChecks::new(&Options::new("")), files }
    }

    /// Serves `stream` until it ends. `post` gets the path of each POST that passes the guards.
    pub async fn serve(
        &self,
        stream: Box<dyn Stream>,
        clock: &dyn Clock,
        post: &dyn Fn(&str) -> Result<Value, Denial>,
    ) {
        let (peer, is_used) = (&Peer::of(&stream), Cell::new(false));
        let service = service_fn(|request: Request<Incoming>| {
            is_used.set(true);
            async move {
                let mut response = self.answer(request.into_parts().0, peer, post).await;
                protect(response.headers_mut());
                Ok::<_, Infallible>(response)
            }
        });
        let mut protocol = http1::Builder::new();
        protocol.max_buf_size(limits::HTTP_HEADER_BYTES_MAX).header_read_timeout(None);
        let mut connection = pin!(protocol.serve_connection(TokioIo::new(stream), service));
        let mut timer = clock.sleep(UNUSED_TIME);
        poll_fn(|cx| {
            // Ignore connection errors, which affect only this client.
            if connection.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            while timer.as_mut().poll(cx).is_ready() {
                if !is_used.take() {
                    return Poll::Ready(());
                }
                timer = clock.sleep(UNUSED_TIME);
            }
            Poll::Pending
        })
        .await;
    }

    async fn answer(
        &self,
        head: Parts,
        peer: &Peer,
        post: &dyn Fn(&str) -> Result<Value, Denial>,
    ) -> Response {
        if let Err(problem) = self.guard.check(&head, peer, None) {
            return problem.into_response();
        }
        if head.method != Method::POST {
            let file = self.files.clone().oneshot(Request::from_parts(head, Body::empty())).await;
            return file.unwrap_or_else(|never| match never {});
        }
        match post(head.uri.path()) {
            Ok(value) => answer::content("application/json", value.to_string()),
            Err(denial) => Problem::from(denial).into_response(),
        }
    }
}
