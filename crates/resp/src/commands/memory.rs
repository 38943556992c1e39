//! Implements MEMORY STATS and MEMORY DOCTOR. MEMORY USAGE is submitted to the node instead.

use quorate_api::{Args, Reply, Status};

use crate::commands::info::human;
use crate::commands::{named, number, text};
use crate::session::Session;
use crate::words::is;

/// MEMORY DOCTOR does not report unread replies or unfreed data below this size.
const NOTABLE_BYTES: u64 = 64 * 1024 * 1024;

/// Returns `part / whole * scale` as a floating point reply with two decimals.
fn share(part: u64, whole: u64, scale: u128) -> Reply {
    let hundredths = u128::from(part) * scale * 100 / u128::from(whole.max(1));
    Reply::Double(f64::from(u32::try_from(hundredths).unwrap_or(u32::MAX)) / 100.0)
}

impl Session {
    pub(crate) fn memory(&self, args: Args<'_>) -> Reply {
        let status = self.server.api().status();
        if is(args.at(1), "STATS") {
            self.memory_stats(&status)
        } else {
            text(self.memory_doctor(&status))
        }
    }

    /// Builds MEMORY STATS from the Redis fields that apply to Quorate. The values match INFO.
    fn memory_stats(&self, status: &Status) -> Reply {
        let (used, usage) = (status.engine_memory_bytes, self.server.env.tasks.usage());
        let dataset = status.engine_payload_bytes.min(used);
        let keys: u64 = status.databases.iter().map(|(_, keys, _)| keys).sum();
        let peak = usage.as_ref().map_or(0, |usage| usage.resident_bytes_peak).max(used);
        let of_process = usage.into_iter().flat_map(|usage| {
            let more = i128::from(usage.resident_bytes) - i128::from(used);
            [
                ("fragmentation", share(usage.resident_bytes, used, 1)),
                ("fragmentation.bytes", number(more)),
            ]
        });
        let of_data = [
            ("peak.allocated", number(peak)),
            ("total.allocated", number(used)),
            ("clients.normal", number(self.server.shared.pool.used())),
            ("overhead.total", number(used - dataset)),
            ("keys.count", number(keys)),
            ("keys.bytes-per-key", number(used.checked_div(keys).unwrap_or_default())),
            ("dataset.bytes", number(dataset)),
            ("dataset.percentage", share(dataset, used, 100)),
            ("peak.percentage", share(used, peak, 100)),
        ];
        named(of_data.into_iter().chain(of_process))
    }

    fn memory_doctor(&self, status: &Status) -> String {
        let (used, limit) = (status.engine_memory_bytes, status.max_memory_bytes);
        let resident = self.server.env.tasks.usage().map_or(0, |usage| usage.resident_bytes);
        let unread = self.server.shared.pool.used() as u64;
        let mut lines = Vec::new();
        if status.engine == "memory" && used > limit / 10 * 9 && !status.eviction.policy.evicts() {
            lines.push(format!(
                "The data is near the limit of {}. At the limit, writes that add data are refused. \
                 Delete keys (see `quorate keys --largest`), or run {} if the hosts have that much \
                 memory.",
                human(limit),
                quorate_api::alarm::raising_memory(used, limit)
            ));
        }
        if status.engine_waiting_bytes > NOTABLE_BYTES {
            let waiting = human(status.engine_waiting_bytes);
            lines.push(format!("{waiting} of deleted data is still being freed."));
        }
        if unread > NOTABLE_BYTES {
            lines.push(format!(
                "{} of replies are buffered for clients that read slowly. See the obl field of \
                 CLIENT LIST.",
                human(unread)
            ));
        }
        if resident > 2 * used + 4 * NOTABLE_BYTES {
            lines.push(format!(
                "The process uses {}, much more than the data size. This is normal after many \
                 deletions, and during a snapshot or backup. The memory will be reused for new \
                 data.",
                human(resident)
            ));
        }
        if lines.is_empty() {
            lines.push("Nothing is wrong with the memory of this node.".to_owned());
        }
        format!("The data takes {}.\n{}\n", human(used), lines.join("\n"))
    }
}
