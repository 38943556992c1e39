//! Serves the `/livez` and `/readyz` health checks for process supervisors and load balancers.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::limits::{DATABASES, VOTERS_MAX};
use quorate_api::namespace::{Namespaces, SLOTS_ONLY};
use quorate_api::placement::DesiredRole;
use quorate_api::shards::{ShardId, ShardStatus};
use quorate_api::slot::slot;
use quorate_api::status::{Role, Wish};
use quorate_api::{Consistency, Error, Status};
use quorate_cluster::documents::members::Leader;

use crate::answer;
use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind, ReadinessCheck};

/// A member that is unreachable for this long is considered down. A restarted node needs less time
/// to connect to its peers.
const GONE_AFTER_MS: u64 = 5000;

/// Answered without a password: an orchestrator must be able to see that the process is alive. The
/// second path is for probes that were written for etcd.
pub(crate) const LIVENESS_PATHS: [&str; 2] = ["/livez", "/livez/serializable_read"];
/// The readiness paths. Load balancers can call them without a password, but then get no details.
pub(crate) const READINESS_PATHS: [&str; 2] = ["/readyz", "/readyz/linearizable_read"];

/// Returns the routes of the health checks.
pub(crate) fn routes() -> Router<Arc<Client>> {
    let mut router = Router::new();
    for (liveness, readiness) in LIVENESS_PATHS.into_iter().zip(READINESS_PATHS) {
        router = router.route(liveness, get(livez)).route(readiness, get(readyz));
    }
    router
}

/// True if `path` is a liveness or readiness path.
pub(crate) fn is_asked(path: &str) -> bool {
    LIVENESS_PATHS.contains(&path) || READINESS_PATHS.contains(&path)
}

/// How many entries a ready node may still have to apply. It applies thousands during one request,
/// and a linearizable read waits for the rest anyway.
const APPLY_LAG_MAX: u64 = 10_000;

/// Serves the liveness check, which needs no quorum. It fails only if the node must be restarted,
/// so an overloaded node counts as alive.
async fn livez(ClientExtractor(client): ClientExtractor) -> Result<Response, Problem> {
    match client.health().await {
        Ok(Status { role: Role::Stopped, stopped, .. }) => Err(gone(stopped).into()),
        Err(error @ Error::Stopped { .. }) => Err(error.into()),
        Ok(_) | Err(_) => Ok(answer::text("ok\n")),
    }
}

fn gone(why: Option<String>) -> Error {
    Error::Stopped { reason: why.unwrap_or_else(|| "this node has stopped".to_owned()).into() }
}

/// Marks an unauthenticated health check. Its response reveals whether the node is ready, but no
/// names, addresses or reasons.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe;

async fn readyz(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    if head.extensions.get::<Probe>().is_none() {
        return readiness(&client, &head.uri).await;
    }
    let detail =
        "This node is not ready; log in to see why. Send requests to another node meanwhile.";
    let outcome = readiness(&client, &Uri::default()).await;
    outcome.map_err(|_| Problem::new(ProblemKind::NotReady, detail))
}

async fn readiness(client: &Client, uri: &Uri) -> Result<Response, Problem> {
    let status = client.health().await?;
    let mut checks = checks(&status);
    checks.extend(shards(&status));
    if checks.iter().all(|check| check.ok) {
        let current = current(client, &status).await;
        if !current.ok {
            checks.retain(|check| check.name != "writable");
            checks.push(no_writes());
        }
        checks.push(current);
    }
    let failed: Vec<&str> =
        checks.iter().filter(|check| !check.ok).map(|check| check.detail.as_str()).collect();
    if !failed.is_empty() {
        let detail = format!("{}. Send requests to another node meanwhile.", failed.join("; "));
        return Err(Problem::new(ProblemKind::NotReady, detail).with_checks(checks));
    }
    let verbose = uri
        .query()
        .is_some_and(|query| query.split('&').any(|it| it.split('=').next() == Some("verbose")));
    if !verbose {
        return Ok(answer::text("ok\n"));
    }
    let lines = checks.iter().map(|check| format!("[+] {}: {}\n", check.name, check.detail));
    Ok(answer::text(lines.chain(["ok\n".to_owned()]).collect::<String>()))
}

/// Checks that this node can serve a linearizable read. After a restart, a node can't tell from its
/// own state how many writes it has missed.
async fn current(client: &Client, status: &Status) -> ReadinessCheck {
    let (lost, led): (Vec<_>, Vec<_>) = status.shards.iter().partition(|it| is_lost(status, it));
    let namespaces = status.layout.as_ref().map_or(&SLOTS_ONLY, |it| &**it.map.namespaces());
    // Each database needs its own read. DBSIZE goes to every shard with keys in the database.
    let mut reads = BTreeMap::new();
    if status.shards.is_empty() {
        reads.insert(0, vec![b"GET".to_vec(), Vec::new()]);
    } else if led.is_empty() {
        reads.insert(0, vec![b"DBSIZE".to_vec()]);
    }
    for shard in &led {
        let db = database_of(shard, namespaces);
        if lost.is_empty() {
            reads.insert(db, vec![b"DBSIZE".to_vec()]);
        } else if let Some(key) = key_in(shard, db, namespaces) {
            reads.entry(db).or_insert_with(|| vec![b"EXISTS".to_vec()]).push(key);
        }
    }
    for (db, read) in reads {
        if let Err(problem) = client.read_in(db, read, Consistency::Linearizable).await {
            let detail = format!("a linearizable read failed: {}", problem.detail());
            return ReadinessCheck { name: "current", ok: false, detail };
        }
    }
    let is_complete = lost.is_empty() || led.is_empty();
    let limit = if is_complete { "" } else { ", in the shards that have a leader" };
    ReadinessCheck { name: "current", ok: true, detail: format!("reads see every write{limit}") }
}

/// True if `shard` has no leader for a reason outside this node. Requests for such a shard fail on
/// every node, and if that made all nodes unready, no client would reach the other shards.
fn is_lost(root: &Status, shard: &ShardStatus) -> bool {
    let is_gone = |name: &String| {
        root.members.iter().any(|it| it.id == *name && it.silent_ms >= GONE_AFTER_MS)
    };
    let voters = shard.known.members.iter().filter(|it| it.voter);
    let gone = voters.clone().filter(|it| is_gone(&it.id)).count();
    let lacks_majority = gone > 0 && 2 * gone >= voters.count();
    shard.known.leader == 0 && shard.member.as_ref().is_none_or(|it| lacks_majority && !it.loading)
}

/// Returns the first database in which `shard` can have keys.
fn database_of(shard: &ShardStatus, namespaces: &Namespaces) -> u8 {
    match shard.prefixes.first() {
        Some(prefix) => prefix.db(),
        None if shard.shard == ShardId::FIRST => {
            (0..DATABASES).find(|db| namespaces.of_key(*db, b"") == shard.namespace).unwrap_or(0)
        }
        None => 0,
    }
}

/// Returns a key that belongs to `shard` in its first database `db`. Appending two bytes to the
/// shard's prefix can produce every hash slot, unless the prefix contains a hash tag.
fn key_in(shard: &ShardStatus, db: u8, namespaces: &Namespaces) -> Option<Vec<u8>> {
    let mut key = shard.prefixes.first().map(|prefix| prefix.bytes().to_vec()).unwrap_or_default();
    let length = key.len();
    for suffix in 0..=u16::MAX {
        key.truncate(length);
        key.extend(suffix.to_be_bytes());
        if shard.slots.contains(slot(&key)) && namespaces.of_key(db, &key) == shard.namespace {
            return Some(key);
        }
    }
    None
}

/// Checks that this node is ready in every shard that needs its vote, and names the first shard
/// that fails. A replica that is being copied or removed is ignored, because other nodes serve its
/// shard.
fn shards(status: &Status) -> Option<ReadinessCheck> {
    let mut all = status.shards.iter().filter(|it| it.member.is_none() || !is_lost(status, it));
    let failure = all.find_map(|shard| {
        let member = shard.member.as_deref();
        let votes =
            member.is_some_and(|of| of.members.iter().any(|it| it.node == of.node && it.voter));
        if !votes && !counts_on(status, shard) {
            return None;
        }
        let failed = member.into_iter().flat_map(checks).find(|check| !check.ok);
        let lacks_vote = || (!votes).then(|| "this node is not a voter yet".to_owned());
        let why = failed.map(|check| check.detail).or_else(lacks_vote)?;
        Some(format!("shard {}: {why}", shard.shard))
    });
    let (count, ok) = (status.shards.len(), failure.is_none());
    let detail = failure.unwrap_or_else(|| format!("all {count} shards are ready"));
    (count > 0 && !status.loading).then_some(ReadinessCheck { name: "shards", ok, detail })
}

/// True if `shard` is short of voters unless this node votes in it. The next step of a rolling
/// restart could then cost the shard its majority.
fn counts_on(root: &Status, shard: &ShardStatus) -> bool {
    let mut voters = shard.known.members.iter().filter(|it| it.voter);
    let is_missing = match root.layout.as_ref().and_then(|layout| layout.voters_of(shard.shard)) {
        Some(placed) => shard.wanted == DesiredRole::Voter && voters.clone().count() < placed.len(),
        None => needs_votes(root),
    };
    is_missing || voters.any(|it| it.id == root.id)
}

/// True if this node is a voter of the root group, or is about to become one.
fn needs_votes(root: &Status) -> bool {
    let has_space = root.members.iter().filter(|it| it.voter).count() < VOTERS_MAX;
    let is_replaced = root.members.iter().any(|it| it.wish == Wish::Replaces(root.node));
    let own = root.members.iter().find(|it| it.node == root.node);
    !is_replaced
        && own.is_none_or(|own| own.voter || (own.wish == Wish::Vote && !own.is_spare && has_space))
}

/// Returns the failed `writable` check, for a node without a leader or a majority.
fn no_writes() -> ReadinessCheck {
    let detail = "writes are not accepted: they need a leader and a majority".to_owned();
    ReadinessCheck { name: "writable", ok: false, detail }
}

fn checks(status: &Status) -> Vec<ReadinessCheck> {
    let check = |name, ok, detail| ReadinessCheck { name, ok, detail };
    if status.loading {
        // The node does not know yet which node leads, or how many entries it has missed.
        return vec![check(
            "loaded",
            false,
            "this node is reading its data back from disk".to_owned(),
        )];
    }
    let running = match (status.role, &status.stopped) {
        (Role::Stopped, why) => {
            let why = why.as_deref().unwrap_or("no reason is known");
            check("running", false, format!("this node has stopped: {why}"))
        }
        _ => check("running", true, "running".to_owned()),
    };
    let member = match status.role {
        Role::Waiting => {
            let what = status.waits_for.as_deref().unwrap_or("see the node's log for the reason");
            check("member", false, format!("this node is in no cluster yet: {what}"))
        }
        role => check("member", true, role.as_str().to_owned()),
    };
    let leader = if status.leader == 0 {
        let why = status.trouble.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        check("leader", false, format!("no leader is known{why}"))
    } else {
        let leader = Leader::of(status);
        let id = leader.as_ref().map(|leader| leader.id.as_str());
        check("leader", true, id.unwrap_or("known").to_owned())
    };
    let lag = status.commit.saturating_sub(status.applied);
    let caught_up = if let (Some(why), false) = (&status.read_only, status.role == Role::Leader) {
        check("caught-up", false, format!("this node can't follow the leader: {why}"))
    } else if lag <= APPLY_LAG_MAX {
        check("caught-up", true, format!("{lag} entries to apply"))
    } else {
        check("caught-up", false, format!("this node still has {lag} entries to apply"))
    };
    // A full disk stops writes, not reads. So it is shown, but it is no reason to send reads to
    // another node.
    let writable = match &status.read_only {
        None if let Some(alarm) = status.refusal() => alarm.text.clone(),
        None if status.is_over_memory() => {
            "writes that add data are refused: the memory limit is reached".to_owned()
        }
        None => "writes are accepted".to_owned(),
        Some(why) => format!("reads only: {why}"),
    };
    let writable = if leader.ok && member.ok && running.ok {
        check("writable", true, writable)
    } else {
        no_writes()
    };
    vec![running, member, leader, caught_up, writable]
}
