//! Translates the `tls-*` directives into the TLS settings of a node.

use std::collections::BTreeMap;
use std::path::Path;

use super::directives::Directive;
use crate::settings::layers::Layer;
use crate::settings::{choice, number};

/// The directives that affect only outgoing connections, performance, or the choice among ciphers.
/// All of Quorate's ciphers have forward secrecy and authenticated encryption.
const IGNORED: [&str; 13] = [
    "tls-auto-reload-interval",
    "tls-ciphers",
    "tls-ciphersuites",
    "tls-client-cert-file",
    "tls-client-key-file",
    "tls-client-key-file-pass",
    "tls-cluster",
    "tls-dh-params-file",
    "tls-prefer-server-ciphers",
    "tls-replication",
    "tls-session-cache-size",
    "tls-session-cache-timeout",
    "tls-session-caching",
];

/// The last occurrence of each `tls-*` directive.
#[derive(Default)]
pub(super) struct TlsDirectives(BTreeMap<String, Directive>);

impl TlsDirectives {
    pub(super) fn add(&mut self, directive: &Directive) {
        self.0.insert(directive.name.clone(), directive.clone());
    }

    /// Adds the settings to `flags`, and returns the TLS port, or `None` if TLS is disabled. Adds
    /// the names of the directives without effect to `ignored`. Paths are relative to `dir`.
    ///
    /// # Errors
    /// A directive is missing or invalid, or ignoring it would admit more clients.
    pub(super) fn translate(
        mut self,
        dir: &Path,
        flags: &mut Layer,
        ignored: &mut Vec<String>,
    ) -> Result<Option<u16>, String> {
        let port = self.take("tls-port", |text| number(text, 0..=u16::MAX.into()))?;
        let Some(port @ 1..) = port.and_then(|port| u16::try_from(port).ok()) else {
            ignored.extend(self.0.into_keys());
            return Ok(None);
        };
        let path = |text: &str| Ok(dir.join(text).display().to_string());
        flags.put("tls", "require");
        for (name, flag) in [("tls-cert-file", "tls-cert"), ("tls-key-file", "tls-key")] {
            let file = self.take(name, path)?;
            flags.put(flag, file.ok_or_else(|| format!("tls-port requires the directive {name}"))?);
        }
        let modes = [("yes", Some("required")), ("optional", Some("optional")), ("no", None)];
        let mode = self.take("tls-auth-clients", |text| choice(text, &modes))?;
        let fields = [("off", None), ("cn", Some("cn")), ("uri", Some("uri"))];
        let field = self.take("tls-auth-clients-user", |text| choice(text, &fields))?;
        let authorities = self.take("tls-ca-cert-file", path)?;
        if let Some(mode) = mode.unwrap_or(Some("required")) {
            self.refuse("tls-ca-cert-dir", "put all authorities into the tls-ca-cert-file")?;
            let missing = "to verify client certificates, set tls-ca-cert-file; otherwise, set \
                           tls-auth-clients no";
            flags.put("tls-client-ca", authorities.ok_or(missing)?);
            flags.put("tls-client-auth", mode);
            field.flatten().into_iter().for_each(|field| flags.put("tls-client-user", field));
        }
        self.refuse(
            "tls-key-file-pass",
            "decrypt the key with `openssl pkey`, and use the result",
        )?;
        self.take("tls-protocols", check_protocols)?;
        for (name, directive) in self.0 {
            if name != "tls-ca-cert-dir" && !IGNORED.contains(&name.as_str()) {
                return Err(directive.refused("check the spelling, or remove the directive"));
            }
            ignored.push(name);
        }
        Ok(Some(port))
    }

    /// Removes and parses a directive. An empty value counts as no directive.
    fn take<T>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let Some(directive) = self.0.remove(name) else { return Ok(None) };
        let value = directive.value().map(|text| Some(text).filter(|text| !text.is_empty()));
        value.and_then(|text| text.map(parse).transpose()).map_err(|why| directive.refused(&why))
    }

    fn refuse(&mut self, name: &str, advice: &str) -> Result<(), String> {
        let refusal = |_: &str| Err::<(), _>(format!("this directive is not supported; {advice}"));
        self.take(name, refusal).map(drop)
    }
}

/// Checks that the directive permits both versions that Quorate accepts.
fn check_protocols(text: &str) -> Result<(), String> {
    let is_listed = |name| text.split_whitespace().any(|word| word.eq_ignore_ascii_case(name));
    if is_listed("TLSv1.2") && is_listed("TLSv1.3") {
        return Ok(());
    }
    Err("Quorate always accepts TLS 1.2 and 1.3; list both versions, or remove the directive"
        .into())
}
