//! Defines the options with which the binary configures the HTTP front-end.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Consistency;
use quorate_api::acl::Users;
use quorate_api::audit::Audit;
use quorate_api::buffers::Pool;
use quorate_api::traffic::TrafficTap;
use quorate_api::versioned::TxnLimits;
use quorate_env::net::Certificate;
use quorate_env::{Clock, Env};
use tokio::sync::{mpsc, watch};

use crate::mount::MountedService;
use crate::pipe::Pipe;

/// Returns the certificates that the node uses at the moment.
pub type CertificateProvider = Arc<dyn Fn() -> Vec<Certificate> + Send + Sync>;

/// Settings and components of a [`crate::Server`].
#[derive(Clone)]
pub struct Options {
    /// Our version, for the index, the metrics and the OpenAPI document.
    pub version: String,
    /// The password of the user `default`, until ACL SETUSER changes that user. Every path except
    /// the health checks needs a password.
    pub password: Option<String>,
    /// If true, logging in as `default` with `password` grants all permissions, regardless of the
    /// user's stored rules.
    pub is_unlocked: bool,
    /// The stored ACL users, or `None` if the node never has any.
    pub users: Option<watch::Receiver<Arc<Users>>>,
    /// The keys for dashboard sessions, if the members share any. The first one signs, and all are
    /// accepted. Without keys, a session is valid only on this node, until the node restarts.
    pub session_keys: Vec<Vec<u8>>,
    /// Names (with or without a port) that clients use for this node, besides IP addresses and
    /// `localhost`; `*` allows every name.
    pub hosts: Vec<String>,
    /// The node's default read consistency.
    pub consistency: Consistency,
    /// The node's limits for transactions on versioned keys, which bound the memory for decoding.
    pub txn_limits: TxnLimits,
    /// The audit log.
    pub audit: Audit,
    /// The observers to which this front-end reports the commands of its clients.
    pub tap: TrafficTap,
    /// The certificates, for the metrics and as further names of this node.
    pub certificates: Option<CertificateProvider>,
    /// Becomes true when connections must end after their current request.
    pub shutdown: Option<watch::Receiver<bool>>,
    /// Receives the in-process Redis connections of `/v1/commands`. The receiver must serve them.
    pub pipes: Option<mpsc::Sender<Pipe>>,
    /// Another front-end to which some paths are delegated.
    pub mount: Option<MountedService>,
    /// The clock for timeouts. Without a clock, there are no timeouts.
    pub clock: Option<Arc<dyn Clock>>,
    /// Runs the tasks of watches and locks on their connection's thread. If `None`, watches and
    /// locks are rejected.
    pub env: Option<Env>,
    /// A request's head must arrive within this time. It is checked at intervals of this length, so
    /// the real limit can be up to twice as long.
    pub head_time_max: Duration,
    /// A connection is closed if no bytes are transferred for this long during a request, unless
    /// the client is waiting for the node. Detection can take up to `head_time_max` longer.
    pub stuck_time_max: Duration,
    /// A connection is closed if it is idle for this long between two requests.
    pub unused_time_max: Duration,
    /// The node's memory for requests and responses.
    pub buffers: Pool,
}

/// The same as nginx: longer than the pauses of normal clients, but short for an attacker.
const STUCK_TIME_MAX: Duration = Duration::from_secs(75);
/// Longer than clients and load balancers keep a connection for their next request (mostly 60 or 90
/// s, some balancers 10 minutes). If we closed it first, that request could be lost on its way.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(620);
/// A head fits into a few packets.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);

impl Options {
    /// Returns options without a password, host names, a clock or a shutdown signal.
    pub fn new(version: impl Into<String>) -> Self {
        Self {
            version: version.into(),
            password: None,
            is_unlocked: false,
            users: None,
            session_keys: Vec::new(),
            hosts: Vec::new(),
            consistency: Consistency::Linearizable,
            txn_limits: TxnLimits::DEFAULT,
            audit: Audit::default(),
            tap: TrafficTap::default(),
            certificates: None,
            shutdown: None,
            pipes: None,
            mount: None,
            clock: None,
            env: None,
            head_time_max: HEAD_TIME_MAX,
            stuck_time_max: STUCK_TIME_MAX,
            unused_time_max: UNUSED_TIME_MAX,
            buffers: Pool::default(),
        }
    }
}

/// Leaves out the password and the keys, so that they are never written to logs.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("version", &self.version)
            .field("password", &self.password.as_ref().map(|_| "(set)"))
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}
