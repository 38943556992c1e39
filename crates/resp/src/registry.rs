//! Tracks a server's open connections, so that CLIENT LIST can describe them and CLIENT KILL can
//! close them.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;
use quorate_api::audit::Actor;
use quorate_api::tracking::{Invalidation, Invalidations};
use quorate_api::{Consistency, Reply, Spec, TopicCounts};
use quorate_env::Mono;

use crate::encode::Protocol;
use crate::tracking::{Mode, Options};

/// The reply to a command whose wait is ended, by CLIENT UNBLOCK or by the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unblocked {
    /// The same as after its timeout.
    Timeout,
    Error,
    /// None: the connection is closed, so that its client finds another node.
    Close,
}

/// The public state of a connection. It is written by that connection, and read by the commands of
/// others.
#[derive(Debug)]
pub(crate) struct Profile {
    pub(crate) id: u64,
    /// The client's address.
    pub(crate) addr: String,
    /// The node's address.
    pub(crate) laddr: String,
    pub(crate) opened: Mono,
    /// When it last sent a command.
    pub(crate) active: Cell<Mono>,
    pub(crate) name: RefCell<String>,
    /// The name of its user.
    pub(crate) user: RefCell<Bytes>,
    pub(crate) library: RefCell<String>,
    pub(crate) library_version: RefCell<String>,
    pub(crate) db: Cell<u8>,
    /// What it has chosen for its reads; `None`: the node's default.
    pub(crate) consistency: Cell<Option<Consistency>>,
    /// It has sent READONLY as a client of Cluster, which adds up what PUBSUB says on all nodes.
    pub(crate) adds_up: Cell<bool>,
    /// Commands queued in MULTI; `None` outside of it.
    pub(crate) queued: Cell<Option<usize>>,
    pub(crate) watched: Cell<usize>,
    pub(crate) protocol: Cell<Protocol>,
    pub(crate) subscriptions: Cell<TopicCounts>,
    pub(crate) tracking: Cell<Option<Options>>,
    /// The invalidations that other connections have redirected to it.
    pub(crate) redirected: OnceCell<Rc<Invalidations>>,
    pub(crate) command: Cell<Option<&'static Spec>>,
    pub(crate) subcommand: Cell<Option<&'static str>>,
    pub(crate) no_evict: Cell<bool>,
    pub(crate) no_touch: Cell<bool>,
    pub(crate) is_monitor: Cell<bool>,
    /// It runs the commands of one HTTP request.
    pub(crate) is_http: Cell<bool>,
    /// It is blocked in a command.
    pub(crate) blocked: Cell<bool>,
    /// CLIENT UNBLOCK can end that command.
    pub(crate) in_wait: Cell<bool>,
    /// How another connection has ended it.
    pub(crate) unblocked: Cell<Option<Unblocked>>,
    pub(crate) input_bytes: Cell<usize>,
    pub(crate) input_free_bytes: Cell<usize>,
    pub(crate) output_bytes: Cell<usize>,
    /// Since when its client has read none of its replies.
    pub(crate) stalled: Cell<Option<Mono>>,
    killed: Cell<bool>,
    dismissed: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Profile {
    fn new(id: u64, addr: String, laddr: String, now: Mono) -> Self {
        Self {
            id,
            addr,
            laddr,
            opened: now,
            active: Cell::new(now),
            name: RefCell::default(),
            user: RefCell::default(),
            library: RefCell::default(),
            library_version: RefCell::default(),
            db: Cell::new(0),
            consistency: Cell::new(None),
            adds_up: Cell::new(false),
            queued: Cell::new(None),
            watched: Cell::new(0),
            protocol: Cell::default(),
            subscriptions: Cell::default(),
            tracking: Cell::new(None),
            redirected: OnceCell::new(),
            command: Cell::new(None),
            subcommand: Cell::new(None),
            no_evict: Cell::new(false),
            no_touch: Cell::new(false),
            is_monitor: Cell::new(false),
            is_http: Cell::new(false),
            blocked: Cell::new(false),
            in_wait: Cell::new(false),
            unblocked: Cell::new(None),
            input_bytes: Cell::new(0),
            input_free_bytes: Cell::new(0),
            output_bytes: Cell::new(0),
            stalled: Cell::new(None),
            killed: Cell::new(false),
            dismissed: Cell::new(false),
            waker: RefCell::new(None),
        }
    }

    /// Closes the connection at its next turn, which comes at once.
    pub(crate) fn kill(&self) {
        self.killed.set(true);
        self.wake();
    }

    /// True when it must be closed.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.get()
    }

    /// Lets the connection answer what it has read, and then close.
    pub(crate) fn dismiss(&self) {
        self.dismissed.set(true);
        self.wake();
    }

    /// True after [`Profile::dismiss`].
    pub(crate) fn is_dismissed(&self) -> bool {
        self.dismissed.get()
    }

    /// Gives the connection a turn.
    pub(crate) fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Remembers how to give the connection a turn.
    pub(crate) fn keep_waker(&self, waker: &Waker) {
        let mut kept = self.waker.borrow_mut();
        if !kept.as_ref().is_some_and(|kept| kept.will_wake(waker)) {
            *kept = Some(waker.clone());
        }
    }

    /// Hands it an invalidation of another connection. `total` counts the bytes of all that wait.
    pub(crate) fn redirect(&self, invalidation: Invalidation, total: &Rc<Cell<usize>>) {
        let queue = self.redirected.get_or_init(|| Rc::new(Invalidations::new(Rc::clone(total))));
        queue.push(invalidation);
        self.wake();
    }

    /// The connection that gets its invalidations; 0 for itself, -1 while it does not track.
    pub(crate) fn redirection(&self) -> i64 {
        self.tracking.get().map_or(-1, |options| options.redirect.unwrap_or(0).cast_signed())
    }

    /// The client, for the audit log.
    pub(crate) fn actor(&self) -> Actor {
        let protocol = if self.is_http.get() { "http" } else { "resp" };
        Actor { protocol, addr: self.addr.clone(), user: Some(self.user.borrow().clone()) }
    }

    /// Its line of CLIENT LIST.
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
            (tracking.is_some_and(|options| options.mode == Mode::Broadcast), 'B'),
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
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={} \
             psub={} ssub={} multi={queued} qbuf={input} qbuf-free={free} argv-mem=0 multi-mem=0 \
             rbs=0 rbp=0 obl={output} oll=0 omem=0 tot-mem={} events=r cmd={} user={} redir={} \
             resp={} lib-name={} lib-ver={}",
            self.id,
            self.addr,
            self.laddr,
            self.name.borrow(),
            now.since(self.opened).as_secs(),
            now.since(self.active.get()).as_secs(),
            self.db.get(),
            subscriptions.channels,
            subscriptions.patterns,
            subscriptions.shard_channels,
            input + free + output,
            self.command(),
            String::from_utf8_lossy(&self.user.borrow()),
            self.redirection(),
            self.protocol.get().number(),
            self.library.borrow(),
            self.library_version.borrow(),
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

/// The numbers of a process begin at a random place in this range, so that a number which a client
/// takes to another node, or keeps over a restart, names nobody there. They stay below 2^53, which
/// clients in JavaScript and Lua hold exactly.
const FIRST_IDS: Range<u64> = 1 << 40..1 << 52;

/// All connections, in the order in which they were opened.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    profiles: RefCell<BTreeMap<u64, Rc<Profile>>>,
    ids_after: Cell<u64>,
    last_id: Cell<u64>,
}

impl Registry {
    /// An empty one, whose numbers begin at a place that `random` chooses.
    pub(crate) fn new(random: u64) -> Self {
        let registry = Self::default();
        registry.number_after(FIRST_IDS.start + random % (FIRST_IDS.end - FIRST_IDS.start));
        registry
    }

    /// The next connection gets the number after `id`.
    pub(crate) fn number_after(&self, id: u64) {
        self.ids_after.set(id);
        self.last_id.set(id);
    }

    /// Refuses a number that another process has given. "No such client" would not be true.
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
        self.profiles.borrow().len()
    }

    /// Registers a connection.
    pub(crate) fn enter(&self, addr: String, laddr: String, now: Mono) -> Rc<Profile> {
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        let profile = Rc::new(Profile::new(id, addr, laddr, now));
        drop(self.profiles.borrow_mut().insert(id, Rc::clone(&profile)));
        profile
    }

    /// The connection with this number, while it is open.
    pub(crate) fn get(&self, id: u64) -> Option<Rc<Profile>> {
        self.profiles.borrow().get(&id).cloned()
    }

    /// Forgets a connection.
    pub(crate) fn leave(&self, id: u64) {
        drop(self.profiles.borrow_mut().remove(&id));
    }

    /// A copy of the list, because the caller may change the registry while it iterates.
    pub(crate) fn all(&self) -> Vec<Rc<Profile>> {
        self.profiles.borrow().values().map(Rc::clone).collect()
    }
}
