//! Computes one history sample from the node's metrics at the start and end of a second.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::figures::{COMMIT, FSYNC, ROUND_TRIP};
use quorate_api::{Figures, Histogram, limits};
use serde::{Serialize, Serializer};

use crate::metrics::KEY_DURATION;

/// The number of samples kept, which covers 15 minutes.
const SAMPLES_MAX: usize = 15 * 60;
const _: () = assert!(
    SAMPLES_MAX * (size_of::<Sample>() + limits::MEMBERS_MAX * size_of::<MemberSample>())
        < 1_000_000
);

/// The Redis command families that are excluded from the latency. Otherwise the latency would
/// reflect how long clients choose to block, or how long monitoring's INFO takes.
const UNTIMED_FAMILIES: [&str; 3] = ["blocking", "connection", "server"];

/// The latest samples, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Sample>);

#[derive(Debug, Serialize)]
pub(crate) struct Sample {
    at_ms: u64,
    term: u64,
    leader: Option<MemberName>,
    reads: u64,
    writes: u64,
    /// In a sharded cluster, the writes to the groups that this node leads. The sum over all nodes
    /// counts each write once.
    #[serde(skip_serializing_if = "Option::is_none")]
    led_writes: Option<u64>,
    errors: u64,
    latency_p50_us: Option<u32>,
    latency_p99_us: Option<u32>,
    latency_p999_us: Option<u32>,
    commit_p99_us: Option<u32>,
    fsync_p50_us: Option<u32>,
    fsync_p99_us: Option<u32>,
    lag: u64,
    memory_bytes: u64,
    resident_bytes: Option<u64>,
    memory_limit_bytes: Option<u64>,
    disk_bytes: u64,
    disk_free_bytes: Option<u64>,
    connections: u64,
    keys: u64,
    /// The other members.
    members: Box<[MemberSample]>,
}

#[derive(Debug, Serialize)]
struct MemberSample {
    id: MemberName,
    lag: Option<u32>,
    round_trip_us: Option<u32>,
}

/// A member's name, which all samples share.
#[derive(Clone, Debug)]
struct MemberName(Arc<String>);

impl Serialize for MemberName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// The metrics at the start and the end of a sampling interval, which may exceed one second.
pub(crate) struct SampleInterval<'a> {
    pub(crate) before: &'a Figures,
    pub(crate) now: &'a Figures,
    pub(crate) length: Duration,
}

impl SampleInterval<'_> {
    /// Returns the increase of a counter per second. A nonzero increase is never rounded to 0.
    fn rate(&self, count: impl Fn(&Figures) -> Option<u64>) -> u64 {
        let [before, now] = [self.before, self.now].map(|it| count(it).unwrap_or_default());
        // CONFIG RESETSTAT resets the counter to zero.
        let grown = now.checked_sub(before).unwrap_or(now);
        let ms = u64::try_from(self.length.as_millis()).unwrap_or(u64::MAX).max(1);
        (grown.saturating_mul(1000).saturating_add(ms / 2) / ms).max(grown.min(1))
    }

    /// Returns the samples that the histograms `names` gained in the interval, for `wanted` labels.
    fn durations(&self, names: &[&str], wanted: impl Fn(&str) -> bool) -> Histogram {
        let [before, now] = [self.before, self.now].map(|figures| {
            let sum = Histogram::default();
            let all = names.iter().flat_map(|name| figures.histograms(name));
            all.filter(|(label, _)| wanted(label)).for_each(|(_, it)| sum.merge(it));
            sum
        });
        now.since(&before)
    }
}

fn quantile_us(histogram: &Histogram, thousandths: u64) -> Option<u32> {
    let us = || u32::try_from(histogram.percentile(thousandths).as_micros()).unwrap_or(u32::MAX);
    (!histogram.is_empty()).then(us)
}

fn errors(figures: &Figures) -> Option<u64> {
    let http = figures.numbers("http_responses_total").filter(|(class, _)| *class == "5xx");
    http.map(|(_, count)| count)
        .chain(figures.sum("redis_errors_total"))
        .reduce(u64::saturating_add)
}

impl Samples {
    /// Returns the samples that are newer than `at_ms`.
    pub(crate) fn after(&self, at_ms: u64) -> Vec<&Sample> {
        self.0.iter().filter(|sample| sample.at_ms > at_ms).collect()
    }

    /// Adds the `second` that ends at `at_ms`.
    pub(crate) fn add(&mut self, at_ms: u64, second: &SampleInterval<'_>) {
        let sample = self.sample(at_ms, second);
        // The wall clock may have been set back.
        self.0.truncate(self.0.partition_point(|sample| sample.at_ms < at_ms));
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    fn sample(&self, at_ms: u64, second: &SampleInterval<'_>) -> Sample {
        let now = second.now;
        let sum = |names: &[&str]| names.iter().filter_map(|name| now.sum(name)).sum::<u64>();
        let of_all = |name| now.numbers_of_all::<u64>(name).map(|(_, it)| it).sum::<u64>();
        let latency = second
            .durations(&["redis_request_duration_seconds", KEY_DURATION], |family| {
                !UNTIMED_FAMILIES.contains(&family)
            });
        let led = |figures: &Figures| figures.led_writes(second.before, now);
        let fsync = second.durations(&[FSYNC], |_| true);
        let leader = now.numbers::<u8>("member_is_leader").find(|(_, leads)| *leads == 1);
        Sample {
            at_ms,
            term: sum(&["term"]),
            leader: leader.map(|(id, _)| self.name(id)),
            reads: second.rate(|figures| figures.sum("reads_total")),
            writes: second.rate(|figures| figures.sum("writes_total")),
            led_writes: led(now).map(|_| second.rate(led)),
            errors: second.rate(errors),
            latency_p50_us: quantile_us(&latency, 500),
            latency_p99_us: quantile_us(&latency, 990),
            latency_p999_us: quantile_us(&latency, 999),
            commit_p99_us: quantile_us(&second.durations(&[COMMIT], |_| true), 990),
            fsync_p50_us: quantile_us(&fsync, 500),
            fsync_p99_us: quantile_us(&fsync, 990),
            lag: of_all("commit_index").saturating_sub(of_all("applied_index")),
            memory_bytes: sum(&["engine_memory_bytes"]),
            resident_bytes: now.sum("process_resident_memory_bytes"),
            memory_limit_bytes: now
                .sum("memory_limit_bytes")
                .filter(|it| (1..u64::MAX).contains(it)),
            disk_bytes: sum(&["log_bytes", "snapshot_bytes", "engine_disk_bytes"]),
            disk_free_bytes: now.sum("disk_free_bytes"),
            connections: sum(&["redis_connections", "http_connections"]),
            keys: sum(&["keys"]),
            members: self.members(second),
        }
    }

    fn members(&self, second: &SampleInterval<'_>) -> Box<[MemberSample]> {
        let member = |id: &str| {
            let lags = second.now.numbers_of_all::<u64>("member_lag_entries");
            let lag =
                lags.filter(|(it, _)| *it == id).map(|(_, lag)| lag).reduce(u64::saturating_add);
            MemberSample {
                id: self.name(id),
                lag: lag.map(|lag| u32::try_from(lag).unwrap_or(u32::MAX)),
                round_trip_us: quantile_us(&second.durations(&[ROUND_TRIP], |it| it == id), 500),
            }
        };
        let own = second.now.label("info", "id");
        let ids = second.now.numbers::<u8>("member_is_leader").map(|(id, _)| id);
        ids.filter(|id| Some(*id) != own).map(member).collect()
    }

    fn name(&self, id: &str) -> MemberName {
        let last = self.0.back().into_iter();
        let mut known = last.flat_map(|it| it.members.iter().map(|it| &it.id).chain(&it.leader));
        known
            .find(|name| *name.0 == id)
            .cloned()
            .unwrap_or_else(|| MemberName(Arc::new(id.to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::figures::Kind;
    use serde_json::{Value, json};

    use super::*;

    /// Returns the metrics of a node that has served `reads`, and `commands` of the given
    /// milliseconds.
    fn figures(reads: u64, commands: &[(&str, u64)]) -> Figures {
        let mut figures = Figures::default();
        figures.counter("reads_total", "", reads);
        figures.begin("redis_request_duration_seconds", Kind::Histogram, "");
        for (family, ms) in commands {
            let histogram = Histogram::default();
            histogram.add(Duration::from_millis(*ms), 1);
            figures.durations(&[("family", family)], &histogram);
        }
        figures
    }

    /// Returns the read rate and the p99 latency in milliseconds of a two-second interval.
    fn sample(before: &Figures, now: &Figures) -> (Value, Option<u64>) {
        let mut samples = Samples::default();
        samples.add(1, &SampleInterval { before, now, length: Duration::from_secs(2) });
        let sample = json!(samples.after(0)[0]);
        (sample["reads"].clone(), sample["latency_p99_us"].as_u64().map(|us| us / 1000))
    }

    #[test]
    fn a_sample_covers_only_the_data_commands_of_its_interval() {
        let slow = figures(100, &[("string", 900)]);
        assert_eq!(sample(&slow, &slow), (json!(0), None));
        let later = figures(140, &[("string", 900), ("hash", 3), ("server", 70), ("blocking", 70)]);
        assert_eq!(sample(&slow, &later), (json!(20), Some(3)));
        let reset = figures(8, &[("string", 5)]);
        assert_eq!(sample(&later, &reset), (json!(4), Some(5)));
    }

    #[test]
    fn the_last_900_samples_are_kept_and_stay_ordered_if_the_clock_jumps_back() {
        let (mut samples, none) = (Samples::default(), Figures::default());
        let second = SampleInterval { before: &none, now: &none, length: Duration::from_secs(1) };
        let times = |samples: &Samples| Vec::from_iter(samples.after(0).iter().map(|it| it.at_ms));
        (1..=1000).for_each(|at_ms| samples.add(at_ms, &second));
        assert_eq!(times(&samples), Vec::from_iter(101..=1000));
        samples.add(103, &second);
        assert_eq!(times(&samples), [101, 102, 103]);
    }
}
