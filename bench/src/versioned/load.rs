//! Defines the workloads of the `versioned` benchmark. Each workload verifies the responses, so
//! that a server cannot score well by returning wrong results.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::grpc::{Client, Put, Range, RangeResponse, Responses, WatchResponse};
use crate::fault::{BenchError, Context};

/// About the size of a small object of Kubernetes.
const VALUE_BYTES: usize = 2048;
/// Kubernetes lists in pages of this many keys.
const PAGE_KEYS: u64 = 500;
const CALLERS: u64 = 50;
const CONNECTIONS: u64 = 5;
const PACE: Duration = Duration::from_millis(5);
const PREFIX_END: &str = "key;";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    Puts,
    PacedPuts,
    Gets,
    Pages,
}

impl Workload {
    pub(super) const ALL: [Self; 4] = [Self::Puts, Self::PacedPuts, Self::Gets, Self::Pages];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Puts => "put, 50 callers",
            Self::PacedPuts => "put, 200 a second",
            Self::Gets => "range of one key, 50 callers",
            Self::Pages => "range of 500 keys, 1 caller",
        }
    }

    /// Returns the number of calls for this workload, given that the fast workloads make `requests`
    /// calls.
    pub(super) fn calls(self, requests: u64) -> u64 {
        match self {
            Self::Puts | Self::Gets => requests,
            Self::PacedPuts => requests.div_ceil(20),
            Self::Pages => requests.div_ceil(200),
        }
    }

    /// Calls the node at `port`, and watches at `watch_port`. Returns the times from each put to
    /// its event.
    pub(super) async fn run(
        self,
        (port, watch_port): (u16, u16),
        calls: u64,
        keys: u64,
    ) -> Result<Vec<Duration>, BenchError> {
        let epoch = Instant::now();
        let watcher = if matches!(self, Self::Puts | Self::PacedPuts) {
            let events = Client::connect(watch_port).await?.watch(from(0, 0)).await?;
            Some(tokio::spawn(delays(events, calls, epoch)))
        } else {
            None
        };
        let callers = if matches!(self, Self::Puts | Self::Gets) { CALLERS } else { 1 };
        let mut tasks = JoinSet::new();
        for connection in 0..CONNECTIONS.min(callers) {
            let client = Client::connect(port).await?;
            for caller in (connection..callers).step_by(CONNECTIONS as usize) {
                let numbers = (caller..calls).step_by(callers as usize);
                tasks.spawn(self.call(client.clone(), numbers, keys, epoch));
            }
        }
        tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
        match watcher {
            Some(watcher) => watcher.await.context("the watcher")?,
            None => Ok(Vec::new()),
        }
    }

    async fn call(
        self,
        client: Client,
        numbers: impl Iterator<Item = u64>,
        keys: u64,
        epoch: Instant,
    ) -> Result<(), BenchError> {
        let mut pace = tokio::time::interval(PACE);
        for number in numbers {
            if self == Self::PacedPuts {
                pace.tick().await;
            }
            let first = if self == Self::Pages { number * PAGE_KEYS } else { number } % keys;
            let (range, expected) = match self {
                Self::Puts | Self::PacedPuts => {
                    let mut value = epoch.elapsed().as_secs_f64().to_le_bytes().to_vec();
                    value.resize(VALUE_BYTES, b'x');
                    client.call::<()>("KV/Put", &Put { key: key(first), value }).await?;
                    continue;
                }
                Self::Gets => (Range { key: key(first), ..Range::default() }, 1),
                Self::Pages => (from(first, PAGE_KEYS), PAGE_KEYS.min(keys - first)),
            };
            let found: RangeResponse = client.call("KV/Range", &range).await?;
            let whole = found.pairs.iter().filter(|pair| pair.value.len() == VALUE_BYTES).count();
            if whole as u64 != expected {
                return Err(BenchError::new(format!("{whole} values instead of {expected}")));
            }
        }
        Ok(())
    }
}

fn key(number: u64) -> String {
    format!("key:{number:012}")
}

fn from(first: u64, limit: u64) -> Range {
    Range { key: key(first), range_end: PREFIX_END.to_owned(), limit }
}

/// Waits for `count` events. Each value begins with the time at which it was sent.
async fn delays(
    mut events: Responses,
    count: u64,
    epoch: Instant,
) -> Result<Vec<Duration>, BenchError> {
    let mut delays = Vec::new();
    while (delays.len() as u64) < count {
        for event in events.next::<WatchResponse>().await?.events {
            let sent = event.pair.and_then(|pair| pair.value.first_chunk().copied());
            let sent = sent.ok_or_else(|| BenchError::new("an event has no value"))?;
            delays.push(epoch.elapsed() - Duration::from_secs_f64(f64::from_le_bytes(sent)));
        }
    }
    Ok(delays)
}
