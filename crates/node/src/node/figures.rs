//! Exports the node's metrics that are not derived from its [`Status`], such as latency histograms
//! and the resource usage of the process.

mod load;

use std::time::Duration;

use quorate_api::backup::History;
use quorate_api::figures::{
    ALWAYS_PRIMARY, APPLY, CLOCK_AHEAD, COMMIT, DIRECT_ROUTING, DISK_DELAY, FSYNC, Kind,
    ROUND_TRIP, seconds,
};
use quorate_api::{Figures, Histogram, Status};
use quorate_env::{CpuLoad, Usage};

use crate::driver::Driver;
use crate::node::Node;

/// Latency histograms for the stages of a member's writes: log fsync, commit and apply.
#[derive(Debug, Default)]
pub struct WriteLatencies {
    fsync: Histogram,
    commit: Histogram,
    apply: Histogram,
}

impl WriteLatencies {
    /// Adds the samples in `other` to these histograms, to aggregate several members of one node.
    pub fn merge(&self, other: &Self) {
        self.fsync.merge(&other.fsync);
        self.commit.merge(&other.commit);
        self.apply.merge(&other.apply);
    }
}

impl Node {
    /// Returns the write latency histograms that this member has recorded since it started.
    pub fn durations(&self) -> WriteLatencies {
        let Driver { replica, volume, .. } = &*self.driver.borrow();
        let (commit, apply) = (replica.timings().commit.clone(), replica.timings().apply.clone());
        WriteLatencies { fsync: volume.fsyncs.clone(), commit, apply }
    }

    /// Builds the node's metrics from `status` and `durations`. In a sharded cluster, the caller
    /// passes values that are aggregated over the root group and this node's shard replicas.
    pub fn figures_with(&self, status: &Status, durations: &WriteLatencies) -> Figures {
        let driver = self.driver.borrow();
        let mut figures = Figures::of(status, driver.local.config.version);
        describe(&driver, durations, &mut figures);
        figures
    }
}

fn describe(driver: &Driver, durations: &WriteLatencies, figures: &mut Figures) {
    let Driver { replica, volume, health, local, .. } = driver;
    figures.histogram(FSYNC, "Duration of an fsync of the Raft log.", &durations.fsync);
    figures.histogram(
        COMMIT,
        "Time from proposing or forwarding a batch of writes until it is applied on this node.",
        &durations.commit,
    );
    figures.histogram(
        APPLY,
        "Time that the node's main thread spent applying a log entry.",
        &durations.apply,
    );
    figures.begin(
        ROUND_TRIP,
        Kind::Histogram,
        "Round-trip time to the member, measured once per second.",
    );
    for (node, member) in replica.members().iter() {
        if let Some(histogram) = health.round_trips.by_member.get(&node) {
            figures.durations(&[("member", &member.name)], histogram);
        }
    }
    gossip(driver, figures);
    presentations(driver, figures);
    figures.gauge_if_known(
        "disk_free_bytes",
        "Free space on the volume of the data directory.",
        volume.free_bytes,
    );
    figures.gauge_if_known(
        "last_backup_timestamp_seconds",
        "Unix time of this node's latest backup: when it last sent a complete backup to a client \
         (since startup), or when it started the last successful scheduled backup.",
        driver.backed_up_ms.max(scheduled_ms(driver)).map(|ms| ms / 1000),
    );
    load::describe(&local.config.ledger, &local.config.buffers, local.now().0, figures);
    versioned(driver, figures);
    process(local.env.tasks.usage().as_ref(), figures);
    cpu_load(local.env.tasks.cpu_load(), figures);
}

fn versioned(Driver { replica, watchers, history, .. }: &Driver, figures: &mut Figures) {
    let state = replica.keyspace().versioned();
    figures.gauge("versioned_keys", "Number of versioned keys.", state.keys);
    figures.gauge(
        "versioned_revision",
        "Current revision of the versioned keys on this node.",
        state.revision,
    );
    figures.gauge(
        "versioned_compacted_revision",
        "The oldest revision that can be read and watched.",
        state.compacted,
    );
    figures.gauge("versioned_leases", "Number of leases for versioned keys.", state.leases);
    figures.gauge(
        "versioned_history_bytes",
        "Size of the history of versioned keys.",
        state.history_bytes,
    );
    history.describe(figures);
    watchers.describe(figures);
}

/// Returns the start time (Unix milliseconds) of the cluster's last successful scheduled backup, if
/// this node created that backup.
fn scheduled_ms(Driver { replica, local, .. }: &Driver) -> Option<u64> {
    let (_, record) = replica.keyspace().backups();
    let last = History::of(&local.identity.cluster.to_string(), record).last?;
    (last.by == local.identity.name).then_some(last.at_ms)
}

/// Adds the clock offset and disk latency of each other member, based on its recent gossip
/// messages.
fn gossip(Driver { replica, health, local, .. }: &Driver, figures: &mut Figures) {
    let (now, wall_ms) = (local.boottime(), local.env.clock.wall_ms());
    let heard = Vec::from_iter(replica.members().iter().filter_map(|(node, member)| {
        let ahead_ms = health.gossip.clock_ahead_ms(node, now, wall_ms)?;
        let delay = Duration::from_millis(health.gossip.disk(node).encode());
        Some(([("member", member.name.as_str())], ahead_ms, delay))
    }));
    figures.begin(
        CLOCK_AHEAD,
        Kind::Gauge,
        "How far the member's wall clock is ahead of this node's clock, minus the one-way network \
         delay.",
    );
    for (labels, ahead_ms, _) in &heard {
        let sign = if *ahead_ms < 0 { "-" } else { "" };
        let ahead = seconds(Duration::from_millis(ahead_ms.unsigned_abs()));
        figures.labelled(labels, format_args!("{sign}{ahead}"));
    }
    figures.begin(
        DISK_DELAY,
        Kind::Gauge,
        "Duration of the member's slowest log write in the last few seconds; at least 0.5 if its \
         disk is degraded, and 3600 if its disk is full.",
    );
    heard.iter().for_each(|(labels, _, delay)| figures.labelled(labels, seconds(*delay)));
}

/// Adds each member's settings that determine the topology advertised to its clients.
fn presentations(Driver { replica, health, local, .. }: &Driver, figures: &mut Figures) {
    let own = crate::context::presentation::of_node(&local.config, replica);
    let known = Vec::from_iter(replica.members().iter().filter_map(|(node, member)| {
        let reported = health.gossip.machines.presentations.get(&node);
        let presentation = if node == replica.node() { own } else { *reported? };
        Some(([("member", member.name.as_str())], presentation))
    }));
    figures.begin(ALWAYS_PRIMARY, Kind::Gauge, "1 if the member uses always-primary.");
    for (labels, presentation) in &known {
        figures.labelled(labels, u8::from(presentation.is_always_primary));
    }
    figures.begin(DIRECT_ROUTING, Kind::Gauge, "1 if the member uses cluster-direct-routing.");
    for (labels, presentation) in &known {
        figures.labelled(labels, u8::from(presentation.has_direct_routing));
    }
}

fn process(usage: Option<&Usage>, figures: &mut Figures) {
    figures.begin(
        "process_cpu_seconds_total",
        Kind::Counter,
        "User and system CPU time used by the process.",
    );
    if let Some(usage) = usage {
        figures.labelled(&[], seconds(usage.cpu.user + usage.cpu.system));
    }
    figures.gauge_if_known(
        "process_resident_memory_bytes",
        "Resident memory size of the process.",
        usage.map(|usage| usage.resident_bytes),
    );
    figures.gauge_if_known(
        "process_open_fds",
        "Open file descriptors, including connections. Requires Linux 6.2 or later.",
        usage.and_then(|usage| usage.open_files),
    );
    figures.gauge_if_known(
        "process_max_fds",
        "Maximum number of open file descriptors.",
        usage.and_then(|usage| usage.open_files_max),
    );
}

/// Adds the recent CPU utilization. The values stay current because the node collects its metrics
/// every second for `/v1/history`.
fn cpu_load(load: Option<CpuLoad>, figures: &mut Figures) {
    figures.gauge_if_known(
        "process_cpu_percent",
        "CPU usage of the process in the last few seconds, as a percentage of its available cores.",
        load.as_ref().map(|load| load.process_percent),
    );
    let threads = load.unwrap_or_default().threads;
    figures.begin(
        "thread_running_percent",
        Kind::Gauge,
        "Percentage of the last few seconds during which the thread ran. Reported for the main, \
         front, I/O and shard threads.",
    );
    for thread in &threads {
        figures.labelled(&[("thread", thread.name.as_str())], thread.running_percent);
    }
    figures.begin(
        "thread_waiting_percent",
        Kind::Gauge,
        "Percentage of the last few seconds during which the thread waited for a CPU core.",
    );
    for thread in &threads {
        figures.labelled(&[("thread", thread.name.as_str())], thread.waiting_percent);
    }
}
