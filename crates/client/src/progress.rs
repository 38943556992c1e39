//! Shows the progress of a long operation on standard error. The progress line is shown only if
//! standard error is a terminal.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// How often the line is updated.
const EVERY: Duration = Duration::from_millis(200);
const MIB: u64 = 1 << 20;
/// The terminal sequence that moves the cursor to the start of the line and clears the line.
pub const CLEAR: &str = "\r\x1b[K";

/// Prints a message to standard error, and clears any progress line first.
pub fn say(text: &str) {
    let clear = if is_shown() { CLEAR } else { "" };
    // Ignore errors, because there is nowhere else to print the message.
    drop(writeln!(std::io::stderr(), "{clear}{text}"));
}

/// The unit in which progress is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Bytes, shown as MiB.
    Bytes,
    /// Entries of the log.
    Entries,
    /// Records of a state.
    Records,
    /// Keys.
    Keys,
}

/// A progress line on standard error, which is updated in place and removed at the end.
#[derive(Debug)]
pub struct Progress {
    shown_at: Option<Instant>,
    is_terminal: bool,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    /// Creates a progress line that is not displayed yet.
    pub fn new() -> Self {
        Self { shown_at: None, is_terminal: is_shown() }
    }

    /// Shows that `done` units are done, of `total` if that is known.
    pub fn show(&mut self, what: &str, unit: Unit, done: u64, total: Option<u64>) {
        self.show_with(|| line(what, unit, done, total));
    }

    /// Shows the text that `line` returns. `line` is called only if an update is due.
    pub fn show_with(&mut self, line: impl FnOnce() -> String) {
        let recently = self.shown_at.is_some_and(|at| at.elapsed() < EVERY);
        if !self.is_terminal || recently {
            return;
        }
        self.shown_at = Some(Instant::now());
        draw(&format!("{CLEAR}{}", line()));
    }
}

/// Returns true if standard error is a terminal, so that progress is displayed.
pub fn is_shown() -> bool {
    std::io::stderr().is_terminal()
}

/// Formats a progress line with the counts, and with a bar if `total` is known.
pub fn line(what: &str, unit: Unit, done: u64, total: Option<u64>) -> String {
    let (divisor, unit) = match unit {
        Unit::Bytes => (MIB, "MiB"),
        Unit::Entries => (1, "entries"),
        Unit::Records => (1, "records"),
        Unit::Keys => (1, "keys"),
    };
    match total {
        Some(total) if total > 0 => {
            let percent = done.saturating_mul(100) / total;
            let bars = usize::try_from(percent.min(100) / 4).unwrap_or_default();
            let (done, total, bar) = (done / divisor, total / divisor, "#".repeat(bars));
            format!("[{bar:<25}] {percent:>3} %  {done} of {total} {unit} {what}")
        }
        _ => format!("{} {unit} {what}", done / divisor),
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown_at.is_some() {
            draw(CLEAR);
        }
    }
}

/// Writes `text` to standard error. Errors are ignored, because there is nowhere to report them.
fn draw(text: &str) {
    let mut stderr = std::io::stderr().lock();
    drop(stderr.write_all(text.as_bytes()).and_then(|()| stderr.flush()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_progress_line_shows_a_percentage_only_if_the_total_is_known() {
        let line = |total| line("read", Unit::Bytes, 5 * MIB, total);
        assert_eq!(line(None), "5 MiB read");
        assert_eq!(line(Some(10 * MIB)), "[############             ]  50 %  5 of 10 MiB read");
        assert_eq!(line(Some(0)), "5 MiB read");
    }

    #[test]
    fn a_progress_line_for_log_entries_shows_plain_counts() {
        let line = line("n4 has", Unit::Entries, 30, Some(40));
        assert_eq!(line, "[##################       ]  75 %  30 of 40 entries n4 has");
    }

    #[test]
    fn without_a_terminal_no_progress_is_shown() {
        let mut progress = Progress { shown_at: None, is_terminal: false };
        progress.show("read", Unit::Bytes, 7, None);
        assert!(progress.shown_at.is_none());
    }
}
