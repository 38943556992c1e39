//! Exports the usage of the buffer pool, and the write load and buffers of each ACL user.
//!
//! The front-ends hide samples with a `user` label from callers who may not list the users.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_api::Figures;
use quorate_api::buffers::Pool;
use quorate_api::figures::{Kind, seconds};
use quorate_api::load::{LoadByUser, UserLoad};

type MetricFormatter = fn(&UserLoad) -> String;

const LOAD_METRICS: [(&str, Kind, &str, MetricFormatter); 5] = [
    (
        "user_write_cost_total",
        Kind::Counter,
        "Cost of the user's writes through this node: their size in bytes, plus 64 per command \
         and per microsecond of long execution.",
        |load| load.total.cost.to_string(),
    ),
    (
        "user_write_wait_seconds_total",
        Kind::Counter,
        "Time during which at least one of the user's writes waited for its turn, summed over \
         the shards.",
        |load| seconds(load.total.waited),
    ),
    (
        "user_recent_write_cost",
        Kind::Gauge,
        "The user's write cost in the last five seconds.",
        |load| load.recent.cost.to_string(),
    ),
    (
        "user_recent_write_wait_seconds",
        Kind::Gauge,
        "The user's waiting time in the last five seconds.",
        |load| seconds(load.recent.waited),
    ),
    (
        "user_recent_evictions",
        Kind::Gauge,
        "The user's stalled connections that were closed in the last five seconds.",
        |load| load.recent.evictions.to_string(),
    ),
];

/// Adds the metrics. `now` is a reading of the node's monotonic clock.
pub(super) fn describe(ledger: &LoadByUser, pool: &Pool, now: Duration, figures: &mut Figures) {
    figures.gauge(
        "buffer_pool_used_bytes",
        "Memory for requests and replies, excluding connections that buffer at most 64 KiB.",
        pool.used(),
    );
    figures.gauge(
        "buffer_pool_limit_bytes",
        "Size of the pool for requests and replies. The largest consumers pause at 75%.",
        pool.limit(),
    );
    figures.counter(
        "buffer_pool_evictions_total",
        "Stalled connections closed because other clients needed their buffer memory.",
        pool.evictions(),
    );
    figures.begin("user_buffer_bytes", Kind::Gauge, "The user's part of the buffer pool.");
    for (user, bytes) in pool.used_by_user() {
        figures.labelled(&[("user", &escape(&user))], bytes);
    }
    let named = ledger.by_user(now).into_iter().filter(|(user, _)| !user.is_empty());
    let loads = Vec::from_iter(named.map(|(user, load)| (escape(&user), load)));
    for (name, kind, help, read) in LOAD_METRICS {
        figures.begin(name, kind, help);
        for (user, load) in &loads {
            figures.labelled(&[("user", user)], read(load));
        }
    }
}

/// Replaces every byte that could have a meaning in INFO, a terminal or a shell with `\xNN`.
/// Different names remain different, because Prometheus rejects duplicate series.
fn escape(name: &[u8]) -> String {
    fn push_escaped(text: &mut String, bytes: &[u8]) {
        for byte in bytes {
            write!(text, "\\x{byte:02x}").expect("writing to a string can't fail");
        }
    }
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_alphanumeric() || "-_.:@/+".contains(letter) {
                text.push(letter);
            } else {
                push_escaped(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        push_escaped(&mut text, chunk.invalid());
    }
    text
}

#[cfg(test)]
mod tests {
    use quorate_api::load::Load;

    use super::*;

    #[test]
    fn separators_quotes_and_control_characters_in_user_names_are_escaped() {
        assert_eq!(escape("zoë@shop-1".as_bytes()), "zoë@shop-1");
        assert_eq!(escape(b"a,b='`\x1b\xff"), r"a\x2cb\x3d\x27\x60\x1b\xff");
        assert_ne!(escape(br"\xff"), escape(b"\xff"));
    }

    #[test]
    fn old_write_load_counts_in_the_total_metrics_but_not_in_the_recent_metrics() {
        let (ledger, mut figures) = (LoadByUser::default(), Figures::default());
        let load = Load { cost: 7, waited: Duration::from_millis(250), evictions: 3 };
        let now = Duration::from_secs(10);
        ledger.record(&"shop".into(), load, Duration::ZERO);
        ledger.record(&"shop".into(), load, now);
        describe(&ledger, &Pool::default(), now, &mut figures);
        for (name, value) in [
            ("user_write_cost_total", "14"),
            ("user_write_wait_seconds_total", "0.500000"),
            ("user_recent_write_cost", "7"),
            ("user_recent_evictions", "3"),
            ("user_recent_write_wait_seconds", "0.250000"),
        ] {
            let samples = Vec::from_iter(figures.numbers::<String>(name));
            assert_eq!(samples, [("shop", value.to_owned())], "{name}");
        }
    }
}
