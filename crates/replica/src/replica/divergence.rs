//! Detects that this replica's state has diverged from the other members, and stops the replica
//! from serving wrong data.
//!
//! Members exchange a digest of their state once a second, and a hash of its full content once a
//! day ([`crate::storage::scrub`]). A member that disagrees with at least as many members as it
//! agrees with stops serving clients and sending snapshots. There are two possible verdicts:
//!
//! - **Outvoted**: for one log index, a majority of the voters reports the same state, and this
//!   node's state differs. The node records the verdict and exits. At the next start, it moves its
//!   state aside and fetches the majority's state, as it does after corruption.
//! - **Disputed**: no such majority exists, because there are two voters or one of three is down.
//!   The correct state is unknown, so no state is discarded. The node records the verdict and
//!   exits. After a restart it replicates and votes (its log is intact), but rejects clients until
//!   a majority agrees with it or outvotes it, or an operator removes one side.
//!
//! The verdict is persisted before the process exits. If the node crashes first, it detects the
//! divergence again.

pub use crate::context::divergence::{DivergenceVerdict, FRESH};

use std::io;
use std::time::Duration;

use quorate_consensus::{Index, MembershipConfig, NodeId};
use quorate_env::Mono;

use crate::context::divergence::{DISPUTED, DigestReports};
use crate::context::effects::NodeEffect;
use crate::replica::Replica;

/// How long a diverging node waits for missing reports before it declares a dispute.
const VERDICT: Duration = Duration::from_secs(10);
/// How long a diverging node waits, once all voters have reported, for two reports about the same
/// log index. This replaces the longer `VERDICT` timeout.
const SETTLED: Duration = Duration::from_secs(4);
/// The number of recent digests that are kept per member.
const DIGESTS: usize = 8;
/// How long a node that stops because its state has diverged waits until that finding is on disk.
pub const NOTING_MAX: Duration = Duration::from_secs(15);
/// Two members that have both applied this many entries have a digest checkpoint to compare.
const ENTRIES: u64 = 256;

/// The corruption error that is reported at startup if a majority outvoted this node's state.
pub const OUTVOTED: &str =
    "before the last stop, this node's state differed from that of a majority at the same index";

impl Replica {
    /// Selects the log index and state digest for this node's health report.
    ///
    /// Members report at different times, but digests can be compared only at the same index. So
    /// under a higher write load, the choice is among fewer, more widely spaced indexes.
    pub fn checkpoint_to_tell(&mut self) -> Option<(Index, u64)> {
        let applied = self.machine.applied();
        let before = std::mem::replace(&mut self.divergence.told_up_to, applied);
        self.machine.checkpoint(2 * applied.0.saturating_sub(before.0))
    }

    /// Compares the state digest that member `from` has reported with this node's digest at the
    /// same log index.
    pub fn compare_digest(&mut self, from: NodeId, checkpoint: Option<(Index, u64)>) {
        let now = self.now();
        let told = self.divergence.told.entry(from).or_default();
        told.at = now;
        let Some((index, theirs)) = checkpoint else { return };
        if told.digests.back() != Some(&(index, theirs)) {
            if told.digests.len() == DIGESTS {
                told.digests.pop_front();
            }
            told.digests.push_back((index, theirs));
        }
        let Some(ours) = self.local.machine.digest_at(index) else { return };
        let agrees = ours == theirs;
        let before = told.agrees.replace(agrees);
        if !agrees && before != Some(false) {
            let (member, node) = (self.name_of(from), from.0);
            tracing::error!(member, node, index = index.0, ours, theirs, "state digests differ");
            self.found_difference();
        }
    }

    /// Records the log index and the hash of all records that member `from` has computed in its
    /// daily data check (scrub), and compares the hash with this node's.
    pub(crate) fn scrubbed_there(&mut self, from: NodeId, content: (Index, u64)) {
        self.divergence.told.entry(from).or_default().content = Some(content);
        self.compare_content();
    }

    /// Compares this node's content hash with those that other members took at the same index.
    pub(crate) fn compare_content(&mut self) {
        let Some((index, ours)) = self.scrub.finding() else { return };
        let all = self.divergence.told.iter();
        let mut others = all.filter_map(|(node, told)| Some((node, told.content?)));
        let other = others.find(|(_, (at, theirs))| *at == index && *theirs != ours);
        let Some((node, (_, theirs))) = other else { return };
        if self.divergence.since.is_none() {
            let (member, node) = (self.name_of(*node), node.0);
            tracing::error!(member, node, index = index.0, ours, theirs, "contents differ");
            self.found_difference();
        }
    }

    /// Decides immediately whether this node has diverged after a digest or hash mismatch, because
    /// the node may be serving wrong data meanwhile.
    fn found_difference(&mut self) {
        let now = self.now();
        self.divergence.since.get_or_insert(now);
        self.judge_state();
    }

    /// Decides from the other members' reports whether this node has diverged, and stops it if so.
    /// Runs once a second, and when a mismatch is found.
    pub fn judge_state(&mut self) {
        let Some(group) = self.running_group() else { return };
        let (now, own, configuration) = (self.now(), self.node, group.configuration());
        let members = configuration.members();
        self.divergence.told.retain(|node, _| members.contains(node));
        if self.is_outvoted(&configuration) {
            let text = "this node's state differs from that of a majority at the same index, so \
                the node stops instead of serving data that may be wrong. Restart the node: it \
                then moves its state aside and fetches the majority's state";
            return self.end_over_state(DivergenceVerdict::Outvoted, text);
        }
        let verdicts = self.divergence.verdicts(own, &configuration, self.scrub.finding(), now);
        if self.divergence.disputed {
            let agrees = |voter| voter == own || verdicts.get(&voter) == Some(&true);
            if configuration.has_quorum(agrees) {
                self.settle_dispute();
            }
            return;
        }
        let differ = verdicts.values().filter(|agrees| !**agrees).count();
        if differ == 0 {
            (self.divergence.since, self.divergence.is_odd) = (None, false);
        }
        let Some(since) = self.divergence.since else { return };
        self.divergence.is_odd = differ > verdicts.len() - differ;
        let is_complete = verdicts.len() + 1 >= configuration.voters.len();
        let patience = if is_complete { SETTLED } else { VERDICT };
        if self.divergence.is_odd && now.since(since) >= patience {
            self.end_over_state(DivergenceVerdict::Disputed, DISPUTED);
        }
    }

    /// True if a majority of the voters has reported the same state at one log index, and this
    /// node's state differs at that index. A weaker rule could spread a minority's wrong state to
    /// all members.
    fn is_outvoted(&self, configuration: &MembershipConfig) -> bool {
        if self.divergence.since.is_none() {
            return false;
        }
        let (own, told) = (self.node, &self.divergence.told);
        let majority = |says: &dyn Fn(&DigestReports) -> bool| {
            configuration.has_quorum(|voter| voter != own && told.get(&voter).is_some_and(says))
        };
        let digests = told.values().flat_map(|told| &told.digests);
        let mut others = digests.filter(|(index, digest)| {
            self.machine.digest_at(*index).is_some_and(|ours| ours != *digest)
        });
        let mut contents = told.values().filter_map(|told| told.content).filter(|(index, hash)| {
            self.scrub.finding().is_some_and(|(at, ours)| at == *index && ours != *hash)
        });
        others.any(|other| majority(&|told| told.digests.contains(other)))
            || contents.any(|other| majority(&|told| told.content == Some(other)))
    }

    /// Saves the divergence verdict and stops this node. A dispute is not saved if only the daily
    /// hash of all records differs: the next start reloads the data, and the next scrub compares
    /// the hashes again.
    fn end_over_state(&mut self, verdict: DivergenceVerdict, why: &str) {
        let by_digest = self.divergence.told.values().any(|told| told.agrees == Some(false));
        if verdict == DivergenceVerdict::Outvoted || by_digest {
            self.divergence.noting = Some(self.now());
            self.local.effects.push(NodeEffect::Note(Some(verdict)));
        }
        self.local.effects.push(NodeEffect::Stop(why.to_owned()));
    }

    fn settle_dispute(&mut self) {
        tracing::info!(
            node = self.name,
            "a majority agrees with this node's state: it serves again"
        );
        self.divergence.disputed = false;
        self.local.effects.push(NodeEffect::Note(None));
    }

    /// When the node began to save its divergence verdict, if the write is still in progress.
    pub fn noting_since(&self) -> Option<Mono> {
        self.divergence.noting
    }

    /// Handles the result of saving the divergence verdict.
    pub fn verdict_noted(&mut self, noted: io::Result<()>) {
        self.divergence.noting = None;
        if let Err(error) = noted {
            tracing::error!(%error, "the verdict on this node's state can't be saved; it will be \
                found again");
        }
    }

    /// Requests a new entry on each tick while this node's state is disputed after a restart. The
    /// members need new entries to compare their digests, even if no client writes.
    pub(crate) fn tick_dispute(&mut self) {
        let is_open = |told: &DigestReports| told.agrees.is_none();
        let has_enough = self.machine.entries >= ENTRIES;
        if self.divergence.disputed && !has_enough && self.divergence.told.values().any(is_open) {
            self.local.want_timestamp(self.machine.keyspace().timestamp_ms() + 1);
        }
    }
}
