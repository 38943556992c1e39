//! Starts a node from its settings.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Consistency;
use quorate_env::local::{Host, MemoryDisk, Network};
use quorate_env::mux::Protocol;
use quorate_env::net::Connecting;
use quorate_env::{Disk, Listener, Net};
use quorate_node::{JoinMode, Pace, Secret};
use quorate_tls::{MemberFiles, Tls};

use crate::address::Address;
use crate::audit::AuditLog;
use crate::blocking;
use crate::error::OpenError;
use crate::guard::{self, Advertised, Exposure, Guards, Words};
use crate::listen::Listen;
use crate::node::Node;
use crate::plan::Plan;
use crate::server::ServerConfig;

/// Where a node keeps the keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Engine {
    /// In memory, made durable by the log and by snapshots: the fastest for data that fit.
    #[default]
    Memory,
    /// In sorted tables below [`Builder::data_dir`], for data that are larger than the memory, and
    /// for short restarts.
    Disk {
        /// Memory for data that are read or written often. About 100 MiB more are needed for data
        /// that are not on the disk yet.
        cache_bytes: u64,
    },
}

impl Engine {
    /// [`Engine::Disk`] with 256 MiB of cache.
    #[must_use]
    pub fn disk() -> Self {
        Self::Disk { cache_bytes: CACHE_BYTES }
    }
}

const CACHE_BYTES: u64 = 256 * 1024 * 1024;

/// The port that a node has on a [`Network`]. There, every node has a host of its own.
pub(crate) const LOCAL_PORT: u16 = 7400;
/// How long a new node may take to become a voting member.
const JOIN_TIME: Duration = Duration::from_secs(60);
/// When the log is in memory, too, it is cut when it has this size.
const MEMORY_LOG_BYTES: u64 = 16 * 1024 * 1024;
/// How long a node keeps a command that it can't send on. Short, because handles try again by
/// themselves.
const PATIENCE: Duration = Duration::from_millis(500);

/// The settings of a node that will run inside of this program, as a member of a cluster.
///
/// ```
/// # quorate::blocking::run(async {
/// // A cluster of one, in memory, without a port.
/// let node = quorate::Builder::new("n1").start().await?;
/// let store = node.store();
/// store.set("greeting", "hello").await?;
/// assert_eq!(store.get("greeting").await?.as_deref(), Some(&b"hello"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// ```
///
/// A durable node that Redis clients, HTTP clients and other processes can reach:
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
    disk: Option<MemoryDisk>,
    network: Option<Network>,
    advertised: Option<String>,
    exactly_once: bool,
    join_time: Duration,
    is_open: bool,
    tls: Option<Tls>,
    members: Option<MemberFiles>,
    audit: Option<AuditLog>,
    changes: Vec<Change>,
}

/// The changes that [`Builder::configure`] makes at the end.
#[derive(Clone)]
struct Change(Arc<dyn Fn(&mut ServerConfig) + Send + Sync>);

impl std::fmt::Debug for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Change")
    }
}

/// Other members are on the network inside of the process, clients on real ports.
struct Both {
    local: Host,
    name: String,
    real: Arc<dyn Net>,
}

impl Net for Both {
    fn listen(&self, addr: &str) -> std::io::Result<Box<dyn Listener>> {
        let ours = addr.rsplit_once(':').is_some_and(|(host, _)| host == self.name);
        if ours { self.local.listen(addr) } else { self.real.listen(addr) }
    }

    /// A node connects only to other members.
    fn connect(&self, addr: &str) -> Connecting {
        self.local.connect(addr)
    }
}

impl Builder {
    /// A node with this name, in memory, without a port. A name has letters, digits, dots, dashes
    /// and underscores. Another node of the cluster gets it only by replacing this one.
    pub fn new(name: impl Into<String>) -> Self {
        let name = name.into();
        Self {
            config: ServerConfig::new(name.clone(), format!("memory/{name}")),
            engine: Engine::default(),
            disk: Some(MemoryDisk::new()),
            network: None,
            advertised: None,
            exactly_once: true,
            join_time: JOIN_TIME,
            is_open: false,
            tls: None,
            members: None,
            audit: None,
            changes: Vec::new(),
        }
    }

    /// Keeps all data in this directory. A node that is started with it again continues from there.
    #[must_use]
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.config.node.data_dir = dir.into();
        self.disk = None;
        self
    }

    /// Keeps all data in this memory, which belongs to the caller. A node that is started with it
    /// again continues from there, as after `kill -9`. This needs about twice the memory of the
    /// data, plus the log since the last snapshot.
    #[must_use]
    pub fn memory(mut self, disk: &MemoryDisk) -> Self {
        self.config.node.data_dir = format!("memory/{}", self.config.node.id).into();
        self.disk = Some(disk.clone());
        self
    }

    /// The engine for the keys. A directory keeps the engine that it was created with. The members
    /// of a cluster may have different ones.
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

    /// Accepts Redis clients, HTTP clients and other members at `addr` (`host:port`; port 0 picks a
    /// free one, see [`Node::addrs`]). May be called more than once. If other machines can reach
    /// the address, clients need a [`Builder::password`] and members a [`Builder::cluster_secret`].
    /// [`Builder::insecure`] allows access without them. Listening on every address of the machine
    /// (`0.0.0.0`) also needs [`Builder::advertise`].
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// use quorate::{Builder, OpenError, Secret};
    /// let open = Builder::new("n1").listen("0.0.0.0:0").advertise("node1.example:7400").bootstrap();
    /// assert!(matches!(open.clone().start().await, Err(OpenError::Invalid(_))));
    /// let guarded = open.password("for clients").cluster_secret(Secret::new(b"for members"));
    /// let node = guarded.start().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn listen(self, addr: impl Into<String>) -> Self {
        self.listener(Listen::all(addr))
    }

    /// Uses TLS at all ports.
    ///
    /// ```no_run
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::tls::{Files, Pair, Tls};
    /// let tls = Tls::new(Files::new([Pair::new("node1.pem", "node1.key")]));
    /// let node = quorate::Builder::new("n1").listen("127.0.0.1:7400").tls(tls).start().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Shows a certificate to other members, and may require theirs. This needs a
    /// [`Builder::cluster_secret`], with which connections between members are always encrypted.
    #[must_use]
    pub fn member_certificates(mut self, files: MemberFiles) -> Self {
        self.members = Some(files);
        self
    }

    /// Keeps an audit log of what clients at the ports do, and of changes of members. Calls of this
    /// program through a [`crate::Store`] get no lines.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let dir = tempfile::tempdir()?;
    /// # let path = dir.path().join("audit.log");
    /// let log = quorate::AuditLog::new(&path);
    /// let node = quorate::Builder::new("n1").audit_log(log).start().await?;
    /// node.shutdown().await?;
    /// assert!(std::fs::read_to_string(path)?.contains(r#""event":"start""#));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn audit_log(mut self, log: AuditLog) -> Self {
        self.audit = Some(log);
        self
    }

    /// Accepts only some protocols at a port.
    #[must_use]
    pub fn listener(mut self, listen: Listen) -> Self {
        self.config.listeners.push(listen);
        self
    }

    /// The address for others, `host` or `host:port`, if it is not the one where the node listens:
    /// behind NAT, or in a container.
    #[must_use]
    pub fn advertise(mut self, addr: impl Into<String>) -> Self {
        self.advertised = Some(addr.into());
        self
    }

    /// Allows listening without a password or a cluster secret, even if other machines can reach
    /// the port.
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.is_open = true;
        self
    }

    /// Connects to the other members over a network inside of the process, without ports. There, a
    /// node is found by its name, and [`Builder::join`] takes names.
    #[must_use]
    pub fn network(mut self, network: &Network) -> Self {
        self.network = Some(network.clone());
        self
    }

    /// Bootstraps a cluster, unless the node is already a member of one. This is the default for a
    /// node without a port and without a network, because nobody could add it to another cluster.
    #[must_use]
    pub fn bootstrap(mut self) -> Self {
        self.config.node.entrance = JoinMode::Bootstrap;
        self
    }

    /// Joins the cluster of any of these nodes, unless the node is already a member.
    #[must_use]
    pub fn join<I>(mut self, addrs: I) -> Self
    where
        I: IntoIterator<Item: Into<String>>,
    {
        self.config.node.entrance = JoinMode::Join(addrs.into_iter().map(Into::into).collect());
        self
    }

    /// Joins as a learner: a replica for reads, which never votes.
    #[must_use]
    pub fn learner(mut self) -> Self {
        self.config.node.learner = true;
        self
    }

    /// The node's zone: a rack, an availability zone or a region. A
    /// [policy](crate::Store::set_member_policy) spreads the voters over zones.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.config.node.zone = zone.into();
        self
    }

    /// The name under which clients of Redis Sentinel ask for the leader, instead of `quorate`.
    /// Give the same one to every member.
    #[must_use]
    pub fn master_name(mut self, name: impl Into<String>) -> Self {
        self.config.node.master_name = name.into();
        self
    }

    /// Answers clients of Redis Cluster, which see one shard whose master is the leader.
    #[must_use]
    pub fn cluster_mode(mut self) -> Self {
        self.config.node.cluster_mode = true;
        self
    }

    /// If the node has lost its data, it takes its old place when it joins: that of the member with
    /// its name and address, if that member does not run.
    #[must_use]
    pub fn replace_lost(mut self) -> Self {
        self.config.node.replace_lost = true;
        self
    }

    /// How long [`Builder::start`] waits until a new node is a voting member; a minute by default.
    #[must_use]
    pub fn join_time(mut self, limit: Duration) -> Self {
        self.join_time = limit;
        self
    }

    /// The consistency of reads that do not choose their own.
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.config.node.consistency = consistency;
        self
    }

    /// Whether every write has a name, so that it can be repeated when its outcome is unknown. This
    /// is on by default. Without names, such writes fail with [`crate::Error::Unknown`], and the
    /// cluster need not remember them. (It keeps some 100 bytes per write for a quarter of an hour,
    /// for at most a million writes.)
    #[must_use]
    pub fn exactly_once(mut self, yes: bool) -> Self {
        self.exactly_once = yes;
        self
    }

    /// The password for clients that use a port.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.config.password = Some(password.into());
        self
    }

    /// The secret that proves to members that they belong together.
    #[must_use]
    pub fn cluster_secret(mut self, secret: Secret) -> Self {
        self.config.node.secret = secret;
        self
    }

    /// The timing of the Raft group. It must be the same on every member.
    #[must_use]
    pub fn pace(mut self, pace: Pace) -> Self {
        self.config.node.pace = pace;
        self
    }

    /// The history of versioned keys is compacted when it is older than this. Default: an hour.
    #[must_use]
    pub fn history_time(mut self, time: Duration) -> Self {
        self.config.node.history_time = time;
        self
    }

    /// The history is also compacted when it is larger than this. Default: a quarter of the memory
    /// limit, or 1 GiB if there is none.
    #[must_use]
    pub fn history_size(mut self, bytes: u64) -> Self {
        self.config.node.history_bytes = Some(bytes);
        self
    }

    /// Changes any other setting. These changes are made last, so they replace those of all other
    /// methods, in whatever order these are called.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// let builder = quorate::Builder::new("n1");
    /// let node = builder.configure(|config| config.node.max_memory_bytes = 1 << 30).start().await?;
    /// assert_eq!(node.store().status().await?.max_memory_bytes, 1 << 30);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn configure(mut self, change: impl Fn(&mut ServerConfig) + Send + Sync + 'static) -> Self {
        self.changes.push(Change(Arc::new(change)));
        self
    }

    /// Starts the node on a thread of its own, and returns when it has reached its role. A new node
    /// is then a voting member that has caught up, a learner if requested, or a spare. A node that
    /// was a member before is running, and its calls wait until enough other members are.
    ///
    /// # Errors
    /// [`OpenError`]; then the node is not running.
    pub async fn start(self) -> Result<Node, OpenError> {
        Node::start(self.plan()?).await
    }

    /// As [`Builder::start`], for code without a runtime.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn start_blocking(self) -> Result<blocking::Node, OpenError> {
        blocking::run(self.start()).map(blocking::Node::new)
    }

    fn plan(self) -> Result<Plan, OpenError> {
        let (mut config, disk) = self.settings()?;
        let Self { network, exactly_once, join_time, is_open, tls, members, audit, .. } = self;
        let mut env = quorate_env::real::env();
        let name = config.node.id.clone();
        check_names(&config)?;
        let exposures = exposures(&config)?;
        check_reachable(&config, &exposures, network.is_some())?;
        let guards = Guards {
            password: config.password.is_some()
                || tls.as_ref().is_some_and(Tls::demands_certificates),
            cluster_secret: !config.node.secret.is_empty(),
            insecure: is_open,
        };
        if let Some(disk) = disk {
            if config.node.cellar.kind().name() != "memory" {
                return Err(invalid(
                    "the disk engine requires a data directory; set one with data_dir",
                ));
            }
            env.disk = Arc::new(disk) as Arc<dyn Disk>;
        }
        let by_name = network.is_some();
        if let Some(network) = network {
            let local = network.host(name.clone());
            let addr = format!("{name}:{LOCAL_PORT}");
            config.listeners.insert(0, Listen::only(addr, [Protocol::Peer]));
            env.net = Arc::new(Both { local, name, real: env.net });
            if let JoinMode::Join(addrs) = &mut config.node.entrance {
                for addr in addrs.iter_mut().filter(|addr| !addr.contains(':')) {
                    addr.push_str(&format!(":{LOCAL_PORT}"));
                }
            }
        }
        let can_be_found = config.listeners.iter().any(|listen| listen.takes(Protocol::Peer));
        match (&config.node.entrance, can_be_found) {
            (JoinMode::Join(_), false) => {
                return Err(invalid(
                    "can't join a cluster, because other members could not connect to this \
                     node; call Builder::listen or Builder::network",
                ));
            }
            (JoinMode::Bootstrap, _) if config.node.replace_lost => {
                return Err(invalid(
                    "replace_lost can't be combined with bootstrap, because the node would \
                     create a second cluster after losing its data; use join instead of \
                     bootstrap",
                ));
            }
            (JoinMode::Wait, false) => config.node.entrance = JoinMode::Bootstrap,
            _ => {}
        }
        if members.is_some() && config.node.secret.is_empty() {
            return Err(invalid("member_certificates requires a cluster_secret"));
        }
        Ok(Plan {
            env,
            config,
            exactly_once,
            join_time,
            by_name,
            tls,
            members,
            audit,
            exposures,
            guards,
        })
    }

    /// The settings, after the changes of [`Builder::configure`], and the memory that is used as a
    /// disk.
    pub(crate) fn settings(&self) -> Result<(ServerConfig, Option<MemoryDisk>), OpenError> {
        let (mut config, disk) = (self.config.clone(), self.disk.clone());
        if let Engine::Disk { cache_bytes } = self.engine {
            config.node.keep_on_disk(cache_bytes);
        }
        if disk.is_some() {
            let limit = &mut config.node.snapshot_log_bytes;
            *limit = (*limit).min(MEMORY_LOG_BYTES);
        }
        if let Some(text) = &self.advertised {
            let given = guard::Setting { place: "advertise", text };
            let advertised = Advertised::of(&exposures(&config)?, Some(&given), None);
            let Advertised { client, peer } = advertised.map_err(invalid)?;
            // On a network inside of the process, members find the node by its name.
            if self.network.is_none() {
                config.node.peer_addr = peer;
            }
            config.node.client_addr = client;
        }
        let usual = config.node.patience;
        config.node.patience = usual.min(PATIENCE);
        let brief = config.node.patience;
        for Change(change) in &self.changes {
            change(&mut config);
        }
        // Clients at a port do not try again by themselves.
        if config.node.patience == brief && !config.listeners.is_empty() {
            config.node.patience = usual;
        }
        Ok((config, disk))
    }
}

fn invalid(text: impl Into<Cow<'static, str>>) -> OpenError {
    OpenError::Invalid(text.into())
}

fn check_names(config: &ServerConfig) -> Result<(), OpenError> {
    let check = |what, name: &str| {
        guard::check_name(name)
            .map_err(|advice| invalid(format!("the {what} is {name:?}: {advice}")))
    };
    check("name", &config.node.id)?;
    if config.node.zone.is_empty() { Ok(()) } else { check("zone", &config.node.zone) }
}

fn exposures(config: &ServerConfig) -> Result<Vec<Exposure>, OpenError> {
    let exposures = config.listeners.iter().map(|listen| Exposure::of("listen", listen));
    exposures.collect::<Result<_, _>>().map_err(invalid)
}

/// Checks that one can connect to the addresses of this node and of the nodes that it looks for.
fn check_reachable(
    config: &ServerConfig,
    exposures: &[Exposure],
    by_name: bool,
) -> Result<(), OpenError> {
    let node = &config.node;
    let advertised = Advertised { client: node.client_addr.clone(), peer: node.peer_addr.clone() };
    let mut exposures = exposures.to_vec();
    if by_name {
        // Members use the network inside of the process.
        exposures
            .iter_mut()
            .for_each(|exposure| exposure.protocols.retain(|it| *it != Protocol::Peer));
        return advertised.check(&exposures, &Words::BUILDER).map_err(invalid);
    }
    if let JoinMode::Join(addrs) = &node.entrance {
        for addr in addrs {
            Address::parse_reachable(addr)
                .map_err(|advice| invalid(format!("join is {addr:?}: {advice}")))?;
        }
    }
    advertised.check(&exposures, &Words::BUILDER).map_err(invalid)
}
