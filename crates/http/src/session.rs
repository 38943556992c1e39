//! Serves `/session`, where users of the dashboard log in and out (`docs/design/security.md`).
//!
//! A session is a signed token in a cookie, so nodes store nothing and any member can verify it.

pub(crate) mod cookie;
mod tokens;

use std::future::{Ready, ready};
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use quorate_api::acl::Caller;
use serde::Deserialize;
use serde_json::json;

use self::tokens::Tokens;
use crate::binary::Binary;
use crate::client::{Client, RequestClient};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;
use crate::server::Server;
use crate::{answer, body, json, query};

/// The path is not under `/v1`, because its directory determines the scope of the cookie.
const PATH: &str = "/session";
/// The size limit of a login request, which is read before the client is authenticated.
const LOGIN_BYTES_MAX: usize = 16 * 1024;

/// Returns the route that describes the session. [`Server::change_session`] serves the other
/// methods, which require no authentication.
pub(crate) fn routes() -> Router<Arc<Client>> {
    // These methods are never routed, but the `Allow` header must list them.
    let served_earlier = || ready(Problem::unexpected_reply());
    Router::new().route(PATH, get(describe).post(served_earlier).delete(served_earlier))
}

/// The user of a request's valid session token, as an extension of the request.
#[derive(Clone, Debug)]
pub(crate) struct SessionUser(pub(crate) Caller);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    user: String,
    password: String,
}

/// Returns the session token in the `Authorization` header.
pub(crate) fn token(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(header::AUTHORIZATION)?.as_bytes().strip_prefix(cookie::SCHEME.as_bytes())
}

/// True for a request that logs in or out.
pub(crate) fn is_change(head: &Parts) -> bool {
    head.uri.path() == PATH && matches!(head.method, Method::POST | Method::DELETE)
}

#[expect(clippy::needless_pass_by_value, reason = "what the router hands to a handler")]
fn describe(
    RequestClient(client): RequestClient,
    uri: Uri,
    headers: HeaderMap,
) -> Ready<Result<Response, Problem>> {
    let session = json!({
        "user": Binary(client.user_name()),
        "logged_in": headers.contains_key(header::AUTHORIZATION),
        "version": &*client.version,
    });
    ready(query::none(&uri).and_then(|()| answer::json(&client, &session)))
}

impl Server {
    /// Adds the [`SessionUser`] to a request that has a valid session token.
    pub(crate) async fn verify_session(
        &self,
        head: &mut Parts,
        peer: &Arc<Peer>,
    ) -> Result<(), Problem> {
        let token = token(&head.headers).and_then(|it| HeaderValue::from_bytes(it).ok());
        let Some(token) = token else { return Ok(()) };
        let tokens = Tokens { mount: self.mount.as_ref(), peer };
        // Box the future, so that it does not enlarge the future of other requests.
        if let Some(caller) = Box::pin(tokens.verify(token)).await? {
            head.extensions.insert(SessionUser(caller));
        }
        Ok(())
    }

    /// Logs in or out. A failed login leaves the current session unchanged.
    pub(crate) async fn change_session(
        &self,
        peer: &Arc<Peer>,
        (head, body): (Parts, Body),
    ) -> Result<Response, Problem> {
        self.guard.check_without_login(&head)?;
        query::none(&head.uri)?;
        if head.method == Method::DELETE {
            return Ok(cookie::store(&head, peer, cookie::LOGGED_OUT));
        }
        let held = body::read_charged(&peer.account, body, LOGIN_BYTES_MAX, None).await?;
        let Login { user, password } = json::parse(&held, r#"{"user":"ann","password":"..."}"#)?;
        drop(held);
        let tokens = Tokens { mount: self.mount.as_ref(), peer };
        let mut token = tokens.issue((&user, &password)).await?;
        if token.is_none() {
            self.client.catch_up_for_login().await;
            token = tokens.issue((&user, &password)).await?;
        }
        let Some(token) = token else {
            self.guard.note_wrong_password(user.as_bytes(), peer);
            let detail = "The user name or password is incorrect, or the user is disabled.";
            let mut response = Problem::new(ProblemKind::Unauthorized, detail).into_response();
            cookie::Challenge::Session.apply(&mut response);
            return Ok(response);
        };
        Ok(cookie::store(&head, peer, &token))
    }
}
