//! Submits shard operations, and polls the progress of splits and replica moves. Requests fail over
//! to any member that responds.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_api::prefix::Prefix;
use quorate_api::shards::ShardMap;
use quorate_api::{duration, size};
use quorate_client::http::{Answer, Cluster, Server};
use quorate_client::progress::{self, Progress};
use quorate_client::{Nodes, shown};
use quorate_env::Env;
use serde_json::{Value, json};

use super::items;
use crate::commands::member::{MEMBERS, PAUSE, STALLED, view};
use crate::commands::prefixes::from_json;
use crate::failure::Failure;

/// The request for what is under way.
pub(crate) const CHANGES: &str = "GET /v1/cluster/shards/changes";

/// An order is repeated for so long: through an election, and the restart of a single node.
const REPEATED: Duration = Duration::from_secs(20);
/// Longer than a node takes to say that an order waits.
const ANSWERED: Duration = Duration::from_secs(40);

/// The node that was given, and the other members.
pub(crate) struct Watch<'a> {
    pub(crate) env: &'a Env,
    pub(crate) server: &'a Server,
    pub(crate) others: Vec<String>,
}

impl Watch<'_> {
    /// The answer of any member to `line`; null if there is none.
    pub(crate) async fn view(&mut self, line: &str) -> Value {
        view(self.env, self.server, line, &mut self.others).await
    }

    /// Sends an order that is safe to repeat, until a member accepts or refuses it.
    pub(super) async fn order(&self, line: &str, body: &Value) -> Result<Value, Failure> {
        self.send(line, body).await?.success().map_err(Failure::Other)
    }

    /// As [`Watch::order`], but returns a refusal as a response.
    pub(super) async fn send(&self, line: &str, body: &Value) -> Result<Answer, Failure> {
        let others = self.others.iter().filter(|addr| **addr != self.server.addr);
        let nodes = Nodes::new(std::iter::once(&self.server.addr).chain(others).cloned().collect());
        let cluster = Cluster { env: self.env.clone(), nodes, login: self.server.login.clone() };
        let deadline = self.env.clock.now() + REPEATED;
        loop {
            match cluster.ask_any(line, body, ANSWERED).await {
                Ok(answer) => return Ok(answer),
                Err(why) if self.env.clock.now() > deadline => {
                    return Err(Failure::unanswered(why));
                }
                Err(_) => self.env.clock.sleep(PAUSE).await,
            }
        }
    }

    /// Shows the progress until the changes are such that `is_over`, and returns those.
    pub(crate) async fn until(
        &mut self,
        is_over: impl Fn(&Value) -> bool,
    ) -> Result<Value, Failure> {
        let (clock, mut progress) = (&self.env.clock, Progress::new());
        let (mut told, mut moved_at, mut waits_for) = (Value::Null, clock.now(), None);
        loop {
            let changes = &self.view(CHANGES).await;
            if !changes.is_null() {
                if is_over(changes) {
                    return Ok(changes.clone());
                }
                let obstacle = ["split_obstacle", "move_obstacle"].map(|it| changes[it].as_str());
                let obstacle = obstacle.into_iter().flatten().next().map(plain);
                if let Some(why) = obstacle.as_ref().filter(|_| waits_for.is_none()) {
                    progress::say(&format!("waiting: {why}"));
                }
                waits_for = obstacle;
                progress.show_with(|| line(changes));
                if told.get(0) != changes.get("version") {
                    // Machines may have come or gone.
                    self.view(MEMBERS).await;
                }
                // A machine that loads a snapshot shows that only by its sizes.
                let sizes = waits_for.is_none().then_some(&changes["machines"]);
                let far = json!([changes["version"], changes.pointer("/progress/step"), sizes]);
                if far != told {
                    (told, moved_at) = (far, clock.now());
                }
            }
            if clock.now().since(moved_at) > STALLED {
                let why = match waits_for {
                    _ if changes.is_null() => {
                        "no member responds, or the cluster has no leader".to_owned()
                    }
                    Some(why) => why,
                    None => line(changes),
                };
                return Err(Failure::Other(format!(
                    "the operation has made no progress for {}: {why}. The operation is still \
                     pending, and continues automatically when possible; check it with `quorate \
                     shard list`",
                    duration::rounded(STALLED)
                )));
            }
            clock.sleep(PAUSE).await;
        }
    }
}

/// Decodes the shard map in the response to [`CHANGES`].
pub(crate) fn shard_map(changes: &Value) -> Result<ShardMap, Failure> {
    let decode = || {
        let slots = items(&changes["slots"]).map(|slots| slots.as_str()?.parse().ok());
        let encoded = changes["encoded_namespaces"].as_str().unwrap_or_default();
        let encoded = BASE64_STANDARD.decode(encoded).ok()?;
        ShardMap::with_namespaces(slots.collect::<Option<_>>()?, &encoded)
    };
    decode().ok_or_else(|| {
        Failure::other("the node's shard map can't be read: use the node's version of quorate")
    })
}

/// Returns the shards of the namespace with the sorted `prefixes`, according to the response to
/// [`CHANGES`]. An empty list selects the default namespace.
pub(super) fn shards_of(changes: &Value, prefixes: &[Prefix]) -> Vec<u64> {
    if changes["namespaces"].is_null() && prefixes.is_empty() {
        return (1..=items(&changes["slots"]).count() as u64).collect();
    }
    items(&changes["namespaces"])
        .filter(|namespace| from_json(&namespace["prefixes"]).as_deref() == Some(prefixes))
        .flat_map(|namespace| items(&namespace["shards"]).filter_map(Value::as_u64))
        .collect()
}

/// Returns the shard that has exactly `slots` of the default namespace.
pub(super) fn owner_of(changes: &Value, slots: &str) -> Option<u64> {
    let default = shards_of(changes, &[]);
    let mut all = (1_u64..).zip(items(&changes["slots"]));
    all.find(|(shard, own)| *own == slots && default.contains(shard)).map(|(shard, _)| shard)
}

/// A node's text, for a terminal.
pub(super) fn plain(text: &str) -> String {
    shown::text(text.as_bytes())
}

/// What is under way.
pub(crate) fn line(changes: &Value) -> String {
    let (count, mut parts) = (items(&changes["slots"]).count(), Vec::new());
    if changes["wanted_shards"] != count {
        parts.push(format!("{count} of {} shards", changes["wanted_shards"]));
    }
    parts.extend(changes.pointer("/progress/text").and_then(Value::as_str).map(str::to_owned));
    match items(&changes["moves"]).count() {
        0 => {}
        1 => parts.push("1 move left".to_owned()),
        moves => parts.push(format!("{moves} moves left")),
    }
    let leaving = |it: &&Value| items(&changes["leaving"]).any(|id| *id == it["id"]);
    for it in items(&changes["machines"]).filter(leaving) {
        parts.push(format!(
            "replicas left on {}: {}",
            it["id"].as_str().unwrap_or_default(),
            it["shards"]
        ));
    }
    let arriving = items(&changes["machines"]).filter_map(|it| it["arriving_bytes"].as_u64()).sum();
    if arriving > 0 {
        parts.push(format!("{} of snapshots received", size::rounded(arriving)));
    }
    plain(&parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_says_what_is_under_way_and_nothing_else() {
        let mut changes = json!({ "slots": ["0-16383"], "wanted_shards": 1, "moves": [] });
        assert_eq!(line(&changes), "");
        changes["wanted_shards"] = 4.into();
        changes["progress"] = json!({ "text": "shard 2 copies shard 1" });
        assert_eq!(line(&changes), "1 of 4 shards; shard 2 copies shard 1");
        changes["moves"] = json!([{}, {}]);
        changes["leaving"] = json!(["n2"]);
        changes["machines"] = json!([{ "id": "n2", "shards": 3, "arriving_bytes": 0 }]);
        assert!(
            line(&changes).ends_with("; 2 moves left; replicas left on n2: 3"),
            "{}",
            line(&changes)
        );
    }
}
