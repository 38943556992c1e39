//! Implements the fork in a shard split: at a given log entry, learners leave the parent group and
//! continue as a new child group (`docs/design/shards.md`).
//!
//! ```text
//!   the parent   | ... | SPLIT | ...
//!   the learner  | ... | SPLIT | FORK | the child's entries
//! ```
//!
//! The learner accepts no entry from the parent after SPLIT, and appends FORK itself once SPLIT is
//! committed. Its log is therefore always one that the child's leader could have produced, and
//! needs no repair after a crash. The child's terms are far higher than the parent's, so the term
//! of a message or entry identifies its group, and the persisted term identifies the group that
//! this member belongs to.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_env::Mono;
use raft::INVALID_ID;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::{Group, GroupError};
use crate::configuration::{ConfigurationChange, MemberChange, MembershipConfig};
use crate::log::LogEntry;
use crate::planted::{self, PlantedBug};
use crate::{Index, Term, message};

/// The terms of a group that a shard split creates start at the first multiple of this value above
/// the parent group's term. A group would need years to hold even half as many elections.
pub const TERMS_APART: u64 = 1_000_000_000;

impl Term {
    /// Returns the term of a child group's first entry (FORK), if the parent group's entry that
    /// split the shard (SPLIT) has this term.
    #[must_use]
    pub fn of_fork(self) -> Self {
        Self((self.0 / TERMS_APART + 1).saturating_mul(TERMS_APART))
    }
}

/// True if the terms are so far apart that a shard split lies between them: `earlier` belongs to
/// the parent group, and `later` to the child group.
#[inline]
pub(super) fn is_fork_between(earlier: u64, later: u64) -> bool {
    later.saturating_sub(earlier) > TERMS_APART / 2
}

/// The state of a learner in a shard split, until it has applied the child group's first entry
/// (FORK).
#[derive(Debug)]
pub(super) struct SplitLearnerState {
    /// The prefix of the context of SPLIT, the membership change entry that splits the shard.
    split: Bytes,
    /// The index and term of each SPLIT entry seen so far. Each leader proposes at most one.
    seen: BTreeSet<(Index, Term)>,
    /// A vote request for the child's first election that arrived before this learner switched to
    /// the child group.
    early_vote: Option<Message>,
}

impl SplitLearnerState {
    fn note(&mut self, entry: &Entry) {
        let is_split = |change: ConfigurationChange| change.context.starts_with(&self.split);
        if entry.get_entry_type() != EntryType::EntryNormal
            && ConfigurationChange::decode(entry.context.clone()).is_ok_and(is_split)
        {
            self.seen.insert((Index(entry.index), Term(entry.term)));
        }
    }
}

impl Group {
    /// Makes this learner accept the parent's entries only up to SPLIT, the membership change whose
    /// context starts with `split`. Must be called right after the group starts.
    ///
    /// # Errors
    /// The log can't be read.
    pub fn await_fork(&mut self, split: Bytes) -> Result<(), GroupError> {
        let mut fork = SplitLearnerState { split, seen: BTreeSet::new(), early_vote: None };
        let (last, term) = self.last();
        if last >= self.first() {
            for entry in self.log.borrow().entries(self.group, last, last.next(), u64::MAX)? {
                fork.note(&message::from_log(&entry)?);
            }
        }
        // This member has the child group's first term only if it has already appended FORK, so
        // SPLIT is committed. A torn write kept the term but lost FORK and the commit index, which
        // the parent group can no longer send.
        if !fork.seen.is_empty() && self.term() == term.of_fork() {
            self.raw.raft.raft_log.commit_to(last.0);
        }
        self.fork = Some(Box::new(fork));
        Ok(())
    }

    /// Filters `message` for a learner that has not switched to the child group yet: removes the
    /// parent's entries after SPLIT, and returns `None` for a vote request in the child's first
    /// election.
    #[cold]
    pub(super) fn before_fork(&mut self, mut message: Message) -> Option<Message> {
        let Some(fork) = &mut self.fork else { return Some(message) };
        let (raft, kind) = (&self.raw.raft, message.get_msg_type());
        // After adopting the child's term, this learner would ignore the parent. That is safe only
        // once the child has had a leader: a majority has then switched to the child group, and can
        // send the missing entries.
        if matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
            && is_fork_between(raft.term, message.term)
            && message.log_term.is_multiple_of(TERMS_APART)
        {
            if kind == MessageType::MsgRequestVote {
                fork.early_vote = Some(message);
            }
            return None;
        }
        message.entries.iter().for_each(|entry| fork.note(entry));
        // Find the SPLIT that is in the sender's log. Any other SPLIT was not committed.
        let is_senders = |(index, term): &&(Index, Term)| match index.0 <= message.index {
            true => raft.raft_log.match_term(index.0, term.0),
            false => message.entries.iter().any(|it| (it.index, it.term) == (index.0, term.0)),
        };
        if let Some((index, term)) = fork.seen.iter().find(is_senders) {
            let end = index.0 + u64::from(planted::is(PlantedBug::ForkOneEntryLate));
            let is_taken = |it: &&Entry| it.index <= end || is_fork_between(term.0, it.term);
            let taken = message.entries.iter().take_while(is_taken).count();
            message.entries.truncate(taken);
        }
        Some(message)
    }

    /// Appends the child group's first entry (FORK) at `index`, unless the log already has it.
    ///
    /// The preceding entry, which splits the shard (SPLIT), must be committed. FORK is identical on
    /// all members of the child, so it is committed immediately.
    ///
    /// # Errors
    /// `change` is malformed, or the log does not have SPLIT.
    pub fn fork(
        &mut self,
        index: Index,
        term: Term,
        change: &ConfigurationChange,
    ) -> Result<(), GroupError> {
        if index <= self.commit() {
            return Ok(());
        }
        let (kind, data) = (message::kind::CHANGE, change.encode());
        let entry = message::from_log(&LogEntry { index, term, kind, data })?;
        let (before, raft) = (self.term_at(index.prev()).unwrap_or_default(), &mut self.raw.raft);
        if raft.term < term.0 {
            raft.become_follower(term.0, INVALID_ID);
        }
        let appended = raft.raft_log.maybe_append(index.prev().0, before.0, index.0, &[entry]);
        self.redraw_timeout();
        appended.map(drop).ok_or_else(|| GroupError::Raft(format!("no entry before {index}")))
    }

    /// Replaces the parent group's membership with the child group's voters, which `change` names.
    pub(super) fn apply_fork(&mut self, change: &ConfigurationChange) -> MembershipConfig {
        let before = self.configuration();
        let voters = before.after(change).voters;
        let parents = before.members().into_iter().filter(|node| !voters.contains(node));
        let promotions = voters.iter().copied().map(MemberChange::Promote);
        self.jump(&Vec::from_iter(promotions.chain(parents.map(MemberChange::Remove))))
    }

    /// Completes the switch to the child group, after the caller has applied the child's first
    /// entry (FORK) or a later snapshot of the child. The voter with the lowest ID then campaigns.
    pub fn forked(&mut self, now: Mono) {
        let Some(fork) = self.fork.take() else { return };
        let (term, is_first) =
            (self.term().0, self.configuration().voters.first() == Some(&self.node));
        let campaigns = is_first && term.is_multiple_of(TERMS_APART) && !self.is_loading();
        // As in a leadership transfer, the voters need not wait for an election timeout. No lease
        // is violated, because this is the child's first election.
        let mut order = Message::default();
        order.set_msg_type(MessageType::MsgTimeoutNow);
        let next = fork.early_vote.or(campaigns.then_some(order));
        if let Some(message) = next.filter(|it| self.guard.lets_in(it, self.raw.raft.state, now))
            && let Err(error) = self.raw.step(message)
        {
            tracing::debug!(%error, "the first election has to wait");
        }
        self.redraw_timeout();
    }
}
