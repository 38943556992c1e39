//! Defines the front-end's configuration: the password, names, and the settings that CONFIG
//! reports.

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use quorate_api::Consistency;
use quorate_api::audit::Audit;
use quorate_api::buffers::Pool;
use quorate_api::limits::CONNECTIONS_MAX;
use quorate_api::traffic::TrafficTap;
use quorate_env::net::Certificate;

/// Validates a setting's new value without changing anything. An error describes the valid values
/// (`argument must be a memory value`).
pub(crate) type ValidateSettingFn = Rc<dyn Fn(&str) -> Result<ValidatedChange, String>>;

/// A validated change of one setting, which can no longer fail.
pub(crate) struct ValidatedChange {
    /// The new value, as CONFIG GET will show it.
    pub(crate) value: String,
    pub(crate) apply: Box<dyn FnOnce()>,
}

/// A callback that raises the open file limit for the given number of connections, and returns how
/// many connections are possible.
pub type RaiseFileLimitFn = Rc<dyn Fn(usize) -> usize>;

/// Returns the certificates that the node uses at the moment.
pub type CertificateProvider = Arc<dyn Fn() -> Vec<Certificate> + Send + Sync>;

/// One parameter of CONFIG.
#[derive(Clone)]
pub struct ConfigParameter {
    /// The setting's name, in lower case.
    pub name: String,
    /// The setting's initial value, or the value of the last CONFIG SET.
    pub(crate) value: String,
    /// The function that CONFIG SET calls, or `None` if only a restart changes the setting.
    pub(crate) change: Option<ValidateSettingFn>,
    /// Reads the value from the component that holds it.
    read: Option<Rc<dyn Fn() -> String>>,
}

impl ConfigParameter {
    /// A setting that only a restart changes.
    pub fn fixed(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self { name: name.into(), value: value.into(), change: None, read: None }
    }

    /// A setting that CONFIG SET changes. `parse` must have no side effects, because CONFIG SET
    /// parses all of its values before it calls `apply` for any of them.
    pub fn changeable<T: ToString + 'static>(
        name: impl Into<String>,
        value: impl Into<String>,
        parse: impl Fn(&str) -> Result<T, String> + 'static,
        apply: impl Fn(T) + 'static,
    ) -> Self {
        let apply = Rc::new(apply);
        let validate = move |text: &str| -> Result<ValidatedChange, String> {
            let (parsed, apply) = (parse(text)?, Rc::clone(&apply));
            Ok(ValidatedChange {
                value: parsed.to_string(),
                apply: Box::new(move || apply(parsed)),
            })
        };
        Self { change: Some(Rc::new(validate)), ..Self::fixed(name, value) }
    }

    /// Makes CONFIG GET call `read`, for a value that can also change without CONFIG SET.
    #[must_use]
    pub fn read_from(self, read: impl Fn() -> String + 'static) -> Self {
        Self { read: Some(Rc::new(read)), ..self }
    }

    /// Returns the setting's current value.
    pub(crate) fn current(&self) -> String {
        self.read.as_ref().map_or_else(|| self.value.clone(), |read| read())
    }
}

impl fmt::Debug for ConfigParameter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

/// The options of a [`crate::PerThreadServer`].
#[derive(Clone)]
pub struct Options {
    /// The password of the `default` user, or `None` if that user needs no password.
    pub password: Option<String>,
    /// Gives `default` all permissions when it logs in with `password`, regardless of ACL SETUSER.
    /// This lets operators recover after locking themselves out.
    pub is_unlocked: bool,
    /// Quorate's version. A Redis version is reported too, because clients use it to detect
    /// features.
    pub version: String,
    /// The name under which clients of Sentinel ask for the leader.
    pub master_name: String,
    /// Enables the CLUSTER commands, and makes the node present itself as a Redis Cluster node.
    pub is_cluster_mode: bool,
    /// The initial connection limit. CONFIG SET maxclients changes it.
    pub connections_max: usize,
    /// Called by CONFIG SET maxclients. If `None`, the open file limit is not checked.
    pub raise_file_limit: Option<RaiseFileLimitFn>,
    /// Additional settings for CONFIG, such as `port`, `bind`, `dir` and `maxmemory`. Each replaces
    /// any built-in setting of the same name.
    pub settings: Vec<ConfigParameter>,
    /// Additional fields for the Server section of INFO, such as `executable` and `config_file`.
    pub facts: Vec<(String, String)>,
    /// The node's default consistency level for reads.
    pub consistency: Consistency,
    /// The audit log.
    pub audit: Audit,
    /// Passes client requests to observers, such as `quorate shard plan`, that analyze traffic.
    pub tap: TrafficTap,
    /// The node's memory pool for requests and replies.
    pub buffers: Pool,
    /// Provides the TLS certificates that INFO describes.
    pub certificates: Option<CertificateProvider>,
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
            tap: TrafficTap::default(),
            buffers: Pool::default(),
            certificates: None,
        }
    }
}

impl fmt::Debug for Options {
    /// Omits the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("version", &self.version)
            .field("connections_max", &self.connections_max)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
