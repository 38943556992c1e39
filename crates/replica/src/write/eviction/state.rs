//! What a replica knows about eviction besides its keyspace.

use quorate_consensus::Index;
use quorate_env::Mono;
use quorate_keyspace::Victims;

/// How far the leader's round of eviction has come. One is under way at a time.
#[derive(Debug, Default)]
pub(crate) enum EvictionStep {
    #[default]
    None,
    /// A lane chooses the keys.
    Choosing,
    Chosen(Victims),
    /// The entry with this index evicts them.
    Proposed(Index),
    /// The lane has found no key. It tries again after the next tick.
    Failed,
}

/// The size of the data on a member that keeps them in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) applied: Index,
    pub(crate) bytes: u64,
    pub(crate) heard_at: Mono,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Eviction {
    pub(crate) step: EvictionStep,
    /// The size that another member has told last.
    pub(crate) told: Option<Size>,
    /// Up to this entry, memory was being freed. A size from before it is too high.
    pub(crate) freed_until: Index,
    /// The limit, and the least that was taken of it when an entry went.
    pub(crate) lowest: Option<(u64, u64)>,
    /// What is taken of the limit now, if the next entry may grow the data.
    pub(crate) admits_at: Option<u64>,
    /// Since when writes wait for eviction.
    pub(crate) behind_since: Option<Mono>,
    /// Up to when the table of uses knows the time.
    pub(crate) ticked_at: Option<Mono>,
    /// A lane makes a larger table of uses.
    pub(crate) is_growing: bool,
    /// When this node last proposed its own policy.
    pub(crate) configured_at: Option<Mono>,
}

impl Eviction {
    /// The next entry is about to be proposed.
    #[inline]
    pub(crate) fn note_entry(&mut self) {
        if let (Some(taken), Some((_, lowest))) = (self.admits_at, &mut self.lowest) {
            *lowest = taken.min(*lowest);
        }
    }

    /// This node does not lead any more, or the policy evicts no more.
    pub(crate) fn give_up(&mut self) {
        if !matches!(self.step, EvictionStep::Choosing) {
            self.step = EvictionStep::None;
        }
        (self.lowest, self.admits_at, self.behind_since) = (None, None, None);
    }
}
