//! The doctor's rules about who votes: spares, zones and the policy for members.

use quorate_api::duration;

use super::finding::{Finding, State};
use super::report::{Member, Report};

const SET_POLICY: &str = "`quorate member policy --voters 3` lets spares take such votes";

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
        let advice = "a silent member keeps an upgrade from ending: remove it, or run \
                      `quorate member policy --forget-after 1d`";
        unmet.push((format!("silent spares: {silent}"), advice.to_owned()));
    }
    if unmet.is_empty() {
        findings.push(Finding::well("policy", policy.to_string()));
    }
    let advise = |(found, advice)| Finding::new("policy", State::Advice, found, advice);
    findings.extend(unmet.into_iter().map(advise));
    findings
}

/// What else could be done about a silent voter, while there is a majority to do it.
fn silent_voter(from: &Report, voters: &[&Member]) -> Option<Finding> {
    let alive = voters.iter().filter(|voter| voter.alive).count();
    let old = &voters.iter().find(|voter| !voter.alive && alive > voters.len() / 2)?.id;
    let may_vote = |it: &Member| {
        from.policy.as_ref().is_none_or(|policy| it.is_spare && policy.may_vote_in(&it.zone))
    };
    let spare = from.members.iter().find(|it| !it.voter && it.alive && may_vote(it));
    let (found, advice) = match (spare, &from.policy) {
        _ if voters.len().is_multiple_of(2) && voters.len() > 2 => (
            format!("{} voters are an even number, and {old} is silent", voters.len()),
            format!(
                "if it is gone, `quorate member remove {old}`: then the others survive one more \
                 failure. With a policy, a node that joins gets no additional vote"
            ),
        ),
        (Some(Member { id, .. }), None) => (
            format!("the voter {old} is silent, while {id} has all data and no vote"),
            format!(
                "`quorate member replace {old} HOST:PORT`, with the address of {id}. {SET_POLICY}"
            ),
        ),
        (Some(Member { id, .. }), Some(policy)) => (
            format!("the voter {old} is silent, and {id} is a spare"),
            format!("wait: its vote moves after {}", duration::show(policy.replace_after)),
        ),
        (None, Some(_)) => (
            format!("the voter {old} is silent, and no spare can take its vote"),
            "let a node join, in a zone that may vote".to_owned(),
        ),
        (None, None) => return None,
    };
    Some(Finding::new("spares", State::Advice, found, advice))
}

fn zones(voters: &[&Member]) -> Option<Finding> {
    let crowd = |zone: &str| voters.iter().filter(|voter| voter.zone == zone).count();
    let zones = voters.iter().map(|voter| voter.zone.as_str()).filter(|zone| !zone.is_empty());
    let zone = zones.filter(|_| voters.len() > 1).max_by_key(|zone| crowd(zone))?;
    let found = format!("{} of {} voters are in {zone}", crowd(zone), voters.len());
    if voters.len() - crowd(zone) > voters.len() / 2 {
        return Some(Finding::well("zones", format!("the fullest: {found}")));
    }
    let advice = "the cluster stops if that zone fails: put the voters into at least three zones. \
                  With a policy, votes move to spares there";
    Some(Finding::new("zones", State::Advice, found, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found among these members, each with its fields of INFO.
    fn found(policy: &str, members: &[&str]) -> Vec<String> {
        let line = |(at, fields)| format!("member{at}:id=n{at},voter=1,alive=1,{fields}\n");
        let members = String::from_iter((1..).zip(members).map(line));
        let report = Report::parse(&format!("raft_role:leader\n{policy}\n{members}")).unwrap();
        let advice = placement(&report).into_iter().filter(|it| it.state != State::Well);
        advice.map(|finding| finding.found).collect()
    }

    #[test]
    fn without_a_policy_the_doctor_says_what_one_would_prevent() {
        assert_eq!(found("", &["zone=a", "zone=b", "zone=c", "voter=0"]), [""; 0]);
        assert_eq!(found("", &["zone=a", "zone=b", "zone=a"]), ["2 of 3 voters are in a"]);
        let even = found("", &["lag=0", "lag=0", "alive=0", "lag=0"]);
        assert_eq!(even, ["4 voters are an even number, and n3 is silent"]);
        let beside = found("", &["lag=0", "lag=0", "alive=0", "voter=0"]);
        assert_eq!(beside, ["the voter n3 is silent, while n4 has all data and no vote"]);
        assert_eq!(found("", &["lag=0", "alive=0", "alive=0", "voter=0"]), [""; 0], "no majority");
    }

    #[test]
    fn with_a_policy_it_says_what_that_lacks() {
        let members = ["lag=0", "lag=0", "alive=0", "voter=0,spare=1,alive=0", "voter=0"];
        let expected = [
            "the voter n3 is silent, and no spare can take its vote",
            "no voter is in a",
            "silent spares: 1",
        ];
        assert_eq!(found("policy_voters:3\npolicy_lead_in:a", &members), expected);
    }
}
