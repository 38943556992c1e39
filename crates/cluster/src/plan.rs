//! Plans splits from the traffic that the nodes have observed (`docs/design/administration.md`).
//!
//! ```text
//!   Layouts ──► a Recorder on each node ──► Summary ──► Watched ──► Plan
//! ```

mod labels;
mod proposals;
mod recorder;
mod report;
mod rules;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::Status;
use quorate_api::namespace::Namespaces;
use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::shards::ShardMap;

use self::proposals::SplitThresholds;
pub use self::recorder::{ClientVisibility, Recorder};
use self::rules::RoutingRules;
pub use self::summary::Summary;
use crate::documents::binary::JsonBytes;
use crate::documents::plan::Plan;

/// The longest watch of traffic. Watching slows every request down.
pub const WATCH_MAX: Duration = Duration::from_secs(3600);

/// A planned change of the namespaces. The default value changes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NamespaceChange<'a> {
    /// The prefixes of the namespace, or none for the default namespace.
    pub prefixes: &'a [Prefix],
    /// True if the namespace will be spread by hash slots.
    pub spreads: bool,
}

/// The splits that a plan proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalFilter {
    /// Only the splits that can raise throughput, given the load and the CPU cores.
    Helpful,
    /// Every split that breaks no observed request.
    All,
}

/// The namespace layouts before and after a [`NamespaceChange`]. While a node observes its traffic,
/// it routes each request under both layouts to find the requests that would break.
#[derive(Clone, Debug)]
pub struct LayoutPair(RoutingRules);

/// The current namespaces, the future namespaces and the list of cache prefixes, as nodes exchange
/// them.
pub type EncodedLayouts = Box<[JsonBytes; 3]>;

impl LayoutPair {
    /// Applies `change` to the cluster's `map`.
    ///
    /// # Errors
    /// The change is impossible.
    pub fn new(
        map: &ShardMap,
        caches: PrefixSet,
        change: NamespaceChange<'_>,
    ) -> Result<Self, String> {
        let mut rules = RoutingRules::new(map, caches);
        let namespace = rules.separate(change.prefixes)?;
        if change.spreads {
            rules.future = rules.future.with_spread(namespace);
        }
        Ok(Self(rules))
    }

    /// Returns true if the cluster already has shards.
    pub fn is_sharded(&self) -> bool {
        self.0.is_sharded
    }

    /// Encodes the tables for another node.
    pub fn encode(&self) -> EncodedLayouts {
        let RoutingRules { current, future, caches, .. } = &self.0;
        let caches = Vec::from_iter(caches.iter().map(|(prefix, ())| prefix.clone()));
        let tables = [current.encode(), future.encode(), Prefix::encode_all(&caches)];
        Box::new(tables.map(|bytes| JsonBytes(bytes.into())))
    }

    /// Reads what [`LayoutPair::encode`] wrote.
    pub fn decode(is_sharded: bool, [current, future, caches]: &[JsonBytes; 3]) -> Option<Self> {
        let caches = Prefix::decode_all(&caches.0)?.into_iter().map(|prefix| (prefix, ()));
        Some(Self(RoutingRules {
            is_sharded,
            current: Namespaces::decode(&current.0)?,
            future: Namespaces::decode(&future.0)?,
            caches: PrefixSet::new(caches)?,
        }))
    }

    /// Returns the observer for the requests of one node.
    pub fn into_recorder(self, visibility: ClientVisibility) -> Recorder {
        Recorder::new(self.0, visibility)
    }
}

/// The traffic that all nodes have observed during one watch.
#[derive(Debug)]
pub struct ObservedTraffic {
    labels: labels::PrefixTable,
    duration: Duration,
    summary: Summary,
    /// The members whose traffic is missing, each with the reason.
    pub unwatched: BTreeMap<String, String>,
}

impl ObservedTraffic {
    /// Starts the result of a watch that lasts for `duration`.
    pub fn new(layouts: &LayoutPair, duration: Duration) -> Self {
        let labels = layouts.0.labels();
        Self { labels, duration, summary: Summary::default(), unwatched: BTreeMap::new() }
    }

    /// Adds the summary of one node.
    pub fn add(&mut self, summary: Summary) {
        self.summary.merge(&self.labels, summary);
    }

    /// Reports the requests that the watched change would break.
    pub fn check(&self) -> Plan {
        report::plan(self, &[])
    }

    /// Proposes splits of the cluster whose root group has `status`.
    pub fn propose(&mut self, status: &Status, selection: ProposalFilter) -> Plan {
        let benefit = match selection {
            ProposalFilter::All => SplitThresholds::ANY,
            ProposalFilter::Helpful => {
                let shards_max = self.summary.cores.map(|cores| shards_for_cores(status, cores));
                SplitThresholds::new(self.duration, shards_max)
            }
        };
        let map = status.layout.as_ref().map(|layout| layout.map.clone()).unwrap_or_default();
        let groups = proposals::propose(&mut self.summary, &self.labels, &map, benefit);
        report::plan(self, &groups)
    }
}

/// Returns the shard count at which each node would store one replica per CPU core, given `cores`
/// cores per node. Until the shards are first balanced, every node stores every shard.
fn shards_for_cores(status: &Status, cores: usize) -> usize {
    let placement = status.layout.iter().flat_map(|layout| &layout.placement);
    let nodes = BTreeSet::from_iter(placement.clone().flatten()).len();
    let replicas = placement.map(Vec::len).max().unwrap_or(0);
    (cores * nodes).checked_div(replicas).unwrap_or(cores)
}
