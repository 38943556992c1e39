//! Starts recording client traffic (a *watch*) on every member, and collects the summaries
//! afterwards.
//!
//! The messages are [forwarded](crate::server::relay) HTTP requests, so each member checks the
//! user's permissions itself.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::extract::Request;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::response::Response;
use quorate_api::traffic::{OBSERVERS_MAX, ObservedAccess, Observer};
use quorate_api::{CommandId, Status};
use quorate_cluster::plan::{
    ClientVisibility, EncodedLayouts, LayoutPair, ObservedTraffic, Recorder, Summary, WATCH_MAX,
};
use quorate_env::Env;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::oneshot;

use crate::client::{Client, ClientExtractor, LARGE_BYTES};
use crate::error::{Problem, ProblemKind};
use crate::server::relay;
use crate::{answer, json, query, rights};

/// The path of the messages between nodes.
pub(super) const PATH: &str = "/v1/cluster/shards/plan/node";
/// How long a node waits for an overdue [`Message::Finish`], in case the coordinator has failed.
const GRACE: Duration = Duration::from_secs(60);
/// The maximum number of members that are sent a message concurrently. All traffic recordings
/// together thus stay within the node's limit on forwarded requests.
const CONCURRENT_MAX: usize = 8;

#[derive(Debug, Deserialize, Serialize)]
enum Message {
    Start { id: u64, duration: Duration, is_sharded: bool, tables: EncodedLayouts },
    Finish { id: u64 },
}

/// A recorder that is attached to this node's traffic.
struct ActiveRecorder {
    recorder: Recorder,
    /// Dropping this guard ends the task that would remove an abandoned recorder.
    _expiry_guard: oneshot::Receiver<()>,
}

impl Observer for ActiveRecorder {
    fn observe(&mut self, request: ObservedAccess<'_>) {
        self.recorder.observe(request);
    }
}

/// Checks the permission to watch, and returns what the user may see about other clients.
pub(super) fn authorize(client: &Client) -> Result<ClientVisibility, Problem> {
    client.may_watch_traffic()?;
    Ok(ClientVisibility {
        clients: client
            .is_allowed(|known| rights::check_as(known, CommandId::Client, &[b"LIST"]))?,
        users: client.is_allowed(rights::check_user_names)?,
    })
}

fn env_of(client: &Client) -> Result<&Env, Problem> {
    let unsupported = || Problem::new(ProblemKind::Refused, "This node can't watch traffic.");
    client.env.as_ref().ok_or_else(unsupported)
}

/// Waits until `timer` expires, or the receiver of `sender` is dropped.
async fn sleep_while_open<T>(timer: impl Future<Output = ()>, sender: &mut oneshot::Sender<T>) {
    let mut timer = pin!(timer);
    poll_fn(|cx| match sender.poll_closed(cx) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending => timer.as_mut().poll(cx),
    })
    .await;
}

/// Handles a message from the coordinating node.
pub(super) async fn serve(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    authorize(&client)?;
    query::none(request.uri())?;
    let expected = "a request to /v1/cluster/shards/plan instead";
    let message: Message = json::read(&client, request.into_body(), LARGE_BYTES, expected).await?;
    answer::json(&client, &execute(&client, &message)?)
}

/// Executes `message` on this node, and returns the summary of the recorded traffic. The summary is
/// empty for a message that starts the recording.
fn execute(client: &Client, message: &Message) -> Result<Summary, Problem> {
    let visibility = authorize(client)?;
    match *message {
        Message::Start { id, duration, is_sharded, ref tables } => {
            let env = env_of(client)?;
            let layouts = LayoutPair::decode(is_sharded, tables)
                .ok_or_else(|| Problem::bad("The namespaces of the watch are invalid."))?;
            let (mut attached, guard) = oneshot::channel();
            let recorder = layouts.into_recorder(visibility);
            if !client.tap.attach(id, ActiveRecorder { recorder, _expiry_guard: guard }) {
                let detail = format!(
                    "The node already runs {OBSERVERS_MAX} watches. Retry when one has ended."
                );
                return Err(Problem::new(ProblemKind::Overloaded, detail));
            }
            let tap = client.tap.clone();
            let expiry = env.clock.sleep(duration.min(WATCH_MAX) + GRACE);
            env.tasks.spawn(Box::pin(async move {
                sleep_while_open(expiry, &mut attached).await;
                drop(tap.detach::<ActiveRecorder>(id));
            }));
            Ok(Summary::default())
        }
        Message::Finish { id } => match client.tap.detach::<ActiveRecorder>(id) {
            Some(attached) => {
                let mut summary = attached.recorder.summary;
                summary.cores = env_of(client)?.tasks.usage().map(|usage| usage.cores);
                Ok(summary)
            }
            None => Err(Problem::new(
                ProblemKind::Refused,
                "The node has restarted, or the watch has expired. Watch again.",
            )),
        },
    }
}

/// A message for all members.
struct Broadcast {
    client: Arc<Client>,
    own_name: String,
    message: Message,
    forwarded: Vec<u8>,
}

impl Broadcast {
    async fn send(&self, name: &str) -> Result<Summary, String> {
        let detail = |problem: Problem| problem.detail().replace("Nothing was changed: ", "");
        if name == self.own_name {
            return execute(&self.client, &self.message).map_err(detail);
        }
        let response = relay::pass_on(&self.client, name, &self.forwarded).await.map_err(detail)?;
        let status = response.status();
        // The relay has already limited the size.
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        let body = body.map_err(|error| error.to_string())?;
        let invalid = |error: serde_json::Error| format!("Its response is invalid: {error}.");
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(invalid);
        }
        let problem: Value = serde_json::from_slice(&body).map_err(invalid)?;
        Err(problem.get("detail").and_then(Value::as_str).unwrap_or(status.as_str()).to_owned())
    }

    /// Sends the message to the members `names`, and adds the results to `watched`.
    async fn send_to_all(&self, names: &[String], watched: &mut ObservedTraffic) {
        for chunk in names.chunks(CONCURRENT_MAX) {
            let mut pending = Vec::from_iter(chunk.iter().map(|it| (it, Box::pin(self.send(it)))));
            poll_fn(|cx| {
                pending.retain_mut(|(name, sending)| {
                    match sending.as_mut().poll(cx) {
                        Poll::Pending => return true,
                        Poll::Ready(Ok(summary)) => watched.add(summary),
                        Poll::Ready(Err(why)) => {
                            watched.unwatched.insert(String::clone(name), why);
                        }
                    }
                    false
                });
                if pending.is_empty() { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        }
    }
}

/// Records the traffic of the members in `status`, with the credentials in `head`. The work has its
/// own task, so that the members stop recording as soon as the receiver is dropped.
pub(super) fn watch(
    client: &Arc<Client>,
    mut head: Parts,
    status: &Status,
    layouts: &LayoutPair,
    duration: Duration,
) -> Result<oneshot::Receiver<ObservedTraffic>, Problem> {
    let env = env_of(client)?;
    head.uri = Uri::from_static(PATH);
    let broadcast = |message: Message| -> Result<Broadcast, Problem> {
        let body = serde_json::to_vec(&message).map_err(|_| Problem::unexpected_reply())?;
        let forwarded = relay::encoded(&head, &body)?;
        Ok(Broadcast {
            client: Arc::clone(client),
            own_name: status.id.clone(),
            message,
            forwarded,
        })
    };
    let id = env.rng.next_u64();
    let (is_sharded, tables) = (layouts.is_sharded(), layouts.encode());
    let start = broadcast(Message::Start { id, duration, is_sharded, tables })?;
    let finish = broadcast(Message::Finish { id })?;
    let mut names = Vec::from_iter(status.members.iter().map(|member| member.id.clone()));
    let clock = Arc::clone(&env.clock);
    let mut watched = ObservedTraffic::new(layouts, duration);
    let (mut sender, receiver) = oneshot::channel();
    env.tasks.spawn(Box::pin(async move {
        start.send_to_all(&names, &mut watched).await;
        names.retain(|name| !watched.unwatched.contains_key(name));
        // If a member could not start recording, the result proves nothing, so do not make the user
        // wait for the full duration.
        if watched.unwatched.is_empty() {
            sleep_while_open(clock.sleep(duration), &mut sender).await;
        }
        finish.send_to_all(&names, &mut watched).await;
        // Sending fails only if the client has disconnected.
        drop(sender.send(watched));
    }));
    Ok(receiver)
}
