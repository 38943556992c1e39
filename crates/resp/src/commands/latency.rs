//! Implements LATENCY, which reports spikes and histograms of the time that clients waited for
//! replies.

use std::time::Duration;

use quorate_api::figures::{APPLY, COMMIT, FSYNC, ROUND_TRIP, Value};
use quorate_api::{Args, Histogram, Reply};

use crate::commands::{help, named, number, text};
use crate::diagnostics::spikes::SpikeHistory;
use crate::session::Session;
use crate::words::{is, shown};

/// The metrics that LATENCY DOCTOR examines. Each row contains a metric's name, its description,
/// the threshold in milliseconds for its 99th percentile, and the advice to show at that threshold.
const EXAMINED: [(&str, &str, u64, &str); 4] = [
    (FSYNC, "an fsync of the log", 50, "Every write waits for an fsync. Use a faster disk."),
    (ROUND_TRIP, "a round trip to", 50, "The link is slow, or one of the two nodes is busy."),
    (APPLY, "applying an entry", 50, "SLOWLOG GET shows the large writes."),
    (COMMIT, "committing a write", 100, "Also check the disks of the other members."),
];
/// The height of LATENCY GRAPH.
const GRAPH_LINES: u64 = 6;

impl Session {
    /// Executes LATENCY. The caller has validated the subcommand and the argument count.
    pub(crate) fn latency(&mut self, args: Args<'_>) -> Reply {
        let subcommand = args.at(1);
        if is(subcommand, "HISTOGRAM") {
            return self.latency_histograms(args);
        } else if is(subcommand, "DOCTOR") {
            return text(self.latency_doctor());
        }
        let events = &mut self.server.shared.diagnostics.spikes.lock().events;
        let history = events.iter().find(|(name, _)| name.as_bytes() == args.at(2));
        if is(subcommand, "LATEST") {
            Reply::Array(events.iter().map(|(name, history)| latest(name, history)).collect())
        } else if is(subcommand, "HISTORY") {
            let samples = history.into_iter().flat_map(|(_, history)| &history.samples);
            let pair = |(at_s, ms): &(u64, u64)| Reply::Array(vec![number(*at_s), number(*ms)]);
            Reply::Array(samples.map(pair).collect())
        } else if is(subcommand, "GRAPH") {
            let none = || format!("No samples available for event '{}'", shown(args.at(2)));
            history.map_or_else(|| Reply::err(none()), |(name, it)| text(graph(name, it)))
        } else if is(subcommand, "RESET") {
            let before = events.len();
            let is_named = |name: &str| args.iter_from(2).any(|word| word == name.as_bytes());
            events.retain(|name, _| args.len() > 2 && !is_named(name));
            number(before - events.len())
        } else {
            help::help("LATENCY")
        }
    }

    fn latency_histograms(&mut self, args: Args<'_>) -> Reply {
        self.read_meter();
        self.server.collect_counters();
        let is_wanted = |name: &str| {
            let container = name.split('|').next().unwrap_or(name);
            let fits = |word: &[u8]| {
                [name, container].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
            };
            args.len() == 2 || args.iter_from(2).any(fits)
        };
        let wanted = self.server.counters.calls.all().filter(|(name, _)| is_wanted(name));
        let described = wanted.filter_map(|(name, tally)| {
            Some((Reply::Bulk(name.into()), distribution(tally.latencies()?)))
        });
        Reply::Map(described.collect())
    }

    fn latency_doctor(&self) -> String {
        let (figures, mut lines) = (self.server.api().figures(), Vec::new());
        for (name, what, high_ms, advice) in EXAMINED {
            let figure = figures.all().iter().filter(|figure| figure.name == name);
            for (labels, value) in figure.flat_map(|figure| &figure.samples) {
                let Value::Durations(histogram) = value else { continue };
                let (p50, p99) = (histogram.percentile(500), histogram.percentile(990));
                let whom = labels.first().map_or_else(String::new, |(_, name)| format!(" {name}"));
                let advice = if p99 >= Duration::from_millis(high_ms) { advice } else { "" };
                let line = format!("- {what}{whom}: p50 {p50:.1?}, p99 {p99:.1?}. {advice}");
                lines.extend((histogram.count() > 0).then(|| line.trim_end().to_owned()));
            }
        }
        if !lines.is_empty() {
            lines.insert(0, "Since this node started:".to_owned());
        }
        let spikes = self.server.shared.diagnostics.spikes.lock();
        for (event, SpikeHistory { samples, worst_ms }) in &spikes.events {
            let count = samples.len();
            lines
                .push(format!("{event}: {count} latency spikes, the worst lasting {worst_ms} ms."));
        }
        lines.push(
            match spikes.threshold {
                None => {
                    "To record latency spikes, run CONFIG SET latency-monitor-threshold \
                     MILLISECONDS."
                }
                Some(_) if spikes.events.is_empty() => "There was no latency spike.",
                Some(_) => "SLOWLOG GET shows the commands.",
            }
            .to_owned(),
        );
        lines.join("\n") + "\n"
    }
}

fn latest(name: &str, SpikeHistory { samples, worst_ms }: &SpikeHistory) -> Reply {
    let (at_s, ms) = samples.back().copied().unwrap_or_default();
    Reply::Array(vec![Reply::bulk(name.as_bytes()), number(at_s), number(ms), number(*worst_ms)])
}

/// Builds one command's entry for LATENCY HISTOGRAM. As in Redis, empty buckets are omitted.
fn distribution(histogram: &Histogram) -> Reply {
    let mut before = 0;
    let buckets = histogram.cumulative();
    let buckets = buckets.filter(|(_, count)| std::mem::replace(&mut before, *count) < *count);
    let buckets = buckets.map(|(bound, count)| (number(bound.as_micros()), number(count)));
    named([("calls", number(histogram.count())), ("histogram_usec", Reply::Map(buckets.collect()))])
}

/// Draws LATENCY GRAPH, with one column for each spike and the oldest spike on the left.
fn graph(name: &str, SpikeHistory { samples, worst_ms }: &SpikeHistory) -> String {
    let all = || samples.iter().map(|(_, ms)| *ms);
    let (high, low) = (all().max().unwrap_or_default(), all().min().unwrap_or_default());
    let head = format!("{name} - high {high} ms, low {low} ms (all time high {worst_ms} ms)\n");
    let line = |level| {
        let column = |ms: u64| {
            if ms.saturating_mul(GRAPH_LINES) > high.saturating_mul(level) { '#' } else { ' ' }
        };
        all().map(column).collect::<String>().trim_end().to_owned() + "\n"
    };
    head + &(0..GRAPH_LINES).rev().map(line).collect::<String>()
}
