//! Records the commit on which each suite last passed in a full or release run, so that an
//! interrupted run can resume.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;

use super::suite::{Level, Suite};
use crate::command::CommandLine;
use crate::outcome::Verdict;

const PATH: &str = "target/ci-full.json";
/// The suffix for the commit of a checkout with uncommitted changes. Such a result never counts as
/// current, because the commit does not identify the code that was tested.
const MODIFIED: &str = "+changes";

/// The last commit on which a step passed, and whether the step has failed since.
type Entry = (String, bool);

#[derive(Debug)]
pub(super) struct History {
    /// The commit at the start of this run.
    commit: String,
    steps: BTreeMap<String, Entry>,
}

impl History {
    pub(super) fn load() -> Result<Self, Box<dyn Error>> {
        let mut steps = BTreeMap::new();
        if fs::exists(PATH)? {
            steps = serde_json::from_slice(&fs::read(PATH)?)
                .map_err(|error| format!("{PATH} is damaged ({error}); delete the file"))?;
        }
        Ok(Self { commit: checked_out()?, steps })
    }

    /// Saves a result immediately and atomically, so that an interrupted run keeps its progress.
    pub(super) fn record(&mut self, step: &str, verdict: Verdict) -> Result<(), Box<dyn Error>> {
        // Another run may have recorded other steps in the meantime.
        let now = Self::load()?;
        self.steps = now.steps;
        self.update(step, verdict, &now.commit);
        let partial = format!("{PATH}.{}", std::process::id());
        fs::create_dir_all("target")?;
        fs::write(&partial, serde_json::to_vec(&self.steps)?)?;
        Ok(fs::rename(partial, PATH)?)
    }

    fn update(&mut self, step: &str, verdict: Verdict, commit_now: &str) {
        // After the checkout changes, later steps test a mix of old binaries and new code.
        if commit_now != self.commit && !self.commit.ends_with(MODIFIED) {
            self.commit.push_str(MODIFIED);
        }
        match verdict {
            Verdict::Passed => {
                self.steps.insert(step.to_owned(), (self.commit.clone(), false));
            }
            Verdict::Failed => {
                if let Some((_, has_failed)) = self.steps.get_mut(step) {
                    *has_failed = true;
                }
            }
            Verdict::Skipped => {}
        }
    }

    /// Whether `step` has passed on exactly the code that is checked out, and not failed since.
    pub(super) fn is_current(&self, step: &str) -> bool {
        let Some((commit, has_failed)) = self.steps.get(step) else { return false };
        *commit == self.commit && !commit.ends_with(MODIFIED) && !has_failed
    }

    /// Lists all `suites`. The last line counts only the suites up to `level`.
    pub(super) fn table(&self, suites: &[Suite], level: Level) -> String {
        let mut text = String::from("step             level    last passed on\n");
        for suite in suites {
            let result = match self.steps.get(suite.name) {
                Some((commit, false)) => commit.clone(),
                Some((commit, true)) => format!("{commit}, and failed since"),
                None => "never".to_owned(),
            };
            text += &format!("{:<16} {:<8} {result}\n", suite.name, suite.level);
        }
        if self.commit.ends_with(MODIFIED) {
            return text + "The checkout has changed; only results of an unchanged commit count.\n";
        }
        let (current, all) = self.progress(suites, level);
        let commit = &self.commit;
        text + &format!("{current} of {all} steps up to level {level} have passed on {commit}.\n")
    }

    /// Of the suites up to `level`, returns how many are current, and how many there are.
    pub(super) fn progress(&self, suites: &[Suite], level: Level) -> (usize, usize) {
        let counted = suites.iter().filter(|suite| suite.level <= level);
        (counted.clone().filter(|suite| self.is_current(suite.name)).count(), counted.count())
    }
}

fn checked_out() -> Result<String, Box<dyn Error>> {
    let commit = String::from_utf8(CommandLine::new("git rev-parse --short=8 HEAD").output()?)?;
    let changes = CommandLine::new("git status --porcelain").output()?;
    let suffix = if changes.is_empty() { "" } else { MODIFIED };
    Ok(format!("{}{suffix}", commit.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ci::suite::{SuiteAction, check};

    const SUITES: [Suite; 2] = [
        check("sim", Level::Gate, SuiteAction::Lines(&[])),
        check("deb", Level::Release, SuiteAction::Lines(&[])),
    ];

    fn history(commit: &str) -> History {
        History { commit: commit.to_owned(), steps: BTreeMap::new() }
    }

    #[test]
    fn recorded_suite_success_counts_only_for_the_commit_that_was_tested() {
        let mut history = history("aaaa");
        history.update("sim", Verdict::Passed, "aaaa");
        history.update("deb", Verdict::Skipped, "aaaa");
        assert!(history.is_current("sim"));
        assert!(!history.is_current("deb"));
        history.commit = "bbbb".to_owned();
        assert_eq!(
            history.table(&SUITES, Level::Release),
            "step             level    last passed on\n\
             sim              gate     aaaa\n\
             deb              release  never\n\
             0 of 2 steps up to level release have passed on bbbb.\n"
        );
    }

    #[test]
    fn suites_above_the_requested_ci_level_are_listed_but_not_counted_in_the_progress() {
        let mut history = history("aaaa");
        history.update("sim", Verdict::Passed, "aaaa");
        assert_eq!(history.progress(&SUITES, Level::Full), (1, 1));
        assert_eq!(history.progress(&SUITES, Level::Release), (1, 2));
        assert!(history.table(&SUITES, Level::Full).contains("deb              release  never"));
    }

    #[test]
    fn failure_overrides_an_earlier_pass_on_the_same_commit() {
        let mut history = history("aaaa");
        history.update("sim", Verdict::Passed, "aaaa");
        history.update("sim", Verdict::Failed, "aaaa");
        assert!(!history.is_current("sim"));
        assert!(history.table(&SUITES, Level::Full).contains("aaaa, and failed since"));
    }

    #[test]
    fn pass_counts_for_no_commit_if_the_checkout_was_changed_before_or_during_the_run() {
        for (start, end) in [("a+changes", "a+changes"), ("a", "a+changes"), ("a", "b")] {
            let mut history = history(start);
            history.update("sim", Verdict::Passed, end);
            for later in ["a", "a+changes", "b"] {
                history.commit = later.to_owned();
                assert!(!history.is_current("sim"), "{start}, {end}, {later}");
            }
        }
    }
}
