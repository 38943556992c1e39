//! Defines [`Builder`], which collects and validates the configuration of an embedded node and then
//! starts the node.

mod joining;
mod validation;

use std::borrow::Cow;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Consistency;
use quorate_env::local::{Host, MemoryDisk, Network};
use quorate_env::mux::Protocol;
use quorate_env::net::ConnectFuture;
use quorate_env::real::memory;
use quorate_env::{Disk, Env, Listener, Net};
use quorate_node::{JoinMode, Pace, Secret};
use quorate_tls::{MemberFiles, Tls};

use self::joining::{JoinOptions, with_local_port};
use crate::address::Address;
use crate::audit::AuditLog;
use crate::error::OpenError;
use crate::guard::{self, AdvertisedAddrs, AuthConfig, ParsedListener, SettingNames};
use crate::listen::Listen;
use crate::node::Node;
use crate::plan::NodeStartConfig;
use crate::server::ServerConfig;
use crate::{backup, blocking};

/// The storage engine that holds a node's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Engine {
    /// Keeps all keys in memory, and relies on the Raft log and snapshots for durability. This is
    /// the fastest engine if the dataset fits in memory.
    #[default]
    Memory,
    /// Stores the keys in sorted tables under [`Builder::data_dir`]. Use this engine if the dataset
    /// is larger than memory or if restarts must be fast.
    Disk {
        /// The size of the cache for frequently used data. This does not limit the node's total
        /// memory use: for example, writes that have not been flushed to disk need about 100 MiB
        /// more. See `docs/operate/memory.md`.
        cache_bytes: u64,
    },
}

impl Engine {
    /// Returns [`Engine::Disk`] with a cache of 256 MiB.
    #[must_use]
    pub fn disk() -> Self {
        Self::Disk { cache_bytes: CACHE_BYTES }
    }
}

const CACHE_BYTES: u64 = 256 * 1024 * 1024;

/// The port of every node on a [`Network`]. Each node has its own host name there.
pub(crate) const LOCAL_PORT: u16 = 7400;
/// The default time limit for a new node to finish joining the cluster.
const JOIN_TIME: Duration = Duration::from_secs(60);
/// The highest default for the Raft log size at which a node with an in-memory disk takes a
/// snapshot and compacts the log.
const MEMORY_LOG_BYTES: u64 = 16 * 1024 * 1024;
/// How long a command waits for a leader before the node rejects the command, if the node has no
/// listeners. The wait is short because `Store` handles retry automatically.
const PATIENCE: Duration = Duration::from_millis(500);

/// Configures and starts an embedded node, which is a cluster member that runs inside your
/// application.
///
/// ```
/// # quorate::blocking::run(async {
/// // A single-node cluster that stores its data in memory and opens no port.
/// let node = quorate::Builder::new("n1").in_memory().start().await?;
/// let store = node.store();
/// store.set("greeting", "hello").await?;
/// assert_eq!(store.get("greeting").await?.as_deref(), Some(&b"hello"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// ```
///
/// The node in the following example stores its data on disk, joins an existing cluster, and
/// accepts connections from clients and other nodes:
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let node = quorate::Builder::new("n2")
///     .data_dir("data/n2")
///     .listen("127.0.0.1:7401")
///     .join(["127.0.0.1:7400"])
///     .start()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Builder {
    config: ServerConfig,
    engine: Engine,
    storage: Option<Storage>,
    network: Option<Network>,
    advertised: Option<String>,
    joining: JoinOptions,
    exactly_once: bool,
    join_time: Duration,
    is_open: bool,
    tls: Option<Tls>,
    members: Option<MemberFiles>,
    audit: Option<AuditLog>,
    changes: Vec<ConfigOverride>,
}

/// Where a node stores its data.
#[derive(Clone, Debug)]
enum Storage {
    /// The data directory of the node's configuration.
    Directory,
    Memory(MemoryDisk),
}

/// A closure passed to [`Builder::configure`], which runs after all other settings are applied.
#[derive(Clone)]
struct ConfigOverride(Arc<dyn Fn(&mut ServerConfig) + Send + Sync>);

impl std::fmt::Debug for ConfigOverride {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Change")
    }
}

/// A network that reaches other members in-process, and listens for clients on real sockets.
struct HybridNet {
    local: Host,
    name: String,
    real: Arc<dyn Net>,
}

impl Net for HybridNet {
    fn listen(&self, addr: &str) -> std::io::Result<Box<dyn Listener>> {
        let ours = addr.rsplit_once(':').is_some_and(|(host, _)| host == self.name);
        if ours { self.local.listen(addr) } else { self.real.listen(addr) }
    }

    fn listen_unix(&self, path: &Path, mode: u32) -> std::io::Result<Box<dyn Listener>> {
        self.real.listen_unix(path, mode)
    }

    /// Uses the in-process network, because a node opens connections only to other members.
    fn connect(&self, addr: &str) -> ConnectFuture {
        self.local.connect(addr)
    }

    fn files_max(&self, wanted: usize) -> Option<usize> {
        self.real.files_max(wanted)
    }
}

impl Builder {
    /// Creates a builder for a node called `name`. You must choose its storage, with
    /// [`Builder::data_dir`] or [`Builder::in_memory`]. By default, the node listens on no port.
    ///
    /// The name may contain letters, digits, dots, dashes and underscores. It must be unique in the
    /// cluster: another node can reuse the name only by replacing this node.
    pub fn new(name: impl Into<String>) -> Self {
        let mut config = ServerConfig::new(name, PathBuf::new());
        // In whole megabytes, like the default of the binary.
        config.node.max_memory_bytes = memory::default_limit() >> 20 << 20;
        config.node.host_memory_bytes = memory::in_all();
        Self {
            config,
            engine: Engine::default(),
            storage: None,
            network: None,
            advertised: None,
            joining: JoinOptions::default(),
            exactly_once: true,
            join_time: JOIN_TIME,
            is_open: false,
            tls: None,
            members: None,
            audit: None,
            changes: Vec::new(),
        }
    }

    /// Stores the node's data in the directory `dir`. If you restart the node with the same
    /// directory, the node recovers its keys and its cluster membership.
    #[must_use]
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.config.node.data_dir = dir.into();
        self.storage = Some(Storage::Directory);
        self
    }

    /// Stores the node's data only in memory, so that **the data is lost when the node stops.** Use
    /// this method for tests, and for data that you can rebuild.
    #[must_use]
    pub fn in_memory(self) -> Self {
        self.memory(&MemoryDisk::new())
    }

    /// Stores the node's data on an in-memory disk that the caller owns. If you restart the node
    /// with the same `disk`, the node recovers as it would after `kill -9`.
    ///
    /// The node needs memory for about twice the dataset, plus the Raft log since the last
    /// snapshot.
    #[must_use]
    pub fn memory(mut self, disk: &MemoryDisk) -> Self {
        self.config.node.data_dir = format!("memory/{}", self.config.node.id).into();
        self.storage = Some(Storage::Memory(disk.clone()));
        self
    }

    /// Selects the storage engine. The default is [`Engine::Memory`]. A data directory must always
    /// be opened with the engine that created it. Members of one cluster may use different engines.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let dir = tempfile::tempdir()?;
    /// # let dir = dir.path();
    /// use quorate::{Builder, Engine};
    ///
    /// let engine = Engine::Disk { cache_bytes: 64 << 20 };
    /// let node = Builder::new("n1").data_dir(dir).engine(engine).start().await?;
    /// node.store().set("greeting", "hello").await?;
    /// node.shutdown().await?;
    ///
    /// let node = Builder::new("n1").data_dir(dir).engine(engine).start().await?;
    /// assert_eq!(node.store().get("greeting").await?.as_deref(), Some(&b"hello"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn engine(mut self, engine: Engine) -> Self {
        self.engine = engine;
        self
    }

    /// Listens on `addr` (`host:port`) for Redis, etcd and HTTP clients and for other members. Port
    /// 0 selects a free port, which [`Node::addrs`] reports. Call this method repeatedly to listen
    /// on several addresses.
    ///
    /// A non-loopback address requires either both [`Builder::password`] and
    /// [`Builder::cluster_secret`], or [`Builder::insecure`]. A wildcard address such as `0.0.0.0`
    /// also requires [`Builder::advertise`].
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// use quorate::{Builder, OpenError, Secret};
    /// let open = Builder::new("n1").in_memory().listen("0.0.0.0:0").advertise("node1.example:7400").bootstrap();
    /// assert!(matches!(open.clone().start().await, Err(OpenError::Invalid(_))));
    /// let guarded = open.password("for clients").cluster_secret(Secret::new(b"32 random bytes from a safe place"));
    /// let node = guarded.start().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn listen(self, addr: impl Into<String>) -> Self {
        self.listener(Listen::all(addr))
    }

    /// Enables TLS for client connections on all listeners.
    ///
    /// ```no_run
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::tls::{Files, Pair, Tls};
    /// let tls = Tls::new(Files::new([Pair::new("node1.pem", "node1.key")]));
    /// let node = quorate::Builder::new("n1").in_memory().listen("127.0.0.1:7400").tls(tls).start().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Configures the certificate that this node presents to other members and, optionally, the CAs
    /// that must have signed their certificates.
    ///
    /// Requires [`Builder::cluster_secret`]. With a cluster secret, connections between members are
    /// encrypted even if you configure no certificates.
    #[must_use]
    pub fn member_certificates(mut self, files: MemberFiles) -> Self {
        self.members = Some(files);
        self
    }

    /// Enables the audit log, which records membership changes and security-relevant requests from
    /// network clients. Requests that your application makes through a [`crate::Store`] are not
    /// logged.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let dir = tempfile::tempdir()?;
    /// # let path = dir.path().join("audit.log");
    /// let log = quorate::AuditLog::new(&path);
    /// let node = quorate::Builder::new("n1").in_memory().audit_log(log).start().await?;
    /// node.shutdown().await?;
    /// assert!(std::fs::read_to_string(path)?.contains(r#""event":"start""#));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn audit_log(mut self, log: AuditLog) -> Self {
        self.audit = Some(log);
        self
    }

    /// Adds a listener that accepts only the protocols specified in `listen`.
    #[must_use]
    pub fn listener(mut self, listen: Listen) -> Self {
        self.config.listeners.push(listen);
        self
    }

    /// Sets the address (`host` or `host:port`) that clients and other members use to reach this
    /// node. Set it if it differs from the listen address, for example behind NAT or in a
    /// container.
    #[must_use]
    pub fn advertise(mut self, addr: impl Into<String>) -> Self {
        self.advertised = Some(addr.into());
        self
    }

    /// Allows the node to listen on a non-loopback address without a password or a cluster secret.
    /// Anyone who can reach an unprotected port has full access to the data.
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.is_open = true;
        self
    }

    /// Communicates with the other members over an in-process network instead of TCP. On this
    /// network, a node's name is its address, so you pass node names to [`Builder::join`].
    #[must_use]
    pub fn network(mut self, network: &Network) -> Self {
        self.network = Some(network.clone());
        self
    }

    /// Creates a new cluster with this node as its only member, unless the node already belongs to
    /// a cluster.
    ///
    /// This is the default if the node has neither a listener for other members nor an in-process
    /// network, because such a node could never be added to a cluster.
    ///
    /// Call this method on only one node, because each node would create a separate cluster. Cannot
    /// be combined with [`Builder::join`].
    #[must_use]
    pub fn bootstrap(mut self) -> Self {
        self.config.node.entrance = JoinMode::Bootstrap;
        self.joining.bootstraps = true;
        self
    }

    /// Creates a new cluster of `count` voters (1 to 7) together with the nodes at `peers`, so that
    /// all nodes can run the same code. If those nodes already form a cluster, this node joins it.
    /// Cannot be combined with [`Builder::bootstrap`] or [`Builder::join`].
    ///
    /// If `count` is 3, 5 or 7, the cluster keeps that many voters: a new node sets a
    /// [member policy](crate::Store::set_member_policy) unless the cluster has one. Further nodes
    /// are spares, which can stop and return without affecting the majority.
    ///
    /// Each address has the form `host:port`. The list may include this node, and a host name may
    /// resolve to several nodes. On the first start, [`Builder::start`] waits up to
    /// [`Builder::join_time`] for all `count` nodes, so start the nodes concurrently.
    ///
    /// ```no_run
    /// # async fn run(name: &str, addr: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// let peers = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"];
    /// let builder = quorate::Builder::new(name).data_dir(name).listen(addr);
    /// let node = builder.bootstrap_expect(3, peers).start().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn bootstrap_expect<I>(mut self, count: usize, peers: I) -> Self
    where
        I: IntoIterator<Item: Into<String>>,
    {
        self.config.node.entrance = match count {
            // There are no other nodes to wait for.
            1 => JoinMode::Bootstrap,
            _ => JoinMode::Expect(count),
        };
        self.joining.expected = Some((count, peers.into_iter().map(Into::into).collect()));
        self
    }

    /// Joins an existing cluster by contacting any of the members at `addrs`, unless the node
    /// already belongs to a cluster.
    #[must_use]
    pub fn join<I>(mut self, addrs: I) -> Self
    where
        I: IntoIterator<Item: Into<String>>,
    {
        self.config.node.entrance = JoinMode::Join(addrs.into_iter().map(Into::into).collect());
        self.joining.joins = true;
        self
    }

    /// Makes the node join as a learner, which replicates the data and serves reads but does not
    /// vote.
    #[must_use]
    pub fn learner(mut self) -> Self {
        self.config.node.learner = true;
        self
    }

    /// Sets the node's failure zone, such as a rack, an availability zone or a region. A
    /// [member policy](crate::Store::set_member_policy) distributes the voters across zones.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.config.node.zone = zone.into();
        self
    }

    /// Sets the master name that Redis Sentinel clients use to look up the leader. The default is
    /// `quorate`. Configure the same name on every member.
    #[must_use]
    pub fn master_name(mut self, name: impl Into<String>) -> Self {
        self.config.node.master_name = name.into();
        self
    }

    /// Enables support for Redis Cluster clients. These clients see a single shard whose master is
    /// the Raft leader.
    #[must_use]
    pub fn cluster_mode(mut self) -> Self {
        self.config.node.cluster_mode = true;
        self
    }

    /// Allows the node to rejoin automatically after losing its data. The empty node replaces the
    /// member that has the same name and address, provided that this member is not running. Cannot
    /// be combined with [`Builder::bootstrap`].
    #[must_use]
    pub fn replace_lost(mut self) -> Self {
        self.config.node.replace_lost = true;
        self
    }

    /// Sets how long [`Builder::start`] waits for a new node to finish joining the cluster. The
    /// default is one minute.
    #[must_use]
    pub fn join_time(mut self, limit: Duration) -> Self {
        self.join_time = limit;
        self
    }

    /// Sets the node's default consistency level for reads. [`crate::Store::consistency`] overrides
    /// the level for one handle.
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.config.node.consistency = consistency;
        self
    }

    /// Sets whether the library automatically attaches an idempotency key to each write, so that it
    /// can safely retry a write whose outcome is unknown. Enabled by default.
    ///
    /// If disabled, such a write fails with [`crate::Error::Unknown`] instead. In return, the
    /// cluster saves the memory for deduplication: about 250 bytes plus the reply per write, kept
    /// for 15 minutes and for at most about a million writes.
    #[must_use]
    pub fn exactly_once(mut self, yes: bool) -> Self {
        self.exactly_once = yes;
        self
    }

    /// Sets the password with which network clients must authenticate.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.config.password = Some(password.into());
        self
    }

    /// Sets the shared secret with which the members of the cluster authenticate each other. The
    /// secret must have at least 16 bytes, which should be random.
    #[must_use]
    pub fn cluster_secret(mut self, secret: Secret) -> Self {
        self.config.node.secret = secret;
        self
    }

    /// Sets Raft's tick length, election timeout and heartbeat interval. All members must use the
    /// same values.
    #[must_use]
    pub fn pace(mut self, pace: Pace) -> Self {
        self.config.node.pace = pace;
        self
    }

    /// Limits the size of the stored data, like `maxmemory` in Redis. At the limit, writes that
    /// could add data fail with [`crate::Error::Rejected`]. The default is three quarters of the
    /// host's memory or of the cgroup limit. 0 means no limit.
    ///
    /// The lowest limit among the members applies to the whole cluster. The limit does not apply to
    /// [`Engine::Disk`]. See `docs/operate/memory.md`.
    #[must_use]
    pub fn max_memory(mut self, bytes: u64) -> Self {
        self.config.node.max_memory_bytes = if bytes == 0 { u64::MAX } else { bytes };
        self
    }

    /// Sets how long old revisions of versioned (etcd) keys are retained before they are compacted.
    /// The default is one hour.
    #[must_use]
    pub fn history_time(mut self, time: Duration) -> Self {
        self.config.node.history_time = time;
        self
    }

    /// Limits the size of the history of versioned (etcd) keys. Above this size, old revisions are
    /// compacted even before [`Builder::history_time`] has passed. The default is a quarter of the
    /// memory limit, or 1 GiB without a memory limit.
    #[must_use]
    pub fn history_size(mut self, bytes: u64) -> Self {
        self.config.node.history_bytes = Some(bytes);
        self
    }

    /// Modifies the [`ServerConfig`] directly, for settings that have no builder method. The
    /// builder runs `change` last, so its changes override the other builder methods regardless of
    /// call order.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// let builder = quorate::Builder::new("n1").in_memory();
    /// let node = builder.configure(|config| config.connections_max = 100).start().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn configure(mut self, change: impl Fn(&mut ServerConfig) + Send + Sync + 'static) -> Self {
        self.changes.push(ConfigOverride(Arc::new(change)));
        self
    }

    /// Starts the node on a dedicated thread, and waits until the node is ready.
    ///
    /// A node that bootstraps a cluster is ready when it is the leader. A joining node is ready
    /// when it has caught up and become a voter, or when it has been added as a non-voting member
    /// (a learner or a spare) that will not be promoted. A node that waits for
    /// [`crate::Store::add_member`] is ready as soon as it runs.
    ///
    /// A restarted member can be ready before a majority is available. Its operations then wait for
    /// a majority, up to their timeout.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the node cannot start or cannot join. The node is not left
    /// running.
    pub async fn start(self) -> Result<Node, OpenError> {
        Node::start(self.plan()?).await
    }

    /// Starts the node like [`Builder::start`], but blocks the calling thread and returns a node
    /// with a synchronous API.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Builder::start`].
    pub fn start_blocking(self) -> Result<blocking::Node, OpenError> {
        blocking::run(self.start()).map(blocking::Node::new)
    }

    /// Restores a backup into this node's storage, which must not contain a node yet. The result is
    /// a new cluster with this node as its only member. Then call [`Builder::start`], and let the
    /// other nodes join with empty data directories.
    ///
    /// `backup` is the output of [`crate::Store::backup`], or an unencrypted file from
    /// `quorate backup create`. It is read on a separate thread. Without an async runtime, pass the
    /// future to [`blocking::run`].
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// let old = quorate::Builder::new("n1").in_memory().start().await?;
    /// old.store().set("greeting", "hello").await?;
    /// let backup = old.store().backup(Vec::new()).await?;
    ///
    /// let builder = quorate::Builder::new("n2").in_memory();
    /// builder.restore(std::io::Cursor::new(backup)).await?;
    /// let new = builder.start().await?;
    /// assert_eq!(new.store().get("greeting").await?.as_deref(), Some(&b"hello"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`OpenError::NotRestored`] if the backup is damaged, incomplete or from a sharded
    /// cluster, or if the storage is in use or cannot be written. You can then try again.
    pub async fn restore(&self, backup: impl Read + Send + 'static) -> Result<(), OpenError> {
        let (config, disk) = self.settings()?;
        check_names(&config)?;
        backup::restore(env_with(disk, &config)?, config.node, backup).await
    }

    pub(crate) fn plan(self) -> Result<NodeStartConfig, OpenError> {
        let (mut config, disk) = self.settings()?;
        let Self { network, exactly_once, join_time, is_open, tls, members, audit, .. } = self;
        let name = config.node.id.clone();
        check_names(&config)?;
        let by_name = network.is_some();
        self.joining.apply(&mut config.node, by_name)?;
        validation::check(&config, self.engine)?;
        let exposures = exposures(&config)?;
        check_reachable(&config, &exposures, by_name)?;
        let auth_config = AuthConfig {
            password: config.password.is_some()
                || tls.as_ref().is_some_and(Tls::demands_certificates),
            cluster_secret: !config.node.secret.is_empty(),
            insecure: is_open,
        };
        let mut env = env_with(disk, &config)?;
        if let Some(network) = network {
            let local = network.host(name.clone());
            let addr = format!("{name}:{LOCAL_PORT}");
            config.listeners.insert(0, Listen::only(addr, [Protocol::Peer]));
            env.net = Arc::new(HybridNet { local, name, real: env.net });
            if let JoinMode::Join(addrs) = &mut config.node.entrance {
                for addr in addrs {
                    *addr = with_local_port(addr);
                }
            }
        }
        let can_be_found = config.listeners.iter().any(|listen| listen.takes(Protocol::Peer));
        let needs_peers = match config.node.entrance {
            JoinMode::Join(_) => true,
            JoinMode::Expect(_) => self.joining.expected.is_some(),
            JoinMode::Wait | JoinMode::Bootstrap => false,
        };
        if needs_peers && !can_be_found {
            return Err(invalid(
                "can't join a cluster, because other members could not connect to this node; \
                 call Builder::listen or Builder::network",
            ));
        }
        if config.node.entrance == JoinMode::Wait && !can_be_found {
            config.node.entrance = JoinMode::Bootstrap;
        }
        if members.is_some() && config.node.secret.is_empty() {
            return Err(invalid("member_certificates requires a cluster_secret"));
        }
        Ok(NodeStartConfig {
            env,
            config,
            exactly_once,
            join_time,
            by_name,
            tls,
            members,
            audit,
            exposures,
            auth_config,
        })
    }

    /// Returns the server configuration with the [`Builder::configure`] closures applied, and the
    /// in-memory disk if the node uses one.
    pub(crate) fn settings(&self) -> Result<(ServerConfig, Option<MemoryDisk>), OpenError> {
        let mut config = self.config.clone();
        let disk = match &self.storage {
            Some(Storage::Directory) => None,
            Some(Storage::Memory(disk)) => Some(disk.clone()),
            None => {
                return Err(invalid(
                    "the node has no storage; call data_dir to keep its data, or in_memory if the \
                     data may be lost when the node stops",
                ));
            }
        };
        if let Engine::Disk { cache_bytes } = self.engine {
            config.node.keep_on_disk(cache_bytes);
        }
        if disk.is_some() {
            let limit = &mut config.node.snapshot_log_bytes;
            *limit = (*limit).min(MEMORY_LOG_BYTES);
        }
        if let Some(text) = &self.advertised {
            let given = guard::Setting { place: "advertise", text };
            let advertised = AdvertisedAddrs::of(&exposures(&config)?, Some(&given), None);
            let AdvertisedAddrs { client, peer } = advertised.map_err(invalid)?;
            // On an in-process network, other members address this node by its name, so the
            // advertised peer address does not apply.
            if self.network.is_none() {
                config.node.peer_addr = peer;
            }
            config.node.client_addr = client;
        }
        let usual = config.node.patience;
        config.node.patience = usual.min(PATIENCE);
        let brief = config.node.patience;
        for ConfigOverride(change) in &self.changes {
            change(&mut config);
        }
        // Unlike `Store` handles, network clients do not retry automatically. If the node has
        // listeners, undo the shortening of the time for which a command waits for a leader.
        if config.node.patience == brief && !config.listeners.is_empty() {
            config.node.patience = usual;
        }
        Ok((config, disk))
    }
}

fn invalid(text: impl Into<Cow<'static, str>>) -> OpenError {
    OpenError::Invalid(text.into())
}

/// Returns the real environment, with `disk` instead of the file system if the node uses one.
fn env_with(disk: Option<MemoryDisk>, config: &ServerConfig) -> Result<Env, OpenError> {
    let mut env = quorate_env::real::env();
    if let Some(disk) = disk {
        if config.node.keeps_on_disk() {
            return Err(invalid(
                "the disk engine requires a data directory; set one with data_dir",
            ));
        }
        env.disk = Arc::new(disk) as Arc<dyn Disk>;
    }
    Ok(env)
}

fn check_names(config: &ServerConfig) -> Result<(), OpenError> {
    let check = |what, name: &str| {
        guard::check_name(name)
            .map_err(|advice| invalid(format!("the {what} is {name:?}: {advice}")))
    };
    check("name", &config.node.id)?;
    if config.node.zone.is_empty() { Ok(()) } else { check("zone", &config.node.zone) }
}

fn exposures(config: &ServerConfig) -> Result<Vec<ParsedListener>, OpenError> {
    let exposures = config.listeners.iter().map(|listen| ParsedListener::of("listen", listen));
    exposures.collect::<Result<_, _>>().map_err(invalid)
}

/// Checks that the advertised addresses and the join addresses are valid connection targets.
fn check_reachable(
    config: &ServerConfig,
    exposures: &[ParsedListener],
    by_name: bool,
) -> Result<(), OpenError> {
    let node = &config.node;
    let advertised =
        AdvertisedAddrs { client: node.client_addr.clone(), peer: node.peer_addr.clone() };
    let mut exposures = exposures.to_vec();
    if by_name {
        // Members connect over the in-process network, so check only the client address.
        exposures
            .iter_mut()
            .for_each(|exposure| exposure.protocols.retain(|it| *it != Protocol::Peer));
        return advertised.check(&exposures, &SettingNames::BUILDER).map_err(invalid);
    }
    if let JoinMode::Join(addrs) = &node.entrance {
        for addr in addrs {
            Address::parse_reachable(addr)
                .map_err(|advice| invalid(format!("join is {addr:?}: {advice}")))?;
        }
    }
    advertised.check(&exposures, &SettingNames::BUILDER).map_err(invalid)
}
