//! Exports metrics under etcd's names, so that existing etcd alerts and dashboards work. Metrics
//! that would have a different meaning in Quorate are omitted, because alerts on them would mislead
//! operators.

use quorate_api::figures::{FSYNC, Kind, ROUND_TRIP, Value};
use quorate_api::status::Role;
use quorate_api::{Figures, Status};

use super::Stats;
use crate::method::Method;
use crate::status::Code;
use crate::{ETCD_CLUSTER_VERSION, ETCD_VERSION};

/// Pairs of an etcd metric name and the equivalent Quorate name. The label `member` becomes `To`.
const SAME: [(&str, &str); 12] = [
    ("etcd_server_proposals_committed_total", "commit_index"),
    ("etcd_server_proposals_applied_total", "applied_index"),
    ("etcd_disk_wal_fsync_duration_seconds", FSYNC),
    ("etcd_network_peer_round_trip_time_seconds", ROUND_TRIP),
    ("etcd_debugging_mvcc_keys_total", "versioned_keys"),
    ("etcd_debugging_mvcc_current_revision", "versioned_revision"),
    ("etcd_debugging_mvcc_compact_revision", "versioned_compacted_revision"),
    ("etcd_debugging_mvcc_watcher_total", "versioned_watchers"),
    ("process_cpu_seconds_total", "process_cpu_seconds_total"),
    ("process_resident_memory_bytes", "process_resident_memory_bytes"),
    ("process_open_fds", "process_open_fds"),
    ("process_max_fds", "process_max_fds"),
];

pub(super) fn of(status: &Status, own: &Figures, stats: &Stats) -> Figures {
    let mut aliases = Figures::default();
    server(&mut aliases, status);
    size(&mut aliases, status, own);
    for (alias, name) in SAME {
        let Some(figure) = own.all().iter().find(|figure| figure.name == name) else { continue };
        aliases.begin(alias, figure.kind, figure.help);
        for (labels, value) in &figure.samples {
            let labels = Vec::from_iter(labels.iter().map(|(_, member)| ("To", member.as_str())));
            match value {
                Value::Number(number) => aliases.labelled(&labels, number),
                Value::Durations(histogram) => aliases.durations(&labels, histogram),
            }
        }
    }
    traffic(&mut aliases, stats);
    calls(&mut aliases, stats);
    aliases
}

fn server(aliases: &mut Figures, status: &Status) {
    let has_leader = status.leader != 0 && !status.is_cut_off;
    for (name, help, is_so) in [
        ("etcd_server_has_leader", "1 if this node can reach a leader.", has_leader),
        ("etcd_server_is_leader", "1 if this node is the leader.", status.role == Role::Leader),
        ("etcd_server_is_learner", "1 if this node is a learner.", status.role == Role::Learner),
    ] {
        aliases.gauge(name, help, u8::from(is_so));
    }
    let help = "Leader changes that this node has seen.";
    aliases.counter("etcd_server_leader_changes_seen_total", help, status.leader_changes);
    let help = "Always 1. The label contains the etcd version that this node reports.";
    aliases.begin("etcd_server_version", Kind::Gauge, help);
    aliases.labelled(&[("server_version", ETCD_VERSION)], 1);
    aliases.begin("etcd_cluster_version", Kind::Gauge, help);
    aliases.labelled(&[("cluster_version", ETCD_CLUSTER_VERSION.trim_end_matches(".0"))], 1);
}

fn size(aliases: &mut Figures, status: &Status, own: &Figures) {
    let bytes = status.data_bytes();
    let help = "Size of the data in memory or, with the disk engine, in the engine's files.";
    aliases.gauge("etcd_mvcc_db_total_size_in_bytes", help, bytes);
    let help = "Equal to the total data size, because space is freed without defragmentation.";
    aliases.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", help, bytes);
    let quota = match status.engine {
        // Report no quota for a cache, which is always at its limit but still accepts writes.
        "memory" => (!status.can_evict()).then_some(status.max_memory_bytes),
        _ => own.sum("disk_free_bytes").map(|free| free + bytes),
    };
    let help = "Data size at which writes are refused: the memory limit or, with the disk engine, \
                the current size plus free disk space.";
    aliases.gauge_if_known("etcd_server_quota_backend_bytes", help, quota);
}

fn traffic(aliases: &mut Figures, stats: &Stats) {
    let help = "Writes from etcd clients that failed without a result from the cluster.";
    aliases.counter("etcd_server_proposals_failed_total", help, stats.failed_writes.get());
    let (received, sent) = (stats.received_bytes.get(), stats.sent_bytes.get());
    let help = "Bytes received in requests from gRPC clients.";
    aliases.counter("etcd_network_client_grpc_received_bytes_total", help, received);
    aliases.counter(
        "etcd_network_client_grpc_sent_bytes_total",
        "Bytes sent in responses to gRPC clients.",
        sent,
    );
}

fn labels(method: Method) -> Vec<(&'static str, &'static str)> {
    let (service, name) = method.path().trim_start_matches('/').split_once('/').unwrap_or_default();
    let kind = match (method.has_many_requests(), method.is_streaming()) {
        (true, _) => "bidi_stream",
        (false, true) => "server_stream",
        (false, false) => "unary",
    };
    vec![("grpc_method", name), ("grpc_service", service), ("grpc_type", kind)]
}

fn calls(aliases: &mut Figures, stats: &Stats) {
    let help = "Calls started, over gRPC or the JSON gateway.";
    aliases.begin("grpc_server_started_total", Kind::Counter, help);
    stats.used().for_each(|(method, it)| aliases.labelled(&labels(method), it.begun.get()));
    aliases.begin(
        "grpc_server_handled_total",
        Kind::Counter,
        "Calls completed, by gRPC status code.",
    );
    let name = |code| match code {
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    for (method, it) in stats.used() {
        let names = std::iter::once("OK".to_owned()).chain(Code::all().map(name));
        for (code, count) in names.zip(&it.ended).filter(|(_, count)| count.get() > 0) {
            let labels = [vec![("grpc_code", code.as_str())], labels(method)].concat();
            aliases.labelled(&labels, count.get());
        }
    }
    let help = "Duration of unary calls, except Lock and Campaign.";
    aliases.begin("grpc_server_handling_seconds", Kind::Histogram, help);
    for (method, it) in stats.used() {
        it.durations.get().into_iter().for_each(|all| aliases.durations(&labels(method), all));
    }
}
