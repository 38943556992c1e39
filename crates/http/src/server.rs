//! Assembles the HTTP server, which passes each request through the guards and then to the router.

mod date;
pub(crate) mod relay;

use std::fmt;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_api::acl::{AclVersion, Caller};
use quorate_api::audit::Record;
use quorate_api::buffers::Pool;
use quorate_api::versioned::first;
use quorate_api::{Error, Figures, Handle};
use quorate_env::browsers;
use tokio::sync::mpsc;
use tower::ServiceExt;
use tracing::Instrument;

use self::date::DateHeader;
use crate::client::{Client, ClientExtractor};
use crate::connection::{Refusal, TimeLimits};
use crate::dialect::{hraftd, huffleraft, raftkv};
use crate::error::{Problem, ProblemKind};
use crate::guard::RequestChecks;
use crate::mount::MountedService;
use crate::options::Options;
use crate::peer::Peer;
use crate::session::challenge::Challenge;
use crate::session::{Session, UnverifiedToken};
use crate::{
    backup, cluster, commands, dashboard, doctor, events, health, history, index, keys, log,
    metrics, plan, session, settings, v1, versioned,
};

/// The capacity of the queue of denials for ACL LOG.
const DENIALS_MAX: usize = 128;

/// Answers HTTP requests for one node; shared by all of its connections.
pub struct Server {
    pub(crate) guard: RequestChecks,
    router: Router,
    date: DateHeader,
    mount: Option<MountedService>,
    pub(crate) client: Arc<Client>,
    pub(crate) buffers: Pool,
    pub(crate) time: Option<TimeLimits>,
    pub(crate) shutdown: Option<tokio::sync::watch::Receiver<bool>>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("guard", &self.guard).finish_non_exhaustive()
    }
}

impl Server {
    /// A front-end for the node behind `handle`.
    pub fn new(handle: Handle, options: Options) -> Self {
        let guard = RequestChecks::new(&options);
        let client = Arc::new(Client::new(handle, &options));
        let router = routes().with_state(Arc::clone(&client));
        let (head, stuck) = (options.head_time_max, options.stuck_time_max);
        let unused = options.unused_time_max;
        let time = options.clock.map(|clock| TimeLimits { clock, head, stuck, unused });
        Self {
            guard,
            router,
            date: DateHeader::default(),
            mount: options.mount,
            client,
            buffers: options.buffers,
            time,
            shutdown: options.shutdown,
        }
    }

    /// Adds this front-end's metrics to `figures`. `/metrics` includes them only if the node calls
    /// this method when it collects its metrics.
    pub fn describe(&self, figures: &mut Figures) {
        metrics::describe(&self.client, figures);
    }

    /// Records the samples for `/v1/history`. The future never ends, unless there is no clock.
    pub fn keep_history(&self) -> impl Future<Output = ()> + use<> {
        history::keep(Arc::clone(&self.client))
    }

    /// Returns a receiver of future denied requests, for ACL LOG. Only the first call's receiver
    /// works.
    pub fn denials(&self) -> mpsc::Receiver<Record> {
        let (sender, denials) = mpsc::channel(DENIALS_MAX);
        self.client.outlets.denials.get_or_init(|| sender);
        denials
    }

    /// Answers one request.
    pub(crate) async fn answer(&self, peer: &Arc<Peer>, request: Request<Body>) -> Response {
        let span = tracing::debug_span!(
            "http",
            method = %request.method(),
            path = request.uri().path(),
            traceparent = request.headers().get("traceparent").and_then(|it| it.to_str().ok()),
        );
        let began = self.time.as_ref().map(|time| (&time.clock, time.clock.now()));
        let response = self.guarded(peer, request).instrument(span).await;
        if let Some((clock, began)) = began {
            self.client.stats.durations().add(clock.now().since(began), 1);
        }
        self.dressed(response)
    }

    /// Answers a request on a connection that is refused. Only health checks get their normal
    /// answer.
    pub(crate) async fn turn_away(
        &self,
        peer: &Arc<Peer>,
        request: Request<Body>,
        why: Refusal,
    ) -> Response {
        let path = request.uri().path();
        let mut response = if health::is_asked(path) {
            self.answer(peer, request).await
        } else {
            let problem = match why {
                Refusal::Full => Problem::new(
                    ProblemKind::Overloaded,
                    "Nothing was changed: this node has reached its connection limit. Close \
                     unused connections, or use another node.",
                ),
                Refusal::Loading => Problem::from(Error::loading()),
            };
            self.dressed(match self.mount.as_ref().filter(|mount| (mount.takes)(path)) {
                Some(mount) => {
                    let body = (mount.unavailable)(path, problem.detail());
                    let json = [(header::CONTENT_TYPE, "application/json")];
                    (StatusCode::SERVICE_UNAVAILABLE, json, body).into_response()
                }
                None => problem.into_response(),
            })
        };
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    }

    /// Serves a request on the port for health checks and metrics. No guard applies, because
    /// supervisors and Prometheus use their own host names, and nothing here is secret.
    pub(crate) async fn answer_probe(
        &self,
        peer: &Arc<Peer>,
        request: Request<Body>,
        is_loading: bool,
    ) -> Response {
        let (mut head, _) = request.into_parts();
        let answer = match (head.uri.path(), &self.mount) {
            ("/health", _) if is_loading => Err(Error::loading().into()),
            ("/health", Some(mount)) => mount.answer(peer, (head, Body::empty())).await,
            (path, _) if path == "/metrics" || health::is_asked(path) => {
                let anybody = Caller::Free(AclVersion::TRUSTED);
                let client = self.client.opened_for(peer, anybody, None, false);
                head.extensions.insert(client);
                head.extensions.insert(health::Probe);
                let routing = self.router.clone().oneshot(Request::from_parts(head, Body::empty()));
                Ok(routing.await.unwrap_or_else(|never| match never {}))
            }
            _ => Err(Problem::new(
                ProblemKind::NoSuchPath,
                "This port serves only /metrics, /health, /livez and /readyz.",
            )),
        };
        closing(self.dressed(answer.unwrap_or_else(IntoResponse::into_response)))
    }

    /// Adds the headers that every response has, and counts the response.
    fn dressed(&self, mut response: Response) -> Response {
        let not_modified = response.status() == StatusCode::NOT_MODIFIED;
        let headers = response.headers_mut();
        if not_modified {
            // For a HEAD request the router announces a body of 0 bytes, but a GET would have
            // returned more.
            headers.remove(header::CONTENT_LENGTH);
        }
        protect(headers);
        if let Some(date) = self.time.as_ref().and_then(|time| self.date.at(time.clock.wall_ms())) {
            headers.insert(header::DATE, date);
        }
        self.client.stats.count(response.status());
        response
    }

    async fn mounted(
        &self,
        mount: &MountedService,
        peer: &Arc<Peer>,
        request: (Parts, Body),
    ) -> Response {
        let answer = match self.guard.check_without_login(&request.0) {
            Ok(()) => mount.answer(peer, request).await,
            Err(problem) => {
                Err(problem.with_header(header::CONNECTION, HeaderValue::from_static("close")))
            }
        };
        answer.unwrap_or_else(IntoResponse::into_response)
    }

    async fn guarded(&self, peer: &Arc<Peer>, request: Request<Body>) -> Response {
        let (mut head, body) = request.into_parts();
        if let Some(mount) = self.mount.as_ref().filter(|mount| (mount.takes)(head.uri.path())) {
            // Box the future, so that it does not enlarge the future of other requests.
            return Box::pin(self.mounted(mount, peer, (head, body))).await;
        }
        if session::is_change(&head) {
            let changed = Box::pin(self.change_session(peer, &head, body)).await;
            return closing(Challenge::Session.apply(changed.into_response()));
        }
        if let Some(proof) = session::proof(&head, peer) {
            return Box::pin(self.in_session(peer, (head, body), &proof)).await;
        }
        session::apply_logout(&mut head);
        if self.guard.is_login_missing(&head, peer)
            && let Some(file) = dashboard::public_file(&head)
        {
            return closing(self.guard.check_without_login(&head).map(|()| file).into_response());
        }
        let challenge = Challenge::of(&head);
        let probe = self.guard.probe(&head, peer);
        let checked = if let Some(checked) = self.guard.try_check(&head, peer, probe) {
            checked
        } else {
            Box::pin(self.client.catch_up_for_login()).await;
            self.guard.check(&head, peer, probe)
        };
        let is_stranger = probe.is_some() || self.guard.is_stranger(&head, &checked);
        let response = challenge.apply(match checked {
            Ok(caller) => {
                let client = self.client_for(peer, &head, caller);
                if let Some(probe) = probe {
                    head.extensions.insert(probe);
                }
                self.route(peer, client, Request::from_parts(head, body)).await
            }
            Err(problem) => problem.into_response(),
        });
        if is_stranger { closing(response) } else { response }
    }

    /// Answers a request that claims to belong to a dashboard session.
    async fn in_session(
        &self,
        peer: &Arc<Peer>,
        (mut head, body): (Parts, Body),
        proof: &UnverifiedToken,
    ) -> Response {
        let mut response = match self.check_session(peer, &mut head, proof).await {
            Ok(caller) => {
                let client = self.client_for(peer, &head, caller);
                let routing = self.route(peer, client.clone(), Request::from_parts(head, body));
                first(routing, session::interrupt(&client.0, peer)).await
            }
            Err(problem) => closing(problem.into_response()),
        };
        // A proxy does not cache the response to a request with an `Authorization` header. A
        // session does not use that header, so forbid caching explicitly.
        let no_store = HeaderValue::from_static("no-store");
        response.headers_mut().insert(header::CACHE_CONTROL, no_store);
        Challenge::Session.apply(response)
    }

    /// Returns the client through which the request's handler acts as `caller`.
    fn client_for(&self, peer: &Arc<Peer>, head: &Parts, caller: Caller) -> ClientExtractor {
        // Health checks need no permissions.
        let is_limited = !health::is_asked(head.uri.path());
        let end_ms = head.extensions.get::<Session>().map(|session| session.end_ms);
        self.client.opened_for(peer, caller, end_ms, is_limited)
    }

    /// Passes the request to its handler. The most frequent requests bypass the router, which costs
    /// twice as much as reading a key. They are boxed, so that each future has only its own size.
    async fn route(
        &self,
        peer: &Arc<Peer>,
        client: ClientExtractor,
        mut request: Request<Body>,
    ) -> Response {
        let path = request.uri().path();
        let has_key = |prefix: &str| path.len() > prefix.len() && path.starts_with(prefix);
        let answer = match *request.method() {
            Method::GET if has_key(v1::PREFIX) => Box::pin(v1::read(client, request)).await,
            Method::PUT if has_key(v1::PREFIX) => Box::pin(v1::put(client, request)).await,
            Method::GET if has_key(hraftd::PREFIX) => Box::pin(hraftd::read(client, request)).await,
            Method::POST if path == hraftd::PATH => Box::pin(hraftd::set(client, request)).await,
            _ => {
                self.add_extensions(peer, client, &mut request);
                let routing = self.router.clone().oneshot(request);
                Ok(routing.await.unwrap_or_else(|never| match never {}))
            }
        };
        answer.unwrap_or_else(IntoResponse::into_response)
    }

    /// Adds the extensions that the router's handler for `request` needs.
    fn add_extensions(
        &self,
        peer: &Arc<Peer>,
        client: ClientExtractor,
        request: &mut Request<Body>,
    ) {
        request.extensions_mut().insert(client);
        let path = request.uri().path();
        if [commands::PATH, plan::PATH, doctor::PATH, backup::TICKET_PATH].contains(&path)
            || path.starts_with(versioned::PREFIX)
        {
            request.extensions_mut().insert(Arc::clone(peer));
        } else if path.starts_with(relay::PREFIX) {
            request.extensions_mut().insert(Arc::clone(peer));
            request.extensions_mut().insert(self.router.clone());
        }
    }
}

/// Closes the connection after `response`. Otherwise unauthenticated clients could hold all of the
/// node's connections.
fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Adds the browser security headers. A page keeps its own content security policy.
pub(crate) fn protect(headers: &mut HeaderMap) {
    static HEADERS: LazyLock<[(HeaderName, HeaderValue); browsers::HEADERS.len()]> =
        LazyLock::new(|| {
            browsers::HEADERS
                .map(|(name, it)| (HeaderName::from_static(name), HeaderValue::from_static(it)))
        });
    for (name, value) in &*HEADERS {
        headers.entry(name).or_insert_with(|| value.clone());
    }
}

fn routes() -> Router<Arc<Client>> {
    Router::new()
        .merge(index::routes())
        .merge(dashboard::routes())
        .merge(session::routes())
        .merge(v1::routes())
        .merge(commands::routes())
        .merge(keys::routes())
        .merge(versioned::routes())
        .merge(backup::routes())
        .merge(cluster::routes())
        .merge(plan::routes())
        .merge(settings::routes())
        .merge(events::routes())
        .merge(history::routes())
        .merge(relay::routes())
        .merge(log::routes())
        .merge(doctor::routes())
        .merge(health::routes())
        .merge(metrics::routes())
        .merge(hraftd::routes())
        .merge(raftkv::routes())
        .merge(huffleraft::routes())
        .fallback(index::no_such_path)
        .method_not_allowed_fallback(index::method_not_allowed)
}
