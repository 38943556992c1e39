//! Determines the demo's nodes, ports and directory from the flags and from any previous run.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use quorate_env::real::memory;
use quorate_env::{Env, Listener};

use crate::commands::inspect;
use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::settings::{self, path};

/// The default for the first port.
const PORT: u16 = 7400;
/// The default for the port of the drill's page.
const DRILL_PORT: u16 = 7399;
/// The maximum number of nodes, which equals the maximum number of voters in a cluster.
pub(super) const NODES_MAX: usize = quorate_api::limits::VOTERS_MAX;
/// The default for the number of nodes.
const NODES: usize = 3;
/// The highest number of a node. Names and ports of removed nodes are not used again.
const NUMBER_MAX: usize = 64;
/// The file in the demo's directory that records the first port. Members identify each other by
/// address, so a resumed demo must reuse its ports.
const PORT_FILE: &str = "port";

/// A demo to run.
#[derive(Debug)]
pub(super) struct DemoConfig {
    /// The numbers of the demo's nodes, in order.
    pub(super) nodes: Vec<usize>,
    /// The directory for the nodes' data and logs.
    pub(super) dir: PathBuf,
    /// Each node's share of the memory.
    pub(super) max_memory_bytes: u64,
    /// The number of shards, if the user has chosen one.
    pub(super) shards: Option<u16>,
    port: u16,
    /// The port of the drill's page, if the user has chosen one.
    drill_port: Option<u16>,
    /// Nodes that existed before.
    found: Vec<usize>,
}

/// The content of a demo's directory.
#[derive(Debug, Default)]
struct DirContents {
    /// The first port; `None` when there is no demo.
    port: Option<u16>,
    /// Numbers of nodes that were not removed from their cluster.
    nodes: Vec<usize>,
    /// Numbers of nodes that were removed.
    removed: Vec<usize>,
}

impl DemoConfig {
    /// Checks the settings in `layers`, and prepares the directory. Ports are checked first: if one
    /// is in use, nothing is changed.
    ///
    /// # Errors
    /// The settings are invalid, a port is in use, or the directory can't be prepared.
    pub(super) fn make(layers: &Layers) -> Result<Self, Failure> {
        let plan = Self::of(layers)?;
        plan.check_ports()?;
        plan.prepare()?;
        Ok(plan)
    }

    fn of(layers: &Layers) -> Result<Self, Failure> {
        let most = NODES_MAX as u64;
        let wanted = layers.parse("nodes", |text| settings::number(text, 1..=most))?;
        let wanted = wanted.and_then(|wanted| usize::try_from(wanted).ok());
        let last = u64::from(u16::MAX) - NUMBER_MAX as u64;
        let port = layers.parse("port", |text| settings::number(text, 1..=last))?;
        let port = port.and_then(|port| u16::try_from(port).ok());
        let any = 1..=u64::from(u16::MAX);
        let drill_port = layers.parse("drill-port", |text| settings::number(text, any.clone()))?;
        let drill_port = drill_port.and_then(|port| u16::try_from(port).ok());
        let dir =
            layers.require("dir", path::resolve, "specify a directory for the demo's data")?;
        let dir = PathBuf::from(dir);
        let DirContents { port: before, nodes: found, removed } = look(&dir)?;
        let has = found.len();
        if has > wanted.unwrap_or(has) {
            return Err(Failure::Other(format!(
                "{} contains a demo of {has} nodes, and starting fewer nodes could leave it \
                 without a quorum: omit --nodes, or choose another --dir",
                dir.display()
            )));
        }
        let missing = wanted.unwrap_or(if has == 0 { NODES } else { has }) - has;
        let is_free = |number: &usize| !found.contains(number) && !removed.contains(number);
        let mut nodes: Vec<usize> = (1..=NUMBER_MAX).filter(is_free).take(missing).collect();
        nodes.extend(&found);
        nodes.sort_unstable();
        let port = match (before, port) {
            (Some(before), Some(port)) if before != port => {
                return Err(Failure::Other(format!(
                    "the demo in {} uses ports starting at {before}, which cannot change because \
                     its nodes store each other's addresses: omit --port {port}, or choose \
                     another --dir",
                    dir.display()
                )));
            }
            (before, port) => before.or(port).unwrap_or(PORT),
        };
        let max_memory_bytes = (memory::default_limit() / nodes.len() as u64).max(1 << 20);
        let shards = layers.parse("shards", settings::shards)?;
        Ok(Self { nodes, dir, max_memory_bytes, shards, port, drill_port, found })
    }

    /// True when some of its nodes existed before.
    pub(super) fn resumes(&self) -> bool {
        !self.found.is_empty()
    }

    /// True for a node that did not exist before.
    pub(super) fn is_new(&self, number: usize) -> bool {
        !self.found.contains(&number)
    }

    /// The name of a node.
    pub(super) fn id(number: usize) -> String {
        format!("n{number}")
    }

    /// The port of a node.
    pub(super) fn port(&self, number: usize) -> u16 {
        let offset = u16::try_from(number).unwrap_or_default().saturating_sub(1);
        self.port.saturating_add(offset)
    }

    /// The address at which a node listens.
    pub(super) fn addr(&self, number: usize) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.port(number))
    }

    /// Returns the bootstrap or join flags for a node. Node 1 bootstraps the cluster, unless only
    /// other nodes remain from an earlier run: a second cluster beside theirs would be useless.
    pub(super) fn entrance(&self, number: usize) -> Vec<String> {
        if number == 1 && (self.found.is_empty() || self.found.contains(&1)) {
            return vec!["--bootstrap".to_owned()];
        }
        let others = self.nodes.iter().filter(|other| **other != number);
        let addrs: Vec<String> = others.map(|other| self.addr(*other)).collect();
        if addrs.is_empty() { Vec::new() } else { vec!["--join".to_owned(), addrs.join(",")] }
    }

    /// The number for one more node: the first that has no directory, and whose port is free.
    pub(super) fn free_number(&self, is_used: impl Fn(&str) -> bool) -> Option<usize> {
        (1..=NUMBER_MAX).find(|number| {
            let id = Self::id(*number);
            !is_used(&id) && !self.dir.join(id).exists() && self.is_port_free(*number)
        })
    }

    /// True if a node with this number could listen now.
    pub(super) fn is_port_free(&self, number: usize) -> bool {
        TcpListener::bind((Ipv4Addr::LOCALHOST, self.port(number))).is_ok()
    }

    /// Opens the port of the drill's page.
    ///
    /// # Errors
    /// The port that the user has chosen can't be used.
    pub(super) fn listen_for_drill(&self, env: &Env) -> Result<Box<dyn Listener>, Failure> {
        let listen = |port: u16| env.net.listen(&format!("{}:{port}", Ipv4Addr::LOCALHOST));
        let listener = match self.drill_port {
            Some(port) => listen(port),
            // Avoid the default port, because a node that is added later may need it.
            None if (self.port(1)..=self.port(NUMBER_MAX)).contains(&DRILL_PORT) => listen(0),
            None => listen(DRILL_PORT).or_else(|_| listen(0)),
        };
        listener.map_err(|error| {
            Failure::Other(format!(
                "can't open a port for the demo's web page: {error}; choose another --drill-port"
            ))
        })
    }

    fn check_ports(&self) -> Result<(), Failure> {
        if let Some(port) = self.drill_port {
            let wrong = |why: &dyn std::fmt::Display| {
                Failure::Other(format!(
                    "--drill-port {port} can't be used: {why}; choose another port"
                ))
            };
            if self.nodes.iter().any(|number| self.port(*number) == port) {
                return Err(wrong(&"one of the demo's nodes needs this port"));
            }
            drop(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| wrong(&error))?);
        }
        for number in &self.nodes {
            let port = self.port(*number);
            if let Err(error) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
                let advice = if self.resumes() {
                    "the existing demo must resume on this port, so stop the process that uses it \
                     (the demo may already be running)"
                } else {
                    "stop the process that uses this port, or choose other ports with --port"
                };
                return Err(Failure::Other(format!(
                    "port {port} on 127.0.0.1 is unavailable: {error}; {advice}"
                )));
            }
        }
        Ok(())
    }

    fn prepare(&self) -> Result<(), Failure> {
        let write = || {
            std::fs::create_dir_all(&self.dir)?;
            std::fs::write(self.dir.join(PORT_FILE), format!("{}\n", self.port))
        };
        write().map_err(|error| Failure::Other(format!("{}: {error}", self.dir.display())))
    }
}

/// Reads the directory `dir`.
fn look(dir: &Path) -> Result<DirContents, Failure> {
    let failed = |error: std::io::Error| Failure::Other(format!("{}: {error}", dir.display()));
    let names = match std::fs::read_dir(dir) {
        Ok(entries) => entries.collect::<Result<Vec<_>, _>>().map_err(failed)?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(DirContents::default());
        }
        Err(error) => return Err(failed(error)),
    };
    if names.is_empty() {
        return Ok(DirContents::default());
    }
    let text = std::fs::read_to_string(dir.join(PORT_FILE)).unwrap_or_default();
    let port = text.trim().parse().map_err(|_| {
        Failure::Other(format!(
            "{} is not empty and holds no demo; choose another directory with --dir",
            dir.display()
        ))
    })?;
    let there = (1..=NUMBER_MAX).filter(|number| dir.join(DemoConfig::id(*number)).is_dir());
    let (removed, nodes) =
        there.partition(|number| inspect::was_removed(&dir.join(DemoConfig::id(*number))));
    Ok(DirContents { port: Some(port), nodes, removed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::DEMO;
    use crate::settings::layers::{Layer, Source};

    fn layers(dir: &Path, flags: &[(&'static str, &str)]) -> Layers {
        let mut layer = Layer::new(Source::Flag);
        layer.put("dir", dir.to_str().unwrap());
        for (name, text) in flags {
            layer.put(name, *text);
        }
        Layers::new(DEMO, vec![layer, Layer::of_defaults(DEMO)])
    }

    #[test]
    fn a_new_demo_is_bootstrapped_by_its_first_node() {
        let dir = tempfile::tempdir().unwrap();
        let plan = DemoConfig::of(&layers(&dir.path().join("demo"), &[("port", "7000")])).unwrap();
        assert!(!plan.resumes());
        assert_eq!(plan.nodes, [1, 2, 3]);
        assert_eq!(plan.entrance(1), ["--bootstrap"]);
        assert_eq!(plan.entrance(2), ["--join", "127.0.0.1:7000,127.0.0.1:7002"]);
    }

    #[test]
    fn a_demo_is_resumed_on_its_ports_with_all_its_nodes() {
        let dir = tempfile::tempdir().unwrap();
        DemoConfig::of(&layers(dir.path(), &[("port", "7000")])).unwrap().prepare().unwrap();
        for node in ["n1", "n2", "n3"] {
            std::fs::create_dir(dir.path().join(node)).unwrap();
        }
        let again = DemoConfig::of(&layers(dir.path(), &[])).unwrap();
        assert!(again.resumes());
        assert_eq!(again.port(1), 7000);
        let refusal = |flags| DemoConfig::of(&layers(dir.path(), flags)).unwrap_err().to_string();
        assert!(refusal(&[("nodes", "1")]).contains("a demo of 3 nodes"));
        std::fs::create_dir(dir.path().join("n5")).unwrap();
        let numbers = |flags| DemoConfig::of(&layers(dir.path(), flags)).unwrap().nodes;
        assert_eq!(numbers(&[]), [1, 2, 3, 5], "one that has joined is a part of it");
        assert_eq!(numbers(&[("nodes", "6")]), [1, 2, 3, 4, 5, 6]);
        assert!(refusal(&[("port", "19000")]).contains("starting at 7000"));
    }

    #[test]
    fn the_first_node_joins_instead_of_bootstrapping_if_only_other_nodes_have_data() {
        let dir = tempfile::tempdir().unwrap();
        DemoConfig::of(&layers(dir.path(), &[])).unwrap().prepare().unwrap();
        std::fs::create_dir(dir.path().join("n2")).unwrap();
        let again = DemoConfig::of(&layers(dir.path(), &[])).unwrap();
        assert_eq!(again.entrance(1).first().unwrap(), "--join");
    }

    #[test]
    fn a_demo_directory_with_unrelated_files_is_rejected_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("thesis.txt"), "x").unwrap();
        let text = DemoConfig::make(&layers(dir.path(), &[])).unwrap_err().to_string();
        assert!(text.contains("holds no demo"), "{text}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_port_in_use_is_reported_before_the_demo_directory_is_created() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = taken.local_addr().unwrap().port().min(65_000).to_string();
        let layers = layers(&dir.path().join("demo"), &[("port", &port)]);
        let text = DemoConfig::make(&layers).unwrap_err().to_string();
        assert!(text.contains(&format!("port {port} on 127.0.0.1")), "{text}");
        assert!(!dir.path().join("demo").exists());
    }
}
