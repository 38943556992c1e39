//! Defines the validated configuration that the builder passes to the thread of a new node.

use std::time::Duration;

use quorate_env::Env;
use quorate_tls::{MemberFiles, Tls};

use crate::audit::AuditLog;
use crate::guard::{Exposure, Guards};
use crate::server::ServerConfig;

/// Everything that a node's thread needs to start.
pub(crate) struct Plan {
    pub(crate) env: Env,
    pub(crate) config: ServerConfig,
    pub(crate) exactly_once: bool,
    pub(crate) join_time: Duration,
    /// Whether nodes find each other by name.
    pub(crate) by_name: bool,
    /// The settings for clients that use TLS.
    pub(crate) tls: Option<Tls>,
    /// The certificates for connections between members.
    pub(crate) members: Option<MemberFiles>,
    pub(crate) audit: Option<AuditLog>,
    /// The listeners that strangers might reach. They are checked on the node's thread, because
    /// names must be looked up.
    pub(crate) exposures: Vec<Exposure>,
    pub(crate) guards: Guards,
}
