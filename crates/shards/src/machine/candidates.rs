//! Which other machines may have a member of a shard.

use quorate_api::Api as _;
use quorate_api::shards::ShardId;

use super::Machine;

impl Machine {
    /// Their names, the most promising first.
    pub(crate) fn candidates(&self, shard: ShardId) -> Vec<String> {
        let (layout, root) = (self.layout().unwrap_or_default(), self.root().status());
        let placed = layout.placement.get(usize::from(shard.0).wrapping_sub(1));
        let split = layout.split.as_ref().filter(|split| split.child == shard);
        let all = || root.members.iter().map(|member| member.id.clone()).collect();
        let mut names: Vec<_> =
            placed.or(split.map(|it| &it.machines)).cloned().unwrap_or_else(all);
        names.retain(|name| *name != root.id);
        names
    }
}
