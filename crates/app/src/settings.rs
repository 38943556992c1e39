//! Validates the raw settings that `layers.rs` has merged, and builds the configuration of a node.
//!
//! Every error names the setting as the user specified it (flag, environment variable or file key),
//! quotes its value, and explains how to fix it.

pub(crate) mod audit;
pub(crate) mod cluster_wide;
pub(crate) mod file;
pub(crate) mod http_hosts;
pub(crate) mod layers;
pub(crate) mod listeners;
pub(crate) mod live;
pub(crate) mod path;
pub(crate) mod secret;
pub(crate) mod stored;
pub(crate) mod tls;
pub(crate) mod tool;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::address::{self, Address};
use quorate::guard::rules::{CACHE_BYTES_MIN, Conflict, INITIAL_MEMBERS};
use quorate::guard::{AuthConfig, check_name};
use quorate::tls::{MemberFiles, Tls};
use quorate::{AuditLog, JoinMode, Secret, ServerConfig};
use quorate_api::duration::{self, SECOND};
use quorate_api::size;
use quorate_backup::ScheduleConfig;
use quorate_env::real::memory;
use quorate_node::config::set_live_settings;
use quorate_node::shards::NodeShardingRole;
use tracing_subscriber::EnvFilter;

use crate::commands::backup;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::serve::logging::{Format, LoggingConfig};
use crate::settings::layers::{Layers, items, truth};
use crate::settings::listeners::Addresses;

/// Everything that `quorate serve` needs.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The node with its listeners.
    pub(crate) server: ServerConfig,
    /// The settings for clients that use TLS.
    pub(crate) tls: Option<Tls>,
    /// The certificates for connections between members.
    pub(crate) members: Option<MemberFiles>,
    /// The settings of the audit log.
    pub(crate) audit: Option<AuditLog>,
    /// The scheduled backups.
    pub(crate) backups: Option<ScheduleConfig>,
    /// The settings of the log.
    pub(crate) logging: LoggingConfig,
    /// The node stops at the end of standard input.
    pub(crate) stop_on_eof: bool,
}

/// The key of a layer that holds the client password itself. Only `redis-server` sets it. It is not
/// a flag, so no file or variable can set it, and no listing of the settings shows it.
pub(crate) const REQUIREPASS: &str = "requirepass";
/// The key of a layer that lets a Redis-only listener accept other hosts without a password. Like
/// [`REQUIREPASS`], it is not a flag. Unlike `--insecure`, it exposes neither HTTP nor peers.
pub(crate) const UNPROTECTED: &str = "protected-mode no";
/// The key of a layer that lists the addresses of Redis' directives, separated by spaces. The node
/// never widens these addresses. It is not a flag either.
pub(crate) const BIND: &str = "bind";
/// The key of a layer that makes the HTTP listener accept other nodes too, although they have their
/// own listener. hraftd's nodes join at that address.
pub(crate) const PEERS_AT_HTTP: &str = "peers at http";
/// The key of a layer that lists the ports without TLS, separated by spaces, if Redis' directives
/// specify both a plaintext port and a TLS port.
pub(crate) const PLAIN_PORTS: &str = "plain ports";
/// The key of a layer that holds a random cluster secret, with which no other node can join.
pub(crate) const PRIVATE_SECRET: &str = "private cluster secret";

const MB: u64 = 1 << 20;
const PERIOD: RangeInclusive<Duration> = SECOND..=Duration::from_hours(24 * 1_000_000);
const SHARDS: RangeInclusive<u64> = 0..=quorate_api::limits::MACHINE_SHARDS_MAX as u64;

impl Settings {
    /// Checks the settings in `layers`.
    ///
    /// # Errors
    /// A setting is not valid.
    pub(crate) fn check(layers: &Layers) -> Result<Self, Failure> {
        let id = layers.require("id", id, "specify a name for this node, as in --id n1")?;
        let advice = "specify the node's data directory, as in --data-dir n1";
        let dir = layers.require("data-dir", path::resolve, advice)?;
        let mut server = ServerConfig::new(id, dir);
        server.password = match layers.get(REQUIREPASS) {
            Some(given) => Some(given.text.to_owned()),
            None => layers.parse("password-file", secret::password)?,
        };
        let cluster_secret = layers.parse("cluster-secret-file", secret::cluster_secret)?;
        let tls = tls::of_node(layers)?;
        let auth_config = AuthConfig {
            password: server.password.is_some()
                || tls.as_ref().is_some_and(Tls::demands_certificates),
            cluster_secret: cluster_secret.is_some(),
            insecure: layers.is_on("insecure")?,
        };
        let addresses = Addresses::check(layers, auth_config)?;
        server.listeners = addresses.listeners;
        server.http_hosts = addresses.http_hosts;
        server.node.client_addr = addresses.client_addr;
        server.node.peer_addr = addresses.peer_addr;
        let private = layers.get(PRIVATE_SECRET).map(|given| given.text.into());
        server.node.secret = secrets(layers, cluster_secret.or(private))?;
        server.node.entrance = entrance(layers)?;
        for flag in SERVE.flags() {
            if let Some(set) = flag.setter {
                layers.parse(flag.name, |text| set(&mut server.node, text))?;
            }
        }
        if server.node.bootstrap_needs_permit
            && !matches!(server.node.entrance, JoinMode::Expect(_))
            && let Some(given) = layers.get("bootstrap-needs-permit")
        {
            return Err(given.refused("this setting requires a --bootstrap-expect of 2 or more"));
        }
        if let Some(conflict) = Conflict::all_in(&server).first() {
            return Err(Failure::usage(explain(*conflict)));
        }
        server.connections_max = live::connections(layers)?;
        let cache_bytes = layers.parse("cache-size", cache_size)?.unwrap_or_default();
        if layers.parse("engine", on_disk)? == Some(true) {
            server.node.keep_on_disk(cache_bytes);
        }
        set_live_settings(&mut server.node, live::of_node(layers)?);
        let logging = LoggingConfig {
            filter: live::log_filter(layers)?,
            format: layers
                .parse("log-format", |text| choice(text, Format::NAMES))?
                .unwrap_or_default(),
        };
        let members = tls::of_members(layers)?;
        let audit = audit::of_node(layers)?;
        let backups = backup::plan::of_node(layers)?;
        server.node.backups = backups.as_ref().map(ScheduleConfig::schedule);
        let stop_on_eof = layers.is_on("stop-on-eof")?;
        Ok(Self { server, tls, members, audit, backups, logging, stop_on_eof })
    }
}

/// Explains a conflict between settings in terms of the flags.
fn explain(conflict: Conflict) -> &'static str {
    match conflict {
        Conflict::UnlockWithoutPassword => {
            "--unlock needs --password-file, because the unlocked default user authenticates with \
             the password in that file"
        }
        Conflict::ReplaceLostWithBootstrap => {
            "--replace-lost cannot be combined with --bootstrap, because the node would bootstrap \
             a second cluster after losing its disk. Replace --bootstrap with --join and the \
             addresses of the other members"
        }
        Conflict::ExpectWithoutPeers => {
            "--bootstrap-expect needs --peers: specify the addresses of the other nodes"
        }
    }
}

/// Parses the list of addresses in the setting `name`.
///
/// # Errors
/// An item is not a valid address.
pub(crate) fn addrs(layers: &Layers, name: &str) -> Result<Vec<String>, Failure> {
    Ok(layers.parse(name, other_nodes)?.unwrap_or_default())
}

/// Parses the join mode. Bootstrapping and joining are mutually exclusive, so both come from the
/// same source: `--join` on the command line replaces `bootstrap = true` in the file.
fn entrance(layers: &Layers) -> Result<JoinMode, Failure> {
    let [bootstrap, expect, join] = layers.get_together(["bootstrap", "bootstrap-expect", "join"]);
    let bootstraps = bootstrap.map(|given| given.parse(truth)).transpose()?.unwrap_or_default();
    if let Some(expect) = expect {
        if bootstraps || join.is_some_and(|join| items(join.text).next().is_some()) {
            return Err(expect.refused(
                "a node can create a cluster alone (--bootstrap), create one with other nodes \
                 (--bootstrap-expect), or join one (--join); specify only one of these settings",
            ));
        }
        let nodes = expect.parse(|text| number(text, INITIAL_MEMBERS))?;
        return Ok(match usize::try_from(nodes).unwrap_or(usize::MAX) {
            // There are no other nodes to wait for.
            1 => JoinMode::Bootstrap,
            nodes => JoinMode::Expect(nodes),
        });
    }
    let Some(join) = join else {
        return Ok(if bootstraps { JoinMode::Bootstrap } else { JoinMode::Wait });
    };
    let members = join.parse(other_nodes)?;
    match (bootstraps, members.is_empty()) {
        (true, false) => Err(join.refused(
            "a node either creates a cluster (--bootstrap) or joins one (--join); leave one of \
             them out",
        )),
        (true, true) => Ok(JoinMode::Bootstrap),
        (false, false) => Ok(JoinMode::Join(members)),
        (false, true) => Ok(JoinMode::Wait),
    }
}

/// Parses a number of shards.
///
/// # Errors
/// The text is not a number, or is too high.
pub(crate) fn shards(text: &str) -> Result<u16, String> {
    number(text, SHARDS).map(|shards| u16::try_from(shards).unwrap_or(u16::MAX))
}

/// Parses a number of shards into the role of the node's root member.
///
/// # Errors
/// The text is not a number, or is too high.
pub(crate) fn sharding(text: &str) -> Result<NodeShardingRole, String> {
    Ok(match shards(text)? {
        0 => NodeShardingRole::None,
        shards => NodeShardingRole::Root { shards },
    })
}

/// Parses a shard number, where 0 is the root group.
///
/// # Errors
/// The text is not a valid shard number.
pub(crate) fn shard(text: &str) -> Result<quorate_api::shards::ShardId, String> {
    let number = number(text, 0..=quorate_api::limits::SHARDS_MAX as u64)?;
    Ok(quorate_api::shards::ShardId(u16::try_from(number).unwrap_or(u16::MAX)))
}

/// Parses a node name.
///
/// # Errors
/// The name is invalid.
pub(crate) fn id(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned())
}

/// The default port of a node.
const PORT: u16 = 7400;

/// Parses the address of another node. The port is optional.
///
/// # Errors
/// The text is not an address that can be connected to.
pub(crate) fn other_node(text: &str) -> Result<String, String> {
    let (host, port) = address::split(text)?;
    let whole = Address { host, port: port.unwrap_or(PORT) }.to_string();
    Address::parse_reachable(&whole).map(|address| address.to_string())
}

/// Parses a list of addresses of other nodes.
///
/// # Errors
/// An item is not an address that can be connected to.
pub(crate) fn other_nodes(text: &str) -> Result<Vec<String>, String> {
    items(text).map(other_node).collect()
}

/// Whether the engine of this name keeps data on the disk.
///
/// # Errors
/// There is no such engine.
pub(crate) fn on_disk(text: &str) -> Result<bool, String> {
    choice(text, &[("memory", false), ("disk", true)])
}

/// Parses the log filter, and rejects unknown crate names. The library accepts any name, so a
/// misspelling would leave the log empty, even if the node failed to start.
fn filter(text: &str) -> Result<EnvFilter, String> {
    let is_level = |word: &str| LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    for part in &parts {
        let target = match part.split_once('=') {
            Some((target, level)) if is_level(level) => target,
            _ if is_level(part) => continue,
            _ => return Err(advice_on_levels()),
        };
        if !CRATES.contains(&target.split("::").next().unwrap_or_default()) {
            return Err(format!("there is no crate {target:?}; {}", advice_on_levels()));
        }
    }
    // If only some crates are named, the others keep their level.
    let base = if parts.iter().any(|part| is_level(part)) { "" } else { "info," };
    // A directive for `quorate_node` also applies to `quorate_replica`, whose messages have the
    // name `quorate_node` in older releases. Order matters: the last directive for a crate wins.
    let of_node = parts.iter().filter_map(|part| part.strip_prefix("quorate_node="));
    let replica: String = of_node.map(|level| format!("quorate_replica={level},")).collect();
    let parsed = EnvFilter::builder().parse(format!("{base}{replica}{}", parts.join(",")));
    parsed.map_err(|_| advice_on_levels())
}

/// The log levels, from the fewest messages to all.
const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

/// The crates that `--log-level` can name.
const CRATES: [&str; 14] = [
    "quorate",
    "quorate_api",
    "quorate_backup",
    "quorate_consensus",
    "quorate_engine",
    "quorate_env",
    "quorate_etcd",
    "quorate_http",
    "quorate_keyspace",
    "quorate_node",
    "quorate_replica",
    "quorate_resp",
    "quorate_shards",
    "quorate_tls",
];

fn advice_on_levels() -> String {
    let crates = CRATES.join(", ");
    format!(
        "it must be error, warn, info, debug or trace, or a list with per-crate levels such as \
         info,quorate_node=debug. The crates are {crates}"
    )
}

/// Parses a duration of whole seconds. A unit is required, because `--backup-every 60` could also
/// mean minutes.
///
/// # Errors
/// The duration is invalid. The error describes the accepted values.
pub(crate) fn period(text: &str) -> Result<Duration, String> {
    duration::parse_seconds(text, None, PERIOD)
}

/// Parses a size within `range`.
///
/// # Errors
/// The text is not a size within `range`.
pub(crate) fn bytes(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let bytes = size::parse(text)?;
    if range.contains(&bytes) {
        return Ok(bytes);
    }
    Err(match *range.end() {
        u64::MAX => format!("it must be at least {}", size::show(*range.start())),
        end => format!("it must be from {} to {}", size::show(*range.start()), size::show(end)),
    })
}

/// Parses the size of the disk engine's cache. The cache's entries are allocated as it fills, but
/// its lookup tables are allocated at once, and the process ends if they do not fit in memory.
fn cache_size(text: &str) -> Result<u64, String> {
    // The default must work on every machine.
    let (bytes, most) = (size::parse(text)?, memory::in_all().max(1024 * MB) / MB * MB);
    if bytes < CACHE_BYTES_MIN {
        return Err(format!("it must be at least {}", size::show(CACHE_BYTES_MIN)));
    }
    if bytes > most {
        let most = size::show(most);
        return Err(format!(
            "it must be at most {most}, because the cache must fit in the available memory"
        ));
    }
    Ok(bytes)
}

/// Parses a number within `range`.
///
/// # Errors
/// The text is not a number within `range`.
pub(crate) fn number(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let number = text.parse::<u64>().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("it must be a number from {} to {}", range.start(), range.end()))
}

/// As [`number`], for a count of things in memory.
///
/// # Errors
/// The text is not a number within `range`.
pub(crate) fn count(text: &str, range: RangeInclusive<usize>) -> Result<usize, String> {
    let number = number(text, *range.start() as u64..=*range.end() as u64)?;
    Ok(usize::try_from(number).unwrap_or(usize::MAX))
}

/// As [`count`], but returns `None` for `auto`.
///
/// # Errors
/// The text is neither `auto` nor a number within `range`.
pub(crate) fn count_or_auto(
    text: &str,
    range: RangeInclusive<usize>,
) -> Result<Option<usize>, String> {
    if text.eq_ignore_ascii_case("auto") {
        return Ok(None);
    }
    count(text, range).map(Some).map_err(|why| format!("{why}, or auto"))
}

/// Returns the value for the entry of `words` that matches `text`, ignoring case.
///
/// # Errors
/// No word matches.
pub(crate) fn choice<T: Clone>(text: &str, words: &[(&str, T)]) -> Result<T, String> {
    let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
    found.map(|(_, meaning)| meaning.clone()).ok_or_else(|| {
        let words: BTreeMap<_, _> = words.iter().map(|(word, _)| (*word, ())).collect();
        format!("it must be {}", words.into_keys().collect::<Vec<_>>().join(" or "))
    })
}

/// Returns the cluster secret, including the additionally accepted secret if one is configured.
fn secrets(layers: &Layers, own: Option<Vec<u8>>) -> Result<Secret, Failure> {
    match (own, layers.parse("accepted-cluster-secret-file", secret::cluster_secret)?) {
        (None, Some(_)) => {
            Err(Failure::usage("--accepted-cluster-secret-file needs a --cluster-secret-file"))
        }
        (own, other) => {
            Ok(Secret::new(&own.unwrap_or_default()).also_accepting(&other.unwrap_or_default()))
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::Consistency;

    use super::*;
    use crate::flags::table::Completion;
    use crate::settings::layers::{Layer, Source};

    fn layer(source: Source, values: &[(&'static str, &str)]) -> Layer {
        let mut layer = Layer::new(source);
        for (name, text) in values {
            layer.put(name, *text);
        }
        layer
    }

    fn check(
        flags: &[(&'static str, &str)],
        file: &[(&'static str, &str)],
    ) -> Result<Settings, Failure> {
        let named = layer(Source::Flag, &[("id", "n1"), ("data-dir", "d")]);
        Settings::check(&Layers::new(
            SERVE,
            vec![
                layer(Source::Flag, flags),
                layer(Source::File("q.toml".to_owned()), file),
                named,
                Layer::of_defaults(SERVE),
            ],
        ))
    }

    fn refusal(name: &'static str, text: &str) -> String {
        match check(&[(name, text)], &[]) {
            Err(failure) => failure.to_string(),
            Ok(_) => panic!("--{name} {text} was accepted"),
        }
    }

    #[test]
    fn defaults_are_those_of_the_library() {
        let binary = check(&[], &[]).unwrap().server;
        let mut library = ServerConfig::new("n1", binary.node.data_dir.clone());
        assert_eq!(binary.connections_max, library.connections_max);
        // Only the binary has default addresses and supports shards.
        library.node.client_addr.clone_from(&binary.node.client_addr);
        library.node.peer_addr.clone_from(&binary.node.peer_addr);
        library.node.sharding = NodeShardingRole::None;
        assert_eq!(format!("{:#?}", binary.node), format!("{:#?}", library.node));
    }

    #[test]
    fn a_refusal_names_the_flag_the_value_and_what_to_do() {
        for (name, text, advice) in [
            ("id", "a b", "letters"),
            ("id", "", "letters"),
            ("data-dir", "", "must not be empty"),
            ("listen", "7400", "HOST:PORT"),
            ("join", "a:1,b:", "the port must be"),
            ("join", "http://a:1", "leave out http://"),
            ("join", "a:1 b:1", "separate them with commas"),
            ("join", "a:0", "port 0"),
            ("bootstrap", "maybe", "true or false"),
            ("read-mode", "stale", "lease or linearizable"),
            ("max-memory", "lots", "512mb"),
            ("engine", "rocksdb", "disk or memory"),
            ("cache-size", "1kb", "at least 1mb"),
            ("cache-size", "999tb", "must fit in the available memory"),
            ("cache-size", "17000000tb", "too large"),
            ("max-memory", "1kb", "at least 1mb"),
            ("snapshot-log-size", "1", "at least 1kb"),
            ("segment-size", "1mb", "from 64mb to 1gb"),
            ("segment-size", "2gb", "from 64mb to 1gb"),
            ("tick-ms", "1", "from 5ms to 1s"),
            ("max-txn-ops", "131073", "from 128 to 131072"),
            ("history-time", "60", "as in 30m"),
            ("busy-reply-threshold", "soon", "as in 30m"),
            ("max-connections", "0", "from 1 to 1000000"),
            ("io-threads", "65", "from 0 to 64"),
            ("front-threads", "65", "from 0 to 64, or auto"),
            ("log-level", "=loud=", "error, warn"),
            ("log-level", "warning", "error, warn"),
            ("log-level", "", "error, warn"),
            ("log-level", "off", "error, warn"),
            ("log-level", "info,,debug", "error, warn"),
            ("log-level", "quorate_node=loud", "error, warn"),
            ("log-level", "quorate_nod=debug", "there is no crate \"quorate_nod\""),
            ("log-level", "info,node=debug", "there is no crate \"node\""),
            ("log-format", "xml", "json or text"),
            ("password-file", "/no/such/file", "No such file"),
            ("cluster-secret-file", "/no/such/file", "No such file"),
            ("insecure", "2", "true or false"),
            ("bootstrap-expect", "0", "from 1 to 7"),
            ("bootstrap-expect", "8", "from 1 to 7"),
            ("peers", "a:1;b:1", "separate them with commas"),
            ("data-dir", "~bob/q", "write the path in full"),
            ("learner", "maybe", "true or false"),
        ] {
            let refusal = refusal(name, text);
            assert!(refusal.starts_with(&format!("--{name} is {text:?}: ")), "{refusal}");
            assert!(refusal.contains(advice), "{refusal}");
        }
    }

    #[test]
    fn completions_offer_exactly_the_accepted_values() {
        for flag in SERVE.flags() {
            let words = match flag.offer {
                Completion::OneOf(words) => {
                    let mut sorted = words.to_vec();
                    sorted.sort_unstable();
                    let all = format!("it must be {}", sorted.join(" or "));
                    assert!(refusal(flag.name, "nosuch").ends_with(&all), "{}", flag.name);
                    words
                }
                Completion::Also(words) => words,
                Completion::Nothing | Completion::File | Completion::Directory => continue,
            };
            // TLS needs a certificate.
            let given = [("tls-cert", "c"), ("tls-key", "k"), ("tls-client-ca", "a")];
            for word in words {
                let flags = [&[(flag.name, *word)][..], &given].concat();
                assert!(check(&flags, &[]).is_ok(), "--{} {word}", flag.name);
            }
        }
    }

    #[test]
    fn log_levels_can_be_set_globally_or_per_crate_and_module() {
        for (text, shown) in [
            ("warn", "warn"),
            ("INFO", "info"),
            ("info, quorate_node=debug", "quorate_replica=debug,quorate_node=debug,info"),
            ("quorate_consensus::log=trace", "quorate_consensus::log=trace,info"),
        ] {
            assert_eq!(filter(text).unwrap().to_string(), shown, "{text}");
        }
    }

    #[test]
    fn missing_required_settings_are_reported() {
        let nothing = Layers::new(SERVE, vec![Layer::of_defaults(SERVE)]);
        let text = Settings::check(&nothing).unwrap_err().to_string();
        assert!(text.starts_with("--id is missing"), "{text}");
    }

    #[test]
    fn flag_values_are_parsed_into_the_server_and_node_configuration() {
        let flags = [
            ("read-mode", "LEASE"),
            ("max-memory", "5mb"),
            ("snapshot-log-size", "7kb"),
            ("segment-size", "128mb"),
            ("tick-ms", "50"),
            ("max-connections", "12"),
            ("io-threads", "3"),
            ("busy-reply-threshold", "0.07s"),
            ("history-time", "10m0s"),
            ("history-size", "3mb"),
        ];
        let server = check(&flags, &[]).unwrap().server;
        assert_eq!(server.node.consistency, Consistency::Lease);
        assert_eq!(server.node.max_memory_bytes, 5 << 20);
        assert_eq!(server.node.snapshot_log_bytes, 7 << 10);
        assert_eq!(server.node.segment_bytes, 128 << 20);
        assert_eq!(server.node.pace.tick, Duration::from_millis(50));
        assert_eq!((server.connections_max, server.node.io_threads), (12, 3));
        assert_eq!(server.node.busy_reply_threshold, Duration::from_millis(70));
        assert_eq!(server.node.history_time, Duration::from_secs(600));
        assert_eq!(server.node.history_bytes, Some(3 << 20));
    }

    #[test]
    fn each_switch_sets_its_own_field() {
        let names = [
            "learner",
            "replace-lost",
            "always-primary",
            "initial-always-primary",
            "cluster-mode",
            "cluster-direct-routing",
        ];
        for name in names {
            let node = check(&[(name, "true")], &[]).unwrap().server.node;
            let fields = [
                node.learner,
                node.replace_lost,
                node.always_primary,
                node.initial_always_primary,
                node.cluster_mode,
                node.cluster_direct_routing,
            ];
            assert_eq!(fields, names.map(|other| other == name), "{name}");
        }
        let off = check(&[("always-primary", "false")], &[]).unwrap().server.node;
        assert!(!off.inherits_always_primary, "an explicit false overrides the cluster's value");
    }

    #[test]
    fn the_number_of_front_threads_follows_the_cores_unless_it_is_configured() {
        let counts = |flags: &[(&'static str, &str)]| {
            let node = check(flags, &[]).unwrap().server.node;
            [None, Some(3), Some(4), Some(7), Some(96)].map(|cores| node.front_thread_count(cores))
        };
        assert_eq!(counts(&[]), [0, 0, 2, 3, 8]);
        assert_eq!(counts(&[("front-threads", "AUTO"), ("io-threads", "5")]), [5; 5]);
        assert_eq!(counts(&[("front-threads", "0"), ("io-threads", "5")]), [0; 5]);
        assert_eq!(counts(&[("front-threads", "64")]), [64; 5]);
    }

    #[test]
    fn bootstrap_join_and_bootstrap_expect_select_the_startup_mode_and_conflicts_fail() {
        let entrance = |flags: &[(&'static str, &str)], file: &[(&'static str, &str)]| {
            check(flags, file).map(|settings| settings.server.node.entrance)
        };
        let joins = Ok(JoinMode::Join(vec!["a:1".to_owned(), "[::1]:2".to_owned()]));
        let usual = Ok(JoinMode::Join(vec!["db1:7400".to_owned(), "[::1]:7400".to_owned()]));
        assert_eq!(entrance(&[("join", "db1,[::1]")], &[]), usual, "the port may be left out");
        assert_eq!(entrance(&[("join", "a:1, [::1]:2")], &[]), joins);
        assert_eq!(entrance(&[("join", "a:1, [::1]:2")], &[("bootstrap", "true")]), joins);
        assert_eq!(entrance(&[("bootstrap", "true")], &[("join", "a:1")]), Ok(JoinMode::Bootstrap));
        assert_eq!(entrance(&[("bootstrap", "false")], &[("join", "a:1")]), Ok(JoinMode::Wait));
        assert_eq!(entrance(&[("join", "")], &[("bootstrap", "true")]), Ok(JoinMode::Wait));
        let three = [("bootstrap-expect", "3"), ("peers", "a:1,a:1,b:2")];
        assert_eq!(entrance(&three, &[]), Ok(JoinMode::Expect(3)));
        assert_eq!(entrance(&[("bootstrap-expect", "1")], &[]), Ok(JoinMode::Bootstrap));
        let alone = entrance(&[("bootstrap-expect", "3")], &[]).unwrap_err();
        assert!(alone.to_string().contains("needs --peers"));
        let twice = entrance(&[("bootstrap-expect", "3"), ("join", "a:1")], &[]);
        assert!(twice.unwrap_err().to_string().contains("specify only one of these settings"));
        let both = entrance(&[("join", "a:1"), ("bootstrap", "true")], &[]);
        assert!(both.unwrap_err().to_string().contains("leave one of them out"));
    }
}
