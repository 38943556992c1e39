//! Maps Redis and etcd setting names to their Quorate equivalents, so that the error for an unknown
//! setting can suggest the right name.

use super::table::CommandTable;

/// The names of others; the setting that does the same; and what else one must know.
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
    (&["maxmemory"], "max-memory", ""),
    (&["maxmemory-policy"], "max-memory-policy", ""),
    (&["maxclients"], "max-connections", ""),
    (&["lua-time-limit"], "busy-reply-threshold", ""),
    (&["loglevel"], "log-level", ""),
    (&["replicaof", "slaveof"], "join", ", with a member's HOST:PORT"),
    (&["initial-cluster"], "peers", ", together with bootstrap-expect"),
    (&["advertise-client-urls"], "advertise", ", with HOST:PORT"),
    (&["tls-cert-file", "cert-file", "cert"], "tls-cert", ""),
    (&["tls-key-file", "key-file", "key"], "tls-key", ""),
    (&["tls-ca-cert-file", "trusted-ca-file"], "tls-client-ca", ""),
    (&["cacert"], "tls-ca", ""),
];

/// What `table` has for the setting that others call `name`, without leading dashes.
pub(crate) fn instead_of(table: &CommandTable, name: &str) -> Option<String> {
    let mut fitting = NAMES.iter().filter(|(theirs, ..)| theirs.contains(&name));
    let (_, ours, more) = fitting.find(|(_, ours, _)| table.flag(ours).is_some())?;
    Some(format!("{ours}{more}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::COMMANDS;

    #[test]
    fn every_setting_that_is_recommended_exists() {
        for (_, ours, _) in NAMES {
            assert!(COMMANDS.iter().any(|table| table.flag(ours).is_some()), "{ours}");
        }
    }
}
