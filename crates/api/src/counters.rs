//! Defines how each counter in [`Status`] is summed over shards and reported in metrics and INFO.
//!
//! To add a counter, add a field to [`Status`], set it where the status is built, and add a row to
//! the table. The code that increments a counter never uses the table.

use crate::Status;

/// Order matters: metrics and INFO list the counters of a category in this order.
pub(crate) const COUNTERS: &[Counter] = &[
    Counter::summed(Category::Engine, |it| it.cold_reads, |it| &mut it.cold_reads)
        .metric("cold_reads_total", "Reads that had to wait for the disk."),
    Counter::summed(Category::Engine, |it| it.script_reruns, |it| &mut it.script_reruns).metric(
        "script_reruns_total",
        "Scripts that were restarted on a worker thread because they ran too long for the event \
         loop or needed disk reads.",
    ),
    Counter::summed(Category::Engine, |it| it.engine_flushes, |it| &mut it.engine_flushes)
        .metric("engine_flushes_total", "Flushes of the disk engine."),
    Counter::summed(
        Category::Engine,
        |it| it.engine_waited_reads,
        |it| &mut it.engine_waited_reads,
    )
    .metric("engine_waited_reads_total", "Disk reads that blocked the event loop."),
    Counter::per_group(Category::Elections, |it| it.elections_won)
        .metric("elections_won_total", "Elections won.")
        .info("elections_won"),
    Counter::per_group(Category::Consensus, |it| it.entries)
        .metric("entries_applied_total", "Log entries applied.")
        .info("entries"),
    Counter::per_group(Category::Consensus, |it| it.read_rounds)
        .metric("read_rounds_total", "ReadIndex rounds started for linearizable reads.")
        .info("read_rounds"),
    Counter::summed(Category::Log, |it| it.fsyncs, |it| &mut it.fsyncs)
        .metric("log_fsyncs_total", "Fsyncs of the log.")
        .info("fsyncs"),
    Counter::summed(Category::Snapshots, |it| it.snapshots_made, |it| &mut it.snapshots_made)
        .metric("snapshots_made_total", "Snapshots created.")
        .info("snapshots_made"),
    Counter::summed(Category::Snapshots, |it| it.snapshots_sent, |it| &mut it.snapshots_sent),
    Counter::summed(
        Category::Snapshots,
        |it| it.snapshots_installed,
        |it| &mut it.snapshots_installed,
    )
    .metric("snapshots_installed_total", "Snapshots received from a leader.")
    .info("snapshots_installed"),
    Counter::per_group(Category::Snapshots, |it| it.scrubs)
        .metric("scrubs_total", "Scrubs, which read all data to detect corruption.")
        .info("scrubs"),
    Counter::summed(Category::Commands, |it| it.writes, |it| &mut it.writes)
        .metric("writes_total", "Write commands applied.")
        .shard_metric("shard_writes_total", "Write commands applied in each shard.")
        .info("writes"),
    Counter::summed(Category::Commands, |it| it.reads, |it| &mut it.reads)
        .metric("reads_total", "Read commands served.")
        .shard_metric("shard_reads_total", "Read commands served by each shard.")
        .info("reads"),
    Counter::summed(Category::Commands, |it| it.forwarded, |it| &mut it.forwarded)
        .metric("forwarded_total", "Commands forwarded to the leader.")
        .info("forwarded"),
    Counter::summed(Category::Keys, |it| it.expired_keys, |it| &mut it.expired_keys)
        .metric("expired_keys_total", "Keys that have expired.")
        .shard_metric("shard_expired_keys_total", "Keys that have expired in each shard.")
        .info("expired_keys"),
    Counter::summed(Category::Keys, |it| it.evicted_keys, |it| &mut it.evicted_keys)
        .metric("evicted_keys_total", "Keys that were evicted at the memory limit.")
        .shard_metric("shard_evicted_keys_total", "Keys that were evicted in each shard.")
        .info("evicted_keys"),
    Counter::summed(Category::Keys, |it| it.keyspace_hits, |it| &mut it.keyspace_hits)
        .metric("keyspace_hits_total", "Reads that found their key.")
        .info("keyspace_hits"),
    Counter::summed(Category::Keys, |it| it.keyspace_misses, |it| &mut it.keyspace_misses)
        .metric("keyspace_misses_total", "Reads that did not find their key.")
        .info("keyspace_misses"),
    Counter::summed(Category::Memory, |it| it.lazily_freed, |it| &mut it.lazily_freed)
        .info("lazyfreed_objects"),
];

/// A set of counters that are listed together in metrics and in INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// Disk access and other slow work. Reported only as metrics.
    Engine,
    /// Raft elections.
    Elections,
    /// Raft entries and read rounds.
    Consensus,
    /// Writes to the log.
    Log,
    /// Snapshots and scrubs.
    Snapshots,
    /// Client commands.
    Commands,
    /// Key lookups and removals.
    Keys,
    /// Memory reclamation. Reported only in INFO.
    Memory,
}

impl Category {
    /// The counters in this category, in output order.
    pub fn counters(self) -> impl Iterator<Item = &'static Counter> {
        COUNTERS.iter().filter(move |counter| counter.category == self)
    }
}

/// The name and help text of a metric.
type Metric = (&'static str, &'static str);
type Getter = fn(&Status) -> u64;
type FieldMut = fn(&mut Status) -> &mut u64;

/// The definition of one counter.
#[derive(Clone, Copy, Debug)]
pub struct Counter {
    category: Category,
    read: Getter,
    /// The field that accumulates the node's total. `None` for a per-group counter.
    sum: Option<FieldMut>,
    pub(crate) metric: Option<Metric>,
    /// The metric that reports each shard's part of the node's total. Its name differs from that of
    /// `metric`, so that a Prometheus sum does not count both the parts and the total.
    pub(crate) shard_metric: Option<Metric>,
    /// The name of the INFO field.
    pub info: Option<&'static str>,
}

impl Counter {
    /// A counter that is meaningless as a sum. Its metric has one sample per Raft group.
    const fn per_group(category: Category, read: Getter) -> Self {
        Self { category, read, sum: None, metric: None, shard_metric: None, info: None }
    }

    /// A counter that a node reports as the sum over its Raft groups.
    const fn summed(category: Category, read: Getter, sum: FieldMut) -> Self {
        Self { sum: Some(sum), ..Self::per_group(category, read) }
    }

    const fn metric(self, name: &'static str, help: &'static str) -> Self {
        Self { metric: Some((name, help)), ..self }
    }

    const fn shard_metric(self, name: &'static str, help: &'static str) -> Self {
        Self { shard_metric: Some((name, help)), ..self }
    }

    const fn info(self, name: &'static str) -> Self {
        Self { info: Some(name), ..self }
    }

    /// Reads the counter from `status`.
    pub fn value(&self, status: &Status) -> u64 {
        (self.read)(status)
    }

    /// The metric that gets a sample for each shard, if there is one.
    pub(crate) fn metric_with_shard_label(&self) -> Option<Metric> {
        if self.sum.is_some() { self.shard_metric } else { self.metric }
    }
}

/// Adds the counters of `member` to `total`, except for the per-group counters.
///
/// Counters must never decrease, so a node's total must also include the shard replicas that have
/// been removed from the node.
pub fn add_counters(total: &mut Status, member: &Status) {
    for counter in COUNTERS {
        if let Some(sum) = counter.sum {
            *sum(total) += counter.value(member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summing_two_statuses_adds_each_counter_exactly_once() {
        for counter in COUNTERS {
            let Some(field) = counter.sum else { continue };
            let mut member = Status::default();
            *field(&mut member) = 3;
            let mut total = member.clone();
            add_counters(&mut total, &member);
            assert_eq!(counter.value(&total), 6, "{counter:?}");
        }
    }
}
