//! Implements the `quorate member` commands, which show and change the cluster membership. The
//! commands can connect to any member.

mod consequences;
pub(crate) mod policy;
mod shards;

use std::io::Write;
use std::time::Duration;

use quorate_api::{QuorumCheck, duration};
use quorate_client::http::{EmptyResponse, NodeEndpoint, Operation, Response, operations};
use quorate_client::progress::{Progress, Unit};
use quorate_cluster::documents::members::{Member, Membership};
use quorate_cluster::documents::node::Node;
use quorate_cluster::documents::shards::ShardList;
use quorate_env::Env;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::commands::shard::SHARD_VOTER;
use crate::commands::shard::changes::{self, Poller};
use crate::confirmation::{Confirmation, show_dry_run};
use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::output::advice::ConnectionFlags;
use crate::output::table;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, tls, tool};

/// How often a member that is catching up is checked.
pub(super) const PAUSE: Duration = Duration::from_millis(200);
/// If a member makes no progress for this long, the command stops waiting. The member may still
/// catch up.
pub(super) const STALLED: Duration = Duration::from_secs(60);

/// A member that is missing fewer entries than this has caught up.
const CAUGHT_UP_LAG: u64 = 256;

/// The request that a command makes.
#[derive(Debug)]
struct MemberRequest {
    operation: Operation<EmptyResponse>,
    /// The member that the command removes.
    removes: Option<String>,
    /// The address of the node that replaces a member.
    successor: Option<String>,
    /// The message to print on completion.
    done: String,
    /// The condition to wait for before the command completes.
    until: Option<WaitCondition>,
}

/// The condition for which a membership command waits.
#[derive(Clone, Debug, PartialEq, Eq)]
enum WaitCondition {
    /// The member (name or address) has a vote.
    Votes(String),
    /// The member is a learner that has caught up.
    Follows(String),
    /// The member has the role of the member that it replaces. A learner is replaced by a learner.
    Succeeds(String),
    /// The member has no vote. The root group has already demoted the member when it responds.
    Yields(String),
}

impl MemberRequest {
    fn new(
        operation: Operation<EmptyResponse>,
        done: String,
        until: Option<WaitCondition>,
    ) -> Self {
        Self { operation, removes: None, successor: None, done, until }
    }
}

impl WaitCondition {
    fn member(&self) -> &str {
        let (Self::Votes(name) | Self::Follows(name) | Self::Succeeds(name) | Self::Yields(name)) =
            self;
        name
    }

    /// Returns true if the wait for `member` is over. `follows` is true if the member has caught
    /// up.
    fn is_reached(&self, member: &Member, follows: bool) -> bool {
        match self {
            Self::Succeeds(_) if member.stays_learner() => follows,
            // A node that replaces the only voter is promoted first, and then the old voter leaves.
            Self::Votes(_) | Self::Succeeds(_) => member.voter && member.replaces.is_none(),
            Self::Follows(_) | Self::Yields(_) => follows,
        }
    }
}

/// Runs the command of `table`.
///
/// # Errors
/// The flags are wrong, or the cluster refuses.
pub(crate) fn run(
    table: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let advice = ConnectionFlags::of(table, &flags);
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
        let server =
            NodeEndpoint::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        if is_policy {
            return policy::run((&env, &server), &layers, (&advice, output), out).await;
        }
        if let Some(member) = layers.get("member").filter(|_| order.is_none()) {
            let addr = peer_addr(&env, &server, member.text).await?;
            order = self::order(&layers, Some(addr))?;
        }
        let Some(order) = order else { return list(&env, &server, &advice, output, out).await };
        if confirmation.shows_consequences() {
            let successor = order.successor.as_deref();
            let consequences = consequences::of(&env, &server, &layers, successor).await?;
            if confirmation == Confirmation::DryRun {
                return show_dry_run(&consequences, output, out);
            }
            confirmation.ask(&consequences)?;
        }
        carry_out(&env, &server, &order, losing_vote, output, out).await
    })
}

/// The address at which the other members reach `member`.
async fn peer_addr(env: &Env, server: &NodeEndpoint, member: &str) -> Result<String, Failure> {
    let view = server.call(env, &operations::members()).await?.document;
    let addr = &require(&view, member)?.peer_addr;
    if addr.is_empty() {
        return Err(Failure::other(format!(
            "the address of {member} is not known; specify the address of the replacement node"
        )));
    }
    Ok(addr.clone())
}

fn require<'a>(view: &'a Membership, name: &str) -> Result<&'a Member, Failure> {
    let unknown = || Failure::other(format!("no member has the name or address {name:?}"));
    view.find(name).ok_or_else(unknown)
}

/// Builds the command's request. Returns `None` if the command only lists members, or if it needs
/// `at`, the address of the named member, and `at` is missing.
fn order(layers: &Layers, at: Option<String>) -> Result<Option<MemberRequest>, Failure> {
    let addr = |name: &str| {
        layers.require(name, settings::other_node, "specify the address of the new node")
    };
    let quorum_check =
        if layers.is_on("force")? { QuorumCheck::Force } else { QuorumCheck::KeepMajority };
    let waits = !layers.is_on("no-wait").unwrap_or_default();
    let id = layers.get("id").map(|given| given.text);
    let member = layers.get("member").map_or("", |given| given.text);
    let command = layers.table.name.split(' ').nth(1).unwrap_or_default();
    Ok(Some(match command {
        "add" => {
            let (node, learner) = (addr("node")?, layers.is_on("learner")?);
            let until = if learner {
                WaitCondition::Follows(node.clone())
            } else {
                WaitCondition::Votes(node.clone())
            };
            let operation = operations::add_member(&node, id, learner);
            MemberRequest::new(operation, format!("{node} is a member"), waits.then_some(until))
        }
        "replace" => {
            let Some(node) = layers.parse("with", settings::other_node)?.or(at) else {
                return Ok(None);
            };
            let order = MemberRequest::new(
                operations::replace_member(member, &node, id),
                format!("{node} takes the place of {member}"),
                waits.then(|| WaitCondition::Succeeds(node.clone())),
            );
            MemberRequest { successor: Some(node), ..order }
        }
        "promote" => MemberRequest::new(
            operations::promote_member(member),
            format!("{member} {} a vote", if waits { "has" } else { "will get" }),
            waits.then(|| WaitCondition::Votes(member.to_owned())),
        ),
        "demote" => MemberRequest::new(
            operations::demote_member(member, quorum_check),
            format!("{member} is a learner"),
            (quorum_check != QuorumCheck::Force).then(|| WaitCondition::Yields(member.to_owned())),
        ),
        "remove" => {
            let done = format!("{member} is no longer a member, and stops automatically");
            let order =
                MemberRequest::new(operations::remove_member(member, quorum_check), done, None);
            MemberRequest { removes: Some(member.to_owned()), ..order }
        }
        "transfer" if member == "any" => {
            let done = "leadership was handed over".to_owned();
            MemberRequest::new(operations::transfer_leadership(None), done, None)
        }
        // The message is also true if the member was the leader before.
        "transfer" => MemberRequest::new(
            operations::transfer_leadership(Some(member)),
            format!("{member} leads"),
            None,
        ),
        _ => return Ok(None),
    }))
}

async fn carry_out(
    env: &Env,
    server: &NodeEndpoint,
    order: &MemberRequest,
    losing_vote: Option<&str>,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut watch = Poller { env, server, others: Vec::new() };
    // Read the members first, because the node at `server` may be the one that will be removed.
    let before = watch.members().await;
    let removed = before.as_ref().zip(order.removes.as_ref()).and_then(|(it, name)| it.find(name));
    let waits_for_shards =
        (order.until.is_some() || removed.is_some()) && shards::must_wait(env, server).await?;
    let asking = async { server.call(env, &order.operation).await.map(drop) };
    match removed.filter(|_| waits_for_shards) {
        Some(member) => shards::empty(&mut watch, member, asking).await?,
        None => asking.await?,
    }
    let otherwise = match &order.until {
        None | Some(WaitCondition::Yields(_)) => None,
        Some(until) => wait(&mut watch, until).await?,
    };
    if let Some(until) = order.until.as_ref().filter(|_| waits_for_shards) {
        shards::wait(&mut watch, until.member()).await?;
    }
    let done = otherwise.as_ref().unwrap_or(&order.done);
    let warning = before.zip(losing_vote).and_then(|(view, member)| voters_left(&view, member));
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

/// Returns a warning if the cluster can't tolerate a voter failure once `member` loses its vote.
fn voters_left(view: &Membership, member: &str) -> Option<String> {
    view.find(member).filter(|it| it.voter && !has_spare(view))?;
    let left = match view.voters().count() {
        3 => "Two voters are left, and both are needed",
        2 => "One voter is left",
        _ => return None,
    };
    Some(format!(
        "{left}: the cluster can't tolerate the failure of a voter until it has three again."
    ))
}

/// Returns true if the member policy has a live spare that it can promote.
fn has_spare(view: &Membership) -> bool {
    let Some(policy) = view.known_policy() else { return false };
    view.members.iter().any(|it| it.spare && it.alive && policy.may_vote_in(it.zone_name()))
}

/// Returns a message if `member` has caught up, but the policy keeps it from voting in the root
/// group.
async fn kept_as_spare(watch: &Poller<'_>, member: &Member, name: &str) -> Option<String> {
    if !member.spare || member.replaces.is_some() {
        return None;
    }
    // Every version that reports spares also serves the shard list. After a failure, the caller
    // tries again.
    let listed = watch.view(&operations::shards()).await?;
    Some(if listed.voting_shards(&member.id).is_empty() {
        format!("{name} is a spare: it votes when the policy needs it")
    } else {
        format!("{name} votes in shards, but not in the root group")
    })
}

/// Waits until the member has the requested role, and shows the progress. Returns a message if the
/// member policy assigned a different role.
async fn wait(watch: &mut Poller<'_>, until: &WaitCondition) -> Result<Option<String>, Failure> {
    let (env, name) = (watch.env, until.member());
    let (mut last_state, mut moved_at) = (None, env.clock.now());
    let mut progress = Progress::new();
    loop {
        // The request may fail during a leadership change.
        let view = watch.members().await.unwrap_or_default();
        let mut state = None;
        if let Some(member) = view.find(name) {
            let follows = member.matched > 0 && member.matched + CAUGHT_UP_LAG > view.last;
            if until.is_reached(member, follows) {
                return Ok(None);
            }
            if follows && let Some(message) = kept_as_spare(watch, member, name).await {
                return Ok(Some(message));
            }
            let mut arriving = None;
            if member.matched == 0 {
                // Until the snapshot is complete, only the receiving member knows the progress.
                let node = ask_member(watch, member, &operations::node()).await;
                arriving = node.and_then(|node| node.snapshot.arriving);
            }
            // A replacement gets its role in the root group only after it has its roles in the
            // shards.
            let changes = if follows { watch.view(&operations::changes()).await } else { None };
            let changes = changes.filter(|changes| !changes.machines.is_empty());
            if let Some(changes) = &changes {
                progress
                    .show_with(|| format!("{name} gets its shards; {}", changes::line(changes)));
            } else if let Some(arriving) = arriving {
                let what = format!("of a snapshot received by {name}");
                progress.show(&what, Unit::Bytes, arriving.bytes, arriving.total);
            } else {
                progress.show(
                    &format!("at {name}"),
                    Unit::Entries,
                    member.matched,
                    Some(view.last),
                );
            }
            state = Some((member.matched, arriving, changes.map(|changes| changes.machines)));
        }
        if state != last_state {
            (last_state, moved_at) = (state, env.clock.now());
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

/// Sends `operation` to `member` itself. Returns `None` if the member accepts only Redis clients at
/// its address, or can't be reached from this host.
async fn ask_member<T: DeserializeOwned>(
    watch: &Poller<'_>,
    member: &Member,
    operation: &Operation<T>,
) -> Option<T> {
    let server = NodeEndpoint { addr: member.addr.clone(), login: watch.server.login.clone() };
    let response = server.call_within(watch.env, operation, PAUSE).await;
    response.ok().map(|response| response.document)
}

/// Returns the member list from one node's local status. This is the fallback when the request for
/// the cluster's member list has failed with the error `trouble`.
fn as_known_to(node: Response<Node>, trouble: &str) -> Response<Membership> {
    let Node { id, members, policy, .. } = node.document;
    let json = json!({
        "members": node.json.get("members"), "policy": node.json.get("policy"), "seen_by": id,
        "trouble": trouble,
    });
    Response {
        document: Membership { seen_by: id, members, policy, ..Membership::default() },
        json,
    }
}

async fn list(
    env: &Env,
    server: &NodeEndpoint,
    advice: &ConnectionFlags,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    // Without a leader the request fails, but the operator needs to see which members are
    // unreachable. Fall back to the contacted node's local view.
    let (response, trouble) = match server.call(env, &operations::members()).await {
        Ok(response) => (response, None),
        Err(trouble) => match server.call(env, &operations::node()).await {
            Ok(node) if !node.document.members.is_empty() => {
                (as_known_to(node, &trouble.to_string()), Some(trouble))
            }
            Ok(_) | Err(_) => return Err(trouble.into()),
        },
    };
    let Response { document: view, json } = response;
    let advice = Vec::from_iter(remedies(&view).iter().map(|text| advice.completed(text)));
    match output {
        Output::Json => writeln!(out, "{:#}", output::with(json, Some(("advice", advice.into()))))?,
        Output::Table => {
            for line in lines(&view, &shards::list(env, server).await?) {
                writeln!(out, "{line}")?;
            }
            for text in advice {
                writeln!(out, "\n{text}")?;
            }
        }
    }
    match trouble {
        None => Ok(()),
        Some(trouble) => Err(Failure::Other(format!(
            "{trouble} The member list shows the local view of {}, which may be outdated",
            view.seen_by
        ))),
    }
}

fn lines(view: &Membership, shards: &ShardList) -> Vec<String> {
    let votes_in_shards = |it: &Member| !shards.voting_shards(&it.id).is_empty();
    let name_of = |node: u64| {
        let found = view.members.iter().find(|it| it.node == node);
        found.map_or("a member that has left", |it| &it.id)
    };
    let role = |it: &Member| match (it.leader, it.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) if votes_in_shards(it) => SHARD_VOTER,
        (false, false) if it.spare => "spare",
        (false, false) => "learner",
    };
    let votes = |it: &Member| match it.replaces {
        _ if it.voter => "yes".to_owned(),
        None if votes_in_shards(it) => "in shards".to_owned(),
        _ if it.stays_learner() => "no".to_owned(),
        _ if it.spare => "when needed".to_owned(),
        None => "when caught up".to_owned(),
        Some(replaced) => format!("when caught up, in place of {}", name_of(replaced)),
    };
    let row = |it: &Member| {
        let silent = duration::rounded(Duration::from_secs(it.silent_ms / 1000));
        vec![
            it.id.clone(),
            it.addr.clone(),
            role(it).to_owned(),
            votes(it),
            if it.matched == 0 { "-".to_owned() } else { it.lag.to_string() },
            if it.alive { "yes".to_owned() } else { format!("not for {silent}") },
        ]
    };
    let mut rows: Vec<_> = view.members.iter().map(row).collect();
    let mut headings = vec!["ID", "ADDRESS", "ROLE", "VOTES", "BEHIND", "ALIVE"];
    let zones = Vec::from_iter(view.members.iter().map(Member::zone_name));
    add_zones(&mut headings, &mut rows, &zones);
    let mut lines = table::lines(&headings, &rows);
    lines.extend(view.known_policy().iter().flat_map(|it| [String::new(), policy::line(it)]));
    lines
}

/// Adds a ZONE column after the address column, if any member has a zone.
pub(crate) fn add_zones(headings: &mut Vec<&str>, rows: &mut [Vec<String>], zones: &[&str]) {
    if zones.iter().any(|zone| !zone.is_empty()) {
        headings.insert(2, "ZONE");
        for (row, zone) in rows.iter_mut().zip(zones) {
            row.insert(2, if zone.is_empty() { "-" } else { zone }.to_owned());
        }
    }
}

/// A member that has been unreachable for this long is reported.
const SILENT_MS: u64 = 10_000;

/// Returns advice for the membership problems in `view`.
fn remedies(view: &Membership) -> Vec<String> {
    let mut advice = Vec::new();
    let voters = view.voters().count();
    let alive = view.voters().filter(|it| it.alive).count();
    if alive < voters / 2 + 1 {
        let gone = Vec::from_iter(view.voters().filter(|it| !it.alive).map(|it| it.id.as_str()));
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
        let silent = view.members.iter().filter(|it| it.silent_ms > SILENT_MS);
        let ids = silent.filter(|it| it.voter == is_voter).map(|it| it.id.as_str());
        let ids = Vec::from_iter(ids);
        let Some(id) = ids.first() else { continue };
        let gone = format!("{} can't be reached. If {id} is permanently lost", ids.join(", "));
        advice.push(if is_voter && has_spare(view) {
            format!(
                "{gone}, a spare automatically replaces it as a voter after the member policy's \
                 timeout"
            )
        } else if is_voter && view.policy.is_some() {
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

    fn ordered(args: &[&str]) -> Result<Option<MemberRequest>, Failure> {
        let args = [&["quorate", "member"], args].concat();
        let parsed = cli::parse(args.iter().map(std::ffi::OsString::from)).unwrap();
        let defaults = Layer::of_defaults(parsed.table);
        order(&Layers::new(parsed.table, vec![parsed.flags, defaults]), None)
    }

    fn sent(args: &[&str]) -> (String, String) {
        let order = ordered(args).unwrap().unwrap();
        (order.operation.line, order.operation.body.to_string())
    }

    #[test]
    fn member_subcommands_are_translated_to_http_requests() {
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
        assert!(ordered(&["list"]).unwrap().is_none());
        assert!(matches!(ordered(&["add", "h:"]), Err(Failure::Usage(_))));
    }

    #[test]
    fn risky_flags_and_member_names_are_never_read_from_the_environment() {
        let member = |table: &&&CommandSpec| table.name.starts_with("member ");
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

    pub(super) fn member(node: u64, voter: bool, silent_ms: u64) -> Member {
        Member {
            node,
            id: format!("n{node}"),
            addr: format!("h:{node}"),
            voter,
            leader: node == 1,
            matched: 9,
            alive: silent_ms == 0,
            silent_ms,
            ..Member::default()
        }
    }

    /// Three voters, of which the last is unreachable.
    pub(super) fn view() -> Membership {
        let members = vec![member(1, true, 0), member(2, true, 0), member(3, true, 12_000)];
        Membership { last: 9, members, ..Membership::default() }
    }

    #[test]
    fn an_unreachable_member_is_reported_with_the_command_to_replace_it() {
        let mut view = view();
        let said = remedies(&view).join("\n");
        assert!(said.starts_with("n3 can't be reached"), "{said}");
        assert!(said.contains("`quorate member replace n3 HOST:PORT`"), "{said}");
        assert!(said.contains("If one more voter fails"), "{said}");
        view.members[2].silent_ms = 0;
        view.members[2].alive = true;
        assert_eq!(remedies(&view), Vec::<String>::new());
    }

    #[test]
    fn several_unreachable_members_share_one_hint() {
        let mut view = view();
        view.members.extend([4, 5].map(|node| member(node, false, 60_000)));
        let said = remedies(&view).join("\n");
        assert!(said.contains("n4, n5 can't be reached"), "{said}");
        assert_eq!(said.matches("quorate member remove").count(), 1, "{said}");
    }

    #[test]
    fn a_change_that_leaves_fewer_than_three_voters_is_warned_of() {
        let mut view = view();
        assert!(voters_left(&view, "n3").unwrap().starts_with("Two voters are left"));
        view.members[2].voter = false;
        assert_eq!(voters_left(&view, "n3"), None, "a learner has no vote to lose");
        assert!(voters_left(&view, "h:2").unwrap().starts_with("One voter is left"));
    }

    #[test]
    fn replacing_a_member_is_not_advised_without_a_majority() {
        let mut view = view();
        view.members[1].silent_ms = 30_000;
        view.members[1].alive = false;
        let said = remedies(&view).join("\n");
        assert!(
            said.starts_with("n2, n3 can't be reached") && said.contains("quorate recover"),
            "{said}"
        );
        assert!(!said.contains("replace"), "{said}");
    }

    #[test]
    fn a_learner_shows_its_intended_role() {
        let mut view = view();
        view.members[1].voter = false;
        view.members[1].replaces = Some(3);
        let lines = lines(&view, &ShardList::default()).join("\n");
        assert!(lines.contains("learner   when caught up, in place of n3"), "{lines}");
        assert!(lines.contains("follower  yes"), "{lines}");
        assert!(lines.contains("not for 12 s"), "{lines}");
    }
}
