//! Collects the metrics that a node reports in `/metrics` and `INFO metrics`.
//!
//! Each distinct label value creates a permanent Prometheus series, so values must come from a
//! small set that administrators control, such as the names of users. Keys are never labels.

mod of_shards;
mod of_status;

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use crate::Histogram;

/// The name of the metric for log fsync latency.
pub const FSYNC: &str = "log_fsync_duration_seconds";
/// The name of the metric for the time until a batch of writes is committed and applied.
pub const COMMIT: &str = "commit_duration_seconds";
/// The name of the metric for the time needed to apply a log entry.
pub const APPLY: &str = "apply_duration_seconds";
/// The name of the metric for the round-trip time to each member.
pub const ROUND_TRIP: &str = "member_round_trip_seconds";
/// The name of the metric for how far each member's wall clock is ahead of this node's clock.
pub const CLOCK_AHEAD: &str = "member_clock_ahead_seconds";
/// The name of the metric for each member's slowest recent disk write.
pub const DISK_DELAY: &str = "member_disk_delay_seconds";
/// The name of the metric for each member's effective value of `always-primary`.
pub const ALWAYS_PRIMARY: &str = "member_always_primary";
/// The name of the metric for each member's effective value of `cluster-direct-routing`.
pub const DIRECT_ROUTING: &str = "member_direct_routing";

/// The Prometheus metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that can increase and decrease.
    Gauge,
    /// A value that only increases.
    Counter,
    /// A distribution of durations.
    Histogram,
}

/// The value of a sample.
#[derive(Clone, Debug)]
pub enum Value {
    /// A decimal number.
    Number(String),
    /// The durations of a [`Kind::Histogram`].
    Durations(Histogram),
}

/// The names and values of labels.
pub type Labels = Vec<(&'static str, String)>;

/// One metric.
#[derive(Clone, Debug)]
pub struct Metric {
    /// The metric's name without the `quorate_` prefix.
    pub name: &'static str,
    /// The metric's help text.
    pub help: &'static str,
    /// The Prometheus metric type.
    pub kind: Kind,
    /// The metric's samples, one per label set. Empty if no value is known.
    pub samples: Vec<(Labels, Value)>,
    /// The per-shard samples, whose last label is `shard`. If a metric describes a single Raft
    /// group, `samples` contains the values of the root group.
    pub of_shards: Vec<(Labels, Value)>,
}

/// A list of metrics. New samples are added to the metric that was most recently started with
/// [`Figures::begin`].
#[derive(Clone, Debug, Default)]
pub struct Figures {
    own: Vec<Metric>,
    aliases: Vec<Metric>,
}

impl Figures {
    /// Adds metrics under the names that another product uses for them. These aliases have no
    /// `quorate_` prefix and appear only in `/metrics`.
    pub fn add_aliases(&mut self, aliases: Self) {
        self.aliases.extend(aliases.own);
    }

    /// Returns the metrics that duplicate other metrics under the names of another product.
    pub fn aliases(&self) -> &[Metric] {
        &self.aliases
    }

    /// Returns all metrics except aliases, in insertion order.
    pub fn all(&self) -> &[Metric] {
        &self.own
    }

    /// Returns the samples of the metric `name`, or an empty slice if there is no such metric.
    fn samples(&self, name: &str) -> &[(Labels, Value)] {
        self.own.iter().find(|figure| figure.name == name).map_or(&[], |figure| &figure.samples)
    }

    /// Returns the numeric samples of the metric `name`, each with the value of its first label.
    pub fn numbers<T: FromStr>(&self, name: &str) -> impl Iterator<Item = (&str, T)> {
        self.samples(name).iter().filter_map(number)
    }

    /// Like [`Figures::numbers`], but includes the per-shard samples.
    pub fn numbers_of_all<T: FromStr>(&self, name: &str) -> impl Iterator<Item = (&str, T)> {
        let figure = self.own.iter().find(|figure| figure.name == name).into_iter();
        figure.flat_map(|it| it.samples.iter().chain(&it.of_shards)).filter_map(number)
    }

    /// Returns the sum of the integer samples of the metric `name`, or `None` if there are none.
    pub fn sum(&self, name: &str) -> Option<u64> {
        self.numbers(name).map(|(_, number)| number).reduce(u64::saturating_add)
    }

    /// Returns the value of `label` in the first sample of the metric `name`.
    pub fn label(&self, name: &str, label: &str) -> Option<&str> {
        let (labels, _) = self.samples(name).first()?;
        labels.iter().find(|(it, _)| *it == label).map(|(_, value)| value.as_str())
    }

    /// Returns the histogram samples of the metric `name`, each with the value of its first label.
    pub fn histograms(&self, name: &str) -> impl Iterator<Item = (&str, &Histogram)> {
        self.samples(name).iter().filter_map(|(labels, value)| match value {
            Value::Durations(histogram) => Some((first(labels), histogram)),
            Value::Number(_) => None,
        })
    }

    /// Starts a new metric, to which subsequent samples are added.
    pub fn begin(&mut self, name: &'static str, kind: Kind, help: &'static str) {
        self.own.push(Metric { name, help, kind, samples: Vec::new(), of_shards: Vec::new() });
    }

    /// Adds a numeric sample to the most recently started metric.
    pub fn labelled(&mut self, labels: &[(&'static str, &str)], number: impl Display) {
        self.add(labels, Value::Number(number.to_string()));
    }

    /// Adds a histogram sample to the most recently started metric.
    pub fn durations(&mut self, labels: &[(&'static str, &str)], histogram: &Histogram) {
        self.add(labels, Value::Durations(histogram.clone()));
    }

    /// Adds a gauge with one unlabelled sample.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, number: impl Display) {
        self.gauge_if_known(name, help, Some(number));
    }

    /// Adds an unlabelled gauge, which has no sample if `number` is `None`.
    pub fn gauge_if_known(
        &mut self,
        name: &'static str,
        help: &'static str,
        number: Option<impl Display>,
    ) {
        self.begin(name, Kind::Gauge, help);
        number.into_iter().for_each(|number| self.labelled(&[], number));
    }

    /// Adds a counter with one unlabelled sample.
    pub fn counter(&mut self, name: &'static str, help: &'static str, number: impl Display) {
        self.begin(name, Kind::Counter, help);
        self.labelled(&[], number);
    }

    /// Adds a histogram with one unlabelled sample.
    pub fn histogram(&mut self, name: &'static str, help: &'static str, histogram: &Histogram) {
        self.begin(name, Kind::Histogram, help);
        self.durations(&[], histogram);
    }

    fn add(&mut self, labels: &[(&'static str, &str)], value: Value) {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        self.own.last_mut().expect("a figure was begun").samples.push((labels, value));
    }
}

fn number<T: FromStr>((labels, value): &(Labels, Value)) -> Option<(&str, T)> {
    match value {
        Value::Number(number) => Some((first(labels), number.parse().ok()?)),
        Value::Durations(_) => None,
    }
}

fn first(labels: &Labels) -> &str {
    labels.first().map_or("", |(_, value)| value)
}

/// Formats `duration` in seconds, with microsecond precision.
pub fn seconds(duration: Duration) -> String {
    format!("{}.{:06}", duration.as_secs(), duration.subsec_micros())
}
