//! What a node reports about itself and its cluster: `INFO raft`, read over the Redis protocol.

use std::time::Duration;

use quorate_env::Env;
pub use quorate_http::doctor::{Member, Report};
use quorate_resp::{Client, Value};

use crate::http::Server;
use crate::{Login, Nodes, Visit, advice};

/// A node that needs longer than this to connect or to answer counts as unreachable.
pub const PATIENCE: Duration = Duration::from_secs(3);

/// The report of the first of `addrs` that knows a leader and serves, or else of the first that
/// answers; and that address.
///
/// # Errors
/// None can be reached; the text gives the reasons.
pub async fn of_first(
    env: &Env,
    addrs: &[String],
    login: Option<&Login>,
) -> Result<(String, Report), String> {
    let visit = async |addr: &str| match ask(env, addr, login, PATIENCE).await {
        Ok(report) if report.leader != 0 && report.trouble.is_empty() => {
            Visit::Done((addr.to_owned(), report))
        }
        Ok(report) => Visit::Weak((addr.to_owned(), report)),
        Err(text) => Visit::Failed(text),
    };
    Nodes::new(addrs.to_vec()).on_any(visit).await
}

/// Asks the node at `addr`.
///
/// # Errors
/// It can't be reached; the text gives the reason.
pub async fn ask(
    env: &Env,
    addr: &str,
    login: Option<&Login>,
    patience: Duration,
) -> Result<Report, String> {
    match tokio::time::timeout(patience, exchange(env, addr, login)).await {
        Ok(Ok(report)) => Ok(report),
        Ok(Err(text)) => Err(format!("{addr}: {text}")),
        Err(_) => Err(format!("{addr}: no answer within {} ms", patience.as_millis())),
    }
}

/// Why there is no report.
enum Unanswered {
    /// The port may be one for HTTP clients only.
    NoRedis(String),
    Other(String),
}

async fn exchange(env: &Env, addr: &str, login: Option<&Login>) -> Result<Report, String> {
    let text = match over_redis(env, addr, login).await {
        Ok(report) => return Ok(report),
        Err(Unanswered::Other(text)) => return Err(text),
        Err(Unanswered::NoRedis(text)) => text,
    };
    // The other commands need the port for HTTP clients, so that one must do for all of them.
    let server = Server { addr: addr.to_owned(), login: login.cloned() };
    let Ok(answer) = server.exchange(env, "GET /v1/node", &serde_json::Value::Null).await else {
        return Err(text);
    };
    let node = answer.success()?;
    let addr = node.get("addr").and_then(serde_json::Value::as_str).ok_or(text)?;
    over_redis(env, addr, login).await.map_err(
        |(Unanswered::NoRedis(text) | Unanswered::Other(text))| {
            format!("its address for Redis clients, {addr}: {text}")
        },
    )
}

async fn over_redis(env: &Env, addr: &str, login: Option<&Login>) -> Result<Report, Unanswered> {
    let stream = env.net.connect(addr).await;
    let stream = stream.map_err(|error| Unanswered::Other(advice::unreachable(&error)))?;
    let mut client = Client::new(stream);
    if let Some(login) = login {
        let reply = client.call(["HELLO", "3", "AUTH", &login.user, &login.password]).await;
        if let Value::Error(text) = reply.map_err(|error| Unanswered::NoRedis(error.to_string()))? {
            return Err(Unanswered::Other(advised(&text)));
        }
    }
    let reply = client.call(["INFO", "raft", "server", "clients", "memory"]).await;
    let stranger = || Unanswered::Other("this is no Quorate node".to_owned());
    match reply.map_err(|error| Unanswered::NoRedis(error.to_string()))? {
        Value::Bulk(bytes) | Value::Verbatim(_, bytes) => {
            Report::parse(&String::from_utf8_lossy(&bytes)).ok_or_else(stranger)
        }
        Value::Error(text) => Err(Unanswered::Other(advised(&text))),
        _ => Err(stranger()),
    }
}

fn advised(text: &str) -> String {
    let advice = if text.starts_with("NOAUTH") {
        "; give the file with its password as --password-file"
    } else {
        ""
    };
    format!("{text}{advice}")
}
