//! Defines the validated configuration that the builder passes to the thread of a new node.

use std::time::Duration;

use quorate_env::Env;
use quorate_tls::{MemberFiles, Tls};

use crate::audit::AuditLog;
use crate::guard::{AuthConfig, ParsedListener};
use crate::server::ServerConfig;

/// Everything that a node's thread needs to start.
pub(crate) struct NodeStartConfig {
    pub(crate) env: Env,
    pub(crate) config: ServerConfig,
    pub(crate) exactly_once: bool,
    pub(crate) join_time: Duration,
    /// True if the node uses an in-process network, where node names serve as addresses.
    pub(crate) by_name: bool,
    /// The settings for clients that use TLS.
    pub(crate) tls: Option<Tls>,
    /// The certificates for connections between members.
    pub(crate) members: Option<MemberFiles>,
    pub(crate) audit: Option<AuditLog>,
    /// The listeners that must be checked for unauthenticated access from other hosts. The check
    /// runs on the node's thread, because it may block on DNS lookups.
    pub(crate) exposures: Vec<ParsedListener>,
    pub(crate) auth_config: AuthConfig,
}
