//! Exports the metrics of the Redis front-end.

use std::collections::BTreeMap;

use quorate_api::command::Flags;
use quorate_api::figures::Kind;
use quorate_api::{CommandId, Figures, Histogram, Spec};

use crate::server::PerThreadServer;
use crate::{family, stats};

/// Returns the `family` label of a command's latency metric. Blocking commands get the label
/// `blocking`, because their waits would skew the latency of their family.
fn family_of(spec: &Spec) -> String {
    let waits =
        spec.flags.has(Flags::BLOCKING) || matches!(spec.id, CommandId::Wait | CommandId::Waitaof);
    if waits { "blocking".to_owned() } else { family::name(spec.family) }
}

/// Returns the `code` label for an error. Codes that scripts invent all become `other`.
fn code_of(word: &str) -> &str {
    if stats::is_built_in(word) { word } else { "other" }
}

impl PerThreadServer {
    /// Adds the Redis front-end's metrics to `figures`.
    pub fn describe(&self, figures: &mut Figures) {
        let stats = self.stats();
        figures.gauge("redis_connections", "Open Redis client connections.", stats.connections);
        figures.gauge(
            "redis_connections_max",
            "Maximum number of Redis client connections.",
            self.connections_max.get(),
        );
        figures.counter(
            "redis_connections_total",
            "Redis client connections accepted.",
            stats.connections_accepted,
        );
        figures.counter(
            "redis_connections_refused_total",
            "Redis client connections refused because the connection limit was reached.",
            stats.connections_refused,
        );
        figures.counter(
            "redis_received_bytes_total",
            "Bytes received from Redis clients.",
            stats.bytes_in,
        );
        figures.counter("redis_sent_bytes_total", "Bytes sent to Redis clients.", stats.bytes_out);
        figures.counter(
            "redis_slow_commands_total",
            "Commands added to the slow log.",
            self.shared.diagnostics.slow_log.lock().added,
        );

        if self.is_sharded.get() {
            self.describe_fronts(figures);
        }

        // Export these codes even at zero, because Prometheus misses the increase in a new series.
        let mut errors =
            BTreeMap::from(["CLUSTERDOWN", "OOM", "OVERLOADED", "UNKNOWN"].map(|it| (it, 0)));
        stats.errors.iter().for_each(|(word, n)| *errors.entry(code_of(word)).or_default() += n);
        figures.begin(
            "redis_errors_total",
            Kind::Counter,
            "Error replies, by error code (the first word of the reply).",
        );
        errors.into_iter().for_each(|(code, count)| figures.labelled(&[("code", code)], count));

        let mut families = BTreeMap::<_, Histogram>::new();
        for (spec, latencies) in self.counters.calls.latencies() {
            families.entry(family_of(spec)).or_default().merge(latencies);
        }
        figures.begin(
            "redis_request_duration_seconds",
            Kind::Histogram,
            "Time that clients waited for a reply, by command family.",
        );
        families.iter().for_each(|(family, all)| figures.durations(&[("family", family)], all));
    }

    fn describe_fronts(&self, figures: &mut Figures) {
        let fronts = self.fronts.borrow();
        figures.gauge(
            "front_threads",
            "Number of front threads. Only reported in a sharded cluster.",
            fronts.len(),
        );
        figures.gauge(
            "redis_front_connections",
            "Redis client connections that front threads currently serve.",
            fronts.iter().map(|front| front.connections.get()).sum::<usize>(),
        );
        figures.counter(
            "redis_connection_moves_total",
            "Moves of Redis client connections to or from a front thread.",
            self.moves.get(),
        );
    }
}
