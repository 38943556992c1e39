//! Serves `/v1/doctor`, which diagnoses the cluster from the information that this node can obtain
//! without logging in to other nodes. `quorate doctor` uses the same checks.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::get;
use quorate_api::figures::{CLOCK_AHEAD, DISK_DELAY};
use quorate_api::{AdminReply, AdminRequest, Figures, duration};
use quorate_cluster::doctor::{Finding, Report, Severity, findings_in_metrics, rules};
use serde_json::json;

use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::peer::Peer;
use crate::{answer, commands, query};

pub(crate) const PATH: &str = "/v1/doctor";

/// Returns the route of the doctor endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route(PATH, get(doctor))
}

/// The assumed maximum latency of the message that reports a member's clock.
const MESSAGE_MS: u64 = 100;
/// A member reports that its disk is full by reporting a disk delay of at least this long.
const FULL: Duration = Duration::from_secs(3600);

async fn doctor(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (mut head, _) = request.into_parts();
    query::none(&head.uri)?;
    let (status, figures) = (client.status().await?, client.figures().await?);
    let peer = head.extensions.remove::<Arc<Peer>>().ok_or_else(Problem::unexpected_reply)?;
    let info = commands::read_text(&client, peer, Report::COMMAND).await?;
    let own = Report::parse(&info).ok_or_else(Problem::unexpected_reply)?;
    let mut findings = vec![rules::leader(&own)];
    if own.node != 0 {
        let leader = of_leader(&client, &own).await;
        findings.push(rules::voters(leader.as_ref().unwrap_or(&own)));
        findings.extend(rules::placement(leader.as_ref().unwrap_or(&own)));
        findings.push(rules::answers(&own.id, &status.addr, &own));
        let answered = Vec::from_iter([&own].into_iter().chain(&leader));
        findings.extend(rules::of_cluster(&own, &answered, &clocks(&own, &figures)));
        findings.extend(findings_in_metrics(&figures));
        findings.extend(rules::of_member(&own));
        findings.extend(of_machine(&own.id, &figures));
        findings.extend(disks_of_others(&figures));
    }
    answer::json(&client, &json!({ "findings": findings }))
}

/// Returns the leader's view of the cluster, if the leader is another node and replies in time.
async fn of_leader(client: &Client, own: &Report) -> Option<Report> {
    own.leading().filter(|leader| leader.alive && leader.node != own.node)?;
    // A handler must be `Send`, so it can't hold a timer. Two history samples, which take one to
    // two seconds, serve as the timeout.
    let mut samples = client.history.subscribe();
    let mut late = pin!(async {
        samples.changed().await?;
        samples.changed().await
    });
    let mut asking = pin!(client.ask(AdminRequest::ClusterStatus));
    let reply = poll_fn(|cx| match asking.as_mut().poll(cx) {
        Poll::Ready(reply) => Poll::Ready(reply.ok()),
        Poll::Pending => late.as_mut().poll(cx).map(|_| None),
    });
    let AdminReply::Status(status) = reply.await? else { return None };
    Some(own.as_seen_by_leader(&status))
}

fn clocks<'a>(own: &'a Report, figures: &'a Figures) -> Vec<rules::ClockOffset<'a>> {
    #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
    let clock = |(id, ahead_s): (_, f64)| (id, ((ahead_s * 1000.0) as i64, MESSAGE_MS));
    figures.numbers(CLOCK_AHEAD).map(clock).chain([(own.id.as_str(), (0, 0))]).collect()
}

fn of_machine(id: &str, figures: &Figures) -> impl Iterator<Item = Finding> {
    let free = |bytes| rules::free_space(&format!("{id} free space"), bytes);
    let files = |most| rules::open_files(&format!("{id} open files"), Some(most));
    let free = figures.sum("disk_free_bytes").map(free);
    free.into_iter().chain(figures.sum("process_max_fds").map(files))
}

fn disks_of_others(figures: &Figures) -> impl Iterator<Item = Finding> {
    figures.numbers(DISK_DELAY).map(|(id, delay_s)| {
        let (what, delay) =
            (format!("{id} disk"), Duration::try_from_secs_f64(delay_s).unwrap_or(FULL));
        if delay >= FULL {
            return Finding::new(
                &what,
                Severity::Wrong,
                "the disk is full",
                "free some disk space; the node then resumes automatically",
            );
        }
        let found = format!("the slowest recent disk write took {}", duration::rounded(delay));
        rules::judged_fsync(&what, u64::try_from(delay.as_micros()).unwrap_or(u64::MAX), found)
    })
}
