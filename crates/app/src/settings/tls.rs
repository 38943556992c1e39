//! Validates the TLS settings of a node, and of the commands that connect to a node.

use std::path::PathBuf;
use std::sync::Arc;

use quorate::Env;
use quorate::tls::{
    Clients, Connector, Files, MemberFiles, Pair, Plain, Tls, TlsDialer, UserField,
};

use crate::failure::Failure;
use crate::settings::layers::{Layers, items, truth};
use crate::settings::{self, path};

/// The TLS settings of a node; `None` when it does not use TLS.
///
/// # Errors
/// The settings contradict each other. The files themselves are checked when the node starts.
pub(crate) fn of_node(layers: &Layers) -> Result<Option<Tls>, Failure> {
    let modes = [("required", false), ("optional", true)];
    // Validate this even if client certificates are not requested, to report typos early.
    let optional = layers.parse("tls-client-auth", |text| settings::choice(text, &modes))?;
    let fields = [("cn", UserField::CommonName), ("dns", UserField::Dns), ("uri", UserField::Uri)];
    let user = layers.parse("tls-client-user", |text| settings::choice(text, &fields))?;
    let certificates = files(layers, "tls-cert")?;
    let keys = files(layers, "tls-key")?;
    if certificates.len() != keys.len() {
        return Err(Failure::usage(
            "each certificate needs its key: specify the same number of files for --tls-cert and \
             --tls-key",
        ));
    }
    let modes = [("off", None), ("allow", Some(Plain::Allowed)), ("require", Some(Plain::Refused))];
    let mode = layers.parse("tls", |text| settings::choice(text, &modes))?;
    let plain = match mode {
        Some(None) => return Ok(None),
        Some(Some(plain)) => plain,
        None if certificates.is_empty() => return no_clients(layers),
        None => Plain::Refused,
    };
    if certificates.is_empty() {
        return Err(Failure::usage("--tls needs a certificate: specify --tls-cert and --tls-key"));
    }
    let pairs = certificates.into_iter().zip(keys).map(|(file, key)| Pair::new(file, key));
    let mut files = Files::new(pairs);
    files.clients = clients(layers, optional.unwrap_or_default(), user)?;
    let mut tls = Tls::new(files);
    tls.plain = plain;
    let ports = |text: &str| {
        text.split(' ').map(|port| port.parse().map_err(|_| "expected ports".to_owned())).collect()
    };
    tls.plain_ports = layers.parse(settings::PLAIN_PORTS, ports)?.unwrap_or_default();
    Ok(Some(tls))
}

/// Without TLS, settings for clients' certificates have no effect, so they are refused.
fn no_clients(layers: &Layers) -> Result<Option<Tls>, Failure> {
    let names = ["tls-client-ca", "tls-client-crl", "tls-client-user"];
    match names.into_iter().find_map(|name| layers.get(name)) {
        None => Ok(None),
        Some(given) => Err(given.refused(
            "this setting requires TLS: also specify the node's certificate and key with \
             --tls-cert and --tls-key",
        )),
    }
}

fn clients(
    layers: &Layers,
    optional: bool,
    user: Option<UserField>,
) -> Result<Option<Clients>, Failure> {
    let file = |name| layers.parse(name, path::resolve).map(|file| file.map(PathBuf::from));
    let revoked = file("tls-client-crl")?;
    let Some(ca_file) = file("tls-client-ca")? else {
        let given = ["tls-client-crl", "tls-client-user"]
            .into_iter()
            .find(|name| layers.get(name).is_some());
        return given.map_or(Ok(None), |name| {
            Err(Failure::usage(format!(
                "--{name} needs --tls-client-ca: specify the CA that signs the client certificates"
            )))
        });
    };
    let mut clients = Clients::new(ca_file);
    (clients.optional, clients.revoked, clients.user) = (optional, revoked, user);
    Ok(Some(clients))
}

/// The certificates for connections between members; `None` if the operator has given none.
///
/// # Errors
/// The settings contradict each other.
pub(crate) fn of_members(layers: &Layers) -> Result<Option<MemberFiles>, Failure> {
    let file = |name| layers.parse(name, path::resolve).map(|file| file.map(PathBuf::from));
    let ca_file = file("peer-ca")?;
    let pair = match (file("peer-cert")?, file("peer-key")?) {
        (Some(certificate), Some(key)) => Pair::new(certificate, key),
        (None, None) if ca_file.is_none() => return Ok(None),
        (None, None) => {
            return Err(Failure::usage(
                "--peer-ca requires every member to present a certificate: specify this node's \
                 certificate and key with --peer-cert and --peer-key",
            ));
        }
        _ => return Err(Failure::usage("--peer-cert and --peer-key must be specified together")),
    };
    if layers.get("cluster-secret-file").is_none() {
        return Err(Failure::usage(
            "--peer-cert needs a --cluster-secret-file, because members authenticate each other \
             with the cluster secret even when they use certificates",
        ));
    }
    let mut files = MemberFiles::new(pair);
    files.authorities = ca_file;
    Ok(Some(files))
}

fn files(layers: &Layers, name: &str) -> Result<Vec<String>, Failure> {
    let Some(given) = layers.get(name) else { return Ok(Vec::new()) };
    let files = items(given.text).map(path::resolve);
    files.collect::<Result<_, _>>().map_err(|advice| given.refused(&advice))
}

/// The environment for a command that connects to a node, with TLS if requested.
///
/// # Errors
/// The files can't be used.
pub(crate) fn env(layers: &Layers) -> Result<Env, Failure> {
    let env = quorate::env::real::env();
    // The environment variables may have been set for a node. So accept a list of files (the first
    // is used), and `off`, `allow` or `require` as well as true or false.
    let file = |name| files(layers, name).map(|files| files.into_iter().next().map(PathBuf::from));
    let is_on = layers.parse("tls", |text| match text {
        "off" => Ok(false),
        "allow" | "require" => Ok(true),
        text => truth(text),
    })?;
    let ca = file("tls-ca")?;
    if !is_on.unwrap_or(ca.is_some()) {
        return Ok(env);
    }
    let pair = match (file("tls-cert")?, file("tls-key")?) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(Pair::new(certificate, key)),
        _ => return Err(Failure::usage("--tls-cert and --tls-key must be specified together")),
    };
    let connector = Connector::new(ca.as_deref(), pair.as_ref());
    let mut connector = connector.map_err(|error| Failure::usage(error.to_string()))?;
    if let Some(name) = layers.get("tls-name") {
        // Commands also contact other members, whose certificates may have different names.
        let asked = layers.get("addr").and_then(|given| items(given.text).next());
        connector = match asked.map(settings::other_node) {
            Some(Ok(addr)) => connector.named_at(addr, name.text),
            Some(Err(_)) | None => connector.named(name.text),
        };
    }
    let net = Arc::new(TlsDialer::new(Arc::clone(&env.net), connector));
    Ok(Env { net, ..env })
}
