//! Parses the URL of an import source, in the forms that client libraries accept. Error messages
//! quote only option names, because any other part of the URL could belong to a password.
//!
//! The form is `redis://[[USER]:PASSWORD@]HOST[:PORT][/DB][?OPTION=VALUE&...]`, and flags override
//! the URL. Options that weaken certificate verification are ignored with a notice, as are unknown
//! options. An unknown option with `ssl` or `tls` in its name is rejected, because it may request a
//! security check that the import does not perform.

use quorate::address::{self, Address};

use crate::settings::layers::truth;

const REDIS_PORT: u16 = 6379;
const ETCD_PORT: u16 = 2379;

pub(super) const FORMS: &str = "a server URL has the form \
                                redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Use rediss:// for \
                                TLS, and etcd:// or etcds:// for etcd";
const ESCAPES: &str = "in a password, write ? as %3F, @ as %40, & as %26 and # as %23";

/// URL options that weaken or disable certificate verification in client libraries.
const CHECKS: [&str; 9] = [
    "sslcertreqs",
    "sslcheckhostname",
    "sslverify",
    "sslverifypeer",
    "sslverifypeername",
    "verifypeer",
    "skipverify",
    "insecureskipverify",
    "rejectunauthorized",
];

#[derive(Default)]
pub(super) struct Url {
    pub(super) is_etcd: bool,
    pub(super) has_tls: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) host: String,
    port: u16,
    pub(super) db: Option<u64>,
    /// The path of the CA file for TLS.
    pub(super) ca: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
    /// The options from [`CHECKS`] in the URL. The certificate is verified regardless of their
    /// values.
    pub(super) checks: Vec<String>,
    /// Options that concern only the application's client.
    pub(super) ignored: Vec<String>,
}

impl Url {
    pub(super) fn parse(scheme: &str, rest: &str) -> Result<Self, String> {
        let scheme = scheme.trim().to_ascii_lowercase();
        let has_tls = match scheme.as_str() {
            "redis" | "valkey" | "tcp" | "etcd" => false,
            "rediss" | "valkeys" | "tls" | "redis+ssl" | "redis+tls" | "etcds" => true,
            _ if scheme.contains("sentinel") => {
                return Err(
                    "Sentinel URLs are not supported; specify redis://HOST:PORT of a replica or \
                     of the primary that the sentinels monitor"
                        .to_owned(),
                );
            }
            _ if scheme.contains("unix") || scheme.contains("socket") => {
                return Err(
                    "Unix sockets are not supported; specify redis://HOST:PORT, or the server's \
                     RDB file"
                        .to_owned(),
                );
            }
            _ => return Err(FORMS.to_owned()),
        };
        let is_etcd = scheme.starts_with("etcd");
        let (login, rest) = rest.trim().rsplit_once('@').unwrap_or(("", rest.trim()));
        if is_server_with_option(login) {
            return Err(format!("the host in the URL is ambiguous; {ESCAPES}"));
        }
        let (place, more) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if place.is_empty() || place.starts_with(':') || place.contains([',', ';']) {
            return Err(format!("the URL must contain exactly one host; {FORMS}"));
        } else if is_etcd && !["", "/"].contains(&more) {
            return Err(
                "an import from etcd always copies all keys; remove everything after the port \
                 from the URL"
                    .to_owned(),
            );
        }
        let (host, port) = address::split(place)?;
        let port = port.unwrap_or(if is_etcd { ETCD_PORT } else { REDIS_PORT });
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let part = |text: &str| (!text.is_empty()).then(|| unescaped(text)).transpose();
        let (user, password) = (part(user)?, part(password)?);
        let mut url = Self { is_etcd, has_tls, user, password, host, port, ..Self::default() };
        url.read_after_port(more)?;
        Ok(url)
    }

    pub(super) fn addr(&self) -> String {
        Address { host: self.host.clone(), port: self.port }.to_string()
    }

    fn read_after_port(&mut self, more: &str) -> Result<(), String> {
        let (more, fragment) = more.split_once('#').unwrap_or((more, ""));
        match fragment {
            "" => {}
            "insecure" => self.checks.push("#insecure".to_owned()),
            _ => return Err(format!("the URL contains a # after the host; {ESCAPES}")),
        }
        let (path, query) = more.split_once('?').unwrap_or((more, ""));
        self.db = database(path.trim_matches('/'))?;
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.[]".contains(c);
            let option = option.split_once('=').filter(|(name, _)| name.chars().all(is_plain));
            let (name, value) =
                option.ok_or(format!("a URL option is not of the form NAME=VALUE; {ESCAPES}"))?;
            self.option(name, &unescaped(&value.replace('+', " "))?)?;
        }
        if !self.has_tls && [&self.ca, &self.certificate, &self.key].iter().any(|it| it.is_some()) {
            return Err(
                "the URL specifies TLS certificate or key files, so it must begin with rediss://"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn option(&mut self, name: &str, value: &str) -> Result<(), String> {
        // Normalize the name, because client libraries spell these options differently.
        let word = name.to_ascii_lowercase().replace(['_', '-', '.', '[', ']'], "");
        let text = Some(value.to_owned()).filter(|value| !value.is_empty());
        match word.as_str() {
            "db" | "database" => agree(&mut self.db, database(value)?, "databases")?,
            "user" | "username" => agree(&mut self.user, text, "users")?,
            "password" | "auth" => agree(&mut self.password, text, "passwords")?,
            "ssl" | "tls" => match truth(value)
                .map_err(|why| format!("the URL option {name} is invalid: {why}"))?
            {
                false if self.has_tls => {
                    return Err(format!(
                        "the URL enables TLS, but its option {name} turns it off; remove that \
                         option"
                    ));
                }
                has_tls => self.has_tls = has_tls,
            },
            "sslcacerts" | "sslcafile" => self.ca = text,
            "sslcertfile" | "ssllocalcert" => self.certificate = text,
            "sslkeyfile" | "ssllocalpk" => self.key = text,
            word if CHECKS.contains(&word) => self.checks.push(name.to_owned()),
            // An unknown TLS option may request a check that the import does not perform.
            word if word.contains("ssl") || word.contains("tls") => {
                return Err(format!(
                    "the TLS option {name} in the URL is not known; remove it. Configure TLS with \
                     rediss:// and the flags --source-tls-ca, --source-tls-name, \
                     --source-tls-cert and --source-tls-key"
                ));
            }
            _ => self.ignored.push(name.to_owned()),
        }
        Ok(())
    }
}

/// Returns true if the text before the last `@` could also be a server address followed by an
/// option whose value contains the `@`.
fn is_server_with_option(login: &str) -> bool {
    let (front, more) = login.split_at(login.find(['/', '?']).unwrap_or(login.len()));
    more.split_once('?').is_some_and(|(_, query)| query.contains('='))
        && address::split(front.rsplit('@').next().unwrap_or(front)).is_ok()
}

fn agree<T: PartialEq>(known: &mut Option<T>, new: Option<T>, what: &str) -> Result<(), String> {
    if known.is_some() && new.is_some() && *known != new {
        return Err(format!("the URL specifies two {what}; remove one of them"));
    }
    *known = known.take().or(new);
    Ok(())
}

fn database(text: &str) -> Result<Option<u64>, String> {
    let wrong = |_| format!("the database in the URL must be a number; {FORMS}");
    (!text.is_empty()).then(|| text.parse().map_err(wrong)).transpose()
}

fn unescaped(text: &str) -> Result<String, String> {
    let wrong = || {
        "invalid percent-encoding in the URL; write a literal % in a user name, password or \
         option as %25"
            .to_owned()
    };
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let split = part.split_at_checked(2).filter(|_| !part.starts_with('+'));
        let (digits, rest) = split.ok_or_else(wrong)?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| wrong())?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).map_err(|_| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        let (scheme, rest) = text.split_once("://").unwrap();
        let url = Url::parse(scheme, rest)?;
        let named = |name, text: &Option<String>| text.as_ref().map(|it| format!("{name}={it}"));
        let facts = [
            Some(url.addr()),
            url.has_tls.then(|| "tls".to_owned()),
            named("user", &url.user),
            named("password", &url.password),
            url.db.map(|db| format!("db={db}")),
            named("ca", &url.ca),
        ];
        let checks = url.checks.iter().map(|name| format!("!{name}"));
        let ignored = url.ignored.iter().map(|name| format!("-{name}"));
        Ok(Vec::from_iter(facts.into_iter().flatten().chain(checks).chain(ignored)).join(" "))
    }

    #[test]
    fn redis_valkey_and_etcd_urls_are_parsed_with_credentials_and_query_options() {
        for (text, expected) in [
            ("redis://cache", "cache:6379"),
            ("REDISS://[::1]:7000/", "[::1]:7000 tls"),
            ("valkey://[::1]/2/", "[::1]:6379 db=2"),
            ("redis://:p%40s+s@h:1/0", "h:1 password=p@s+s db=0"),
            ("valkeys://app:a/b:c@d@h:1", "h:1 tls user=app password=a/b:c@d"),
            ("redis://:a?b=c#@h", "h:6379 password=a?b=c#"),
            ("redis://h?db=2&username=u&password=a%26+b", "h:6379 user=u password=a& b db=2"),
            ("redis://h/1?db=1&family=0&dial_timeout=3s&", "h:6379 db=1 -family -dial_timeout"),
            ("redis://h?ssl_ca_certs=%2Fca.pem&ssl=True", "h:6379 tls ca=/ca.pem"),
            ("rediss://h/0?ssl_cert_reqs=CERT_NONE", "h:6379 tls db=0 !ssl_cert_reqs"),
            ("rediss://h/#insecure", "h:6379 tls !#insecure"),
            ("etcds://root@h", "h:2379 tls user=root"),
        ] {
            assert_eq!(parsed(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_url_is_rejected_without_revealing_its_password() {
        for (text, why) in [
            ("redis://:secret%@h", "%25"),
            ("http://:secret@h", "redis://"),
            ("redis://:secret", "one host"),
            ("redis://user:secret", "port"),
            ("redis://user:1/secret", "must be a number"),
            ("redis://a:1,b:2", "one host"),
            ("redis://h:1?password=a@secret", "%40"),
            ("redis://h?password=a&secret", "%26"),
            ("redis://h?password=a#secret", "%23"),
            ("redis://:secret@h?password=secret2", "two passwords"),
            ("redis://h/1?db=2", "two databases"),
            ("rediss://h?ssl=false", "turns it off"),
            ("rediss://h?ssl_min_version=secret", "ssl_min_version"),
            ("redis://h?ssl_ca_certs=ca.pem", "rediss://"),
            ("redis-sentinel://:secret@h/0#master", "a replica"),
            ("unix://:secret@/run/redis.sock", "Unix socket"),
            ("etcd://h/0", "after the port"),
        ] {
            let said = parsed(text).unwrap_err();
            assert!(said.contains(why) && !said.contains("secret"), "{text}: {said}");
        }
    }
}
