//! Applies the [rules](crate::guard::rules) that the library shares with the binary to the settings
//! of a [`Builder`](crate::Builder).

use std::ops::RangeInclusive;

use quorate_api::settings::{ALL, Kind, SettingOwner};
use quorate_api::{duration, size};
use quorate_node::JoinMode;
use quorate_node::config::live_settings;

use super::{Engine, invalid};
use crate::error::OpenError;
use crate::guard::check_name;
use crate::guard::rules::{self, Conflict};
use crate::server::ServerConfig;

/// Fails with a message that names each setting that the binary would also reject.
pub(super) fn check(config: &ServerConfig, engine: Engine) -> Result<(), OpenError> {
    let mut problems = Vec::from_iter(Conflict::all_in(config).into_iter().map(explain));
    problems.extend(check_credentials(config));
    problems.extend(check_sizes(config, engine));
    problems.extend(check_cluster_settings(config));
    if problems.is_empty() { Ok(()) } else { Err(invalid(problems.join(". Also, "))) }
}

fn explain(conflict: Conflict) -> String {
    let text = match conflict {
        Conflict::ReplaceLostWithBootstrap => {
            "replace_lost can't be combined with bootstrap, because the node would create a \
             second cluster after losing its data; use join instead of bootstrap"
        }
        Conflict::UnlockWithoutPassword => {
            "unlock needs a password, with which the unlocked default user authenticates"
        }
        Conflict::ExpectWithoutPeers => {
            "the node expects other initial members, but has no addresses at which to find them; \
             use bootstrap_expect"
        }
    };
    text.to_owned()
}

fn check_credentials(config: &ServerConfig) -> Vec<String> {
    let mut problems = Vec::new();
    if config.password.as_deref() == Some("") {
        problems.push("the password is empty, so it protects nothing; set a password".to_owned());
    }
    let [own, accepted] = config.node.secret.lengths();
    let bytes_min = rules::CLUSTER_SECRET_BYTES_MIN;
    for (name, bytes) in [("the cluster_secret", own), ("the also_accepting secret", accepted)] {
        if (1..bytes_min).contains(&bytes) {
            problems.push(format!(
                "{name} is shorter than {bytes_min} bytes, so an attacker who records a handshake \
                 could guess it; generate a secret with `head -c 32 /dev/urandom | base64`"
            ));
        }
    }
    if own == 0 && accepted != 0 {
        let problem = "the cluster_secret is empty, so also_accepting protects nothing; set both";
        problems.push(problem.to_owned());
    }
    problems
}

fn check_sizes(config: &ServerConfig, engine: Engine) -> Vec<String> {
    let node = &config.node;
    let mut sizes: Vec<(&str, u64, RangeInclusive<u64>)> = vec![
        ("snapshot_log_bytes", node.snapshot_log_bytes, rules::SNAPSHOT_LOG_BYTES),
        ("segment_bytes", node.segment_bytes, rules::SEGMENT_BYTES),
    ];
    if let Engine::Disk { cache_bytes } = engine {
        sizes.push(("cache_bytes", cache_bytes, rules::CACHE_BYTES_MIN..=u64::MAX));
    }
    let live = live_settings(node);
    for definition in ALL {
        if let (SettingOwner::Node(field), Kind::Size { bytes_min }) =
            (definition.target, definition.kind)
        {
            // A size of 0 means that the setting is not set.
            let bytes = (field.get)(&live);
            if bytes != 0 {
                sizes.push((definition.name, bytes, bytes_min..=u64::MAX));
            }
        }
    }
    let mut problems = Vec::new();
    for (name, bytes, range) in sizes {
        let advice = if bytes < *range.start() {
            format!("at least {}", size::show(*range.start()))
        } else if bytes > *range.end() {
            format!("at most {}", size::show(*range.end()))
        } else {
            continue;
        };
        let name = name.replace('-', "_");
        problems.push(format!("{name} is {bytes} bytes, which is not supported; use {advice}"));
    }
    problems
}

fn check_cluster_settings(config: &ServerConfig) -> Vec<String> {
    let node = &config.node;
    let mut problems = Vec::new();
    if !rules::TICK.contains(&node.pace.tick) {
        problems.push(format!(
            "the pace has a tick of {:?}, which causes needless elections or long outages; use {} \
             to {}",
            node.pace.tick,
            duration::show(*rules::TICK.start()),
            duration::show(*rules::TICK.end())
        ));
    }
    if let JoinMode::Expect(count) = node.entrance {
        problems.extend(check_initial_members(count).err());
    }
    if let Err(advice) = check_name(&node.master_name) {
        problems.push(format!("the master_name is {:?}: {advice}", node.master_name));
    }
    problems
}

/// Checks that `count` nodes can bootstrap a cluster together.
pub(super) fn check_initial_members(count: usize) -> Result<(), String> {
    let range = rules::INITIAL_MEMBERS;
    if range.contains(&(count as u64)) {
        return Ok(());
    }
    Err(format!(
        "{count} nodes can't bootstrap a cluster, because every initial member is a voter; expect \
         {} to {} nodes, and let further nodes join",
        range.start(),
        range.end()
    ))
}
