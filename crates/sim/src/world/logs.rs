//! Captures the log messages of the code under test, and adds them to the trace without real
//! timestamps.

use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Event, Level, Metadata, Subscriber};

use super::host::HostId;
use super::lock::lock;
use super::shared::WorldState;
use super::trace::TraceMode;

struct LogCapture {
    shared: Arc<WorldState>,
    recording: TraceMode,
    /// The fields of each span, such as its shard.
    spans: Mutex<Vec<String>>,
    entered: Mutex<Vec<Id>>,
}

/// Installs a log subscriber for this thread, even if the trace is not recorded. Without one, the
/// first message at a call site could disable that call site for all threads, and its messages
/// would be missing from another simulation's trace.
pub(crate) fn capture(shared: &Arc<WorldState>) -> DefaultGuard {
    let recording = lock(&shared.trace).recording();
    let (spans, entered) = Default::default();
    tracing::subscriber::set_default(LogCapture {
        shared: Arc::clone(shared),
        recording,
        spans,
        entered,
    })
}

/// Collects selected log messages while logs are captured.
pub struct LogCollector(Arc<WorldState>);

impl fmt::Debug for LogCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogCollector")
    }
}

impl LogCollector {
    pub(crate) fn new(shared: &Arc<WorldState>, awaited: Vec<&'static str>) -> Self {
        *lock(&shared.awaited) = awaited;
        Self(Arc::clone(shared))
    }

    /// Returns true if [`LogCollector::take`] would return any messages.
    pub fn has_heard(&self) -> bool {
        !lock(&self.0.heard).is_empty()
    }

    /// Returns the awaited words that were logged since the last call, with their hosts.
    pub fn take(&self) -> Vec<(HostId, &'static str)> {
        std::mem::take(&mut *lock(&self.0.heard))
    }
}

struct Line {
    text: String,
    message: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let written = match field.name() {
            "message" => {
                self.message = format!("{value:?}");
                write!(self.text, " {value:?}")
            }
            name => write!(self.text, " {name}={value:?}"),
        };
        debug_assert!(written.is_ok(), "a String takes all");
    }
}

impl Subscriber for LogCapture {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match self.recording {
            TraceMode::Text => LevelFilter::DEBUG,
            // Messages are counted even if nobody reads them.
            TraceMode::Story | TraceMode::Digest => LevelFilter::INFO,
        })
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        match self.recording {
            TraceMode::Text => *metadata.level() <= Level::DEBUG,
            TraceMode::Story | TraceMode::Digest => *metadata.level() <= Level::INFO,
        }
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut line = Line { text: String::new(), message: String::new() };
        span.record(&mut line);
        let mut spans = lock(&self.spans);
        spans.push(line.text);
        Id::from_u64(spans.len() as u64)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        let place =
            lock(&self.entered).last().and_then(|id| usize::try_from(id.into_u64() - 1).ok());
        let span =
            place.and_then(|place| lock(&self.spans).get(place).cloned()).unwrap_or_default();
        let text = format!("{}{span} {}:", metadata.level(), metadata.target());
        let mut line = Line { text, message: String::new() };
        event.record(&mut line);
        let host = *lock(&self.shared.current);
        lock(&self.shared.trace).log(self.shared.now(), host, &line.text);
        if *metadata.level() <= Level::INFO {
            self.shared.count(&line.message);
            let awaited = lock(&self.shared.awaited);
            let words = awaited.iter().copied().find(|words| line.message.contains(words));
            lock(&self.shared.heard).extend(host.zip(words));
        }
    }

    fn enter(&self, span: &Id) {
        lock(&self.entered).push(span.clone());
    }

    fn exit(&self, _: &Id) {
        lock(&self.entered).pop();
    }
}
