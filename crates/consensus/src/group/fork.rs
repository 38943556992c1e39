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
use crate::configuration::{Change, Configuration, MemberChange};
use crate::log::LogEntry;
use crate::planted::{self, Planted};
use crate::{Index, Term, message};

/// A child's terms begin at the next multiple. Half as many elections would take years.
const TERMS_APART: u64 = 1_000_000_000;

impl Term {
    /// The term of FORK, if this is that of SPLIT.
    #[must_use]
    pub fn of_fork(self) -> Self {
        Self((self.0 / TERMS_APART + 1).saturating_mul(TERMS_APART))
    }
}

/// True if `earlier` is a term of the parent, and `later` one of its child.
#[inline]
pub(super) fn is_fork_between(earlier: u64, later: u64) -> bool {
    later.saturating_sub(earlier) > TERMS_APART / 2
}

/// What a learner keeps until FORK is applied.
#[derive(Debug)]
pub(super) struct AwaitedFork {
    /// How the context of SPLIT begins.
    split: Bytes,
    /// The places of the SPLITs that it has seen. Each leader proposes at most one.
    seen: BTreeSet<(Index, Term)>,
    /// A request for its vote in the child's first election, which has come before its own fork.
    early_vote: Option<Message>,
}

impl AwaitedFork {
    fn note(&mut self, entry: &Entry) {
        let is_split = |change: Change| change.context.starts_with(&self.split);
        if entry.get_entry_type() != EntryType::EntryNormal
            && Change::decode(entry.context.clone()).is_ok_and(is_split)
        {
            self.seen.insert((Index(entry.index), Term(entry.term)));
        }
    }
}

impl Group {
    /// From now on, the parent's entries end with the change whose context begins with `split`.
    /// Must be called right after the start.
    ///
    /// # Errors
    /// The log can't be read.
    pub fn await_fork(&mut self, split: Bytes) -> Result<(), GroupError> {
        let mut fork = AwaitedFork { split, seen: BTreeSet::new(), early_vote: None };
        let (last, term) = self.last();
        if last >= self.first() {
            for entry in self.log.borrow().entries(self.group, last, last.next(), u64::MAX)? {
                fork.note(&message::from_log(&entry)?);
            }
        }
        // Only this member's own fork gives it that term. A torn write has kept the term, and lost
        // FORK with the commit index, which the parent can't tell it any more.
        if !fork.seen.is_empty() && self.term() == term.of_fork() {
            self.raw.raft.raft_log.commit_to(last.0);
        }
        self.fork = Some(Box::new(fork));
        Ok(())
    }

    /// What a learner that awaits its fork may take of `message` now.
    #[cold]
    pub(super) fn before_fork(&mut self, mut message: Message) -> Option<Message> {
        let Some(fork) = &mut self.fork else { return Some(message) };
        let (raft, kind) = (&self.raw.raft, message.get_msg_type());
        // With the child's term it would hear the parent no more. That is safe only once the child
        // has had a leader, because a majority has forked then, and can send it what it lacks.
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
        // Other SPLITs were not committed, and the sender's log does not have them.
        let is_senders = |(index, term): &&(Index, Term)| match index.0 <= message.index {
            true => raft.raft_log.match_term(index.0, term.0),
            false => message.entries.iter().any(|it| (it.index, it.term) == (index.0, term.0)),
        };
        if let Some((index, term)) = fork.seen.iter().find(is_senders) {
            let end = index.0 + u64::from(planted::is(Planted::ForkOneEntryLate));
            let is_taken = |it: &&Entry| it.index <= end || is_fork_between(term.0, it.term);
            let taken = message.entries.iter().take_while(is_taken).count();
            message.entries.truncate(taken);
        }
        Some(message)
    }

    /// SPLIT, which is the entry before `index`, is committed. Appends FORK, unless the log has it.
    /// It is the same on all members of the child, and so it is committed at once.
    ///
    /// # Errors
    /// `change` is malformed, or the log does not have SPLIT.
    pub fn fork(&mut self, index: Index, term: Term, change: &Change) -> Result<(), GroupError> {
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

    /// Switches from the parent's members to the child's.
    pub(super) fn apply_fork(&mut self, change: &Change) -> Configuration {
        let before = self.configuration();
        let voters = before.after(change).voters;
        let parents = before.members().into_iter().filter(|node| !voters.contains(node));
        let promotions = voters.iter().copied().map(MemberChange::Promote);
        self.jump(&Vec::from_iter(promotions.chain(parents.map(MemberChange::Remove))))
    }

    /// The owner has applied FORK, or a later state of the child. The first voter campaigns.
    pub fn forked(&mut self, now: Mono) {
        let Some(fork) = self.fork.take() else { return };
        let (term, is_first) =
            (self.term().0, self.configuration().voters.first() == Some(&self.node));
        let campaigns = is_first && term.is_multiple_of(TERMS_APART) && !self.is_loading();
        // As in a handover, the voters need not wait for an election timeout. That breaks no lease,
        // because no term of the child is lower than the one that it asks for.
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
