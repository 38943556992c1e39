//! Implements the `Api` through which the Redis, HTTP and etcd servers access the node.
//!
//! These servers start before the node has loaded its data, which can take minutes, so that clients
//! and process supervisors can see that the node is starting. After loading, requests go to the
//! node. If the cluster is sharded, or as soon as the cluster begins its first split into shards,
//! requests go to the shard router instead.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::acl::{AclVersion, SharedUsers};
use quorate_api::api::{AclSyncFuture, AdminFuture};
use quorate_api::audit::Sender;
use quorate_api::backup::{BackupFuture, ExportOptions};
use quorate_api::channels::NoChannels;
use quorate_api::delivery::Recipient;
use quorate_api::status::Role;
use quorate_api::tracking::{Invalidations, TRACKED_KEYS_DEFAULT, Tracker, TrackingStats};
use quorate_api::versioned::first;
use quorate_api::versioned::watch::WatchStream;
use quorate_api::{
    AdminRequest, Answer, Api, Call, Channels, Consistency, Error, Figures, Session, Status,
    Transaction,
};
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_node::shards::NodeShardingRole;
use quorate_node::{Config, Node};
use quorate_shards::{Router, SessionFactory, ShardHost};
use tokio::sync::watch;

use crate::listen::ProtocolServers;

/// How often a waiting task checks whether the node has loaded its data.
pub(crate) const LOADING_PAUSE: Duration = Duration::from_millis(50);

/// The `Api` that the protocol servers use. It forwards requests to the node or the shard router,
/// and rejects them while the node is loading its data.
#[derive(Clone)]
pub(crate) struct NodeApiProxy(Rc<ApiProxyState>);

struct ApiProxyState {
    env: Env,
    node: OnceCell<Node>,
    /// Opens client sessions that the shard router takes over if the cluster becomes sharded. Set
    /// only if the node supports sharding.
    clients: OnceCell<SessionFactory>,
    may_get_shards: bool,
    /// True once the node knows whether its cluster is sharded.
    is_settled: Cell<bool>,
    /// The handle to this node's replicas of all Raft groups, and the shard router. Set once the
    /// node is sharded.
    routed: OnceCell<(ShardHost, Rc<dyn Api>)>,
    /// The maximum number of keys tracked for client-side caching. The value is saved so that a
    /// shard router that starts later gets the same limit.
    tracked_keys_max: Cell<usize>,
    is_there: watch::Sender<bool>,
    /// While true, the proxy reports that the node is loading, but still forwards requests.
    is_held: watch::Sender<bool>,
    /// The status to report while the node is loading its data.
    early: Status,
    version: &'static str,
    /// A callback that adds the protocol servers' metrics to the node's metrics.
    front_ends: OnceCell<Box<MetricsCallback>>,
}

type MetricsCallback = dyn Fn(&mut Figures);

impl NodeApiProxy {
    /// Creates the proxy for a node that will start with `config` but has not loaded its data.
    pub(crate) fn new(env: &Env, config: &Config) -> Self {
        let early = Status {
            id: config.id.clone(),
            addr: config.client_addr.clone(),
            role: Role::Waiting,
            loading: true,
            // The cluster's stored default for `always_primary` is not loaded yet, so derive the
            // value from this node's configuration.
            is_always_primary: config.always_primary
                || (config.inherits_always_primary && config.initial_always_primary),
            engine: config.cellar.kind().name(),
            ..Status::default()
        };
        let (node, is_there) = (OnceCell::new(), watch::Sender::new(false));
        Self(Rc::new(ApiProxyState {
            env: env.clone(),
            node,
            clients: OnceCell::new(),
            may_get_shards: config.sharding != NodeShardingRole::Unsupported,
            is_settled: Cell::new(false),
            routed: OnceCell::new(),
            tracked_keys_max: Cell::new(TRACKED_KEYS_DEFAULT),
            is_there,
            is_held: watch::Sender::new(false),
            early,
            version: config.version,
            front_ends: OnceCell::new(),
        }))
    }

    /// Attaches `node`, which has loaded its data, and wakes the tasks that wait for the node.
    pub(crate) fn starts(&self, node: Node) {
        if self.0.may_get_shards {
            self.0.clients.get_or_init(|| SessionFactory::new(&self.0.env, node.clone()));
        }
        assert!(self.0.node.set(node).is_ok(), "a member starts once");
        self.settle();
        self.0.is_there.send_replace(true);
    }

    /// Adds the metrics of the Redis, HTTP and etcd servers to the metrics that this proxy reports.
    /// The proxy holds weak references to the servers, because the servers hold the proxy.
    pub(crate) fn count_in(&self, protocol_servers: &ProtocolServers) {
        let (resp, http) =
            (Rc::downgrade(&protocol_servers.resp), Arc::downgrade(&protocol_servers.http));
        let etcd = Rc::downgrade(&protocol_servers.etcd);
        let describe = move |figures: &mut Figures| {
            resp.upgrade().into_iter().for_each(|resp| resp.describe(figures));
            http.upgrade().into_iter().for_each(|http| http.describe(figures));
            etcd.upgrade().into_iter().for_each(|etcd| etcd.describe(figures));
        };
        assert!(self.0.front_ends.set(Box::new(describe)).is_ok(), "a member has one of each");
    }

    /// Returns the node, or `None` while the node is loading its data.
    pub(crate) fn node(&self) -> Option<&Node> {
        self.0.node.get()
    }

    /// Returns the opener of client sessions that a shard router can take over. Returns `None`
    /// while the node is loading its data, or if the node does not support sharding.
    pub(crate) fn clients(&self) -> Option<&SessionFactory> {
        self.0.clients.get()
    }

    /// Returns true once the node knows whether its cluster is sharded.
    #[inline]
    fn is_settled(&self) -> bool {
        self.0.is_settled.get() || self.settle()
    }

    /// If the node is sharded, starts its shard replicas and the shard router, unless they are
    /// already running. Returns false if the node does not know yet whether its cluster is sharded.
    #[cold]
    fn settle(&self) -> bool {
        let Some((node, shards)) = self.node().and_then(|it| Some((it, it.shards()?))) else {
            return false;
        };
        if let Some(clients) = self.0.clients.get().filter(|_| shards > 0) {
            self.0.routed.get_or_init(|| {
                let machine = ShardHost::start(&self.0.env, node.clone());
                let router = Router::start(clients, machine.clone());
                router.limit_tracking(self.0.tracked_keys_max.get());
                (machine, router)
            });
        }
        self.0.is_settled.set(true);
        true
    }

    /// Returns the shard router if it is running, and otherwise the node. Returns `None` while the
    /// node is loading its data.
    #[inline]
    fn api(&self) -> Option<&dyn Api> {
        let routed = self.is_settled().then(|| self.0.routed.get()).flatten();
        routed.map(|(_, router)| &**router).or_else(|| self.node().map(|node| node as _))
    }

    /// Opens a session, or returns `None` while the node is loading its data.
    fn open_session(&self) -> Option<Box<dyn Session>> {
        self.0.clients.get().map(SessionFactory::open).or_else(|| self.node().map(Api::open))
    }

    /// Returns the handle to this node's replicas of all Raft groups, or `None` if the node is not
    /// sharded.
    pub(crate) fn machine(&self) -> Option<&ShardHost> {
        self.settle();
        self.0.routed.get().map(|(machine, _)| machine)
    }

    /// Waits, possibly forever, until the cluster is sharded or has begun its first split into
    /// shards.
    pub(crate) async fn with_shards(&self) -> &ShardHost {
        self.started().await;
        if let Some(node) = self.node() {
            node.gets_shards().await;
        }
        match self.machine() {
            Some(machine) => machine,
            None => std::future::pending().await,
        }
    }

    /// Waits until the node has loaded its data.
    pub(crate) async fn started(&self) {
        // The sender lives as long as `self`, so this can't fail.
        drop(self.0.is_there.subscribe().wait_for(|is_there| *is_there).await);
    }

    /// Makes clients see a loading node, for [`crate::Server::hold_clients`]. Returns the task that
    /// runs `setup`, and admits clients when `setup` completes or `limit` has passed since the data
    /// was loaded.
    pub(crate) fn hold_during(
        &self,
        limit: Duration,
        setup: impl Future<Output = ()> + 'static,
    ) -> Task {
        self.0.is_held.send_replace(true);
        let member = self.clone();
        Box::pin(async move {
            let expiry = async {
                while member.api().is_none_or(Api::is_loading) {
                    member.0.env.clock.sleep(LOADING_PAUSE).await;
                }
                member.0.env.clock.sleep(limit).await;
                tracing::warn!("serving clients, although some settings are not stored yet");
                member.0.is_held.send_replace(false);
                std::future::pending::<()>().await;
            };
            first(setup, expiry).await;
            member.0.is_held.send_replace(false);
        })
    }

    pub(crate) fn is_held(&self) -> bool {
        *self.0.is_held.borrow()
    }

    /// Waits until the node has loaded its data, and `Server::hold_clients` does not delay clients.
    pub(crate) async fn admits_clients(&self) {
        self.started().await;
        // The sender lives as long as `self`, so this can't fail.
        drop(self.0.is_held.subscribe().wait_for(|is_held| !*is_held).await);
    }
}

impl Api for NodeApiProxy {
    fn open(&self) -> Box<dyn Session> {
        match self.is_settled().then(|| self.open_session()).flatten() {
            Some(session) => session,
            None => Box::new(PendingSession {
                member: self.clone(),
                refused: 0,
                why: Error::loading(),
                consistency: None,
                acl_version: None,
                sender: None,
                accepts_encoded: false,
                session: None,
            }),
        }
    }

    fn status(&self) -> Status {
        let mut status = self.api().map_or_else(|| self.0.early.clone(), Api::status);
        status.loading |= self.is_held();
        status
    }

    fn is_loading(&self) -> bool {
        self.api().is_none_or(Api::is_loading) || self.is_held()
    }

    fn administer(&self, request: AdminRequest) -> AdminFuture {
        match (self.api(), self.0.clients.get().filter(|_| self.0.routed.get().is_none())) {
            (_, Some(clients)) => clients.administer(request),
            (Some(api), None) => api.administer(request),
            (None, None) => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn roster(&self) -> Rc<SharedUsers> {
        self.api().map_or_else(Rc::default, Api::roster)
    }

    fn catch_up(&self) -> AclSyncFuture {
        match self.api() {
            Some(api) => api.catch_up(),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn topology(&self) -> quorate_api::Topology {
        self.api().map_or_else(|| quorate_api::Topology::of(&self.0.early), Api::topology)
    }

    fn running_function(&self) -> Option<quorate_api::functions::RunningFunction> {
        self.api()?.running_function()
    }

    fn is_read_only_script(&self, spec: &quorate_api::Spec, args: quorate_api::Args<'_>) -> bool {
        self.api().is_some_and(|api| api.is_read_only_script(spec, args))
    }

    fn channels(&self) -> Rc<dyn Channels> {
        self.api().map_or_else(|| Rc::new(NoChannels) as _, Api::channels)
    }

    fn tracking(&self) -> TrackingStats {
        self.api().map(Api::tracking).unwrap_or_default()
    }

    fn limit_tracking(&self, keys_max: usize) {
        self.0.tracked_keys_max.set(keys_max);
        if let Some(api) = self.api() {
            api.limit_tracking(keys_max);
        }
    }

    fn revision(&self) -> i64 {
        self.api().map_or(0, Api::revision)
    }

    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        self.api().ok_or_else(Error::loading)?.watch(acl_version)
    }

    fn free(&self, garbage: Box<dyn Send>) {
        if let Some(node) = self.node() {
            node.free(garbage);
        }
    }

    fn figures(&self) -> Figures {
        let early = || Figures::of(&self.0.early, self.0.version);
        let mut figures = self.api().map_or_else(early, Api::figures);
        self.0.front_ends.get().into_iter().for_each(|describe| describe(&mut figures));
        figures
    }

    fn export(&self, export: ExportOptions, consistency: Consistency) -> BackupFuture {
        match self.api() {
            Some(api) => api.export(export, consistency),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn back_up_on_schedule(&self) -> BackupFuture {
        match self.api() {
            Some(api) => api.back_up_on_schedule(),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }

    fn back_up(&self, consistency: Consistency) -> BackupFuture {
        match self.api() {
            Some(api) => api.back_up(consistency),
            None => Box::pin(std::future::ready(Err(Error::loading()))),
        }
    }
}

/// A session opened before the node has loaded its data or knows whether its cluster is sharded.
/// The session rejects requests until the node has loaded its data and knows the answer.
/// Afterwards, the session forwards requests to an inner session.
struct PendingSession {
    member: NodeApiProxy,
    /// The number of rejected requests whose errors the caller has not polled yet. These errors are
    /// returned before any reply from the inner session.
    refused: usize,
    why: Error,
    consistency: Option<Consistency>,
    acl_version: Option<AclVersion>,
    sender: Option<Sender>,
    accepts_encoded: bool,
    session: Option<Box<dyn Session>>,
}

impl PendingSession {
    /// Returns the inner session, opening it if necessary, or `None` while the node is loading.
    fn opened(&mut self) -> Option<&mut Box<dyn Session>> {
        if self.session.is_none() {
            let session = self.session.insert(self.member.open_session()?);
            session.set_consistency(self.consistency);
            self.sender.take().into_iter().for_each(|sender| session.act_as(sender));
            self.acl_version.into_iter().for_each(|acl_version| session.act_under(acl_version));
            if self.accepts_encoded {
                session.accept_encoded();
            }
        }
        self.session.as_mut()
    }

    /// Returns the inner session, or `None` until the node knows whether its cluster is sharded.
    /// Requests could otherwise write keys to the root (metadata) group of a sharded cluster.
    fn session(&mut self) -> Option<&mut Box<dyn Session>> {
        if self.member.is_settled() {
            return self.opened();
        }
        if let Some(node) = self.member.node() {
            self.why = node.why_it_waits();
        }
        None
    }
}

impl Session for PendingSession {
    fn submit(&mut self, call: Call<'_>) {
        match self.session() {
            Some(session) => session.submit(call),
            None => self.refused += 1,
        }
    }

    fn transact(&mut self, transaction: Transaction) {
        match self.session() {
            Some(session) => session.transact(transaction),
            None => self.refused += 1,
        }
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        if self.refused > 0 {
            self.refused -= 1;
            return Poll::Ready(Err(self.why.clone()));
        }
        // Without an inner session, no request is outstanding, so no waker needs registering.
        self.session.as_mut().map_or(Poll::Pending, |session| session.poll_answer(cx))
    }

    fn outstanding(&self) -> usize {
        self.refused + self.session.as_ref().map_or(0, |session| session.outstanding())
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.consistency = consistency;
        if let Some(session) = &mut self.session {
            session.set_consistency(consistency);
        }
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        self.opened().ok_or_else(Error::loading)?.track(queue)
    }

    fn act_as(&mut self, sender: Sender) {
        match &mut self.session {
            Some(session) => session.act_as(sender),
            None => self.sender = Some(sender),
        }
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.acl_version = Some(acl_version);
        if let Some(session) = &mut self.session {
            session.act_under(acl_version);
        }
    }

    fn accept_encoded(&mut self) {
        self.accepts_encoded = true;
        if let Some(session) = &mut self.session {
            session.accept_encoded();
        }
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        self.session.as_ref().map_or(Duration::ZERO, |session| session.execution_time(answers_ago))
    }

    fn seen_index(&self) -> u64 {
        self.session.as_ref().map_or(0, |session| session.seen_index())
    }

    fn is_waiting(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_waiting())
    }

    fn may_be_served(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.may_be_served())
    }

    fn is_for_worker(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_for_worker())
    }

    fn resume(&mut self) {
        if let Some(session) = &mut self.session {
            session.resume();
        }
    }

    fn set_recipient(&mut self, recipient: Arc<dyn Recipient>) {
        if let Some(session) = self.session() {
            session.set_recipient(recipient);
        }
    }

    fn withdraw(&mut self) {
        if let Some(session) = &mut self.session {
            session.withdraw();
        }
    }

    fn discard(&mut self) {
        if let Some(session) = &mut self.session {
            session.discard();
        }
    }

    fn cut_short(&mut self) {
        if let Some(session) = &mut self.session {
            session.cut_short();
        }
    }
}
