//! Determines which Redis and Valkey releases can load an export, based on the file's RDB version
//! and content.
//!
//! A server rejects the whole file because of one value. Redis 8.8 and Valkey 9.1 encode a stream
//! field or value of exactly 16,378 or 2,097,146 bytes differently from earlier releases, so no
//! file with such an entry loads everywhere. Redis also rejects a hash field that expires after the
//! year 10889.

use quorate_api::backup::Target;
use quorate_client::halt::key_name;
use quorate_rdb::{Entry, KeyMeta, Kind, QuotedName, Version};
use quorate_script::portable::ServerVersion::{self, Redis, Valkey};

/// The releases that an export is for, in order.
const ALL: [ServerVersion; 12] = [
    Redis(7, 0),
    Redis(7, 2),
    Redis(7, 4),
    Redis(8, 0),
    Redis(8, 2),
    Redis(8, 4),
    Redis(8, 6),
    Redis(8, 8),
    Valkey(8, 0),
    Valkey(8, 1),
    Valkey(9, 0),
    Valkey(9, 1),
];

#[derive(Debug, Default)]
pub(super) struct CompatibleServers {
    target: Target,
    /// A description of the servers that support the file's RDB version.
    by_version: &'static str,
    /// The servers that can load all content seen so far.
    left: Vec<ServerVersion>,
    /// Why the other servers can't load the file. Each reason has excluded at least one server.
    reasons: Vec<String>,
    /// The first key that a server can load only with its JSON module.
    json_key: Option<String>,
}

impl CompatibleServers {
    pub(super) fn of(version: Version, target: Target) -> Self {
        let (by_version, range) = match version {
            Version::Valkey(_) => ("Valkey since 9", Valkey(9, 0)..=Valkey(9, 1)),
            Version::Redis(12..) => (
                "Redis since 7.4; for Valkey, export again with --for valkey",
                Redis(7, 4)..=Redis(8, 8),
            ),
            _ if target == Target::Redis7 => ("Redis 7", Redis(7, 0)..=Redis(7, 4)),
            Version::Redis(_) => ("Redis since 7.0, and Valkey", Redis(7, 0)..=Valkey(9, 1)),
        };
        let left = ALL.into_iter().filter(|server| range.contains(server)).collect();
        Self { target, by_version, left, reasons: Vec::new(), json_key: None }
    }

    /// Removes each server for which `refusal` returns a reason. `what` names the rejected content.
    fn narrow(&mut self, what: &str, refusal: impl Fn(ServerVersion) -> Option<String>) {
        let mut refusing = Vec::<(String, Vec<ServerVersion>)>::new();
        self.left.retain(|server| {
            let Some(why) = refusal(*server) else { return true };
            match refusing.last_mut().filter(|(last, _)| *last == why) {
                Some((_, servers)) => servers.push(*server),
                None => refusing.push((why, vec![*server])),
            }
            false
        });
        for (why, servers) in refusing {
            self.reasons.push(format!("{} can't load {what}: {why}", listed(&servers)));
        }
    }

    pub(super) fn library(&mut self, code: &[u8]) {
        let head = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
        self.narrow(&format!("the library {}", QuotedName(head)), |server| {
            let why = server.refusal(code)?;
            Some(format!(
                "{why}. Change the library with FUNCTION LOAD REPLACE, or remove it with FUNCTION \
                 DELETE"
            ))
        });
    }

    pub(super) fn key(&mut self, key: &KeyMeta) {
        // There is no wildcard, so that a new type must state which servers can load it.
        match key.kind {
            Kind::String | Kind::List | Kind::Set | Kind::Zset | Kind::Hash | Kind::Stream => {}
            Kind::Json => {
                self.json_key.get_or_insert_with(|| key_name(key.db, &key.name));
            }
        }
    }

    pub(super) fn entries(&mut self, key: &KeyMeta, entries: &[Entry]) {
        let Some(entry) = entries.iter().find(|entry| entry.has_disputed_length()) else { return };
        let is_for_old = self.target == Target::Redis7;
        self.narrow(&key_name(key.db, &key.name), |server| {
            let is_old = server < Redis(8, 8) || (Valkey(0, 0)..Valkey(9, 1)).contains(&server);
            (is_old != is_for_old).then(|| {
                format!(
                    "the stream entry {} has a length that older and newer servers encode \
                     differently. Only an export with --for redis-7 uses the older encoding. You \
                     can also remove the entry with XDEL",
                    entry.id
                )
            })
        });
    }

    pub(super) fn are_none(&self) -> bool {
        self.left.is_empty()
    }

    /// Explains why some servers cannot load the file.
    pub(super) fn warnings(&self) -> Vec<String> {
        let json = self.json_key.iter().map(|key| {
            format!(
                "a server without a JSON module (RedisJSON or valkey-json) rejects the whole file, \
                 because {key} is a JSON document"
            )
        });
        self.reasons.iter().cloned().chain(json).collect()
    }

    /// Returns an error message if no target server can load the file.
    pub(super) fn refusal(&self) -> Option<String> {
        let reasons = self.reasons.join("\n  ");
        let text = format!(
            "none of the target servers could load this export. Fix the problems below, or select \
             other servers with --for:\n  {reasons}"
        );
        self.are_none().then_some(text)
    }

    /// Describes the servers that can load the file.
    pub(super) fn loading(&self) -> String {
        let servers =
            if self.reasons.is_empty() { self.by_version.to_owned() } else { listed(&self.left) };
        if self.json_key.is_some() {
            format!("only with a JSON module: {servers}")
        } else {
            servers
        }
    }
}

/// Formats `servers` as ranges, such as "Redis 7.0 to Redis 7.4, Valkey 9.0".
fn listed(servers: &[ServerVersion]) -> String {
    let is_next = |one: &ServerVersion, next: &ServerVersion| {
        matches!((one, next), (Redis(..), Redis(..)) | (Valkey(..), Valkey(..)))
            && !ALL.iter().any(|between| one < between && between < next)
    };
    let runs = servers.chunk_by(is_next).filter_map(|run| match run {
        [first, .., last] => Some(format!("{first} to {last}")),
        _ => run.first().map(ServerVersion::to_string),
    });
    Vec::from_iter(runs).join(", ")
}
