//! Defines the front-end's configuration: the password, names, and the settings that CONFIG
//! reports.

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use quorate_api::Consistency;
use quorate_api::audit::Audit;
use quorate_api::buffers::Pool;
use quorate_api::limits::CONNECTIONS_MAX;
use quorate_api::traffic::Tap;
use quorate_env::net::Certificate;

/// Applies a new value and returns it as CONFIG GET will show it. An error says what the value must
/// be (`argument must be a memory value`).
pub type Change = Rc<dyn Fn(&str) -> Result<String, String>>;

/// Tries to allow this many connections, and returns how many are possible.
pub type RaiseFileLimit = Rc<dyn Fn(usize) -> usize>;

/// Returns the certificates that the node uses at the moment.
pub type Certificates = Arc<dyn Fn() -> Vec<Certificate> + Send + Sync>;

/// One parameter of CONFIG.
#[derive(Clone)]
pub struct Setting {
    /// Its name, in lower case.
    pub name: String,
    /// Its value.
    pub value: String,
    /// How CONFIG SET changes it; `None`: only a restart does.
    pub change: Option<Change>,
}

impl Setting {
    /// A setting that only a restart changes.
    pub fn fixed(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self { name: name.into(), value: value.into(), change: None }
    }

    /// A setting that CONFIG SET changes through `change`.
    pub fn changeable(
        name: impl Into<String>,
        value: impl Into<String>,
        change: impl Fn(&str) -> Result<String, String> + 'static,
    ) -> Self {
        Self { name: name.into(), value: value.into(), change: Some(Rc::new(change)) }
    }
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

/// The options of a [`crate::Server`].
#[derive(Clone)]
pub struct Options {
    /// The password of `default`; `None`: it needs none.
    pub password: Option<String>,
    /// With that password `default` has all rights, whatever ACL SETUSER has changed. For operators
    /// who have locked themselves out.
    pub is_unlocked: bool,
    /// Quorate's own version. Clients detect features by the version of Redis, which is shown, too.
    pub version: String,
    /// The name under which clients of Sentinel ask for the leader.
    pub master_name: String,
    /// CLUSTER is answered, and the node says that it is one of a Redis Cluster.
    pub is_cluster_mode: bool,
    /// Connections at most; CONFIG SET maxclients changes it.
    pub connections_max: usize,
    /// Called by CONFIG SET maxclients; `None`: any number is possible.
    pub raise_file_limit: Option<RaiseFileLimit>,
    /// Settings beyond those that the front-end itself knows (`port`, `bind`, `dir`,
    /// `maxmemory`...). One with the name of a built-in replaces it.
    pub settings: Vec<Setting>,
    /// Further lines of INFO's section Server (`executable`, `config_file`...).
    pub facts: Vec<(String, String)>,
    /// The consistency that the node gives to reads by default.
    pub consistency: Consistency,
    /// The audit log.
    pub audit: Audit,
    /// The node's observers of traffic.
    pub tap: Tap,
    /// The node's memory for requests and replies.
    pub buffers: Pool,
    /// The certificates for INFO.
    pub certificates: Option<Certificates>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            password: None,
            is_unlocked: false,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            master_name: quorate_api::topology::MASTER_NAME.to_owned(),
            is_cluster_mode: false,
            connections_max: CONNECTIONS_MAX,
            raise_file_limit: None,
            settings: Vec::new(),
            facts: Vec::new(),
            consistency: Consistency::Linearizable,
            audit: Audit::default(),
            tap: Tap::default(),
            buffers: Pool::default(),
            certificates: None,
        }
    }
}

impl fmt::Debug for Options {
    /// Without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("version", &self.version)
            .field("connections_max", &self.connections_max)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
