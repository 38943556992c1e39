//! Holds the state that all etcd client connections of a node share.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::acl::{AclVersion, LOGIN_WAIT_MAX, catch_up_for_login};
use quorate_api::api::reply_or_withdraw;
use quorate_api::audit::{Audit, Sender};
use quorate_api::buffers::Pool;
use quorate_api::versioned::TxnLimits;
use quorate_api::{Answer, Api, Consistency, OwnedCall, Session};
use quorate_env::worker::Worker;
use quorate_env::{Env, Mono};
use tokio::sync::{Mutex, watch};

use crate::login::TokenIssuer;
use crate::messages::ResponseHeader;
use crate::stats::Stats;

/// The maximum number of idle sessions that are kept for reuse.
const IDLE_SESSIONS_MAX: usize = 1024;
/// How long the fields of a response header are cached. Reading the node's status costs more than a
/// whole call.
const HEADER_AGE_MAX: Duration = Duration::from_millis(50);

/// A stream that requires a leader ends after the node has been cut off for this long. Some clients
/// then abandon their leases, so this must outlast an election. Other clients need enough time to
/// renew their leases on another node.
const CUT_OFF_TIME: Duration = Duration::from_millis(1500);

/// Settings and components of a [`Server`].
#[derive(Clone, Default)]
pub struct Options {
    /// The password of the user `default`, until ACL SETUSER changes that user.
    pub password: Option<String>,
    /// If true, logging in as `default` with `password` grants all permissions, regardless of the
    /// user's stored rules.
    pub is_unlocked: bool,
    /// Keys for tokens, which all members share. The first one signs, and all are accepted.
    /// There are none if the cluster has no secret.
    pub token_keys: Vec<Vec<u8>>,
    /// The node's default read consistency. Only `Lease` is honored, because etcd clients rely on
    /// linearizable reads.
    pub consistency: Consistency,
    /// The node's limits for transactions on versioned keys, which bound the memory for decoding.
    pub txn_limits: TxnLimits,
    /// The node's HTTP port, if its client address does not serve HTTP.
    pub http_port: Option<u16>,
    /// The node's memory for requests and responses.
    pub buffers: Pool,
    /// The audit log.
    pub audit: Audit,
    /// Becomes true when connections must end after their current calls.
    pub shutdown: Option<watch::Receiver<bool>>,
}

/// Leaves out the password and the keys, so that they are never written to logs.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("http_port", &self.http_port).finish_non_exhaustive()
    }
}

/// A session, and the client for which the session last acted.
type IdleSession = (Box<dyn Session>, Option<Rc<Sender>>);

/// Serves etcd's API for one node, on that node's thread.
pub struct Server {
    pub(crate) api: Rc<dyn Api>,
    pub(crate) env: Env,
    pub(crate) tokens: TokenIssuer,
    pub(crate) audit: Audit,
    pub(crate) http_port: Option<u16>,
    pub(crate) txn_limits: TxnLimits,
    /// The consistency of reads that must see every write.
    pub(crate) linearizable: Consistency,
    /// The number of calls in progress.
    pub(crate) calls: Cell<usize>,
    pub(crate) buffers: Pool,
    /// Serializes the changes to users and roles that this node's clients make.
    pub(crate) changes_of_users: Mutex<()>,
    pub(crate) stats: Stats,
    cut_off: watch::Sender<bool>,
    shutdown: Option<watch::Receiver<bool>>,
    idle_sessions: RefCell<Vec<IdleSession>>,
    /// Serializable reads have their own sessions. Another session may have seen a reply from the
    /// leader, and its reads would then wait until this node has caught up.
    idle_stale_sessions: RefCell<Vec<IdleSession>>,
    header: RefCell<Option<(Mono, ResponseHeader)>>,
    worker: Worker,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("calls", &self.calls.get()).finish_non_exhaustive()
    }
}

impl Server {
    /// A front-end for the node behind `api`.
    pub fn new(api: Rc<dyn Api>, env: Env, options: Options) -> Rc<Self> {
        Rc::new(Self {
            api,
            tokens: TokenIssuer::new(&options, Arc::clone(&env.rng)),
            env,
            audit: options.audit,
            http_port: options.http_port,
            txn_limits: options.txn_limits,
            linearizable: match options.consistency {
                Consistency::Lease => Consistency::Lease,
                _ => Consistency::Linearizable,
            },
            calls: Cell::new(0),
            buffers: options.buffers,
            changes_of_users: Mutex::default(),
            stats: Stats::new(),
            cut_off: watch::Sender::new(false),
            shutdown: options.shutdown,
            idle_sessions: RefCell::default(),
            idle_stale_sessions: RefCell::default(),
            header: RefCell::default(),
            worker: Worker::default(),
        })
    }

    /// Must be called whenever the node may have lost or regained contact with a leader.
    pub fn topology_changed(&self) {
        let is_cut_off = self.api.status().is_cut_off;
        self.cut_off.send_if_modified(|was| std::mem::replace(was, is_cut_off) != is_cut_off);
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        *self.cut_off.borrow()
    }

    /// Resolves when the node has been cut off continuously for [`CUT_OFF_TIME`].
    pub(crate) async fn long_cut_off(&self) {
        let mut changes = self.cut_off.subscribe();
        // The sender lives as long as `self`.
        while changes.wait_for(|is_cut_off| *is_cut_off).await.is_ok() {
            self.env.clock.sleep(CUT_OFF_TIME).await;
            if matches!(changes.has_changed(), Ok(false)) {
                return;
            }
        }
    }

    /// Executes one command. Each call in flight has its own session, because a session replies in
    /// order, and a slow call would delay the others.
    ///
    /// Writes are scheduled fairly by the user and connection of their `sender`, which only the
    /// node's own reads may omit. Dropping the future withdraws a write that is still queued.
    pub(crate) async fn execute(
        &self,
        rights: AclVersion,
        sender: Option<Rc<Sender>>,
        call: &OwnedCall,
    ) -> Answer {
        let is_stale = matches!(call.consistency, Consistency::Stale { .. });
        let pool = if is_stale { &self.idle_stale_sessions } else { &self.idle_sessions };
        let idle = pool.borrow_mut().pop();
        let (mut session, mut last_sender) = idle.unwrap_or_else(|| (self.api.open(), None));
        session.act_under(rights);
        if let Some(sender) = sender
            && !last_sender.as_ref().is_some_and(|last| Rc::ptr_eq(last, &sender))
        {
            session.act_as(Sender::clone(&sender));
            last_sender = Some(sender);
        }
        session.submit(call.as_call());
        let answer = reply_or_withdraw(&mut *session).await;
        let mut idle = pool.borrow_mut();
        if idle.len() < IDLE_SESSIONS_MAX {
            idle.push((session, last_sender));
        }
        answer
    }

    /// The header of a response about `revision`.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        let (now, mut last) = (self.env.clock.now(), self.header.borrow_mut());
        last.take_if(|(at, header)| now.since(*at) > HEADER_AGE_MAX || header.cluster_id == 0);
        let (_, header) = last.get_or_insert_with(|| {
            let status = self.api.status();
            self.tokens.is_alone.set(status.members.len() <= 1);
            (now, header_of(&status))
        });
        ResponseHeader { revision, ..*header }
    }

    /// Returns the token issuer, after refreshing the cached member count on which its key may
    /// depend.
    pub(crate) fn current_tokens(&self) -> &TokenIssuer {
        self.header(0);
        &self.tokens
    }

    /// Waits briefly for this node to catch up with the leader, because a failed login may name a
    /// user that this node has not applied yet.
    pub(crate) async fn catch_up_for_login(&self) {
        if !self.is_cut_off() {
            catch_up_for_login(self.api.catch_up(), self.env.clock.sleep(LOGIN_WAIT_MAX)).await;
        }
    }

    /// The revision that this node has applied.
    pub(crate) fn revision(&self) -> i64 {
        self.api.revision()
    }

    /// Runs `work`, on a worker thread if `is_large`, so that it does not block other clients.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        is_large: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if is_large { self.worker.work(&*self.env.tasks, work).await } else { work() }
    }

    /// Resolves when the node shuts down.
    pub(crate) async fn shut_down(&self) {
        if let Some(mut signal) = self.shutdown.clone()
            && signal.wait_for(|down| *down).await.is_ok()
        {
            return;
        }
        pending::<()>().await;
    }
}

/// Builds a response header from `status`, with revision 0.
pub(crate) fn header_of(status: &quorate_api::Status) -> ResponseHeader {
    let digits = status.cluster.get(..16).unwrap_or(&status.cluster);
    ResponseHeader {
        cluster_id: u64::from_str_radix(digits, 16).unwrap_or_default(),
        member_id: status.node,
        revision: 0,
        raft_term: status.term,
    }
}
