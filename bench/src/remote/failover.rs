//! Kills the leader or primary, and measures how long a key cannot be written through any node.
//!
//! Every node has its own writer for each key. The result therefore does not depend on how quickly
//! a client gives up on a silent node, or on the order in which a client tries the other nodes.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use crate::fault::{BenchError, Context};
use crate::resp_load::connection::{Connection, Credentials};
use crate::resp_load::{self, Request};

/// Several keys are written, because the killed node might lead only some of the shards.
const KEYS: usize = 16;
/// The delay between the attempts of one writer, and thus the resolution of the result.
const INTERVAL: Duration = Duration::from_millis(10);
/// A node that is silent for this long counts as unreachable.
const SILENCE: Duration = Duration::from_secs(2);

enum Event {
    Written { key: usize, sent: Instant, acknowledged: Instant },
    Unreachable(SocketAddr),
}

/// The acknowledged writes of one key.
#[derive(Clone, Copy)]
struct Progress {
    last_sent: Instant,
    last_acknowledged: Instant,
    longest_gap: Duration,
}

struct OutageMonitor {
    /// Drained every [`INTERVAL`], in which each writer sends at most one event.
    events: Receiver<Event>,
    keys: Vec<Progress>,
    victim: SocketAddr,
    is_victim_down: bool,
    deadline: Instant,
}

/// Returns the killed node and the pause.
pub(super) async fn measure(
    cluster: &Cluster,
    kill: &str,
    keys: &[String],
    limit: Duration,
) -> Result<(SocketAddr, Duration), BenchError> {
    // If a node is already down, killing another node could cost the majority.
    cluster.check().await.context("no node was killed")?;
    let partition = cluster.locate(keys).await?.remove(0);
    let (victim, keys) = (partition.address, &partition.keys[..KEYS.min(partition.keys.len())]);
    let (sender, events) = mpsc::channel();
    // XX prevents a delayed write from recreating a key after the cleanup.
    let request = Request::set(cluster.waitaof).with("XX");
    let mut writers = JoinSet::new();
    for (number, key) in keys.iter().enumerate() {
        for &address in &cluster.nodes {
            let (credentials, request) = (cluster.credentials.clone(), request.clone());
            let writer =
                Writer { address, credentials, request, key: key.clone(), connection: None };
            writers.spawn(writer.run(number, sender.clone()));
        }
    }
    let now = Instant::now();
    let progress = Progress { last_sent: now, last_acknowledged: now, longest_gap: Duration::ZERO };
    let keys = vec![progress; keys.len()];
    let observer =
        OutageMonitor { events, keys, victim, is_victim_down: false, deadline: now + limit };
    let pause = observer.run(kill).await;
    writers.shutdown().await;
    Ok((victim, pause?))
}

impl OutageMonitor {
    async fn run(mut self, kill: &str) -> Result<Duration, BenchError> {
        self.await_writes("no node was killed, because writes did not succeed").await?;
        self.keys.iter_mut().for_each(|key| key.longest_gap = Duration::ZERO);
        self.is_victim_down = false;
        eprintln!("killing {}; restart that node afterwards", self.victim);
        let mut child = Command::new("sh")
            .args(["-c", kill])
            .env("NODE_HOST", self.victim.ip().to_string())
            .env("NODE_PORT", self.victim.port().to_string())
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .spawn()
            .context("start the --kill command")?;
        if let Err(fault) = self.await_exit(&mut child).await {
            child.kill().and_then(|()| child.wait()).context(&fault)?;
            return Err(fault);
        }
        while !self.is_victim_down {
            self.poll("the --kill command did not stop the node at $NODE_HOST:$NODE_PORT").await?;
        }
        self.await_writes("writes did not resume on any node of --cluster").await?;
        Ok(self.keys.iter().map(|key| key.longest_gap).max().unwrap_or_default())
    }

    async fn await_exit(&mut self, child: &mut Child) -> Result<(), BenchError> {
        loop {
            match child.try_wait().context("wait for the --kill command")? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(BenchError::new(format!("the --kill command failed: {status}")));
                }
                None => self.poll("the --kill command did not exit").await?,
            }
        }
    }

    /// Waits until every key has an acknowledged write that was sent after this call began.
    async fn await_writes(&mut self, failure: &str) -> Result<(), BenchError> {
        let start = Instant::now();
        while self.keys.iter().any(|key| key.last_sent <= start) {
            self.poll(failure).await?;
        }
        Ok(())
    }

    /// Records the events of one interval, or returns `failure` after the deadline.
    async fn poll(&mut self, failure: &str) -> Result<(), BenchError> {
        if Instant::now() > self.deadline {
            return Err(BenchError::new(format!("{failure} within --failover-seconds")));
        }
        sleep(INTERVAL).await;
        for event in self.events.try_iter() {
            match event {
                Event::Written { key, sent, acknowledged } => {
                    let key = &mut self.keys[key];
                    key.longest_gap = key.longest_gap.max(acknowledged - key.last_acknowledged);
                    key.last_acknowledged = acknowledged;
                    key.last_sent = key.last_sent.max(sent);
                }
                Event::Unreachable(address) => self.is_victim_down |= address == self.victim,
            }
        }
        Ok(())
    }
}

/// Writes one key through one node.
struct Writer {
    address: SocketAddr,
    credentials: Credentials,
    request: Request,
    key: String,
    connection: Option<Connection>,
}

impl Writer {
    async fn run(mut self, key: usize, events: Sender<Event>) {
        loop {
            sleep(INTERVAL).await;
            let sent = Instant::now();
            let event = match timeout(SILENCE, self.write()).await {
                Ok(Ok(true)) => Event::Written { key, sent, acknowledged: Instant::now() },
                // Replicas refuse writes, as do nodes that have no leader.
                Ok(Ok(false)) => continue,
                Ok(Err(_)) | Err(_) => Event::Unreachable(self.address),
            };
            if events.send(event).is_err() {
                return;
            }
        }
    }

    /// Returns whether the node acknowledged the write. A failure or timeout drops the connection.
    async fn write(&mut self) -> Result<bool, BenchError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(self.address, &self.credentials).await?,
        };
        let replies = self.request.send(&mut connection, [&self.key]).await?;
        self.connection = Some(connection);
        Ok(resp_load::check(replies).is_ok())
    }
}
