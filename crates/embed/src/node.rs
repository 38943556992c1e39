//! Manages the lifecycle of an embedded node: starts the node's thread, waits for the node to join
//! its cluster, and shuts the node down.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Status;
use quorate_api::limits::VOTERS_MAX;
use quorate_api::status::{Role, Wish};
use quorate_env::Env;
use quorate_env::real::{Thread, thread};
use quorate_node::JoinMode;
use quorate_offline::inspect;
use quorate_tls::TlsError;
use tokio::sync::{oneshot, watch};

use crate::end::SharedStopReason;
use crate::error::{ErrorKind, OpenError};
use crate::guard::SettingNames;
use crate::plan::NodeStartConfig;
use crate::server::{End, Server};
use crate::store::Store;
use crate::versioned::local::InProcessClient;
use crate::{requests, voters};

/// Tells the node's thread to keep running, to shut down gracefully, or to stop immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ShutdownSignal {
    Live,
    ShutDown,
    Die,
}

/// A cluster member that runs on a dedicated thread in this process. Create one with
/// [`crate::Builder`].
///
/// Call [`Node::shutdown`] to stop the node gracefully. Dropping a `Node` stops it immediately,
/// like a crash: acknowledged writes remain in the node's data directory, but the other members
/// need time to detect the failure.
#[derive(Debug)]
pub struct Node {
    store: Store,
    name: String,
    addrs: Vec<String>,
    orders: watch::Sender<ShutdownSignal>,
    thread: Thread<Option<End>>,
}

/// What the node's thread reports once the node runs.
struct StartupInfo {
    addrs: Vec<String>,
    /// True if the storage contained no node before this start.
    is_new: bool,
}

/// Starts the server. Fails if a listener would expose the data without authentication.
async fn begin(plan: NodeStartConfig) -> Result<(Env, Server), OpenError> {
    let NodeStartConfig { env, mut config, tls, members, audit, exposures, auth_config, .. } = plan;
    let allowed = exposures
        .iter()
        .try_for_each(|exposure| exposure.check(auth_config, &SettingNames::BUILDER));
    allowed.map_err(|text| OpenError::Invalid(text.into()))?;
    let unusable = |error: TlsError| OpenError::Invalid(error.to_string().into());
    if let Some(files) = members {
        let renewal = tls.as_ref().map(|tls| tls.renewal.clone()).unwrap_or_default();
        let cipher = files.cipher(&env, renewal).map_err(unusable)?;
        config.node.secret = config.node.secret.encrypted_by(cipher);
    }
    let env = match tls {
        None => env,
        Some(tls) => tls.secure(&env).map_err(unusable)?,
    };
    let audit = audit.map(|log| log.open(&env, &config.node.id)).transpose();
    let audit = audit.map_err(|error| OpenError::Invalid(error.to_string().into()))?;
    let server = Server::start_audited(&env, config, audit.unwrap_or_default()).await?;
    Ok((env, server))
}

impl Node {
    pub(crate) async fn start(plan: NodeStartConfig) -> Result<Self, OpenError> {
        let (requests, asked) = requests::channel();
        let random = [plan.env.rng.next_u64(), plan.env.rng.next_u64()];
        let client: Bytes = random.map(u64::to_be_bytes).concat().into();
        let ending = SharedStopReason::default();
        let store = Store::new(requests, client, ending.clone(), &plan);
        let (config, join_time) = (&plan.config, plan.join_time);
        let (orders, ordered) = watch::channel(ShutdownSignal::Live);
        let (up, is_up) = oneshot::channel::<Result<StartupInfo, OpenError>>();
        let name = config.node.id.clone();
        let joins = config.node.entrance.clone();
        let patience = config.node.patience;
        let main = move || async move {
            // Ignore errors here, because the node reports them when it opens the directory.
            let is_new = matches!(inspect::owner(&plan.env, &plan.config.node.data_dir), Ok(None));
            let (env, server) = match begin(plan).await {
                Ok(begun) => begun,
                Err(error) => {
                    drop(up.send(Err(error)));
                    return None;
                }
            };
            let local = InProcessClient { env: env.clone(), handle: server.handle() };
            let pops = std::rc::Rc::downgrade(&server.pops);
            let serving = requests::serve(local, server.api(), pops, patience, asked);
            env.tasks.spawn(Box::pin(serving));
            drop(up.send(Ok(StartupInfo { addrs: server.addrs().to_vec(), is_new })));
            live(&server, ordered, &ending).await
        };
        let thread = thread(&format!("quorate-{name}"), main).map_err(OpenError::Thread)?;
        // If the caller drops this future, `node` is dropped too, which stops the thread.
        let mut node = Self { store, name, addrs: Vec::new(), orders, thread };
        let gone = || {
            OpenError::Thread(std::io::Error::other(
                "the node's thread has panicked while starting",
            ))
        };
        let StartupInfo { addrs, is_new } = is_up.await.map_err(|_| gone())??;
        node.addrs = addrs;
        node.enter(&joins, join_time).await?;
        if is_new && let JoinMode::Expect(count) = joins {
            voters::keep(&node.store.timeout(join_time), count).await.map_err(|error| {
                let reason = format!("it could not limit the cluster to {count} voters: {error}");
                OpenError::NotJoined { waited: join_time, reason }
            })?;
        }
        Ok(node)
    }

    /// Waits up to `limit` until the node has bootstrapped or joined its cluster.
    async fn enter(&self, entrance: &JoinMode, limit: Duration) -> Result<(), OpenError> {
        let wanted: fn(&Status) -> bool = match entrance {
            JoinMode::Wait => return Ok(()),
            JoinMode::Bootstrap => is_in,
            JoinMode::Join(_) | JoinMode::Expect(_) => is_settled,
        };
        // Stop waiting if the cluster refuses the node, because the operator must fix a setting.
        let ends = move |status: &Status| wanted(status) || status.is_refused;
        let reason = match self.store.timeout(limit).wait_until(ends).await {
            Ok(status) if wanted(&status) => return Ok(()),
            Ok(status) => {
                let reason = status.waits_for.unwrap_or_default();
                return Err(OpenError::Refused { reason });
            }
            // A joining node stops if the cluster has already had a member with the same name, or
            // if the node's disk fails.
            Err(error) if error.kind() == ErrorKind::Stopped => {
                return Err(OpenError::Refused { reason: error.to_string() });
            }
            Err(error) => match self.store.status().await {
                Ok(status) => match status.waits_for {
                    Some(text) => format!("it is {}: {text}", status.role.as_str()),
                    None => format!("it is {}", status.role.as_str()),
                },
                Err(_) => error.to_string(),
            },
        };
        Err(OpenError::NotJoined { waited: limit, reason })
    }

    /// Returns a handle for reading and writing keys through this node. The handle can be used on
    /// any thread.
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns the node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's listen addresses in the order in which they were configured, with port 0
    /// replaced by the actual port. If the node uses an in-process network, its address on that
    /// network comes first.
    pub fn addrs(&self) -> &[String] {
        &self.addrs
    }

    /// Waits until the node stops on its own, for example because its disk has failed or it was
    /// removed from the cluster. Returns [`crate::Error::Stopped`] with the cause. A stopped node
    /// never resumes, so most applications should then exit. The future is cancel-safe.
    pub async fn stopped(&self) -> crate::Error {
        self.store.closed().await;
        self.store.is_over()
    }

    /// Shuts the node down gracefully. The node transfers leadership if it is the leader, and
    /// completes the requests in progress. When this method returns, the data directory and the
    /// ports have been released.
    ///
    /// # Errors
    /// Returns [`crate::Error::Stopped`] with the cause if the node had already stopped
    /// unexpectedly.
    pub async fn shutdown(mut self) -> Result<(), crate::Error> {
        self.orders.send_replace(ShutdownSignal::ShutDown);
        match self.thread.ended().await {
            Some(Some(End::Stopped(reason))) => Err(crate::Error::stopped(reason)),
            Some(_) => Ok(()),
            None => Err(crate::Error::stopped("the node's thread has panicked")),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.orders.send_replace(ShutdownSignal::Die);
        self.thread.join();
    }
}

/// Runs the server until it is told to stop or stops unexpectedly, and records the reason in
/// `ending`. Returns `None` if the server was told to stop immediately.
async fn live(
    server: &Server,
    mut orders: watch::Receiver<ShutdownSignal>,
    ending: &SharedStopReason,
) -> Option<End> {
    let mut later = orders.clone();
    // If the sender of `orders` is dropped, nothing controls the node, so the node stops
    // immediately. `shut_down` must not complete on `Die`: that signal may arrive between the polls
    // of `die` and `running`, and this function would then report a graceful shutdown.
    let shut_down = async move {
        drop(later.wait_for(|order| *order == ShutdownSignal::ShutDown).await);
    };
    let mut die = pin!(orders.wait_for(|order| *order == ShutdownSignal::Die));
    let mut running = pin!(server.run(shut_down));
    let end = poll_fn(|cx| {
        if die.as_mut().poll(cx).is_ready() {
            return Poll::Ready(None);
        }
        running.as_mut().poll(cx).map(Some)
    })
    .await;
    ending.because(match &end {
        None => "the application dropped this Node",
        Some(End::ShutDown) => "this node has been shut down",
        Some(End::Stopped(reason)) => reason,
    });
    end
}

/// Returns true if a bootstrapping node is ready. The node of a new cluster is ready when it is the
/// leader. A restarted member of a larger cluster is ready as soon as it has loaded its data.
fn is_in(status: &Status) -> bool {
    match status.role {
        _ if status.loading => false,
        Role::Waiting => false,
        Role::Candidate | Role::Follower => status.members.len() > 1,
        Role::Leader | Role::Learner | Role::Stopped => true,
    }
}

/// Returns true if a joining node is ready: it is a voter, or a learner that will not be promoted.
fn is_settled(status: &Status) -> bool {
    let own = status.members.iter().find(|member| member.node == status.node);
    match status.role {
        _ if status.loading => false,
        Role::Waiting | Role::Candidate | Role::Stopped => false,
        Role::Follower | Role::Leader => own.is_none_or(|own| own.wish.replaces().is_none()),
        Role::Learner => {
            own.is_some_and(|own| own.wish == Wish::StaysLearner || own.is_spare)
                || status.members.iter().filter(|member| member.voter).count() >= VOTERS_MAX
        }
    }
}
