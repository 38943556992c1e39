//! Starts, signals and stops the demo's node processes, which never outlive the demo.

use std::fs::OpenOptions;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use quorate_client::http::{NodeEndpoint, operations};
use quorate_client::report::{self, Report};
use quorate_cluster::documents::shards::Shard;
use quorate_env::Env;
use rustix::process::{Pid, Signal, kill_process};

use super::child;
use super::pipe::{ControlMessage, Pipes, RaftState, Sample};
use super::plan::DemoConfig;
use crate::commands::inspect;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::platform;

/// The request timeout for the demo's local nodes.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long a node may need to shut down. One that is starting first loads its data.
const STOP_TIME: Duration = Duration::from_secs(15);
const STOP_PAUSE: Duration = Duration::from_millis(20);
/// How many lines of a node's log are shown when it has ended.
const LAST_LINES: usize = 5;

/// A node.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Node {
    /// The node's name.
    pub(super) id: String,
    /// The process ID.
    pub(super) pid: u32,
    /// True if the node did not exist in an earlier run of the demo.
    pub(super) is_new: bool,
    /// The node's number in the plan.
    pub(super) number: usize,
    /// The listen address.
    pub(super) addr: String,
    /// True while the node is partitioned from all other members.
    pub(super) is_cut_off: bool,
    /// The state in the most recent sample from this process.
    pub(super) state: Option<RaftState>,
    pipes: Option<Pipes>,
    dir: PathBuf,
    log: PathBuf,
    /// The command line that starts the node manually.
    command: String,
    child: Child,
    has_ended: bool,
    is_removed: bool,
}

/// What a node's process is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ProcessState {
    /// The process is running.
    Running,
    /// The process was stopped by SIGSTOP.
    Paused,
    /// The process has exited.
    Down,
    /// The node is running in a process that the demo did not start.
    Foreign,
}

/// A process that has ended.
#[derive(Debug)]
pub(super) struct ProcessExit {
    /// The node's name.
    pub(super) id: String,
    /// A message that names the node and describes how it exited.
    pub(super) how: String,
    /// The command line that restarts the node manually. `None` if the node was removed from the
    /// cluster and can never start again.
    pub(super) command: Option<String>,
}

/// All nodes.
#[derive(Debug, Default)]
pub(super) struct Nodes(Vec<Node>);

impl Node {
    /// Starts a node process with the bootstrap or join flags in `entrance`, and sends it the
    /// initial control message.
    ///
    /// # Errors
    /// The process can't be started.
    pub(super) fn start(
        plan: &DemoConfig,
        number: usize,
        entrance: &[String],
        orders: &ControlMessage,
    ) -> Result<Self, Failure> {
        let (id, addr) = (DemoConfig::id(number), plan.addr(number));
        let failed = |error: std::io::Error| Failure::Other(format!("can't start {id}: {error}"));
        let log = plan.dir.join(format!("{id}.log"));
        let log_file = OpenOptions::new().create(true).append(true).open(&log).map_err(failed)?;
        let dir = plan.dir.join(&id);
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.args([child::COMMAND, "--id", &id, "--listen", &addr]);
        command.arg("--data-dir").arg(&dir);
        command.arg("--max-memory").arg(plan.max_memory_bytes.to_string());
        command.args(entrance).args(plan.shards.map(|shards| format!("--shards={shards}")));
        // The user's environment variables for `quorate serve` must not affect the demo's nodes.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with(SERVE.env_prefix) {
                command.env_remove(name);
            }
        }
        // The process gets its own group. So Ctrl-C reaches only the demo, which then stops its
        // nodes. If the demo is killed, they notice the end of their standard input.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log_file);
        let mut child = command.spawn().map_err(failed)?;
        let mut pipes = Pipes::of(&mut child).map_err(failed)?;
        pipes.send(orders);
        let command =
            format!("{} serve --id {id} --listen {addr} --data-dir {}", exe_shown(), dir.display());
        let (pid, is_new) = (child.id(), plan.is_new(number));
        Ok(Self {
            id,
            pid,
            is_new,
            number,
            addr,
            is_cut_off: false,
            state: None,
            pipes: Some(pipes),
            dir,
            log,
            command,
            child,
            has_ended: false,
            is_removed: false,
        })
    }

    /// What the process is doing. This asks the system, so it also sees signals from a terminal.
    pub(super) fn process(&self) -> ProcessState {
        if self.has_ended {
            return ProcessState::Down;
        }
        if platform::is_paused(&self.child) { ProcessState::Paused } else { ProcessState::Running }
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// The process has exited, so its process ID may belong to another program.
    pub(super) fn signal(&mut self, signal: Signal) -> Result<(), String> {
        if !matches!(self.child.try_wait(), Ok(None)) {
            return Err(format!("{} is down; restart it first", self.id));
        }
        kill_process(Pid::from_child(&self.child), signal)
            .map_err(|error| format!("can't signal {}: {error}", self.id))
    }

    /// Sends the control message `orders`, unless it is unchanged.
    pub(super) fn order(&mut self, orders: &ControlMessage) {
        if let Some(pipes) = &mut self.pipes {
            pipes.send(orders);
        }
    }

    /// The samples that have arrived since the last call.
    pub(super) fn samples(&mut self) -> Vec<Sample> {
        self.pipes.as_mut().map(Pipes::receive).unwrap_or_default()
    }

    /// Returns how the process exited, if it has. Each exit is reported only once.
    fn ended(&mut self) -> Option<ProcessExit> {
        if self.has_ended {
            return None;
        }
        let status = self.child.try_wait().ok().flatten()?;
        self.has_ended = true;
        self.pipes = None;
        let id = self.id.clone();
        if inspect::was_removed(&self.dir) {
            self.is_removed = true;
            let how = format!("{} was removed from the cluster, and has exited", self.id);
            return Some(ProcessExit { id, how, command: None });
        }
        let how = format!("{} {}", self.id, self.how(status));
        Some(ProcessExit { id, how, command: Some(self.command.clone()) })
    }

    fn how(&self, status: ExitStatus) -> String {
        match (status.signal(), status.code()) {
            (Some(signal), _) => format!("was killed by signal {signal}"),
            (None, code) => {
                let code = code.map_or("unknown".to_owned(), |code| code.to_string());
                let said = last_lines(&self.log);
                format!("exited with code {code}; last lines of {}:\n{said}", self.log.display())
            }
        }
    }
}

impl Nodes {
    /// Starts all nodes of the plan.
    ///
    /// # Errors
    /// A process can't be started. The processes already started then exit automatically.
    pub(super) fn start(plan: &DemoConfig) -> Result<Self, Failure> {
        let nodes = plan.nodes.iter().map(|number| {
            Node::start(plan, *number, &plan.entrance(*number), &ControlMessage::default())
        });
        nodes.collect::<Result<_, _>>().map(Self)
    }

    /// The nodes, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.0.iter()
    }

    /// Iterates mutably over the nodes.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.0.iter_mut()
    }

    /// The names and addresses of the nodes.
    pub(super) fn addrs(&self) -> Vec<(String, String)> {
        self.iter().map(|node| (node.id.clone(), node.addr.clone())).collect()
    }

    /// Adds `node`, in place of the one with its number if there is one.
    pub(super) fn put(&mut self, node: Node) {
        self.0.retain(|old| old.number != node.number);
        self.0.insert(self.0.partition_point(|old| old.number < node.number), node);
    }

    /// Drops the nodes that have ended because they were removed from the cluster.
    pub(super) fn forget_removed(&mut self) {
        self.0.retain(|node| !node.is_removed);
    }

    /// The nodes whose processes have ended since the last call.
    pub(super) fn ended(&mut self) -> Vec<ProcessExit> {
        self.0.iter_mut().filter_map(Node::ended).collect()
    }

    /// Shuts down all nodes, and kills those that take too long.
    pub(super) async fn stop(&mut self) {
        let deadline = Instant::now() + STOP_TIME;
        for node in &mut self.0 {
            node.pipes = None;
            // Resume a paused node so that it sees the end of its input. An exited node needs no
            // signal.
            drop(node.signal(Signal::CONT));
        }
        for node in &mut self.0 {
            while matches!(node.child.try_wait(), Ok(None)) {
                if Instant::now() > deadline {
                    // The process may have exited in the meantime.
                    drop(node.child.kill());
                }
                tokio::time::sleep(STOP_PAUSE).await;
            }
        }
    }
}

/// The report of the node at `addr` about itself.
///
/// # Errors
/// The node does not respond.
pub(super) async fn report(env: &Env, addr: &str) -> Result<Report, String> {
    report::ask(env, addr, None, PATIENCE).await
}

/// Returns true if every shard has at least `voters` voters, according to the node at `addr`.
pub(super) async fn vote_in_all_shards(env: &Env, addr: &str, voters: usize) -> bool {
    let server = NodeEndpoint { addr: addr.to_owned(), login: None };
    let has_all = |shard: &Shard| shard.members.iter().filter(|it| it.voter).count() >= voters;
    let listed = server.call_within(env, &operations::shards(), PATIENCE).await;
    listed.is_ok_and(|listed| listed.document.shards.iter().all(has_all))
}

/// The path of this binary, in the shortest form that works here.
pub(super) fn exe_shown() -> String {
    let exe = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("quorate"));
    let here = std::env::current_dir().unwrap_or_default();
    exe.strip_prefix(&here).unwrap_or(&exe).display().to_string()
}

fn last_lines(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let from = lines.len().saturating_sub(LAST_LINES);
    lines.get(from..).unwrap_or_default().join("\n")
}
