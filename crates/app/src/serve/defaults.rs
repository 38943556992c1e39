//! Computes the defaults of `quorate serve` that depend on the host or on the data directory.

use std::path::Path;

use quorate::address::Address;
use quorate::guard::check_name;
use quorate_api::size;
use quorate_env::real::memory;
use quorate_offline::inspect;

use crate::flags::SERVE;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::path;

/// The settings that are only useful in a cluster with other nodes.
pub(crate) const MULTI_NODE_SETTINGS: [&str; 6] =
    ["bootstrap-expect", "join", "peers", "learner", "replace-lost", "cluster-secret-file"];
/// If one of these settings or of [`MULTI_NODE_SETTINGS`] is given, there may be other nodes, or
/// the data directory was chosen on purpose. Bootstrapping could then be a mistake, so the user
/// must ask for it.
const NOT_ALONE: [&str; 5] =
    ["data-dir", "bootstrap", "advertise", "peer-advertise", "peer-listen"];
const LISTENERS: [&str; 3] = ["listen", "resp-listen", "http-listen"];
/// The node name to use if the host name is not a valid node name.
const FALLBACK_ID: &str = "n1";

/// Returns the lowest-precedence layers: the values stored in the data directory, then the
/// defaults. `strange` lists the variables that look like settings but are not.
pub(crate) fn below(given: &Layers, strange: &[String]) -> Vec<Layer> {
    let mut defaults = Layer::of_defaults(SERVE);
    defaults.put("id", host_name());
    let dir = given.get("data-dir").map(|given| given.text).or(defaults.get("data-dir"));
    let dir = dir.unwrap_or_default().to_owned();
    // Round down to whole megabytes, for readability.
    defaults.put("max-memory", size::show(memory::default_limit() >> 20 << 20));
    // If something is wrong with the directory, opening it will report that.
    let owner = path::resolve(&dir)
        .ok()
        .map(|dir| inspect::owner(&quorate::env::real::env(), Path::new(&dir)));
    let mut kept = Layer::new(Source::File(dir));
    match owner {
        Some(Ok(Some(owner))) => kept.put("id", owner.id),
        // One of these variables may be a misspelt QUORATE_JOIN.
        Some(Ok(None)) if strange.is_empty() && is_alone(given) => {
            defaults.put("bootstrap", "true");
        }
        _ => {}
    }
    vec![kept, defaults]
}

/// Returns true if no setting mentions other nodes, a data directory or a non-local address. The
/// user can then only mean a local single-node cluster.
fn is_alone(given: &Layers) -> bool {
    let is_local = |name| {
        let address = given.get(name).map(|given| Address::parse(given.text));
        address.is_none_or(|it| it.is_ok_and(|it| it.is_loopback() == Ok(true)))
    };
    NOT_ALONE.iter().chain(&MULTI_NODE_SETTINGS).all(|name| given.get(name).is_none())
        && LISTENERS.into_iter().all(is_local)
}

fn host_name() -> String {
    name_of(&rustix::system::uname().nodename().to_string_lossy())
}

/// Makes a node's name from a host's name.
fn name_of(host: &str) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let name: String = host.chars().map(|c| if fits(c) { c } else { '-' }).collect();
    if check_name(&name).is_ok() { name } else { FALLBACK_ID.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstraps(given: &[(&'static str, &str)], strange: &[String]) -> bool {
        let mut layer = Layer::new(Source::Flag);
        for (name, text) in given {
            layer.put(name, *text);
        }
        let mut layers = Layers::new(SERVE, vec![layer]);
        for layer in below(&layers, strange) {
            layers.push(layer);
        }
        layers.is_on("bootstrap").unwrap()
    }

    #[test]
    fn a_node_bootstraps_by_default_only_if_no_setting_suggests_other_nodes() {
        assert!(bootstraps(&[], &[]));
        assert!(bootstraps(&[("id", "n1"), ("listen", "127.0.0.1:1"), ("engine", "disk")], &[]));
        assert!(!bootstraps(&[], &["QUORATE_JION".to_owned()]));
        for (name, text) in [
            ("data-dir", "no-such-dir"),
            ("join", "h:1"),
            ("join", ""),
            ("peers", "h:1"),
            ("bootstrap", "false"),
            ("learner", "true"),
            ("cluster-secret-file", "f"),
            ("advertise", "h"),
            ("listen", "0.0.0.0:7400"),
            ("http-listen", "10.0.0.1:7400"),
            ("listen", "nonsense"),
        ] {
            assert!(!bootstraps(&[(name, text)], &[]), "--{name} {text}");
        }
    }

    #[test]
    fn a_node_is_named_after_its_host() {
        for (host, id) in [
            ("quorate-0", "quorate-0"),
            ("kv1.example.com", "kv1.example.com"),
            ("Ada's laptop", "Ada-s-laptop"),
            ("", "n1"),
        ] {
            assert_eq!(name_of(host), id);
        }
        assert!(check_name(&host_name()).is_ok());
    }
}
