//! Collects diagnostics for operators, such as slow commands and the commands that each client
//! sends. The diagnostics cover this node's Redis clients, and use bounded memory.

pub(crate) mod hot_keys;
pub(crate) mod monitors;
pub(crate) mod sight;
pub(crate) mod slow_log;
pub(crate) mod spikes;
pub(crate) mod unanswered;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::settings::{LATENCY_MONITOR_THRESHOLD, SLOWLOG_LOG_SLOWER_THAN, SLOWLOG_MAX_LEN};
use quorate_api::{Args, CommandId};

use self::hot_keys::KeySampleWindows;
use self::monitors::MonitorRegistry;
use self::slow_log::SlowLog;
use self::spikes::LatencyMonitor;
use crate::atomic::ThreadSafeCell;
use crate::options::ConfigParameter;
use crate::words::is;

/// The text that replaces a secret in diagnostic output.
pub(crate) const REDACTED: &[u8] = b"(redacted)";

#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    pub(crate) slow_log: Mutex<SlowLog>,
    pub(crate) spikes: Mutex<LatencyMonitor>,
    pub(crate) key_samples: Arc<Mutex<KeySampleWindows>>,
    pub(crate) monitors: MonitorRegistry,
    /// The lower of the slow log's and the latency monitor's thresholds, in microseconds.
    threshold_us: ThreadSafeCell<u64>,
}

impl Diagnostics {
    /// Returns the duration from which a command enters the slow log or the latency monitor.
    #[inline]
    pub(crate) fn threshold(&self) -> Duration {
        Duration::from_micros(self.threshold_us.get())
    }

    /// Returns true if the duration threshold is zero, so that every command is recorded.
    #[inline]
    pub(crate) fn records_all(&self) -> bool {
        self.threshold_us.get() == 0
    }

    /// Creates the diagnostics, and the CONFIG settings that control them.
    pub(crate) fn new() -> (Arc<Self>, [ConfigParameter; 3]) {
        let diagnostics = Arc::new(Self::default());
        let setting = |name, default: i64, least: i64, set: fn(&Self, Option<u64>)| {
            let diagnostics = Arc::clone(&diagnostics);
            let set = move |number: i64| {
                set(&diagnostics, u64::try_from(number).ok());
                let of_slow_log = diagnostics.slow_log.lock().threshold;
                let of_spikes = diagnostics.spikes.lock().threshold;
                let lower = of_slow_log.into_iter().chain(of_spikes).min();
                let lower_us = lower.and_then(|lower| u64::try_from(lower.as_micros()).ok());
                diagnostics.threshold_us.set(lower_us.unwrap_or(u64::MAX));
            };
            set(default);
            let parse = move |text: &str| match text.parse::<i64>() {
                Ok(number) if number >= least => Ok(number),
                Ok(_) => {
                    Err(format!("argument must be between {least} and {} inclusive", i64::MAX))
                }
                Err(_) => Err("argument couldn't be parsed into an integer".to_owned()),
            };
            ConfigParameter::changeable(name, default.to_string(), parse, set)
        };
        let settings = [
            setting(SLOWLOG_LOG_SLOWER_THAN.name, 10_000, -1, |it, us| {
                it.slow_log.lock().threshold = us.map(Duration::from_micros);
            }),
            setting(SLOWLOG_MAX_LEN.name, 128, 0, |it, count| {
                it.slow_log.lock().limit(count.unwrap_or_default());
            }),
            setting(LATENCY_MONITOR_THRESHOLD.name, 0, 0, |it, ms| {
                it.spikes.lock().threshold = ms.filter(|ms| *ms > 0).map(Duration::from_millis);
            }),
        ];
        (diagnostics, settings)
    }
}

/// Returns the index of the first argument that may contain a password or another secret, or
/// `usize::MAX` if no argument can.
#[inline]
pub fn secrets_from(id: CommandId, args: Args<'_>) -> usize {
    let after = |found: Option<usize>| found.map_or(usize::MAX, |at| at + 1);
    match id {
        CommandId::Auth => 1,
        // Permission to read all Redis keys does not cover the values of versioned (etcd) keys.
        CommandId::VkvTxn | CommandId::VkvImport => 1,
        CommandId::VkvPut => 2,
        CommandId::Hello => after(args.iter_from(0).position(|word| is(word, "AUTH"))),
        CommandId::Acl if is(args.at(1), "SETUSER") || is(args.at(1), "DRYRUN") => 2,
        // Quorate refuses these password settings, but a tool that was written for Redis may still
        // send them, so their values must be redacted.
        CommandId::Config => {
            let names = [
                "REQUIREPASS",
                "MASTERAUTH",
                "PRIMARYAUTH",
                "TLS-KEY-FILE-PASS",
                "TLS-CLIENT-KEY-FILE-PASS",
            ];
            after(args.iter_from(0).position(|word| names.iter().any(|name| is(word, name))))
        }
        _ => usize::MAX,
    }
}
