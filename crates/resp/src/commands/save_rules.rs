//! Parses and evaluates the rules of Redis' setting `save`.

use std::fmt;
use std::time::Duration;

/// The maximum number of `save` rules. Redis has no such limit, but its configurations have at most
/// three rules.
const RULES_MAX: usize = 64;

/// The conditions for an automatic save. Each rule requires a time since the last save, and a
/// number of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaveRules(Vec<Rule>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rule {
    seconds: u64,
    changes: u64,
}

impl Default for SaveRules {
    /// Returns the rules of a Redis server that has no directive `save`.
    fn default() -> Self {
        let rules = [(3600, 1), (300, 100), (60, 10_000)];
        Self(rules.map(|(seconds, changes)| Rule { seconds, changes }).into())
    }
}

impl SaveRules {
    /// Parses pairs of seconds and changes. An empty text disables automatic saves.
    ///
    /// # Errors
    /// The text has another form.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("expected up to {RULES_MAX} pairs of seconds and changes, as in 60 1");
        let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
        let rule = |pair: &[u64]| match *pair {
            [seconds, changes] if seconds > 0 => Some(Rule { seconds, changes }),
            _ => None,
        };
        let rules: Option<Vec<Rule>> = numbers.map_err(|_| wrong())?.chunks(2).map(rule).collect();
        rules.filter(|rules| rules.len() <= RULES_MAX).map(Self).ok_or_else(wrong)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the lowest number of changes that triggers a save when `since_save` has passed since
    /// the last save. Returns `None` if no rule's time has passed yet.
    pub(super) fn changes_due(&self, since_save: Duration) -> Option<u64> {
        let due = self.0.iter().filter(|rule| since_save.as_secs() >= rule.seconds);
        due.map(|rule| rule.changes).min()
    }
}

impl fmt::Display for SaveRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.0.iter().map(|rule| format!("{} {}", rule.seconds, rule.changes));
        f.write_str(&Vec::from_iter(pairs).join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn save_rules_require_fewer_changes_as_more_time_passes() {
        let rules = SaveRules::parse("3600 1 300 100  60 10000").unwrap();
        assert_eq!(rules, SaveRules::default());
        let due = [59, 60, 300, 3600].map(|time| rules.changes_due(Duration::from_secs(time)));
        assert_eq!(due, [None, Some(10_000), Some(100), Some(1)]);
        for wrong in ["60", "0 1", "60 -1", "soon 1", &"1 1 ".repeat(RULES_MAX + 1)] {
            assert!(SaveRules::parse(wrong).is_err(), "{wrong}");
        }
    }
}
