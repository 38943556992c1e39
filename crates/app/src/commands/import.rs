//! `quorate import`: checks the settings, runs the import, and shows its report.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use quorate::address::{self, Address};
use quorate::tls::{Connector, Pair, Secured};
use quorate_client::Login;
use quorate_client::redis::connection::Endpoint;
use quorate_env::mux::Protocol;
use quorate_import::{Options, Place, Skip};

use crate::failure::Failure;
use crate::flags::IMPORT;
use crate::output::{self, Output};
use crate::settings::layers::Layer;
use crate::settings::layers::{Layers, items};
use crate::settings::{path, secret, tool};
use crate::stop;

const REDIS_PORT: u16 = 6379;
const ETCD_PORT: u16 = 2379;

/// `quorate import`.
///
/// # Errors
/// Not everything has arrived, or `--check` has found something.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(IMPORT, flags, Protocol::Resp)?;
    let (options, as_json) = (options(&layers)?, output::chosen(&layers)? == Output::Json);
    let stop = stop::on_signals(false, None);
    let stop =
        stop.map_err(|error| Failure::other(format!("can't listen for signals: {error}")))?;
    let is_stopped = || stop.is_asked();
    if let (Place::Server(etcd), true) = (&options.source, options.is_etcd) {
        return output::show(
            &quorate_import::from_etcd(&options, etcd, &is_stopped)?,
            as_json,
            out,
        );
    }
    let report = quorate_import::run(options, &is_stopped)?;
    report.show(as_json, out)?;
    if report.has_problems() { Err(Failure::Told) } else { Ok(()) }
}

fn options(layers: &Layers) -> Result<Options, Failure> {
    let cuts_over = layers.is_on("cut-over")?;
    let compared_max = layers.parse("compare", |text| match text {
        "all" => Ok(u64::MAX),
        text => text.parse().map_err(|_| "it must be all, or a number".to_owned()),
    })?;
    let text = |name| layers.get(name).map_or("", |given| given.text);
    let options = Options {
        source: source(layers, text("source"))?,
        is_etcd: text("source").split_once("://").is_some_and(|(scheme, _)| is_etcd(scheme)),
        cluster: tool::way_in(layers)?,
        addrs: tool::addrs(layers)?,
        checks: layers.is_on("check")?,
        follows: cuts_over || layers.is_on("follow")?,
        cuts_over,
        scans: layers.is_on("scan")?,
        merges: layers.is_on("merge")?,
        restarts: layers.is_on("restart")?,
        skip: Skip::of(items(text("skip")).map(str::to_owned).collect()),
        compared_max: compared_max.unwrap_or(u64::MAX),
        spool_dir: layers.parse("spool-dir", path::resolve)?.unwrap_or_default().into(),
        psync: text("source-psync").to_owned(),
    };
    let is_partial = options.merges || items(text("skip")).next().is_some();
    if options.is_etcd && (options.follows || options.scans || is_partial) {
        return Err(Failure::usage(
            "etcd is copied whole, at one revision: leave out --follow, --cut-over, --scan, \
                 --merge and --skip",
        ));
    }
    if matches!(options.source, Place::Files(_)) && (options.follows || options.scans) {
        return Err(Failure::usage(
            "--follow, --cut-over and --scan are for a running server: give redis://HOST:PORT",
        ));
    }
    if options.follows && options.merges {
        return Err(Failure::usage(
            "--merge can't follow a server, whose FLUSHALL would remove the cluster's own keys",
        ));
    }
    Ok(options)
}

fn is_etcd(scheme: &str) -> bool {
    ["etcd", "etcds"].iter().any(|known| scheme.trim().eq_ignore_ascii_case(known))
}

/// No error repeats `text` of a server, because it may have a password.
fn source(layers: &Layers, text: &str) -> Result<Place, Failure> {
    let Some((scheme, rest)) = text.split_once("://") else {
        return Ok(Place::Files(path::resolve(text).map_err(Failure::usage)?.into()));
    };
    let url = Url::parse(scheme, rest).map_err(|why| Failure::usage(format!("SOURCE: {why}")))?;
    let password = layers.parse("source-password-file", secret::password)?.or(url.password);
    let login = match (url.user, password) {
        (None, None) => None,
        (Some(_), None) => {
            return Err(Failure::usage(
                "SOURCE has a user: give its password, too, with --source-password-file",
            ));
        }
        (user, Some(password)) => {
            let usual = if is_etcd(scheme) { "root" } else { "default" };
            Some(Login { user: user.unwrap_or_else(|| usual.to_owned()), password })
        }
    };
    let (mut net, addr) = (quorate::env::real::env().net, url.address.to_string());
    let file = |name| layers.parse(name, path::resolve).map(|file| file.map(PathBuf::from));
    let pair = match (file("source-tls-cert")?, file("source-tls-key")?) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(Pair::new(certificate, key)),
        _ => return Err(Failure::usage("--source-tls-cert and --source-tls-key belong together")),
    };
    let (ca, name) = (file("source-tls-ca")?, layers.get("source-tls-name"));
    if url.has_tls {
        let connector = Connector::new(ca.as_deref(), pair.as_ref());
        let mut connector = connector.map_err(|error| Failure::usage(error.to_string()))?;
        if is_etcd(scheme) {
            connector = connector.asking_for(quorate_etcd::ALPN);
        }
        let name = name.map_or(url.address.host.as_str(), |given| given.text);
        net = Arc::new(Secured::new(net, connector.named_at(&addr, name)));
    } else if ca.is_some() || pair.is_some() || name.is_some() {
        return Err(Failure::usage(
            "the flags --source-tls-* need a SOURCE with rediss:// or etcds://",
        ));
    }
    Ok(Place::Server(Endpoint { addr, net, login, flags: "--source-" }))
}

#[derive(Debug, PartialEq, Eq)]
struct Url {
    has_tls: bool,
    user: Option<String>,
    password: Option<String>,
    address: Address,
}

impl Url {
    fn parse(scheme: &str, rest: &str) -> Result<Self, String> {
        let has_tls = match scheme.trim().to_ascii_lowercase().as_str() {
            "redis" | "valkey" | "etcd" => false,
            "rediss" | "valkeys" | "etcds" => true,
            _ => {
                return Err(
                    "a server's address begins with redis://, rediss://, etcd:// or etcds://"
                        .to_owned(),
                );
            }
        };
        let (login, place) = rest.trim().rsplit_once('@').unwrap_or(("", rest.trim()));
        let (place, more) = place.split_at(place.find(['/', '?', '#']).unwrap_or(place.len()));
        if !["", "/"].contains(&more) {
            return Err("all databases are copied: leave out what follows the port".to_owned());
        }
        let (host, port) = address::split(place)?;
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let part = |text: &str| (!text.is_empty()).then(|| unescaped(text)).transpose();
        let port = port.unwrap_or(if is_etcd(scheme) { ETCD_PORT } else { REDIS_PORT });
        let address = Address { host, port };
        Ok(Self { has_tls, user: part(user)?, password: part(password)?, address })
    }
}

fn unescaped(text: &str) -> Result<String, String> {
    let wrong = || "write a % in a user or a password as %25".to_owned();
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).ok_or_else(wrong)?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| wrong())?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).map_err(|_| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> String {
        let (scheme, rest) = text.split_once("://").unwrap();
        Url::parse(scheme, rest).map_or_else(
            |why| why,
            |url| format!("{} {:?} {:?} {}", url.has_tls, url.user, url.password, url.address),
        )
    }

    #[test]
    fn an_address_is_read_as_applications_write_it() {
        for (text, expected) in [
            ("redis://cache", "false None None cache:6379"),
            ("REDISS://[::1]:7000/", "true None None [::1]:7000"),
            ("redis://:p%40ss@h:1", r#"false None Some("p@ss") h:1"#),
            ("valkeys://app:a/b:c@d@h:1", r#"true Some("app") Some("a/b:c@d") h:1"#),
            ("redis://h:1/2", "all databases are copied: leave out what follows the port"),
            ("redis://:100%@h", "write a % in a user or a password as %25"),
            ("http://h", "a server's address begins with redis://, rediss://, etcd:// or etcds://"),
            ("etcds://root@h", r#"true Some("root") None h:2379"#),
        ] {
            assert_eq!(parsed(text), expected);
        }
    }
}
