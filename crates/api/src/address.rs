//! Parses network addresses for all flags, settings and HTTP routes.

use std::net::Ipv6Addr;

/// Parses `host`, `host:port`, `[v6]` or `[v6]:port`.
///
/// # Errors
/// `text` has none of these forms. The message describes the mistake.
pub fn split(text: &str) -> Result<(String, Option<u16>), String> {
    let text = text.trim();
    if let Some(why) = misread(text) {
        return Err(why);
    }
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) =
                rest.split_once(']').ok_or("the closing bracket of the IPv6 address is missing")?;
            let port = rest.strip_prefix(':');
            if port.is_none() && !rest.is_empty() {
                return Err("only a port may follow the closing bracket".to_owned());
            }
            (host, port)
        }
        None => match text.rsplit_once(':') {
            Some((host, _)) if host.contains(':') => {
                let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
                return Err(if is_ipv6(text) || is_ipv6(host) {
                    "an IPv6 address must be written in brackets: [::1]:7400".to_owned()
                } else {
                    "the address has several colons: it must be HOST:PORT".to_owned()
                });
            }
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    if host.is_empty() {
        return Err(
            "the host is missing: use 127.0.0.1 for local connections only, or 0.0.0.0 for all \
             interfaces"
                .to_owned(),
        );
    }
    // A comma or a space would break the lines and lists that contain addresses.
    if !host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:%".contains(c)) {
        return Err("the host is not a valid host name or IP address".to_owned());
    }
    let port = port.map(|port| {
        let number = port.parse::<u16>().ok().filter(|_| port.bytes().all(|b| b.is_ascii_digit()));
        number.ok_or("the port must be a number from 0 to 65535")
    });
    Ok((host.to_owned(), port.transpose()?))
}

/// Returns an error message if `text` is commonly mistaken for an address: a URL, a list or a port
/// number.
fn misread(text: &str) -> Option<String> {
    if let Some((scheme, rest)) = text.split_once("://") {
        let place = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let place = place.rsplit('@').next().unwrap_or_default();
        return Some(format!(
            "it must be HOST:PORT and not a URL: leave out {scheme}://, as in {place}"
        ));
    }
    if text.contains([',', ';']) || text.contains(char::is_whitespace) {
        return Some(
            "it must be one HOST:PORT; if the option accepts several addresses, separate them \
             with commas: a:7400,b:7400"
                .to_owned(),
        );
    }
    if let Some((place, _)) = text.split_once('/') {
        return (!place.is_empty())
            .then(|| format!("it must be HOST:PORT: remove the path after {place}"));
    }
    let is_port = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_port.then(|| {
        format!(
            "the host is missing: it must be HOST:PORT, as in 127.0.0.1:{text} (local \
             connections only) or 0.0.0.0:{text} (all interfaces)"
        )
    })
}
