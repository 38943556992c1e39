//! Implements `quorate import`: validates the settings, runs the import, and prints the report.

mod backup;
pub(crate) mod temporary_node;
mod url;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::tls::{Connector, Pair, TlsDialer};
use quorate::{JoinMode, ServerConfig};
use quorate_api::limits::DATABASES;
use quorate_client::Login;
use quorate_client::halt::StepError;
use quorate_client::progress::say;
use quorate_client::redis::connection::Endpoint;
use quorate_env::mux::Protocol;
use quorate_env::real::memory;
use quorate_import::{KeyFilter, Mapping, Options, SourceLocation, UserOptions};

pub(crate) use self::backup::coverage as backup_coverage;
use self::temporary_node::TemporaryNode;
use self::url::{FORMS, Url};
use crate::confirmation::Confirmation;
use crate::failure::Failure;
use crate::flags::IMPORT;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers, Source, items};
use crate::settings::{path, secret, tool};
use crate::stop::{self, ShutdownFlag};

/// The flags with which an import destroys data in the cluster, and their effects.
const DESTRUCTIVE_FLAGS: [(&str, &str); 3] = [
    ("merge", "overwrites every key in the cluster that has the name of an imported key"),
    (
        "restart",
        "discards an unfinished import. Unless that was a merge, it deletes all keys and functions \
         in the cluster, or all keys within that import's --db, --match and --add-prefix",
    ),
    ("replace-users", "overwrites the passwords and permissions of users with the same name"),
];

/// `quorate import`.
///
/// # Errors
/// The import is incomplete, or `--check` found a problem.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(IMPORT, flags, Protocol::Resp)?;
    let as_json = output::chosen(&layers)? == Output::Json;
    if backup::is_source(&layers)? {
        return backup::run(&layers, as_json, out);
    }
    let mut options = options(&layers)?;
    // Order matters: Ctrl-C must still terminate the process at the confirmation prompt.
    confirm(&layers)?;
    let stop = on_signals()?;
    let has_addr = layers.get("addr").is_some_and(|given| *given.source != Source::Default);
    if !options.checks || has_addr || has_cluster(&options) {
        return import(options, &stop, as_json, out);
    }
    say("note: no cluster is running here, so the check assumes a new node on this host");
    let dir = std::env::temp_dir().join(format!("quorate-check-{}", secret::random()));
    let mut config = ServerConfig::new("check", &dir);
    config.node.entrance = JoinMode::Bootstrap;
    config.node.max_memory_bytes = memory::default_limit();
    let failed = |why| Failure::other(format!("the temporary node for the check failed: {why}"));
    let node = TemporaryNode::start(config, &dir).map_err(failed)?;
    (options.cluster, options.addrs) = (node.cluster.clone(), node.addrs.clone());
    let checked = import(options, &stop, as_json, out);
    node.discard().map_err(failed)?;
    checked
}

/// Returns false if no node accepts connections, or if the node still waits for a cluster, as it
/// does after the installation of the package.
fn has_cluster(options: &Options) -> bool {
    options.addrs.iter().any(|addr| {
        match options.cluster.at(addr).connect().map(|mut node| node.info("raft")) {
            Ok(Ok(info)) => info.get("raft_role") != Some("waiting"),
            Err(StepError::Broken(_)) => false,
            // The import reports any other error.
            Ok(Err(_)) | Err(_) => true,
        }
    })
}

/// Imports from Redis, Valkey or etcd, or checks the source, and prints the report.
fn import(
    options: Options,
    stop: &ShutdownFlag,
    as_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_stopped = || stop.is_asked();
    if let (SourceLocation::Server(etcd), true) = (&options.source, options.is_etcd) {
        let report = quorate_import::from_etcd(&options, etcd, &is_stopped)?;
        output::show(&report.facts, as_json, out)?;
        if report.lacks_writes {
            return Err(Failure::other(
                "clients wrote to etcd during the import, and the cluster is missing those writes. \
                 Stop all clients of etcd, and import again into a new cluster",
            ));
        }
        return match (report.lacks_users, options.checks) {
            (false, _) => Ok(()),
            (true, true) => Err(Failure::other("the keys can be imported, but the users can't")),
            (true, false) => Err(Failure::other(
                "all keys were imported, but some users or roles were not. Do not repeat the \
                 import; use etcdctl to create the users and roles listed in the warnings",
            )),
        };
    }
    let report = quorate_import::run(options, &is_stopped)?;
    report.show(as_json, out)?;
    if report.has_problems() { Err(Failure::Told) } else { Ok(()) }
}

fn is_check(layers: &Layers) -> Result<bool, Failure> {
    Ok(layers.is_on("check")? || layers.is_on("dry-run")?)
}

/// Asks before an import that overwrites or deletes data. A dry run only shows the consequences.
fn confirm(layers: &Layers) -> Result<(), Failure> {
    let mut consequences = Vec::new();
    for (flag, effect) in DESTRUCTIVE_FLAGS {
        if layers.is_on(flag)? {
            consequences.push(format!("--{flag} {effect}. This can't be undone."));
        }
    }
    match Confirmation::of(layers)? {
        Confirmation::DryRun => consequences.iter().for_each(|line| say(line)),
        _ if is_check(layers)? => {}
        confirmation => confirmation.ask(&consequences)?,
    }
    Ok(())
}

fn on_signals() -> Result<ShutdownFlag, Failure> {
    let stop = stop::on_signals(false, None);
    stop.map_err(|error| Failure::other(format!("can't install signal handlers: {error}")))
}

fn options(layers: &Layers) -> Result<Options, Failure> {
    if let Some(given) = layers.get("missing").or(layers.get("cluster")) {
        return Err(Failure::usage(format!(
            "{} applies only to an import from a Quorate backup, but SOURCE is not a backup",
            given.place
        )));
    }
    let cuts_over = layers.is_on("cut-over")?;
    let (follows, scans) = (cuts_over || layers.is_on("follow")?, layers.is_on("scan")?);
    let compared_max = layers.parse("compare", |text| match text {
        "all" => Ok(u64::MAX),
        text => text.parse().map_err(|_| "expected a number or `all`".to_owned()),
    })?;
    let text = |name| layers.get(name).map_or("", |given| given.text);
    let url = text("source").split_once("://").map(|(scheme, rest)| Url::parse(scheme, rest));
    let url = url.transpose().map_err(|why| Failure::usage(format!("SOURCE: {why}")))?;
    let (mapping, users) = (mapping(layers)?, users(layers, url.is_none())?);
    let (skipped, merges) = (list(text("skip")), layers.is_on("merge")?);
    let is_etcd = url.as_ref().is_some_and(|url| url.is_etcd);
    let is_partial = merges || !skipped.is_empty() || !mapping.is_whole();
    let picks_users =
        users.as_ref().is_some_and(|it| it.are_alone || it.replaces || !it.skipped.is_empty());
    if is_etcd && (follows || scans || is_partial || picks_users) {
        return Err(Failure::usage(
            "an import from etcd always copies all keys at a single revision; leave out --follow, \
             --cut-over, --scan, --merge, and the flags that select keys or users",
        ));
    } else if url.is_none() && (follows || scans) {
        return Err(Failure::usage(
            "--follow, --cut-over and --scan require a running server; specify SOURCE as \
             redis://HOST:PORT",
        ));
    }
    let has_keys = users.as_ref().is_none_or(|it| !it.are_alone);
    let source = match &url {
        None => SourceLocation::Files(file(text("source"), users.is_some())?),
        Some(url) => SourceLocation::Server(server(layers, url)?),
    };
    let has_all_databases = has_keys && mapping.databases.is_empty();
    url.iter().flat_map(|url| notes(url, has_all_databases)).for_each(|note| say(&note));
    Ok(Options {
        source,
        is_etcd,
        cluster: tool::way_in(layers)?,
        addrs: tool::addrs(layers)?,
        checks: is_check(layers)?,
        follows: follows && has_keys,
        cuts_over,
        scans,
        restarts: layers.is_on("restart")?,
        selection: KeyFilter::new(mapping, skipped, merges),
        users,
        compared_max: compared_max.unwrap_or(u64::MAX),
        spool_dir: layers.parse("spool-dir", path::resolve)?.unwrap_or_default().into(),
        psync: text("source-psync").to_owned(),
    })
}

fn list(text: &str) -> Vec<String> {
    items(text).map(str::to_owned).collect()
}

/// Parses the key mapping flags. Rejects empty values, which probably come from an unset variable
/// and would select all keys.
fn mapping(layers: &Layers) -> Result<Mapping, Failure> {
    let empty = || "it must not be empty".to_owned();
    let matches = |text: &str| Some(list(text)).filter(|it| !it.is_empty()).ok_or_else(empty);
    let prefix = |text: &str| Some(text.to_owned()).filter(|it| !it.is_empty()).ok_or_else(empty);
    Ok(Mapping {
        databases: layers.parse("db", databases)?.unwrap_or_default(),
        matches: layers.parse("match", matches)?.unwrap_or_default(),
        prefix: layers.parse("add-prefix", prefix)?.unwrap_or_default(),
    })
}

fn databases(text: &str) -> Result<BTreeMap<u64, u64>, String> {
    let forms = || {
        "expected a source database number, such as 0, or a mapping FROM:TO, such as 0:3".to_owned()
    };
    let mut all = BTreeMap::new();
    for item in items(text) {
        let (from, to) = item.split_once(':').unwrap_or((item, item));
        let [from, to] = [from, to].map(|it| it.trim().parse::<u64>().map_err(|_| forms()));
        let (from, to) = (from?, to?);
        if to >= DATABASES.into() {
            let last = DATABASES - 1;
            return Err(format!(
                "the cluster has only the databases 0 to {last}; map the source database to one \
                 of them with {from}:TO"
            ));
        } else if all.iter().any(|(known, its)| (*known == from) != (*its == to)) {
            return Err(
                "each source database must map to exactly one target database, and no two can \
                 share a target"
                    .to_owned(),
            );
        }
        all.insert(from, to);
    }
    if all.is_empty() { Err(forms()) } else { Ok(all) }
}

/// Parses the options for importing users. A source file contains either keys or users, not both.
fn users(layers: &Layers, is_file: bool) -> Result<Option<UserOptions>, Failure> {
    let (are_alone, replaces) = (layers.is_on("only-users")?, layers.is_on("replace-users")?);
    let skipped = list(layers.get("skip-user").map_or("", |given| given.text));
    if are_alone || layers.is_on("users")? {
        Ok(Some(UserOptions { are_alone: are_alone || is_file, replaces, skipped }))
    } else if replaces || !skipped.is_empty() {
        Err(Failure::usage("--replace-users and --skip-user need --users"))
    } else {
        Ok(None)
    }
}

/// Resolves SOURCE as a file. Errors must not quote a value that could be a server address with a
/// password.
fn file(text: &str, has_users: bool) -> Result<PathBuf, Failure> {
    let path = PathBuf::from(path::resolve(text).map_err(Failure::usage)?);
    let is_of_users = |path: &Path| path.extension().is_some_and(|it| it == "acl" || it == "conf");
    if text.contains(['@', '=']) && !path.exists() {
        return Err(Failure::usage(format!("SOURCE: there is no such file, and {FORMS}")));
    } else if is_of_users(&path) && !has_users {
        return Err(Failure::usage(
            "SOURCE is an ACL or configuration file, which has no keys; pass --users to import \
             its users",
        ));
    }
    Ok(path)
}

/// Returns a note for each part of `url` that the import treats differently from a Redis client.
fn notes(url: &Url, has_all_databases: bool) -> impl Iterator<Item = String> {
    let db = url.db.filter(|_| has_all_databases).map(|db| {
        let flag = if db < DATABASES.into() { db.to_string() } else { format!("{db}:0") };
        format!("all databases are copied; --db {flag} copies only the database in the SOURCE URL")
    });
    let checks = (!url.checks.is_empty()).then(|| {
        format!(
            "the option {} in SOURCE is ignored, because rediss:// always verifies the server's \
             certificate. For a self-signed certificate or a private CA, pass --source-tls-ca, \
             and --source-tls-name if the host name differs",
            url.checks.join(", ")
        )
    });
    let ignored = (!url.ignored.is_empty())
        .then(|| format!("these options of SOURCE are ignored: {}", url.ignored.join(", ")));
    [db, checks, ignored].into_iter().flatten().map(|note| format!("note: {note}"))
}

/// Returns the source server's endpoint. Flags override the values in `url`.
fn server(layers: &Layers, url: &Url) -> Result<Endpoint, Failure> {
    let password = layers.parse("source-password-file", secret::password)?;
    let login = match (url.user.as_deref(), password.or_else(|| url.password.clone())) {
        (None | Some("default"), None) => None,
        (Some(_), None) => {
            return Err(Failure::usage(
                "SOURCE contains a user name but no password; provide the password with \
                 --source-password-file. For a password without a user name, use \
                 redis://:PASSWORD@HOST",
            ));
        }
        (user, Some(password)) => {
            let usual = if url.is_etcd { "root" } else { "default" };
            Some(Login { user: user.unwrap_or(usual).to_owned(), password })
        }
    };
    let (mut net, addr) = (quorate::env::real::env().net, url.addr());
    let file = |name, in_url: &Option<String>| {
        let file = layers.parse(name, path::resolve);
        file.map(|file| file.or_else(|| in_url.clone()).map(PathBuf::from))
    };
    let pair = match (file("source-tls-cert", &url.certificate)?, file("source-tls-key", &url.key)?)
    {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(Pair::new(certificate, key)),
        _ => {
            return Err(Failure::usage(
                "--source-tls-cert and --source-tls-key must be used together",
            ));
        }
    };
    let (ca, name) = (file("source-tls-ca", &url.ca)?, layers.get("source-tls-name"));
    if url.has_tls {
        let connector = Connector::new(ca.as_deref(), pair.as_ref());
        let mut connector = connector.map_err(|error| Failure::usage(error.to_string()))?;
        if url.is_etcd {
            connector = connector.asking_for(quorate_etcd::ALPN);
        }
        let name = name.map_or(url.host.as_str(), |given| given.text);
        net = Arc::new(TlsDialer::new(net, connector.named_at(&addr, name)));
    } else if ca.is_some() || pair.is_some() || name.is_some() {
        return Err(Failure::usage(
            "the flags --source-tls-* need a SOURCE with rediss:// or etcds://",
        ));
    }
    Ok(Endpoint { addr, net, login, flags: "--source-" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_mapping_must_be_one_to_one() {
        assert_eq!(databases("0:1, 1:0,2,20:3,2"), Ok([(0, 1), (1, 0), (2, 2), (20, 3)].into()));
        for wrong in ["", "db0", "0:", "-1", "16", "0:16", "0:1,1", "0:1,0:2", "0:1:2"] {
            assert!(databases(wrong).is_err(), "{wrong}");
        }
    }
}
