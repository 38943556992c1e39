//! Starts and controls a test cluster of real processes in a temporary directory. Nodes are indexed
//! from 0 and named `n1`, `n2` and so on.

use std::panic::Location;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::client::{NodeClient, Outcome};
use crate::http;
use crate::launcher::TestDir;
use crate::patience::{LONG, check_time, say, until};
use crate::process::{NodeConfig, Process, free_addr, tail};
use crate::seed;

/// The time allowed for a shutdown, which transfers leadership and drains connections.
const SHUTDOWN: Duration = Duration::from_secs(15);
/// The number of lines of each node's log that a failed test prints.
const TAIL_LINES: usize = 40;

/// A node's status, as returned by `/v1/node`.
#[derive(Clone, Debug)]
pub(crate) struct Status(Value);

impl From<Value> for Status {
    fn from(said: Value) -> Self {
        Self(said)
    }
}

impl Status {
    pub(crate) fn text(&self, pointer: &str) -> String {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    pub(crate) fn number(&self, pointer: &str) -> u64 {
        self.0.pointer(pointer).and_then(Value::as_u64).unwrap_or_default()
    }

    /// Returns the entry for `name` in the node's member list.
    pub(crate) fn member(&self, name: &str) -> Option<&Value> {
        self.members().find(|member| member["id"] == name)
    }

    fn members(&self) -> impl Iterator<Item = &Value> {
        self.0.pointer("/members").and_then(Value::as_array).into_iter().flatten()
    }

    /// The names of all members.
    pub(crate) fn names(&self) -> Vec<String> {
        self.members().filter_map(|member| member["id"].as_str()).map(str::to_owned).collect()
    }

    /// Whether the member called `name` can be reached.
    pub(crate) fn is_alive(&self, name: &str) -> bool {
        self.members().any(|member| member["id"] == name && member["alive"] == true)
    }

    pub(crate) fn voters(&self) -> Vec<String> {
        let voters = self.members().filter(|member| member["voter"] == true);
        voters.filter_map(|member| member["id"].as_str()).map(str::to_owned).collect()
    }
}

/// Selects the engine for nodes without an `--engine` flag: `memory`, `disk`, or `mixed` (disk for
/// every second node).
const ENGINE_VARIABLE: &str = "QUORATE_TEST_ENGINE";
/// Disk engine flags with sizes so small that even a short test frequently flushes, compacts and
/// reads from disk.
pub(crate) const ON_DISK: &[&str] =
    &["--engine", "disk", "--cache-size", "1mb", "--snapshot-log-size", "32kb"];

/// For tests that also run with shards.
pub(crate) const SHARDS: &[&str] = &["--shards", "4"];

/// Flags for each engine, for tests that run on both.
pub(crate) const ENGINES: [&[&str]; 2] = [&[], ON_DISK];

/// Returns the engine flags that the environment selects for the node with index `place`, except
/// for flags that are already in `flags`.
fn engine_flags(place: usize, flags: &[String]) -> Vec<String> {
    let on_disk = match std::env::var(ENGINE_VARIABLE).as_deref() {
        Ok("disk") => true,
        Ok("mixed") => place % 2 == 1,
        Ok("memory") | Err(_) => false,
        Ok(other) => panic!("{ENGINE_VARIABLE}={other}: it is memory, disk or mixed"),
    };
    let given = |flag: &str| flags.iter().any(|one| one == flag);
    let pairs = ON_DISK.chunks(2).filter(|pair| on_disk && !given(pair[0]));
    pairs.flatten().map(|&flag| flag.to_owned()).collect()
}

/// How a new node becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinMode {
    Bootstrap,
    /// The node asks the running nodes to add it.
    Join,
    /// The node waits until an operator adds it.
    Wait,
}

struct Node {
    recipe: NodeConfig,
    process: Option<Process>,
}

/// Dropping a cluster kills its nodes, and deletes its directory unless the test has failed.
pub(crate) struct Cluster {
    dir: TestDir,
    nodes: Vec<Node>,
    flags: Vec<String>,
    seed: u64,
    /// The command that reproduces the test.
    again: String,
}

impl Cluster {
    /// Starts a cluster of `nodes` voters with default settings.
    #[track_caller]
    pub(crate) fn of(nodes: usize) -> Self {
        Self::with_flags(nodes, &[])
    }

    /// Starts a cluster of `nodes` voters, each with `flags`.
    #[track_caller]
    pub(crate) fn with_flags(nodes: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::empty(flags);
        cluster.add(JoinMode::Bootstrap);
        for _ in 1..nodes {
            cluster.add(JoinMode::Join);
        }
        cluster.wait_for_voters(nodes);
        cluster
    }

    /// Like [`Self::with_flags`], with an election timeout of 1.8 s instead of 360 ms. Use it if an
    /// unplanned election on a busy machine would fail the test.
    #[track_caller]
    pub(crate) fn with_stable_leader(nodes: usize, flags: &[&str]) -> Self {
        Self::with_flags(nodes, &[flags, &["--tick-ms", "150"]].concat())
    }

    /// Creates a cluster without nodes. Every node that is added later starts with `flags`.
    #[track_caller]
    pub(crate) fn empty(flags: &[&str]) -> Self {
        let seed = seed::get();
        let place = Location::caller();
        let test =
            std::thread::current().name().filter(|name| name.contains("::")).map(str::to_owned);
        let command = "cargo xtask test --test processes";
        let again = match test {
            Some(test) => format!("{} {command} {test} -- --exact", seed::assignment(seed)),
            None => format!("{} {command} (the test at {place})", seed::assignment(seed)),
        };
        Self {
            dir: TestDir::with_prefix("quorate-test-"),
            nodes: Vec::new(),
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
            seed,
            again,
        }
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// The command that repeats the test.
    pub(crate) fn again(&self) -> &str {
        &self.again
    }

    /// Adds flags for all nodes that are created from now on.
    pub(crate) fn give_all(&mut self, flags: &[&str]) {
        self.flags.extend(flags.iter().map(|&flag| flag.to_owned()));
    }

    /// Starts one more node.
    pub(crate) fn add(&mut self, entrance: JoinMode) -> usize {
        let name = format!("n{}", self.nodes.len() + 1);
        self.add_called(&name, entrance, None)
    }

    /// Starts one more node with flags that the others don't have.
    pub(crate) fn add_with_flags(&mut self, entrance: JoinMode, flags: &[&str]) -> usize {
        let name = format!("n{}", self.nodes.len() + 1);
        let mut recipe = self.next_recipe(&name, entrance);
        // A flag may appear only once, so the node's own flags replace the cluster-wide flags.
        for pair in flags.chunks(2) {
            if let Some(at) = recipe.flags.iter().position(|flag| flag == pair[0]) {
                recipe.flags.drain(at..at + 2);
            }
            recipe.flags.extend(pair.iter().map(|&flag| flag.to_owned()));
        }
        self.start(recipe)
    }

    /// Returns true if the node's process has exited on its own.
    pub(crate) fn has_ended(&mut self, node: usize) -> bool {
        self.nodes[node].process.as_mut().is_some_and(|process| process.ended().is_some())
    }

    /// Marks a node that has exited on its own as not running.
    pub(crate) fn forget_ended(&mut self, node: usize) {
        self.nodes[node].process = None;
    }

    /// Starts one more node on its own file system of `bytes` bytes.
    pub(crate) fn add_on_disk(&mut self, entrance: JoinMode, bytes: u64) -> usize {
        let name = format!("n{}", self.nodes.len() + 1);
        self.add_called(&name, entrance, Some(bytes))
    }

    /// Starts one more node under a name of the caller's choice.
    pub(crate) fn add_called(
        &mut self,
        name: &str,
        entrance: JoinMode,
        disk_bytes: Option<u64>,
    ) -> usize {
        let recipe = NodeConfig { disk_bytes, ..self.next_recipe(name, entrance) };
        self.start(recipe)
    }

    /// Starts one more node after applying `change` to its start configuration.
    pub(crate) fn add_as(
        &mut self,
        entrance: JoinMode,
        change: impl FnOnce(&mut NodeConfig),
    ) -> usize {
        let name = format!("n{}", self.nodes.len() + 1);
        let mut recipe = self.next_recipe(&name, entrance);
        change(&mut recipe);
        self.start(recipe)
    }

    fn next_recipe(&self, name: &str, entrance: JoinMode) -> NodeConfig {
        let mut flags = self.flags.clone();
        match entrance {
            JoinMode::Bootstrap => flags.push("--bootstrap".to_owned()),
            JoinMode::Join => flags.extend(["--join".to_owned(), self.running_addrs().join(",")]),
            JoinMode::Wait => {}
        }
        flags.extend(engine_flags(self.nodes.len(), &flags));
        let directory = format!("{}-{name}", self.nodes.len() + 1);
        NodeConfig {
            name: name.to_owned(),
            addr: free_addr(),
            data_dir: self.dir.path().join(&directory),
            log: self.dir.path().join(directory + ".log"),
            flags,
            disk_bytes: None,
            wrapper: Vec::new(),
            variables: Vec::new(),
        }
    }

    fn start(&mut self, recipe: NodeConfig) -> usize {
        let process = Some(recipe.start());
        self.nodes.push(Node { recipe, process });
        self.nodes.len() - 1
    }

    pub(crate) fn recipe(&self, node: usize) -> &NodeConfig {
        &self.nodes[node].recipe
    }

    /// Returns a node's start configuration. Changes take effect at the node's next start.
    pub(crate) fn recipe_mut(&mut self, node: usize) -> &mut NodeConfig {
        &mut self.nodes[node].recipe
    }

    /// Defines a node without starting it. `flags` are added to the cluster-wide flags.
    pub(crate) fn plan(&mut self, flags: &[&str]) -> usize {
        let name = format!("n{}", self.nodes.len() + 1);
        let mut recipe = self.next_recipe(&name, JoinMode::Wait);
        recipe.flags.extend(flags.iter().map(|&flag| flag.to_owned()));
        self.nodes.push(Node { recipe, process: None });
        self.nodes.len() - 1
    }

    /// The cluster's temporary directory, in which a test may create files.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the exit status if the node has exited on its own since its last start.
    pub(crate) fn ended(&mut self, node: usize) -> Option<ExitStatus> {
        let status = self.nodes[node].process.as_mut()?.ended()?;
        self.nodes[node].process = None;
        Some(status)
    }

    pub(crate) fn addr(&self, node: usize) -> &str {
        &self.nodes[node].recipe.addr
    }

    pub(crate) fn addrs(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.recipe.addr.clone()).collect()
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&node| self.nodes[node].process.is_some()).collect()
    }

    pub(crate) fn running_addrs(&self) -> Vec<String> {
        self.running().into_iter().map(|node| self.addr(node).to_owned()).collect()
    }

    #[track_caller]
    pub(crate) fn process(&mut self, node: usize) -> &mut Process {
        self.nodes[node].process.as_mut().expect("it runs")
    }

    /// Resolves `path` in the data directory of a node that has its own file system.
    pub(crate) fn on_disk(&self, node: usize, path: &str) -> PathBuf {
        let Node { recipe, process } = &self.nodes[node];
        recipe.inside(process.as_ref().expect("it runs"), path)
    }

    /// Returns a node's log output from all of its runs.
    pub(crate) fn log_text(&self, node: usize) -> String {
        self.nodes[node].recipe.log_text()
    }

    /// Waits until a node has logged `text`.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, node: usize, text: &str) {
        until(&format!("{} logs {text:?}", self.recipe(node).name), LONG, || {
            if self.log_text(node).contains(text) { Ok(()) } else { Err("it did not".to_owned()) }
        });
    }

    /// Sends SIGKILL to `nodes`, and waits for them to exit.
    #[track_caller]
    pub(crate) fn kill(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.process(node).signal(Signal::KILL);
        }
        for &node in nodes {
            self.process(node).wait(LONG);
            self.nodes[node].process = None;
        }
    }

    /// Sends SIGTERM to a node, and returns its exit status.
    #[track_caller]
    pub(crate) fn terminate(&mut self, node: usize) -> ExitStatus {
        self.process(node).signal(Signal::TERM);
        let signalled = Instant::now();
        let status = self.wait_for_end(node, 2 * LONG);
        check_time("the shutdown", signalled.elapsed(), SHUTDOWN);
        status
    }

    /// Waits until a node exits on its own, and returns its exit status.
    #[track_caller]
    pub(crate) fn wait_for_end(&mut self, node: usize, limit: Duration) -> ExitStatus {
        let status = self.process(node).wait(limit);
        self.nodes[node].process = None;
        status
    }

    /// Restarts a stopped node with its existing configuration and data directory.
    #[track_caller]
    pub(crate) fn restart(&mut self, node: usize) {
        assert!(self.nodes[node].process.is_none(), "it runs already");
        self.nodes[node].process = Some(self.nodes[node].recipe.start());
    }

    /// Kills a node with SIGKILL and restarts it.
    #[track_caller]
    pub(crate) fn restart_after_kill(&mut self, node: usize) {
        self.kill(&[node]);
        self.restart(node);
    }

    /// Pauses a node with SIGSTOP.
    pub(crate) fn pause(&mut self, node: usize) {
        self.process(node).signal(Signal::STOP);
    }

    /// Resumes a paused node with SIGCONT.
    pub(crate) fn resume(&mut self, node: usize) {
        self.process(node).signal(Signal::CONT);
    }

    /// Fetches a node's status from `/v1/node`.
    ///
    /// # Errors
    /// The request fails, or the response status is not 200.
    pub(crate) fn status(&self, node: usize) -> Result<Status, String> {
        let name = &self.recipe(node).name;
        let answer =
            http::get(self.addr(node), "/v1/node").map_err(|error| format!("{name}: {error}"))?;
        if answer.status == 200 {
            Ok(Status(answer.json()))
        } else {
            Err(format!("{name}: {} {}", answer.status, answer.text()))
        }
    }

    /// Waits until all `nodes` name the same one of them as leader and that node confirms its role.
    /// Returns the leader.
    #[track_caller]
    pub(crate) fn leader_among(&self, nodes: &[usize]) -> usize {
        until("the nodes agree on a leader", LONG, || {
            let mut found = Vec::new();
            for &node in nodes {
                found.push(self.status(node)?.text("/leader/id"));
            }
            found.dedup();
            let leader = nodes.iter().find(|&&node| found == [self.recipe(node).name.as_str()]);
            let leader = *leader.ok_or_else(|| format!("they name {found:?}"))?;
            let role = self.status(leader)?.text("/role");
            if role == "leader" { Ok(leader) } else { Err(format!("{found:?} is a {role}")) }
        })
    }

    /// The leader of all running nodes.
    #[track_caller]
    pub(crate) fn leader(&self) -> usize {
        self.leader_among(&self.running())
    }

    /// Returns all running nodes except the leader.
    #[track_caller]
    pub(crate) fn followers(&self) -> Vec<usize> {
        let leader = self.leader();
        self.running().into_iter().filter(|&node| node != leader).collect()
    }

    /// Waits until every running node knows `voters` voters and their leader, and is ready.
    #[track_caller]
    pub(crate) fn wait_for_voters(&self, voters: usize) {
        let running = self.running();
        until(&format!("{voters} voters on every node"), LONG, || {
            for &node in &running {
                let found = self.status(node)?.voters();
                if found.len() != voters {
                    return Err(format!("{} knows {found:?}", self.recipe(node).name));
                }
            }
            Ok(())
        });
        self.wait_until_ready();
    }

    /// Waits until every running node says that it is ready.
    #[track_caller]
    pub(crate) fn wait_until_ready(&self) {
        for node in self.running() {
            until(&format!("{} is ready", self.recipe(node).name), LONG, || {
                let answer = http::get(self.addr(node), "/readyz?verbose");
                match answer.map_err(|error| error.to_string())? {
                    ready if ready.status == 200 => Ok(()),
                    not => Err(not.text()),
                }
            });
        }
        self.leader();
    }

    /// Waits until all running nodes have the same applied index, and asserts that their digests
    /// match.
    #[track_caller]
    pub(crate) fn wait_until_equal(&self) {
        let running = self.running();
        until("all nodes have applied the same", LONG, || {
            let mut seen = Vec::new();
            for &node in &running {
                let status = self.status(node)?;
                seen.push((status.number("/applied"), status.text("/digest")));
            }
            if seen.windows(2).any(|two| two[0].0 != two[1].0) {
                return Err(format!("{seen:?}"));
            }
            assert!(seen.windows(2).all(|two| two[0].1 == two[1].1), "states differ: {seen:?}");
            Ok(())
        });
        if self.has_shards() {
            crate::shards::wait_until_equal(self);
        }
    }

    /// True if all nodes are given `--shards`.
    pub(crate) fn has_shards(&self) -> bool {
        self.flags.iter().any(|flag| flag == "--shards")
    }

    /// Retries a command on a node until it succeeds. The command must be safe to execute twice.
    #[track_caller]
    pub(crate) fn ask<T: redis::FromRedisValue>(&self, node: usize, words: &[&str]) -> T {
        let mut link = NodeClient::new(self.addr(node));
        until(&format!("{words:?} at {}", self.recipe(node).name), LONG, || {
            match link.call(words) {
                Outcome::Done(value) => Ok(value),
                Outcome::NotApplied(why) | Outcome::Unknown(why) | Outcome::Lost(why) => Err(why),
            }
        })
    }

    /// Like [`Cluster::ask`], but discards the reply.
    #[track_caller]
    pub(crate) fn tell(&self, node: usize, words: &[&str]) {
        drop(self.ask::<redis::Value>(node, words));
    }

    /// Sends a command to a node without retrying, and returns its outcome and duration.
    pub(crate) fn try_once(
        &self,
        node: usize,
        words: &[&str],
    ) -> (Outcome<redis::Value>, Duration) {
        let asked = Instant::now();
        let outcome = NodeClient::new(self.addr(node)).call(words);
        (outcome, asked.elapsed())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let mut report = format!("---- again: {}\n", self.again);
        for Node { recipe, process } in &mut self.nodes {
            let state = match process.as_mut().map(Process::ended) {
                None => "down, as the test wants it".to_owned(),
                Some(None) => "running".to_owned(),
                Some(Some(status)) => format!("ended by itself: {status}"),
            };
            let tail = tail(&recipe.log, TAIL_LINES);
            report.push_str(&format!(
                "---- {} at {}, {state}; its log:\n{tail}\n",
                recipe.name, recipe.addr
            ));
        }
        say(&report);
    }
}
