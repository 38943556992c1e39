//! Holds the state that the Redis connections of a thread, and of the whole node, share.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use quorate_api::acl::Authenticator;
use quorate_api::acl::{SharedUsers, Users};
use quorate_api::audit::Audit;
use quorate_api::buffers::Pool;
use quorate_api::reply::TOO_MANY_CLIENTS;
use quorate_api::topology::Group;
use quorate_api::tracking::{Invalidations, TRACKED_KEYS_DEFAULT};
use quorate_api::{Answer, Api, Channels, Consistency, Reply, Session};
use quorate_env::{Env, Mono};
use tokio::sync::watch;

use crate::atomic::{AtomicTime, ThreadSafeCell};
use crate::commands::pause::state::ClientPause;
use crate::commands::save::RdbSaver;
use crate::denials::AclLog;
use crate::diagnostics::Diagnostics;
use crate::diagnostics::hot_keys::HotKeySampler;
use crate::failover::PartitionState;
use crate::fronts::sharing::MainThreadSnapshot;
use crate::fronts::{ConnectionThreadApi, ThreadHandle};
use crate::options::{CertificateProvider, ConfigParameter, Options, RaiseFileLimitFn};
use crate::registry::ClientRegistry;
pub use crate::serve::{serve, turn_away};
use crate::settings;
use crate::stats::{self, Counters, Stats};
use crate::strangers::UnauthenticatedClients;
use crate::worker::Worker;

/// The maximum number of empty I/O buffers that a thread keeps for reuse.
const SPARE_BUFFERS_MAX: usize = 64;
/// An empty buffer with a larger capacity is freed instead of reused.
pub(crate) const BUFFER_KEPT_BYTES_MAX: usize = 64 * 1024;
/// A fresh buffer's size.
pub(crate) const BUFFER_BYTES: usize = 16 * 1024;

/// The state that all threads of a node share.
#[derive(Default)]
pub(crate) struct CrossThreadState {
    pub(crate) registry: ClientRegistry,
    pub(crate) diagnostics: Arc<Diagnostics>,
    pub(crate) denials: AclLog,
    /// An idle connection is closed after this many seconds; 0: never.
    pub(crate) idle_seconds_max: ThreadSafeCell<usize>,
    pub(crate) pool: Pool,
    /// When a connection last detected that its client had given up waiting for replies. For a
    /// short time afterwards, the node assumes that other clients are timing out too.
    pub(crate) last_departure: AtomicTime,
    pub(crate) worker: Worker,
    /// The number of closed connections whose undelivered popped elements are still being put back
    /// into their keys.
    pub(crate) reclaiming: AtomicUsize,
    pub(crate) main_snapshot: watch::Sender<MainThreadSnapshot>,
    /// The counters that connection threads have reported and the main thread has not collected
    /// yet.
    pub(crate) front_counters: Mutex<Counters>,
}

/// The thread on which a [`PerThreadServer`] runs, with that thread's access to the node.
pub(crate) enum ThreadRole {
    Main(Rc<dyn Api>),
    Front {
        api: Box<dyn ConnectionThreadApi>,
        changes: RefCell<watch::Receiver<MainThreadSnapshot>>,
        /// The main thread's ACL users and settings, as this thread last applied them from
        /// `changes`.
        main_snapshot: RefCell<MainThreadSnapshot>,
    },
}

/// The state that the connections of one thread share. Connections hold it as
/// `Rc<PerThreadServer>`.
pub struct PerThreadServer {
    pub(crate) thread: ThreadRole,
    pub(crate) shared: Arc<CrossThreadState>,
    pub(crate) is_sharded: Cell<bool>,
    /// The connection threads to which the main thread sends busy connections.
    pub(crate) fronts: RefCell<Vec<Rc<ThreadHandle>>>,
    /// How many times connections have moved between the main thread and a connection thread.
    pub(crate) moves: Cell<u64>,
    /// The node's pub/sub service, cached once the node has loaded its data.
    channels: OnceCell<Rc<dyn Channels>>,
    pub(crate) env: Env,
    pub(crate) counters: Counters,
    pub(crate) hot_keys: HotKeySampler,
    pub(crate) password: Option<String>,
    pub(crate) logins: Authenticator,
    /// The live view of the ACL users. Set once the node has loaded its data.
    roster: OnceCell<Rc<SharedUsers>>,
    /// Incremented whenever the ACL users change. Never 0.
    pub(crate) users_version: Cell<u64>,
    pub(crate) audit: Audit,
    pub(crate) tap: quorate_api::traffic::TrafficTap,
    /// The node's default consistency level for reads.
    pub(crate) consistency: Consistency,
    pub(crate) unauthenticated: UnauthenticatedClients,
    me: Weak<Self>,
    pub(crate) version: String,
    pub(crate) master_name: String,
    pub(crate) is_cluster_mode: bool,
    /// The Raft group's topology as of the last published Sentinel events.
    pub(crate) announced: RefCell<Option<Group>>,
    /// How a network partition affects this node, which determines the clients that must fail over.
    /// Updated by [`PerThreadServer::topology_changed`].
    pub(crate) partition: Cell<PartitionState>,
    /// The clock that `TIME` shows while this node's own clock is wrong.
    pub(crate) majority_epoch_ms: Cell<Option<i64>>,
    pub(crate) facts: Vec<(String, String)>,
    pub(crate) certificates: Option<CertificateProvider>,
    /// 40 random hexadecimal digits, new after each start.
    pub(crate) run_id: String,
    /// The start time in Unix milliseconds.
    pub(crate) started_ms: u64,
    pub(crate) settings: RefCell<Vec<ConfigParameter>>,
    pub(crate) connections_max: ThreadSafeCell<usize>,
    pub(crate) raise_file_limit: Option<RaiseFileLimitFn>,
    /// The setting `tracking-table-max-keys`.
    pub(crate) tracked_keys_max: ThreadSafeCell<usize>,
    /// The cache invalidations queued for each target of CLIENT TRACKING REDIRECT, by its client
    /// ID.
    pub(crate) redirected: RefCell<BTreeMap<u64, Rc<Invalidations>>>,
    pub(crate) pause: Cell<Option<ClientPause>>,
    /// `None` unless [`PerThreadServer::enable_saves`] was called.
    pub(crate) saver: RefCell<Option<Rc<RdbSaver>>>,
    pub(crate) is_shutdown_requested: watch::Sender<bool>,
    pub(crate) draining: Cell<bool>,
    /// False once the node is known to have loaded its data.
    loading: Cell<bool>,
    /// The time of the latest login whose credentials were rechecked after a read barrier (a wait
    /// until this node has applied all committed changes, including changes of ACL users).
    pub(crate) confirmed_login: Cell<Option<Mono>>,
    spare_buffers: RefCell<Vec<Vec<u8>>>,
}

impl std::fmt::Debug for PerThreadServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("connections", &self.shared.registry.len())
            .finish_non_exhaustive()
    }
}

/// Returns an ID of 40 random hexadecimal digits.
pub(crate) fn random_id(env: &Env) -> String {
    let draw = || env.rng.next_u64();
    let mut id = format!("{:016x}{:016x}{:016x}", draw(), draw(), draw());
    id.truncate(40);
    id
}

impl PerThreadServer {
    /// Creates the main thread's Redis server for the node behind `api`.
    pub fn new(api: Rc<dyn Api>, env: Env, options: Options) -> Rc<Self> {
        let mut settings = settings::built_in(&options);
        let (diagnostics, of_diagnostics) = Diagnostics::new();
        for setting in of_diagnostics.into_iter().chain(options.settings) {
            settings.retain(|known| known.name != setting.name);
            settings.push(setting);
        }
        settings.sort_by(|a, b| a.name.cmp(&b.name));
        let run_id = random_id(&env);
        let random = run_id.get(..16).and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let registry = ClientRegistry::new(random.unwrap_or_default());
        let pool = options.buffers.clone();
        let shared = Arc::new(CrossThreadState {
            registry,
            diagnostics,
            pool,
            ..CrossThreadState::default()
        });
        Self::on_thread(ThreadRole::Main(api), shared, run_id, env, Options { settings, ..options })
    }

    /// Creates the server of the calling thread.
    pub(crate) fn on_thread(
        thread: ThreadRole,
        shared: Arc<CrossThreadState>,
        run_id: String,
        env: Env,
        options: Options,
    ) -> Rc<Self> {
        Rc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            channels: OnceCell::new(),
            roster: OnceCell::new(),
            users_version: Cell::new(1),
            unauthenticated: UnauthenticatedClients::default(),
            run_id,
            started_ms: env.clock.wall_ms(),
            counters: Counters::default(),
            hot_keys: HotKeySampler::new(Arc::clone(&shared.diagnostics.key_samples)),
            logins: Authenticator::new(options.password.as_deref(), options.is_unlocked),
            password: options.password,
            version: options.version,
            master_name: options.master_name,
            is_cluster_mode: options.is_cluster_mode,
            announced: RefCell::default(),
            partition: Cell::default(),
            majority_epoch_ms: Cell::default(),
            facts: options.facts,
            certificates: options.certificates,
            audit: options.audit,
            tap: options.tap,
            consistency: options.consistency,
            settings: RefCell::new(options.settings),
            connections_max: options.connections_max.into(),
            raise_file_limit: options.raise_file_limit,
            tracked_keys_max: TRACKED_KEYS_DEFAULT.into(),
            pause: Cell::new(None),
            saver: RefCell::default(),
            is_shutdown_requested: watch::Sender::new(false),
            draining: Cell::new(false),
            loading: Cell::new(matches!(thread, ThreadRole::Main(_))),
            confirmed_login: Cell::new(None),
            spare_buffers: RefCell::default(),
            redirected: RefCell::default(),
            is_sharded: Cell::new(false),
            fronts: RefCell::default(),
            moves: Cell::new(0),
            thread,
            shared,
            env,
        })
    }

    #[inline]
    pub(crate) fn is_front(&self) -> bool {
        matches!(self.thread, ThreadRole::Front { .. })
    }

    /// Returns the node's interface, which only the main thread has.
    pub(crate) fn api(&self) -> &dyn Api {
        match &self.thread {
            ThreadRole::Main(api) => &**api,
            ThreadRole::Front { .. } => unreachable!("a front thread executes only data commands"),
        }
    }

    pub(crate) fn open_session(&self) -> Box<dyn Session> {
        match &self.thread {
            ThreadRole::Main(api) => api.open(),
            ThreadRole::Front { api, .. } => api.open(),
        }
    }

    /// Frees a large value on a worker thread.
    pub(crate) fn free(&self, garbage: Box<dyn Send>) {
        match &self.thread {
            ThreadRole::Main(api) => api.free(garbage),
            ThreadRole::Front { api, .. } => api.free(garbage),
        }
    }

    /// Begins or ends CLIENT PAUSE on all threads.
    pub(crate) fn set_pause(&self, pause: Option<ClientPause>) {
        self.pause.set(pause);
        self.publish_controls();
    }

    /// Makes client IDs start at 1, for tests. Must be called before the first connection opens.
    pub fn number_connections_from_one(&self) {
        self.shared.registry.number_after(0);
    }

    /// Returns the front-end's statistics, summed over all threads.
    pub fn stats(&self) -> Stats {
        let rate_of_fronts = self.collect_counters();
        let mut stats = self.counters.stats(self.shared.registry.len(), self.env.clock.now());
        stats.commands_per_second += rate_of_fronts;
        stats
    }

    /// Begins a graceful shutdown. Each connection replies to the commands that it has read, and
    /// then closes. New connections receive an error and are closed.
    pub fn drain(&self) {
        self.draining.set(true);
        self.publish_controls();
        for profile in self.shared.registry.all() {
            profile.dismiss();
        }
    }

    /// Creates a connection's queue of invalidations.
    pub(crate) fn new_invalidations(&self) -> Rc<Invalidations> {
        Rc::new(Invalidations::new(&self.shared.pool))
    }

    /// Returns the server mode that HELLO and INFO report.
    pub(crate) fn mode(&self) -> &'static str {
        if self.is_cluster_mode { "cluster" } else { "standalone" }
    }

    /// Returns true once [`PerThreadServer::drain`] has begun a graceful shutdown.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.get()
    }

    /// Returns whether the node is still loading its data after startup.
    pub(crate) fn is_loading(&self) -> bool {
        // This runs for every command. A node loads only once, so stop asking once it has finished.
        if self.loading.get() {
            self.loading.set(self.api().is_loading());
            if !self.loading.get() {
                self.follow_users();
            }
        }
        self.loading.get()
    }

    /// Returns a counter that is incremented whenever the ACL users change, and when the node
    /// finishes loading its data. This function checks for the end of loading first, so no command
    /// runs with permissions from before the users were loaded.
    #[inline]
    pub(crate) fn users_version(&self) -> u64 {
        self.is_loading();
        self.users_version.get()
    }

    /// Subscribes to changes of the ACL users.
    fn follow_users(&self) {
        let (roster, me) = (self.api().roster(), Weak::clone(&self.me));
        roster.listen(move || {
            if let Some(server) = me.upgrade() {
                server.users_changed();
            }
        });
        drop(self.roster.set(roster));
        self.users_changed();
    }

    /// Makes every connection recheck its permissions, even a blocked or subscribed connection.
    fn users_changed(&self) {
        self.users_version.set(self.users_version.get() + 1);
        self.publish_controls();
        for profile in self.shared.registry.all() {
            profile.wake();
        }
    }

    /// Returns this node's current view of the ACL users.
    pub(crate) fn users(&self) -> Arc<Users> {
        match (&self.thread, self.roster.get()) {
            (ThreadRole::Front { main_snapshot, .. }, _) => {
                Arc::clone(&main_snapshot.borrow().users)
            }
            (ThreadRole::Main(_), Some(roster)) => roster.users(),
            (ThreadRole::Main(api), None) => api.roster().users(),
        }
    }

    /// Returns the node's pub/sub service.
    pub(crate) fn channels(&self) -> Rc<dyn Channels> {
        if self.is_loading() {
            return self.api().channels();
        }
        Rc::clone(self.channels.get_or_init(|| self.api().channels()))
    }

    /// Returns whether the node has reached its limit of Redis connections.
    pub(crate) fn is_full(&self) -> bool {
        self.shared.registry.len() >= self.connections_max.get()
    }

    pub(crate) fn too_many(&self) -> Answer {
        stats::add(&self.counters.refused, 1);
        // Log the refusal, because clients often swallow this error. Logging only the 1st, 2nd,
        // 4th, ... refusal keeps the log short.
        let refused = self.counters.refused.get();
        if refused.is_power_of_two() {
            let limit = self.connections_max.get();
            tracing::warn!(limit, refused, "refused a Redis client; raise max-connections");
        }
        Ok(Reply::err(TOO_MANY_CLIENTS))
    }

    /// Returns an empty I/O buffer, reusing a spare one if possible.
    pub(crate) fn take_buffer(&self) -> Vec<u8> {
        let spare = self.spare_buffers.borrow_mut().pop();
        spare.unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
    }

    /// Keeps `buffer` for reuse, unless its capacity is unsuitable or there are enough spare
    /// buffers.
    pub(crate) fn give_buffer(&self, mut buffer: Vec<u8>) {
        let mut spare = self.spare_buffers.borrow_mut();
        if (BUFFER_BYTES..=BUFFER_KEPT_BYTES_MAX).contains(&buffer.capacity())
            && spare.len() < SPARE_BUFFERS_MAX
        {
            buffer.clear();
            spare.push(buffer);
        }
    }
}
