//! Removes the members that occur in any of the sets that SDIFF or ZDIFF subtracts from its first
//! set.
//!
//! Looking up every member in each of many small sets would cost O(members * sets). The small sets
//! are therefore read once to index the hashes of their members, and a small set is searched only
//! if it contains a matching hash.

use std::ops::ControlFlow;

use quorate_engine::EngineError;

use super::Candidates;
use crate::types::dictionary::{CollectionView, hash};

/// Up to this many sets, plain lookups are as cheap as collecting hashes.
const FEW_SETS: usize = 2;
/// The maximum number of hashes that are kept. Sets whose hashes don't fit are searched for every
/// member instead.
const HASHES_MAX: u64 = 1 << 20;

pub(crate) struct ExcludedSets<'a> {
    /// The sets that are searched for every member.
    searched: Vec<&'a CollectionView<'a>>,
    /// The hash of each member of the other sets, with its set; sorted by hash.
    hashes: Vec<(u32, &'a CollectionView<'a>)>,
}

impl<'a> ExcludedSets<'a> {
    /// Prepares `sets` for about `questions` member lookups.
    pub(crate) fn new(
        sets: Vec<&'a CollectionView<'a>>,
        questions: u64,
    ) -> Result<Self, EngineError> {
        let (mut searched, mut hashes) = (Vec::new(), Vec::new());
        if sets.len() <= FEW_SETS {
            return Ok(Self { searched: sets, hashes });
        }
        for set in sets {
            if set.len() >= questions || hashes.len() as u64 + set.len() > HASHES_MAX {
                searched.push(set);
                continue;
            }
            set.visit(&mut |member, _| {
                hashes.push((hash(member), set));
                ControlFlow::Continue(())
            })?;
        }
        hashes.sort_unstable_by_key(|(hash, _)| *hash);
        Ok(Self { searched, hashes })
    }

    /// Removes the `candidates` that any of the sets has.
    pub(crate) fn remove_from(&self, candidates: &mut Candidates) -> Result<(), EngineError> {
        if !self.hashes.is_empty() {
            candidates.exclude(|hash, member| self.has_indexed(hash, member))?;
        }
        self.searched.iter().try_for_each(|set| candidates.subtract(set))
    }

    /// True when any of the sets whose hashes are kept has `member`, whose hash is `wanted`.
    fn has_indexed(&self, wanted: u32, member: &[u8]) -> Result<bool, EngineError> {
        let from = self.hashes.partition_point(|(hash, _)| *hash < wanted);
        for (_, set) in self.hashes.iter().skip(from).take_while(|(hash, _)| *hash == wanted) {
            if set.get(member)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
