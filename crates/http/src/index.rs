//! Serves the endpoint index at `/`, the OpenAPI document and the HTTP reference, and returns the
//! errors for unknown paths and methods.

use std::future::{Ready, ready};
use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::response::Response;
use axum::routing::get;
use serde_json::json;

use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::{answer, dashboard};

/// The reference for users. Problems point to its sections.
pub(crate) const REFERENCE: &str = include_str!("../HTTP.md");

/// The OpenAPI document; [`VERSION_MARK`] is replaced by our version.
pub(crate) const OPENAPI: &str = include_str!("openapi.json");
const VERSION_MARK: &str = "@VERSION@";

/// Returns the routes of the index and the documentation.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/", get(index))
        .route("/openapi.json", get(openapi))
        .route("/docs/HTTP.md", get(reference))
        // Without this route, a `/v1` path that does not exist would be treated as a huffleraft
        // store named "v1".
        .route("/v1/{*rest}", axum::routing::any(no_such_path))
}

#[expect(clippy::needless_pass_by_value, reason = "what the router hands to a handler")]
fn index(
    ClientExtractor(client): ClientExtractor,
    headers: HeaderMap,
) -> Ready<Result<Response, Problem>> {
    let response = dashboard::page_for(&headers).map_or_else(|| links(&client), Ok);
    ready(response.map(|mut response| {
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
        response
    }))
}

fn links(client: &Client) -> Result<Response, Problem> {
    answer::json(
        client,
        &json!({
            "name": "quorate",
            "version": &*client.version,
            "links": {
                "kv": "/v1/kv/{key}",
                "cluster": "/v1/cluster",
                "members": "/v1/cluster/members",
                "node": "/v1/node",
                "livez": "/livez",
                "readyz": "/readyz?verbose",
                "metrics": "/metrics",
                "openapi": "/openapi.json",
                "reference": "/docs/HTTP.md",
            },
        }),
    )
}

fn openapi(ClientExtractor(client): ClientExtractor) -> Ready<Response> {
    let document = OPENAPI.replace(VERSION_MARK, &client.version);
    ready(answer::content("application/json", document))
}

fn reference() -> Ready<Response> {
    ready(answer::content("text/markdown; charset=utf-8", REFERENCE))
}

/// Returns the problem for an unknown path.
#[expect(clippy::needless_pass_by_value, reason = "what the router hands to a handler")]
pub(crate) fn no_such_path(uri: Uri) -> Ready<Problem> {
    let detail =
        format!("There is nothing at {}. GET / lists the available endpoints.", uri.path());
    ready(Problem::new(ProblemKind::NoSuchPath, detail))
}

/// The path exists, but not for this method. The router adds the header `Allow`.
#[expect(clippy::needless_pass_by_value, reason = "what the router hands to a handler")]
pub(crate) fn method_not_allowed(method: Method, uri: Uri) -> Ready<Problem> {
    let path = uri.path();
    let capitals = method.as_str().to_ascii_uppercase();
    let is_known = ["GET", "PUT", "POST", "DELETE", "HEAD"].contains(&capitals.as_str());
    let advice = if is_known && capitals != method.as_str() {
        format!("HTTP methods are case-sensitive: use {capitals}.")
    } else if path.starts_with("/v1/kv/") {
        "PUT stores a value, GET reads it, DELETE removes it.".to_owned()
    } else {
        "Use a method listed in the Allow response header (curl -i shows it).".to_owned()
    };
    let detail = format!("{path} does not support the method {method}. {advice}");
    ready(Problem::new(ProblemKind::MethodNotAllowed, detail))
}
