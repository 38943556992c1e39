//! Provides an in-process cluster for testing your application. A test can kill, partition and
//! restart the nodes.
//!
//! Each node runs the production code for Raft, the log and snapshots on its own thread. Only the
//! network and the disks are replaced by in-memory implementations, so a test needs no ports, files
//! or cleanup. Election timeouts are shorter than in production. Runs are not deterministic; the
//! simulator in `crates/sim` provides reproducible runs.
//!
//! ```
//! # quorate::blocking::run(async {
//! use quorate::testkit::Cluster;
//! let mut cluster = Cluster::start(3).await?;
//! cluster.store("n1").set("k", "v").await?;
//!
//! let leader = cluster.leader().await?;
//! cluster.kill(&leader);
//! let other = cluster.names().find(|name| *name != leader).unwrap().to_owned();
//! assert_eq!(cluster.store(&other).get("k").await?.as_deref(), Some(&b"v"[..]));
//!
//! cluster.restart(&leader).await?;
//! cluster.caught_up().await?;
//! # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
//! ```

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::task::Poll;
use std::time::{Duration, Instant};

use quorate_api::Status;
use quorate_env::local::{MemoryDisk, Network};
use quorate_node::Pace;

use crate::builder::Builder;
use crate::error::{Error, OpenError};
use crate::node::Node;
use crate::store::Store;

/// Raft timing that keeps tests fast, but tolerates the scheduling delays of a busy machine.
const PACE: Pace = Pace { tick: Duration::from_millis(20), election_ticks: 10, heartbeat_ticks: 2 };

/// The total timeout and the per-attempt timeout for operations that may need elections on a busy
/// machine.
const LIMIT: Duration = Duration::from_secs(30);
const ATTEMPT: Duration = Duration::from_secs(1);

/// One node of the test cluster. `node` is `None` while the node is down, but the disk is kept.
struct TestNode {
    disk: MemoryDisk,
    node: Option<Node>,
}

/// An in-process test cluster whose nodes are named `n1`, `n2` and so on.
pub struct Cluster {
    network: Network,
    places: BTreeMap<String, TestNode>,
    change: Box<dyn Fn(Builder) -> Builder + Send + Sync>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

impl Cluster {
    /// Starts a cluster with the given number of nodes, and waits until all of them have joined. By
    /// default, the first seven nodes become voters.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if a node fails to start or to join.
    pub async fn start(nodes: usize) -> Result<Self, OpenError> {
        Self::start_with(nodes, |builder| builder).await
    }

    /// Starts a cluster like [`Cluster::start`], and applies `change` to a node's [`Builder`] each
    /// time the node starts.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if a node fails to start or to join.
    pub async fn start_with(
        nodes: usize,
        change: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        let mut cluster =
            Self { network: Network::new(), places: BTreeMap::new(), change: Box::new(change) };
        while cluster.places.len() < nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// Adds a node, waits until it has joined, and returns its name. The node becomes a voter, or a
    /// learner if the cluster already has seven voters.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if a node fails to start or to join.
    pub async fn grow(&mut self) -> Result<String, OpenError> {
        let name = format!("n{}", self.places.len() + 1);
        let place = TestNode { disk: MemoryDisk::new(), node: None };
        self.places.insert(name.clone(), place);
        self.restart(&name).await?;
        Ok(name)
    }

    /// Restarts the node `name` with its existing data, killing the node first if it is still
    /// running. When this method returns, the node is running but may not have caught up.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if a node fails to start or to join.
    ///
    /// # Panics
    /// Panics if the node does not exist.
    pub async fn restart(&mut self, name: &str) -> Result<(), OpenError> {
        self.kill(name);
        let node = self.builder(name).start().await?;
        self.place(name).node = Some(node);
        Ok(())
    }

    /// Stops the node `name` immediately, like `kill -9`. The node's data is kept for
    /// [`Cluster::restart`].
    ///
    /// # Panics
    /// Panics if the node does not exist.
    pub fn kill(&mut self, name: &str) {
        drop(self.place(name).node.take());
    }

    /// Shuts the node `name` down gracefully.
    ///
    /// # Errors
    /// Returns [`crate::Error::Stopped`] with the cause if the node had already stopped
    /// unexpectedly.
    ///
    /// # Panics
    /// Panics if the node does not exist or is down.
    pub async fn shut_down(&mut self, name: &str) -> Result<(), Error> {
        let node = self.place(name).node.take();
        node.unwrap_or_else(|| panic!("{name} is down")).shutdown().await
    }

    /// Partitions the nodes in `names` from all other nodes. Nodes on the same side can still reach
    /// each other. Earlier partitions remain in effect.
    pub fn partition(&self, names: &[&str]) {
        let others: Vec<&str> = self.names().filter(|name| !names.contains(name)).collect();
        self.network.cut(names, &others);
    }

    /// Removes all network partitions.
    pub fn heal(&self) {
        self.network.heal();
    }

    /// Returns the in-process network, for injecting other faults such as one-way partitions.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the names of all nodes, including nodes that are down.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.places.keys().map(String::as_str)
    }

    /// Returns a handle that sends requests through the node `name`.
    ///
    /// # Panics
    /// Panics if the node does not exist or is down.
    pub fn store(&self, name: &str) -> Store {
        let node = self.places.get(name).and_then(|place| place.node.as_ref());
        node.unwrap_or_else(|| panic!("node {name} is down or does not exist")).store()
    }

    /// Waits until the cluster has a leader that can reach a majority, and returns the leader's
    /// name.
    ///
    /// # Errors
    /// Returns [`Error::NotApplied`] if no node is running, or if no such leader is found within 30
    /// seconds.
    pub async fn leader(&self) -> Result<String, Error> {
        #[expect(clippy::disallowed_methods, reason = "the deadline of a test, not of a node")]
        let started = Instant::now();
        let mut last = Error::NotApplied { reason: "no node is up".into(), hint: None };
        while started.elapsed() < LIMIT {
            // Other nodes may report an outdated leader, so look for a node that reports itself as
            // the leader.
            let claims = first_success(self.stores().map(|(name, store)| async move {
                let own = name.to_owned();
                let leads = move |status: &Status| {
                    status.members.iter().any(|member| member.leader && member.id == own)
                };
                store.timeout(ATTEMPT).wait_until(leads).await.map(|_| (name, store))
            }));
            let claim = match claims.await {
                None => return Err(last),
                // A deposed leader may still report itself as the leader, so confirm its leadership
                // with a read, which requires a majority.
                Some(Ok((name, store))) => {
                    store.timeout(ATTEMPT).get("").await.map(|_| name.to_owned())
                }
                Some(Err(error)) => Err(error),
            };
            match claim {
                Ok(name) => return Ok(name),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Waits until every running node has applied all log entries that were committed before this
    /// call.
    ///
    /// # Errors
    /// Returns [`Error::NotApplied`] if there is no leader, or if a node does not catch up within
    /// 30 seconds.
    pub async fn caught_up(&self) -> Result<(), Error> {
        let leader = self.leader().await?;
        let commit = self.store(&leader).status().await?.commit;
        for (_, store) in self.stores() {
            store.timeout(LIMIT).wait_until(move |status| status.applied >= commit).await?;
        }
        Ok(())
    }

    fn stores(&self) -> impl Iterator<Item = (&str, Store)> {
        let up = |(name, place): (_, &TestNode)| Some((name, place.node.as_ref()?.store()));
        self.places.iter().map(|(name, place)| (name.as_str(), place)).filter_map(up)
    }

    fn place(&mut self, name: &str) -> &mut TestNode {
        self.places.get_mut(name).unwrap_or_else(|| panic!("there is no node {name}"))
    }

    fn builder(&self, name: &str) -> Builder {
        let disk = self.places.get(name).map(|place| place.disk.clone()).unwrap_or_default();
        let builder = Builder::new(name).memory(&disk).network(&self.network).pace(PACE);
        let others: Vec<&str> = self.names().filter(|other| *other != name).collect();
        let builder = if others.is_empty() { builder.bootstrap() } else { builder.join(others) };
        (self.change)(builder)
    }
}

/// Polls `futures` concurrently, and returns the first success, or the last error if all fail.
/// Returns `None` if `futures` is empty.
async fn first_success<T, E>(
    futures: impl Iterator<Item: Future<Output = Result<T, E>>>,
) -> Option<Result<T, E>> {
    let mut futures: Vec<_> = futures.map(Box::pin).collect();
    let mut last = None;
    poll_fn(|cx| {
        let mut success = None;
        futures.retain_mut(|future| match future.as_mut().poll(cx) {
            Poll::Pending => true,
            Poll::Ready(Ok(output)) => {
                success.get_or_insert(output);
                false
            }
            Poll::Ready(Err(error)) => {
                last = Some(error);
                false
            }
        });
        match success {
            Some(output) => Poll::Ready(Some(Ok(output))),
            None if futures.is_empty() => Poll::Ready(last.take().map(Err)),
            None => Poll::Pending,
        }
    })
    .await
}
