//! Serves `/v1/history`, which returns this node's metrics for the last 15 minutes, with one sample
//! per second.

pub(crate) mod sample;

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::CommandId;
use serde::Serialize;

use self::sample::{Sample, SampleInterval};
use crate::answer;
use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::query::Parameters;

/// Returns the route of the history endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/history", get(history))
}

const INTERVAL_MS: u64 = 1000;

/// Records one sample per interval. Never returns, unless there is no clock.
pub(crate) async fn keep(client: Arc<Client>) {
    let Some(clock) = &client.clock else { return };
    let mut last = None;
    loop {
        // If the node is too busy to reply, the next sample covers a longer interval.
        if let Ok(now) = client.own_figures().await {
            let at = clock.now();
            if let Some((then, before)) = &last {
                let second = SampleInterval { before, now: &now, length: at.since(*then) };
                client.history.send_modify(|samples| samples.add(clock.wall_ms(), &second));
            }
            last = Some((at, now));
        }
        clock.sleep(Duration::from_millis(INTERVAL_MS)).await;
    }
}

#[derive(Serialize)]
struct History<'a> {
    interval_ms: u64,
    samples: Vec<&'a Sample>,
}

#[expect(clippy::needless_pass_by_value, reason = "what the router hands to a handler")]
fn history(ClientExtractor(client): ClientExtractor, uri: Uri) -> Ready<Result<Response, Problem>> {
    ready(samples(&client, &uri))
}

fn samples(client: &Client, uri: &Uri) -> Result<Response, Problem> {
    let after = Parameters::of(uri, &["after"])?.number("after", 0..=u64::MAX)?;
    client.may_run(CommandId::Info, &[])?;
    let samples = client.history.borrow();
    let samples = samples.after(after.unwrap_or_default());
    answer::json(client, &History { interval_ms: INTERVAL_MS, samples })
}
