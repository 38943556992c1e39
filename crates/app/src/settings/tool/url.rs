//! Translates URLs in `--addr` into addresses, the TLS switch and the database.

use quorate::address::{self, Address};

use crate::failure::Failure;
use crate::settings::layers::{Layer, Layers, Source, items, truth};

/// Each scheme, whether it uses TLS, and the port that other clients assume for it.
const SCHEMES: [(&str, bool, u16); 6] = [
    ("redis", false, 6379),
    ("rediss", true, 6379),
    ("valkey", false, 6379),
    ("valkeys", true, 6379),
    ("http", false, 80),
    ("https", true, 443),
];

/// Returns `layers` with plain addresses in `addr`.
///
/// # Errors
/// A URL is invalid. The message does not quote the URL, which may contain a password.
pub(super) fn expand(layers: Layers) -> Result<Layers, Failure> {
    let Some(given) = layers.get("addr").filter(|given| given.text.contains("://")) else {
        return Ok(layers);
    };
    let invalid = |why: String| Failure::usage(format!("{} is invalid: {why}", given.place));
    Ok(layers.below(translate(given.text, &layers).map_err(invalid)?))
}

fn translate(list: &str, layers: &Layers) -> Result<Layer, String> {
    if list.contains(['@', '?']) {
        return Err("the URL must not contain credentials or options; use --user and \
                    --password-file"
            .to_owned());
    }
    let flag = |name: &str| layers.get(name).filter(|given| *given.source == Source::Flag);
    let mut layer = Layer::new(Source::File("the URL".to_owned()));
    let (mut addrs, mut databases) = (Vec::new(), Vec::new());
    for item in items(list) {
        let Some((scheme, rest)) = item.split_once("://") else {
            addrs.push(item.to_owned());
            continue;
        };
        let known = SCHEMES.into_iter().find(|(name, ..)| name.eq_ignore_ascii_case(scheme));
        let (_, has_tls, default_port) =
            known.ok_or("use HOST:PORT, or a URL with redis://, rediss://, http:// or https://")?;
        // The dashboard's URLs name the view in the fragment.
        let rest = rest.split('#').next().unwrap_or_default();
        let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = address::split(server)?;
        addrs.push(Address { host, port: port.unwrap_or(default_port) }.to_string());
        if !path.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err("only a database number may follow the port; remove the path".to_owned());
        }
        if !path.is_empty() {
            databases.push(path);
        }
        if has_tls {
            layer.put("tls", "true");
        }
    }
    if layer.get("tls").is_some() && flag("tls").is_some_and(|it| truth(it.text) == Ok(false)) {
        return Err("the URL requires TLS, but --tls disables TLS; remove that flag".to_owned());
    }
    // The `--db` of an import selects databases of the source, so the database in a URL must not
    // set that flag.
    let has_database = layers.table.flag("db").is_some_and(|it| !it.on_command_line_only);
    databases.dedup();
    match databases[..] {
        [database] if has_database => layer.put("db", flag("db").map_or(database, |it| it.text)),
        [] | ["0"] => {}
        [_] => return Err("this command takes no database from a URL; remove the path".to_owned()),
        _ => return Err("the URLs specify different databases; specify only one".to_owned()),
    }
    layer.put("addr", addrs.join(","));
    Ok(layer)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    fn expanded(line: &str) -> Result<String, Failure> {
        let words = ["quorate"].into_iter().chain(line.split(' ')).map(OsString::from);
        let parsed = crate::cli::parse(words).unwrap();
        let layers = expand(Layers::new(parsed.table, vec![parsed.flags]))?;
        Ok(["addr", "tls", "db"].map(|name| layers.get(name).map_or("-", |it| it.text)).join(" "))
    }

    #[test]
    fn a_url_selects_the_address_tls_and_the_database() {
        for (line, expected) in [
            ("status --addr http://a:1/#/keys,b", "a:1,b - -"),
            ("status --addr HTTPS://[::1]", "[::1]:443 true -"),
            ("get k --addr rediss://a/3", "a:6379 true 3"),
            ("get k --addr redis://a:1/3 --db 4", "a:1 - 4"),
            ("import f --addr redis://a:1/0", "a:1 - -"),
        ] {
            assert_eq!(expanded(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn an_invalid_url_is_rejected_without_revealing_its_password() {
        for (line, advice) in [
            ("status --addr redis://:s3cret,x@a", "--password-file"),
            ("status --addr redis://a?password=s3cret", "--password-file"),
            ("status --addr ftp://a", "use HOST:PORT"),
            ("status --addr http://a/v1/node", "remove the path"),
            ("status --addr https://a --tls=false", "requires TLS"),
            ("import f --addr redis://a/3", "takes no database"),
            ("get k --addr redis://a/1,redis://b/2", "different databases"),
        ] {
            let error = expanded(line).unwrap_err().to_string();
            assert!(error.contains(advice) && !error.contains("s3cret"), "{line}: {error}");
        }
    }
}
