//! Runs soak tests on real node processes for a requested duration. Command-line options are passed
//! to the test as environment variables.

use std::error::Error;

use crate::optimized::{self, PROCESSES};
use crate::outcome::Outcome;

/// A soak test, which reads its duration from its environment.
#[derive(Debug)]
pub(crate) struct SoakTest {
    name: &'static str,
    test: &'static str,
    /// Each command-line option, and the environment variable that it sets.
    options: &'static [(&'static str, &'static str)],
}

/// The soak test that injects many faults in quick succession.
pub(crate) const TORTURE: SoakTest = SoakTest {
    name: "torture",
    test: "torture::clusters_stay_consistent_through_a_long_soak_of_random_faults",
    options: &[
        ("--minutes", "QUORATE_TORTURE_MINUTES"),
        ("--seed", "QUORATE_TEST_SEED"),
        ("--nodes", "QUORATE_TORTURE_NODES"),
        ("--engine", "QUORATE_TORTURE_ENGINE"),
    ],
};

/// The soak test that runs a typical application workload.
pub(crate) const LIFE: SoakTest = SoakTest {
    name: "life",
    test: "life::a_long_soak_with_a_typical_workload_leaks_no_resources",
    options: &[("--minutes", "QUORATE_LIFE_MINUTES")],
};

impl SoakTest {
    pub(crate) fn run(&self, options: &[&str]) -> Outcome {
        let variables = self.parse(options)?;
        let filter = format!("--ignored --nocapture --exact {}", self.test);
        let line = optimized::test(&format!("{PROCESSES} -- {filter}"));
        let line =
            variables.into_iter().fold(line, |line, (name, value)| line.variable(name, &value));
        optimized::run_with_binary(line)
    }

    fn parse(&self, options: &[&str]) -> Result<Vec<(&'static str, String)>, Box<dyn Error>> {
        let mut variables = Vec::new();
        for pair in options.chunks(2) {
            let [option, value] = pair else {
                return Err(format!("{}: `{}` wants a value", self.name, pair.concat()).into());
            };
            let known = self.options.iter().find(|(name, _)| name == option);
            let (_, variable) =
                known.ok_or_else(|| format!("{}: unknown option `{option}`", self.name))?;
            variables.push((*variable, (*value).to_owned()));
        }
        Ok(variables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn soak_flags_become_environment_variables_and_unknown_flags_are_rejected() {
        let variables = TORTURE.parse(&["--minutes", "10", "--engine", "disk"]).unwrap();
        let expected = [("QUORATE_TORTURE_MINUTES", "10"), ("QUORATE_TORTURE_ENGINE", "disk")];
        assert_eq!(variables, expected.map(|(name, value)| (name, value.to_owned())));
        assert!(TORTURE.parse(&["--minutes"]).is_err());
        assert!(LIFE.parse(&["--hours", "1"]).is_err());
    }
}
