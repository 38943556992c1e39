//! Serves `/v1/commands`, which runs Redis commands sent as JSON (`docs/design/administration.md`).
//!
//! Each request opens its own in-process Redis connection, authenticated as the request's user.
//! Permissions, limits and audit logging therefore work as for any other Redis client.

mod link;
mod output;
mod request;
mod text;
mod translate;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::post;
use quorate_api::{CommandId, Consistency, Reply, Spec};

use self::link::{ReadError, RespConnection};
use self::output::ResponseBuilder;
use self::request::{Commands, WatchedKey};
pub(crate) use self::text::read_text;
use self::translate::TypeFidelity;
use crate::charged::OverflowPolicy;
use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;
use crate::{answer, body, idempotency, json, query};

/// The path of the commands endpoint.
pub(crate) const PATH: &str = "/v1/commands";

/// Returns the route of the commands endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route(PATH, post(run))
}

/// The error for each command that was sent, if the connection closes before its reply.
const UNANSWERED: &str = "UNKNOWN the command may or may not take effect: the node did not reply, \
                          because it has no leader or is stopping, the user's permissions \
                          changed, or CLIENT KILL closed the connection";

async fn run(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (mut head, body) = request.into_parts();
    query::none(&head.uri)?;
    if idempotency::of(&head.headers)?.is_some() {
        return Err(Problem::bad(
            "/v1/commands does not support Idempotency-Key. Remove the header, and use the \
             \"watch\" field to make retries safe.",
        ));
    }
    let peer = head.extensions.remove::<Arc<Peer>>().ok_or_else(Problem::unexpected_reply)?;
    let held = body::read_for_pipe(&client, body).await?;
    let length = held.bytes.len();
    let decode = move || {
        let asked: Commands = json::parse(&held, request::EXPECTED)?;
        asked.check().map(|()| (asked, held))
    };
    let (asked, _held) = client.work(length, decode).await?;
    let is_transaction = asked.transaction || !asked.watch.0.is_empty();
    if is_transaction {
        // If MULTI or EXEC were denied, the commands would run outside the transaction, or never.
        client.may_run(CommandId::Multi, &[])?;
        client.may_run(CommandId::Exec, &[])?;
    }
    let mut link = RespConnection::new(client.connect(peer)?);
    if asked.db != 0 {
        prepare(&mut link, &[b"SELECT", asked.db.to_string().as_bytes()]).await?;
    }
    watch(&client, &mut link, asked.db, &asked.watch.0).await?;
    if is_transaction {
        prepare(&mut link, &[b"MULTI"]).await?;
    }
    let (count, commands) = (asked.commands.0.len(), asked.commands.0);
    let send = move || {
        let policies = Vec::from_iter(commands.iter().map(|command| overflow_policy(&command.0)));
        commands.into_iter().for_each(|command| link.send(&command.0));
        (link, policies)
    };
    let (mut link, policies) = client.work(length, send).await;
    let mut output = ResponseBuilder::new(client.account(), policies);
    if is_transaction {
        execute(&mut link, count, asked.types, &mut output).await?;
    } else {
        replies(&mut link, count, asked.types, &mut output).await?;
    }
    Ok(answer::content("application/json", output.finish()))
}

/// Returns whether the reply of `command` may be dropped when the buffer pool is overdrawn.
fn overflow_policy(command: &[impl AsRef<[u8]>]) -> OverflowPolicy {
    let spec = command.first().and_then(|name| quorate_api::command::lookup(name.as_ref()));
    if spec.is_some_and(Spec::is_write) { OverflowPolicy::Send } else { OverflowPolicy::Refuse }
}

/// Runs a setup command that must succeed before any of the caller's commands is sent.
async fn prepare(link: &mut RespConnection, command: &[&[u8]]) -> Result<(), Problem> {
    link.send(command);
    let why = match link.error().await {
        Ok(None) => return Ok(()),
        Ok(Some(error)) => error,
        Err(ReadError::Closed) => {
            "the node closed the internal Redis connection for this request".to_owned()
        }
        Err(ReadError::Malformed) => return Err(Problem::unexpected_reply()),
    };
    let kind = match why.split(' ').next() {
        Some("NOPERM" | "NOAUTH") => ProblemKind::Forbidden,
        Some("ERR") => ProblemKind::BadRequest,
        Some("CROSSSLOT") => ProblemKind::Refused,
        Some("OVERLOADED") => ProblemKind::Overloaded,
        _ => ProblemKind::NotApplied,
    };
    Err(Problem::new(kind, format!("No command was run: {why}.")))
}

/// Watches the keys, and checks their revisions.
///
/// Order matters: EXEC succeeds only if the keys were not changed since WATCH. So they still have
/// the revisions that are read after WATCH.
async fn watch(
    client: &Client,
    link: &mut RespConnection,
    db: u8,
    all: &[WatchedKey],
) -> Result<(), Problem> {
    if all.is_empty() {
        return Ok(());
    }
    let command = |name: &'static [u8]| {
        [name].into_iter().chain(all.iter().map(|watch| watch.key.as_ref())).collect::<Vec<_>>()
    };
    prepare(link, &command(b"WATCH")).await?;
    let reply = client.read_in(db, command(b"REVISIONS"), Consistency::Linearizable).await?;
    let Reply::Array(revisions) = reply else { return Err(Problem::unexpected_reply()) };
    for (at, watch) in all.iter().enumerate() {
        if revisions.get(at) != Some(&Reply::Int(watch.revision)) {
            return Err(changed(&format!(
                "the key in watch[{at}] is not at the expected revision"
            )));
        }
    }
    Ok(())
}

fn changed(why: &str) -> Problem {
    let detail = format!(
        "Nothing was changed: {why}. Read the key again, and retry with its current revision if \
         the change still applies."
    );
    Problem::new(ProblemKind::PreconditionFailed, detail)
}

/// Translates the next `count` replies to JSON, and writes them to `output`.
async fn replies(
    link: &mut RespConnection,
    count: usize,
    types: TypeFidelity,
    output: &mut ResponseBuilder<'_>,
) -> Result<(), Problem> {
    for _ in 0..count {
        output.begin_reply();
        match translate::reply(link, types, output).await {
            Ok(()) => output.end_reply(),
            Err(ReadError::Closed) => output.replace_reply(UNANSWERED),
            Err(ReadError::Malformed) => return Err(Problem::unexpected_reply()),
        }
    }
    Ok(())
}

/// Sends EXEC for the `count` queued commands. If the whole transaction fails, each command without
/// its own error gets the transaction's error.
async fn execute(
    link: &mut RespConnection,
    count: usize,
    types: TypeFidelity,
    output: &mut ResponseBuilder<'_>,
) -> Result<(), Problem> {
    let broken = |why| match why {
        ReadError::Malformed => Problem::unexpected_reply(),
        ReadError::Closed => Problem::new(
            ProblemKind::Unknown,
            "The node did not reply, so the transaction may have taken effect, or may do so \
             later. Read the keys before you retry.",
        ),
    };
    link.send(&[b"EXEC"]);
    let mut errors = Vec::with_capacity(count);
    for _ in 0..count {
        errors.push(link.error().await.map_err(broken)?);
    }
    match link.line().await.map_err(broken)? {
        (b'*', length) if length == count.to_string() => replies(link, count, types, output).await,
        (b'_', _) => Err(changed("a watched key was modified concurrently")),
        (b'-', of_all) => {
            for error in errors {
                output.begin_reply();
                output.replace_reply(
                    &error.unwrap_or_else(|| String::from_utf8_lossy(&of_all).into()),
                );
            }
            Ok(())
        }
        _ => Err(Problem::unexpected_reply()),
    }
}
