//! `/metrics`, in Prometheus' text format 0.0.4.

use std::fmt::{Display, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use quorate_api::Status;
use quorate_api::audit::AuditStats;
use quorate_api::status::Role;
use quorate_env::net::Certificate;

use crate::answer;
use crate::client::{Client, Stats, Through};
use crate::error::Problem;

/// Its route.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/metrics", get(metrics))
}

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

async fn metrics(Through(client): Through) -> Result<Response, Problem> {
    let status = client.status().await?;
    let mut page = Page::default();
    identity(&mut page, &status, &client.version);
    consensus(&mut page, &status);
    members(&mut page, &status);
    log(&mut page, &status);
    data(&mut page, &status);
    traffic(&mut page, &status);
    front_end(&mut page, &client.stats);
    certificates(&mut page, &client.certificates());
    audit(&mut page, client.audit.stats());
    Ok(answer::content(CONTENT_TYPE, page.text))
}

const ROLES: [Role; 6] =
    [Role::Waiting, Role::Learner, Role::Follower, Role::Candidate, Role::Leader, Role::Stopped];

fn identity(page: &mut Page, status: &Status, version: &str) {
    page.gauge("info", "Who this node is; always 1.");
    page.labelled(
        &[
            ("version", version),
            ("id", &status.id),
            ("cluster", &status.cluster),
            ("engine", status.engine),
        ],
        1,
    );
    page.gauge("role", "1 for the role that this node has, 0 for the others.");
    for role in ROLES {
        page.labelled(&[("role", role.as_str())], u8::from(role == status.role));
    }
    page.one_gauge("uptime_seconds", "Time since start.", thousandths(status.uptime_ms));
    let read_only = u8::from(status.read_only.is_some());
    page.one_gauge(
        "read_only",
        "1 while writes are refused, for example because the disk is full.",
        read_only,
    );
    page.one_gauge(
        "expiry_held",
        "1 while no key expires, because an import has not ended.",
        u64::from(status.holds_expiry),
    );
}

fn consensus(page: &mut Page, status: &Status) {
    let has_leader = u8::from(status.leader != 0);
    page.one_gauge("has_leader", "1 when this node knows a leader.", has_leader);
    page.one_gauge("term", "The current term.", status.term);
    page.one_gauge("commit_index", "Highest committed log index.", status.commit);
    page.one_gauge("applied_index", "Highest applied log index.", status.applied);
    page.one_counter("cold_reads_total", "Reads that had to wait for the disk.", status.cold_reads);
    page.one_counter("engine_flushes_total", "Flushes of the disk engine.", status.engine_flushes);
    page.one_counter(
        "engine_waited_reads_total",
        "Reads of the disk for which all other work had to wait.",
        status.engine_waited_reads,
    );
    page.one_counter("elections_won_total", "Elections won.", status.elections_won);
    page.one_counter("entries_applied_total", "Log entries applied.", status.entries);
    page.one_counter(
        "read_rounds_total",
        "Rounds in which a majority was asked, so that reads are current.",
        status.read_rounds,
    );
    page.one_gauge("members", "Members of the group.", status.members.len());
    let voters = status.members.iter().filter(|member| member.voter).count();
    page.one_gauge("voters", "Members with a vote.", voters);
}

/// Only the leader knows how far the other members are.
fn members(page: &mut Page, status: &Status) {
    if status.role != Role::Leader {
        return;
    }
    page.gauge(
        "member_matched_index",
        "Log index up to which the member has all entries on its disk.",
    );
    for member in &status.members {
        page.labelled(&[("member", &member.id)], member.matched);
    }
    page.gauge("member_lag_entries", "Entries by which the member is behind the leader.");
    for member in &status.members {
        page.labelled(&[("member", &member.id)], member.lag);
    }
    page.gauge("member_alive", "1 when the member was heard of within an election timeout.");
    for member in &status.members {
        page.labelled(&[("member", &member.id)], u8::from(member.alive));
    }
}

fn log(page: &mut Page, status: &Status) {
    page.one_gauge("log_first_index", "First index in the log.", status.log_first);
    page.one_gauge("log_last_index", "Last index in the log.", status.log_last);
    page.one_gauge("log_bytes", "Bytes of the log on disk.", status.log_bytes);
    page.one_gauge("log_segments", "Segments of the log.", status.log_segments);
    page.one_counter("log_fsyncs_total", "Fsyncs of the log.", status.fsyncs);
    let p99 = format!("{}.{:06}", status.fsync_p99_us / 1_000_000, status.fsync_p99_us % 1_000_000);
    page.one_gauge(
        "log_fsync_p99_seconds",
        "99th percentile of the time that an fsync of the log takes.",
        p99,
    );
    page.one_gauge("snapshot_index", "Log index of the last snapshot.", status.snapshot_index);
    page.one_gauge("snapshot_bytes", "Size of the last snapshot.", status.snapshot_bytes);
    page.one_counter("snapshots_made_total", "Snapshots made.", status.snapshots_made);
    page.one_counter(
        "snapshots_installed_total",
        "Snapshots received from a leader.",
        status.snapshots_installed,
    );
    page.one_counter(
        "scrubs_total",
        "Times that all data were read again to find damage.",
        status.scrubs,
    );
    page.one_gauge(
        "scrub_index",
        "Log index at which the members last compared all data.",
        status.scrub_index,
    );
}

fn data(page: &mut Page, status: &Status) {
    page.one_gauge(
        "engine_records",
        "Records in the engine. With the disk engine an estimate, with overwritten ones.",
        status.engine_records,
    );
    page.one_gauge(
        "engine_payload_bytes",
        "Bytes of data. With the disk engine an estimate, with overwritten ones.",
        status.engine_payload_bytes,
    );
    page.one_gauge(
        "engine_memory_bytes",
        "Memory that the engine takes, estimated.",
        status.engine_memory_bytes,
    );
    page.one_gauge("engine_disk_bytes", "Bytes of the engine's files.", status.engine_disk_bytes);
    page.one_gauge(
        "engine_durable_index",
        "Last log index whose data are in the files of the disk engine.",
        status.engine_durable,
    );
    page.one_gauge(
        "engine_runs",
        "Sorted runs on the disk: a read of a rarely used key may look into each.",
        status.engine_runs,
    );
    page.one_gauge(
        "memory_limit_bytes",
        "Limit for writes that grow the data: the lowest of the members.",
        status.max_memory_bytes,
    );
    page.gauge("keys", "Keys per database.");
    for (db, keys, _) in &status.databases {
        page.labelled(&[("db", &db.to_string())], keys);
    }
    page.gauge("keys_with_expiry", "Keys with an expiry per database.");
    for (db, _, expires) in &status.databases {
        page.labelled(&[("db", &db.to_string())], expires);
    }
}

fn traffic(page: &mut Page, status: &Status) {
    page.one_counter("writes_total", "Write commands applied.", status.writes);
    page.one_counter("reads_total", "Read commands served.", status.reads);
    page.one_counter("forwarded_total", "Commands forwarded to the leader.", status.forwarded);
    page.one_counter("expired_keys_total", "Keys that have expired.", status.expired_keys);
    page.one_counter(
        "evicted_keys_total",
        "Keys that were evicted at the memory limit.",
        status.evicted_keys,
    );
    page.one_counter("keyspace_hits_total", "Reads that found their key.", status.keyspace_hits);
    page.one_counter(
        "keyspace_misses_total",
        "Reads that did not find their key.",
        status.keyspace_misses,
    );
}

fn front_end(page: &mut Page, stats: &Stats) {
    let connections = stats.connections.load(Ordering::Relaxed);
    page.one_gauge("http_connections", "Open HTTP connections.", connections);
    page.counter("http_responses_total", "HTTP responses by class of status code.");
    for (class, count) in stats.answers() {
        page.labelled(&[("class", class)], count);
    }
}

fn certificates(page: &mut Page, certificates: &[Certificate]) {
    page.gauge(
        "certificate_expiry_timestamp_seconds",
        "When each certificate that this node shows expires, as Unix time.",
    );
    for Certificate { file, expires_s, .. } in certificates {
        page.labelled(&[("file", file)], expires_s);
    }
}

fn audit(page: &mut Page, AuditStats { written, dropped, errors }: AuditStats) {
    page.one_counter("audit_lines_total", "Lines written to the audit log.", written);
    page.one_counter(
        "audit_dropped_lines_total",
        "Lines missing in the audit log, because too many came or waited.",
        dropped,
    );
    page.one_counter("audit_write_errors_total", "Failed attempts to write the audit log.", errors);
}

fn thousandths(count: u64) -> String {
    format!("{}.{:03}", count / 1000, count % 1000)
}

/// The text so far. Samples belong to the metric family that was started last.
#[derive(Default)]
struct Page {
    text: String,
    name: &'static str,
}

impl Page {
    fn gauge(&mut self, name: &'static str, help: &str) {
        self.family(name, "gauge", help);
    }

    fn counter(&mut self, name: &'static str, help: &str) {
        self.family(name, "counter", help);
    }

    fn one_gauge(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.gauge(name, help);
        self.labelled(&[], value);
    }

    fn one_counter(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.counter(name, help);
        self.labelled(&[], value);
    }

    fn family(&mut self, name: &'static str, kind: &str, help: &str) {
        self.name = name;
        self.line(format_args!("# HELP quorate_{name} {help}"));
        self.line(format_args!("# TYPE quorate_{name} {kind}"));
    }

    fn labelled(&mut self, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<String> =
            labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
        let name = self.name;
        match labels.as_slice() {
            [] => self.line(format_args!("quorate_{name} {value}")),
            labels => self.line(format_args!("quorate_{name}{{{}}} {value}", labels.join(","))),
        }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.text, "{line}").expect("writing to a string can't fail");
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut page = Page::default();
        page.gauge("info", "Help.");
        page.labelled(&[("id", "a\"b\\c\nd")], 1);
        let sample = "quorate_info{id=\"a\\\"b\\\\c\\nd\"} 1\n";
        let family = "# HELP quorate_info Help.\n# TYPE quorate_info gauge\n";
        assert_eq!(page.text, format!("{family}{sample}"));
    }
}
