//! The list of a node's figures, from which `/metrics` and `INFO metrics` are made.
//!
//! No label comes from a client: each of its values would be a series in Prometheus for ever.

mod of_status;

use std::fmt::Display;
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
    /// Of a [`Kind::Histogram`].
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
}

/// The list. Samples are added to the figure that was begun last.
#[derive(Clone, Debug, Default)]
pub struct Figures(Vec<Figure>);

impl Figures {
    /// In the order in which they were begun.
    pub fn all(&self) -> &[Figure] {
        &self.0
    }

    /// Begins a figure.
    pub fn begin(&mut self, name: &'static str, kind: Kind, help: &'static str) {
        self.0.push(Figure { name, help, kind, samples: Vec::new() });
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
        self.0.last_mut().expect("a figure was begun").samples.push((labels, value));
    }
}

/// A duration as a number of seconds, to the microsecond.
pub fn seconds(duration: Duration) -> String {
    format!("{}.{:06}", duration.as_secs(), duration.subsec_micros())
}
