//! Predicts whether a write to a large sorted set reads more than its members and cached fences.

use std::collections::BTreeMap;

use quorate_api::{Args, CommandId};
use quorate_engine::{EngineError, Reader};

use super::order::{START, STRETCH_MAX, ScoreIndex, place};
use super::{change, score};
use crate::types::dictionary::CollectionMeta;

/// How many members the earlier commands of an entry may have added behind each fence, by the
/// fence's key.
#[derive(Debug, Default)]
pub struct FenceGrowth(BTreeMap<Vec<u8>, u64>);

impl FenceGrowth {
    /// Returns true if this ZADD, ZINCRBY or ZREM may divide a stretch, which scans its members.
    ///
    /// # Errors
    /// `reader` lacks the fences, or the current score of an incremented member.
    pub(crate) fn may_divide(
        &mut self,
        reader: &dyn Reader,
        set: &CollectionMeta,
        (id, args): (CommandId, Args<'_>),
    ) -> Result<bool, EngineError> {
        let index = ScoreIndex { reader, set };
        let added = if id == CommandId::Zrem { None } else { change::first_score(id, args) };
        let Some((first, increments)) = added else {
            return index.fence_of(0, START).map(|_| false);
        };
        for at in (first..args.len()).step_by(2) {
            let (member, mut new) = (args.at(at + 1), score::parse(args.at(at)).unwrap_or(0.0));
            if increments && let Some(old) = reader.get(set.key(member).as_slice())? {
                new += score::decode(&old)?;
            }
            let (fence, count) = index.fence_of(0, &place(new, member))?;
            let growth = self.0.entry(fence.as_slice().to_vec()).or_default();
            *growth += 1;
            if count + *growth > STRETCH_MAX {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
