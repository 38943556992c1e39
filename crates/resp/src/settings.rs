//! Lists the settings that CONFIG reports on every node. The server binary adds node-specific
//! settings.
//!
//! A Redis setting is listed only if clients read it and Quorate can report an accurate value.
//! CONFIG treats all other settings as unknown.

use quorate_api::EvictionSettings;
use quorate_api::limits::{DATABASES, VALUE_BYTES_MAX};
use quorate_api::settings::NOTIFY_KEYSPACE_EVENTS;

use crate::options::{ConfigParameter, Options};

/// A cluster-wide setting that the Raft log replicates, like the [`EvictionSettings`].
pub(crate) const KEY_EVENTS: &str = NOTIFY_KEYSPACE_EVENTS.name;

/// Settings that are the same on every node: name, value, and why CONFIG SET can't change it.
const FIXED: &[(&str, &str, &str)] = &[
    ("appendfsync", "always", LOGGED),
    ("appendonly", "yes", LOGGED),
    ("hash-max-listpack-entries", "512", ENCODINGS),
    ("hash-max-listpack-value", "64", ENCODINGS),
    ("hash-max-ziplist-entries", "512", ENCODINGS),
    ("hash-max-ziplist-value", "64", ENCODINGS),
    ("latency-tracking", "yes", "INFO latencystats is always enabled"),
    ("latency-tracking-info-percentiles", "50 99 99.9", "INFO latencystats has fixed percentiles"),
    (
        KEY_EVENTS,
        "",
        "this setting is cluster-wide: set it in a separate command, outside of MULTI",
    ),
    ("replica-read-only", "no", "writes are forwarded to the leader"),
    ("replicaof", "", ELECTED),
    ("save", "", LOGGED),
    ("set-max-intset-entries", "512", ENCODINGS),
    ("set-max-listpack-entries", "128", ENCODINGS),
    ("set-max-listpack-value", "64", ENCODINGS),
    ("slave-read-only", "no", "writes are forwarded to the leader"),
    ("slaveof", "", ELECTED),
    ("tls-port", "0", "TLS uses the same port: start the node with a certificate"),
    ("unixsocket", "", "it can only be set at startup"),
    ("zset-max-listpack-entries", "128", ENCODINGS),
    ("zset-max-listpack-value", "64", ENCODINGS),
    ("zset-max-ziplist-entries", "128", ENCODINGS),
    ("zset-max-ziplist-value", "64", ENCODINGS),
];

const LOGGED: &str =
    "every write is synced to the log on a majority of voters before it is acknowledged";
const ELECTED: &str = "the nodes of a cluster elect their leader";
const ENCODINGS: &str =
    "OBJECT ENCODING always reports the encoding that Redis would use by default";
const SHARED: &str = "it is the same for all nodes and versions";

/// Returns the built-in settings that CONFIG SET cannot change on a single node, with their initial
/// values.
pub(crate) fn built_in(options: &Options) -> Vec<ConfigParameter> {
    let shared = [
        ConfigParameter::fixed(
            "cluster-enabled",
            if options.is_cluster_mode { "yes" } else { "no" },
        ),
        ConfigParameter::fixed("databases", DATABASES.to_string()),
        ConfigParameter::fixed("proto-max-bulk-len", VALUE_BYTES_MAX.to_string()),
    ];
    let fixed = FIXED.iter().map(|(name, value, _)| ConfigParameter::fixed(*name, *value));
    let eviction = EvictionSettings::default().pairs();
    fixed
        .chain(shared)
        .chain(eviction.map(|(name, value)| ConfigParameter::fixed(name, value)))
        .collect()
}

/// Returns the reason why CONFIG SET cannot change the fixed setting `name`.
pub(crate) fn why_fixed(name: &str) -> &'static str {
    match FIXED.iter().find(|(fixed, ..)| *fixed == name) {
        Some((_, _, why)) => why,
        None if matches!(name, "databases" | "proto-max-bulk-len") => SHARED,
        None => "it can only be set at startup",
    }
}
