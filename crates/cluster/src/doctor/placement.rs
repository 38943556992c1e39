//! Checks whether the voters, spares and zones provide fault tolerance and satisfy the member
//! policy.

use quorate_api::duration;

use super::finding::{Finding, Severity};
use super::report::{Member, Report};

const SET_POLICY: &str =
    "With `quorate member policy --voters 3`, spares replace unreachable voters automatically";

/// The findings about the members that `from` knows.
pub fn placement(from: &Report) -> Vec<Finding> {
    let voters = Vec::from_iter(from.members.iter().filter(|member| member.voter));
    let mut findings = Vec::from_iter(silent_voter(from, &voters));
    findings.extend(zones(&voters));
    let Some(policy) = &from.policy else { return findings };
    let places = Vec::from_iter(voters.iter().map(|it| (it.id.as_str(), it.zone.as_str())));
    let mut unmet = policy.unmet(&places);
    let silent = from.members.iter().filter(|member| member.is_spare && !member.alive).count();
    if silent > 0 && policy.forget_after.is_none() {
        let advice = "an unreachable member prevents upgrades from completing: remove the member, \
                      or run `quorate member policy --forget-after 1d`";
        unmet.push((format!("unreachable spares: {silent}"), advice.to_owned()));
    }
    if unmet.is_empty() {
        findings.push(Finding::well("policy", policy.to_string()));
    }
    let advise = |(found, advice)| Finding::new("policy", Severity::Advice, found, advice);
    findings.extend(unmet.into_iter().map(advise));
    findings
}

/// Returns advice about an unreachable voter, provided that a majority exists to act on it.
fn silent_voter(from: &Report, voters: &[&Member]) -> Option<Finding> {
    let alive = voters.iter().filter(|voter| voter.alive).count();
    let old = &voters.iter().find(|voter| !voter.alive && alive > voters.len() / 2)?.id;
    let may_vote = |it: &Member| {
        from.policy.as_ref().is_none_or(|policy| it.is_spare && policy.may_vote_in(&it.zone))
    };
    let spare = from.members.iter().find(|it| !it.voter && it.alive && may_vote(it));
    let (found, advice) = match (spare, &from.policy) {
        _ if voters.len().is_multiple_of(2) && voters.len() > 2 => (
            format!("the number of voters is even ({}), and {old} is unreachable", voters.len()),
            format!(
                "if {old} is permanently lost, run `quorate member remove {old}`, so that the \
                 remaining voters tolerate one more failure. A member policy prevents joining \
                 nodes from becoming extra voters"
            ),
        ),
        (Some(Member { id, .. }), None) => (
            format!("the voter {old} is unreachable, and the learner {id} could replace it"),
            format!(
                "run `quorate member replace {old} HOST:PORT` with the address of {id}. \
                 {SET_POLICY}"
            ),
        ),
        (Some(Member { id, .. }), Some(policy)) => (
            format!("the voter {old} is unreachable, and {id} is a spare"),
            format!(
                "no action is needed: a spare replaces a voter that has been unreachable for {}",
                duration::show(policy.replace_after)
            ),
        ),
        (None, Some(_)) => (
            format!("the voter {old} is unreachable, and no spare can replace it"),
            "add a node in a zone where the member policy allows voters".to_owned(),
        ),
        (None, None) => return None,
    };
    Some(Finding::new("spares", Severity::Advice, found, advice))
}

fn zones(voters: &[&Member]) -> Option<Finding> {
    let crowd = |zone: &str| voters.iter().filter(|voter| voter.zone == zone).count();
    let zones = voters.iter().map(|voter| voter.zone.as_str()).filter(|zone| !zone.is_empty());
    let zone = zones.filter(|_| voters.len() > 1).max_by_key(|zone| crowd(zone))?;
    let found = format!("{} of {} voters are in {zone}", crowd(zone), voters.len());
    if voters.len() - crowd(zone) > voters.len() / 2 {
        return Some(Finding::well("zones", format!("largest zone: {found}")));
    }
    let advice = "the cluster loses its majority if that zone fails: spread the voters over at \
                  least three zones. A member policy does this automatically if the other zones \
                  have spares";
    Some(Finding::new("zones", Severity::Advice, found, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the problems found among `members`, each of which is given as its INFO fields.
    fn found(policy: &str, members: &[&str]) -> Vec<String> {
        let line = |(at, fields)| format!("member{at}:id=n{at},voter=1,alive=1,{fields}\n");
        let members = String::from_iter((1..).zip(members).map(line));
        let report = Report::parse(&format!("raft_role:leader\n{policy}\n{members}")).unwrap();
        let advice = placement(&report).into_iter().filter(|it| it.state != Severity::Well);
        advice.map(|finding| finding.found).collect()
    }

    #[test]
    fn without_a_member_policy_doctor_reports_zone_imbalance_and_replaceable_voters() {
        assert_eq!(found("", &["zone=a", "zone=b", "zone=c", "voter=0"]), [""; 0]);
        assert_eq!(found("", &["zone=a", "zone=b", "zone=a"]), ["2 of 3 voters are in a"]);
        let even = found("", &["lag=0", "lag=0", "alive=0", "lag=0"]);
        assert_eq!(even, ["the number of voters is even (4), and n3 is unreachable"]);
        let beside = found("", &["lag=0", "lag=0", "alive=0", "voter=0"]);
        assert_eq!(beside, ["the voter n3 is unreachable, and the learner n4 could replace it"]);
        assert_eq!(found("", &["lag=0", "alive=0", "alive=0", "voter=0"]), [""; 0], "no majority");
    }

    #[test]
    fn with_a_policy_the_doctor_reports_unmet_requirements() {
        let members = ["lag=0", "lag=0", "alive=0", "voter=0,spare=1,alive=0", "voter=0"];
        let expected = [
            "the voter n3 is unreachable, and no spare can replace it",
            "no voter is in a",
            "unreachable spares: 1",
        ];
        assert_eq!(found("policy_voters:3\npolicy_lead_in:a", &members), expected);
    }
}
