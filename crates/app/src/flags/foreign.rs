//! Maps the setting and command names of Redis, etcd and similar programs to their Quorate
//! equivalents, so that the error for an unknown name can suggest the right name.

use quorate_api::settings;

use super::COMMANDS;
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
pub(crate) fn command_instead_of(words: &[&str]) -> Option<&'static CommandTable> {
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
