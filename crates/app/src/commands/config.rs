//! Implements `quorate config`, which shows and changes the settings of all members. One node
//! forwards the requests, so the client does not need direct access to the other members.

mod answers;

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use quorate_client::http::{self, Cluster, NodeEndpoint};
use quorate_client::report::next_of;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use quorate_http::settings::{Change, Settings};
use serde_json::{Value, json};

use self::answers::{QueryFailure, Responses, Scope};
use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{live, tool};

/// The request timeout, which is longer than a node waits for another node or for a leader.
const PATIENCE: Duration = Duration::from_secs(15);
/// The request timeout for a member that the cluster considers unreachable.
const SHORT_PATIENCE: Duration = Duration::from_millis(500);

const OLDER: &str = "the node at --addr is too old to support this command; connect to a newer \
                     node, or use CONFIG GET and CONFIG SET";

/// The cluster members, and the node that forwards requests to them.
struct Members {
    cluster: Cluster,
    through: NodeEndpoint,
    /// The name and the request timeout of each member.
    all: Vec<(String, Duration)>,
    /// The version number to send with a cluster-wide settings change, for each member that
    /// supports such changes.
    versions: BTreeMap<String, u64>,
}

/// Runs one of the commands.
///
/// # Errors
/// No node responds, or a change is rejected or has not reached all members.
pub(crate) fn run(
    table: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(table, flags, Protocol::Http)?;
    let (output, cluster) = (output::chosen(&layers)?, tool::http(&layers)?);
    let name = layers.get("name").map(|given| live::name_of(given.text)).unwrap_or_default();
    let is_change = table.name != "config show";
    let answers = Executor::new()?.run(async {
        let mut members = Members::find(cluster, &layers).await?;
        if is_change { members.change(&name, &layers).await } else { members.show(&name).await }
    })?;
    let is_cluster_wide = layers.get("node").is_none() && !answers.change_versions().is_empty();
    let scope = if is_cluster_wide { Scope::Cluster } else { Scope::Members };
    let advice = match scope {
        Scope::Cluster => {
            "an unreachable member adopts the change when it reconnects, unless it is embedded. \
             Check with `quorate config`"
        }
        Scope::Members => "fix the errors shown for these members, and repeat the command",
    };
    match output {
        Output::Json => writeln!(out, "{:#}", answers.as_json())?,
        Output::Table => {
            answers
                .lines(is_change.then_some(scope))
                .iter()
                .try_for_each(|it| writeln!(out, "{it}"))?;
        }
    }
    match answers.missing() {
        missing if is_change && !missing.is_empty() => Err(Failure::other(format!(
            "{} may still have the old {name}; {advice}",
            missing.join(", ")
        ))),
        _ => Ok(()),
    }
}

impl Members {
    async fn find(cluster: Cluster, layers: &Layers) -> Result<Self, Failure> {
        let answer = cluster.ask_any("GET /v1/node", &Value::Null, PATIENCE).await;
        let node = answer.map_err(Failure::unanswered)?.success().map_err(Failure::other)?;
        let id = |it: &Value| it.get("id").and_then(Value::as_str).unwrap_or_default().to_owned();
        let members = node.get("members").and_then(Value::as_array).into_iter().flatten();
        let is_silent = |it: &Value| it.get("alive") == Some(&Value::Bool(false));
        let patience = |it: &Value| if is_silent(it) { SHORT_PATIENCE } else { PATIENCE };
        let others = members.filter(|it| id(it) != id(&node)).map(|it| (id(it), patience(it)));
        let mut all = Vec::from_iter(others.chain([(id(&node), PATIENCE)]));
        all.sort();
        if let Some(only) = layers.get("node") {
            let names = Vec::from_iter(all.iter().map(|(id, _)| id.as_str())).join(", ");
            all.retain(|(id, _)| id == only.text);
            if all.is_empty() {
                return Err(only.refused(&format!("no such member; the members are {names}")));
            }
        }
        let through = cluster.server(cluster.nodes.after(cluster.nodes.changes()));
        Ok(Self { cluster, through, all, versions: BTreeMap::new() })
    }

    /// Sends a request to all members concurrently. The path is `/v1/settings` followed by `rest`.
    async fn ask(&self, method: &str, rest: &str, body: &Value) -> Responses {
        let ask = |(id, patience): &(String, Duration)| {
            let version = self.versions.get(id).map(|version| format!("&version={version}"));
            let version = version.unwrap_or_default();
            let line = format!("{method} /v1/nodes/{}/settings{rest}{version}", http::segment(id));
            let (id, patience) = (id.clone(), *patience);
            Box::pin(async move {
                let asking = self.through.exchange(&self.cluster.env, &line, body);
                let late = |_| Err("the member did not respond in time".to_owned());
                let answer = tokio::time::timeout(patience, asking).await.unwrap_or_else(late);
                (id, answer.map_err(QueryFailure::Silent).and_then(settings_in))
            })
        };
        let (mut asking, mut answers) =
            (Vec::from_iter(self.all.iter().map(ask)), Responses::default());
        while !asking.is_empty() {
            let (id, answer) = next_of(&mut asking).await;
            answers.0.insert(id, answer);
        }
        answers
    }

    /// The settings that have `part` in their name.
    async fn show(&self, part: &str) -> Result<Responses, Failure> {
        let mut answers = self.ask("GET", "", &Value::Null).await;
        answers.check_any()?;
        answers.retain(|setting| setting.name.contains(part));
        if answers.settings().next().is_none() {
            let text = format!("there is no setting {part:?}; `quorate config` lists them");
            return Err(Failure::usage(text));
        }
        Ok(answers)
    }

    async fn change(&mut self, name: &str, layers: &Layers) -> Result<Responses, Failure> {
        let mut before = self.show(name).await?;
        before.retain(|setting| setting.name == name);
        let value = layers.get("value").map(|given| given.text);
        if before.settings().any(|(_, setting)| setting.change == Change::Cluster) {
            return self.change_shared(name, value, layers).await;
        }
        let (action, body) =
            value.map_or(("/reset", Value::Null), |it| ("", json!({ "value": it })));
        let rest = format!("/{}{action}?force={}", http::segment(name), layers.is_on("force")?);
        // Skip unreachable members: they would time out again, and have not validated the change.
        self.all.retain(|(id, _)| before.has_answer_of(id));
        if layers.get("node").is_none() {
            self.versions = before.change_versions();
        }
        let checked = self.ask("POST", &format!("{rest}&check=true"), &body).await;
        if let Some(refusals) = checked.refusals() {
            return Err(Failure::other(format!("nothing was changed. {refusals}")));
        }
        let changed = self.ask("POST", &rest, &body).await;
        changed.check_any()?;
        before.0.extend(changed.0);
        Ok(before)
    }

    /// Changes a setting that is replicated through the Raft log.
    async fn change_shared(
        &self,
        name: &str,
        value: Option<&str>,
        layers: &Layers,
    ) -> Result<Responses, Failure> {
        let (Some(value), None) = (value, layers.get("node")) else {
            return Err(Failure::usage(format!(
                "{name} always has the same value on all members, so it can't be reset or set per \
                 node. Use `quorate config set` with a value and without --node"
            )));
        };
        let body = json!({ "commands": [["CONFIG", "SET", live::in_config(name), value]] });
        let answer = self.cluster.ask("POST /v1/commands", &body, PATIENCE).await;
        let answer = answer.map_err(|why| {
            Failure::other(format!("it is unknown whether {name} was changed: {why}"))
        })?;
        let replies = answer.success().map_err(Failure::other)?;
        if let Some(error) = replies.pointer("/replies/0/error").and_then(Value::as_str) {
            return Err(Failure::other(error));
        }
        // Read the settings only from the contacted node. Other members may not have applied the
        // change yet, but they all will.
        let own = self.through.ask(&self.cluster.env, "GET /v1/settings", &Value::Null).await;
        let own = own.and_then(|it| serde_json::from_value(it).map_err(|it| it.to_string()));
        let own: Settings = own.map_err(|why| {
            Failure::other(format!(
                "{name} was changed, but reading the new value back failed: {why}"
            ))
        })?;
        let all = self.all.iter().map(|(id, _)| (id.clone(), Ok(own.clone())));
        let mut answers = Responses(all.collect());
        answers.retain(|setting| setting.name == name);
        Ok(answers)
    }
}

fn settings_in(answer: http::HttpResponse) -> Result<Settings, QueryFailure> {
    match answer.status {
        404 => Err(QueryFailure::Silent(OLDER.to_owned())),
        status => {
            let miss = if status < 500 { QueryFailure::Refused } else { QueryFailure::Silent };
            // "Nothing was changed" is true only for this member, so remove the phrase.
            let of_member = |why: String| miss(why.replace("Nothing was changed: ", ""));
            let body = answer.success().map_err(of_member)?;
            serde_json::from_value(body).map_err(|error| QueryFailure::Silent(error.to_string()))
        }
    }
}
