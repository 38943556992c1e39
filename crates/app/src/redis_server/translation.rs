//! Translates the directives of Redis into the settings of a node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate::address::{self, Address};
use quorate_api::limits::DATABASES;
use quorate_api::settings::{self, Definition, Target};
use quorate_api::{EvictionPolicy, KeyEvents, size};
use quorate_resp::{ConfigParameter, SaveRules};

use super::bind::{self, Bind};
use super::data_files::DataFiles;
use super::directives::Directive;
use super::shared_settings::SharedSettings;
use crate::flags::foreign;
use crate::serve::defaults::MULTI_NODE_SETTINGS;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{BIND, REQUIREPASS, UNPROTECTED, choice, number};

const REDIS_PORT: u16 = 6379;
const QUORATE_PORT: u16 = 7400;
const LOOPBACK: &str = "127.0.0.1";
const DEFAULT_BIND: &str = "* -::*";
/// The directives that add to their earlier occurrences.
const CUMULATIVE: [&str; 1] = ["save"];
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
    bind: Bind,
    /// The listen addresses that result from `bind`.
    addrs: Vec<SocketAddr>,
    port: u16,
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
            bind: Bind::parse(DEFAULT_BIND)?,
            addrs: Vec::new(),
            port: REDIS_PORT,
            socket: None,
            is_protected: true,
            is_confined: false,
            ignored: Vec::new(),
        };
        let (cumulative, others): (Vec<_>, Vec<_>) =
            directives.into_iter().partition(|it| CUMULATIVE.contains(&it.name.as_str()));
        let last: BTreeMap<String, Directive> =
            others.into_iter().map(|directive| (directive.name.clone(), directive)).collect();
        let mut errors = Vec::new();
        for directive in last.values().chain(&cumulative) {
            if let Err(why) = config.apply(directive) {
                errors.push(directive.refused(&why));
            }
        }
        if !errors.is_empty() {
            return Err(errors.join("\nerror: "));
        }
        config.resolve_paths()?;
        Ok(config)
    }

    fn apply(&mut self, directive: &Directive) -> Result<(), String> {
        let value = || directive.value();
        let is_yes = || choice(value()?, &[("yes", true), ("no", false)]);
        match directive.name.as_str() {
            "port" => self.port = port(value()?)?,
            "bind" => self.bind = Bind::parse(&directive.values.join(" "))?,
            "protected-mode" => self.is_protected = is_yes()?,
            "requirepass" if value()?.is_empty() => {}
            "requirepass" => self.flags.put(REQUIREPASS, value()?),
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
                Some(definition) if !matches!(definition.target, Target::Cluster) => {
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

    /// As in Redis, the first directive replaces the default rules, and an empty one removes all.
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
        self.shared.has_requirepass = is_given(REQUIREPASS);
        if !self.is_protected {
            self.flags.put(UNPROTECTED, "");
        } else if ![REQUIREPASS, "password-file", "tls-client-ca"].into_iter().any(is_given) {
            // Redis would listen on every address, but serve only local clients. This only avoids
            // an error: `Addresses::check` decides whether the resulting listeners are protected.
            self.is_confined = self.bind.confine();
        }
        self.add_listeners(given)?;
        self.add_advertised_addr(given)?;
        // A node with peers must not bootstrap a second cluster after the loss of its disk.
        if !may_have_peers(given) && !is_given("bootstrap") {
            self.flags.put("bootstrap", "true");
        }
        // The application knows only this address, even after the node has become a follower.
        if !is_given("always-primary") {
            self.flags.put("always-primary", "true");
        }
        Ok(())
    }

    fn add_listeners(&mut self, given: &Layers) -> Result<(), String> {
        self.addrs = self.bind.addrs(self.port);
        if self.addrs.is_empty() {
            return Err(if self.is_confined {
                "bind has no loopback address, but protected mode admits no clients from other \
                 hosts without a password; set requirepass, or set protected-mode no"
            } else {
                "this host has none of the addresses of bind"
            }
            .to_owned());
        }
        let addrs = Vec::from_iter(self.addrs.iter().map(SocketAddr::to_string));
        self.flags.put(BIND, addrs.join(" "));
        let has_own_listeners = is_given(given, "http-listen") && is_given(given, "peer-listen");
        if !is_given(given, "listen") && !has_own_listeners {
            // Several servers on one host differ in their Redis ports, and so in these ports too.
            let offset = QUORATE_PORT - REDIS_PORT;
            let port = self.port.checked_add(offset).unwrap_or_else(|| self.port - offset);
            self.flags.put("listen", format!("{LOOPBACK}:{port}"));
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
                self.flags.put("advertise", Address { host, port: self.port }.to_string());
            }
        }
        Ok(())
    }

    /// Returns the CONFIG settings with which scripts find the server and its files.
    pub(super) fn location(&self) -> Vec<ConfigParameter> {
        let hosts = Vec::from_iter(self.addrs.iter().map(|addr| addr.ip().to_string()));
        vec![
            ConfigParameter::fixed("bind", hosts.join(" ")),
            ConfigParameter::fixed("port", self.port.to_string()),
            ConfigParameter::fixed("dir", self.files.dir.display().to_string()),
            ConfigParameter::fixed("dbfilename", &self.files.dump_name),
            ConfigParameter::fixed("appenddirname", &self.files.append_dir_name),
            ConfigParameter::fixed("appendfilename", &self.files.append_file_name),
        ]
    }

    /// Returns the differences from Redis that the node logs at startup.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.ignored.is_empty() {
            warnings.push(format!("these directives are ignored: {}", self.ignored.join(", ")));
        }
        if self.is_confined {
            warnings.push(
                "protected mode: only local clients can connect; set requirepass, or set \
                 protected-mode no"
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

fn port(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(0) => Err("TCP cannot be disabled; choose a port, and set bind 127.0.0.1".to_owned()),
        Ok(port) => Ok(port),
        Err(_) => Err("it must be a number from 1 to 65535".to_owned()),
    }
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

#[cfg(test)]
mod tests {
    use quorate::guard::Guards;

    use super::*;
    use crate::flags::SERVE;
    use crate::redis_server::directives;
    use crate::settings::listeners::Addresses;

    /// Translates a configuration file whose lines are separated by semicolons.
    fn translate(text: &str, variables: &[(&'static str, &str)]) -> Result<RedisConfig, String> {
        let text = text.replace(';', "\n");
        let mut config = RedisConfig::of(directives::of_text("f", text.as_bytes())?)?;
        config.complete(&layers(&config, variables))?;
        Ok(config)
    }

    fn layers(config: &RedisConfig, variables: &[(&'static str, &str)]) -> Layers {
        let mut env = Layer::new(Source::Env);
        for (name, text) in variables {
            env.put(name, *text);
        }
        Layers::new(SERVE, vec![config.flags.clone(), env, Layer::of_defaults(SERVE)])
    }

    #[test]
    fn directives_become_flags() {
        for (text, flag, expected) in [
            ("", "resp-listen", Some("127.0.0.1:6379")),
            ("", "listen", Some("127.0.0.1:7400")),
            ("port 1;port 6380", "listen", Some("127.0.0.1:7401")),
            ("requirepass ''", "resp-listen", Some("127.0.0.1:6379")),
            ("requirepass a;requirepass ''", REQUIREPASS, None),
            ("requirepass a", "resp-listen", Some("0.0.0.0:6379")),
            ("requirepass a", "advertise", Some("127.0.0.1:6379")),
            ("requirepass a;bind ::", "advertise", Some("[::1]:6379")),
            ("maxmemory 2m", "max-memory", Some("2000000")),
            ("maxmemory 2MB", "max-memory", Some("2mb")),
            ("maxmemory 0", "max-memory", None),
            ("maxclients 5", "max-connections", Some("5")),
            ("lua-time-limit 70", "busy-reply-threshold", Some("70")),
            ("loglevel warning", "log-level", Some("warn")),
            ("dir /;unixsocket s", "unix-socket", Some("/s")),
            ("dir /", "data-dir", Some("/quorate")),
            ("unixsocketperm 755", "unix-socket-access", Some("owner")),
            ("unixsocketperm 770", "unix-socket-access", Some("group")),
        ] {
            assert_eq!(translate(text, &[]).unwrap().flags.get(flag), expected, "{text}");
        }
    }

    #[test]
    fn the_listeners_never_exceed_the_addresses_of_bind() {
        for (text, expected) in [
            ("requirepass a;bind 127.0.0.1 ::", "127.0.0.1:1 [::]:1"),
            ("requirepass a;bind ::* *", "0.0.0.0:1 [::]:1"),
            ("requirepass a;bind ::", "[::]:1"),
            ("requirepass a;bind 127.0.0.1 0.0.0.0 10.0.0.1", "0.0.0.0:1"),
            ("requirepass a;bind 10.0.0.1 127.0.0.1 10.0.0.1", "10.0.0.1:1 127.0.0.1:1"),
            ("requirepass a;bind -192.0.2.1 -127.0.0.1", "127.0.0.1:1"),
            ("protected-mode no;bind 0.0.0.0", "0.0.0.0:1"),
            ("bind 10.0.0.1 0.0.0.0 127.0.0.1", "127.0.0.1:1"),
        ] {
            let config = translate(&format!("port 1;{text}"), &[]).unwrap();
            assert_eq!(config.flags.get(BIND), Some(expected), "{text}");
        }
        let error = translate("requirepass a;bind -192.0.2.1", &[]).err().unwrap();
        assert!(error.contains("none of the addresses"), "{error}");
    }

    #[test]
    fn save_directives_add_up_until_an_empty_one() {
        for (text, expected) in [
            ("", "3600 1 300 100 60 10000"),
            ("save 900 1;save '300 10' 60 0", "900 1 300 10 60 0"),
            ("save 900 1;save ''", ""),
            ("save 900 1;save '';save 5 5", "5 5"),
        ] {
            let rules = translate(text, &[]).unwrap().save_rules.unwrap_or_default();
            assert_eq!(rules.to_string(), expected, "{text}");
        }
    }

    #[test]
    fn tuning_and_disabled_features_are_ignored() {
        let text = "hz 10;cluster-enabled no;tls-port 0;hash-max-ziplist-value 1;\
                    aof_rewrite_cpulist 1;daemonize yes;daemonize no;databases 16";
        let warnings = translate(text, &[]).unwrap().warnings();
        let names = "aof_rewrite_cpulist, cluster-enabled, hash-max-ziplist-value, hz, tls-port";
        assert_eq!(warnings[0], format!("these directives are ignored: {names}"));
    }

    #[test]
    fn an_error_names_the_directive_and_gives_advice_without_quoting_secrets() {
        for (text, advice) in [
            ("replicaof h 1", "QUORATE_JOIN"),
            ("cluster-enabled yes", "QUORATE_CLUSTER_MODE"),
            ("user u on >secret", "--users"),
            ("rename-command CONFIG secret", "ACL SETUSER"),
            ("tls-port 6380", "QUORATE_TLS_CERT"),
            ("requirepas secret", "spelling"),
            ("requirepass=secret", "spelling"),
            ("requirepass", "is missing"),
            ("requirepass my secret", "one value"),
            ("save 60", "pairs of seconds"),
            ("port 0", "bind 127.0.0.1"),
            ("bind ''", "1 to 16 addresses"),
            ("databases 32", "--db"),
            ("daemonize yes", "foreground"),
            ("maxmemory 1m", "at least 1mb"),
            ("maxmemory-policy lru", "allkeys-lru"),
            ("timeout soon", "integer"),
            ("notify-keyspace-events ?", "classes"),
            ("notify-keyspace-events KEAm", "keymiss"),
            ("unixsocketgroup www-data", "primary group"),
            ("import-mode yes", "quorate import"),
            ("dbfilename ../dump.rdb", "without a directory"),
        ] {
            let error = translate(text, &[]).err().unwrap();
            let name = text.split([' ', '=']).next().unwrap();
            assert!(error.starts_with(&format!("{name} (f, line 1): ")), "{error}");
            assert!(error.contains(advice) && !error.contains("secret"), "{error}");
        }
        assert_eq!(translate("include a;loadmodule b", &[]).err().unwrap().lines().count(), 2);
        assert!(translate("bind 10.0.0.1", &[]).err().unwrap().contains("set requirepass"));
    }

    #[test]
    fn a_member_advertises_the_listener_for_all_protocols_unless_a_port_is_specified() {
        let guards = Guards { password: true, cluster_secret: true, insecure: false };
        for (advertise, client) in [("h", "h:7400"), ("h:6379", "h:6379")] {
            let variables = [("listen", "0.0.0.0:7400"), ("join", "x"), ("advertise", advertise)];
            let config = translate("requirepass a;bind 127.0.0.1", &variables).unwrap();
            let addresses = Addresses::check(&layers(&config, &variables), guards).unwrap();
            assert_eq!([addresses.client_addr, addresses.peer_addr], [client, "h:7400"]);
        }
    }

    #[test]
    fn a_node_that_may_have_peers_does_not_bootstrap() {
        assert!(translate("", &[]).unwrap().flags.get("bootstrap").is_some());
        for name in ["join", "peers", "cluster-secret-file"] {
            let error = translate("requirepass a", &[(name, "x")]).err().unwrap();
            assert!(error.contains("QUORATE_ADVERTISE"), "{error}");
            let config = translate("requirepass a", &[(name, "x"), ("advertise", "h")]).unwrap();
            assert_eq!(["bootstrap", "advertise"].map(|it| config.flags.get(it)), [None, None]);
        }
    }
}
