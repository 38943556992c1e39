//! Runs the real node as a process in the simulated world.
//!
//! The process runs the same [`Server`] as the `quorate` binary. The simulated operator's requests
//! arrive on a separate port and do not use HTTP.

mod process;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Listen, ServeError, Server, ServerConfig};
use quorate_api::growth::Order;
use quorate_api::prefix::Prefix;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{
    AdminReply, AdminRequest, Api, Error, MemberPolicy, OwnedCall, Place, QuorumCheck, Reply,
};
use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_env::{Env, Listener, Stream};
use quorate_node::observer::SimulationObserver;
use quorate_node::shards::NodeShardingRole;
use quorate_node::{Config, JoinMode, Node, StartError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::process::ProcessObserver;
use crate::check::whole;
use crate::cluster::{self, BootFn, NodeSpec};
use crate::engines::{CorruptingFactory, SimEngineFactory};
use crate::observe::MemberObserver;
use crate::resp::{Frame, Reader, encode};

/// Called for each node that starts.
type StartHook = dyn Fn(&NodeSpec, &Node);

/// Returns the entry point of a real node with the default simulation settings.
pub fn boot() -> Rc<BootFn> {
    boot_with(|_| (), |_, _| (), |_, _| ())
}

/// The interval in which a node scrubs all its stored data. It represents a day in production.
const SCRUB_EVERY: Duration = Duration::from_secs(5);
/// The retention time of the change history, which represents an hour in production. A node that is
/// down for longer misses changes that have been compacted.
const HISTORY_TIME: Duration = Duration::from_secs(10);

/// Like `boot`, but `look` can change the node's environment and `adjust` its configuration.
/// `started` is called for each node that starts.
pub fn boot_with(
    look: impl Fn(&mut NodeSpec) + 'static,
    adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
    started: impl Fn(&NodeSpec, &Node) + 'static,
) -> Rc<BootFn> {
    let started: Rc<StartHook> = Rc::new(started);
    Rc::new(move |mut spec| -> Task {
        look(&mut spec);
        let mut config = config(&spec);
        adjust(&spec, &mut config);
        let started = Rc::clone(&started);
        Box::pin(live(spec, config, started))
    })
}

fn config(spec: &NodeSpec) -> Config {
    let mut config = Config::new(spec.name.clone(), spec.data_dir.clone());
    config.peer_addr.clone_from(&spec.addr);
    config.client_addr.clone_from(&spec.addr);
    config.segment_bytes = spec.sizes.segment_bytes;
    config.snapshot_log_bytes = spec.sizes.snapshot_log_bytes;
    config.entries_kept = spec.sizes.entries_kept;
    config.staged_above_bytes = spec.sizes.staged_above_bytes;
    config.scrub_every = SCRUB_EVERY;
    config.history_time = HISTORY_TIME;
    spec.tuning.adjust(&mut config);
    config.zone.clone_from(&spec.zone);
    // Enable an I/O thread on one node only, so that clients are tested both with and without one.
    config.io_threads = usize::from(spec.number == 2);
    if spec.engine == EngineKind::Disk {
        config.cellar = Arc::new(SimEngineFactory::new(Arc::clone(&spec.env.disk)));
    }
    if spec.tuning.is_corruptible {
        let victim = &spec.watch.memory.corrupted;
        config.cellar =
            Arc::new(CorruptingFactory::new(&config.cellar, spec.host.0.into(), victim));
    }
    let others = spec.members.iter().filter(|member| member.number != spec.number);
    config.entrance = match spec.entrance {
        cluster::JoinMode::Bootstraps => JoinMode::Bootstrap,
        cluster::JoinMode::Expects(count) => {
            let initial = others.filter(|member| member.number <= count);
            config.seeds = initial.map(|member| member.addr.clone()).collect();
            JoinMode::Expect(usize::try_from(count).unwrap_or(usize::MAX))
        }
        cluster::JoinMode::Joins => {
            JoinMode::Join(others.map(|member| member.addr.clone()).collect())
        }
        cluster::JoinMode::Waits => JoinMode::Wait,
    };
    config.sharding = match (spec.shards, &config.entrance) {
        (0, _) if spec.may_grow => NodeShardingRole::None,
        (0, _) => NodeShardingRole::Unsupported,
        (shards, JoinMode::Bootstrap | JoinMode::Expect(_)) => NodeShardingRole::Root { shards },
        (_, JoinMode::Join(_) | JoinMode::Wait) => NodeShardingRole::None,
    };
    config
}

/// Runs the node until it stops permanently, which ends the process.
async fn live(spec: NodeSpec, mut config: Config, started: Rc<StartHook>) {
    let env = spec.env.clone();
    let may_have_shards = config.sharding != NodeShardingRole::Unsupported;
    let process = may_have_shards.then(|| ProcessObserver::begin(&spec, &mut config));
    let observer: Rc<dyn SimulationObserver> = Rc::new(match process {
        Some(_) => MemberObserver::of_group(spec.host, ShardId::ROOT, spec.shards, &spec.watch),
        None => MemberObserver::new(spec.host, &spec.watch),
    });
    let config = ServerConfig {
        listeners: vec![Listen::all(&config.peer_addr)],
        node: config,
        ..ServerConfig::new(&spec.name, &spec.data_dir)
    };
    let start = |config| {
        Node::start_observed(&env, config, Some(observer)).inspect(|node| started(&spec, node))
    };
    let server = match Server::start_with(&env, config, start) {
        Ok(server) => server,
        Err(ServeError::Node(error @ StartError::AloneWithDamage(_))) => {
            return tracing::error!(%error, "{}", whole::REFUSED);
        }
        Err(ServeError::Node(error)) => return tracing::error!(%error, "not started"),
        Err(error @ ServeError::Listen { .. }) => return tracing::error!(%error, "no port"),
    };
    spec.watch.memory.add_pool(spec.host, server.node().buffers());
    if let Some(process) = &process {
        process.members.running.borrow_mut().insert(ShardId::ROOT, server.node().clone());
        process.members.api.replace(Some(server.api()));
    }
    let operators = match env.net.listen(&spec.operator_addr) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "no port"),
    };
    env.tasks.spawn(Box::pin(take_orders(env.clone(), operators, server.api())));
    if let Some(clients) = spec.watch.versioned.get() {
        clients.start(&env, &server.api());
    }
    let stop = server.run(spec.watch.termination(spec.host)).await;
    tracing::error!(?stop, "stopped");
}

async fn take_orders(env: Env, mut listener: Box<dyn Listener>, node: Rc<dyn Api>) {
    while let Ok(stream) = std::future::poll_fn(|cx| listener.poll_accept(cx)).await {
        let node = Rc::clone(&node);
        env.tasks.spawn(Box::pin(async move {
            // Ignore failures: an operator that has disconnected treats the outcome as unknown.
            take_order(stream, node).await.unwrap_or_default();
        }));
    }
}

/// Serves the single operator request of a connection.
async fn take_order(mut stream: Box<dyn Stream>, node: Rc<dyn Api>) -> Option<()> {
    let mut reader = Reader::default();
    let mut buffer = [0; 1024];
    let frame = loop {
        if let Some(frame) = reader.next_frame().ok()? {
            break frame;
        }
        let len = stream.read(&mut buffer).await.ok().filter(|len| *len > 0)?;
        reader.feed(buffer.get(..len)?);
    };
    let Frame::Array(words) = frame else { return None };
    let words: Vec<String> = words
        .into_iter()
        .filter_map(|word| if let Frame::Bulk(word) = word { Some(word) } else { None })
        .collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let outcome = match *words.as_slice() {
        ["CACHE", "ADD", ref all @ ..] => change_caches(&*node, &["CACHE.ADD"], all).await?,
        ["CACHE", "REMOVE", ref all @ ..] => {
            change_caches(&*node, &["CACHE.REMOVE", "FORCE"], all).await?
        }
        _ => node.administer(request(&words)?).await,
    };
    let answer = match outcome {
        Ok(AdminReply::Refused(why)) => Frame::Error(format!("REFUSED {why}")),
        Ok(AdminReply::Status(status)) => {
            let is_listed = |it: &&MemberStatus| words != ["SETTLED"] || !is_replacing(it);
            Frame::Array(status.members.iter().filter(is_listed).map(row).collect())
        }
        Ok(AdminReply::Moves(all)) => {
            Frame::Array(all.iter().map(|it| Frame::Bulk(it.to_string())).collect())
        }
        Ok(_) => Frame::Simple("OK".to_owned()),
        Err(error @ Error::Unknown { .. }) => Frame::Error(format!("UNKNOWN {error}")),
        Err(error) => Frame::Error(format!("TRYAGAIN {error}")),
    };
    let mut bytes = Vec::new();
    encode(&answer, &mut bytes);
    stream.write_all(&bytes).await.ok()
}

/// Executes an internal `command` on the cache list. Returns `None` if a prefix is malformed.
async fn change_caches(
    node: &dyn Api,
    command: &[&str],
    prefixes: &[&str],
) -> Option<Result<AdminReply, Error>> {
    let mut words = command.to_vec();
    for prefix in prefixes {
        let (db, text) = prefix.split_once('/')?;
        words.extend([db, text]);
    }
    let mut session = node.open();
    session.submit(OwnedCall::new(words)?.as_call());
    let answer = std::future::poll_fn(|cx| session.poll_answer(cx)).await;
    Some(answer.map(|reply| match reply {
        Reply::Error(error) => AdminReply::Refused(error.message.into_owned()),
        _ => AdminReply::Done,
    }))
}

/// Parses an operator's command into an administrative request.
fn request(words: &[&str]) -> Option<AdminRequest> {
    let quorum_check = QuorumCheck::KeepMajority;
    Some(match *words {
        ["LEAVE", member] => AdminRequest::Leave { member: member.to_owned(), quorum_check },
        ["PROMOTE", member] => AdminRequest::Promote { member: member.to_owned() },
        ["DEMOTE", member] => AdminRequest::Demote { member: member.to_owned(), quorum_check },
        ["JOIN", name, addr, ref of @ ..] => {
            let place = match *of {
                [old] => Place::Of(old.to_owned()),
                _ => Place::AsItWishes,
            };
            AdminRequest::Join { id: Some(name.to_owned()), addr: addr.to_owned(), place }
        }
        ["TRANSFER"] => AdminRequest::Transfer { to: None },
        ["TRANSFER", to] => AdminRequest::Transfer { to: Some(to.to_owned()) },
        ["POLICY"] => AdminRequest::SetPolicy(None),
        ["POLICY", ref settings @ ..] => {
            let mut policy = MemberPolicy::default();
            for [name, text] in settings.as_chunks().0 {
                policy.set(name, text).ok()?;
            }
            AdminRequest::SetPolicy(Some(policy))
        }
        ["GROW", shards, ref force @ ..] => {
            let (shards, is_forced) = (shards.parse().ok()?, *force == ["FORCE"]);
            AdminRequest::Shards(Order::Grow { shards, is_forced })
        }
        ["SPLIT", slots] => AdminRequest::Shards(Order::Split(slots.parse().ok()?)),
        ["NAMESPACE", shards, ref prefixes @ ..] => AdminRequest::Shards(Order::Namespace {
            prefixes: prefixes.iter().copied().map(parse_prefix).collect::<Option<_>>()?,
            shards: shards.parse().ok()?,
            is_forced: true,
            is_dry_run: false,
        }),
        ["QUOTA", size, ref prefixes @ ..] => AdminRequest::Shards(Order::Quota {
            prefixes: prefixes.iter().copied().map(parse_prefix).collect::<Option<_>>()?,
            bytes: if size == "NONE" { None } else { Some(quorate_api::size::parse(size).ok()?) },
        }),
        ["CANCEL"] => AdminRequest::Shards(Order::Cancel),
        ["ADOPT"] => AdminRequest::Shards(Order::Adopt),
        ["BALANCE"] => AdminRequest::Balance { dry_run: false },
        ["BALANCE", "DRY"] => AdminRequest::Balance { dry_run: true },
        // SETTLED omits the nodes that have yet to replace a voter.
        ["STATUS" | "SETTLED"] => AdminRequest::ClusterStatus,
        _ => return None,
    })
}

/// Parses a database and a prefix, such as `0/cache:`. The word `3/` stands for all of database 3.
fn parse_prefix(word: &str) -> Option<Prefix> {
    let (db, text) = word.split_once('/')?;
    Prefix::new(db.parse().ok()?, text).ok()
}

fn is_replacing(member: &MemberStatus) -> bool {
    matches!(member.wish, Wish::Replaces(_))
}

/// Encodes a member's name and whether it counts as a voter.
fn row(member: &MemberStatus) -> Frame {
    // A node that replaces the only voter is promoted before the old voter leaves.
    let settled = !is_replacing(member);
    // A member is a spare only while the member policy has all the voters that it needs, so a spare
    // is also reported as `VOTES`.
    let may = if (member.voter && settled) || member.is_spare { VOTES } else { LEARNS };
    Frame::Array(vec![Frame::Bulk(member.id.clone()), Frame::Bulk(may.to_owned())])
}

/// The status word for a member that is a voter and will remain one.
pub const VOTES: &str = "votes";
const LEARNS: &str = "learns";
