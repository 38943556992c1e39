//! Translates the directives of Redis into the settings of a node.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate::address::{self, Address};
use quorate_api::acl::PLACEHOLDER_PASSWORD_PREFIX;
use quorate_api::buffers::OutputLimits;
use quorate_api::limits::DATABASES;
use quorate_api::settings::{self, Definition, SettingOwner};
use quorate_api::{EvictionPolicy, KeyEvents, size};
use quorate_resp::{ConfigParameter, SaveRules};

use super::bind::{self, BindDirective};
use super::data_files::DataFiles;
use super::directives::Directive;
use super::shared_settings::SharedSettings;
use super::tls::TlsDirectives;
use super::users::ConfiguredUsers;
use crate::flags::foreign;
use crate::serve::defaults::MULTI_NODE_SETTINGS;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{
    BIND, PLAIN_PORTS, PRIVATE_SECRET, REQUIREPASS, UNPROTECTED, choice, number, secret,
};

const REDIS_PORT: u16 = 6379;
const QUORATE_PORT: u16 = 7400;
const LOOPBACK: &str = "127.0.0.1";
const DEFAULT_BIND: &str = "* -::*";
/// The directives that add to their earlier occurrences.
const CUMULATIVE: [&str; 3] = ["client-output-buffer-limit", "save", "user"];
const LOG_LEVELS: &[(&str, &str)] = &[
    ("debug", "debug"),
    ("verbose", "info"),
    ("notice", "info"),
    ("warning", "warn"),
    ("nothing", "error"),
];

/// The meaning of all directives.
pub(super) struct RedisConfig {
    /// The settings that take the place of the flags of `quorate serve`.
    pub(super) flags: Layer,
    pub(super) files: DataFiles,
    /// The names and values of the per-node `CONFIG` settings that have no flag.
    pub(super) node_settings: Vec<(&'static str, String)>,
    pub(super) shared: SharedSettings,
    /// The rules of all `save` directives, or `None` if there is no such directive.
    pub(super) save_rules: Option<SaveRules>,
    pub(super) users: ConfiguredUsers,
    acl_file: Option<PathBuf>,
    bind: BindDirective,
    /// The listen addresses that result from `bind`, with the main port.
    addrs: Vec<SocketAddr>,
    /// The port without TLS, or 0 if there is none.
    port: u16,
    tls_port: Option<u16>,
    socket: Option<PathBuf>,
    is_protected: bool,
    /// Protected mode has restricted `bind` to loopback addresses.
    is_confined: bool,
    ignored: Vec<String>,
}

impl RedisConfig {
    /// Translates `directives`. If a directive is repeated, its last value applies, unless the
    /// directive is [`CUMULATIVE`].
    ///
    /// # Errors
    /// Lists every directive that is invalid or unsupported, with advice.
    pub(super) fn of(directives: Vec<Directive>) -> Result<Self, String> {
        let mut config = Self {
            flags: Layer::new(Source::Flag),
            files: DataFiles::default(),
            node_settings: Vec::new(),
            shared: SharedSettings::default(),
            save_rules: None,
            bind: BindDirective::parse(DEFAULT_BIND)?,
            addrs: Vec::new(),
            users: ConfiguredUsers::default(),
            acl_file: None,
            port: REDIS_PORT,
            tls_port: None,
            socket: None,
            is_protected: true,
            is_confined: false,
            ignored: Vec::new(),
        };
        let (cumulative, others): (Vec<_>, Vec<_>) =
            directives.into_iter().partition(|it| CUMULATIVE.contains(&it.name.as_str()));
        let last: BTreeMap<String, Directive> =
            others.into_iter().map(|directive| (directive.name.clone(), directive)).collect();
        let (mut errors, mut tls) = (Vec::new(), TlsDirectives::default());
        for directive in last.values().chain(&cumulative) {
            if directive.name.starts_with("tls-") {
                tls.add(directive);
            } else if let Err(why) = config.apply(directive) {
                errors.push(directive.refused(&why));
            }
        }
        if !errors.is_empty() {
            return Err(errors.join("\nerror: "));
        }
        config.resolve_paths()?;
        config.tls_port =
            tls.translate(&config.files.dir, &mut config.flags, &mut config.ignored)?;
        if config.tls_port.unwrap_or(0) == config.port {
            let why = match config.port {
                0 => "TCP cannot be disabled; choose a port, and set bind 127.0.0.1",
                _ => "tls-port has the same number; to accept only TLS, set port 0",
            };
            return Err(last
                .get("port")
                .map_or_else(|| format!("port: {why}"), |it| it.refused(why)));
        }
        if let Some(file) = &config.acl_file {
            config.users.add_file(&config.files.dir.join(file))?;
        }
        Ok(config)
    }

    fn apply(&mut self, directive: &Directive) -> Result<(), String> {
        let value = || directive.value();
        let is_yes = || choice(value()?, &[("yes", true), ("no", false)]);
        match directive.name.as_str() {
            "port" => {
                self.port = value()?.parse().map_err(|_| "it must be a number up to 65535")?;
            }
            "bind" => self.bind = BindDirective::parse(&directive.values.join(" "))?,
            "protected-mode" => self.is_protected = is_yes()?,
            "requirepass" if value()?.is_empty() => {}
            "requirepass" => self.flags.put(REQUIREPASS, value()?),
            "user" => self.users.add_directive(&directive.values)?,
            "aclfile" => self.acl_file = Some(value()?).filter(|it| !it.is_empty()).map(Into::into),
            "unixsocket" if value()?.is_empty() => {}
            "unixsocket" => self.socket = Some(value()?.into()),
            "unixsocketperm" => self.flags.put("unix-socket-access", socket_access(value()?)?),
            "dir" => self.files.dir = value()?.into(),
            "dbfilename" => self.files.dump_name = file_name(value()?)?,
            "save" => self.add_save_rules(&directive.values.join(" "))?,
            "appendonly" => self.files.is_append_only = is_yes()?,
            "appenddirname" => self.files.append_dir_name = file_name(value()?)?,
            "appendfilename" => self.files.append_file_name = file_name(value()?)?,
            "loglevel" => self.flags.put("log-level", choice(value()?, LOG_LEVELS)?),
            "maxmemory" => match size::parse(value()?)? {
                0 => {}
                bytes if bytes < 1 << 20 => return Err("it must be 0, or at least 1mb".to_owned()),
                bytes => self.flags.put("max-memory", size::show(bytes)),
            },
            "maxmemory-policy" => {
                choice(value()?, EvictionPolicy::NAMES)?;
                self.flags.put("max-memory-policy", value()?);
            }
            "notify-keyspace-events" => self.shared.key_events = Some(key_events(value()?)?),
            "client-output-buffer-limit" => {
                let text = directive.values.join(" ");
                OutputLimits::default().with(&text)?;
                self.node_settings.push((settings::CLIENT_OUTPUT_BUFFER_LIMIT.name, text));
            }
            "databases" => {
                number(value()?, 1..=DATABASES.into()).map_err(|why| {
                    format!("{why}; to renumber higher databases, use `quorate import --db`")
                })?;
            }
            "daemonize" if is_yes()? => {
                return Err("Quorate runs only in the foreground; pass --daemonize no".to_owned());
            }
            "daemonize" => {}
            name => match settings::find_by_redis_name(name) {
                Some(definition) if !matches!(definition.target, SettingOwner::Cluster) => {
                    self.apply_number(definition, value()?)?;
                }
                _ => {
                    foreign::check_ignorable(name, &directive.values.join(" "))
                        .map_err(|advice| format!("this directive is not supported; {advice}"))?;
                    self.ignored.push(name.to_owned());
                }
            },
        }
        Ok(())
    }

    /// Adds a `save` directive. As in Redis, the first directive replaces the default rules, and an
    /// empty one removes all rules.
    fn add_save_rules(&mut self, text: &str) -> Result<(), String> {
        let earlier = self.save_rules.as_ref().filter(|_| !text.trim().is_empty());
        let earlier = earlier.map(SaveRules::to_string).unwrap_or_default();
        self.save_rules = Some(SaveRules::parse(&format!("{earlier} {text}"))?);
        Ok(())
    }

    /// Applies a numeric setting that has the same meaning in Redis and Quorate.
    fn apply_number(&mut self, definition: &'static Definition, text: &str) -> Result<(), String> {
        let may_be_negative = definition.name == settings::SLOWLOG_LOG_SLOWER_THAN.name;
        if !(may_be_negative && text.parse::<i64>().is_ok()) {
            definition.parse_config(text)?;
        }
        if crate::flags::SERVE.flag(definition.name).is_some() {
            self.flags.put(definition.name, text);
        } else {
            self.node_settings.push((definition.name, text.to_owned()));
        }
        Ok(())
    }

    /// Makes the paths absolute. Redis resolves them against `dir`.
    fn resolve_paths(&mut self) -> Result<(), String> {
        let dir = &self.files.dir;
        self.files.dir = dir.canonicalize().map_err(|error| {
            format!("dir is {}: {error}; create the directory, or choose another", dir.display())
        })?;
        let text = |path: PathBuf| {
            path.into_os_string().into_string().map_err(|_| "dir is not valid UTF-8".to_owned())
        };
        self.flags.put("data-dir", text(self.files.data_dir())?);
        if let Some(socket) = &self.socket {
            self.flags.put("unix-socket", text(self.files.dir.join(socket))?);
        }
        Ok(())
    }

    /// Adds the settings that depend on Quorate's own variables and configuration file, which
    /// `given` contains.
    ///
    /// # Errors
    /// Protected mode forbids the listen address, or the eviction policy is invalid.
    pub(super) fn complete(&mut self, given: &Layers) -> Result<(), String> {
        let is_given = |name: &str| is_given(given, name);
        if is_given("max-memory-policy") {
            let policy = given.parse("max-memory-policy", |it| choice(it, EvictionPolicy::NAMES));
            self.shared.policy = policy.map_err(|failure| failure.to_string())?;
        }
        self.add_protection(given);
        self.add_listeners(given)?;
        self.add_advertised_addr(given)?;
        // A node with peers must not bootstrap a second cluster after the loss of its disk.
        if !may_have_peers(given) && !is_given("bootstrap") {
            self.flags.put("bootstrap", "true");
        }
        // A Redis application knows only this node's address, so the node must present itself as
        // the primary even after it has become a follower.
        if !is_given("always-primary") {
            self.flags.put("always-primary", "true");
        }
        Ok(())
    }

    /// Configures who can connect. This function only avoids startup errors, and applies Redis'
    /// additional restrictions. The security check is `Addresses::check`, which decides whether the
    /// resulting listeners are protected.
    fn add_protection(&mut self, given: &Layers) {
        let requirepass = self.flags.get(REQUIREPASS).map(str::to_owned);
        // In Redis, client certificates do not lift protected mode. A password file or a client CA
        // in Quorate's own variables or configuration file does lift it.
        let is_own = |name| is_given(given, name) && self.flags.get(name).is_none();
        let has_own_protection = is_own("password-file") || is_own("tls-client-ca");
        if !self.is_protected {
            self.flags.put(UNPROTECTED, "");
        } else if self.users.is_default_open(requirepass.is_some()) && !has_own_protection {
            // Redis would listen on every address, but serve only local clients.
            self.is_confined = self.bind.confine();
        }
        self.users.drop_implied_default(requirepass.as_deref());
        let default = self.users.default_user();
        self.shared.has_requirepass = requirepass.is_some() && default.is_none();
        if let Some(default) = default
            && !default.has_no_password()
            && !requirepass.is_some_and(|password| default.accepts(password.as_bytes()))
        {
            // The node needs a password of its own until it has loaded the users.
            self.flags.put(REQUIREPASS, [PLACEHOLDER_PASSWORD_PREFIX, &secret::random()].concat());
        }
        // ACL rules and client certificates do not restrict a node that joins the cluster. If no
        // peers are expected, a random cluster secret keeps all other nodes out.
        let has_restrictions = default.is_some() || self.flags.get("tls-client-ca").is_some();
        if has_restrictions && !may_have_peers(given) {
            self.flags.put(PRIVATE_SECRET, secret::random());
        }
    }

    /// Returns the Redis port that the node advertises, and from which it derives the default port
    /// of its listener for all protocols.
    fn main_port(&self) -> u16 {
        self.tls_port.filter(|_| self.port == 0).unwrap_or(self.port)
    }

    fn add_listeners(&mut self, given: &Layers) -> Result<(), String> {
        let port = self.main_port();
        self.addrs = self.bind.addrs(port);
        if self.addrs.is_empty() {
            return Err(if self.is_confined {
                "bind has no loopback address, but protected mode admits no clients from other \
                 hosts without a password; set requirepass, or set protected-mode no"
            } else {
                "this host has none of the addresses of bind"
            }
            .to_owned());
        }
        let second_port = self.tls_port.filter(|tls_port| *tls_port != port);
        let second_addrs = second_port.map(|port| self.bind.addrs(port)).unwrap_or_default();
        let addrs = self.addrs.iter().chain(&second_addrs).map(SocketAddr::to_string);
        self.flags.put(BIND, Vec::from_iter(addrs).join(" "));
        let mut plain_ports = port.to_string();
        let has_own_listeners = is_given(given, "http-listen") && is_given(given, "peer-listen");
        if !is_given(given, "listen") && !has_own_listeners {
            // Derive the port for all protocols from the Redis port, so that several servers on one
            // host get different ports.
            let offset = QUORATE_PORT - REDIS_PORT;
            let own_port = port.checked_add(offset).unwrap_or_else(|| port - offset);
            self.flags.put("listen", format!("{LOOPBACK}:{own_port}"));
            // This loopback port needs no TLS, because local clients can use Redis' plaintext port
            // anyway.
            plain_ports = format!("{port} {own_port}");
        }
        if second_port.is_some() {
            self.flags.put(PLAIN_PORTS, plain_ports);
        }
        Ok(())
    }

    /// Selects the listener that the node advertises to clients. In a cluster, that is the listener
    /// for all protocols, because tools use the advertised address for HTTP too, and `bind` may
    /// admit only local clients. Otherwise, it is the Redis port.
    fn add_advertised_addr(&mut self, given: &Layers) -> Result<(), String> {
        let is_given = |name: &str| is_given(given, name);
        let advertise = given.get("advertise").map(|it| address::split(it.text));
        let has_port = matches!(advertise, Some(Ok((_, Some(_)))));
        let has_one_listener =
            is_given("listen") && !is_given("http-listen") && !is_given("resp-listen");
        if may_have_peers(given) && has_one_listener && !has_port {
            return Ok(());
        }
        let Some(first) = self.addrs.first() else { return Ok(()) };
        self.flags.put("resp-listen", first.to_string());
        if advertise.is_none() && self.addrs.iter().any(|addr| addr.ip().is_unspecified()) {
            if may_have_peers(given) {
                return Err("set QUORATE_ADVERTISE to the host name under which the other nodes \
                            reach this node"
                    .to_owned());
            }
            if first.ip().is_unspecified() {
                let host = bind::loopback_like(*first).to_string();
                self.flags.put("advertise", Address { host, port: first.port() }.to_string());
            }
        }
        Ok(())
    }

    /// Returns the CONFIG settings with which scripts find the server and its files.
    pub(super) fn location(&self) -> Vec<ConfigParameter> {
        let hosts = Vec::from_iter(self.addrs.iter().map(|addr| addr.ip().to_string()));
        vec![
            ConfigParameter::fixed("bind", hosts.join(" ")),
            ConfigParameter::fixed("port", self.main_port().to_string()),
            ConfigParameter::fixed("tls-port", self.tls_port.unwrap_or(0).to_string()),
            ConfigParameter::fixed("dir", self.files.dir.display().to_string()),
            ConfigParameter::fixed("dbfilename", &self.files.dump_name),
            ConfigParameter::fixed("appenddirname", &self.files.append_dir_name),
            ConfigParameter::fixed("appendfilename", &self.files.append_file_name),
        ]
    }

    /// Returns the differences from Redis that the node logs at startup.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.users.warnings.clone();
        if !self.ignored.is_empty() {
            warnings.push(format!("these directives are ignored: {}", self.ignored.join(", ")));
        }
        if self.is_confined {
            warnings.push(
                "protected mode: only local clients can connect; give the user default a \
                 password, or set protected-mode no"
                    .to_owned(),
            );
        }
        warnings
    }
}

fn is_given(given: &Layers, name: &str) -> bool {
    given.get(name).is_some_and(|it| *it.source != Source::Default)
}

fn may_have_peers(given: &Layers) -> bool {
    MULTI_NODE_SETTINGS.into_iter().any(|name| is_given(given, name))
}

fn key_events(text: &str) -> Result<KeyEvents, &'static str> {
    KeyEvents::parse(text.as_bytes()).ok_or(if text.contains('m') {
        "Quorate does not publish keymiss events; remove the class m"
    } else if text.contains(['S', 'T', 'I', 'V']) {
        "Quorate has no notification channels for hash fields; remove S, T, I and V"
    } else {
        "use only the classes in Ag$lshzxetdnocKE"
    })
}

/// Converts a file mode to `--unix-socket-access`. Connecting requires write permission.
fn socket_access(text: &str) -> Result<&'static str, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode) if mode & 0o002 != 0 => Ok("all"),
        Ok(mode) if mode & 0o020 != 0 => Ok("group"),
        Ok(_) => Ok("owner"),
        Err(_) => Err("it must be an octal file mode, such as 770".to_owned()),
    }
}

fn file_name(text: &str) -> Result<String, String> {
    if Path::new(text).file_name().is_some_and(|name| name == text) {
        return Ok(text.to_owned());
    }
    Err("it must be a name without a directory; set the directory with dir".to_owned())
}
