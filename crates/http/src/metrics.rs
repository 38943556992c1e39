//! Serves `/metrics` in Prometheus text format 0.0.4, and adds the HTTP front-end's own metrics.

use std::fmt::{Display, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::http::Extensions;
use axum::response::Response;
use axum::routing::get;
use quorate_api::Figures;
use quorate_api::audit::AuditStats;
use quorate_api::figures::{Kind, Labels, Metric, Value, seconds};
use quorate_env::net::Certificate;

use crate::client::{Client, ClientExtractor, Stats};
use crate::error::Problem;
use crate::health::Probe;
use crate::{answer, rights};

/// Returns the route of the metrics endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/metrics", get(metrics))
}

/// The name of the latency metric for reads and writes of keys.
pub(crate) const KEY_DURATION: &str = "http_key_duration_seconds";

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

async fn metrics(
    ClientExtractor(client): ClientExtractor,
    extensions: Extensions,
) -> Result<Response, Problem> {
    let figures = client.figures().await?;
    // The separate metrics port requires no login, so it never shows user names.
    let shows_users =
        extensions.get::<Probe>().is_none() && client.is_allowed(rights::check_user_names)?;
    Ok(answer::content(CONTENT_TYPE, page(&figures, shows_users)))
}

/// Adds this front-end's metrics to `figures`.
pub(crate) fn describe(client: &Client, figures: &mut Figures) {
    front_end(figures, &client.stats);
    certificates(figures, &client.certificates());
    audit(figures, client.audit.stats());
}

fn front_end(figures: &mut Figures, stats: &Stats) {
    let connections = stats.connections.load(Ordering::Relaxed);
    figures.gauge("http_connections", "Open HTTP connections.", connections);
    figures.begin("http_responses_total", Kind::Counter, "HTTP responses by class of status code.");
    for (class, count) in stats.answers() {
        figures.labelled(&[("class", class)], count);
    }
    figures.histogram(
        "http_request_duration_seconds",
        "Time from receiving an HTTP request's headers until the response headers are ready.",
        &stats.durations(),
    );
    figures.histogram(
        KEY_DURATION,
        "Time that HTTP requests for a key spent waiting for the cluster, excluding /v1/commands.",
        &stats.key_durations(),
    );
}

fn certificates(figures: &mut Figures, certificates: &[Certificate]) {
    figures.begin(
        "certificate_expiry_timestamp_seconds",
        Kind::Gauge,
        "Expiry time of each certificate that this node presents, as Unix time.",
    );
    for Certificate { file, expires_s, .. } in certificates {
        figures.labelled(&[("file", file)], expires_s);
    }
}

fn audit(figures: &mut Figures, AuditStats { written, dropped, errors }: AuditStats) {
    figures.counter("audit_lines_total", "Lines written to the audit log.", written);
    figures.counter(
        "audit_dropped_lines_total",
        "Audit log lines dropped because the rate limit or queue limit was exceeded.",
        dropped,
    );
    figures.counter("audit_write_errors_total", "Failed attempts to write the audit log.", errors);
}

pub(crate) fn page(figures: &Figures, shows_users: bool) -> String {
    let mut page = String::new();
    let mut line = |line: std::fmt::Arguments<'_>| {
        writeln!(page, "{line}").expect("writing to a string can't fail");
    };
    let own = figures.all().iter().map(|figure| ("quorate_", figure));
    let aliases = figures.aliases().iter().map(|figure| ("", figure));
    for (prefix, Metric { name, help, kind, samples, of_shards }) in own.chain(aliases) {
        let kind = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Histogram => "histogram",
        };
        line(format_args!("# HELP {prefix}{name} {help}"));
        line(format_args!("# TYPE {prefix}{name} {kind}"));
        for (labels, value) in samples.iter().chain(of_shards) {
            if !shows_users && labels.iter().any(|(label, _)| *label == "user") {
                continue;
            }
            let mut sample = |suffix, bound: Option<&str>, value: &dyn Display| {
                line(format_args!("{prefix}{name}{suffix}{} {value}", braced(labels, bound)));
            };
            match value {
                Value::Number(number) => sample("", None, number),
                Value::Durations(histogram) => {
                    for (bound, count) in histogram.cumulative() {
                        sample("_bucket", Some(&bound.as_secs_f64().to_string()), &count);
                    }
                    sample("_bucket", Some("+Inf"), &histogram.count());
                    sample("_sum", None, &seconds(histogram.sum()));
                    sample("_count", None, &histogram.count());
                }
            }
        }
    }
    page
}

fn braced(labels: &Labels, bound: Option<&str>) -> String {
    let labels = labels.iter().map(|(name, value)| (*name, value.as_str()));
    let all = labels.chain(bound.map(|bound| ("le", bound)));
    let all = Vec::from_iter(all.map(|(name, value)| format!("{name}=\"{}\"", escaped(value))));
    if all.is_empty() { String::new() } else { format!("{{{}}}", all.join(",")) }
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_api::Histogram;

    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut figures = Figures::default();
        figures.begin("info", Kind::Gauge, "Help.");
        figures.labelled(&[("id", "a\"b\\c\nd")], 1);
        let sample = "quorate_info{id=\"a\\\"b\\\\c\\nd\"} 1\n";
        let family = "# HELP quorate_info Help.\n# TYPE quorate_info gauge\n";
        assert_eq!(page(&figures, true), format!("{family}{sample}"));
    }

    #[test]
    fn samples_by_user_can_be_hidden() {
        let mut figures = Figures::default();
        figures.begin("user_buffer_bytes", Kind::Gauge, "Help.");
        figures.labelled(&[("user", "shop")], 1);
        assert!(page(&figures, true).contains("shop"));
        assert!(!page(&figures, false).contains("shop"));
    }

    #[test]
    fn a_histogram_has_cumulative_buckets_in_seconds() {
        let (mut figures, histogram) = (Figures::default(), Histogram::default());
        histogram.add(Duration::from_micros(1500), 2);
        figures.begin("t", Kind::Histogram, "Help.");
        figures.durations(&[("a", "b")], &histogram);
        let page = page(&figures, true);
        for lines in [
            "_bucket{a=\"b\",le=\"0.001048576\"} 0\nquorate_t_bucket{a=\"b\",le=\"0.002097152\"} 2\n",
            "le=\"+Inf\"} 2\nquorate_t_sum{a=\"b\"} 0.003000\nquorate_t_count{a=\"b\"} 2\n",
        ] {
            assert!(page.contains(lines), "{page}");
        }
    }
}
