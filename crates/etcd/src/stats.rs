//! Collects and reports the metrics of the etcd front-end.

mod aliases;

use std::cell::{Cell, OnceCell};

use quorate_api::figures::Kind;
use quorate_api::{Figures, Histogram};
use quorate_env::Mono;

use crate::method::Method;
use crate::server::Server;
use crate::status::{Code, Status};

/// A count for each of gRPC's codes, by its number. 0 is success.
type CodeCounts = [Cell<u64>; Code::Unauthenticated as usize + 1];

pub(crate) struct Stats {
    /// Open gRPC connections.
    pub(crate) connections: Cell<usize>,
    /// How long commands have waited for the cluster.
    pub(crate) durations: Histogram,
    /// Writes that got no reply from the cluster.
    pub(crate) failed_writes: Cell<u64>,
    /// The total size of the gRPC messages received and sent.
    pub(crate) received_bytes: Cell<usize>,
    pub(crate) sent_bytes: Cell<usize>,
    /// The statistics of each method, in the order of [`Method::ALL`].
    methods: Vec<MethodStats>,
    /// The failures by status code, including calls of unknown methods.
    failures: CodeCounts,
}

#[derive(Default)]
struct MethodStats {
    begun: Cell<u64>,
    ended: CodeCounts,
    /// The latency of calls that have a single response.
    durations: OnceCell<Histogram>,
}

fn count(counts: &CodeCounts, number: usize) {
    counts.get(number).inspect(|count| count.update(|count| count + 1));
}

impl Stats {
    pub(crate) fn new() -> Self {
        Self {
            connections: Cell::default(),
            durations: Histogram::default(),
            failed_writes: Cell::default(),
            received_bytes: Cell::default(),
            sent_bytes: Cell::default(),
            methods: Method::ALL.iter().map(|_| MethodStats::default()).collect(),
            failures: CodeCounts::default(),
        }
    }

    /// Counts a failed request that is not a call of a known method.
    pub(crate) fn count_failure(&self, status: &Status) {
        count(&self.failures, status.code as usize);
    }

    /// The methods that were called.
    fn used(&self) -> impl Iterator<Item = (Method, &MethodStats)> {
        Method::ALL.iter().copied().zip(&self.methods).filter(|(_, it)| it.begun.get() > 0)
    }
}

/// Records the statistics of one call. If it is dropped before [`CallRecorder::end`], the call
/// counts as cancelled.
pub(crate) struct CallRecorder<'a> {
    server: &'a Server,
    method: Method,
    began: Mono,
    code: Option<Code>,
}

impl<'a> CallRecorder<'a> {
    pub(crate) fn begin(server: &'a Server, method: Method) -> Self {
        server.stats.methods.get(method as usize).inspect(|it| it.begun.update(|all| all + 1));
        Self { server, method, began: server.env.clock.now(), code: Some(Code::Cancelled) }
    }

    pub(crate) fn end(mut self, result: &Result<(), Status>) {
        self.code = result.as_ref().err().map(|status| status.code);
    }
}

impl Drop for CallRecorder<'_> {
    fn drop(&mut self) {
        let stats = &self.server.stats;
        self.code.into_iter().for_each(|code| count(&stats.failures, code as usize));
        let Some(of_method) = stats.methods.get(self.method as usize) else { return };
        count(&of_method.ended, self.code.map_or(0, |code| code as usize));
        // etcd's alert on slow requests would mistake the wait for a lock for a slow server.
        if !self.method.is_streaming() && !self.method.waits_for_other_clients() {
            let duration = self.server.env.clock.now().since(self.began);
            of_method.durations.get_or_init(Histogram::default).add(duration, 1);
        }
    }
}

impl Server {
    /// Adds the etcd front-end's metrics to the node's `figures`. A method or status code appears
    /// only after its first occurrence.
    pub fn describe(&self, figures: &mut Figures) {
        let stats = &self.stats;
        figures.gauge("etcd_connections", "Open gRPC connections.", stats.connections.get());
        let help = "etcd API calls in progress. A watch stream counts as one call.";
        figures.gauge("etcd_open_calls", help, self.calls.get());
        figures.begin("etcd_calls_total", Kind::Counter, "etcd API calls, by method.");
        for (method, it) in stats.used() {
            figures.labelled(&[("method", &format!("{method:?}"))], it.begun.get());
        }
        let help = "etcd API calls that failed or were cancelled, by gRPC status code.";
        figures.begin("etcd_failures_total", Kind::Counter, help);
        for code in Code::all() {
            let count = stats.failures.get(code as usize).map_or(0, Cell::get);
            if count > 0 {
                figures.labelled(&[("code", &format!("{code:?}"))], count);
            }
        }
        let help = "Time that etcd API calls on keys and leases spent waiting for the cluster.";
        figures.histogram("etcd_key_duration_seconds", help, &stats.durations);
        figures.add_aliases(aliases::of(&self.api.status(), figures, stats));
    }
}
