//! Divergence: a state that is not as the others' are, and what becomes of it.
//!
//! Members tell each other a digest of their state once a second, and a hash of its content once a
//! day ([`crate::scrub`]). Whoever differs from at least as many as agree with it answers nobody
//! any more, and gives its state to nobody. What follows depends on who can be shown to be right:
//!
//! - **Outvoted**: for one entry, a majority of the voters has told one and the same other state.
//!   The node notes it and ends; its next start keeps the state aside and fetches the majority's,
//!   as after damage.
//! - **Disputed**: there is no such majority, since there are two voters, or one of three is away.
//!   Nobody can tell who is right, so nothing is given up. The node notes that, too, and ends.
//!   Started again it takes part in everything, votes included (its log is not in doubt), but still
//!   answers nobody: until a majority agrees with it or outvotes it, or an operator has removed one
//!   side.
//!
//! A verdict is on the disk before the process ends. If a crash comes first, the difference is
//! found again.

pub(crate) mod state;

pub use self::state::{FRESH, Verdict};

use std::io;
use std::time::Duration;

use quorate_consensus::{Configuration, Index, NodeId};
use quorate_env::Mono;

use crate::divergence::state::{DISPUTED, Told};
use crate::effects::Effect;
use crate::replica::Replica;

/// How long the verdict over a difference waits for members that have not told anything.
const VERDICT: Duration = Duration::from_secs(10);
/// How long it waits where all have, until two of them have told their state at the same entry.
const SETTLED: Duration = Duration::from_secs(4);
/// Digests that are remembered of each member.
const DIGESTS: usize = 8;
/// A disk that has not taken the verdict after this long gets none.
pub const NOTING_MAX: Duration = Duration::from_secs(15);
/// Entries behind which two members that have applied them can be compared.
const ENTRIES: u64 = 256;

/// What a start finds wrong with a state that was outvoted.
pub const OUTVOTED: &str =
    "before the last stop, this node's state differed from that of a majority at the same index";

impl Replica {
    /// What the others are told of this node's state. Under load, members tell theirs at different
    /// moments, and two of them can be compared by a third one only at the same entry: so the more
    /// is written, the rounder a number.
    pub fn checkpoint_to_tell(&mut self) -> Option<(Index, u64)> {
        let applied = self.machine.applied();
        let before = std::mem::replace(&mut self.divergence.told_up_to, applied);
        self.machine.checkpoint(2 * applied.0.saturating_sub(before.0))
    }

    /// Compares a member's digest with ours at the same index.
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
        let Some(ours) = self.machine.digest_at(index) else { return };
        let agrees = ours == theirs;
        let before = told.agrees.replace(agrees);
        if !agrees && before != Some(false) {
            tracing::error!(node = from.0, index = index.0, ours, theirs, "state digests differ");
            self.found_difference();
        }
    }

    /// A member has read all of its records again.
    pub(crate) fn scrubbed_there(&mut self, from: NodeId, content: (Index, u64)) {
        self.divergence.told.entry(from).or_default().content = Some(content);
        self.compare_content();
    }

    /// Compares what the members have read again at the same index.
    pub(crate) fn compare_content(&mut self) {
        let Some((index, ours)) = self.scrub.finding() else { return };
        let all = self.divergence.told.iter();
        let mut others = all.filter_map(|(node, told)| Some((node, told.content?)));
        let other = others.find(|(_, (at, theirs))| *at == index && *theirs != ours);
        let Some((node, (_, theirs))) = other else { return };
        if self.divergence.since.is_none() {
            tracing::error!(node = node.0, index = index.0, ours, theirs, "contents differ");
            self.found_difference();
        }
    }

    /// It is judged now, not in a second: until then this node may answer from a state that is
    /// wrong.
    fn found_difference(&mut self) {
        let now = self.now();
        self.divergence.since.get_or_insert(now);
        self.judge_state();
    }

    /// Once a second, and when a difference is found: what follows from what the others have told.
    pub fn judge_state(&mut self) {
        let Some(group) = self.group.as_ref().filter(|_| self.stopped.is_none()) else { return };
        let (now, own, configuration) = (self.now(), self.node, group.configuration());
        let members = configuration.members();
        self.divergence.told.retain(|node, _| members.contains(node));
        if self.is_outvoted(&configuration) {
            let text = "this node's state differs from that of a majority at the same index, and it never answers from a \
                state that may be wrong. Start it again: it then keeps its state aside and fetches the majority's";
            return self.end_over_state(Verdict::Outvoted, text);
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
            self.end_over_state(Verdict::Disputed, DISPUTED);
        }
    }

    /// Whether a majority of the voters has told one and the same state for an entry behind which
    /// ours is another one. Anything less might make a wrong state of a few the state of all.
    fn is_outvoted(&self, configuration: &Configuration) -> bool {
        if self.divergence.since.is_none() {
            return false;
        }
        let (own, told) = (self.node, &self.divergence.told);
        let majority = |says: &dyn Fn(&Told) -> bool| {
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

    /// Ends this node, with the verdict on the disk. What the scrub alone has found is no dispute:
    /// the next start reads everything anew, and the next scrub compares it.
    fn end_over_state(&mut self, verdict: Verdict, why: &str) {
        let by_digest = self.divergence.told.values().any(|told| told.agrees == Some(false));
        if verdict == Verdict::Outvoted || by_digest {
            self.divergence.noting = Some(self.now());
            self.effects.push(Effect::Note(Some(verdict)));
        }
        self.effects.push(Effect::Stop(why.to_owned()));
    }

    fn settle_dispute(&mut self) {
        tracing::info!(
            node = self.name,
            "a majority agrees with this node's state: it serves again"
        );
        self.divergence.disputed = false;
        self.effects.push(Effect::Note(None));
    }

    /// Since when a verdict is on its way to the disk.
    pub fn noting_since(&self) -> Option<Mono> {
        self.divergence.noting
    }

    /// The disk has what was to be noted, or has not.
    pub fn verdict_noted(&mut self, noted: io::Result<()>) {
        self.divergence.noting = None;
        if let Err(error) = noted {
            tracing::error!(%error, "what is known of this node's state can't be noted; it will be found again");
        }
    }

    /// By the clock: a node that begins in a dispute needs entries at which it can be compared,
    /// also where nobody writes.
    pub(crate) fn tend_dispute(&mut self) {
        let is_open = |told: &Told| told.agrees.is_none();
        let has_enough = self.machine.entries >= ENTRIES;
        if self.divergence.disputed && !has_enough && self.divergence.told.values().any(is_open) {
            self.want_stamp(self.machine.keyspace().stamp_ms() + 1);
        }
    }
}
