//! Identifies the thread, or the shortage of CPU cores, that limits a node's request rate.

use quorate_env::{CpuLoad, ThreadLoad};

use super::finding::{Finding, Severity};
use super::report::Report;

/// The utilization at which a thread counts as saturated. It is below 100, because even a saturated
/// thread pauses while its clients wait for an fsync.
const SATURATED_PERCENT: u64 = 85;
/// A saturated thread that waits this much for a core needs CPU time rather than more threads.
const STARVED_PERCENT: u64 = 25;

/// Extracts the utilization from `INFO shards`.
pub(super) fn of_info(text: &str) -> CpuLoad {
    let process = text.lines().find_map(|line| line.strip_prefix("process_cpu_percent:"));
    CpuLoad {
        process_percent: process.and_then(|value| value.parse().ok()).unwrap_or(0),
        threads: text.lines().filter_map(parse_thread).collect(),
    }
}

/// Parses a line such as `thread_load_main:running=90,waiting=2`.
fn parse_thread(line: &str) -> Option<ThreadLoad> {
    let (name, fields) = line.strip_prefix("thread_load_")?.split_once(':')?;
    let field = |prefix: &str| -> Option<u64> {
        fields.split(',').find_map(|field| field.strip_prefix(prefix))?.parse().ok()
    };
    Some(ThreadLoad {
        name: name.to_owned(),
        running_percent: field("running=")?,
        waiting_percent: field("waiting=")?,
    })
}

/// Returns a finding if a thread or all cores of the node are saturated.
pub(super) fn bottleneck(report: &Report) -> Option<Finding> {
    let CpuLoad { process_percent, threads } = &report.cpu;
    let busiest = threads.iter().max_by_key(|thread| busy_percent(thread))?;
    let ThreadLoad { name, waiting_percent, .. } = busiest;
    let busy = busy_percent(busiest);
    let (found, advice) = if *process_percent >= SATURATED_PERCENT {
        (
            format!("the node uses {process_percent} % of its cores; the busiest thread is {name}"),
            "the available cores limit the request rate: give the node more cores or a higher CPU \
             quota and restart it, or connect some clients to other nodes",
        )
    } else if busy < SATURATED_PERCENT {
        return None;
    } else if *waiting_percent >= STARVED_PERCENT {
        (
            format!("thread {name} waits for a core {waiting_percent} % of the time"),
            "a shortage of CPU time limits the request rate: raise the node's CPU quota, add \
             cores, or move other processes off the host",
        )
    } else {
        (
            format!("thread {name} is {busy} % busy and limits the request rate"),
            advice_for(name, report),
        )
    };
    Some(Finding::new(&format!("{} CPU", report.id), Severity::Advice, found, advice))
}

fn busy_percent(thread: &ThreadLoad) -> u64 {
    thread.running_percent.saturating_add(thread.waiting_percent).min(100)
}

/// Explains how to move work from the saturated thread `name` to the node's idle cores.
fn advice_for(name: &str, report: &Report) -> &'static str {
    let has_threads =
        |prefix: &str| report.cpu.threads.iter().any(|thread| thread.name.starts_with(prefix));
    let is_sharded = !report.shards.is_empty();
    if name.starts_with("shard-") {
        "a shard uses one core. Find the busiest keys with `quorate keys --hottest`. If the load \
         comes from many keys, add shards: `quorate shard plan` proposes splits"
    } else if name.starts_with("front-") {
        "restart the node with more `front-threads`, or connect some clients to other nodes. A \
         connection uses one thread, so spread the load over several connections"
    } else if name.starts_with("io-") {
        "restart the node with more `io-threads`, or connect some clients to other nodes"
    } else if is_sharded && has_threads("front-") {
        "connect some clients to other nodes, and use long-lived connections that send only data \
         commands. Front threads do not serve new connections, pub/sub, client tracking, stale \
         reads, HTTP or the etcd API"
    } else if is_sharded {
        "restart the node with 2 or more `front-threads`, or connect some clients to other nodes"
    } else if has_threads("io-") {
        "connect some clients to other nodes, or add shards: `quorate shard plan` proposes splits"
    } else {
        "connect some clients to other nodes, or restart the node with 1 or 2 `io-threads`. If \
         that is not enough, add shards: `quorate shard plan` proposes splits"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Diagnoses a node whose `thread` has this load, and whose `other` thread is almost idle.
    fn diagnose(thread: &str, [running, waiting, process]: [u64; 3], other: &str) -> String {
        let shards = if other.starts_with("io-") { "" } else { "shard1_raft_role:leader" };
        let info = format!(
            "raft_role:leader\nprocess_cpu_percent:{process}\n\
             thread_load_{thread}:running={running},waiting={waiting}\n\
             thread_load_{other}:running=5,waiting=0\n{shards}"
        );
        let finding = bottleneck(&Report::parse(&info).unwrap());
        finding.map(|it| format!("{}: {}", it.found, it.advice)).unwrap_or_default()
    }

    #[test]
    fn a_saturated_thread_is_named_with_advice_for_its_kind() {
        for (thread, other, advice) in [
            ("main", "io-1", "or add shards: `quorate shard plan`"),
            ("main", "shard-1", "2 or more `front-threads`"),
            ("main", "front-1", "long-lived connections"),
            ("io-2", "io-1", "more `io-threads`"),
            ("front-2", "main", "more `front-threads`"),
            ("shard-1", "main", "quorate keys --hottest"),
        ] {
            let text = diagnose(thread, [80, 5, 30], other);
            assert!(text.starts_with(&format!("thread {thread} is 85 % busy")), "{text}");
            assert!(text.contains(advice), "{text}");
            // The advice must not suggest `shard grow`, because spreading a database by hash slots
            // breaks most applications.
            assert!(!text.contains("shard grow"), "{text}");
        }
    }

    #[test]
    fn a_node_that_lacks_cores_is_not_advised_to_add_threads() {
        for load in [[95, 0, 85], [40, 10, 99], [50, 45, 20]] {
            let text = diagnose("front-1", load, "main");
            assert!(text.contains("CPU quota") && !text.contains("-threads"), "{text}");
        }
    }

    #[test]
    fn a_node_with_spare_capacity_or_without_measurements_has_no_finding() {
        assert_eq!(diagnose("main", [50, 34, 84], "io-1"), "");
        assert_eq!(bottleneck(&Report::default()), None);
    }
}
