//! Resolves the connection settings of client commands from flags, the environment and a file.
//!
//! The file can be a client configuration or a node's own configuration. A node's file has no
//! `addr` key, so this module derives the address and the TLS options from the node's settings.

pub(crate) mod saved;
mod url;

use quorate::address::{self, Address};
use quorate_api::limits::DATABASES;
use quorate_client::redis::connection::Endpoint;
use quorate_client::{FailoverList, Login, http, redis};
use quorate_env::mux::Protocol;

use self::saved::DefaultCluster;
use crate::failure::Failure;
use crate::flags::s3::S3;
use crate::flags::table::CommandSpec;
use crate::flags::{
    BACKUP_LIST, BACKUP_LOG, BACKUP_RESTORE, BACKUP_VERIFY, FOR_TOOLS, HEALTH, IMPORT, SERVE,
};
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{self, file, secret, tls};

/// Merges the settings of a command that uses `protocol`. Flags take precedence, followed by the
/// environment, the file, the saved connection and defaults.
///
/// # Errors
/// The environment or the file can't be read.
pub(crate) fn layers(
    table: &'static CommandSpec,
    flags: Layer,
    protocol: Protocol,
) -> Result<Layers, Failure> {
    let env = Layer::of_env(table, |name| std::env::var_os(name))?;
    let config = flags.get("config").map(str::to_owned);
    let mut layers = Layers::new(table, vec![flags, env]);
    let mut fallback = DefaultCluster::SavedConnection;
    let file = config.as_ref().map(|name| file::read(&[table, SERVE, FOR_TOOLS], name));
    let file = file.transpose()?;
    // A container's health check runs with the environment of the node.
    let mut local = Layer::new(Source::Env);
    if table.name == HEALTH.name
        && let Some(addr) = http_addr_in_variables(file.as_ref(), |name| std::env::var(name).ok())
    {
        local.put("addr", addr);
    }
    let from_file = config.zip(file).map(|(name, file)| {
        let layer = of_file(&file, &name, &layers, protocol);
        (file, layer)
    });
    layers.push(local);
    if let Some((file, mut layer)) = from_file {
        if table.name == BACKUP_RESTORE.name {
            // The restored node will start with this configuration file, and refuses a data
            // directory that does not match these settings.
            for name in ["data-dir", "id", "engine"] {
                file.get(name).into_iter().for_each(|text| layer.put(name, text));
            }
        }
        if let Some(location) = file.get("backup-to") {
            layer.put("place", location);
            if [BACKUP_RESTORE.name, BACKUP_VERIFY.name].contains(&table.name) {
                layer.put("file", location);
            } else if table.name == IMPORT.name {
                layer.put("source", location);
            }
        }
        if selects_local_node(&file, table) {
            fallback = DefaultCluster::LocalNode;
        }
        layers.push(layer);
    }
    let mut layers = url::expand(layers)?;
    saved::apply(&mut layers, fallback)?;
    layers.push(Layer::of_defaults(table));
    Ok(layers)
}

/// Returns true if `--config` with `file` disables the addresses of the saved connection.
///
/// In released commands, any file has that effect, and a script that runs `import` or
/// `backup create` must keep reaching the same cluster. `backup list` and `backup log` connect only
/// to ask for the backup location, which no release before 0.6.0 did.
fn selects_local_node(file: &Layer, table: &CommandSpec) -> bool {
    let asks_for_location = [BACKUP_LIST.name, BACKUP_LOG.name].contains(&table.name);
    !(asks_for_location && has_only_backup_settings(file, table))
}

/// Returns true if `file` describes a backup location, but neither a node nor a connection.
fn has_only_backup_settings(file: &Layer, table: &CommandSpec) -> bool {
    let is_for_backups =
        |name: &str| ["backup-", "archive-", "s3-"].iter().any(|it| name.starts_with(it));
    let names = table.flags().chain(SERVE.flags()).chain(FOR_TOOLS.flags()).map(|flag| flag.name);
    let mut given = names.filter(|name| file.get(name).is_some()).peekable();
    given.peek().is_some() && given.all(is_for_backups)
}

/// The addresses in `--addr`; at least one.
///
/// # Errors
/// The list is empty, or an item is not a valid address.
pub(crate) fn addrs(layers: &Layers) -> Result<Vec<String>, Failure> {
    let addrs = settings::addrs(layers, "addr")?;
    if addrs.is_empty() {
        return Err(Failure::usage("--addr is missing: specify the address of a node"));
    }
    Ok(addrs)
}

/// Returns the user name and password from the flags, or `None` if neither is specified.
///
/// # Errors
/// The password can't be read, or a user has none.
pub(crate) fn login(layers: &Layers) -> Result<Option<Login>, Failure> {
    match (layers.get("user"), layers.parse("password-file", secret::password)?) {
        (None, None) => Ok(None),
        (Some(user), None) => {
            Err(user.refused("also specify this user's password with --password-file"))
        }
        (Some(user), Some(_)) if user.text.contains(':') => Err(user.refused(
            "HTTP Basic authentication does not allow a user name with a colon; use another user \
             or a client certificate",
        )),
        (user, Some(password)) => {
            Ok(Some(Login { user: user.map_or("default", |user| user.text).to_owned(), password }))
        }
    }
}

/// Returns an endpoint with the TLS settings and credentials for the nodes. The caller must set its
/// address.
pub(crate) fn way_in(layers: &Layers) -> Result<Endpoint, Failure> {
    let (net, login) = (tls::env(layers)?.net, login(layers)?);
    Ok(Endpoint { addr: String::new(), net, login, flags: "--" })
}

/// The nodes in `--addr`, for Redis commands in the database `--db`.
pub(crate) fn redis(layers: &Layers) -> Result<redis::Cluster, Failure> {
    let db = layers.parse("db", |text| {
        let known = text.parse().ok().filter(|db| *db < DATABASES);
        known.ok_or_else(|| format!("it must be a number below {DATABASES}"))
    })?;
    let mut cluster = redis::Cluster::new(way_in(layers)?, addrs(layers)?);
    cluster.db = db.unwrap_or_default();
    Ok(cluster)
}

/// The nodes in `--addr`, for requests over HTTP.
pub(crate) fn http(layers: &Layers) -> Result<http::Cluster, Failure> {
    let (login, nodes) = (login(layers)?, FailoverList::new(addrs(layers)?));
    Ok(http::Cluster { env: tls::env(layers)?, nodes, login })
}

/// Extracts the connection settings from `file`. `given` has the sources with higher precedence.
fn of_file(file: &Layer, name: &str, given: &Layers, protocol: Protocol) -> Layer {
    let mut layer = Layer::new(Source::File(name.to_owned()));
    let mut put = |name, text: Option<&str>| text.into_iter().for_each(|it| layer.put(name, it));
    let own = if protocol == Protocol::Resp { "resp-listen" } else { "http-listen" };
    let listen = file.get(own).or(file.get("listen"));
    if given.get("addr").is_none() && file.get("addr").is_none() {
        put("addr", listen.map(on_this_machine).as_deref());
        // The certificate contains the node's advertised name.
        let advertised = file.get("advertise").and_then(|text| address::split(text).ok());
        put("tls-name", advertised.map(|(host, _)| host).as_deref());
    }
    put("tls", file.get("tls-cert").map(|_| "true"));
    put("tls-ca", file.get("tls-client-ca").or(file.get("peer-ca")));
    for name in
        ["addr", "db", "user", "password-file", "tls", "tls-ca", "tls-name", "backup-key-file"]
    {
        put(name, file.get(name));
    }
    S3.flags.iter().for_each(|flag| put(flag.name, file.get(flag.name)));
    // Few users can read a node's key, so use it only if the node requests client certificates.
    let is_nodes = ["data-dir", "listen", own].iter().any(|name| file.get(name).is_some());
    if !is_nodes || file.get("tls-client-ca").is_some() {
        put("tls-cert", file.get("tls-cert"));
        put("tls-key", file.get("tls-key"));
    }
    layer
}

/// Returns the address at which a node serves HTTP if an environment variable selects it, and
/// `file` does not override the variable.
fn http_addr_in_variables(
    file: Option<&Layer>,
    variable: impl Fn(&str) -> Option<String>,
) -> Option<String> {
    let is_in_file = |name| file.is_some_and(|file| file.get(name).is_some());
    let variable = |name| variable(name).filter(|value| !value.is_empty());
    let listen = match variable("QUORATE_HTTP_LISTEN") {
        _ if is_in_file("addr") => return None,
        Some(listen) => listen,
        None if is_in_file("http-listen") => return None,
        None => variable("QUORATE_LISTEN")?,
    };
    Some(on_this_machine(&listen))
}

/// The address at which a listener is reached from its own machine.
fn on_this_machine(listen: &str) -> String {
    match Address::parse(listen) {
        Ok(Address { host, port }) if address::is_unspecified(&host) => {
            let host = if host.contains(':') { "::1" } else { "127.0.0.1" };
            Address { host: host.to_owned(), port }.to_string()
        }
        // An invalid address is reported when `addr` is validated.
        Ok(_) | Err(_) => listen.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::{BACKUP_CREATE, STATUS};

    fn taken(text: &str, addr: Option<&str>, protocol: Protocol) -> Vec<String> {
        let mut flags = Layer::new(Source::Flag);
        addr.into_iter().for_each(|addr| flags.put("addr", addr));
        let file = file::layer(&[STATUS, SERVE], "q.toml", text).unwrap();
        let layer = of_file(&file, "q.toml", &Layers::new(STATUS, vec![flags]), protocol);
        let setting = |name| layer.get(name).map(|text| format!("{name}={text}"));
        STATUS.flags().filter_map(|flag| setting(flag.name)).collect()
    }

    #[test]
    fn a_config_file_with_only_backup_to_selects_the_local_node_except_for_backup_list() {
        let file = file::layer(&[SERVE], "backups.toml", "backup-to = '/backups'").unwrap();
        for table in [BACKUP_CREATE, IMPORT, STATUS] {
            assert!(selects_local_node(&file, table), "{}", table.name);
        }
        assert!(!selects_local_node(&file, BACKUP_LIST));
    }

    #[test]
    fn the_cli_reads_the_address_for_each_protocol_from_the_config_file_of_a_node() {
        let text = "listen = '0.0.0.0:1'\nhttp-listen = '[::]:2'\npassword-file = 'p'";
        assert_eq!(taken(text, None, Protocol::Resp), ["addr=127.0.0.1:1", "password-file=p"]);
        assert_eq!(taken(text, None, Protocol::Http), ["addr=[::1]:2", "password-file=p"]);
    }

    #[test]
    fn a_health_check_finds_the_listener_that_the_node_takes_from_its_variables() {
        for (text, http, expected) in [
            ("", "", Some("127.0.0.1:1")),
            ("listen = 'h:3'", "", Some("127.0.0.1:1")),
            ("http-listen = 'h:3'", "", None),
            ("http-listen = 'h:3'", "[::]:2", Some("[::1]:2")),
            ("addr = 'h:3'", "[::]:2", None),
        ] {
            let file = file::layer(&[HEALTH, SERVE], "q.toml", text).unwrap();
            let variable = |name: &str| {
                Some(if name == "QUORATE_LISTEN" { "0.0.0.0:1" } else { http }.to_owned())
            };
            assert_eq!(
                http_addr_in_variables(Some(&file), variable).as_deref(),
                expected,
                "{text}"
            );
        }
        assert_eq!(http_addr_in_variables(None, |_| None), None);
    }

    #[test]
    fn the_cli_derives_its_tls_name_and_mtls_certificate_from_the_node_config_file() {
        let text = "listen = 'h:1'\nadvertise = 'kv:9'\ntls-cert = 'c'\ntls-key = 'k'";
        assert_eq!(taken(text, None, Protocol::Resp), ["addr=h:1", "tls=true", "tls-name=kv"]);
        let mutual = format!("{text}\ntls-client-ca = 'a'");
        assert_eq!(
            taken(&mutual, Some("other:1"), Protocol::Resp),
            ["tls=true", "tls-ca=a", "tls-cert=c", "tls-key=k"]
        );
        let off = format!("{text}\ntls = 'off'");
        assert!(taken(&off, None, Protocol::Resp).contains(&"tls=off".to_owned()));
    }

    #[test]
    fn a_cli_config_file_uses_flag_names_for_address_and_tls_settings() {
        let text = "addr = ['a:1', 'b:2']\ntls = true\ntls-ca = 'a'\ntls-cert = 'c'\ntls-key = 'k'";
        assert_eq!(
            taken(text, None, Protocol::Http),
            ["addr=a:1,b:2", "tls=true", "tls-ca=a", "tls-cert=c", "tls-key=k"]
        );
    }
}
