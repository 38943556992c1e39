//! Serves `/v1/versioned`, which provides versioned keys with transactions, leases, locks and
//! watches. Each handler translates its HTTP request into a [`quorate_api::versioned`] request.

mod keys;
mod leases;
mod locks;
mod shapes;
mod txn;
mod watch;

use std::sync::Arc;

use axum::Router;
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::{get, post};
use quorate_api::versioned::Request;
use quorate_api::{Consistency, Error};
use quorate_env::Env;
use serde_json::Value;

use crate::client::Client;
use crate::error::Problem;
use crate::peer::{LongPollGuard, Peer};
use crate::{answer, idempotency};

/// The path prefix of all endpoints for versioned keys.
pub(crate) const PREFIX: &str = "/v1/versioned/";

/// Returns the routes for versioned keys.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/versioned/keys", get(keys::list))
        .route("/v1/versioned/keys/{*key}", get(keys::read).put(keys::put).delete(keys::delete))
        .route("/v1/versioned/txn", post(txn::run))
        .route("/v1/versioned/compact", post(txn::compact))
        .route("/v1/versioned/leases", get(leases::list).post(leases::grant))
        .route("/v1/versioned/leases/{id}", get(leases::describe).delete(leases::revoke))
        .route("/v1/versioned/leases/{id}/keep-alive", post(leases::keep_alive))
        .route(
            "/v1/versioned/locks/{*name}",
            get(locks::describe).post(locks::acquire).delete(locks::release),
        )
        .route("/v1/versioned/watch", get(watch::watch))
}

/// Executes a write under the `Idempotency-Key` in `head`.
async fn write<R: Request>(
    client: &Client,
    head: &Parts,
    request: &R,
) -> Result<R::Response, Problem> {
    client.versioned(request, Consistency::Linearizable, idempotency::of(&head.headers)?).await
}

/// Builds the small response to a write. It is never rejected for insufficient memory, because the
/// write has taken effect.
fn written(value: &Value) -> Response {
    answer::content("application/json", value.to_string())
}

/// Returns the environment and the guard that an open-ended response, such as a watch, needs.
fn open_ended(client: &Client, head: &Parts) -> Result<(Env, LongPollGuard), Problem> {
    let missing = || Error::not_applied("this server does not support watches or locks");
    let peer = head.extensions.get::<Arc<Peer>>().ok_or_else(Problem::unexpected_reply)?;
    Ok((client.env.clone().ok_or_else(missing)?, peer.open_ended()))
}
