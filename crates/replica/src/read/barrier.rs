//! The read barrier (Raft's ReadIndex, section 6.4 of Ongaro's thesis): rounds, questions, leases,
//! and the reads themselves.

use quorate_api::{Answer, Consistency, Error};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Configuration, GroupRole, Index, NodeId};
use quorate_engine::EngineError;

use crate::apply::storage::stop_for_engine;
use crate::entry::Parts;
use crate::frames::Frame;
use crate::read::outcome::{Outcome, outcome_of};
use crate::read::reads::{Asker, Indexed, Question, ReadBatch, ReadRound};
use crate::replica::{Replica, Stop};
use crate::session::Waiter;
use crate::users::state::rights_changed;

impl Replica {
    /// The leader's time, by which reads decide about expiry.
    pub(crate) fn now_ms(&mut self) -> u64 {
        let applied_ms = self.machine.keyspace().timestamp_ms();
        if self.is_leading() {
            self.timestamp.now_ms(&*self.env.clock).max(applied_ms)
        } else {
            applied_ms
        }
    }

    /// True when a read may be executed at once, without asking anybody.
    pub(crate) fn may_read_now(&self, consistency: Consistency) -> Result<bool, Error> {
        let (Some(group), true) = (&self.group, self.availability.stopped.is_none()) else {
            return Err(self.no_leader());
        };
        match consistency {
            Consistency::Stale { max_staleness: None } => Ok(true),
            Consistency::Stale { max_staleness: Some(max) } => {
                let age = self.now().since(self.availability.led_at);
                if age <= max || self.is_leading() {
                    return Ok(true);
                }
                Err(Error::not_applied(format!(
                    "this node has not heard of a leader for {} ms, {} ms are allowed",
                    age.as_millis(),
                    max.as_millis()
                )))
            }
            Consistency::Configured | Consistency::Linearizable => {
                Ok(group.is_alone() && self.is_current())
            }
            Consistency::Lease => Ok(self.is_current() && self.may_lead_reads()),
        }
    }

    /// True when this node leads and has applied all committed entries. Less is not enough: a
    /// follower may have answered its client before our own disk was ready.
    pub(crate) fn is_current(&self) -> bool {
        let committed = self.group.as_ref().map(quorate_consensus::Group::commit);
        self.is_leading() && (committed == Some(self.machine.applied()) || self.is_first_to_apply())
    }

    /// True when no other node can be ahead of this one in applying. Then no client has seen the
    /// unapplied entries, and a read may be ordered before them.
    fn is_first_to_apply(&self) -> bool {
        let alone = Configuration::of_one(self.node);
        *self.machine.configuration() == alone
            && self.machine.applied() >= self.leavers.others_know
            && self.group.as_ref().is_some_and(|group| group.configuration() == alone)
    }

    /// Starts a round, or asks the leader, for the reads that have gathered.
    pub fn ask_for_reads(&mut self) -> bool {
        let Some(group) = &self.group else { return false };
        if group.role() != GroupRole::Leader {
            return self.ask_leader();
        }
        let waiting = self.reads.has_gathered() || !self.reads.askers.is_empty();
        if self.reads.round.is_some() || !waiting {
            return false;
        }
        self.start_round()
    }

    fn may_ask(&self) -> bool {
        if planted::is(Planted::ReadBeforeOwnTermCommit) {
            return true;
        }
        self.is_leading()
    }

    fn start_round(&mut self) -> bool {
        if planted::is(Planted::ReadWithoutQuorum) {
            return self.read_at_once();
        }
        if !self.may_ask() {
            return false;
        }
        let now = self.boottime();
        let Some(group) = &mut self.group else { return false };
        let asking: Vec<NodeId> = self.reads.askers.iter().map(|asker| asker.node).collect();
        let Some(number) = group.start_round(now, &asking) else { return false };
        let commit = group.commit();
        let progress = group.progress();
        let askers = std::mem::take(&mut self.reads.askers);
        for asker in &askers {
            // The round's own heartbeat tells the commit index to those who have the entry by now.
            let behind = progress.iter().any(|p| p.node == asker.node && p.matched < commit);
            if behind {
                self.links.owe_commit(asker.node, commit);
            }
        }
        let batch = self.reads.take();
        self.reads.rounds += 1;
        self.reads.round = Some(ReadRound { number, batch, askers });
        true
    }

    /// A planted bug: uses the applied index as the commit index.
    fn read_at_once(&mut self) -> bool {
        let (index, now_ms) = (self.machine.applied(), self.now_ms());
        for asker in std::mem::take(&mut self.reads.askers) {
            let answer = Frame::ReadAnswer { number: asker.number, index, now_ms };
            self.send_frame(asker.node, LinkKind::Control, &answer);
        }
        let batch = self.reads.take();
        self.reads.index(Indexed { index, timestamp_ms: 0, now_ms, batch });
        true
    }

    /// A quorum has confirmed round `number`.
    pub(crate) fn round_over(&mut self, number: u64, index: Index) {
        let Some(round) = self.reads.round.take_if(|round| round.number == number) else { return };
        let now_ms = self.now_ms();
        for asker in round.askers {
            let answer = Frame::ReadAnswer { number: asker.number, index, now_ms };
            self.send_frame(asker.node, LinkKind::Control, &answer);
        }
        self.reads.index(Indexed { index, timestamp_ms: 0, now_ms, batch: round.batch });
    }

    fn ask_leader(&mut self) -> bool {
        if self.reads.question.is_some() || !self.reads.has_gathered() {
            return false;
        }
        let Some(leader) = self.leader().filter(|leader| *leader != self.node) else {
            return false;
        };
        let number = self.reads.next_question();
        let lease = self.reads.lease_will_do();
        if !self.send_frame(leader, LinkKind::Control, &Frame::ReadAsk { number, lease }) {
            return false;
        }
        let asked_at = self.now();
        let batch = self.reads.take();
        self.reads.question = Some(Question { number, batch, asked_at, leader });
        true
    }

    /// A member asks for an index.
    pub(crate) fn read_asked(&mut self, node: NodeId, number: u64, lease: bool) {
        if lease && self.may_read_now(Consistency::Lease) == Ok(true) {
            let (index, now_ms) = (self.machine.applied(), self.now_ms());
            self.send_frame(node, LinkKind::Control, &Frame::ReadAnswer { number, index, now_ms });
            self.links.owe_commit(node, index);
            return;
        }
        // This node does not lead. The member asks again when it knows the leader.
        if self.group.as_ref().is_some_and(|group| group.role() == GroupRole::Leader) {
            self.reads.askers.retain(|asker| asker.node != node);
            self.reads.askers.push(Asker { node, number });
        }
    }

    /// The leader has answered.
    pub(crate) fn read_answered(&mut self, from: NodeId, number: u64, index: Index, now_ms: u64) {
        let ours = |question: &mut Question| question.number == number && question.leader == from;
        if let Some(question) = self.reads.question.take_if(ours) {
            self.reads.index(Indexed { index, timestamp_ms: 0, now_ms, batch: question.batch });
        }
    }

    /// A question that was lost is asked again.
    pub(crate) fn repeat_question(&mut self) {
        let (now, leader) = (self.now(), self.leader());
        let limit = self.settings.pace.election_timeout();
        let lost = self.reads.question.take_if(|question| {
            Some(question.leader) != leader || now.since(question.asked_at) > limit
        });
        if let Some(question) = lost {
            self.reads.put_back(question.batch);
        }
    }

    /// Rounds die with leadership.
    pub(crate) fn drop_round(&mut self) {
        self.reads.askers.clear();
        if let Some(round) = self.reads.round.take() {
            self.reads.put_back(round.batch);
        }
    }

    /// Executes the reads whose index is applied.
    pub fn serve_reads(&mut self) -> Result<bool, Stop> {
        let mut any = self.serve_immediate()?;
        loop {
            let (applied, timestamp_ms) =
                (self.machine.applied(), self.machine.keyspace().timestamp_ms());
            let applied =
                if planted::is(Planted::ReadBeforeApplied) { Index(u64::MAX) } else { applied };
            let Some(ready) = self.reads.pop_ready(applied, timestamp_ms) else {
                return Ok(self.serve_overtaking()? || any);
            };
            any = true;
            self.execute_reads(ready)?;
        }
    }

    /// Executes the reads which this node may answer by itself.
    fn serve_immediate(&mut self) -> Result<bool, Stop> {
        let leased = self.serve_leased()?;
        let Some(batch) = self.reads.take_immediate() else { return Ok(leased) };
        let now_ms = self.now_ms();
        self.execute_reads(Indexed { index: Index(0), timestamp_ms: 0, now_ms, batch })?;
        Ok(true)
    }

    /// Executes the reads that accept a lease. Without a lease they wait for a round.
    fn serve_leased(&mut self) -> Result<bool, Stop> {
        let Some((term, batch)) = self.reads.take_leased() else { return Ok(false) };
        if term == self.term() && self.may_lead_reads() {
            if let (Some(observer), Some(group)) = (&self.observer, &self.group)
                && !group.is_alone()
            {
                observer.leased(self.node);
            }
            let now_ms = self.now_ms();
            self.execute_reads(Indexed { index: Index(0), timestamp_ms: 0, now_ms, batch })?;
        } else {
            self.reads.gather_leased(batch);
        }
        Ok(true)
    }

    /// True while this node knows, without asking, that nobody else leads.
    fn may_lead_reads(&self) -> bool {
        // Others may have elected a leader while this machine slept.
        let now = || self.boottime();
        self.group.as_ref().is_some_and(|group| group.is_alone() || group.lease_holds(now()))
    }

    pub(crate) fn execute_reads(&mut self, ready: Indexed) -> Result<(), Stop> {
        let Indexed { now_ms, mut batch, .. } = ready;
        let bytes = std::mem::take(&mut batch.parts);
        let mut parts = Parts::bare(&bytes, std::mem::take(&mut self.reads.spans));
        let budget = self.read_budget();
        let (mut cold, mut cold_scripts) = (None::<ReadBatch>, None::<ReadBatch>);
        let mut scripts_since = None;
        for waiter in batch.waiters.drain(..) {
            let start = parts.position();
            self.machine.hint(&mut parts);
            let part = parts.next().map_err(|error| Stop(format!("a read of ours: {error}")))?;
            let Some(part) = part else { break };
            if !self.machine.keyspace().users().uphold(parts.acl_version()) {
                self.answer_read(waiter, Err(rights_changed()));
                continue;
            }
            let (keyspace, has_scripts) = (self.machine.keyspace(), part.has_scripts());
            let encoded = bytes.get(start..parts.position()).unwrap_or_default();
            if let Some(timestamp_ms) = waiter.must_wait() {
                self.park_read(timestamp_ms, now_ms, encoded, waiter);
                continue;
            }
            if waiter.follows_passed(keyspace.applied()) {
                self.forwarded_reads.push(encoded, waiter, batch.since);
                continue;
            }
            let outcome = if has_scripts {
                let since = *scripts_since.get_or_insert_with(|| self.now());
                self.with_scripts(|it, on| it.read(on, now_ms, since, &budget, (&part, &parts)))
            } else {
                outcome_of(&part, &budget, |command| {
                    keyspace.read(&budget, now_ms, command.db, command.spec, parts.args(command))
                })
            };
            match outcome {
                Ok(Outcome::Reply(reply)) => {
                    waiter.keep_part(now_ms, encoded);
                    self.answer_read(waiter, Ok(reply));
                }
                Ok(Outcome::NeedsTimestamp(timestamp_ms)) => {
                    self.wait_for_timestamp(timestamp_ms, now_ms, encoded, waiter);
                }
                Err(EngineError::Cold) => {
                    let since = batch.since;
                    let cold = if has_scripts { &mut cold_scripts } else { &mut cold };
                    let cold =
                        cold.get_or_insert_with(|| ReadBatch { since, ..Default::default() });
                    waiter.leave_for_lane();
                    cold.parts.extend_from_slice(encoded);
                    cold.waiters.push(waiter);
                }
                Err(error) => return Err(stop_for_engine(&error)),
            }
        }
        if let Some(cold) = cold {
            self.read_cold(now_ms, cold);
        }
        if let Some(cold) = cold_scripts {
            self.read_scripts_elsewhere(now_ms, cold);
        }
        self.reads.spans = parts.into_spans();
        batch.parts = bytes;
        self.reads.recycle(batch);
        Ok(())
    }

    /// Executes reads with scripts on their lane, one in each job.
    fn read_scripts_elsewhere(&mut self, now_ms: u64, batch: ReadBatch) {
        let ReadBatch { parts, waiters, since } = batch;
        let (mut cut, mut start) = (Parts::bare(&parts, Vec::new()), 0);
        for waiter in waiters {
            if !matches!(cut.next(), Ok(Some(_))) {
                break;
            }
            let bytes = parts.get(start..cut.position()).unwrap_or_default().to_vec();
            start = cut.position();
            let number =
                self.await_cold(ReadBatch { parts: bytes.clone(), waiters: vec![waiter], since });
            self.with_scripts(|it, on| {
                it.read_on_lane(on, number, now_ms, (bytes, cut.acl_version()));
            });
        }
    }

    pub(crate) fn answer_read(&mut self, waiter: Waiter, answer: Answer) {
        self.reads.served += 1;
        self.answer(waiter, answer);
    }

    /// A key that expired after the last stamp is gone for good only when that time is committed.
    /// Otherwise a new leader with a slower clock would show it again.
    pub(crate) fn wait_for_timestamp(
        &mut self,
        timestamp_ms: u64,
        now_ms: u64,
        part: &[u8],
        waiter: Waiter,
    ) {
        self.park_read(timestamp_ms, now_ms, part, waiter);
        self.want_timestamp(timestamp_ms);
    }

    /// Executes a read again when `timestamp_ms` is applied, and then the later ones of its
    /// session.
    pub(crate) fn park_read(
        &mut self,
        timestamp_ms: u64,
        now_ms: u64,
        part: &[u8],
        waiter: Waiter,
    ) {
        let (later, since) = (waiter.park(timestamp_ms), self.now());
        self.reads.park(timestamp_ms, now_ms.max(timestamp_ms), since, part, waiter);
        for read in later {
            self.free(Box::new(read.answer.0));
            self.park_read(timestamp_ms, read.now_ms, &read.part, read.waiter);
        }
    }

    /// Gets a stamp of at least `timestamp_ms` committed. A follower asks the leader.
    pub(crate) fn want_timestamp(&mut self, timestamp_ms: u64) {
        if self.is_leading() {
            self.timestamp_wanted_ms = self.timestamp_wanted_ms.max(timestamp_ms);
        } else if let Some(leader) = self.leader() {
            self.send_frame(leader, LinkKind::Control, &Frame::TimestampRequest { timestamp_ms });
        }
    }
}
