//! Lets tests poll for a condition until a deadline, and check and report measured durations.

use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;

pub(crate) use crate::launcher::until;

/// The timeout for anything that involves an election, a restart or a join on a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// Asserts that `took` is below `limit`, but only if `QUORATE_TEST_TIMING=1`, which the full CI run
/// sets. A busy machine can exceed any limit, so other runs only report the excess.
#[track_caller]
pub(crate) fn check_time(what: &str, took: Duration, limit: Duration) {
    if took >= limit {
        let message = format!("{what} took {took:?}, and the limit is {limit:?}");
        assert!(!std::env::var("QUORATE_TEST_TIMING").is_ok_and(|it| it == "1"), "{message}");
        say(&format!("slow: {message}"));
    }
}

/// Prints a measurement, bypassing libtest's output capture.
pub(crate) fn measured(what: &str, figure: &impl std::fmt::Debug) {
    say(&format!("measured: {what}: {figure:?}"));
}

/// Prints a line to standard output, even from a test that passes.
pub(crate) fn say(text: &str) {
    let mut line = String::new();
    writeln!(line, "{text}").unwrap();
    // Ignore errors, because the output may have been closed.
    drop(std::io::stdout().write_all(line.as_bytes()));
}
