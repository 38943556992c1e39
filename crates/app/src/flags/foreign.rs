//! Maps the setting and command names of Redis, etcd and similar programs to their Quorate
//! equivalents, so that the error for an unknown name can suggest the right name. Also lists the
//! directives of `redis.conf` that `redis-server` ignores or rejects.

use quorate_api::{glob, settings};

use super::COMMANDS;
use super::table::CommandSpec;

/// Each row has a setting's names in other programs, the equivalent Quorate setting, and a hint.
const NAMES: &[(&[&str], &str, &str)] = &[
    (&["port", "bind", "host", "listen-client-urls"], "listen", ", with HOST:PORT"),
    (&["port", "host", "endpoints"], "addr", ", with HOST:PORT"),
    (
        &["requirepass", "password", "pass"],
        "password-file",
        ", with a file that contains the password",
    ),
    (
        &["cluster-secret", "masterauth"],
        "cluster-secret-file",
        ", with a file that contains the secret",
    ),
    (
        &["aclfile"],
        "password-file",
        " for the default user. Other users are stored in the cluster: `quorate import users.acl \
         --users` imports them",
    ),
    (&["prefix"], "add-prefix", ", or --match 'PREFIX*' to copy only keys with that prefix"),
    (&["dir"], "data-dir", ""),
    (&["name"], "id", ""),
    (&["replicaof", "slaveof"], "join", ", with a member's HOST:PORT"),
    (&["initial-cluster"], "peers", ", together with bootstrap-expect"),
    (&["advertise-client-urls"], "advertise", ", with HOST:PORT"),
    (&["tls-cert-file", "cert-file", "cert"], "tls-cert", ""),
    (&["tls-key-file", "key-file", "key"], "tls-key", ""),
    (&["tls-ca-cert-file", "trusted-ca-file"], "tls-client-ca", ""),
    (&["cacert"], "tls-ca", ""),
];

/// The environment variable that sets the default of `protected-mode`. Redis' container images
/// compile that default into their server instead.
pub(crate) const PROTECTED_MODE_VARIABLE: &str = "QUORATE_REDIS_PROTECTED_MODE";

/// Patterns for the directives that change neither replies nor access in Quorate: persistence,
/// tuning, logging, and options of features that are absent or whose main directive is rejected.
const IGNORED: &str = "\
    appendfsync aof[-_]* auto-aof-* no-appendfsync-on-rewrite rdb* sanitize-dump-payload \
    stop-writes-on-bgsave-error \
    *-max-listpack-* *-max-ziplist-* set-max-intset-entries list-compress-depth array-* \
    hll-sparse-max-bytes stream-node-max-* active-* activedefrag activerehashing lazyfree-* hz \
    dynamic-hz io-threads* *[-_]cpulist jemalloc-bg-thread disable-thp oom-score-adj* lookahead \
    prefetch-batch-max-size tcp-backlog max-new-* client-query-buffer-limit proto-max-bulk-len \
    maxmemory-clients maxmemory-eviction-tenacity maxmemory-samples lfu-* shutdown-* \
    logfile log-* syslog-* crash-* pidfile supervised always-show-logo set-proc-title \
    proc-title-template locale-collate ignore-warnings hide-user-data-from-log latency-tracking* \
    commandlog-* slowlog-entry-* key-memory-histograms watchdog-period debug-context enable-* \
    availability-zone extended-redis-compatibility hash-seed mptcp rdma-* vset-* stream-idmp-* \
    events-per-io-thread min-*-avoid-copy-reply* loading-process-events-interval-bytes \
    lua-replicate-commands hash-*template* \
    dual-channel-replication-enabled propagation-error-behavior slot-migration-* \
    repl-* replica-* slave-* masterauth masteruser primaryauth primaryuser min-*-max-lag cluster-*";

/// Patterns for unsupported directives, each with the value that disables the feature, if there is
/// one, and with advice. These take precedence over [`IGNORED`].
const REJECTED: &[(&str, Option<&str>, &str)] = &[
    (
        "replicaof slaveof",
        Some("no one"),
        "nodes replicate through Raft. To add this node to a cluster, set QUORATE_JOIN. To copy a \
         running Redis server, use `quorate import`",
    ),
    (
        "min-replicas-to-write min-slaves-to-write",
        Some("0"),
        "every write already waits for a majority of the nodes. Remove the directive",
    ),
    ("sentinel", None, "every node already acts as a sentinel. Remove the Sentinel service"),
    (
        "cluster-enabled",
        Some("no"),
        "to serve Redis Cluster clients, set QUORATE_CLUSTER_MODE=true instead. To copy a Redis \
         Cluster, use `quorate import`",
    ),
    ("loadmodule", None, "JSON and search are built in, and other modules cannot be loaded"),
    (
        "rename-command",
        None,
        "deny the command with an ACL rule instead, such as -flushall in the directive `user \
         default`, or with ACL SETUSER",
    ),
    (
        "acl-pubsub-default",
        Some("resetchannels"),
        "add the rule allchannels to the users that need it",
    ),
    (
        "unixsocketgroup",
        Some(""),
        "the socket gets the primary group of the process. Remove the directive, and start the \
         server with that group, for example with Group= in its systemd unit",
    ),
    (
        "bind-source-addr",
        Some(""),
        "the routing table selects the source address of outgoing connections. Remove the \
         directive, and add a route if the other nodes require a certain address",
    ),
    (
        "socket-mark-id",
        Some("0"),
        "Quorate does not mark its sockets. Remove the directive, and match the port or the user \
         in your firewall rules",
    ),
    ("rdma-port", Some("0"), "clients must use TCP or a Unix socket. Remove the directive"),
    (
        "import-mode",
        Some("no"),
        "expiration cannot be suspended with a directive. Remove the directive, and copy the data \
         with `quorate import`",
    ),
    (
        "lua-enable-insecure-api lua-enable-deprecated-api",
        Some("no"),
        "the functions that scripts can call are fixed. Remove the directive",
    ),
    (
        "search-* ts-* bf-* cf-*",
        None,
        "Quorate loads no modules, and its built-in search has no directives. Remove the directive",
    ),
];

/// Returns true if `name` matches one of the space-separated `patterns`.
fn is_among(patterns: &str, name: &str) -> bool {
    patterns.split(' ').any(|pattern| glob::matches(pattern.as_bytes(), name.as_bytes()))
}

/// Checks that a directive without a Quorate equivalent is safe to ignore.
///
/// # Errors
/// Returns advice if ignoring the directive could change the server's behaviour.
pub(crate) fn check_ignorable(name: &str, value: &str) -> Result<(), &'static str> {
    match REJECTED.iter().find(|(patterns, ..)| is_among(patterns, name)) {
        Some((_, Some(disabled), _)) if value.eq_ignore_ascii_case(disabled) => Ok(()),
        Some((.., advice)) => Err(advice),
        None if is_among(IGNORED, name) => Ok(()),
        None => Err("check the spelling, or remove the directive. Quorate's own settings are \
                     environment variables here; see the help of `quorate serve`"),
    }
}

/// Returns the flag in `table`, with any hint, that corresponds to the setting `name` of another
/// program. Names have no leading dashes.
pub(crate) fn instead_of(table: &CommandSpec, name: &str) -> Option<String> {
    if let Some(definition) = settings::find_by_redis_name(name)
        && definition.name != name
    {
        return table.flag(definition.name).map(|flag| flag.name.to_owned());
    }
    let mut fitting = NAMES.iter().filter(|(theirs, ..)| theirs.contains(&name));
    let (_, ours, more) = fitting.find(|(_, ours, _)| table.flag(ours).is_some())?;
    Some(format!("{ours}{more}"))
}

/// Returns the command that the user probably means by the first `words` of a command line.
pub(crate) fn command_instead_of(words: &[&str]) -> Option<&'static CommandSpec> {
    let name = match words {
        ["start" | "run" | "server", ..] => "serve".to_owned(),
        [group, "delete" | "del" | "rm", ..] => format!("{group} remove"),
        _ => return None,
    };
    COMMANDS.iter().copied().find(|table| table.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_that_is_recommended_exists() {
        for (_, ours, _) in NAMES {
            assert!(COMMANDS.iter().any(|table| table.flag(ours).is_some()), "{ours}");
        }
    }
}
