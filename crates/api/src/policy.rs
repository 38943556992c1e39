//! Defines the member policy, under which the leader promotes and replaces voters automatically
//! (`docs/design/membership.md`).

use std::time::Duration;

use crate::duration::{self, LONGEST, SECOND};
use crate::limits::{MEMBERS_MAX, VOTERS_MAX};
use crate::name::check_name;

/// Specifies how many voters the cluster has, which zones they run in, and when an unreachable
/// voter is replaced. Start from [`MemberPolicy::default`], because later versions may add fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberPolicy {
    /// The number of voters: 3, 5 or 7. Additional members are non-voting spares.
    pub voters: usize,
    /// How long a voter can be unreachable before it swaps roles with a spare.
    pub replace_after: Duration,
    /// How long a spare can be unreachable before it is removed. `None` disables removal.
    pub forget_after: Option<Duration>,
    /// The zone in which the leader should run.
    pub lead_in: Option<String>,
    /// The zones whose members may vote. An empty list allows all zones.
    pub vote_in: Vec<String>,
}

impl Default for MemberPolicy {
    fn default() -> Self {
        let replace_after = Duration::from_mins(5);
        Self { voters: 3, replace_after, forget_after: None, lead_in: None, vote_in: Vec::new() }
    }
}

impl MemberPolicy {
    /// The setting names that [`MemberPolicy::set`] accepts.
    pub const SETTINGS: [&str; 5] =
        ["voters", "replace-after", "forget-after", "lead-in", "vote-in"];

    /// Parses `text` as the new value of the setting `name`. Call [`MemberPolicy::check`] after the
    /// last change.
    ///
    /// # Errors
    /// Fails if `text` is invalid. The message describes the accepted values.
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
        let time = || duration::parse(text, None, SECOND..=LONGEST);
        match name {
            "voters" => self.voters = text.parse().map_err(|_| "it must be a number")?,
            "replace-after" => self.replace_after = time()?,
            "forget-after" if text == "never" => self.forget_after = None,
            "forget-after" => self.forget_after = Some(time()?),
            "lead-in" => self.lead_in = (!text.is_empty()).then(|| text.to_owned()),
            "vote-in" => {
                let zones = text.split(',').map(str::trim).filter(|zone| !zone.is_empty());
                self.vote_in = zones.map(str::to_owned).collect();
            }
            _ => return Err("there is no such setting".to_owned()),
        }
        Ok(())
    }

    /// Returns the name and value of each configured setting, in the format that
    /// [`MemberPolicy::set`] accepts.
    pub fn settings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let values = [
            Some(self.voters.to_string()),
            Some(duration::show(self.replace_after)),
            self.forget_after.map(duration::show),
            self.lead_in.clone(),
            (!self.vote_in.is_empty()).then(|| self.vote_in.join(",")),
        ];
        Self::SETTINGS.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?)))
    }

    /// Validates the combination of settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting and describes the accepted values.
    pub fn check(&self) -> Result<(), String> {
        if !(3..=VOTERS_MAX).contains(&self.voters) || self.voters.is_multiple_of(2) {
            let why = "voters must be 3, 5 or 7: with fewer, no majority remains to replace a \
                       failed voter, and an even number tolerates no more failures than the odd \
                       number below it";
            return Err(why.to_owned());
        }
        let longest = duration::show(LONGEST);
        if !(SECOND..=LONGEST).contains(&self.replace_after) {
            return Err(format!("replace-after must be from 1s to {longest}"));
        }
        if self.forget_after.is_some_and(|it| !(self.replace_after..=LONGEST).contains(&it)) {
            let least = duration::show(self.replace_after);
            return Err(format!("forget-after must be from {least} (replace-after) to {longest}"));
        }
        if self.vote_in.len() > MEMBERS_MAX {
            return Err(format!("vote-in can list at most {MEMBERS_MAX} zones"));
        }
        for zone in self.vote_in.iter().chain(&self.lead_in) {
            check_name(zone).map_err(|advice| format!("invalid zone name {zone:?}: {advice}"))?;
        }
        match &self.lead_in {
            Some(zone) if !self.may_vote_in(zone) => Err(format!(
                "lead-in is {zone}, so vote-in must include that zone: only a voter can lead"
            )),
            _ => Ok(()),
        }
    }

    /// True if members in `zone` may vote.
    pub fn may_vote_in(&self, zone: &str) -> bool {
        self.vote_in.is_empty() || self.vote_in.iter().any(|allowed| allowed == zone)
    }

    /// Returns a description and a remedy for each way in which `voters` violate the policy. Each
    /// voter is specified by its name and zone.
    pub fn unmet(&self, voters: &[(&str, &str)]) -> Vec<(String, String)> {
        let mut unmet = Vec::new();
        let vote = if voters.len() == 1 { "member votes" } else { "members vote" };
        let found = format!("{} {vote}, but the policy requires {}", voters.len(), self.voters);
        if voters.len() < self.voters {
            unmet.push((found, "add nodes in zones where the policy allows voters".to_owned()));
        } else if voters.len() > self.voters {
            let advice = "in an unsharded cluster, run `quorate member demote NAME`. In a \
                 sharded cluster, run `quorate shard balance`, and surplus voters are demoted \
                 automatically; a manually demoted node would keep a replica of every shard";
            unmet.push((found, advice.to_owned()));
        }
        let outside = voters.iter().filter(|(_, zone)| !self.may_vote_in(zone));
        let outside = Vec::from_iter(outside.map(|(name, _)| *name));
        if !outside.is_empty() {
            let (names, zones) = (outside.join(", "), self.vote_in.join(", "));
            let advice = "these voters will be replaced when an allowed zone has spares";
            unmet.push((format!("voters are outside of {zones}: {names}"), advice.to_owned()));
        }
        if let Some(zone) = &self.lead_in
            && voters.iter().all(|(_, its)| its != zone)
        {
            let advice =
                format!("leadership will move to zone {zone} when a node there becomes a voter");
            unmet.push((format!("no voter is in {zone}"), advice));
        }
        unmet
    }
}

impl std::fmt::Display for MemberPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let settings = self.settings().map(|(name, value)| format!("{name} {value}"));
        f.write_str(&Vec::from_iter(settings).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(settings: &str) -> Result<MemberPolicy, String> {
        let mut policy = MemberPolicy::default();
        for setting in settings.split(", ") {
            let (name, text) = setting.split_once(' ').unwrap();
            policy.set(name, text.trim())?;
        }
        policy.check().map(|()| policy)
    }

    #[test]
    fn formatted_settings_parse_again_and_each_setting_can_be_cleared() {
        let all = "voters 5, replace-after 1m30s, forget-after 1d, lead-in a, vote-in a,b";
        assert_eq!(of(all).unwrap().to_string(), all);
        let least = of(&format!("{all}, forget-after never, lead-in , vote-in "));
        assert_eq!(least.unwrap().to_string(), "voters 5, replace-after 1m30s");
    }

    #[test]
    fn an_invalid_policy_is_rejected_with_the_reason() {
        for (settings, reason) in [
            ("voters 1", "3, 5 or 7"),
            ("voters 4", "3, 5 or 7"),
            ("voters 9", "3, 5 or 7"),
            ("voters x", "a number"),
            ("replace-after 5", "with the units"),
            ("replace-after 0", "from 1s"),
            ("forget-after 1m", "from 5m (replace-after)"),
            ("vote-in a,b/c", "\"b/c\": it must be"),
            ("vote-in a, lead-in b", "only a voter can lead"),
            (&format!("vote-in {}", "z,".repeat(MEMBERS_MAX + 1)), "at most 32 zones"),
        ] {
            assert!(of(settings).unwrap_err().contains(reason), "{settings}: {:?}", of(settings));
        }
    }

    #[test]
    fn the_policy_check_reports_a_wrong_voter_count_and_voters_in_wrong_zones() {
        let policy = of("vote-in a,b, lead-in a").unwrap();
        assert_eq!(policy.unmet(&[("n1", "a"), ("n2", "b"), ("n3", "b")]), []);
        let found = policy.unmet(&[("n1", "b"), ("n2", "")]).into_iter().map(|(found, _)| found);
        let expected = [
            "2 members vote, but the policy requires 3",
            "voters are outside of a, b: n2",
            "no voter is in a",
        ];
        assert_eq!(Vec::from_iter(found), expected);
        let advice = &policy.unmet(&[("n", "a"); 4])[0].1;
        let start = "in an unsharded cluster, run `quorate member demote";
        assert!(advice.starts_with(start), "{advice}");
    }
}
