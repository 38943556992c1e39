//! Formats the progress of splits and replica moves, so that all tools show the same text.

use super::{ShardId, ShardStatus};
use crate::Status;
use crate::placement::Move;
use crate::prefix::Prefix;
use crate::status::MemberStatus;

impl Status {
    /// Returns one sentence for each layout change in progress, and one sentence that counts the
    /// queued moves.
    pub fn changes(&self) -> Vec<String> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let (mut all, count) = (Vec::new(), self.shards.len());
        if usize::from(layout.wanted_shards) > count {
            all.push(format!("the cluster has {count} of {} shards", layout.wanted_shards));
        }
        if !layout.wanted_prefixes.is_empty() {
            let keys = Prefix::describe_all(&layout.wanted_prefixes);
            all.push(format!("a split of {keys} is in progress"));
        }
        all.extend(layout.progress.as_ref().map(ToString::to_string));
        all.extend(self.begun_moves().map(ToString::to_string));
        match layout.moves.len() - self.begun_moves().count() {
            0 => {}
            1 => all.push("1 move is queued".to_owned()),
            waiting => all.push(format!("{waiting} moves are queued")),
        }
        all.extend(
            layout
                .leaving
                .iter()
                .map(|name| format!("{name} will be removed once it has no replicas")),
        );
        all
    }

    /// Returns one sentence for each problem that is blocking a split or a replica move.
    pub fn obstacles(&self) -> Vec<String> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let of_plan = || self.hindrance(layout.split.as_ref()?.parent, &[]);
        let of_split = layout.split_obstacle.clone().or_else(of_plan);
        let mut all = Vec::from_iter(of_split.map(|why| format!("the split waits: {why}")));
        all.extend(layout.obstacle.clone());
        for Move { shard, to, .. } in self.begun_moves() {
            let why = self.hindrance(*shard, to.as_slice());
            all.extend(why.map(|why| format!("the move of shard {shard} waits: {why}")));
        }
        all.dedup();
        all
    }

    /// Names the namespace of `shard` in printable ASCII, such as `default` or `database 3`.
    /// Returns `None` if the cluster is divided only by hash slots.
    pub fn namespace_label(&self, shard: &ShardStatus) -> Option<String> {
        if self.layout.as_ref()?.map.namespaces().is_slots_only() {
            return None;
        }
        Some(match shard.prefixes.as_slice() {
            [] => "default".to_owned(),
            prefixes => Prefix::describe_all(prefixes),
        })
    }

    /// Returns the replica moves in progress, excluding queued moves.
    pub fn begun_moves(&self) -> impl Iterator<Item = &Move> {
        self.layout.iter().flat_map(|layout| &layout.moves).filter(|it| it.has_begun())
    }

    /// Returns the reason why `group` can't copy its data to the nodes `machines`, if there is one.
    fn hindrance(&self, group: ShardId, machines: &[String]) -> Option<String> {
        let is_unled = match group.pick(&self.shards) {
            Some(shard) => shard.leader().is_none(),
            None => self.leader == 0,
        };
        let is_silent = |it: &&MemberStatus| it.silent_ms > 0 && machines.contains(&it.id);
        let silent = self.members.iter().find(is_silent).map(|it| &it.id);
        let silent = silent.map(|name| format!("{name} does not answer"));
        silent.or_else(|| is_unled.then(|| "it has no leader".to_owned()))
    }
}

impl ShardStatus {
    /// Returns the shard's leader if it is reachable. The check is necessary because a learner
    /// keeps reporting a failed leader.
    pub fn leader(&self) -> Option<&MemberStatus> {
        let known = &self.known;
        known.members.iter().find(|it| known.leader != 0 && it.node == known.leader && it.alive)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::LayoutStatus;

    #[test]
    fn the_status_explains_why_shard_moves_are_blocked_and_counts_queued_moves() {
        let member = |node, silent_ms| {
            let (id, alive) = (format!("n{node}"), silent_ms == 0);
            MemberStatus { node, id, alive, silent_ms, ..MemberStatus::default() }
        };
        let members = vec![member(1, 0), member(2, 0), member(3, 9)];
        let shard = |number, leader| {
            let known = Status { leader, members: members.clone(), ..Status::default() };
            ShardStatus::of_member(ShardId(number), known)
        };
        let moves = [(1, "n2", 1), (2, "n2", 1), (3, "n3", 1), (1, "n3", 0), (2, "n3", 0)];
        let moves = moves.map(|(shard, to, begun_in)| {
            let (to, reason) = (Some(to.to_owned()), "so".to_owned());
            Move { shard: ShardId(shard), from: None, to, reason, begun_in }
        });
        let layout = Some(LayoutStatus { moves: moves.into(), ..LayoutStatus::default() });
        let shards = vec![shard(1, 1), shard(2, 3), shard(3, 1)];
        let status = Status { members, shards, layout, ..Status::default() };
        let obstacles = [
            "the move of shard 2 waits: it has no leader",
            "the move of shard 3 waits: n3 does not answer",
        ];
        assert_eq!(status.obstacles(), obstacles);
        assert_eq!(
            status.changes()[2..],
            ["shard 3 gets a voter on n3, because so", "2 moves are queued"]
        );
    }
}
