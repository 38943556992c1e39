//! Filters out Raft messages that would be unsafe for this member to process.
//!
//! The filter enforces three rules that raft-rs does not implement:
//! - A restarted member grants no vote for one election timeout. Before it stopped, it may have
//!   acknowledged a leader whose lease relies on the member not voting.
//! - A member is *in doubt* if recovery truncated log entries that it may have acknowledged. It
//!   then votes only for candidates whose logs reach the possibly lost entry. Once all other voters
//!   have reported their logs, it also votes for a log that is not behind any reported log. It does
//!   not campaign while it is in doubt.
//! - A follower ignores *responses*. On a late response, raft-rs would raise its term and forget
//!   its leader, and could then vote during that leader's lease.

use std::collections::BTreeMap;

use quorate_env::Mono;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use crate::{Index, NodeId, Term};

/// The context with which raft-rs marks the vote requests of a leadership transfer.
const CAMPAIGN_TRANSFER: &[u8] = b"CampaignTransfer";

/// The highest entry that recovery may have truncated after this member acknowledged it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PossiblyLostEntry {
    /// The entry's index.
    pub index: Index,
    /// The entry's term, or an upper bound for it.
    pub term: Term,
}

/// The reason why a member does not request votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoCampaignReason {
    /// Recovery truncated log entries that the member may have acknowledged.
    InDoubt,
    /// The caller has not allowed campaigns: see [`super::Group::set_may_lead`].
    MayNotLead,
}

/// Decides whether this member may vote, campaign or process a Raft response.
#[derive(Debug)]
pub(super) struct ElectionGuard {
    doubt: Option<PossiblyLostEntry>,
    /// The last log entry that each other voter has reported since this member started.
    reports: BTreeMap<NodeId, (Term, Index)>,
    /// The most up-to-date of the `reports`, once all other voters have reported. A log that
    /// reaches this position has every committed entry: if a truncated entry was committed, one of
    /// those voters has it.
    best: Option<(Term, Index)>,
    silent_until: Mono,
    /// False until this node's wall clock is known to be close to the majority's clocks. A leader
    /// whose clock is far ahead would expire keys early and irreversibly.
    pub(super) may_lead: bool,
    /// If true and the group has learners, the first campaign after start-up is postponed.
    pub(super) awaits_learners: bool,
}

impl ElectionGuard {
    pub(super) fn new(doubt: Option<PossiblyLostEntry>, silent_until: Mono) -> Self {
        Self {
            doubt,
            reports: BTreeMap::new(),
            best: None,
            silent_until,
            may_lead: false,
            awaits_learners: false,
        }
    }

    pub(super) fn doubt(&self) -> Option<PossiblyLostEntry> {
        self.doubt
    }

    /// True when this member may act on `message`.
    pub(super) fn lets_in(&self, message: &Message, role: StateRole, now: Mono) -> bool {
        let asked = |ours: StateRole| role == ours;
        match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let transfer = message.context == CAMPAIGN_TRANSFER;
                (transfer || now >= self.silent_until) && self.may_vote_for(message)
            }
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
                asked(StateRole::Leader)
                    || asked(StateRole::Candidate)
                    || asked(StateRole::PreCandidate)
            }
            MessageType::MsgRequestVoteResponse => asked(StateRole::Candidate),
            MessageType::MsgRequestPreVoteResponse => asked(StateRole::PreCandidate),
            MessageType::MsgTimeoutNow => self.may_ask(),
            _ => true,
        }
    }

    fn may_vote_for(&self, message: &Message) -> bool {
        let last = (Term(message.log_term), Index(message.index));
        self.doubt.is_none_or(|doubt| last >= (doubt.term, doubt.index) || self.is_best(last))
    }

    fn is_best(&self, last: (Term, Index)) -> bool {
        self.best.is_some_and(|best| last >= best)
    }

    /// True when this member may ask for votes.
    pub(super) fn may_ask(&self) -> bool {
        self.held_back().is_none()
    }

    pub(super) fn held_back(&self) -> Option<NoCampaignReason> {
        let in_doubt = self.doubt.map(|_| NoCampaignReason::InDoubt);
        in_doubt.or((!self.may_lead).then_some(NoCampaignReason::MayNotLead))
    }

    /// Records the last log entry that the member `from` has reported in its handshake.
    pub(super) fn report(&mut self, from: NodeId, last: (Term, Index)) {
        if self.doubt.is_some() {
            self.reports.insert(from, last);
        }
    }

    /// Lifts the voting restriction that recovery imposed by truncating entries, if the local log,
    /// which ends at `own`, has every committed entry. Either a leader has replicated up to the
    /// possibly lost entry, or all other voters have reported their logs and none is ahead of ours.
    /// (It is not enough that no report reaches the possibly lost entry, because that entry is only
    /// an upper bound and probably too high.) `others` lists all possible voters, or is `None`
    /// while they are unknown. Returns true if this call lifted the restriction.
    pub(super) fn settle(&mut self, own: (Term, Index), others: Option<&[NodeId]>) -> bool {
        let Some(doubt) = self.doubt else { return false };
        let reports = others.and_then(|others| {
            others.iter().map(|node| self.reports.get(node).copied()).collect::<Option<Vec<_>>>()
        });
        self.best = reports.map(|reports| reports.into_iter().max().unwrap_or_default());
        if own.1 >= doubt.index || self.is_best(own) {
            self.doubt = None;
            return true;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn request(log_term: u64, index: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgRequestVote);
        (message.log_term, message.index) = (log_term, index);
        message
    }

    const LATER: Mono = Mono(Duration::from_secs(5));

    fn guard(doubt: Option<PossiblyLostEntry>) -> ElectionGuard {
        ElectionGuard::new(doubt, Mono(Duration::from_secs(1)))
    }

    #[test]
    fn a_restarted_member_grants_no_vote_for_one_election_timeout() {
        let guard = guard(None);
        assert!(!guard.lets_in(&request(9, 9), StateRole::Follower, Mono::default()));
        assert!(guard.lets_in(&request(9, 9), StateRole::Follower, LATER));
    }

    #[test]
    fn a_member_that_may_have_lost_an_entry_refuses_votes_to_candidates_behind_it() {
        let guard = guard(Some(PossiblyLostEntry { index: Index(10), term: Term(3) }));
        assert!(!guard.lets_in(&request(3, 9), StateRole::Follower, LATER));
        assert!(guard.lets_in(&request(3, 10), StateRole::Follower, LATER));
        assert!(guard.lets_in(&request(4, 1), StateRole::Follower, LATER));
        assert!(!guard.may_ask());
    }

    #[test]
    fn a_possibly_lost_entry_is_dismissed_only_when_no_other_voter_has_it() {
        let mut guard = guard(Some(PossiblyLostEntry { index: Index(10), term: Term(3) }));
        let others = [NodeId(2), NodeId(3)];
        let own = (Term(3), Index(9));
        assert!(!guard.settle(own, None), "who votes is not known before all is applied");
        guard.report(NodeId(2), (Term(3), Index(9)));
        assert!(!guard.settle(own, Some(&others)));
        guard.report(NodeId(3), (Term(3), Index(10)));
        assert!(!guard.settle(own, Some(&others)), "node 3 has it, so it may be committed");
        guard.report(NodeId(3), (Term(2), Index(50)));
        assert!(guard.settle(own, Some(&others)));
    }

    #[test]
    fn a_member_that_may_have_lost_an_entry_votes_for_the_longest_log_once_all_report() {
        let mut guard = guard(Some(PossiblyLostEntry { index: Index(10), term: Term(4) }));
        guard.may_lead = true;
        let (own, others) = ((Term(3), Index(9)), [NodeId(2), NodeId(3)]);
        let takes = |guard: &ElectionGuard, term, index| {
            guard.lets_in(&request(term, index), StateRole::Follower, LATER)
        };
        guard.report(NodeId(2), (Term(3), Index(11)));
        assert!(!guard.settle(own, Some(&others)));
        assert!(!takes(&guard, 3, 11), "node 3 may have the entry");
        guard.report(NodeId(3), (Term(3), Index(10)));
        assert!(!guard.settle(own, Some(&others)), "of what term the entry was is not known");
        assert!(takes(&guard, 3, 11) && !takes(&guard, 3, 10), "of the two, node 2 has all");
        assert!(!guard.may_ask(), "nor may we lead, with less");
    }

    #[test]
    fn a_possibly_lost_entry_stays_in_doubt_if_another_voter_may_have_it_in_an_old_term() {
        let mut guard = guard(Some(PossiblyLostEntry { index: Index(10), term: Term(4) }));
        guard.report(NodeId(2), (Term(2), Index(12)));
        assert!(!guard.settle((Term(2), Index(9)), Some(&[NodeId(2)])), "it may be of term 2");
        assert!(guard.settle((Term(3), Index(9)), Some(&[NodeId(2)])), "it is of term 3 at least");
    }

    /// Regression test for seed 2 of the simulator profile `doubt`. Recovery counted one record too
    /// many as missing, so the leader's log seemed to end before the lost entries, although it had
    /// them all.
    #[test]
    fn a_possibly_lost_entry_stays_in_doubt_while_another_voter_has_a_longer_log() {
        let mut guard = guard(Some(PossiblyLostEntry { index: Index(11), term: Term(3) }));
        guard.report(NodeId(2), (Term(3), Index(10)));
        assert!(!guard.settle((Term(3), Index(9)), Some(&[NodeId(2)])));
        assert!(guard.lets_in(&request(3, 10), StateRole::Follower, LATER), "it is all there is");
        guard.report(NodeId(2), (Term(3), Index(9)));
        assert!(guard.settle((Term(3), Index(9)), Some(&[NodeId(2)])));
    }

    #[test]
    fn a_follower_ignores_unsolicited_responses() {
        let mut late = Message::default();
        late.set_msg_type(MessageType::MsgAppendResponse);
        assert!(!guard(None).lets_in(&late, StateRole::Follower, LATER));
        assert!(guard(None).lets_in(&late, StateRole::Leader, LATER));
    }
}
