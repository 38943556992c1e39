//! Tracks a server's open connections, so that CLIENT LIST can describe them and CLIENT KILL can
//! close them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_api::audit::Actor;
use quorate_api::{Consistency, Reply, Spec, TopicCounts};
use quorate_env::Mono;
use quorate_env::peer::PeerWatch;
use tokio::sync::watch;

use crate::atomic::{AtomicTime, ThreadSafeCell};
use crate::encode::Protocol;
use crate::tracking::{TrackingMode, TrackingOptions};

/// How a blocked command responds when CLIENT UNBLOCK or the node ends its wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnblockMode {
    /// The command replies as if it had timed out.
    Timeout,
    Error,
    /// The connection closes without a reply, so that the client fails over to another node.
    Close,
}

/// The public state of a connection. It is written by that connection, and read by the commands of
/// other connections, which may run on another thread.
#[derive(Debug, Default)]
pub(crate) struct ClientInfo {
    pub(crate) id: u64,
    /// The client's address.
    pub(crate) addr: String,
    /// The node's address.
    pub(crate) laddr: String,
    pub(crate) opened: Mono,
    /// When the client last sent a command or received a reply.
    pub(crate) active: AtomicTime,
    pub(crate) name: RwLock<String>,
    /// The name of the connection's ACL user.
    pub(crate) user: RwLock<Bytes>,
    pub(crate) library: RwLock<String>,
    pub(crate) library_version: RwLock<String>,
    pub(crate) db: ThreadSafeCell<u8>,
    /// The read consistency that the client has chosen, or `None` for the node's default.
    pub(crate) consistency: ThreadSafeCell<Option<Consistency>>,
    /// The client sent READONLY in cluster mode. Such clients sum the PUBSUB counts of all nodes.
    pub(crate) adds_up: ThreadSafeCell<bool>,
    /// The number of commands queued since MULTI, or `None` outside a transaction.
    pub(crate) queued: ThreadSafeCell<Option<usize>>,
    pub(crate) watched: ThreadSafeCell<usize>,
    pub(crate) protocol: ThreadSafeCell<Protocol>,
    pub(crate) subscriptions: ThreadSafeCell<TopicCounts>,
    pub(crate) tracking: ThreadSafeCell<Option<TrackingOptions>>,
    /// Another connection has named this connection in CLIENT TRACKING REDIRECT.
    pub(crate) is_redirect_target: ThreadSafeCell<bool>,
    pub(crate) command: ThreadSafeCell<Option<&'static Spec>>,
    pub(crate) subcommand: ThreadSafeCell<Option<&'static str>>,
    pub(crate) no_evict: ThreadSafeCell<bool>,
    pub(crate) no_touch: ThreadSafeCell<bool>,
    pub(crate) is_monitor: ThreadSafeCell<bool>,
    /// The connection is internal, and executes the commands of one HTTP request.
    pub(crate) is_http: ThreadSafeCell<bool>,
    /// The connection is blocked in a command.
    pub(crate) blocked: ThreadSafeCell<bool>,
    /// The connection is blocked in a command that CLIENT UNBLOCK can end.
    pub(crate) in_wait: ThreadSafeCell<bool>,
    /// The sequence number of the connection's blocking command while the node's first attempt to
    /// execute it is in progress, so that it has neither returned nor blocked yet. Otherwise 0.
    pub(crate) first_attempt: ThreadSafeCell<u64>,
    /// Set by CLIENT UNBLOCK or by the node to end the blocked command.
    pub(crate) unblocked: ThreadSafeCell<Option<UnblockMode>>,
    pub(crate) input_bytes: ThreadSafeCell<usize>,
    pub(crate) input_free_bytes: ThreadSafeCell<usize>,
    pub(crate) output_bytes: ThreadSafeCell<usize>,
    /// The memory of the queued transaction and the watched keys.
    pub(crate) transaction_bytes: ThreadSafeCell<usize>,
    /// The size of the pub/sub messages that wait for space in the output.
    pub(crate) message_bytes: ThreadSafeCell<usize>,
    /// When the client stopped reading its replies, or `None` if all output has been sent.
    pub(crate) stalled: AtomicTime,
    /// Lets other threads check whether the client has disconnected. Set when the client sends its
    /// first blocking pop.
    pub(crate) socket: OnceLock<PeerWatch>,
    killed: ThreadSafeCell<bool>,
    dismissed: ThreadSafeCell<bool>,
    waker: Mutex<Option<Waker>>,
}

impl ClientInfo {
    /// Returns the time of the last command or reply, or else the time of the connection's start.
    pub(crate) fn last_active(&self) -> Mono {
        self.active.get().unwrap_or(self.opened)
    }

    /// Wakes the connection and makes it close immediately.
    pub(crate) fn kill(&self) {
        self.killed.set(true);
        self.wake();
    }

    /// Returns whether the connection has been killed and must close.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.get()
    }

    /// Makes the connection reply to the commands that it has already read, and then close.
    pub(crate) fn dismiss(&self) {
        self.dismissed.set(true);
        self.wake();
    }

    /// Returns true if the connection must close after its pending replies: see
    /// [`ClientInfo::dismiss`].
    pub(crate) fn is_dismissed(&self) -> bool {
        self.dismissed.get()
    }

    /// Wakes the task that serves the connection.
    pub(crate) fn wake(&self) {
        if let Some(waker) = &*self.waker.lock() {
            waker.wake_by_ref();
        }
    }

    /// Registers the task that serves the connection.
    pub(crate) fn set_waker(&self, waker: &Waker) {
        *self.waker.lock() = Some(waker.clone());
    }

    /// Returns the client ID for CLIENT GETREDIR: 0 without a redirection, or -1 if tracking is
    /// off.
    pub(crate) fn redirection(&self) -> i64 {
        self.tracking.get().map_or(-1, |options| options.redirect.unwrap_or(0).cast_signed())
    }

    /// Returns the client's identity for the audit log.
    pub(crate) fn actor(&self) -> Actor {
        let protocol = if self.is_http.get() { "http" } else { "resp" };
        Actor { protocol, addr: self.addr.clone(), user: Some(self.user.read().clone()) }
    }

    /// Formats the connection's line of CLIENT LIST.
    pub(crate) fn line(&self, now: Mono) -> String {
        let mut flags = String::new();
        let (subscriptions, tracking) = (self.subscriptions.get(), self.tracking.get());
        for (is_set, flag) in [
            (self.is_monitor.get(), 'O'),
            (!subscriptions.is_zero(), 'P'),
            (self.queued.get().is_some(), 'x'),
            (self.blocked.get(), 'b'),
            (tracking.is_some(), 't'),
            (tracking.is_some_and(|options| options.is_broken), 'R'),
            (tracking.is_some_and(|options| options.mode == TrackingMode::Broadcast), 'B'),
            (self.no_evict.get(), 'e'),
            (self.no_touch.get(), 'T'),
        ] {
            if is_set {
                flags.push(flag);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        let queued = self.queued.get().map_or(-1, |count| i64::try_from(count).unwrap_or(i64::MAX));
        let (input, free, output) =
            (self.input_bytes.get(), self.input_free_bytes.get(), self.output_bytes.get());
        let (transaction, messages) = (self.transaction_bytes.get(), self.message_bytes.get());
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={} \
             psub={} ssub={} multi={queued} qbuf={input} qbuf-free={free} argv-mem=0 \
             multi-mem={transaction} rbs=0 rbp=0 obl={output} oll=0 omem={messages} tot-mem={} \
             events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.id,
            self.addr,
            self.laddr,
            self.name.read(),
            now.since(self.opened).as_secs(),
            now.since(self.last_active()).as_secs(),
            self.db.get(),
            subscriptions.channels,
            subscriptions.patterns,
            subscriptions.shard_channels,
            input + free + output + transaction + messages,
            self.command(),
            String::from_utf8_lossy(&self.user.read()),
            self.redirection(),
            self.protocol.get().number(),
            self.library.read(),
            self.library_version.read(),
        )
    }

    fn command(&self) -> String {
        let Some(spec) = self.command.get() else { return "NULL".to_owned() };
        let mut name = spec.name.to_ascii_lowercase();
        if let Some(subcommand) = self.subcommand.get().filter(|_| !spec.subcommands.is_empty()) {
            name.push('|');
            name.push_str(&subcommand.to_ascii_lowercase());
        }
        name
    }
}

/// A process starts its client IDs at a random value in this range, so that an ID from another node
/// or from before a restart matches no connection. IDs stay below 2^53, so JavaScript and Lua
/// clients can represent them exactly.
const FIRST_IDS: Range<u64> = 1 << 40..1 << 52;

/// All connections, in the order in which they were opened.
#[derive(Debug, Default)]
pub(crate) struct ClientRegistry {
    profiles: Mutex<BTreeMap<u64, Arc<ClientInfo>>>,
    ids_after: ThreadSafeCell<u64>,
    last_id: ThreadSafeCell<u64>,
    departures: watch::Sender<()>,
}

impl ClientRegistry {
    /// Creates an empty registry, whose first client ID is derived from `random`.
    pub(crate) fn new(random: u64) -> Self {
        let registry = Self::default();
        registry.number_after(FIRST_IDS.start + random % (FIRST_IDS.end - FIRST_IDS.start));
        registry
    }

    /// Makes `id + 1` the next client ID.
    pub(crate) fn number_after(&self, id: u64) {
        self.ids_after.set(id);
        self.last_id.set(id);
    }

    /// Rejects a client ID that another process assigned, for which "No such client" would mislead.
    pub(crate) fn check_id(&self, id: i64) -> Result<(), Reply> {
        let id = u64::try_from(id).unwrap_or_default();
        let is_own = id > self.ids_after.get() && id <= self.last_id.get();
        if is_own || !FIRST_IDS.contains(&id) {
            return Ok(());
        }
        Err(Reply::err(format!(
            "client {id} is connected to another node, or was connected to this node before a \
             restart; send this command to the node that the client is connected to"
        )))
    }

    /// How many connections are open.
    pub(crate) fn len(&self) -> usize {
        self.profiles.lock().len()
    }

    /// Registers a connection. Only the main thread calls this method.
    pub(crate) fn enter(&self, addr: String, laddr: String, now: Mono) -> Arc<ClientInfo> {
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        let profile =
            Arc::new(ClientInfo { id, addr, laddr, opened: now, ..ClientInfo::default() });
        drop(self.profiles.lock().insert(id, Arc::clone(&profile)));
        profile
    }

    /// Returns the open connection with this client ID.
    pub(crate) fn get(&self, id: u64) -> Option<Arc<ClientInfo>> {
        self.profiles.lock().get(&id).cloned()
    }

    /// Unregisters a connection that has closed.
    pub(crate) fn leave(&self, id: u64) {
        drop(self.profiles.lock().remove(&id));
        self.departures.send_replace(());
    }

    /// Waits until all connections that were killed before this call have closed.
    pub(crate) async fn killed_have_left(&self) {
        let mut departures = self.departures.subscribe();
        let killed: Vec<u64> =
            self.profiles.lock().values().filter(|it| it.is_killed()).map(|it| it.id).collect();
        for id in killed {
            while self.get(id).is_some() && departures.changed().await.is_ok() {}
        }
    }

    /// Returns a copy of the list, because the registry may change during an iteration. Omits
    /// killed connections, which a connection thread may not have closed yet.
    pub(crate) fn all(&self) -> Vec<Arc<ClientInfo>> {
        self.profiles.lock().values().filter(|profile| !profile.is_killed()).cloned().collect()
    }
}
