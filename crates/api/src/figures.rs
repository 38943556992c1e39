//! The list of a node's figures, from which `/metrics` and `INFO metrics` are made.
//!
//! No label comes from a client: each of its values would be a series in Prometheus for ever.

mod of_shards;
mod of_status;

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use crate::Histogram;

/// The time of each fsync of the log.
pub const FSYNC: &str = "log_fsync_duration_seconds";
/// The time until a batch of writes is committed and applied.
pub const COMMIT: &str = "commit_duration_seconds";
/// The time for applying each entry.
pub const APPLY: &str = "apply_duration_seconds";
/// The time of a round trip to each member.
pub const ROUND_TRIP: &str = "member_round_trip_seconds";
/// By how much the wall clock of each member is ahead of this node's.
pub const CLOCK_AHEAD: &str = "member_clock_ahead_seconds";
/// The slowest recent write of each member.
pub const DISK_DELAY: &str = "member_disk_delay_seconds";

/// The kinds of Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It goes up and down.
    Gauge,
    /// It only grows.
    Counter,
    /// Durations.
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
pub struct Figure {
    /// Its name, without `quorate_`.
    pub name: &'static str,
    /// What it means.
    pub help: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Its values, which differ in their labels. There are none if nothing is known.
    pub samples: Vec<(Labels, Value)>,
    /// The values of the shards, if it is about one Raft group; `samples` are then the root's.
    /// Their last label is `shard`.
    pub of_shards: Vec<(Labels, Value)>,
}

/// The list. Samples are added to the figure that was begun last.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    own: Vec<Figure>,
    aliases: Vec<Figure>,
}

impl Figures {
    /// Adds figures under the names that another program has for them. They get no prefix, and are
    /// only in `/metrics`.
    pub fn add_aliases(&mut self, aliases: Self) {
        self.aliases.extend(aliases.own);
    }

    /// The figures that repeat others under the names of another product.
    pub fn aliases(&self) -> &[Figure] {
        &self.aliases
    }

    /// All figures except the aliases, in the order in which they were begun.
    pub fn all(&self) -> &[Figure] {
        &self.own
    }

    /// The samples of the figure `name`; none if there is no such figure.
    fn samples(&self, name: &str) -> &[(Labels, Value)] {
        self.own.iter().find(|figure| figure.name == name).map_or(&[], |figure| &figure.samples)
    }

    /// The numbers of the figure `name`, each with the value of its first label.
    pub fn numbers<T: FromStr>(&self, name: &str) -> impl Iterator<Item = (&str, T)> {
        self.samples(name).iter().filter_map(number)
    }

    /// The same, with those of the shards.
    pub fn numbers_of_all<T: FromStr>(&self, name: &str) -> impl Iterator<Item = (&str, T)> {
        let figure = self.own.iter().find(|figure| figure.name == name).into_iter();
        figure.flat_map(|it| it.samples.iter().chain(&it.of_shards)).filter_map(number)
    }

    /// The sum of the whole numbers of the figure `name`; `None` if it has none.
    pub fn sum(&self, name: &str) -> Option<u64> {
        self.numbers(name).map(|(_, number)| number).reduce(u64::saturating_add)
    }

    /// The value of `label` in the first sample of the figure `name`.
    pub fn label(&self, name: &str, label: &str) -> Option<&str> {
        let (labels, _) = self.samples(name).first()?;
        labels.iter().find(|(it, _)| *it == label).map(|(_, value)| value.as_str())
    }

    /// The histograms of the figure `name`, each with the value of its first label.
    pub fn histograms(&self, name: &str) -> impl Iterator<Item = (&str, &Histogram)> {
        self.samples(name).iter().filter_map(|(labels, value)| match value {
            Value::Durations(histogram) => Some((first(labels), histogram)),
            Value::Number(_) => None,
        })
    }

    /// Begins a figure.
    pub fn begin(&mut self, name: &'static str, kind: Kind, help: &'static str) {
        self.own.push(Figure { name, help, kind, samples: Vec::new(), of_shards: Vec::new() });
    }

    /// Adds a number.
    pub fn labelled(&mut self, labels: &[(&'static str, &str)], number: impl Display) {
        self.add(labels, Value::Number(number.to_string()));
    }

    /// Adds a histogram.
    pub fn durations(&mut self, labels: &[(&'static str, &str)], histogram: &Histogram) {
        self.add(labels, Value::Durations(histogram.clone()));
    }

    /// A gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, number: impl Display) {
        self.gauge_if_known(name, help, Some(number));
    }

    /// The same for a number that may be unknown.
    pub fn gauge_if_known(
        &mut self,
        name: &'static str,
        help: &'static str,
        number: Option<impl Display>,
    ) {
        self.begin(name, Kind::Gauge, help);
        number.into_iter().for_each(|number| self.labelled(&[], number));
    }

    /// A counter without labels.
    pub fn counter(&mut self, name: &'static str, help: &'static str, number: impl Display) {
        self.begin(name, Kind::Counter, help);
        self.labelled(&[], number);
    }

    /// A histogram without labels.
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

/// A duration as a number of seconds, to the microsecond.
pub fn seconds(duration: Duration) -> String {
    format!("{}.{:06}", duration.as_secs(), duration.subsec_micros())
}
