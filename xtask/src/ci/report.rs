//! Collects test counts and failures from the output of each CI step, and formats the summary
//! table.

use std::mem;
use std::time::Duration;

use crate::outcome::Verdict;

/// How many lines about failures a step adds below the table, and how long each may be.
const FAILURES_MAX: usize = 24;
const FAILURE_CHARS_MAX: usize = 400;

pub(super) struct Report {
    pub(super) step: &'static str,
    pub(super) verdict: Verdict,
    pub(super) time: Duration,
    passed: u64,
    failed: u64,
    /// The output lines that name a failure. They are repeated below the table, because CI services
    /// truncate long logs.
    failures: Vec<String>,
    /// Whether the previous line was the location of a panic, which precedes its message.
    after_panic: bool,
}

impl Report {
    pub(super) fn new(step: &'static str) -> Self {
        Self {
            step,
            verdict: Verdict::Passed,
            time: Duration::ZERO,
            passed: 0,
            failed: 0,
            failures: Vec::new(),
            after_panic: false,
        }
    }

    pub(super) fn read_line(&mut self, line: &str) {
        self.count_tests(line);
        // libtest counts a test as passed if the test returns early for lack of a tool or of root.
        if line.contains("SKIPPED") {
            self.verdict = self.verdict.and(Verdict::Skipped);
        }
        let is_message = mem::replace(&mut self.after_panic, line.contains(" panicked at "));
        let names_failure = line.contains("FAILED") || self.after_panic || is_message;
        if names_failure && self.failures.len() < FAILURES_MAX {
            self.failures.push(line.trim().chars().take(FAILURE_CHARS_MAX).collect());
        }
    }

    /// Adds the numbers of a line such as `test result: ok. 3 passed; 0 failed; ...`.
    fn count_tests(&mut self, line: &str) {
        let Some(result) = line.strip_prefix("test result: ") else { return };
        let Some((_, counts)) = result.split_once(". ") else { return };
        for count in counts.split("; ") {
            match count.split_once(' ') {
                Some((number, "passed")) => self.passed += number.parse().unwrap_or(0),
                Some((number, "failed")) => self.failed += number.parse().unwrap_or(0),
                _ => {}
            }
        }
    }

    /// The numbers of passed and failed tests. A step without tests counts as one test, and so does
    /// a failure outside of any test, such as a compile error.
    pub(super) fn counts(&self) -> (u64, u64) {
        match self.verdict {
            Verdict::Passed => (self.passed.max(1), self.failed),
            Verdict::Failed => (self.passed, self.failed.max(1)),
            Verdict::Skipped => (self.passed, self.failed),
        }
    }
}

/// Formats the summary table. `repeat` is the command that repeats the run. The last line has the
/// totals, for CI services.
pub(super) fn table(reports: &[Report], repeat: &str) -> String {
    let mut text = String::from("\nstep             result     seconds\n");
    for report in reports {
        let result = match report.verdict {
            Verdict::Passed => "passed",
            Verdict::Skipped => "skipped",
            Verdict::Failed => "FAILED",
        };
        text += &format!("{:<16} {result:<8} {:>9.1}\n", report.step, report.time.as_secs_f64());
    }
    for report in reports.iter().filter(|report| report.verdict == Verdict::Failed) {
        text += &format!("\n{0} failed; repeat it with: {repeat} --only {0}\n", report.step);
        for line in &report.failures {
            text += &format!("  {line}\n");
        }
    }
    let passed: u64 = reports.iter().map(|report| report.counts().0).sum();
    let failed: u64 = reports.iter().map(|report| report.counts().1).sum();
    text + &format!("\n{passed} passed, {failed} failed\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(verdict: Verdict, output: &str) -> Report {
        let mut report = Report { verdict, ..Report::new("test") };
        output.lines().for_each(|line| report.read_line(line));
        report
    }

    #[test]
    fn closing_lines_of_test_binaries_are_summed() {
        let output = "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured\n\
                      test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured\n\
                      test some::test ... ok";
        assert_eq!(report(Verdict::Failed, output).counts(), (14, 3));
    }

    #[test]
    fn result_outside_of_any_test_counts_as_one_test() {
        assert_eq!(report(Verdict::Failed, "test result: ok. 5 passed; 0 failed").counts(), (5, 1));
        assert_eq!(report(Verdict::Passed, "").counts(), (1, 0));
        assert_eq!(report(Verdict::Skipped, "").counts(), (0, 0));
    }

    #[test]
    fn step_with_a_skipped_test_has_not_passed() {
        let output = "SKIPPED power_loss::all: no loop devices";
        assert_eq!(report(Verdict::Passed, output).verdict, Verdict::Skipped);
        assert_eq!(report(Verdict::Failed, output).verdict, Verdict::Failed);
    }

    #[test]
    fn table_ends_with_the_repeat_command_the_panic_and_the_totals() {
        let failed = report(Verdict::Failed, "before\na panicked at a.rs:1\nreason\nafter");
        assert!(table(&[failed], "cargo xtask ci").ends_with(
            "test failed; repeat it with: cargo xtask ci --only test\n  a panicked at a.rs:1\n  \
             reason\n\n0 passed, 1 failed\n"
        ));
    }
}
