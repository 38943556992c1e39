//! Records the old clusters that this cluster has replaced through a take-over
//! (`docs/design/membership.md`).
//!
//! `quorate recover --take-over` writes the record, and log entries never change it. The record
//! contains the ID of the cluster for which it is valid. If a plain recovery or a restore copies
//! the state into another cluster, that cluster therefore does not stop the nodes of the old
//! clusters.

use bytes::Bytes;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_consensus::peers::ClusterId;

/// The key of the system record.
pub(crate) const RECORD: &[u8] = b"taken-over";
const FORMAT: u8 = 1;
/// How many replaced clusters are recorded. Each failover and each failback adds one.
const CLUSTERS_MAX: usize = 8;

/// A cluster that was taken over, and must stop serving clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenOverCluster {
    /// The old cluster's ID.
    pub cluster: ClusterId,
    /// When the replacement took over the old cluster, in Unix milliseconds.
    pub at_ms: u64,
    /// The peer addresses of its members.
    pub addrs: Vec<String>,
}

/// The system record that lists the clusters that were taken over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplacedClusters {
    by: ClusterId,
    /// The old clusters, newest first.
    clusters: Vec<TakenOverCluster>,
}

impl ReplacedClusters {
    /// The clusters that `cluster` has taken over.
    pub fn by(&self, cluster: ClusterId) -> &[TakenOverCluster] {
        if self.by == cluster { &self.clusters } else { &[] }
    }

    /// Returns the record for cluster `by`, which takes over `old`. It includes the clusters that
    /// `old` took over, because they may still come back.
    #[must_use]
    pub fn continued(&self, old: TakenOverCluster, by: ClusterId) -> Self {
        let earlier = self.by(old.cluster).iter().cloned();
        Self { by, clusters: std::iter::once(old).chain(earlier).take(CLUSTERS_MAX).collect() }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        put_varint(&mut out, self.by.0);
        put_varint(&mut out, self.clusters.len() as u64);
        for old in &self.clusters {
            put_varint(&mut out, old.cluster.0);
            put_varint(&mut out, old.at_ms);
            put_varint(&mut out, old.addrs.len() as u64);
            old.addrs.iter().for_each(|addr| put_bytes(&mut out, addr.as_bytes()));
        }
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        let format = reader.u8()?;
        if format != FORMAT {
            return Err(DecodeError::Tag(format.into()));
        }
        let mut record = Self { by: ClusterId(reader.varint()?), clusters: Vec::new() };
        for _ in 0..reader.count(3)? {
            let (cluster, at_ms) = (ClusterId(reader.varint()?), reader.varint()?);
            let addrs = (0..reader.count(1)?).map(|_| reader.text()).collect::<Result<_, _>>()?;
            record.clusters.push(TakenOverCluster { cluster, at_ms, addrs });
        }
        reader.end()?;
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(record: &ReplacedClusters, old: u64, by: u64) -> ReplacedClusters {
        let old =
            TakenOverCluster { cluster: ClusterId(old), at_ms: 100, addrs: vec!["a".to_owned()] };
        record.continued(old, ClusterId(by))
    }

    fn ids(record: &ReplacedClusters, by: u64) -> Vec<u64> {
        record.by(ClusterId(by)).iter().map(|old| old.cluster.0).collect()
    }

    #[test]
    fn the_bytes_of_the_record_are_fixed_and_come_back() {
        let record = step(&ReplacedClusters::default(), 5, 7);
        assert_eq!(record.encode().as_ref(), [1, 7, 1, 5, 100, 1, 1, b'a']);
        assert_eq!(ReplacedClusters::decode(record.encode()), Ok(record));
    }

    #[test]
    fn the_record_keeps_the_last_eight_replaced_clusters_and_a_copy_inherits_none() {
        let record =
            (1..=10).fold(ReplacedClusters::default(), |record, old| step(&record, old, old + 1));
        assert_eq!(ids(&record, 11), [10, 9, 8, 7, 6, 5, 4, 3]);
        assert!(ids(&record, 50).is_empty());
        assert_eq!(ids(&step(&record, 50, 51), 51), [50]);
    }
}
