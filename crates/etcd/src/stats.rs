//! The figures of this front-end, for the metrics.

use std::cell::Cell;

use quorate_api::figures::Kind;
use quorate_api::{Figures, Histogram};

use crate::method::Method;
use crate::server::Server;
use crate::status::{Code, Status};

/// See the top of this file.
#[derive(Default)]
pub(crate) struct Stats {
    /// Open gRPC connections.
    pub(crate) connections: Cell<usize>,
    /// How long commands have waited for the cluster.
    pub(crate) durations: Histogram,
    /// By the places in [`Method::ALL`].
    calls: [Cell<u64>; Method::ALL.len()],
    /// By the numbers of the codes.
    failures: [Cell<u64>; Code::Unauthenticated as usize + 1],
}

impl Stats {
    pub(crate) fn count_call(&self, method: Method) {
        self.calls.get(method as usize).inspect(|calls| calls.update(|calls| calls + 1));
    }

    pub(crate) fn count_failure(&self, status: &Status) {
        self.failures.get(status.code as usize).inspect(|count| count.update(|count| count + 1));
    }
}

impl Server {
    /// Adds its figures. Methods and codes appear when they first occur.
    pub fn describe(&self, figures: &mut Figures) {
        let stats = &self.stats;
        figures.gauge("etcd_connections", "Open gRPC connections.", stats.connections.get());
        let help = "Calls of etcd's API under way; a stream of watchers is one.";
        figures.gauge("etcd_open_calls", help, self.calls.get());
        figures.begin("etcd_calls_total", Kind::Counter, "Calls of etcd's API by method.");
        for (method, count) in Method::ALL.iter().zip(&stats.calls).filter(|it| it.1.get() > 0) {
            figures.labelled(&[("method", &format!("{method:?}"))], count.get());
        }
        let help = "Calls of etcd's API that have failed or were cancelled, by gRPC's code.";
        figures.begin("etcd_failures_total", Kind::Counter, help);
        for code in Code::all() {
            let count = stats.failures.get(code as usize).map_or(0, Cell::get);
            if count > 0 {
                figures.labelled(&[("code", &format!("{code:?}"))], count);
            }
        }
        let help = "Time for which calls of etcd's API on keys and leases waited for the cluster.";
        figures.histogram("etcd_key_duration_seconds", help, &stats.durations);
    }
}
