//! Fetches a node's status and its view of the cluster by sending INFO over the Redis protocol.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use quorate_api::duration;
pub use quorate_cluster::doctor::{Member, Report};
use quorate_env::Env;
use quorate_resp::{Client, Value};

use crate::http::NodeEndpoint;
use crate::{Login, advice};

/// A node that needs longer than this to connect or to answer counts as unreachable.
pub const PATIENCE: Duration = Duration::from_secs(3);

/// How long to wait for a node's response before also trying the next address.
const HEAD_START: Duration = Duration::from_millis(500);

/// An authenticated connection, and the report that its node returned.
#[derive(Debug)]
pub(crate) struct NodeConnection {
    pub(crate) client: Client,
    pub(crate) report: Report,
}

/// Returns the address and report of the first of `addrs` that knows a leader and serves clients,
/// or else of the first that responds.
///
/// # Errors
/// No node is reachable. The error text contains the reasons.
pub async fn of_first(
    env: &Env,
    addrs: &[String],
    login: Option<&Login>,
) -> Result<(String, Report), String> {
    open_first(env, addrs, login).await.map(|(addr, opened)| (addr, opened.report))
}

/// Like [`of_first`], and also returns the connection.
pub(crate) async fn open_first(
    env: &Env,
    addrs: &[String],
    login: Option<&Login>,
) -> Result<(String, NodeConnection), String> {
    let (mut untried, mut trying) = (addrs.iter().enumerate(), Vec::new());
    let (mut weak, mut failures) = (BTreeMap::new(), BTreeMap::new());
    while untried.len() > 0 || !trying.is_empty() {
        trying.extend(untried.next().map(|(at, addr)| {
            Box::pin(async move { (at, addr.clone(), open(env, addr, login, PATIENCE).await) })
        }));
        match tokio::time::timeout(HEAD_START, next_of(&mut trying)).await {
            Ok((_, addr, Ok(it))) if it.report.leader != 0 && it.report.trouble.is_empty() => {
                return Ok((addr, it));
            }
            Ok((at, addr, Ok(it))) => drop(weak.insert(at, (addr, it))),
            Ok((at, _, Err(why))) => drop(failures.insert(at, why)),
            Err(_) => {}
        }
    }
    weak.into_values().next().ok_or_else(|| Vec::from_iter(failures.into_values()).join("; "))
}

/// Polls all `futures` until one completes, removes that future, and returns its output.
pub async fn next_of<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    let (at, output) = poll_fn(|cx| {
        let done = futures.iter_mut().enumerate().find_map(|(at, it)| match it.as_mut().poll(cx) {
            Poll::Ready(output) => Some((at, output)),
            Poll::Pending => None,
        });
        done.map_or(Poll::Pending, Poll::Ready)
    })
    .await;
    drop(futures.remove(at));
    output
}

/// Fetches the report of the node at `addr`.
///
/// # Errors
/// The node is unreachable. The error text contains the reason.
pub async fn ask(
    env: &Env,
    addr: &str,
    login: Option<&Login>,
    patience: Duration,
) -> Result<Report, String> {
    open(env, addr, login, patience).await.map(|opened| opened.report)
}

/// Like [`ask`], and also returns the connection.
pub(crate) async fn open(
    env: &Env,
    addr: &str,
    login: Option<&Login>,
    patience: Duration,
) -> Result<NodeConnection, String> {
    match tokio::time::timeout(patience, exchange(env, addr, login)).await {
        Ok(Ok(opened)) => Ok(opened),
        Ok(Err(text)) => Err(format!("{addr}: {text}")),
        Err(_) => Err(format!("{addr}: no response within {}", duration::show(patience))),
    }
}

/// Why there is no report.
enum ReportError {
    /// The Redis request failed, possibly because the port serves only HTTP.
    NoRedis(String),
    Other(String),
}

async fn exchange(env: &Env, addr: &str, login: Option<&Login>) -> Result<NodeConnection, String> {
    let text = match over_redis(env, addr, login).await {
        Ok(opened) => return Ok(opened),
        Err(ReportError::Other(text)) => return Err(text),
        Err(ReportError::NoRedis(text)) => text,
    };
    // Fall back to HTTP. Some CLI commands need the address of the HTTP port, so all CLI commands
    // must accept that address.
    let server = NodeEndpoint { addr: addr.to_owned(), login: login.cloned() };
    let Ok(answer) = server.exchange(env, "GET /v1/node", &serde_json::Value::Null).await else {
        return Err(text);
    };
    let node = answer.success()?;
    let addr = node.get("addr").and_then(serde_json::Value::as_str).ok_or(text)?;
    over_redis(env, addr, login).await.map_err(
        |(ReportError::NoRedis(text) | ReportError::Other(text))| {
            format!("can't query the node at its address for Redis clients, {addr}: {text}")
        },
    )
}

async fn over_redis(
    env: &Env,
    addr: &str,
    login: Option<&Login>,
) -> Result<NodeConnection, ReportError> {
    let stream = env.net.connect(addr).await;
    let stream = stream.map_err(|error| ReportError::Other(advice::unreachable(&error)))?;
    let mut client = Client::new(stream);
    if let Some(login) = login {
        let reply = client.call(["HELLO", "2", "AUTH", &login.user, &login.password]).await;
        if let Value::Error(text) =
            reply.map_err(|error| ReportError::NoRedis(error.to_string()))?
        {
            return Err(ReportError::Other(advised(&text)));
        }
    }
    let reply = client.call(Report::COMMAND).await;
    let stranger = || ReportError::Other("the server is not a Quorate node".to_owned());
    match reply.map_err(|error| ReportError::NoRedis(error.to_string()))? {
        Value::Bulk(bytes) => {
            let report = Report::parse(&String::from_utf8_lossy(&bytes)).ok_or_else(stranger)?;
            Ok(NodeConnection { client, report })
        }
        Value::Error(text) => Err(ReportError::Other(advised(&text))),
        _ => Err(stranger()),
    }
}

fn advised(text: &str) -> String {
    let advice = if text.starts_with("NOAUTH") {
        "; specify the file that contains the node's password with --password-file"
    } else {
        ""
    };
    format!("{text}{advice}")
}
