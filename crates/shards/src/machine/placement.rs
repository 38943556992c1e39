//! The placement planner, which decides which nodes vote in each shard. It consists of pure
//! functions of shard sizes, zones and node limits (`docs/design/shards.md`).
//!
//! Each planning step achieves one of four goals, in order of priority: it removes a voter from an
//! ineligible node, brings a shard closer to the configured voter count, improves a shard's
//! distribution over zones, or reduces the sum of the squared node weights. No step harms a goal
//! with a higher priority, so planning terminates.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::placement::Move;
use quorate_api::shards::ShardId;
use quorate_api::size;
use quorate_node::shards::ZoneSpread;

/// The approximate memory usage of an empty shard replica. Shards that are smaller than this are
/// balanced mainly by count rather than by size.
const MEMBER_BYTES: u64 = 16 << 20;
/// The disk space that an empty shard replica requires.
const MEMBER_DISK_BYTES: u64 = 32 << 20;

/// Why a node cannot store another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RejectReason {
    NotReported,
    Unreachable,
    ShardCount,
    Memory,
    Disk,
}

impl RejectReason {
    const ALL: [Self; 5] =
        [Self::NotReported, Self::Unreachable, Self::ShardCount, Self::Memory, Self::Disk];

    /// The text that follows the node's name in a message.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::NotReported => "has not reported its status yet",
            Self::Unreachable => "is unreachable",
            Self::ShardCount => "has the maximum number of shards per node",
            Self::Memory => "has too little memory",
            Self::Disk => "has too little disk space",
        }
    }

    /// Returns the shortages that the refusal `message` reports for any node.
    pub(super) fn all_in(message: &str) -> Vec<Self> {
        Self::ALL.into_iter().filter(|shortage| message.contains(shortage.text())).collect()
    }
}

/// Whether a node is eligible to vote in shards. The strings explain why the node is not eligible.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Eligibility {
    #[default]
    Eligible,
    /// The node is unreachable or has not reported yet. It keeps its replicas, but receives no new
    /// ones.
    Unavailable,
    /// The node's voting replicas move to other nodes, as far as those nodes have capacity.
    Ineligible(String),
    /// The node's voting replicas move to other nodes. If no other node is eligible to vote in a
    /// shard, the shard continues with one voter fewer.
    Leaving(String),
}

/// The placement planner's model of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeModel {
    pub(super) zone: String,
    pub(super) eligibility: Eligibility,
    /// True if the node is reachable but has not reported its memory and disk limits yet.
    pub(super) is_unreported: bool,
    /// The name of the node that is replacing this node, if any.
    pub(super) successor: Option<String>,
    /// The total memory that the data of all shards on this node may use.
    pub(super) memory_bytes: u64,
    /// The total disk space that the files of all shards on this node may use.
    pub(super) disk_bytes: u64,
}

/// The placement planner's model of one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    pub(super) bytes: u64,
    /// If the shard has evictable keys on the cache list: the estimated size of its other keys. A
    /// cache fills the free memory and shrinks on demand, so only this size must fit into memory.
    pub(super) kept_bytes: Option<u64>,
    pub(super) voters: Vec<String>,
    /// The nodes that currently store a replica of the shard, as voters or learners.
    pub(super) replicas: Vec<String>,
    /// True if the planner must not move the shard, because the shard is being split or has not
    /// reported its status.
    pub(super) is_pinned: bool,
}

/// The placement planner's model of the cluster. Planning modifies the shards' voter lists in
/// place.
#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    /// All nodes that vote in a shard or could become voters, by name.
    pub(super) hosts: BTreeMap<String, NodeModel>,
    pub(super) shards: BTreeMap<ShardId, Shard>,
    /// How many voters a shard should have.
    pub(super) voters: usize,
    /// The preferred zone for leaders, in which every shard should have a voter.
    pub(super) lead_in: Option<String>,
}

/// The number and total data size of a set of shards.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    count: u64,
    bytes: u64,
    /// The part of `bytes` that counts against a memory limit.
    kept_bytes: u64,
}

impl Load {
    fn with(self, shard: &Shard) -> Self {
        Self {
            count: self.count + 1,
            bytes: self.bytes + shard.bytes,
            kept_bytes: self.kept_bytes + shard.kept_bytes.unwrap_or(u64::MAX).min(shard.bytes),
        }
    }
}

/// One change to the placement: the shard, the voter to remove, and the voter to add.
type PlacementChange = (ShardId, Option<String>, Option<String>);

fn step(shard: ShardId, from: Option<&str>, to: Option<&str>) -> PlacementChange {
    (shard, from.map(str::to_owned), to.map(str::to_owned))
}

impl Shard {
    fn has_voter(&self, name: &str) -> bool {
        self.voters.iter().any(|voter| voter == name)
    }

    fn is_on(&self, name: &str) -> bool {
        self.replicas.iter().any(|holder| holder == name)
    }
}

impl NodeModel {
    /// Returns the reason why this node must not vote in any shard, or `None` if it may vote.
    fn exclusion_reason(&self) -> Option<&str> {
        match &self.eligibility {
            Eligibility::Eligible | Eligibility::Unavailable => None,
            Eligibility::Ineligible(why) | Eligibility::Leaving(why) => Some(why),
        }
    }

    /// Returns the reason why this node cannot store `shard` in addition to `load`, or `None` if
    /// the shard fits.
    fn rejection_reason(&self, load: Load, shard: &Shard) -> Option<&'static str> {
        let Load { count, bytes, kept_bytes } = load.with(shard);
        // Each shard needs disk space for two snapshots and a Raft log of the minimum size.
        let disk_bytes = 2 * bytes + bytes / 4 + count * MEMBER_DISK_BYTES;
        let checks = [
            (self.is_unreported, RejectReason::NotReported),
            (self.eligibility != Eligibility::Eligible, RejectReason::Unreachable),
            (count > MACHINE_SHARDS_MAX as u64, RejectReason::ShardCount),
            (kept_bytes > self.memory_bytes, RejectReason::Memory),
            (disk_bytes > self.disk_bytes, RejectReason::Disk),
        ];
        checks.into_iter().find(|(has_failed, _)| *has_failed).map(|(_, shortage)| shortage.text())
    }
}

/// Read-only queries about the placement: node load, capacity and zone distribution.
impl Cluster {
    fn load(&self, includes: impl Fn(&Shard) -> bool) -> Load {
        self.shards.values().filter(|shard| includes(shard)).fold(Load::default(), Load::with)
    }

    /// Returns the load that the node `name` will have once all shards match the placement.
    fn planned_load(&self, name: &str) -> Load {
        self.load(|shard| shard.has_voter(name))
    }

    /// Returns the highest load that the node `name` can reach while replicas move: the shards that
    /// it stores now, plus the shards that are assigned to it.
    fn peak_load(&self, name: &str) -> Load {
        self.load(|shard| shard.has_voter(name) || shard.is_on(name))
    }

    /// Returns the base weight of a shard: the average shard size, but at least [`MEMBER_BYTES`]. A
    /// shard's weight is its size plus this base, so balancing considers both count and size.
    fn base_weight(&self) -> u64 {
        let all = self.load(|_| true);
        (all.bytes / all.count.max(1)).max(MEMBER_BYTES)
    }

    fn weight(&self, name: &str, base_weight: u64) -> u64 {
        let Load { count, bytes, .. } = self.planned_load(name);
        bytes + count * base_weight
    }

    pub(super) fn exclusion_reason(&self, name: &str) -> Option<&str> {
        self.hosts.get(name)?.exclusion_reason()
    }

    fn is_leaving(&self, name: &str) -> bool {
        self.hosts.get(name).is_some_and(|host| matches!(host.eligibility, Eligibility::Leaving(_)))
    }

    /// Returns true if the node `name` may stop voting in `shard` without a new voter being added.
    /// That applies to a leaving node, and to a replaced node whose healthy successor already votes
    /// in the shard.
    fn may_drop(&self, shard: &Shard, name: &str) -> bool {
        let successor = self.hosts.get(name).and_then(|host| host.successor.as_deref());
        let is_eligible = |name| {
            self.hosts
                .get(name)
                .is_some_and(|host: &NodeModel| host.eligibility == Eligibility::Eligible)
        };
        self.is_leaving(name)
            || successor
                .is_some_and(|successor| shard.has_voter(successor) && is_eligible(successor))
    }

    fn zone(&self, name: &str) -> &str {
        self.hosts.get(name).map_or("", |host| &host.zone)
    }

    /// Rates the zone distribution of `shard` after removing the voter `from` and adding the voter
    /// `to`; lower is better. Returns how many voters must move so that no zone has more than a
    /// minority of the voters, and whether the preferred leader zone has no voter. A node without a
    /// zone counts toward no zone.
    fn zone_cost(&self, shard: &Shard, from: Option<&str>, to: Option<&str>) -> (usize, bool) {
        let staying = shard.voters.iter().map(String::as_str).filter(|name| Some(*name) != from);
        let spread = ZoneSpread::of(staying.chain(to).map(|name| self.zone(name)));
        (spread.voters_beyond_minority(self.voters), spread.is_missing(self.lead_in.as_deref()))
    }

    /// Returns the nodes that are eligible to become new voters of `shard`, ignoring their
    /// reachability and capacity.
    fn candidates<'a>(
        &'a self,
        shard: &'a Shard,
    ) -> impl Iterator<Item = (&'a str, &'a NodeModel)> {
        let all = self.hosts.iter().map(|(name, host)| (name.as_str(), host));
        all.filter(|(name, host)| host.exclusion_reason().is_none() && !shard.has_voter(name))
    }

    /// Returns the nodes that can become new voters of `shard`: they are eligible and reachable,
    /// and have enough capacity.
    fn targets<'a>(&'a self, shard: &'a Shard) -> impl Iterator<Item = &'a str> {
        let others = self.candidates(shard);
        let fitting = others
            .filter(|(name, host)| host.rejection_reason(self.planned_load(name), shard).is_none());
        fitting.map(|(name, _)| name)
    }

    fn movable(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.shards.iter().filter(|(_, shard)| !shard.is_pinned).map(|(id, shard)| (*id, shard))
    }

    /// Describes why candidate nodes cannot store `shard`, assuming that `load` returns each node's
    /// load. Returns `None` if no candidate is rejected.
    fn describe_rejections(&self, shard: &Shard, load: impl Fn(&str) -> Load) -> Option<String> {
        let rejection = |(name, host): (&str, &NodeModel)| {
            Some((host.rejection_reason(load(name), shard)?, name.to_owned()))
        };
        let mut rejections = Vec::from_iter(self.candidates(shard).filter_map(rejection));
        rejections.sort_by_key(|(why, _)| Reverse(*why));
        // List up to three nodes per reason, so that many full nodes do not hide an unreachable
        // one.
        let examples =
            rejections.chunk_by(|one, next| one.0 == next.0).flat_map(|same| same.iter().take(3));
        let messages = Vec::from_iter(examples.map(|(why, name)| format!("{name} {why}")));
        (!messages.is_empty()).then(|| messages.join(", "))
    }

    /// Explains to the operator why no other node can receive a replica of `shard`.
    fn explain_no_target(&self, shard: &Shard) -> String {
        let Some(lacks) = self.describe_rejections(shard, |name| self.planned_load(name)) else {
            return "no other node is eligible to vote; add a node".to_owned();
        };
        let bytes = size::rounded(shard.bytes);
        format!("no other node can store {bytes} ({lacks}); add a node, or free up space")
    }

    /// Explains why a shard still has a voter on an ineligible node after [`Cluster::repair`].
    /// Considers only the nodes for which `is_relevant` returns true.
    pub(super) fn obstacle(&self, is_relevant: impl Fn(&str) -> bool) -> Option<String> {
        self.movable().find_map(|(id, shard)| {
            let name = shard
                .voters
                .iter()
                .find(|voter| is_relevant(voter) && self.exclusion_reason(voter).is_some())?;
            let why = self.explain_no_target(shard);
            Some(format!("shard {id} can't be moved off {name}: {why}"))
        })
    }

    /// Returns the reason why the node `name` cannot store all shards, as a learner must. Returns
    /// `None` if the shards fit, or if the node is unavailable or ineligible and so is not checked.
    pub(super) fn learner_rejection_reason(&self, name: &str) -> Option<&'static str> {
        let mut shards = self.shards.values().take(MACHINE_SHARDS_MAX);
        let first = shards.next()?;
        let others = shards.fold(Load::default(), Load::with);
        self.hosts
            .get(name)
            .filter(|host| host.eligibility == Eligibility::Eligible)?
            .rejection_reason(others, first)
    }

    /// Returns true if the destination node of `shard_move` has capacity for the shard at `moment`.
    pub(super) fn has_capacity(&self, shard_move: &Move, moment: CapacityHorizon) -> bool {
        let Some((to, shard)) = shard_move.to.as_ref().zip(self.shards.get(&shard_move.shard))
        else {
            return true;
        };
        let Some(host) = self.hosts.get(to) else { return false };
        match moment {
            CapacityHorizon::Now if shard.is_on(to) => host.eligibility == Eligibility::Eligible,
            CapacityHorizon::Now => host.rejection_reason(self.peak_load(to), shard).is_none(),
            CapacityHorizon::Later if host.eligibility == Eligibility::Unavailable => true,
            CapacityHorizon::Later => host.rejection_reason(self.planned_load(to), shard).is_none(),
        }
    }

    /// Chooses the voters of the shard that a split of `parent` creates, as many as `parent` has.
    /// Each node needs capacity for a full copy of `parent`. The parent's own voters are preferred.
    pub(super) fn machines_for_child(&self, parent: &Shard) -> Result<Vec<String>, String> {
        let mut child =
            Shard { bytes: parent.bytes, kept_bytes: parent.kept_bytes, ..Shard::default() };
        let base_weight = self.base_weight();
        while child.voters.len() < parent.voters.len() {
            let fits = |(name, host): &(&str, &NodeModel)| {
                host.rejection_reason(self.peak_load(name), parent).is_none()
            };
            let best =
                self.candidates(&child).filter(fits).map(|(name, _)| name).min_by_key(|name| {
                    let zones = self.zone_cost(&child, None, Some(name));
                    (!parent.has_voter(name), zones, self.weight(name, base_weight))
                });
            let rejections = || self.describe_rejections(&child, |name| self.peak_load(name));
            let why =
                || rejections().unwrap_or_else(|| "too few nodes are eligible to vote".to_owned());
            let best = best.ok_or_else(why)?.to_owned();
            child.voters.push(best);
        }
        Ok(child.voters)
    }
}

/// The point in time for which a node's capacity is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CapacityHorizon {
    /// Immediately, while the node still stores replicas that are about to move away.
    Now,
    /// After all shards match the placement.
    Later,
}

/// The planning algorithms, which modify the placement.
impl Cluster {
    /// Makes the mandatory placement changes: moves voters off ineligible nodes, and restores each
    /// shard's voter count. Large shards are placed first, while the most capacity is free.
    pub(super) fn repair(&mut self) {
        let mut order =
            Vec::from_iter(self.movable().map(|(id, shard)| (Reverse(shard.bytes), id)));
        order.sort_unstable();
        // Rescan from the largest shard after each step, because removing a voter may free capacity
        // for a shard that did not fit earlier.
        while let Some(step) = order.iter().find_map(|(_, id)| self.next_repair(*id)) {
            self.apply_step(step);
        }
    }

    /// Repairs the placement, and then distributes the voters evenly over zones and nodes.
    pub(super) fn balance(&mut self) {
        loop {
            // The previous balancing step may have freed the capacity that a repair needs.
            self.repair();
            let Some(step) = self.next_zone_step().or_else(|| self.next_load_step()) else {
                return;
            };
            self.apply_step(step);
        }
    }

    fn apply_step(&mut self, (id, from, to): PlacementChange) {
        if let Some(shard) = self.shards.get_mut(&id) {
            assert!(from.iter().all(|name| shard.has_voter(name)), "the source must be a voter");
            assert!(!to.iter().any(|name| shard.has_voter(name)), "a node must not vote twice");
            shard.voters.retain(|name| Some(name) != from.as_ref());
            shard.voters.extend(to);
        }
    }

    /// Applies `shard_move` to the placement if the move is still valid. Returns true if it was
    /// applied.
    pub(super) fn apply(&mut self, shard_move: &Move) -> bool {
        let Some(shard) = self.shards.get(&shard_move.shard) else { return false };
        let may_vote = |to: &String| self.candidates(shard).any(|(name, _)| name == to);
        let is_valid = match (&shard_move.from, &shard_move.to) {
            (Some(from), _) if !shard.has_voter(from) => false,
            (Some(_), Some(to)) => may_vote(to),
            (Some(from), None) if self.may_drop(shard, from) => shard.voters.len() > 1,
            (Some(_), None) => shard.voters.len() > self.voters,
            (None, to) => to.as_ref().is_some_and(may_vote) && shard.voters.len() < self.voters,
        };
        if is_valid {
            self.apply_step((shard_move.shard, shard_move.from.clone(), shard_move.to.clone()));
        }
        is_valid
    }

    fn next_repair(&self, id: ShardId) -> Option<PlacementChange> {
        let shard = self.shards.get(&id)?;
        let voters = || shard.voters.iter().filter_map(|voter| self.hosts.get_key_value(voter));
        if shard.voters.len() > self.voters {
            let base_weight = self.base_weight();
            let (worst, _) = voters().min_by_key(|(name, host)| {
                let zones = self.zone_cost(shard, Some(name), None);
                let is_eligible = host.eligibility == Eligibility::Eligible;
                let may_stay = (!self.is_leaving(name), host.exclusion_reason().is_none());
                (may_stay, zones, is_eligible, Reverse(self.weight(name, base_weight)))
            })?;
            return Some(step(id, Some(worst), None));
        }
        let evacuation =
            voters().filter(|(_, host)| host.exclusion_reason().is_some()).find_map(|(name, _)| {
                let to = self.best_target(shard, Some(name));
                let has_no_replacement =
                    self.candidates(shard).next().is_none() && shard.voters.len() > 1;
                let may_go = to.is_some() || (has_no_replacement && self.may_drop(shard, name));
                may_go.then(|| step(id, Some(name), to))
            });
        if evacuation.is_some() || shard.voters.len() == self.voters {
            return evacuation;
        }
        Some(step(id, None, Some(self.best_target(shard, None)?)))
    }

    fn best_target<'a>(&'a self, shard: &'a Shard, from: Option<&str>) -> Option<&'a str> {
        let successor = from.and_then(|from| self.hosts.get(from)?.successor.as_deref());
        // If the designated replacement node is unavailable, wait instead of choosing another node.
        // The replacement may have just joined, and will then report its capacity shortly.
        if successor
            .and_then(|name| self.hosts.get(name))
            .is_some_and(|host| host.eligibility == Eligibility::Unavailable)
        {
            return None;
        }
        let base_weight = self.base_weight();
        self.targets(shard).min_by_key(|to| {
            let zones = self.zone_cost(shard, from, Some(to));
            (Some(*to) != successor, zones, !shard.is_on(to), self.weight(to, base_weight))
        })
    }

    /// Finds a step that improves the distribution of a shard's voters over zones.
    fn next_zone_step(&self) -> Option<PlacementChange> {
        let base_weight = self.base_weight();
        self.movable().find_map(|(id, shard)| {
            let current_cost = self.zone_cost(shard, None, None);
            if current_cost == (0, false) {
                return None;
            }
            let pairs =
                self.targets(shard).flat_map(|to| shard.voters.iter().map(move |from| (from, to)));
            let cost = |from: &str, to: &str| self.zone_cost(shard, Some(from), Some(to));
            let improving = pairs.filter(|(from, to)| cost(from, to) < current_cost);
            let (from, to) = improving.min_by_key(|&(from, to)| {
                (
                    cost(from, to),
                    self.weight(to, base_weight),
                    Reverse(self.weight(from, base_weight)),
                )
            })?;
            Some(step(id, Some(from), Some(to)))
        })
    }

    /// Finds a step that moves a replica from the most loaded possible node to the least loaded
    /// one. The nodes' weights must differ by at least 1.5 times the shard's weight, or small
    /// changes in size would move shards back and forth.
    fn next_load_step(&self) -> Option<PlacementChange> {
        let base_weight = self.base_weight();
        let eligible =
            self.hosts.iter().filter(|(_, host)| host.eligibility == Eligibility::Eligible);
        let mut by_weight = Vec::from_iter(eligible.map(|(name, host)| {
            (self.weight(name, base_weight), name, host, self.planned_load(name))
        }));
        by_weight.sort_by_key(|(weight, ..)| *weight);
        let mut pairs =
            by_weight.iter().rev().flat_map(|from| by_weight.iter().map(move |to| (from, to)));
        pairs.find_map(|(&(heavy, from, ..), &(light, to, host, load))| {
            let difference = heavy.checked_sub(light).filter(|gap| *gap > base_weight)?;
            let fits = |(_, shard): &(ShardId, &Shard)| {
                2 * difference >= 3 * (shard.bytes + base_weight)
                    && shard.has_voter(from)
                    && !shard.has_voter(to)
                    && host.rejection_reason(load, shard).is_none()
                    && self.zone_cost(shard, Some(from), Some(to))
                        <= self.zone_cost(shard, None, None)
            };
            let (id, _) = self.movable().filter(fits).min_by_key(|(_, shard)| {
                // The step causes no extra data transfer if `to` already stores the shard, or if
                // the replica on `from` is only planned.
                let is_free = shard.is_on(to) || !shard.is_on(from);
                (!is_free, (difference / 2).abs_diff(shard.bytes + base_weight))
            })?;
            Some(step(id, Some(from), Some(to)))
        })
    }

    /// Returns the moves that transform this placement directly into the placement of `after`,
    /// skipping the planner's intermediate steps.
    pub(super) fn moves_to(&self, after: &Self) -> Vec<Move> {
        assert!(self.shards.keys().eq(after.shards.keys()), "planning must keep the same shards");
        let mut moves = Vec::new();
        for ((id, old), new) in self.shards.iter().zip(after.shards.values()) {
            let voters_only_in = |one: &Shard, other: &Shard| {
                let mut names = one.voters.clone();
                names.retain(|name| !other.has_voter(name));
                // Sort by zone, so that sources pair up with destinations in the same zone where
                // possible. Leaving nodes sort last, because they may remain without a destination.
                names.sort_by_key(|name| (self.is_leaving(name), self.zone(name)));
                names.into_iter()
            };
            let mut sources = voters_only_in(old, new);
            let mut destinations = voters_only_in(new, old);
            let is_for_zones = self.zone_cost(new, None, None) < self.zone_cost(old, None, None);
            loop {
                let from = sources.next();
                let to = destinations.next();
                let reason = match (&from, &to) {
                    (None, None) => break,
                    (Some(from), _) if let Some(why) = self.exclusion_reason(from) => {
                        why.to_owned()
                    }
                    (Some(_), None) => format!("it has more than {} voters", self.voters),
                    (None, Some(_)) => format!("it has fewer than {} voters", self.voters),
                    _ if is_for_zones => "that suits the zones better".to_owned(),
                    _ => "that spreads the shards more evenly".to_owned(),
                };
                moves.push(Move { shard: *id, from, to, reason, begun_in: 0 });
            }
        }
        moves
    }

    /// Returns the voters of each shard, in the order of shard IDs.
    pub(super) fn placement(&self) -> Vec<Vec<String>> {
        self.shards.values().map(|shard| shard.voters.clone()).collect()
    }
}
