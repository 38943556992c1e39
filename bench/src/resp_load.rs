//! Generates the RESP load that redis-benchmark cannot: writes that wait with WAITAOF, and commands
//! on given keys of a cluster. As in redis-benchmark, an event loop serves many connections.

pub(crate) mod connection;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::case::Workload;
use crate::fault::{BenchError, Context};
use crate::random::Random;
use crate::redis_benchmark::{self, Load, LoadResult};
use crate::resp::{self, VALUE_BYTES};
use connection::{Connection, Credentials, Reply};

/// The pipeline depth for work that is not measured.
const BATCH: usize = 500;
/// Stands for the key among the words of a [`Request`].
const KEY: &str = "<key>";

/// A command that is sent for many keys.
#[derive(Clone)]
pub(crate) struct Request {
    words: Vec<String>,
    /// If set, each pipeline ends with a WAITAOF for the primary and this many replicas.
    waitaof: Option<u32>,
}

impl Request {
    pub(crate) fn on_key(name: &str) -> Self {
        Self { words: vec![name.to_owned(), KEY.to_owned()], waitaof: None }
    }

    pub(crate) fn set(waitaof: Option<u32>) -> Self {
        Self { waitaof, ..Self::on_key("SET").with(&"x".repeat(VALUE_BYTES)) }
    }

    pub(crate) fn with(mut self, argument: &str) -> Self {
        self.words.push(argument.to_owned());
        self
    }

    /// Sends one pipeline, and returns its replies.
    pub(crate) async fn send(
        &self,
        connection: &mut Connection,
        keys: impl IntoIterator<Item = &String>,
    ) -> Result<Vec<Reply>, BenchError> {
        for key in keys {
            let words = self.words.iter().map(|word| if word == KEY { key } else { word });
            connection.queue(&Vec::from_iter(words.map(String::as_str)))?;
        }
        if let Some(replicas) = self.waitaof {
            // With WAITAOF alone, a replica of Valkey acknowledges before its fsync, and next
            // reports up to a second later. After WAIT, WAITAOF requests a second acknowledgement.
            connection.queue(&["WAIT", &replicas.to_string(), "0"])?;
            // Without a timeout, every reply other than an error confirms the fsyncs.
            connection.queue(&["WAITAOF", "1", &replicas.to_string(), "0"])?;
            return connection.exchange().await.context("write with WAITAOF");
        }
        connection.exchange().await
    }

    /// Sends the command once for every key.
    pub(crate) async fn send_to_all(
        &self,
        partitions: &[Partition],
        credentials: &Credentials,
    ) -> Result<(), BenchError> {
        for Partition { address, keys } in partitions {
            let mut connection = Connection::open(*address, credentials).await?;
            for batch in keys.chunks(BATCH) {
                check(self.send(&mut connection, batch).await?).context(address)?;
            }
        }
        Ok(())
    }
}

/// Rejects errors and nulls, so that a server cannot score well by doing no work.
pub(crate) fn check(replies: Vec<Reply>) -> Result<(), BenchError> {
    for reply in replies {
        if reply.map_err(BenchError::new)?.is_empty() {
            return Err(BenchError::new("a key of the benchmark has disappeared"));
        }
    }
    Ok(())
}

/// The keys that one node serves. There is at least one key.
#[derive(Clone)]
pub(crate) struct Partition {
    pub(crate) address: SocketAddr,
    pub(crate) keys: Arc<[String]>,
}

/// Groups `keys` by the node that serves them, according to the redirections of one primary.
pub(crate) async fn locate(
    primary: &mut Connection,
    keys: &[String],
) -> Result<Vec<Partition>, BenchError> {
    let own = primary.address.to_string();
    let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for batch in keys.chunks(BATCH) {
        let replies = Request::on_key("EXISTS").send(primary, batch).await?;
        for (key, reply) in batch.iter().zip(replies) {
            let owner = match &reply {
                Ok(_) => &own,
                Err(error) => match Vec::from_iter(error.split(' '))[..] {
                    ["MOVED", _, owner] => owner,
                    _ => return Err(BenchError::new(format!("EXISTS on {own}: {error}"))),
                },
            };
            owners.entry(owner.to_owned()).or_default().push(key.clone());
        }
    }
    let owners = owners.into_iter();
    owners
        .map(|(owner, keys)| Ok(Partition { address: resolve(&owner)?, keys: keys.into() }))
        .collect()
}

/// Prefers IPv4 if a name has both kinds of addresses, because most servers listen there.
pub(crate) fn resolve(address: &str) -> Result<SocketAddr, BenchError> {
    let found =
        address.to_socket_addrs().context(format_args!("resolve {address:?} as HOST:PORT"))?;
    found
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or_else(|| BenchError::new(format!("{address:?} has no address")))
}

pub(crate) fn runtime() -> Result<Runtime, BenchError> {
    Builder::new_current_thread().enable_all().build().context("start an event loop")
}

/// A run, which ends after `requests` or after `duration`, whichever comes first.
#[derive(Clone, Copy)]
pub(crate) struct RunLimit {
    pub(crate) connections: usize,
    pub(crate) pipeline: usize,
    pub(crate) threads: usize,
    pub(crate) requests: u64,
    pub(crate) duration: Duration,
}

impl RunLimit {
    /// The run that redis-benchmark would perform for `load`.
    pub(crate) fn of(Load { connections, pipeline, requests, .. }: Load) -> Self {
        Self { connections, pipeline, threads: 1, requests, duration: Duration::MAX }
    }

    /// Distributes the connections evenly over `partitions`. Connecting is not measured.
    pub(crate) fn measure(
        self,
        request: &Request,
        partitions: &[Partition],
        credentials: &Credentials,
    ) -> Result<LoadResult, BenchError> {
        let claimed = Arc::new(AtomicU64::new(0));
        let mut loops = Vec::new();
        for first in 0..self.threads.min(self.connections) {
            let (runtime, mut clients) = (runtime()?, Vec::new());
            for number in (first..self.connections).step_by(self.threads) {
                let Partition { address, keys } = partitions[number % partitions.len()].clone();
                let connection = runtime.block_on(Connection::open(address, credentials))?;
                let random = Random::new(number as u64);
                clients.push(self.drive(
                    connection,
                    request.clone(),
                    keys,
                    random,
                    Arc::clone(&claimed),
                ));
            }
            loops.push(move || {
                runtime.block_on(async { JoinSet::from_iter(clients).join_all().await })
            });
        }
        let start = Instant::now();
        let threads = Vec::from_iter(loops.into_iter().map(thread::spawn));
        // All threads end before an error is returned, so that no write follows the cleanup.
        let results = Vec::from_iter(threads.into_iter().map(thread::JoinHandle::join));
        let (wall, mut latencies) = (start.elapsed(), Vec::new());
        for clients in results {
            for client in clients.map_err(|_| BenchError::new("a load thread panicked"))? {
                latencies.extend(client?);
            }
        }
        Ok(LoadResult::of(claimed.load(Ordering::Relaxed).min(self.requests), wall, latencies))
    }

    /// Returns the latency of each pipeline. `claimed` counts the requests of all connections.
    async fn drive(
        self,
        mut connection: Connection,
        request: Request,
        keys: Arc<[String]>,
        mut random: Random,
        claimed: Arc<AtomicU64>,
    ) -> Result<Vec<Duration>, BenchError> {
        let (start, depth, mut latencies) = (Instant::now(), self.pipeline as u64, Vec::new());
        while start.elapsed() < self.duration {
            let left = self.requests.saturating_sub(claimed.fetch_add(depth, Ordering::Relaxed));
            if left == 0 {
                break;
            }
            let key = |_| &keys[random.below(keys.len() as u64) as usize];
            let batch = Vec::from_iter((0..left.min(depth)).map(key));
            let sent = Instant::now();
            let replies = request.send(&mut connection, batch).await?;
            latencies.push(sent.elapsed());
            check(replies).context(connection.address)?;
        }
        Ok(latencies)
    }
}

/// Runs `load` with clients that wait until two of three servers have fsynced, as Quorate does.
pub(crate) fn run_with_waitaof(load: Load) -> Result<LoadResult, BenchError> {
    let waitaof = Some(1);
    let (request, keys) = match load.work {
        Workload::Set => (Request::set(waitaof), (0..load.keys).map(resp::key).collect()),
        Workload::Limit => {
            let mut words = redis_benchmark::command(load)?;
            let pattern = std::mem::replace(&mut words[3], KEY.to_owned());
            let key = |number| pattern.replace(redis_benchmark::RANDOM, &format!("{number:012}"));
            (Request { words, waitaof }, (0..load.keys).map(key).collect())
        }
        _ => return Err(BenchError::new("only SET and EVALSHA are measured with WAITAOF")),
    };
    let partition = Partition { address: (Ipv4Addr::LOCALHOST, load.port).into(), keys };
    RunLimit::of(load).measure(&request, &[partition], &Credentials::default())
}
