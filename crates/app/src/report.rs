//! What a node reports about itself and its cluster: `INFO raft`, read over the Redis protocol.

use std::time::Duration;

use quorate_env::Env;
pub(crate) use quorate_http::doctor::{Member, Report};
use quorate_resp::{Client, Value};

use crate::advice;
use crate::http::Server;
use crate::login::Login;

/// A node that needs longer than this to connect or to answer counts as unreachable.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

/// The report of the first of `addrs` that knows a leader and serves, or else of the first that
/// answers; and that address.
///
/// # Errors
/// None can be reached; the text gives the reasons.
pub(crate) async fn of_first<'a>(
    env: &Env,
    addrs: &'a [String],
    login: Option<&Login>,
) -> Result<(&'a str, Report), String> {
    let (mut first, mut failures) = (None, Vec::new());
    for addr in addrs {
        match ask(env, addr, login, PATIENCE).await {
            Ok(report) if report.leader != 0 && report.trouble.is_empty() => {
                return Ok((addr, report));
            }
            Ok(report) => first = first.or(Some((addr.as_str(), report))),
            Err(text) => failures.push(text),
        }
    }
    first.ok_or_else(|| failures.join("; "))
}

/// Asks the node at `addr`.
///
/// # Errors
/// It can't be reached; the text gives the reason.
pub(crate) async fn ask(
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

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The report of a leader in a cluster of three.
    pub(crate) const TEXT: &str = "# Raft\r\n\
        node_id:n1\r\n\
        node:1\r\n\
        addr:127.0.0.1:7400\r\n\
        cluster_id:ab\r\n\
        group:1\r\n\
        raft_role:leader\r\n\
        term:4\r\n\
        leader:1\r\n\
        leader_addr:127.0.0.1:7400\r\n\
        read_only:\r\n\
        stopped:\r\n\
        num_members:3\r\n\
        member0:node=1,id=n1,addr=127.0.0.1:7400,voter=1,leader=1,matched=90,lag=0,alive=1\r\n\
        member1:node=2,id=n2,addr=127.0.0.1:7401,voter=1,leader=0,matched=88,lag=2,alive=1\r\n\
        member2:node=3,id=n3,addr=127.0.0.1:7402,voter=0,leader=0,matched=0,lag=0,alive=0,new=1\r\n\
        ";

    #[test]
    fn a_report_is_read() {
        let report = Report::parse(TEXT).unwrap();
        assert_eq!((report.id.as_str(), report.node, report.term), ("n1", 1, 4));
        assert!(report.is_leaders());
        assert_eq!(report.leading().unwrap().addr, "127.0.0.1:7400");
        let lagging = Member {
            node: 2,
            id: "n2".to_owned(),
            addr: "127.0.0.1:7401".to_owned(),
            voter: true,
            leader: false,
            matched: 88,
            lag: 2,
            alive: true,
            silent_ms: 0,
        };
        assert_eq!(report.members[1], lagging);
        assert!(!report.members[2].voter && !report.members[2].alive);
    }

    #[test]
    fn other_servers_are_recognized() {
        assert_eq!(Report::parse(""), None);
        assert_eq!(Report::parse("# Server\r\nredis_version:7.2.4\r\n"), None);
        assert_eq!(Report::parse("raft_role:leader\r\nterm:x\r\n"), None);
    }
}
