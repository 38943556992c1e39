//! Configures logging to standard error, and installs the panic hook. A panic terminates the
//! process unless it was caused by corrupt data in the disk engine.

use std::backtrace::Backtrace;
use std::io::IsTerminal as _;

use quorate_client::progress::CLEAR;
use quorate_node::DiskFactory;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::reload;

/// The format of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl Format {
    /// The names of the formats.
    pub(crate) const NAMES: &[(&str, Self)] = &[("text", Self::Text), ("json", Self::Json)];
}

/// The log filter and format.
#[derive(Debug, Default)]
pub(crate) struct LoggingConfig {
    /// For each crate, the level from which its messages are logged.
    pub(crate) filter: EnvFilter,
    /// The format.
    pub(crate) format: Format,
}

/// Standard error. A line of the log replaces a progress bar, if there is one.
struct StderrWriter;

impl std::io::Write for StderrWriter {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let mut stderr = std::io::stderr().lock();
        stderr.write_all(CLEAR.as_bytes())?;
        stderr.write(line)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

/// The exit code after a panic, the same as Rust's.
const PANIC_CODE: i32 = 101;

/// Replaces the filter.
pub(crate) type SetFilterFn = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send>;

/// Starts logging, and makes a panic in any thread terminate the process. Returns a function that
/// replaces the log filter.
pub(crate) fn start(logging: LoggingConfig) -> SetFilterFn {
    let is_terminal = std::io::stderr().is_terminal();
    // https://no-color.org
    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let writer = if is_terminal {
        BoxMakeWriter::new(|| StderrWriter)
    } else {
        BoxMakeWriter::new(std::io::stderr)
    };
    let builder = tracing_subscriber::fmt()
        .with_writer(writer)
        .with_ansi(is_terminal && !is_plain)
        .with_env_filter(logging.filter);
    let refilter: SetFilterFn = match logging.format {
        Format::Text => {
            let builder = builder.with_filter_reloading();
            let handle = builder.reload_handle();
            builder.init();
            Box::new(move |filter| handle.reload(filter))
        }
        Format::Json => {
            let builder = builder.json().flatten_event(true).with_filter_reloading();
            let handle = builder.reload_handle();
            builder.init();
            Box::new(move |filter| handle.reload(filter))
        }
    };
    std::panic::set_hook(Box::new(|panic| {
        // Exiting here would prevent the node from recording the corruption, so every restart would
        // panic again.
        if panic.location().is_some_and(DiskFactory::takes_for_damage) {
            return;
        }
        let backtrace = Backtrace::capture();
        tracing::error!(%backtrace, "{panic}; this is a fault of quorate, please report it");
        end(PANIC_CODE);
    }));
    refilter
}

/// Exits the process immediately, which never endangers the data on disk.
#[expect(clippy::exit, reason = "half a node, with a thread missing, must not go on answering")]
pub(crate) fn end(code: i32) -> ! {
    std::process::exit(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "run by the test below, as a process of its own"]
    fn panics_in_a_thread() {
        let _refilter =
            start(LoggingConfig { filter: EnvFilter::new("info"), format: Format::Text });
        let thread = std::thread::spawn(|| panic!("the floor is lava"));
        drop(thread.join());
    }

    #[test]
    fn a_panic_in_any_thread_ends_the_process() {
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact", "serve::logging::tests::panics_in_a_thread"])
            .output()
            .unwrap();
        let (out, err) = (String::from_utf8(output.stdout).unwrap(), output.stderr);
        assert_eq!(output.status.code(), Some(PANIC_CODE), "{out}");
        assert!(!out.contains("test result"), "it went on: {out}");
        let err = String::from_utf8(err).unwrap();
        assert!(err.contains("the floor is lava") && err.contains("please report it"), "{err}");
    }
}
