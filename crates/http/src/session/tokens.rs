//! Asks the mounted etcd front-end to issue and verify session tokens, because that front-end holds
//! the keys and the token format (`crates/etcd/src/gateway/sessions.rs`).

use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, Uri, header};
use axum::response::Response;
use quorate_api::acl::Caller;
use serde_json::json;

use crate::error::{Problem, ProblemKind};
use crate::mount::Mount;
use crate::peer::Peer;

const PATH: &str = "/internal/session";
/// The absolute lifetime of a session: one working day, as OWASP suggests.
const LIFETIME_MS: u64 = 8 * 60 * 60 * 1000;

/// Issues and verifies tokens for one client.
pub(super) struct Tokens<'a> {
    pub(super) mount: Option<&'a Mount>,
    pub(super) peer: &'a Arc<Peer>,
}

impl Tokens<'_> {
    /// Returns a new token, or `None` if the user cannot log in with this password.
    pub(super) async fn issue(
        &self,
        (user, password): (&str, &str),
    ) -> Result<Option<String>, Problem> {
        let mut request = Request::new(json!([user, password, LIFETIME_MS]).to_string().into());
        *request.method_mut() = Method::POST;
        let response = self.ask(request).await?;
        let token = response.headers().get(header::AUTHORIZATION);
        Ok(token.and_then(|token| token.to_str().ok()).map(str::to_owned))
    }

    /// Returns the user of `token`, or `None` if the token is invalid.
    pub(super) async fn verify(&self, token: HeaderValue) -> Result<Option<Caller>, Problem> {
        let mut request = Request::new(Body::empty());
        request.headers_mut().insert(header::AUTHORIZATION, token);
        Ok(self.ask(request).await?.extensions_mut().remove())
    }

    async fn ask(&self, mut request: Request<Body>) -> Result<Response, Problem> {
        let Some(mount) = self.mount else {
            let detail = "This node does not support sessions. Use HTTP Basic authentication.";
            return Err(Problem::new(ProblemKind::Refused, detail));
        };
        *request.uri_mut() = Uri::from_static(PATH);
        mount.answer(self.peer, request.into_parts()).await
    }
}
