//! Implements the `quorate member` commands, which show and change the cluster membership. The
//! commands can connect to any member.

mod consequences;
pub(crate) mod policy;
mod shards;

use std::io::Write;
use std::time::Duration;

use quorate_api::duration;
use quorate_client::Nodes;
use quorate_client::http::{Server, segment};
use quorate_client::progress::{Progress, Unit};
use quorate_env::Env;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::{Value, json};

use crate::commands::shard::changes::{self, CHANGES};
use crate::commands::shard::{SHARD_VOTER, voting_shards};
use crate::confirmation::{Confirmation, show_dry_run};
use crate::failure::Failure;
use crate::flags::table::CommandTable;
use crate::output::advice::Advice;
use crate::output::table;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, tls, tool};

/// How often a member that is catching up is checked.
pub(super) const PAUSE: Duration = Duration::from_millis(200);
/// If a node does not answer within this time, another one is asked.
const ANSWERED: Duration = Duration::from_secs(5);
/// If a member makes no progress for this long, the command stops waiting. The member may still
/// catch up.
pub(super) const STALLED: Duration = Duration::from_secs(60);

pub(super) const MEMBERS: &str = "GET /v1/cluster/members";

/// The request that a command makes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Order {
    /// The HTTP method and path.
    line: String,
    body: Value,
    /// The message when it is done.
    done: String,
    /// What must happen before it is done.
    until: Option<Until>,
}

/// What to wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Until {
    /// The member (name or address) has a vote.
    Votes(String),
    /// The member is a learner that has caught up.
    Follows(String),
    /// The member has the role of the one that it replaces: a learner stays a learner.
    Succeeds(String),
    /// The member has no vote, which the root has taken when it answers.
    Yields(String),
}

impl Until {
    fn member(&self) -> &str {
        let (Self::Votes(name) | Self::Follows(name) | Self::Succeeds(name) | Self::Yields(name)) =
            self;
        name
    }
}

/// Runs the command of `table`.
///
/// # Errors
/// The flags are wrong, or the cluster refuses.
pub(crate) fn run(
    table: &'static CommandTable,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let advice = Advice::of(table, &flags);
    let layers = tool::layers(table, flags, Protocol::Http)?;
    let (addrs, login) = (tool::addrs(&layers)?, tool::login(&layers)?);
    let output = output::chosen(&layers)?;
    let mut order = order(&layers, None)?;
    let confirmation = Confirmation::of(&layers)?;
    let is_policy = table.name == "member policy";
    if is_policy {
        policy::check_flags(&layers)?;
    }
    let takes_a_vote = ["member remove", "member demote"].contains(&table.name);
    let losing_vote = layers.get("member").map(|given| given.text).filter(|_| takes_a_vote);
    let executor = Executor::new()?;
    let env = tls::env(&layers)?;
    executor.run(async {
        let server = Server::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        if is_policy {
            return policy::run((&env, &server), &layers, (&advice, output), out).await;
        }
        if let Some(member) = layers.get("member").filter(|_| order.is_none()) {
            let addr = peer_addr(&env, &server, member.text).await?;
            order = self::order(&layers, Some(addr))?;
        }
        let Some(order) = order else { return list(&env, &server, &advice, output, out).await };
        if confirmation.shows_consequences() {
            let consequences = consequences::of(&env, &server, &layers, &order.body).await?;
            if confirmation == Confirmation::DryRun {
                return show_dry_run(&consequences, output, out);
            }
            confirmation.ask(&consequences)?;
        }
        carry_out(&env, &server, &order, losing_vote, output, out).await
    })
}

/// The address at which the other members reach `member`.
async fn peer_addr(env: &Env, server: &Server, member: &str) -> Result<String, Failure> {
    let view = server.ask(env, MEMBERS, &Value::Null).await;
    let view = view.map_err(Failure::unanswered)?;
    let unknown = || Failure::other(format!("no member has the name or address {member:?}"));
    let addr = find(&view, member).ok_or_else(unknown)?["peer_addr"].as_str();
    addr.filter(|addr| !addr.is_empty()).map(str::to_owned).ok_or_else(|| {
        Failure::other(format!(
            "the address of {member} is not known; specify the address of the replacement node"
        ))
    })
}

/// The request that a command makes. `None`: it only shows the members, or it needs `at`, the
/// address of the member that it names.
fn order(layers: &Layers, at: Option<String>) -> Result<Option<Order>, Failure> {
    let word =
        |name: &str| layers.get(name).map_or_else(String::new, |given| given.text.to_owned());
    let addr = |name: &str| {
        layers.require(name, settings::other_node, "specify the address of the new node")
    };
    let force = || layers.is_on("force").map(|on| if on { "?force=true" } else { "" });
    let waits = !layers.is_on("no-wait").unwrap_or_default();
    let with_id = |mut body: Value| {
        if let (Some(given), Some(map)) = (layers.get("id"), body.as_object_mut()) {
            drop(map.insert("id".to_owned(), given.text.into()));
        }
        body
    };
    let member = word("member");
    let path = |action: &str| format!("/v1/cluster/members/{}{action}", segment(&member));
    let command = layers.table.name.split(' ').nth(1).unwrap_or_default();
    Ok(Some(match command {
        "add" => {
            let (node, learner) = (addr("node")?, layers.is_on("learner")?);
            let until =
                if learner { Until::Follows(node.clone()) } else { Until::Votes(node.clone()) };
            Order {
                line: "POST /v1/cluster/members".to_owned(),
                body: with_id(json!({ "addr": node, "learner": learner })),
                done: format!("{node} is a member"),
                until: waits.then_some(until),
            }
        }
        "replace" => {
            let Some(node) = layers.parse("with", settings::other_node)?.or(at) else {
                return Ok(None);
            };
            Order {
                line: format!("POST {}", path("/replace")),
                body: with_id(json!({ "addr": node })),
                done: format!("{node} takes the place of {member}"),
                until: waits.then_some(Until::Succeeds(node)),
            }
        }
        "promote" => Order {
            line: format!("POST {}", path("/promote")),
            body: Value::Null,
            done: format!("{member} {} a vote", if waits { "has" } else { "will get" }),
            until: waits.then(|| Until::Votes(member.clone())),
        },
        "demote" => Order {
            line: format!("POST {}{}", path("/demote"), force()?),
            body: Value::Null,
            done: format!("{member} is a learner"),
            until: force()?.is_empty().then(|| Until::Yields(member.clone())),
        },
        "remove" => Order {
            line: format!("DELETE {}{}", path(""), force()?),
            body: Value::Null,
            done: format!("{member} is no longer a member, and stops automatically"),
            until: None,
        },
        "transfer" => Order {
            line: "POST /v1/cluster/transfer".to_owned(),
            body: if member == "any" { Value::Null } else { json!({ "to": member }) },
            // This is also true if the member was the leader before.
            done: if member == "any" {
                "leadership was handed over".to_owned()
            } else {
                format!("{member} leads")
            },
            until: None,
        },
        _ => return Ok(None),
    }))
}

async fn carry_out(
    env: &Env,
    server: &Server,
    order: &Order,
    losing_vote: Option<&str>,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut others = Vec::new();
    // Asked first, because the node at `server` may be the one that will be removed.
    let before = view(env, server, MEMBERS, &mut others).await;
    let removed = losing_vote.filter(|_| order.line.starts_with("DELETE"));
    let removed = removed.and_then(|member| find(&before, member));
    let has_shards =
        (order.until.is_some() || removed.is_some()) && shards::are_there(env, server).await;
    let asking = server.ask(env, &order.line, &order.body);
    match removed.filter(|_| has_shards) {
        Some(member) => shards::empty(env, server, others.clone(), member, asking).await?,
        None => drop(asking.await.map_err(Failure::unanswered)?),
    }
    let otherwise = match &order.until {
        None | Some(Until::Yields(_)) => None,
        Some(until) => wait(env, server, &mut others, until).await?,
    };
    if let Some(until) = order.until.as_ref().filter(|_| has_shards) {
        shards::wait(env, server, others, until.member()).await?;
    }
    let done = otherwise.as_ref().unwrap_or(&order.done);
    let warning = losing_vote.and_then(|member| voters_left(&before, member));
    match (output, warning) {
        (Output::Table, None) => writeln!(out, "{done}")?,
        (Output::Table, Some(warning)) => writeln!(out, "{done}\n\n{warning}")?,
        (Output::Json, None) => writeln!(out, "{}", json!({ "done": done }))?,
        (Output::Json, Some(warning)) => {
            writeln!(out, "{}", json!({ "done": done, "warning": warning }))?;
        }
    }
    Ok(())
}

/// A warning if the cluster in `view` survives no failure once `member` has lost its vote.
fn voters_left(view: &Value, member: &str) -> Option<String> {
    find(view, member).filter(|it| it["voter"] == true && !has_spare(view))?;
    let left = match members(view).filter(|it| it["voter"] == true).count() {
        3 => "Two voters are left, and both are needed",
        2 => "One voter is left",
        _ => return None,
    };
    Some(format!(
        "{left}: the cluster can't tolerate the failure of a voter until it has three again."
    ))
}

/// True if the policy has a member to which it can give a vote.
fn has_spare(view: &Value) -> bool {
    let Some(policy) = policy::of(view) else { return false };
    let may_vote = |it: &Value| policy.may_vote_in(it["zone"].as_str().unwrap_or_default());
    members(view).any(|it| it["spare"] == true && it["alive"] == true && may_vote(it))
}

fn find<'a>(view: &'a Value, member: &str) -> Option<&'a Value> {
    let fits =
        |it: &&Value| it["id"] == member || it["addr"] == member || it["peer_addr"] == member;
    // A successor may have the address of the member that it replaces, and has a higher number.
    view["members"].as_array()?.iter().rfind(fits)
}

/// The answer of the node at `server` to `line`. If it gives none, another member is asked; null if
/// none answers. Each list of members updates `others`, their addresses.
pub(super) async fn view(
    env: &Env,
    server: &Server,
    line: &str,
    others: &mut Vec<String>,
) -> Value {
    let nodes = Nodes::new(std::iter::once(server.addr.clone()).chain(others.clone()).collect());
    let visit = async |addr: &str| {
        let server = Server { addr: addr.to_owned(), login: server.login.clone() };
        let asked = server.ask(env, line, &Value::Null);
        let late = |_| Err("the request timed out".to_owned());
        tokio::time::timeout(ANSWERED, asked).await.unwrap_or_else(late).into()
    };
    let Ok(view) = nodes.on_any(visit).await else { return Value::Null };
    if line == MEMBERS {
        *others =
            members(&view).filter_map(|it| it.get("addr")?.as_str().map(str::to_owned)).collect();
    }
    view
}

/// Waits until a member has what it should get, and shows the progress. Returns a message if the
/// policy has given it something else.
async fn wait(
    env: &Env,
    server: &Server,
    others: &mut Vec<String>,
    until: &Until,
) -> Result<Option<String>, Failure> {
    let name = until.member();
    let (mut told, mut moved_at) = (Value::Null, env.clock.now());
    let mut progress = Progress::new();
    loop {
        // There may be no answer while leadership moves.
        let view = view(env, server, MEMBERS, others).await;
        let member = find(&view, name).cloned().unwrap_or_default();
        let (view, member) = (&view, &member);
        let (last, matched) = (view["last"].as_u64(), member["matched"].as_u64());
        let follows =
            last.zip(matched).is_some_and(|(last, matched)| matched > 0 && matched + 256 > last);
        let done = match until {
            Until::Succeeds(_) if member["wish"] == "learner" => follows,
            // When a node replaces the only voter, it gets its vote first, and then the old one
            // leaves.
            Until::Votes(_) | Until::Succeeds(_) => {
                member["voter"] == true && member["replaces"].is_null()
            }
            Until::Follows(_) | Until::Yields(_) => follows,
        };
        if done {
            return Ok(None);
        }
        if follows && member["spare"] == true && member["replaces"].is_null() {
            if !voting_shards(&shards::list(env, server).await, &member["id"]).is_empty() {
                return Ok(Some(format!("{name} votes in shards, but not in the root group")));
            }
            return Ok(Some(format!("{name} is a spare: it votes when the policy needs it")));
        }
        let arriving = match matched {
            // Until it has a complete snapshot, only the member itself knows its progress.
            Some(0) => arriving(env, server, member).await,
            _ => Value::Null,
        };
        let part = |name: &str| arriving.get(name).and_then(Value::as_u64);
        // A successor gets its place in the root only when the shards have given it theirs.
        let changes =
            if follows { self::view(env, server, CHANGES, others).await } else { Value::Null };
        let sizes = changes.get("machines").filter(|all| all.get(0).is_some());
        if sizes.is_some() {
            progress.show_with(|| format!("{name} gets its shards; {}", changes::line(&changes)));
        } else if let Some(bytes) = part("bytes") {
            let what = format!("of a snapshot received by {name}");
            progress.show(&what, Unit::Bytes, bytes, part("total"));
        } else if let Some(matched) = matched {
            progress.show(&format!("at {name}"), Unit::Entries, matched, last);
        }
        let far = json!([matched, arriving, sizes]);
        if far != told {
            (told, moved_at) = (far, env.clock.now());
        }
        if env.clock.now().since(moved_at) > STALLED {
            return Err(Failure::Other(format!(
                "{name} has made no progress for {}. The membership change is still pending, and \
                 takes effect when {name} is reachable and has caught up. Check `quorate member \
                 list` and the node's log",
                duration::rounded(STALLED)
            )));
        }
        env.clock.sleep(PAUSE).await;
    }
}

/// The snapshot that a member is receiving, as it reports it.
async fn arriving(env: &Env, server: &Server, member: &Value) -> Value {
    let node = ask_member(env, server, member, "GET /v1/node").await;
    node.pointer("/snapshot/arriving").cloned().unwrap_or_default()
}

/// The answer of `member` itself to `line`.
async fn ask_member(env: &Env, server: &Server, member: &Value, line: &str) -> Value {
    let Some(addr) = member["addr"].as_str() else { return Value::Null };
    let server = Server { addr: addr.to_owned(), login: server.login.clone() };
    let asked = tokio::time::timeout(PAUSE, server.ask(env, line, &Value::Null)).await;
    // If it accepts only Redis clients at this address, or can't be reached from here, its progress
    // is not known.
    asked.ok().and_then(Result::ok).unwrap_or_default()
}

/// The members as `node` itself knows them, and what is wrong.
fn as_known_to(node: &Value, trouble: &str) -> (Value, Option<String>) {
    let view = json!({
        "members": node["members"], "policy": node["policy"], "seen_by": node["id"],
        "trouble": trouble,
    });
    let by = text(&node["id"]);
    (
        view,
        Some(format!(
            "{trouble} The member list shows the local view of {by}, which may be outdated"
        )),
    )
}

async fn list(
    env: &Env,
    server: &Server,
    advice: &Advice,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let asked = server.ask(env, MEMBERS, &Value::Null).await;
    // Without a leader it is important to see which members are missing. Then the node's own
    // knowledge is shown.
    let (mut view, trouble) = match asked {
        Ok(view) => (view, None),
        Err(trouble) => match server.ask(env, "GET /v1/node", &Value::Null).await {
            Ok(node) if members(&node).next().is_some() => as_known_to(&node, &trouble),
            Ok(_) | Err(_) => return Err(Failure::unanswered(trouble)),
        },
    };
    let advice = Vec::from_iter(remedies(&view).iter().map(|text| advice.completed(text)));
    match output {
        Output::Json => {
            if let Some(map) = view.as_object_mut() {
                drop(map.insert("advice".to_owned(), advice.into()));
            }
            writeln!(out, "{view:#}")?;
        }
        Output::Table => {
            for line in lines(&view, &shards::list(env, server).await) {
                writeln!(out, "{line}")?;
            }
            for text in advice {
                writeln!(out, "\n{text}")?;
            }
        }
    }
    trouble.map_or(Ok(()), |text| Err(Failure::Other(text)))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn members(view: &Value) -> impl Iterator<Item = &Value> {
    view["members"].as_array().into_iter().flatten()
}

fn lines(view: &Value, shards: &Value) -> Vec<String> {
    let votes_in_shards = |it: &Value| !voting_shards(shards, &it["id"]).is_empty();
    let name_of = |node: &Value| {
        members(view)
            .find(|it| it["node"] == *node)
            .map_or_else(|| "a member that has left".to_owned(), |it| text(&it["id"]))
    };
    let role = |it: &Value| match (it["leader"] == true, it["voter"] == true) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) if votes_in_shards(it) => SHARD_VOTER,
        (false, false) if it["spare"] == true => "spare",
        (false, false) => "learner",
    };
    let votes = |it: &Value| match &it["replaces"] {
        _ if it["voter"] == true => "yes".to_owned(),
        Value::Null if votes_in_shards(it) => "in shards".to_owned(),
        _ if it["wish"] == "learner" => "no".to_owned(),
        _ if it["spare"] == true => "when needed".to_owned(),
        Value::Null => "when caught up".to_owned(),
        replaces => format!("when caught up, in place of {}", name_of(replaces)),
    };
    let row = |it: &Value| {
        let silent = Duration::from_secs(it["silent_ms"].as_u64().unwrap_or_default() / 1000);
        let alive = if it["alive"] == true {
            "yes".to_owned()
        } else {
            format!("not for {}", duration::rounded(silent))
        };
        vec![
            text(&it["id"]),
            text(&it["addr"]),
            role(it).to_owned(),
            votes(it),
            if it["matched"] == 0 { "-".to_owned() } else { text(&it["lag"]) },
            alive,
        ]
    };
    let mut rows: Vec<_> = members(view).map(row).collect();
    let mut headings = vec!["ID", "ADDRESS", "ROLE", "VOTES", "BEHIND", "ALIVE"];
    let zones = Vec::from_iter(members(view).map(|it| it["zone"].as_str().unwrap_or_default()));
    add_zones(&mut headings, &mut rows, &zones);
    let mut lines = table::lines(&headings, &rows);
    lines.extend(policy::of(view).iter().flat_map(|it| [String::new(), policy::line(it)]));
    lines
}

/// Adds a column after that of the addresses, if any member has a zone.
pub(crate) fn add_zones(headings: &mut Vec<&str>, rows: &mut [Vec<String>], zones: &[&str]) {
    if zones.iter().any(|zone| !zone.is_empty()) {
        headings.insert(2, "ZONE");
        for (row, zone) in rows.iter_mut().zip(zones) {
            row.insert(2, if zone.is_empty() { "-" } else { zone }.to_owned());
        }
    }
}

/// A member that was silent for this long is mentioned.
const SILENT_MS: u64 = 10_000;

/// Advice about present problems.
fn remedies(view: &Value) -> Vec<String> {
    let mut advice = Vec::new();
    let voters = members(view).filter(|it| it["voter"] == true).count();
    let alive = members(view).filter(|it| it["voter"] == true && it["alive"] == true).count();
    if alive < voters / 2 + 1 {
        let gone = members(view).filter(|it| it["voter"] == true && it["alive"] != true);
        let gone: Vec<_> = gone.map(|it| text(&it["id"])).collect();
        // Without a majority, the advice below can't be followed.
        return vec![format!(
            "{} can't be reached, so the cluster has no majority of its {voters} voters and can't \
             commit writes. Restart or reconnect the unreachable voters. If they are permanently \
             lost, stop a surviving node and preview a recovery from its data: `quorate recover \
             --data-dir DIR --dry-run`",
            gone.join(", ")
        )];
    }
    for is_voter in [true, false] {
        let silent = members(view).filter(|it| it["silent_ms"].as_u64() > Some(SILENT_MS));
        let ids = silent.filter(|it| it["voter"] == is_voter).map(|it| text(&it["id"]));
        let ids = Vec::from_iter(ids);
        let Some(id) = ids.first() else { continue };
        let gone = format!("{} can't be reached. If {id} is permanently lost", ids.join(", "));
        advice.push(if is_voter && has_spare(view) {
            format!(
                "{gone}, a spare automatically replaces it as a voter after the member policy's \
                 timeout"
            )
        } else if is_voter && policy::of(view).is_some() {
            format!(
                "{gone}, start a new node with --join; the member policy makes the new node a \
                 voter"
            )
        } else if is_voter {
            format!(
                "{gone}, start a new node (`quorate serve --id NAME --listen HOST:PORT --data-dir \
                 DIR`, with the same settings as the other nodes), and run `quorate member \
                 replace {id} HOST:PORT`. If {id} has only lost its disk, restart it with its \
                 previous settings, and omit HOST:PORT from the replace command"
            )
        } else {
            format!("{gone}, run `quorate member remove {id}`")
        });
    }
    if voters > 2 && alive == voters / 2 + 1 {
        advice.push(
            "If one more voter fails, the cluster loses its majority and stops serving requests."
                .to_owned(),
        );
    }
    advice.extend(policy::unmet(view));
    advice
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli;

    fn ordered(args: &[&str]) -> Result<Option<Order>, Failure> {
        let args = [&["quorate", "member"], args].concat();
        let parsed = cli::parse(args.iter().map(std::ffi::OsString::from)).unwrap();
        let defaults = Layer::of_defaults(parsed.table);
        order(&Layers::new(parsed.table, vec![parsed.flags, defaults]), None)
    }

    fn sent(args: &[&str]) -> (String, String) {
        let order = ordered(args).unwrap().unwrap();
        (order.line, order.body.to_string())
    }

    #[test]
    fn commands_become_requests() {
        let cases: [(&[&str], &str, &str); 8] = [
            (&["add", "h:1"], "POST /v1/cluster/members", r#"{"addr":"h:1","learner":false}"#),
            (
                &["add", "h:1", "--learner", "--id", "n4"],
                "POST /v1/cluster/members",
                r#"{"addr":"h:1","id":"n4","learner":true}"#,
            ),
            (&["remove", "n 3"], "DELETE /v1/cluster/members/n%203", "null"),
            (&["remove", "n3", "--force"], "DELETE /v1/cluster/members/n3?force=true", "null"),
            (&["demote", "n3", "--force"], "POST /v1/cluster/members/n3/demote?force=true", "null"),
            (&["transfer"], "POST /v1/cluster/transfer", "null"),
            (&["transfer", "n2"], "POST /v1/cluster/transfer", r#"{"to":"n2"}"#),
            (&["replace", "n3", "h:4"], "POST /v1/cluster/members/n3/replace", r#"{"addr":"h:4"}"#),
        ];
        for (args, line, body) in cases {
            assert_eq!(sent(args), (line.to_owned(), body.to_owned()), "{args:?}");
        }
        assert_eq!(ordered(&["list"]).unwrap(), None);
        assert!(matches!(ordered(&["add", "h:"]), Err(Failure::Usage(_))));
    }

    #[test]
    fn what_is_risked_or_who_is_meant_never_comes_from_the_environment() {
        let member = |table: &&&CommandTable| table.name.starts_with("member ");
        let tables: Vec<_> = crate::flags::COMMANDS.iter().filter(member).collect();
        assert_eq!(tables.len(), 8);
        for table in tables {
            let env = Layer::of_env(table, |_| Some("true".into())).unwrap();
            for name in ["force", "no-wait", "id", "learner", "member", "node", "with", "remove"] {
                assert!(env.get(name).is_none(), "{} {name}", table.name);
            }
            assert!(env.get("addr").is_some());
        }
    }

    fn view() -> Value {
        let member = |node: u64, voter: bool, silent_ms: u64| {
            json!({
                "node": node, "id": format!("n{node}"), "addr": format!("h:{node}"), "voter": voter,
                "leader": node == 1, "matched": 9, "lag": 0, "alive": silent_ms == 0, "silent_ms": silent_ms,
                "wish": "vote", "replaces": null,
            })
        };
        json!({ "last": 9, "members": [member(1, true, 0), member(2, true, 0), member(3, true, 12_000)] })
    }

    #[test]
    fn a_silent_member_is_pointed_out_with_the_command_that_replaces_it() {
        let mut view = view();
        let said = remedies(&view).join("\n");
        assert!(said.starts_with("n3 can't be reached"), "{said}");
        assert!(said.contains("`quorate member replace n3 HOST:PORT`"), "{said}");
        assert!(said.contains("If one more voter fails"), "{said}");
        view["members"][2]["silent_ms"] = 0.into();
        view["members"][2]["alive"] = true.into();
        assert_eq!(remedies(&view), Vec::<String>::new());
    }

    #[test]
    fn several_silent_members_get_one_advice() {
        let mut view = view();
        let silent = |id| json!({ "id": id, "voter": false, "alive": false, "silent_ms": 60_000 });
        view["members"].as_array_mut().unwrap().extend(["n4", "n5"].map(silent));
        let said = remedies(&view).join("\n");
        assert!(said.contains("n4, n5 can't be reached"), "{said}");
        assert_eq!(said.matches("quorate member remove").count(), 1, "{said}");
    }

    #[test]
    fn a_change_that_leaves_fewer_than_three_voters_is_warned_of() {
        let mut view = view();
        assert!(voters_left(&view, "n3").unwrap().starts_with("Two voters are left"));
        view["members"][2]["voter"] = false.into();
        assert_eq!(voters_left(&view, "n3"), None, "a learner has no vote to lose");
        assert!(voters_left(&view, "h:2").unwrap().starts_with("One voter is left"));
    }

    #[test]
    fn without_a_majority_nobody_is_told_to_replace_a_member() {
        let mut view = view();
        view["members"][1]["silent_ms"] = 30_000.into();
        view["members"][1]["alive"] = false.into();
        let said = remedies(&view).join("\n");
        assert!(
            said.starts_with("n2, n3 can't be reached") && said.contains("quorate recover"),
            "{said}"
        );
        assert!(!said.contains("replace"), "{said}");
    }

    #[test]
    fn a_learner_shows_what_is_to_become_of_it() {
        let mut view = view();
        view["members"][1]["voter"] = false.into();
        view["members"][1]["replaces"] = 3.into();
        let lines = lines(&view, &Value::Null).join("\n");
        assert!(lines.contains("learner   when caught up, in place of n3"), "{lines}");
        assert!(lines.contains("follower  yes"), "{lines}");
        assert!(lines.contains("not for 12 s"), "{lines}");
    }
}
