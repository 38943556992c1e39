//! Validates a node's name, listen addresses and advertised addresses, for both the library and the
//! binary.
//!
//! A setting has different names in the library and on the command line, such as `.password(..)`
//! and `--password-file`. The caller passes [`SettingNames`] to select the names that error
//! messages use.

pub mod rules;

pub use quorate_api::name::check_name;
use quorate_env::mux::Protocol;

use crate::address::{self, Address};
use crate::listen::Listen;

/// The names by which error messages refer to settings: either builder methods or command-line
/// flags.
#[derive(Clone, Copy, Debug)]
pub struct SettingNames {
    /// The name of the setting for the client password.
    pub password: &'static str,
    /// The name of the setting for the cluster secret.
    pub cluster_secret: &'static str,
    /// The name of the setting that allows unauthenticated access from other hosts.
    pub insecure: &'static str,
    /// The name of the setting for the advertised address.
    pub advertise: &'static str,
    /// The name of the setting that advertises a separate address to other members.
    pub peer_advertise: &'static str,
}

impl SettingNames {
    /// The setting names that [`crate::Builder`] uses.
    pub const BUILDER: Self = Self {
        password: "a password",
        cluster_secret: "a cluster_secret",
        insecure: "insecure",
        advertise: "advertise",
        peer_advertise: "advertise",
    };
}

/// The authentication that is configured on a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct AuthConfig {
    /// True if clients must authenticate with a password or a certificate.
    pub password: bool,
    /// True if other members must authenticate with the cluster secret.
    pub cluster_secret: bool,
    /// True if the operator explicitly allows unauthenticated access from other hosts.
    pub insecure: bool,
}

/// The name and the unparsed value of a setting.
#[derive(Clone, Debug)]
pub struct Setting<'a> {
    /// The name of the setting, as shown in error messages.
    pub place: &'a str,
    /// The value that the user specified.
    pub text: &'a str,
}

impl Setting<'_> {
    fn refused(&self, advice: &str) -> String {
        format!("{} is {:?}: {advice}", self.place, self.text)
    }
}

/// A listener whose address has been parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedListener {
    /// The name of the setting that configured the listener, as shown in error messages.
    pub place: String,
    /// The listen address.
    pub address: Address,
    /// The protocols that the listener accepts.
    pub protocols: Vec<Protocol>,
}

impl ParsedListener {
    /// Parses the address of `listen`. `place` is the setting name to show in error messages.
    ///
    /// # Errors
    /// Fails if the address is not a valid `host:port`.
    pub fn of(place: &str, listen: &Listen) -> Result<Self, String> {
        let refused = |advice: String| Setting { place, text: &listen.addr }.refused(&advice);
        let address = Address::parse(&listen.addr).map_err(refused)?;
        Ok(Self { place: place.to_owned(), address, protocols: listen.protocols.clone() })
    }

    fn takes(&self, protocol: Protocol) -> bool {
        self.protocols.contains(&protocol)
    }

    /// Checks that the listener does not expose the data to other hosts without authentication,
    /// unless `auth_config.insecure` is set. May block on a DNS lookup. On loopback, a password is
    /// enough, because nodes without a cluster secret must then prove the password to each other.
    ///
    /// # Errors
    /// Fails if the host name cannot be resolved, or if a non-loopback listener is unprotected. In
    /// the second case, the message lists the missing settings.
    pub fn check(&self, auth_config: AuthConfig, words: &SettingNames) -> Result<(), String> {
        if auth_config.insecure {
            return Ok(());
        }
        let refused = |text: String| format!("{} is {}: {text}", self.place, self.address);
        if self.address.is_loopback().map_err(refused)? {
            return Ok(());
        }
        let takes_clients = self.takes(Protocol::Resp) || self.takes(Protocol::Http);
        let SettingNames { password, cluster_secret, insecure, .. } = words;
        let lacks_password = takes_clients && !auth_config.password;
        let lacks_secret = self.takes(Protocol::Peer) && !auth_config.cluster_secret;
        let missing = match (lacks_password, lacks_secret) {
            (false, false) => return Ok(()),
            (true, false) => format!(
                "clients on other hosts could connect without authentication. Set {password}"
            ),
            (false, true) => format!(
                "peers on other hosts could connect without authentication. Set \
                 {cluster_secret}"
            ),
            (true, true) => format!(
                "clients and peers on other hosts could connect without authentication. \
                 Set {password} and {cluster_secret}"
            ),
        };
        let or_else = if lacks_password {
            "; or require client certificates instead of the password"
        } else {
            ""
        };
        Err(refused(format!(
            "{missing}{or_else}; or listen on 127.0.0.1; or use {insecure} if \
             anyone who can reach the port should have full access to the data"
        )))
    }
}

/// The addresses that a node advertises. An empty string means that the node advertises its listen
/// address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdvertisedAddrs {
    /// The address advertised to clients.
    pub client: String,
    /// The address advertised to other members.
    pub peer: String,
}

/// A listener and its index in the list of listeners, or `None` if no listener matches.
type IndexedListener<'a> = Option<(usize, &'a ParsedListener)>;

/// Returns the listener whose address the node advertises to clients, and the listener whose
/// address it advertises to other members.
fn told_of(exposures: &[ParsedListener]) -> (IndexedListener<'_>, IndexedListener<'_>) {
    let takes = |protocol: Protocol| {
        exposures.iter().enumerate().find(move |(_, exposure)| exposure.takes(protocol))
    };
    (takes(Protocol::Resp).or_else(|| takes(Protocol::Http)), takes(Protocol::Peer))
}

impl AdvertisedAddrs {
    /// Computes the advertised addresses from the settings `advertise` (`host` or `host:port`) and
    /// `peer_advertise` (`host:port`). A missing port is taken from the corresponding listener in
    /// `exposures`.
    ///
    /// # Errors
    /// Fails if an address is malformed, is a wildcard address, or has port 0.
    pub fn of(
        exposures: &[ParsedListener],
        advertise: Option<&Setting<'_>>,
        peer_advertise: Option<&Setting<'_>>,
    ) -> Result<Self, String> {
        let (client, peer) = told_of(exposures);
        let mut advertised = Self::default();
        if let Some(given) = advertise {
            let refused = |advice: String| given.refused(&advice);
            let (host, port) = address::split(given.text).map_err(refused)?;
            // The port in `advertise` applies to the client listener. A separate listener for
            // members is advertised with its own port.
            let shared = client.map(|(at, _)| at) == peer.map(|(at, _)| at);
            let at = |exposure: IndexedListener<'_>, port: Option<u16>| {
                let port = port
                    .or(exposure.map(|(_, exposure)| exposure.address.port))
                    .unwrap_or_default();
                let whole = Address { host: host.clone(), port }.to_string();
                let address = Address::parse_reachable(&whole).map_err(refused)?;
                Ok::<_, String>(address.to_string())
            };
            advertised.client = at(client, port)?;
            if peer_advertise.is_none() {
                advertised.peer = at(peer, port.filter(|_| shared))?;
            }
        }
        if let Some(given) = peer_advertise {
            let address = Address::parse_reachable(given.text);
            advertised.peer = address.map_err(|advice| given.refused(&advice))?.to_string();
        }
        Ok(advertised)
    }

    /// Checks that the node will not advertise a wildcard address, which other hosts cannot connect
    /// to.
    ///
    /// # Errors
    /// Fails if the listener for clients or for members has a wildcard address and no advertised
    /// address.
    pub fn check(&self, exposures: &[ParsedListener], words: &SettingNames) -> Result<(), String> {
        let (client, peer) = told_of(exposures);
        let told =
            [(client, &self.client, words.advertise), (peer, &self.peer, words.peer_advertise)];
        for (exposure, addr, setting) in told {
            let everywhere = exposure
                .filter(|(_, exposure)| exposure.address.is_everywhere() && addr.is_empty());
            if let Some((_, exposure)) = everywhere {
                return Err(format!(
                    "{} is {}, which is a wildcard address; set {setting} to the address at \
                     which other hosts can reach this node",
                    exposure.place, exposure.address
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exposures(listeners: &[Listen]) -> Vec<ParsedListener> {
        listeners.iter().map(|listen| ParsedListener::of("listen", listen).unwrap()).collect()
    }

    fn advertised(text: &str, listeners: &[Listen]) -> Result<AdvertisedAddrs, String> {
        let given = Setting { place: "advertise", text };
        AdvertisedAddrs::of(&exposures(listeners), Some(&given), None)
    }

    #[test]
    fn an_advertised_host_gets_the_port_at_which_the_node_listens() {
        let everywhere = [Listen::all("0.0.0.0:7400")];
        let whole = |addr: &str| AdvertisedAddrs { client: addr.to_owned(), peer: addr.to_owned() };
        assert_eq!(advertised("node1", &everywhere), Ok(whole("node1:7400")));
        assert_eq!(advertised("node1:9", &everywhere), Ok(whole("node1:9")));
        let apart = [
            Listen::only("0.0.0.0:7400", [Protocol::Resp]),
            Listen::only("0.0.0.0:7500", [Protocol::Peer]),
        ];
        let both = AdvertisedAddrs { client: "node1:9".to_owned(), peer: "node1:7500".to_owned() };
        assert_eq!(advertised("node1:9", &apart), Ok(both));
        let why = advertised("0.0.0.0:9", &everywhere).unwrap_err();
        assert!(why.starts_with("advertise is \"0.0.0.0:9\": "), "{why}");
    }

    #[test]
    fn an_error_names_the_missing_setting_as_a_flag_or_a_builder_method() {
        let words = SettingNames {
            password: "the ticket",
            insecure: "open sesame",
            ..SettingNames::BUILDER
        };
        let listen = [Listen::only("10.0.0.1:1", [Protocol::Http])];
        let why = exposures(&listen)[0].check(AuthConfig::default(), &words).unwrap_err();
        assert!(why.starts_with("listen is 10.0.0.1:1: clients"), "{why}");
        assert!(why.contains("Set the ticket; or") && why.contains("use open sesame if"), "{why}");
        let everywhere = exposures(&[Listen::all("[::]:1")]);
        let why = AdvertisedAddrs::default().check(&everywhere, &words).unwrap_err();
        assert!(why.contains("set advertise to"), "{why}");
    }
}
