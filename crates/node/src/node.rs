//! Provides the public interface of a member: starting it, opening sessions, serving peer
//! connections and shutting down.

pub mod backup;
mod bootstrap;
mod figures;
mod joining;
mod retry;
mod session;
mod settings;
pub mod shards;
mod topology;
pub mod trace;
mod tracker;
mod upload;
mod wait_for_replicas;
mod watch_stream;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::Figures;
use quorate_api::acl::{AclVersion, SharedUsers};
use quorate_api::api::AclSyncFuture;
use quorate_api::api::AdminFuture;
use quorate_api::backup::{BackupFuture, ExportOptions};
use quorate_api::error::cause::Cause;
use quorate_api::tracking::TrackingStats;
use quorate_api::versioned::watch::WatchStream;
use quorate_api::{
    AdminReply, AdminRequest, Api, Channels, Consistency, Error, Place, Session, Status,
};
use quorate_api::{OwnedCall, Topology};
use quorate_consensus::peers::{ConnectionPurpose, PeerAdmissionPolicy, Peers};
use quorate_consensus::{Group, Index};
use quorate_env::{Env, Stream};
use quorate_replica::FatalError;
use quorate_replica::observer::SimulationObserver;
use tokio::sync::oneshot;

use crate::clients::pubsub::channels::NodePubSub;
use crate::cluster::membership::joins::is_no_learner;
use crate::cluster::status::status;
use crate::context::config::Config;
use crate::context::outcome::AdminResult;
use crate::context::start_error::StartError;
use crate::driver::Driver;
use crate::driver::admission::{PeerAdmission, add_member};
use crate::driver::load;
use crate::driver::open::{self, OpenedDir};
use crate::node::bootstrap::bootstrap_together;
use crate::node::joining::{join, seek};
use crate::node::session::NodeSession;
use crate::node::watch_stream::NodeWatchStream;

/// A handle to one member of a Raft group. It is confined to one thread, and is cheap to clone.
#[derive(Clone)]
pub struct Node {
    pub(crate) driver: Rc<RefCell<Driver>>,
    pub(crate) peers: Rc<Peers>,
    has_started: Rc<Cell<bool>>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Node")
    }
}

/// The time limit for a graceful shutdown. A leader retries its leadership transfer until then.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a graceful shutdown waits for the other members to confirm the published messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a shutdown checks whether the node is drained.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Node {
    /// Opens the data directory, and blocks until the data is read. The caller must then poll
    /// [`Node::run`].
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(env: &Env, config: Config) -> Result<Self, StartError> {
        Self::start_observed(env, config, None)
    }

    /// Starts a node like [`Node::start`], without blocking other tasks on this thread.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_async(env: &Env, config: Config) -> Result<Self, StartError> {
        Self::start_async_observed(env, config, None).await
    }

    /// Starts a node like [`Node::start_async`], and attaches `observer` to its replica.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_async_observed(
        env: &Env,
        config: Config,
        observer: Option<Rc<dyn SimulationObserver>>,
    ) -> Result<Self, StartError> {
        Self::from_opened(env, load::read(env, config).await?, observer)
    }

    /// Starts a node like [`Node::start`], and attaches `observer` to its replica.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start_observed(
        env: &Env,
        config: Config,
        observer: Option<Rc<dyn SimulationObserver>>,
    ) -> Result<Self, StartError> {
        Self::from_opened(env, open::read(env, config)?, observer)
    }

    fn from_opened(
        env: &Env,
        opened: OpenedDir,
        observer: Option<Rc<dyn SimulationObserver>>,
    ) -> Result<Self, StartError> {
        let driver = Rc::new(RefCell::new(open::build(env, opened, observer)?));
        let (secret, pace) = {
            let driver = driver.borrow();
            (driver.local.config.secret.clone(), driver.local.config.pace)
        };
        let admission: Rc<dyn PeerAdmissionPolicy> = Rc::new(PeerAdmission(Rc::downgrade(&driver)));
        let inbox = driver.borrow().inbox.clone();
        let peers = Peers::new(env.clone(), secret, admission, inbox, pace);
        {
            let driver = &mut *driver.borrow_mut();
            driver.replica.connect(Rc::<Peers>::clone(&peers));
            driver.membership.addresses.peers = Some(Rc::clone(&peers));
            driver.membership.addresses.link_members(&driver.replica);
        }
        Ok(Self { driver, peers, has_started: Rc::new(Cell::new(false)) })
    }

    /// Runs the event loop until the node stops permanently, and returns the reason.
    pub async fn run(&self) -> FatalError {
        if !self.has_started.replace(true) {
            let env = self.driver.borrow().local.env.clone();
            let expected = self.driver.borrow().local.expected();
            match usize::try_from(expected) {
                Ok(nodes @ 1..) => {
                    env.tasks.spawn(Box::pin(bootstrap_together(self.clone(), nodes)));
                }
                Ok(0) | Err(_) => env.tasks.spawn(Box::pin(join(self.clone()))),
            }
            env.tasks.spawn(Box::pin(seek(self.clone())));
        }
        let mut tick = {
            let driver = self.driver.borrow();
            driver.local.env.clock.sleep(driver.local.config.pace.tick)
        };
        poll_fn(|cx| self.driver.borrow_mut().poll_turn(cx, &mut tick)).await
    }

    /// Calls `act` with mutable access to this node's components.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Driver) -> T) -> T {
        act(&mut self.driver.borrow_mut())
    }

    /// Serves an incoming connection that uses the peer protocol. If the peer opened the connection
    /// to forward an HTTP request, returns the connection for the caller to serve.
    pub async fn serve_peer(&self, stream: Box<dyn Stream>) -> Option<Box<dyn Stream>> {
        let (hello, stream) = self.peers.serve(stream).await?;
        (hello.purpose == ConnectionPurpose::Relay).then_some(stream)
    }

    /// Opens a connection for forwarding an HTTP request to the member `name`.
    ///
    /// # Errors
    /// A human-readable reason why the connection failed.
    pub async fn relay_to(&self, name: &str) -> Result<Box<dyn Stream>, String> {
        self.dial_member(name, ConnectionPurpose::Relay).await
    }

    pub(crate) async fn dial_member(
        &self,
        name: &str,
        purpose: ConnectionPurpose,
    ) -> Result<Box<dyn Stream>, String> {
        let found = self.with(|Driver { replica, membership, .. }| {
            let node = replica.members().find(name)?;
            Some((node, membership.addresses.peer_addr(replica, node)?))
        });
        let (node, addr) =
            found.filter(|(_, addr)| !addr.is_empty()).ok_or("its address is not known")?;
        self.peers.open(node, &addr, purpose).await
    }

    /// Prepares for shutdown: transfers leadership, and waits for pending writes and archive
    /// uploads.
    pub async fn drain(&self) {
        let (env, deadline, flushed) = {
            let driver = &mut *self.driver.borrow_mut();
            let ending = Error::Stopped { reason: "this node is shutting down".into() };
            driver.events.fail_all(&ending);
            driver.replica.begin_to_drain();
            driver.health.archive.begin_to_drain(&driver.replica);
            if driver.local.is_shard() {
                driver.health.gossip.hurry(driver.local.now());
            }
            driver.watchers.wake_all();
            let flushed = driver.replica.flush_before_the_end();
            let deadline = driver.local.now() + DRAIN_TIMEOUT;
            if !driver.replica.group().is_some_and(Group::is_alone) {
                driver.health.gossip.hand_over(&mut driver.replica);
            }
            driver.replica.wake();
            (driver.local.env.clone(), deadline, flushed)
        };
        let mut asked_at = env.clock.now();
        while env.clock.now() < deadline && !self.is_drained(flushed) {
            env.clock.sleep(DRAIN_POLL_INTERVAL).await;
            // Raft aborts a leadership transfer after an election timeout, so retry the transfer.
            let driver = &mut *self.driver.borrow_mut();
            if env.clock.now().since(asked_at) > driver.local.config.pace.election_timeout() {
                asked_at = env.clock.now();
                driver.health.gossip.hand_over(&mut driver.replica);
                driver.replica.wake();
            }
        }
    }

    /// Waits, possibly forever, until this member learns that its group has removed it.
    pub async fn removed(&self) {
        let mut identity_changed = self.driver.borrow().local.identity_changed.subscribe();
        while !self.was_removed() && identity_changed.changed().await.is_ok() {}
    }

    /// Stops publishing messages, and waits until the other members know that they have all
    /// messages. Otherwise those members would disconnect their subscribers. Call this after the
    /// clients have left.
    pub async fn flush_messages(&self) {
        let clock = self.with(|driver| driver.local.env.clock.clone());
        let (deadline, mut pause) = (clock.now() + FLUSH_TIMEOUT, DRAIN_POLL_INTERVAL);
        while !self.with(|it| it.channels.close(&it.replica)) && clock.now() < deadline {
            clock.sleep(pause).await;
            pause = (pause * 2).min(FLUSH_TIMEOUT / 10);
        }
    }

    /// Stops the member, and fails all pending requests.
    pub fn close(&self) {
        self.driver.borrow_mut().stop("shut down".to_owned());
    }

    /// Submits an administrative request for the leader to execute, and returns a receiver for the
    /// result.
    pub(crate) fn ask_leader(&self, request: AdminRequest) -> oneshot::Receiver<AdminResult> {
        let (reply_sender, answer) = oneshot::channel();
        let Driver { local, replica, membership, health, requests, .. } =
            &mut *self.driver.borrow_mut();
        requests.administer(local, replica, membership, health, request, reply_sender);
        answer
    }

    fn is_drained(&self, flushed: Index) -> bool {
        let driver = self.driver.borrow();
        let is_idle = driver.replica.is_idle() && !driver.must_hand_over();
        let is_archived = driver.health.archive.is_drained(&driver.replica);
        driver.replica.stopped().is_some()
            || (is_idle && is_archived && driver.replica.is_flushed(flushed))
    }

    async fn join_member(
        &self,
        id: Option<String>,
        addr: &str,
        place: Place,
    ) -> Result<AdminReply, Error> {
        let replaces = match &place {
            Place::AsItWishes | Place::Learner => None,
            Place::Of(old) => match self.driver.borrow().replica.members().find(old) {
                Some(node) => Some(node),
                None => {
                    let text = format!("no member has the name or address {old:?}");
                    return Ok(AdminReply::Refused(text));
                }
            },
        };
        let welcome = match self.peers.ask(addr, ConnectionPurpose::Probe).await {
            Ok(welcome) => welcome,
            Err(error) => {
                return Ok(AdminReply::Refused(format!(
                    "{addr} can't be reached as a peer: {error}. Start the new node first, as in: \
                     `quorate serve --id NAME --listen {addr} --data-dir DIR`"
                )));
            }
        };
        let mut info = welcome.info;
        if id.as_ref().is_some_and(|id| *id != info.name) {
            let text =
                format!("the node at {addr} has the id {:?}, not the specified id", info.name);
            return Ok(AdminReply::Refused(text));
        }
        if info.cluster.0 != 0 && info.cluster != self.driver.borrow().local.identity.cluster {
            return Ok(AdminReply::Refused(format!(
                "the node at {addr} belongs to another cluster"
            )));
        }
        if info.peer_addr.is_empty() {
            addr.clone_into(&mut info.peer_addr);
        }
        if place == Place::Learner
            && let Some(why) = self.with(|driver| is_no_learner(&driver.replica, &info))
        {
            return Ok(AdminReply::Refused(why));
        }
        info.learner |= place == Place::Learner;
        info.replaces = replaces.unwrap_or_default();
        add_member(&self.driver, info).await
    }

    fn read_log(&self, index: u64) -> Result<AdminReply, Error> {
        let driver = self.driver.borrow();
        let Some(group) = driver.replica.group() else { return Err(driver.replica.no_leader()) };
        let entry =
            group.read_log(Index(index)).map_err(|error| Error::not_applied(error.to_string()))?;
        Ok(entry.map_or_else(
            || {
                let first = group.first();
                let last = group.last().0;
                AdminReply::Refused(format!(
                    "entry {index} is not in the log, which holds {first} to {last}"
                ))
            },
            |entry| quorate_replica::describe::entry(&entry),
        ))
    }
}

impl Api for Node {
    fn open(&self) -> Box<dyn Session> {
        Box::new(NodeSession::open(&self.driver))
    }

    fn figures(&self) -> Figures {
        self.figures_with(&self.status(), &self.durations())
    }

    fn status(&self) -> Status {
        let driver = self.driver.borrow();
        status(&driver.local, &driver.replica, &driver.membership, &driver.health)
    }

    fn is_loading(&self) -> bool {
        self.driver.borrow().replica.is_loading()
    }

    fn back_up(&self, consistency: Consistency) -> BackupFuture {
        Box::pin(backup::back_up(self.clone(), consistency, backup::ConsumerKind::Client))
    }

    fn back_up_on_schedule(&self) -> BackupFuture {
        Box::pin(backup::back_up(
            self.clone(),
            Consistency::Linearizable,
            backup::ConsumerKind::Schedule,
        ))
    }

    fn export(&self, export: ExportOptions, consistency: Consistency) -> BackupFuture {
        Box::pin(backup::export(self.clone(), export, consistency))
    }

    fn free(&self, garbage: Box<dyn Send>) {
        if let Ok(driver) = self.driver.try_borrow() {
            driver.replica.free(garbage);
        }
    }

    fn roster(&self) -> Rc<SharedUsers> {
        self.driver.borrow().replica.roster()
    }

    fn catch_up(&self) -> AclSyncFuture {
        let member = self.clone();
        let mut session = self.open();
        // Any linearizable read works as a barrier. REVISIONS does not affect the keyspace hit and
        // miss statistics.
        let read = OwnedCall::new(["REVISIONS", ""]).expect("a command of the table");
        session.submit(read.as_call());
        Box::pin(async move {
            crate::context::internal_session::passed(&poll_fn(|cx| session.poll_answer(cx)).await)?;
            // A follower with a full disk lets the leader answer its reads, so it may still be
            // behind.
            if member.status().applied < session.seen_index() {
                let consequence = "the node is behind the leader, and can't confirm a login";
                return Err(Error::not_applied(Cause::node_disk_full(consequence)));
            }
            // Called for its side effect: `roster` refreshes the cached ACL users.
            drop(member.roster());
            Ok(())
        })
    }

    fn topology(&self) -> Topology {
        Topology::of(&self.status())
    }

    fn running_function(&self) -> Option<quorate_api::functions::RunningFunction> {
        self.driver.borrow().replica.running_function()
    }

    fn is_read_only_script(&self, spec: &quorate_api::Spec, args: quorate_api::Args<'_>) -> bool {
        self.driver.borrow().replica.is_read_only_script(spec, args)
    }

    fn channels(&self) -> Rc<dyn Channels> {
        let hub = self.driver.borrow().channels.clone();
        Rc::new(NodePubSub { driver: Rc::clone(&self.driver), hub })
    }

    fn tracking(&self) -> TrackingStats {
        self.driver.borrow().tracking.figures()
    }

    fn limit_tracking(&self, keys_max: usize) {
        self.driver.borrow_mut().tracking.limit_keys(keys_max);
    }

    fn revision(&self) -> i64 {
        self.driver.borrow().replica.keyspace().versioned().revision
    }

    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        Ok(Box::new(NodeWatchStream::open(&self.driver, acl_version)?))
    }

    fn administer(&self, request: AdminRequest) -> AdminFuture {
        let node = self.clone();
        Box::pin(async move {
            match request {
                AdminRequest::Join { id, addr, place } => {
                    node.retry_while_busy(|| node.join_member(id.clone(), &addr, place.clone()))
                        .await
                }
                AdminRequest::Leave { .. }
                | AdminRequest::Promote { .. }
                | AdminRequest::Demote { .. }
                | AdminRequest::SetPolicy(_) => {
                    node.retry_while_busy(|| node.administer_once(request.clone())).await
                }
                AdminRequest::ReadLog { index } => node.read_log(index),
                AdminRequest::ListLog { before, limit } => {
                    let (reply_sender, answer) = oneshot::channel();
                    // Ignore a failed send, because the client may have disconnected.
                    let done = move |excerpt| drop(reply_sender.send(excerpt));
                    node.driver.borrow().replica.list_log(before, limit, done);
                    let stopped = |_| Err(Error::not_applied("the node stopped"));
                    answer.await.unwrap_or_else(stopped).map(AdminReply::Log)
                }
                AdminRequest::ListShardLog { shard, .. } => {
                    Ok(AdminReply::Refused(format!("this node has no replica of shard {shard}")))
                }
                AdminRequest::Shards(_) => Ok(AdminReply::Refused(
                    "an embedded node does not support shards: use `quorate serve`".to_owned(),
                )),
                AdminRequest::Balance { .. } => {
                    Ok(AdminReply::Refused(shards::NO_SHARDS.to_owned()))
                }
                AdminRequest::Wait { index, replicas, timeout_ms } => Ok(AdminReply::Replicas(
                    node.wait_for_replicas(index, replicas, timeout_ms).await,
                )),
                AdminRequest::Events { after } => {
                    let (reply_sender, answer) = oneshot::channel();
                    node.with(|driver| {
                        driver.events.read_events(
                            &driver.local,
                            &driver.replica,
                            after,
                            reply_sender,
                        );
                    });
                    answer.await.unwrap_or_else(|_| Err(Error::unknown("the node stopped")))
                }
                request => node.administer_once(request).await,
            }
        })
    }
}
