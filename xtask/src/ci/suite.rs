//! Defines a row of the table of suites, and turns the row into a step that can run.

use std::error::Error;
use std::fmt;

use super::requirements::Requirement;
use super::steps::{Step, StepAction};
use crate::command::CommandLine;
use crate::outcome::Outcome;
use crate::{optimized, placeholders, variables};

/// When a suite runs. A run of one level includes the lower levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// For every change.
    #[default]
    Gate,
    /// Every night.
    Full,
    /// Before a release.
    Release,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Gate => "gate",
            Self::Full => "full",
            Self::Release => "release",
        })
    }
}

type CommandsResult = Result<Vec<CommandLine>, Box<dyn Error>>;

#[derive(Clone, Copy)]
pub(super) enum SuiteAction {
    /// A check that is implemented in xtask.
    Own(fn() -> Outcome),
    /// Command lines without quotes. All lines run, even if one fails.
    Lines(&'static [&'static str]),
    /// The options of a `cargo test` in the optimized build.
    OptimizedTest(&'static str),
    /// Commands that depend on the checkout, or on the seed of the run. The gate's seed is 0.
    Computed(fn(u32) -> CommandsResult),
}

#[derive(Clone, Copy)]
pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) level: Level,
    pub(super) run: SuiteAction,
    /// Whether the suite runs programs of the optimized build.
    pub(super) needs_build: bool,
    requirements: &'static [Requirement],
    variable: Option<(&'static str, &'static str)>,
}

/// A suite that does not use the optimized build.
pub(super) const fn check(name: &'static str, level: Level, run: SuiteAction) -> Suite {
    Suite { name, level, run, needs_build: false, requirements: &[], variable: None }
}

/// A suite that runs programs of the optimized build.
pub(super) const fn test(name: &'static str, level: Level, run: SuiteAction) -> Suite {
    Suite { needs_build: true, ..check(name, level, run) }
}

impl Suite {
    /// Skips the suite on a machine that lacks a requirement, so that other suites still run.
    pub(super) const fn requires(self, requirements: &'static [Requirement]) -> Self {
        Self { requirements, ..self }
    }

    /// Sets an environment variable for the suite's commands.
    pub(super) const fn variable(self, name: &'static str, value: &'static str) -> Self {
        Self { variable: Some((name, value)), ..self }
    }

    /// Creates the step for this suite. `seed` is `None` in the gate, where each test uses its
    /// fixed seed.
    pub(super) fn step(&self, seed: Option<u32>) -> Result<Step, Box<dyn Error>> {
        Ok(Step { needs_build: self.needs_build, ..Step::new(self.name, self.work(seed)?) })
    }

    fn work(&self, seed: Option<u32>) -> Result<StepAction, Box<dyn Error>> {
        for requirement in self.requirements {
            if !requirement.is_met()? {
                return Ok(StepAction::Skip(requirement.advice));
            }
        }
        let lines = match self.run {
            SuiteAction::Own(check) => return Ok(StepAction::Own(check)),
            SuiteAction::Lines(lines) => expand(lines)?,
            SuiteAction::OptimizedTest(options) => vec![optimized::test(options)],
            SuiteAction::Computed(commands) => commands(seed.unwrap_or(0))?,
        };
        let lines = lines.into_iter().map(|line| self.with_variables(line, seed));
        Ok(StepAction::Commands(lines.collect::<Result<_, _>>()?))
    }

    fn with_variables(
        &self,
        mut line: CommandLine,
        seed: Option<u32>,
    ) -> Result<CommandLine, Box<dyn Error>> {
        if let Some((name, value)) = self.variable {
            line = line.variable(name, &placeholders::replace(value)?);
        }
        for (name, value) in variables::of_run(seed)? {
            line.set_unprinted_variable(&name, &value);
        }
        if self.needs_build {
            line.set_unprinted_variable("QUORATE_TEST_BINARY", &optimized::program("quorate")?);
        }
        Ok(line)
    }
}

fn expand(lines: &[&str]) -> CommandsResult {
    let mut commands = Vec::new();
    for line in lines {
        commands.extend(placeholders::commands(&Vec::from_iter(line.split_whitespace()))?);
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRESENT: Requirement = Requirement::command("true", "install true");
    const ABSENT: Requirement = Requirement::command("false", "install false");

    #[test]
    fn suite_is_skipped_with_the_advice_of_a_missing_requirement() {
        let suite = check("a", Level::Gate, SuiteAction::Lines(&["true"]));
        let work = |suite: Suite| suite.step(None).unwrap().work;
        assert!(matches!(work(suite.requires(&[PRESENT])), StepAction::Commands(_)));
        assert!(matches!(
            work(suite.requires(&[PRESENT, ABSENT])),
            StepAction::Skip("install false")
        ));
    }

    #[test]
    fn suite_commands_get_the_binary_the_seed_and_the_suites_environment_variable() {
        let run = SuiteAction::Lines(&["printenv QUORATE_TEST_BINARY QUORATE_TEST_SEED OWN"]);
        let suite = test("a", Level::Full, run).variable("OWN", "BINARY");
        let StepAction::Commands(lines) = suite.step(Some(7)).unwrap().work else {
            panic!("the suite has no commands");
        };
        let binary = optimized::program("quorate").unwrap();
        let printed = String::from_utf8(lines[0].output().unwrap()).unwrap();
        assert_eq!(printed, format!("{binary}\n7\n{binary}\n"));
    }
}
