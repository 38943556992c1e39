//! Defines the document of `/v1/cluster/members`.

use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{MemberPolicy, Status};
use serde::{Deserialize, Serialize};

use super::policy::PolicyView;

/// The members of the root group, as one node sees them.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Membership {
    /// The cluster's ID.
    pub cluster: String,
    /// The current Raft term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<Leader>,
    /// The cluster format.
    pub format: u64,
    /// The name of the node whose view this is.
    pub seen_by: String,
    /// The index of that node's last log entry.
    pub last: u64,
    /// The members, in the order of their Raft IDs.
    pub members: Vec<Member>,
    /// The member policy, if there is one.
    pub policy: Option<PolicyView>,
}

impl Membership {
    /// Finds a member by its name or by one of its addresses. A successor can have the address of
    /// the member that it replaces, and is preferred.
    pub fn find(&self, name: &str) -> Option<&Member> {
        self.members.iter().rfind(|it| it.id == name || it.addr == name || it.peer_addr == name)
    }

    /// Returns the members that vote in the root group.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.voter)
    }

    /// Returns the member policy, unless it has settings that this version does not know.
    pub fn known_policy(&self) -> Option<MemberPolicy> {
        self.policy.clone()?.try_into().ok()
    }
}

impl From<&Status> for Membership {
    fn from(status: &Status) -> Self {
        Self {
            cluster: status.cluster.clone(),
            term: status.term,
            leader: Leader::of(status),
            format: status.format,
            seen_by: status.id.clone(),
            last: status.log_last,
            members: status.members.iter().map(Member::from).collect(),
            policy: status.policy.as_ref().map(PolicyView::from),
        }
    }
}

/// The leader of a Raft group.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Leader {
    /// The leader's Raft ID.
    pub node: u64,
    /// The leader's name.
    pub id: String,
    /// The leader's address for clients.
    pub addr: String,
}

impl Leader {
    /// Returns the leader that the member with `status` knows.
    pub fn of(status: &Status) -> Option<Self> {
        let is_leader = |member: &&MemberStatus| status.leader != 0 && member.node == status.leader;
        let MemberStatus { node, id, addr, .. } = status.members.iter().find(is_leader)?;
        Some(Self { node: *node, id: id.clone(), addr: addr.clone() })
    }
}

/// A member of the root group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Member {
    /// The member's Raft ID.
    pub node: u64,
    /// The member's name.
    pub id: String,
    /// The address for clients.
    pub addr: String,
    /// The address for other members.
    pub peer_addr: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True for the leader.
    pub leader: bool,
    /// The index of the last entry that the member is known to have, or 0.
    pub matched: u64,
    /// The number of entries that the member is missing.
    pub lag: u64,
    /// True if the member is reachable.
    pub alive: bool,
    /// How long the member has been unreachable.
    pub silent_ms: u64,
    /// The member's desired role, as named by [`Wish::as_str`].
    pub wish: String,
    /// The Raft ID of the member that this learner will replace.
    pub replaces: Option<u64>,
    /// The member's zone.
    pub zone: Option<String>,
    /// True if the member policy keeps this learner in reserve.
    pub spare: bool,
}

impl Member {
    /// Returns true if the member stays a learner until an operator promotes it.
    pub fn stays_learner(&self) -> bool {
        self.wish == Wish::StaysLearner.as_str()
    }

    /// Returns the member's zone, or an empty string if the member has none.
    pub fn zone_name(&self) -> &str {
        self.zone.as_deref().unwrap_or_default()
    }
}

impl From<&MemberStatus> for Member {
    fn from(member: &MemberStatus) -> Self {
        Self {
            node: member.node,
            id: member.id.clone(),
            addr: member.addr.clone(),
            peer_addr: member.peer_addr.clone(),
            voter: member.voter,
            leader: member.leader,
            matched: member.matched,
            lag: member.lag,
            alive: member.alive,
            silent_ms: member.silent_ms,
            wish: member.wish.as_str().to_owned(),
            replaces: member.wish.replaces(),
            zone: Some(member.zone.clone()).filter(|zone| !zone.is_empty()),
            spare: member.is_spare,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn minimal() -> Value {
        json!({
            "cluster": "c", "term": 2, "leader": null, "format": 1, "seen_by": "n1", "last": 9,
            "members": [{
                "node": 1, "id": "n1", "addr": "h:1", "peer_addr": "h:1", "voter": true,
                "leader": true, "matched": 9, "lag": 0, "alive": true, "silent_ms": 0,
                "wish": "vote", "replaces": null, "spare": false,
            }],
        })
    }

    #[test]
    fn the_members_of_later_releases_are_readable() {
        let mut document = minimal();
        assert!(Membership::deserialize(&document).unwrap().find("h:1").unwrap().voter);
        document["policy"] = json!({ "voters": 3, "later_setting": 1 });
        document["members"][0]["later_field"] = 1.into();
        assert_eq!(Membership::deserialize(&document).unwrap().known_policy(), None);
    }

    #[test]
    fn a_missing_required_field_is_an_error() {
        let mut document = minimal();
        document["members"][0].as_object_mut().unwrap().remove("voter");
        assert!(Membership::deserialize(&document).is_err());
    }
}
