//! Defines [`Server`], which opens a node's listeners, starts the node and its protocol servers,
//! and shuts them down.

mod clients;
mod listeners;

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use quorate_api::acl::{SharedUsers, Users, digest};
use quorate_api::audit::{Audit, Category, Outcome, Record};
use quorate_api::buffers::Pool;
use quorate_api::load::{Load, LoadByUser};
use quorate_api::versioned::first;
use quorate_api::{Api, Handle, handle};
use quorate_env::Env;
use quorate_env::io_threads::IoThreads;
use quorate_env::mux::Protocol;
use quorate_env::tasks::Task;
use quorate_http::{CertificateProvider, MountRequest, Pipe};
use quorate_node::shards::NodeShardingRole;
use quorate_node::{Config, Node, Passwords, Secret, StartError};
use quorate_resp::ConfigParameter;
use quorate_tls::MemberCipher;
use tokio::sync::{mpsc, oneshot, watch};

use self::clients::{DRAIN_TIME_MAX, REMOVAL_DRAIN_TIME};
use self::listeners::{
    BoundListener, beside, bind, bound_hosts, find_addrs, separate_http_port, way_out,
};
use crate::advice::{translate, translate_start_error};
use crate::audit::members;
use crate::keep_alive::TcpKeepAliveSetting;
use crate::listen::{self, Listen, ProtocolServers};
use crate::member::{LOADING_PAUSE, NodeApiProxy};
use crate::pacer::TaskThrottle;
use crate::places::ConnectionLimits;
use crate::{etcd, front_threads, live_settings, warnings};

/// The configuration of a [`Server`].
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The node's configuration. If its client or peer address is empty, the server uses the
    /// address of the corresponding listener.
    pub node: Config,
    /// The listeners to open. A server without listeners is accessible only within the process, for
    /// example through [`Server::handle`].
    pub listeners: Vec<Listen>,
    /// The client password, or `None` to require no password. Once `ACL SETUSER` has modified the
    /// user `default`, that user's passwords override this setting. The rule `nopass` does not.
    pub password: Option<String>,
    /// The maximum number of concurrent Redis client connections.
    pub connections_max: usize,
    /// Host names that HTTP clients may use for this node, in addition to IP addresses, `localhost`
    /// and the node's advertised addresses.
    pub http_hosts: Vec<String>,
}

impl ServerConfig {
    /// Returns the default configuration for a node named `id` that stores its data in `data_dir`.
    /// The configuration has no listeners.
    pub fn new(id: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            node: Config::new(id, data_dir),
            listeners: Vec::new(),
            password: None,
            connections_max: quorate_api::limits::CONNECTIONS_MAX,
            http_hosts: Vec::new(),
        }
    }
}

/// The error returned when a [`Server`] fails to start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The server cannot listen on one of its addresses.
    #[error("can't listen on {addr}: {source}; {}", way_out(.addr, .source))]
    Listen {
        /// The address that could not be bound.
        addr: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The node failed to start, for example because its data directory is in use.
    #[error("{}", translate(.0.to_string()))]
    Node(StartError),
}

impl From<StartError> for ServeError {
    fn from(error: StartError) -> Self {
        Self::Node(error)
    }
}

/// The reason why [`Server::run`] returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The server shut down gracefully on request, after transferring leadership and completing the
    /// requests in progress.
    ShutDown,
    /// The node stopped without a shutdown request, and cannot continue. Contains the reason.
    Stopped(String),
}

/// A node and its listeners, running on the current thread in any executor that the node's [`Env`]
/// supports. To run a node on a dedicated thread without providing an executor, use
/// [`crate::Builder`].
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = quorate::ServerConfig::new("n1", "data/n1");
/// config.node.entrance = quorate::JoinMode::Bootstrap;
/// config.listeners = vec![quorate::Listen::all("127.0.0.1:7400")];
/// let server = quorate::Server::start(&quorate::env::real::env(), config)?;
/// let handle = server.handle(); // for any thread
/// let stop = server.run(std::future::pending()).await;
/// # let _ = (handle, stop);
/// # Ok(())
/// # }
/// ```
pub struct Server {
    env: Env,
    host: HostKind,
    node: Node,
    member: NodeApiProxy,
    resp: Rc<quorate_resp::PerThreadServer>,
    http: HttpServerHandle,
    handle: Handle,
    addrs: Vec<String>,
    /// Counts the blocking pops of `Store` handles, for which a shutdown waits. Each pop holds a
    /// clone until its element has reached the caller or has been pushed back to its key.
    pub(crate) pops: Rc<()>,
    /// Sending on this channel, or dropping the sender, closes the listeners.
    listening: watch::Sender<()>,
    /// Dropping this sender stops the server's background tasks.
    _serving: watch::Sender<()>,
}

/// The HTTP server, and the state needed to shut it down gracefully.
struct HttpServerHandle {
    server: Arc<quorate_http::Server>,
    shutdown: watch::Sender<bool>,
    /// The number of open HTTP connections, including gRPC connections.
    open: Rc<Cell<usize>>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Server({})", self.addrs.join(", "))
    }
}

/// The maximum number of HTTP requests queued for an in-process connection to the Redis server.
const PIPES_MAX: usize = quorate_api::limits::CONNECTIONS_MAX;

/// The kind of program that runs a server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HostKind {
    /// An application that embeds the node. Error messages recommend the library's methods instead
    /// of the binary's commands.
    Application,
    Binary,
    /// The simulator, which has no HTTP clients and is faster without the HTTP background tasks.
    Simulator,
}

/// Fills in the parts of the node's configuration that the server provides: the advertised
/// addresses, TLS between members, the pool of client buffers, and the per-user load statistics.
/// Returns the passwords that admit new nodes. The caller must update these passwords whenever the
/// ACL users change.
fn complete_config(
    env: &Env,
    node: &mut Config,
    bound: &[BoundListener],
    password: Option<&str>,
) -> Result<Passwords, ServeError> {
    find_addrs(node, bound);
    let for_nodes = Passwords::loading(password.map(|password| digest(password.as_bytes())));
    node.secret = encrypting(env, node.secret.clone())?.or_passwords(for_nodes.clone());
    // Create a new buffer pool and new load statistics. Otherwise, nodes whose configurations were
    // cloned from one value would share them.
    node.buffers = Pool::default();
    node.ledger = LoadByUser::default();
    node.buffers.set_max_memory(node.max_memory_bytes);
    Ok(for_nodes)
}

/// Returns the task that disconnects stalled clients to free buffer memory that other clients need.
fn supervise_buffers(env: &Env, node: &Config) -> Task {
    let (clock, pool, ledger) = (Arc::clone(&env.clock), node.buffers.clone(), node.ledger.clone());
    let eviction = Load { evictions: 1, ..Load::default() };
    Box::pin(async move {
        let sleep = |pause| clock.sleep(pause);
        pool.supervise(sleep, |user| ledger.record(user, eviction, clock.now().0)).await;
    })
}

impl Server {
    /// Opens the listeners, loads the data directory and starts serving. Blocks until all data is
    /// loaded. The caller must then poll [`Server::run`].
    ///
    /// The listeners are opened first, so the data directory is not modified if a port is in use.
    ///
    /// # Errors
    /// Returns a [`ServeError`] if a listener cannot be opened or the node fails to start.
    pub fn start(env: &Env, config: ServerConfig) -> Result<Self, ServeError> {
        let (node, server) = Self::listen(env, config, Audit::default(), HostKind::Application)?;
        Ok(server(Node::start(env, node).map_err(translate_start_error)?))
    }

    /// Starts a server like [`Server::start`], but calls `start` to create the node. The simulator
    /// uses this function to observe its nodes.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Server::start`].
    #[doc(hidden)]
    pub fn start_with(
        env: &Env,
        config: ServerConfig,
        start: impl FnOnce(Config) -> Result<Node, StartError>,
    ) -> Result<Self, ServeError> {
        let (node, server) = Self::listen(env, config, Audit::default(), HostKind::Simulator)?;
        Ok(server(start(node)?))
    }

    /// Starts a server like [`Server::start`], but without blocking the calling thread. While the
    /// data is loading, clients receive an error that says so.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Server::start`].
    pub async fn start_async(env: &Env, config: ServerConfig) -> Result<Self, ServeError> {
        Self::start_audited(env, config, Audit::default()).await
    }

    /// Starts a server like [`Server::start_async`], and enables the audit log. Create `audit` with
    /// [`crate::AuditLog::open`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Server::start`].
    pub async fn start_audited(
        env: &Env,
        config: ServerConfig,
        audit: Audit,
    ) -> Result<Self, ServeError> {
        let (node, server) = Self::listen(env, config, audit, HostKind::Application)?;
        Ok(server(Node::start_async(env, node).await.map_err(translate_start_error)?))
    }

    /// Starts a server like [`Server::start_audited`], but its error messages recommend the
    /// binary's commands instead of the library's methods.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Server::start`].
    #[doc(hidden)]
    pub async fn start_in_binary(
        env: &Env,
        config: ServerConfig,
        audit: Audit,
    ) -> Result<Self, ServeError> {
        let (node, server) = Self::listen(env, config, audit, HostKind::Binary)?;
        Ok(server(Node::start_async(env, node).await?))
    }

    /// Opens the listeners and starts the protocol servers. Returns the node's completed
    /// configuration, and a closure that builds the `Server` once the caller has started the node.
    fn listen(
        env: &Env,
        config: ServerConfig,
        audit: Audit,
        host: HostKind,
    ) -> Result<(Config, impl FnOnce(Node) -> Self), ServeError> {
        let ServerConfig { mut node, listeners, password, connections_max, mut http_hosts } =
            config;
        let (bound, for_probes) = bind(env, listeners, &node)?;
        let for_nodes = complete_config(env, &mut node, &bound, password.as_deref())?;
        http_hosts.extend([node.client_addr.clone(), node.peer_addr.clone()]);
        let (capacity, clients) = capacity_for(env, &node, connections_max);
        let (member, keep_alive) = (NodeApiProxy::new(env, &node), TcpKeepAliveSetting::default());
        let api: Rc<dyn Api> = Rc::new(member.clone());
        let (handle, for_clients) = (handle_for(env, &api), Rc::clone(&capacity));
        let options = quorate_resp::Options {
            password: password.clone(),
            connections_max: clients,
            raise_file_limit: Some(Rc::new(move |clients| for_clients.make_for(clients, true))),
            settings: settings(&node, &bound, &member, &keep_alive),
            audit: audit.clone(),
            certificates: Some(certificates(env, &node)),
            ..resp_options(&node)
        };
        let resp = quorate_resp::PerThreadServer::new(Rc::clone(&api), env.clone(), options);
        let (http_shutdown, shutdown) = watch::channel(false);
        let (mount, mounted) = etcd::mount();
        let (http_users, users) = watch::channel(Arc::default());
        let (pipes, opened) = mpsc::channel(PIPES_MAX);
        let options = quorate_http::Options {
            password: password.clone(),
            users: Some(users),
            hosts: http_hosts,
            shutdown: Some(shutdown),
            pipes: Some(pipes),
            mount: Some(mount),
            ..http_options(env, &node, &audit)
        };
        let mut tasks = warnings::of(&options, &handle, env);
        tasks.push(supervise_buffers(env, &node));
        let io_threads = IoThreads::start(&env.tasks, node.io_threads).map_err(StartError::Io)?;
        let protocol_servers = ProtocolServers {
            member: member.clone(),
            resp: Rc::clone(&resp),
            etcd: etcd::server(api, env, &node, &options, separate_http_port(&bound)),
            http: Arc::new(quorate_http::Server::new(handle.clone(), options)),
            http_open: Rc::default(),
            keep_alive,
            capacity,
            throttle: pacer_for(env, &node),
            io_threads: io_threads.into(),
            audit: audit.clone(),
            is_for_probes: false,
        };
        member.count_in(&protocol_servers);
        let ports = || bound.iter().chain(&for_probes);
        if host != HostKind::Simulator && ports().any(|(listen, _)| listen.takes(Protocol::Http)) {
            tasks.extend(tasks_for_http(env, &protocol_servers, opened, mounted));
        }
        let addrs = ports().map(|(_, listener)| listener.local_addr()).collect();
        let listening = accept_all(env, bound, for_probes, &protocol_servers);
        let (env, start) = (env.clone(), start_record(&node));
        tasks.extend(task_for_shards(&env, &node, &protocol_servers));
        let ProtocolServers { http, http_open, etcd, .. } = protocol_servers;
        let http = HttpServerHandle { server: http, shutdown: http_shutdown, open: http_open };
        let server = move |node: Node| {
            tasks.extend(show_users(&env, &node, password, http_users, for_nodes));
            member.starts(node.clone());
            let changes = node.topology_changes();
            tasks.push(Box::pin(follow_topology(changes, Rc::clone(&resp), etcd)));
            tasks.extend(begin_audit(&env, &node, audit, start));
            let _serving = spawn_all(&env, tasks);
            let pops = Rc::default();
            Self { env, host, node, member, resp, http, handle, addrs, pops, listening, _serving }
        };
        Ok((node, server))
    }

    /// Returns the listen addresses in the order in which they were configured, with port 0
    /// replaced by the actual port. The Unix socket and then the metrics listener come last.
    pub fn addrs(&self) -> &[String] {
        &self.addrs
    }

    /// Returns a handle through which other threads can send requests to the node.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Returns the underlying node. `quorate demo` uses it to trace the node's activity.
    #[doc(hidden)]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the Redis and HTTP servers, so that the binary can manage their settings.
    #[doc(hidden)]
    pub fn front_ends(&self) -> (Rc<quorate_resp::PerThreadServer>, Arc<quorate_http::Server>) {
        (Rc::clone(&self.resp), Arc::clone(&self.http.server))
    }

    /// Returns the node's [`Api`], for opening sessions on the server's own thread.
    pub fn api(&self) -> Rc<dyn Api> {
        Rc::new(self.member.clone())
    }

    /// Runs the node until the `shutdown` future completes or the node is forced to stop. On
    /// shutdown, the node transfers leadership and completes the requests in progress before this
    /// method returns.
    pub async fn run(&self, shutdown: impl Future<Output = ()>) -> End {
        let of_shards = async { self.member.with_shards().await.ended().await };
        // A node stops shortly after its removal from the cluster, so begin to close its client
        // connections gracefully as soon as it is removed. Otherwise, commands in progress would
        // have unknown outcomes, and their popped elements and messages would be lost.
        let removal = async {
            self.node.removed().await;
            self.stop_serving(REMOVAL_DRAIN_TIME).await;
            std::future::pending().await
        };
        let mut living = pin!(first(self.live(), first(of_shards, removal)));
        let mut ending = pin!(async {
            shutdown.await;
            tracing::info!("shutting down");
            let machine = self.member.machine();
            match machine {
                Some(machine) => machine.drain().await,
                None => self.node.drain().await,
            }
            self.stop_serving(DRAIN_TIME_MAX).await;
            if let Some(machine) = machine {
                machine.close().await;
            }
            self.node.close();
        });
        poll_fn(|cx| {
            if let Poll::Ready(reason) = living.as_mut().poll(cx) {
                return Poll::Ready(End::Stopped(match self.host {
                    HostKind::Application => translate(reason).into_owned(),
                    HostKind::Binary | HostKind::Simulator => reason,
                }));
            }
            ending.as_mut().poll(cx).map(|()| End::ShutDown)
        })
        .await
    }

    /// Runs the node until it is forced to stop, and returns the reason.
    ///
    /// The node runs in a separate task. Running the node in the future passed to `block_on` would
    /// cost a system call for each message, because tokio polls the sockets once more before it
    /// resumes that future.
    async fn live(&self) -> String {
        let (node, (mut stopped, reason)) = (self.node.clone(), oneshot::channel());
        self.env.tasks.spawn(Box::pin(async move {
            let mut running = pin!(node.run());
            let ended = poll_fn(|cx| match stopped.poll_closed(cx) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => running.as_mut().poll(cx).map(Some),
            });
            if let Some(stop) = ended.await {
                drop(stopped.send(stop.0));
            }
        }));
        // The sender is dropped only if the task panics, and the panic has already been reported.
        reason.await.unwrap_or_else(|_| "the node has panicked".to_owned())
    }
}

/// Spawns `tasks`, which run until the returned sender is dropped.
fn spawn_all(env: &Env, tasks: Vec<Task>) -> watch::Sender<()> {
    let held = watch::Sender::new(());
    for task in tasks {
        env.tasks.spawn(Box::pin(while_held(held.subscribe(), task)));
    }
    held
}

/// Returns a handle for other threads, and spawns the task that serves the handle's requests.
fn handle_for(env: &Env, api: &Rc<dyn Api>) -> Handle {
    let (handle, requests) = handle::channel();
    let tasks = Arc::clone(&env.tasks);
    let spawn = move |task| tasks.spawn(task);
    env.tasks.spawn(Box::pin(handle::serve(Rc::clone(api), requests, spawn)));
    handle
}

fn tasks_for_http(
    env: &Env,
    protocol_servers: &ProtocolServers,
    pipes: mpsc::Receiver<Pipe>,
    mounted: mpsc::Receiver<MountRequest>,
) -> [Task; 5] {
    [
        Box::pin(protocol_servers.http.keep_history()),
        listen::accept_pipes(env, pipes, protocol_servers),
        listen::dial_members(env, protocol_servers),
        listen::note_denials(protocol_servers),
        etcd::serve_gateway(env, mounted, protocol_servers),
    ]
}

/// Accepts connections on all listeners, until the returned sender sends or is dropped.
fn accept_all(
    env: &Env,
    bound: Vec<BoundListener>,
    for_probes: Option<BoundListener>,
    protocol_servers: &ProtocolServers,
) -> watch::Sender<()> {
    let listening = watch::Sender::new(());
    let beside = beside(env, &bound);
    let for_clients = bound.into_iter().chain(beside).map(|port| (port, false));
    for ((listen, listener), is_for_probes) in for_clients.chain(for_probes.map(|it| (it, true))) {
        let protocol_servers = ProtocolServers { is_for_probes, ..protocol_servers.clone() };
        let accepting = listen::accept(env.clone(), listen, listener, protocol_servers);
        env.tasks.spawn(Box::pin(while_held(listening.subscribe(), accepting)));
    }
    listening
}

/// If the audit log is enabled, logs the `start` record and returns the task that logs membership
/// changes and flushes.
fn begin_audit(env: &Env, node: &Node, audit: Audit, start: Record) -> Option<Task> {
    audit.note(Outcome::Ok, || start);
    let clock = Arc::clone(&env.clock);
    audit.is_on().then(|| Box::pin(members::follow(node.clone(), audit, clock)) as Task)
}

/// Returns the audit record for the start of the node.
fn start_record(config: &Config) -> Record {
    let action = if config.unlock { "start-unlocked" } else { "start" };
    Record::new(Category::Start, action).with(format!("version {}", config.version))
}

/// Sets the configured password on the node, and publishes the node's ACL users now and after every
/// change: on the channel `shown` for the protocol servers, and in `for_nodes` as the passwords for
/// handshakes between nodes. `for_nodes` is first updated once the node has loaded its users. If
/// the node is still loading, the returned task waits for that.
fn show_users(
    env: &Env,
    node: &Node,
    password: Option<String>,
    shown: watch::Sender<Arc<Users>>,
    for_nodes: Passwords,
) -> Option<Task> {
    let roster = node.roster();
    let own = password.map(|password| {
        roster.set_password(password.as_bytes());
        digest(password.as_bytes())
    });
    follow_users(&roster, move |users| drop(shown.send_replace(users)));
    let follow = move || {
        follow_users(&roster, move |users| {
            for_nodes.set(users.passwords_for_nodes(own.as_deref()));
        });
    };
    if !node.is_loading() {
        follow();
        return None;
    }
    let (clock, node) = (env.clock.clone(), node.clone());
    Some(Box::pin(async move {
        while node.is_loading() {
            clock.sleep(LOADING_PAUSE).await;
        }
        follow();
    }))
}

/// Calls `publish` with the users of `roster`, now and after every change.
fn follow_users(roster: &Rc<SharedUsers>, publish: impl Fn(Arc<Users>) + 'static) {
    publish(roster.users());
    let weak = Rc::downgrade(roster);
    roster.listen(move || weak.upgrade().into_iter().for_each(|roster| publish(roster.users())));
}

/// Returns the Redis server's options that derive from the node's configuration.
fn resp_options(node: &Config) -> quorate_resp::Options {
    quorate_resp::Options {
        tap: node.tap.clone(),
        buffers: node.buffers.clone(),
        is_unlocked: node.unlock,
        version: node.version.to_owned(),
        master_name: node.master_name.clone(),
        is_cluster_mode: node.cluster_mode,
        consistency: node.consistency,
        ..quorate_resp::Options::default()
    }
}

/// Returns the HTTP server's options that derive from the node's configuration.
fn http_options(env: &Env, node: &Config, audit: &Audit) -> quorate_http::Options {
    quorate_http::Options {
        tap: node.tap.clone(),
        is_unlocked: node.unlock,
        consistency: node.consistency,
        audit: audit.clone(),
        certificates: Some(certificates(env, node)),
        clock: Some(Arc::clone(&env.clock)),
        txn_limits: quorate_api::versioned::TxnLimits::new(node.txn_ops_max),
        env: Some(env.clone()),
        buffers: node.buffers.clone(),
        session_keys: match node.secret.is_empty() {
            true => Vec::new(),
            false => node.secret.keys_for("quorate session 1"),
        },
        ..quorate_http::Options::new(node.version)
    }
}

/// Reports topology changes to the Redis and etcd servers, which direct clients to other nodes.
async fn follow_topology(
    mut changes: watch::Receiver<()>,
    resp: Rc<quorate_resp::PerThreadServer>,
    etcd: Rc<quorate_etcd::Server>,
) {
    loop {
        resp.topology_changed();
        etcd.topology_changed();
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns a task that waits until the node is sharded, and then tracks shard changes and runs the
/// additional threads for Redis connections. Returns `None` if the node does not support sharding.
fn task_for_shards(env: &Env, node: &Config, protocol_servers: &ProtocolServers) -> Option<Task> {
    if node.sharding == NodeShardingRole::Unsupported {
        return None;
    }
    let count = node.front_thread_count(env.tasks.usage().map(|usage| usage.cores));
    let following = follow_shards(protocol_servers, count);
    let (member, resp) = (protocol_servers.member.clone(), Rc::clone(&protocol_servers.resp));
    let running = front_threads::run(env.clone(), member, resp, count);
    Some(Box::pin(first(following, async {
        running.await;
        std::future::pending::<()>().await;
    })))
}

/// Returns a task that, once the node is sharded, reserves file descriptors for the shards and
/// notifies the Redis server of shard leader changes.
fn follow_shards(protocol_servers: &ProtocolServers, front_threads: usize) -> Task {
    let ProtocolServers { member, capacity, resp, .. } = protocol_servers.clone();
    Box::pin(async move {
        let machine = member.with_shards().await;
        capacity.make_for_shards(machine.members().len());
        let mut changes = machine.changes();
        while changes.changed().await.is_ok() {
            capacity.make_for_shards(machine.members().len());
            resp.topology_changed();
            let shards = usize::from(machine.layout().map_or(0, |layout| layout.map.count()));
            // Each additional thread for Redis clients opens its own connections to the shards on
            // other nodes. The `+ 1` covers the descriptors of the thread's executor.
            let lacking = shards.saturating_sub(machine.members().len());
            capacity.make_for_links(lacking + front_threads * (lacking + 1));
        }
    })
}

/// Runs `task` until it completes, or until the sender of `held` sends or is dropped.
async fn while_held(mut held: watch::Receiver<()>, task: impl Future<Output = ()>) {
    let (mut dropped, mut task) = (pin!(held.changed()), pin!(task));
    poll_fn(|cx| match dropped.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(()),
        Poll::Pending => task.as_mut().poll(cx),
    })
    .await;
}

/// Enables TLS between members if a cluster secret is set and the caller has not chosen a cipher.
fn encrypting(env: &Env, secret: Secret) -> Result<Secret, ServeError> {
    if secret.is_empty() || secret.cipher().is_some() {
        return Ok(secret);
    }
    let members = MemberCipher::new(env).map_err(StartError::Io)?;
    Ok(secret.encrypted_by(Arc::new(members)))
}

/// Returns a function that lists the certificates that this node presents to clients and members.
fn certificates(env: &Env, node: &Config) -> CertificateProvider {
    let (net, cipher) = (Arc::clone(&env.net), node.secret.cipher().cloned());
    Arc::new(move || {
        let mut all = net.certificates();
        all.extend(cipher.iter().flat_map(|cipher| cipher.certificates()));
        // The node may present the same certificate to clients and to members.
        all.sort_by(|one, other| one.file.cmp(&other.file));
        all.dedup_by(|one, other| one.file == other.file);
        all
    })
}

/// Computes the connection limits, reserving descriptors for the storage engine. Also returns the
/// limit for Redis clients, which is `wanted` unless the descriptor limit is too low.
fn capacity_for(env: &Env, config: &Config, wanted: usize) -> (Rc<ConnectionLimits>, usize) {
    let files = env.net.files_max(0);
    let capacity =
        ConnectionLimits::new(env, files.map_or(0, |files| config.cellar.claim_files(files)));
    let clients = capacity.make_for(wanted, false);
    if clients < wanted {
        tracing::warn!(
            "the limit on open files is enough for {clients} connections of clients, not {wanted}: \
             raise it (ulimit -n, or LimitNOFILE= of a service), or ask for fewer"
        );
    }
    (capacity, clients)
}

/// Creates the throttle that keeps client connections from delaying the traffic between members.
fn pacer_for(env: &Env, config: &Config) -> Rc<TaskThrottle> {
    TaskThrottle::new(Arc::clone(&env.tasks), Arc::clone(&env.clock), config.buffers.clone())
}

/// Returns the `CONFIG GET` settings that apply only to this node.
fn settings(
    config: &Config,
    bound: &[BoundListener],
    member: &NodeApiProxy,
    keep_alive: &TcpKeepAliveSetting,
) -> Vec<ConfigParameter> {
    let port = config.client_addr.rsplit(':').next().unwrap_or_default();
    let socket = config.unix_socket.as_ref().map(|path| path.display().to_string());
    let mut settings = vec![
        ConfigParameter::fixed("bind", bound_hosts(bound)),
        ConfigParameter::fixed("dir", config.data_dir.display().to_string()),
        ConfigParameter::fixed("port", port),
        ConfigParameter::fixed("unixsocket", socket.unwrap_or_default()),
        keep_alive.setting(),
        live_settings::output_limits(&config.buffers),
    ];
    settings.extend(live_settings::in_config(member, config));
    settings
}
