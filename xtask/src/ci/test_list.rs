//! Divides a test suite between the gate (the default CI run) and the slower full run.
//!
//! A file lists the tests of one part by name, and the other part is everything else. A test can
//! therefore never be missing from both parts.

use std::io;

use crate::command::CommandLine;
use crate::optimized;
use crate::outcome::{Outcome, Verdict};

pub(super) struct TestList {
    path: &'static str,
    text: &'static str,
    /// The cargo options that select the suite's test programs.
    targets: String,
}

impl TestList {
    /// The process tests of the gate.
    pub(super) fn gate_processes() -> Self {
        Self {
            path: "tests/processes/gate.txt",
            text: include_str!("../../../tests/processes/gate.txt"),
            targets: optimized::PROCESSES.to_owned(),
        }
    }

    /// The simulator tests that are too slow for the gate.
    pub(super) fn slow_scenarios() -> io::Result<Self> {
        Ok(Self {
            path: "crates/sim/slow-tests.txt",
            text: include_str!("../../../crates/sim/slow-tests.txt"),
            targets: optimized::simulator_tests()?,
        })
    }

    pub(super) fn all(&self) -> CommandLine {
        optimized::test(&format!("--no-fail-fast {}", self.targets))
    }

    pub(super) fn listed(&self) -> CommandLine {
        self.command(&self.names().join(" "))
    }

    pub(super) fn unlisted(&self) -> CommandLine {
        self.command(&format!("--skip {}", self.names().join(" --skip ")))
    }

    fn command(&self, filters: &str) -> CommandLine {
        optimized::test(&format!("--no-fail-fast {} -- --exact {filters}", self.targets))
    }

    fn names(&self) -> Vec<&'static str> {
        let lines = self.text.lines().map(str::trim);
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
    }

    /// The listed names that would not run, given libtest's listings of all and of ignored tests.
    fn missing(&self, all: &str, ignored: &str) -> Vec<&'static str> {
        let contains = |listing: &str, name: &str| {
            listing.lines().any(|line| line.strip_suffix(": test") == Some(name))
        };
        let mut names = self.names();
        names.retain(|name| !contains(all, name) || contains(ignored, name));
        names
    }
}

/// Fails if a list names a test that does not run. libtest accepts such a filter, so a renamed test
/// would silently move to the other part.
pub(super) fn check() -> Outcome {
    let mut verdict = Verdict::Passed;
    for list in [TestList::gate_processes(), TestList::slow_scenarios()?] {
        let all = String::from_utf8(list.command("--list").output()?)?;
        let ignored = String::from_utf8(list.command("--list --ignored").output()?)?;
        for name in list.missing(&all, &ignored) {
            eprintln!("{}: `{name}` does not exist or is ignored; correct the name", list.path);
            verdict = Verdict::Failed;
        }
    }
    Ok(verdict)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> TestList {
        let text = "# Crashes\r\na::one \r\n\r\nb::two";
        TestList { path: "list", text, targets: "--test t".to_owned() }
    }

    #[test]
    fn command_for_unlisted_tests_skips_exactly_the_listed_tests() {
        assert!(list().listed().to_string().ends_with("--test t -- --exact a::one b::two"));
        let unlisted = list().unlisted().to_string();
        assert!(unlisted.ends_with("--test t -- --exact --skip a::one --skip b::two"));
    }

    #[test]
    fn renamed_or_ignored_test_is_reported() {
        let all = "a::one: test\nb::two: test\n";
        assert!(list().missing(all, "").is_empty());
        assert_eq!(list().missing(all, "b::two: test\n"), ["b::two"]);
        assert_eq!(list().missing("a::one_more: test\nb::two: test\n", ""), ["a::one"]);
    }
}
