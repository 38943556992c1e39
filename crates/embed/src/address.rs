//! Parses `host:port` addresses and checks whether they are loopback addresses. The `quorate`
//! binary also uses this module to parse its flags.

use std::fmt;
use std::net::{IpAddr, ToSocketAddrs as _};

pub use quorate_api::address::split;

/// A network address that consists of a host and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The host name or IP address. An IPv6 address is stored without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// Parses `host:port`.
    ///
    /// ```
    /// use quorate_embed::address::Address;
    /// assert_eq!(Address::parse("[::1]:7400").unwrap().host, "::1");
    /// assert!(Address::parse("7400").unwrap_err().contains("HOST:PORT"));
    /// ```
    ///
    /// # Errors
    /// Fails if `text` is malformed or has no port. The message describes the expected format.
    pub fn parse(text: &str) -> Result<Self, String> {
        match split(text)? {
            (host, Some(port)) => Ok(Self { host, port }),
            (_, None) => Err("the port is missing: it must be HOST:PORT".to_owned()),
        }
    }

    /// Parses a `host:port` address that clients or other nodes will connect to.
    ///
    /// # Errors
    /// Fails if [`Address::parse`] fails, if the port is 0, or if the host is a wildcard address
    /// such as `0.0.0.0`.
    pub fn parse_reachable(text: &str) -> Result<Self, String> {
        let address = Self::parse(text)?;
        if address.port == 0 {
            return Err("port 0 can't be connected to; specify the node's actual port".to_owned());
        }
        if is_unspecified(&address.host) {
            return Err("a wildcard address can't be connected to; specify a host name or a \
                        specific IP address"
                .to_owned());
        }
        Ok(address)
    }

    /// Returns true if the host is a wildcard address (`0.0.0.0` or `::`).
    pub fn is_everywhere(&self) -> bool {
        is_unspecified(&self.host)
    }

    /// Returns true if the host resolves only to loopback addresses. May block on a DNS lookup.
    ///
    /// # Errors
    /// Fails if the host name cannot be resolved.
    pub fn is_loopback(&self) -> Result<bool, String> {
        if let Ok(ip) = self.host.parse::<IpAddr>() {
            return Ok(ip.to_canonical().is_loopback());
        }
        let found = (self.host.as_str(), self.port).to_socket_addrs();
        let mut found = found.map_err(|error| format!("can't resolve the host name: {error}"))?;
        Ok(found.all(|address| address.ip().to_canonical().is_loopback()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Returns true if `host` is a wildcard address (`0.0.0.0` or `::`).
pub fn is_unspecified(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parsed_address_is_formatted_as_its_original_text() {
        for text in ["127.0.0.1:7400", "node-1.example:0", "[::1]:65535"] {
            assert_eq!(Address::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn malformed_addresses_are_refused() {
        for text in [
            "",
            "7400",
            "host",
            ":7400",
            "h:",
            "h:x",
            "h:+1",
            "h:65536",
            "::1:7400",
            "[::1",
            "[::1]7400",
            "a b:1",
            "a,b:1",
        ] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_address_parse_error_explains_how_to_fix_the_address() {
        for (text, advice) in [
            ("http://10.0.0.1:7400", "leave out http://, as in 10.0.0.1:7400"),
            ("redis://user:word@db1:6379/0", "leave out redis://, as in db1:6379"),
            ("a:7400 b:7400", "separate them with commas"),
            ("a:7400;b:7400", "separate them with commas"),
            ("127.0.0.1:24000,[::1]:24000", "separate them with commas"),
            ("a:7400/", "remove the path after a:7400"),
            ("7400", "as in 127.0.0.1:7400"),
            ("::1", "in brackets"),
            ("fe80::1:7400", "in brackets"),
            ("a:7400:7401", "several colons"),
            ("db1", "the port is missing"),
        ] {
            let why = Address::parse(text).unwrap_err();
            assert!(why.contains(advice), "{text}: {why}");
            assert_eq!(why.contains("IPv6"), advice == "in brackets", "{text}: {why}");
        }
        assert_eq!(Address::parse(" h:1\n").unwrap().to_string(), "h:1");
    }

    #[test]
    fn port_0_and_wildcard_hosts_are_rejected_as_addresses_to_connect_to() {
        for text in ["h:0", "0.0.0.0:1", "[::]:1"] {
            assert!(Address::parse_reachable(text).is_err(), "{text}");
        }
        assert!(Address::parse_reachable("h:1").is_ok());
    }

    #[test]
    fn ipv4_ipv6_and_localhost_loopback_addresses_are_recognized() {
        for (text, loopback) in [
            ("127.0.0.1:1", true),
            ("127.9.9.9:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("localhost:1", true),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("10.0.0.1:1", false),
        ] {
            assert_eq!(Address::parse(text).unwrap().is_loopback(), Ok(loopback), "{text}");
        }
    }
}
