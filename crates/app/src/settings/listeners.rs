//! Validates a node's listen and advertised addresses, and requires authentication on non-loopback
//! addresses unless `--insecure` is set.

use quorate::Listen;
use quorate::address::Address;
use quorate::guard::{AdvertisedAddrs, AuthConfig, ParsedListener, Setting, SettingNames};
use quorate_env::mux::Protocol;
use quorate_env::net::EXACT_SCHEME;

use crate::failure::Failure;
use crate::settings::layers::Layers;

/// The flag that gives each protocol a dedicated listener. `--listen` then does not accept that
/// protocol.
const OWN: [(&str, Protocol); 3] = [
    ("resp-listen", Protocol::Resp),
    ("http-listen", Protocol::Http),
    ("peer-listen", Protocol::Peer),
];

/// The names of the flags that an error recommends.
const WORDS: SettingNames = SettingNames {
    password: "a --password-file",
    cluster_secret: "a --cluster-secret-file",
    insecure: "--insecure",
    advertise: "--advertise",
    peer_advertise: "--peer-advertise",
};

/// All settings about a server's addresses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// The listeners.
    pub(crate) listeners: Vec<Listen>,
    /// The address advertised to clients. If empty, the listen address is used.
    pub(crate) client_addr: String,
    /// The address advertised to other members. If empty, the listen address is used.
    pub(crate) peer_addr: String,
    /// Host names that HTTP clients may use.
    pub(crate) http_hosts: Vec<String>,
}

impl Addresses {
    /// Checks the settings in `layers`.
    ///
    /// # Errors
    /// An address is malformed or missing, or would be exposed without authentication.
    pub(crate) fn check(layers: &Layers, auth_config: AuthConfig) -> Result<Self, Failure> {
        let mut exposures = exposures(layers)?;
        let exact = layers.parse(super::BIND, addresses)?.unwrap_or_default();
        if !exact.is_empty() {
            serve_with_http(&mut exposures, Protocol::Resp);
        }
        if layers.get(super::PEERS_AT_HTTP).is_some() {
            serve_with_http(&mut exposures, Protocol::Peer);
        }
        for address in &exact {
            add_redis_listener(&mut exposures, address);
        }
        let advertised = advertised(layers, &exposures, auth_config).map_err(Failure::usage)?;
        let listen = |ParsedListener { address, protocols, .. }| {
            let scheme = if exact.contains(&address) { EXACT_SCHEME } else { "" };
            Listen::only(format!("{scheme}{address}"), protocols)
        };
        Ok(Self {
            listeners: exposures.into_iter().map(listen).collect(),
            client_addr: advertised.client,
            peer_addr: advertised.peer,
            http_hosts: super::http_hosts::names(layers),
        })
    }
}

fn addresses(text: &str) -> Result<Vec<Address>, String> {
    text.split_whitespace().map(Address::parse).collect()
}

/// Makes the listener for HTTP accept `protocol` too, although `protocol` has other listeners.
/// Tools and load balancers then need only one address. The advertised listener stays the first.
fn serve_with_http(exposures: &mut [ParsedListener], protocol: Protocol) {
    exposures.sort_by_key(|exposure| !exposure.protocols.contains(&protocol));
    for ParsedListener { protocols, .. } in exposures {
        if protocols.contains(&Protocol::Http) && !protocols.contains(&protocol) {
            protocols.push(protocol);
        }
    }
}

/// Makes `address` accept Redis clients, on an existing listener if there is one.
fn add_redis_listener(exposures: &mut Vec<ParsedListener>, address: &Address) {
    match exposures.iter_mut().find(|exposure| exposure.address == *address) {
        Some(exposure) if exposure.protocols.contains(&Protocol::Resp) => {}
        Some(exposure) => exposure.protocols.push(Protocol::Resp),
        None => exposures.push(ParsedListener {
            place: super::BIND.to_owned(),
            address: address.clone(),
            protocols: vec![Protocol::Resp],
        }),
    }
}

/// The listeners, `--listen` first. Two flags with the same address are one listener.
fn exposures(layers: &Layers) -> Result<Vec<ParsedListener>, Failure> {
    let mut exposures: Vec<ParsedListener> = Vec::new();
    let mut left = Vec::new();
    for (flag, protocol) in OWN {
        let Some(given) = layers.get(flag) else {
            left.push(protocol);
            continue;
        };
        let address = given.parse(Address::parse)?;
        match exposures.iter_mut().find(|exposure| exposure.address == address && address.port != 0)
        {
            Some(exposure) => exposure.protocols.push(protocol),
            None => {
                exposures.push(ParsedListener {
                    place: given.place,
                    address,
                    protocols: vec![protocol],
                });
            }
        }
    }
    let Some(given) = layers.get("listen") else { return Ok(exposures) };
    let address = given.parse(Address::parse)?;
    if left.is_empty() {
        return match given.source {
            crate::settings::layers::Source::Default => Ok(exposures),
            _ => Err(given.refused(
                "this address would be unused, because --resp-listen, --http-listen and \
                 --peer-listen are all set; remove the listen setting",
            )),
        };
    }
    match exposures.iter_mut().find(|exposure| exposure.address == address && address.port != 0) {
        Some(exposure) => exposure.protocols.extend(left),
        None => {
            exposures.insert(0, ParsedListener { place: given.place, address, protocols: left });
        }
    }
    Ok(exposures)
}

/// Returns the advertised addresses. Fails if a listener would be exposed without authentication.
fn advertised(
    layers: &Layers,
    exposures: &[ParsedListener],
    auth_config: AuthConfig,
) -> Result<AdvertisedAddrs, String> {
    let is_unprotected = layers.get(super::UNPROTECTED).is_some();
    for exposure in exposures {
        if !(is_unprotected && exposure.protocols == [Protocol::Resp]) {
            exposure.check(auth_config, &WORDS)?;
        }
    }
    let [advertise, peer_advertise] = ["advertise", "peer-advertise"].map(|name| layers.get(name));
    let [advertise, peer_advertise] = [&advertise, &peer_advertise]
        .map(|given| given.as_ref().map(|it| Setting { place: &it.place, text: it.text }));
    let advertised = AdvertisedAddrs::of(exposures, advertise.as_ref(), peer_advertise.as_ref())?;
    advertised.check(exposures, &WORDS)?;
    Ok(advertised)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;
    use crate::settings::layers::{Layer, Source};

    fn check(
        flags: &[(&'static str, &str)],
        auth_config: AuthConfig,
    ) -> Result<Addresses, Failure> {
        let mut layer = Layer::new(Source::Flag);
        for (name, text) in flags {
            layer.put(name, *text);
        }
        let layers = Layers::new(SERVE, vec![layer, Layer::of_defaults(SERVE)]);
        Addresses::check(&layers, auth_config)
    }

    fn refusal(flags: &[(&'static str, &str)]) -> String {
        check(flags, AuthConfig::default()).unwrap_err().to_string()
    }

    const OPEN: AuthConfig = AuthConfig { password: false, cluster_secret: false, insecure: true };

    #[test]
    fn one_loopback_listener_accepts_all_protocols() {
        let addresses = check(&[], AuthConfig::default()).unwrap();
        assert_eq!(addresses.listeners.len(), 1);
        assert_eq!(addresses.listeners[0].addr, "127.0.0.1:7400");
        assert!(OWN.iter().all(|(_, protocol)| addresses.listeners[0].takes(*protocol)));
        assert_eq!((addresses.client_addr.as_str(), addresses.peer_addr.as_str()), ("", ""));
    }

    #[test]
    fn listen_accepts_the_protocols_without_a_dedicated_listener() {
        let addresses = check(&[("peer-listen", "127.0.0.1:7500")], AuthConfig::default()).unwrap();
        let expected = [
            Listen::only("127.0.0.1:7400", [Protocol::Resp, Protocol::Http]),
            Listen::only("127.0.0.1:7500", [Protocol::Peer]),
        ];
        assert_eq!(addresses.listeners, expected);
        let all = [("resp-listen", "h:1"), ("http-listen", "h:2"), ("peer-listen", "h:3")];
        assert_eq!(check(&all, OPEN).unwrap().listeners.len(), 3);
        let with_listen = [all.as_slice(), &[("listen", "h:4")]].concat();
        let text = check(&with_listen, OPEN).unwrap_err().to_string();
        assert!(text.contains("would be unused"), "{text}");
    }

    #[test]
    fn protocols_with_the_same_address_share_one_listener_unless_the_port_is_0() {
        let flags = [
            ("resp-listen", "127.0.0.1:1"),
            ("http-listen", "127.0.0.1:1"),
            ("listen", "127.0.0.1:1"),
        ];
        let addresses = check(&flags, AuthConfig::default()).unwrap();
        assert_eq!(addresses.listeners.len(), 1);
        assert_eq!(addresses.listeners[0].protocols.len(), 3);
        let free = [("resp-listen", "127.0.0.1:0"), ("http-listen", "127.0.0.1:0")];
        assert_eq!(check(&free, AuthConfig::default()).unwrap().listeners.len(), 3);
    }

    #[test]
    fn non_loopback_listeners_require_authentication() {
        let open = [("listen", "10.0.0.1:7400")];
        let text = refusal(&open);
        assert!(text.starts_with("--listen is 10.0.0.1:7400: clients and peers"), "{text}");
        let password = AuthConfig { password: true, ..AuthConfig::default() };
        assert!(check(&open, password).unwrap_err().to_string().contains("--cluster-secret-file"));
        let both = AuthConfig { cluster_secret: true, ..password };
        assert!(check(&open, both).is_ok() && check(&open, OPEN).is_ok());
        let peers = [("peer-listen", "10.0.0.1:1")];
        assert!(refusal(&peers).starts_with("--peer-listen is 10.0.0.1:1: peers"));
        assert!(refusal(&[("http-listen", "10.0.0.1:1")]).contains("Set a --password-file"));
    }

    #[test]
    fn disabling_protected_mode_exposes_only_the_redis_listener() {
        let redis = [("resp-listen", "10.0.0.1:6379"), (crate::settings::UNPROTECTED, "")];
        assert!(check(&redis, AuthConfig::default()).is_ok());
        for name in ["listen", "http-listen", "peer-listen"] {
            for address in ["10.0.0.1:7400", "10.0.0.1:6379"] {
                let text = refusal(&[redis.as_slice(), &[(name, address)]].concat());
                assert!(text.contains("without authentication"), "{name} {address}: {text}");
            }
        }
    }

    #[test]
    fn each_bind_address_is_used_exactly_as_given_and_checked_by_protected_mode() {
        let flags = [("resp-listen", "127.0.0.1:1"), (crate::settings::BIND, "127.0.0.1:1 [::]:1")];
        assert!(refusal(&flags).starts_with("bind is [::]:1: clients"));
        let listeners = check(&flags, OPEN).unwrap().listeners;
        let addrs = Vec::from_iter(listeners.iter().map(|listen| listen.addr.as_str()));
        assert_eq!(addrs, ["exact:127.0.0.1:1", "127.0.0.1:7400", "exact:[::]:1"]);
        assert!(OWN.iter().all(|(_, protocol)| listeners[1].takes(*protocol)));
    }

    #[test]
    fn a_wildcard_address_cannot_be_advertised() {
        let text = check(&[("listen", "0.0.0.0:7400")], OPEN).unwrap_err().to_string();
        assert!(text.contains("--advertise"), "{text}");
        let flags = [("listen", "0.0.0.0:7400"), ("advertise", "node1")];
        let addresses = check(&flags, OPEN).unwrap();
        assert_eq!(addresses.client_addr, "node1:7400");
        assert_eq!(addresses.peer_addr, "node1:7400");
        assert!(refusal(&[("advertise", "0.0.0.0:1")]).contains("--advertise"));
        assert!(refusal(&[("advertise", "h"), ("listen", "127.0.0.1:0")]).contains("port 0"));
    }

    #[test]
    fn the_advertised_port_does_not_apply_to_a_separate_peer_listener() {
        let flags = [("advertise", "node1:9000"), ("peer-listen", "127.0.0.1:7500")];
        let addresses = check(&flags, AuthConfig::default()).unwrap();
        assert_eq!(addresses.client_addr, "node1:9000");
        assert_eq!(addresses.peer_addr, "node1:7500");
        let flags = [flags.as_slice(), &[("peer-advertise", "nat:1")]].concat();
        assert_eq!(check(&flags, AuthConfig::default()).unwrap().peer_addr, "nat:1");
    }

    #[test]
    fn http_host_accepts_a_comma_separated_list() {
        let addresses = check(&[("http-host", "kv.example, kv")], AuthConfig::default()).unwrap();
        assert_eq!(addresses.http_hosts, ["kv.example", "kv"]);
    }
}
