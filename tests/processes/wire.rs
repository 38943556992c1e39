//! Creates a network namespace for each node and one for the clients, and connects them through a
//! virtual network that can delay, drop or block packets in each direction independently. No packet
//! leaves these namespaces (see `wire.py`).
//!
//! The network requires root, TUN devices, `python3` and `ip`. If any is unavailable, the test is
//! skipped with a message, even in CI.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::cluster::{Cluster, JoinMode};
use crate::patience::say;
use crate::process::NodeConfig;

const PROGRAM: &str = include_str!("wire.py");
const PORT: u16 = 7400;
/// The nodes need no password, because the virtual network is private.
const FLAGS: &[&str] = &["--insecure"];

/// The delay and loss of packets in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkRule {
    pub(crate) delay_ms: u32,
    pub(crate) jitter_ms: u32,
    pub(crate) loss_percent: u32,
}

impl LinkRule {
    /// Nothing gets through.
    pub(crate) const CUT: Self = Self { delay_ms: 0, jitter_ms: 0, loss_percent: 100 };
}

/// The virtual network. Hosts are numbered from 0 like nodes, and the last host runs the clients.
pub(crate) struct VirtualNet {
    child: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
    holders: Vec<String>,
}

impl VirtualNet {
    /// Creates a network for `nodes` nodes and their clients. Prints the reason and returns `None`
    /// if that is not possible.
    pub(crate) fn between(nodes: usize, seed: u64) -> Option<Self> {
        Self::start(nodes + 1, seed)
            .inspect_err(|reason| {
                let test = thread::current().name().unwrap_or("a test").to_owned();
                say(&format!("SKIPPED {test}: no network namespaces: {reason}"));
            })
            .ok()
    }

    fn start(hosts: usize, seed: u64) -> Result<Self, String> {
        let mut child = Command::new("python3")
            .args(["-c", PROGRAM, &hosts.to_string(), &seed.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("python3: {error}"))?;
        let orders = child.stdin.take().ok_or("no input")?;
        let answers = BufReader::new(child.stdout.take().ok_or("no output")?);
        let mut wire = Self { child, orders, answers, holders: Vec::new() };
        let line = wire.answer();
        let Some(pids) = line.strip_prefix("ready ") else {
            let mut said = String::new();
            let errors = wire.child.stderr.take().map(BufReader::new);
            drop(errors.map(|mut errors| errors.read_line(&mut said)));
            return Err(said.trim().to_owned());
        };
        wire.holders = pids.split_whitespace().map(str::to_owned).collect();
        Ok(wire)
    }

    fn answer(&mut self) -> String {
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    fn order(&mut self, order: &str) -> String {
        writeln!(self.orders, "{order}").unwrap();
        let answer = self.answer();
        assert!(answer.starts_with("ok"), "the wire is gone: {answer:?}");
        answer
    }

    /// Applies `rule` to the packets from one host to another.
    pub(crate) fn set(&mut self, from: usize, to: usize, rule: LinkRule) {
        let LinkRule { delay_ms, jitter_ms, loss_percent } = rule;
        let (from, to) = (from + 1, to + 1);
        self.order(&format!("{from} {to} {delay_ms} {jitter_ms} {loss_percent}"));
    }

    /// As [`VirtualNet::set`], between all hosts, both ways.
    pub(crate) fn set_all(&mut self, rule: LinkRule) {
        for from in 0..self.holders.len() {
            for to in (0..self.holders.len()).filter(|&to| to != from) {
                self.set(from, to, rule);
            }
        }
    }

    /// Returns the numbers of forwarded and dropped packets from one host to another.
    pub(crate) fn counts(&mut self, from: usize, to: usize) -> (u64, u64) {
        let answer = self.order(&format!("count {} {}", from + 1, to + 1));
        let mut numbers = answer.split(' ').skip(1).map(|word| word.parse().unwrap());
        (numbers.next().unwrap(), numbers.next().unwrap())
    }

    /// The clients' host.
    pub(crate) fn clients(&self) -> usize {
        self.holders.len() - 1
    }

    fn namespace(&self, host: usize) -> String {
        format!("/proc/{}/ns/net", self.holders[host])
    }

    /// Moves this thread, and all that it starts, to the clients' host.
    fn enter(&self) {
        let namespace = File::open(self.namespace(self.clients())).unwrap();
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    }

    /// Runs `work` on the clients' host. It needs its own thread, because a thread cannot return to
    /// its original namespace.
    pub(crate) fn run<T: Send>(&mut self, work: impl FnOnce(&mut Self) -> T + Send) -> T {
        let name = thread::current().name().unwrap_or("clients").to_owned();
        thread::scope(|scope| {
            let work = || {
                self.enter();
                work(self)
            };
            let thread = thread::Builder::new().name(name).spawn_scoped(scope, work).unwrap();
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Starts the next node of `cluster` on its host in this network.
    pub(crate) fn add(&self, cluster: &mut Cluster, change: impl FnOnce(&mut NodeConfig)) -> usize {
        let node = cluster.addrs().len();
        let entrance = if node == 0 { JoinMode::Bootstrap } else { JoinMode::Join };
        cluster.add_as(entrance, |recipe| {
            self.place(node, recipe);
            change(recipe);
        })
    }

    /// Configures a node to run on `host`.
    pub(crate) fn place(&self, host: usize, recipe: &mut NodeConfig) {
        recipe.addr = format!("10.99.0.{}:{PORT}", host + 1);
        recipe.wrapper = vec!["nsenter".to_owned(), format!("--net={}", self.namespace(host))];
        recipe.flags.extend(FLAGS.iter().map(|&flag| flag.to_owned()));
    }
}

impl Drop for VirtualNet {
    fn drop(&mut self) {
        // The process may have exited already. The namespaces disappear with it.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
