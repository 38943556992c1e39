//! Decides which machines vote in which shard: pure functions of sizes, zones and limits
//! (`docs/decisions/0075`).
//!
//! Each step takes a vote from a machine that should have none, brings a shard nearer to its number
//! of voters, lowers its cost in zones, or lowers the sum of the squares of the machines' weights.
//! No step undoes what comes earlier in this list, so planning ends.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::placement::Move;
use quorate_api::shards::ShardId;
use quorate_api::size;
use quorate_node::shards::ZoneSpread;

/// About what an empty member takes. With smaller shards, only their number matters.
const MEMBER_BYTES: u64 = 16 << 20;
/// What an empty member needs on the disk.
const MEMBER_DISK_BYTES: u64 = 32 << 20;
/// What a machine lacks in its first second.
pub(super) const UNHEARD: &str = "has not reported yet";
pub(super) const LACKS_MEMORY: &str = "has too little memory";
pub(super) const LACKS_DISK: &str = "has too little disk space";

/// Whether a machine may have votes. A text is the reason why not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Fitness {
    #[default]
    Fit,
    /// It keeps its votes, and gets no more: it is silent, or has not reported yet.
    Away,
    /// Its votes go to other machines, as far as those have room.
    Unfit(String),
    /// The same, and it also gives up the votes for which there is no other machine.
    Leaving(String),
}

/// A machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Host {
    pub(super) zone: String,
    pub(super) fitness: Fitness,
    /// It answers, but its limits are not known yet.
    pub(super) is_unheard: bool,
    /// The machine that is to replace it.
    pub(super) successor: Option<String>,
    /// What the data of its shards may take.
    pub(super) memory_bytes: u64,
    /// What their files may take.
    pub(super) disk_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    pub(super) bytes: u64,
    pub(super) voters: Vec<String>,
    /// The machines that have a member of it now.
    pub(super) holders: Vec<String>,
    /// It must stay where it is.
    pub(super) is_fixed: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    /// All that vote in a shard, or could.
    pub(super) hosts: BTreeMap<String, Host>,
    pub(super) shards: BTreeMap<ShardId, Shard>,
    /// How many voters a shard should have.
    pub(super) voters: usize,
    pub(super) lead_in: Option<String>,
}

/// Some shards together.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    count: u64,
    bytes: u64,
}

/// A shard, the machine that loses its vote there, and the one that gets one.
type Step = (ShardId, Option<String>, Option<String>);

fn step(shard: ShardId, from: Option<&str>, to: Option<&str>) -> Step {
    (shard, from.map(str::to_owned), to.map(str::to_owned))
}

impl Shard {
    fn has_voter(&self, name: &str) -> bool {
        self.voters.iter().any(|it| it == name)
    }

    fn is_on(&self, name: &str) -> bool {
        self.holders.iter().any(|it| it == name)
    }
}

impl Host {
    /// Why it should have no votes.
    fn fault(&self) -> Option<&str> {
        match &self.fitness {
            Fitness::Fit | Fitness::Away => None,
            Fitness::Unfit(why) | Fitness::Leaving(why) => Some(why),
        }
    }

    /// Why it can't take a shard of `bytes` beside `load`.
    fn lack(&self, load: Load, bytes: u64) -> Option<&'static str> {
        let (count, bytes) = (load.count + 1, load.bytes + bytes);
        // Two snapshots, and the smallest log.
        let disk_bytes = 2 * bytes + bytes / 4 + count * MEMBER_DISK_BYTES;
        let lacks = [
            (self.is_unheard, UNHEARD),
            (self.fitness != Fitness::Fit, "does not answer"),
            (count > MACHINE_SHARDS_MAX as u64, "has as many shards as a machine can have"),
            (bytes > self.memory_bytes, LACKS_MEMORY),
            (disk_bytes > self.disk_bytes, LACKS_DISK),
        ];
        lacks.into_iter().find(|(is_so, _)| *is_so).map(|(_, why)| why)
    }
}

/// What a placement means.
impl Cluster {
    fn load(&self, counts: impl Fn(&Shard) -> bool) -> Load {
        let add =
            |sum: Load, it: &Shard| Load { count: sum.count + 1, bytes: sum.bytes + it.bytes };
        self.shards.values().filter(|shard| counts(shard)).fold(Load::default(), add)
    }

    /// What the machine has when all shards have followed the placement.
    fn planned(&self, name: &str) -> Load {
        self.load(|shard| shard.has_voter(name))
    }

    /// The most that it has until then.
    fn present(&self, name: &str) -> Load {
        self.load(|shard| shard.has_voter(name) || shard.is_on(name))
    }

    /// A shard weighs its size and this, which is the average size. So both count and size matter.
    fn unit(&self) -> u64 {
        let all = self.load(|_| true);
        (all.bytes / all.count.max(1)).max(MEMBER_BYTES)
    }

    fn weight(&self, name: &str, unit: u64) -> u64 {
        let Load { count, bytes } = self.planned(name);
        bytes + count * unit
    }

    pub(super) fn fault(&self, name: &str) -> Option<&str> {
        self.hosts.get(name)?.fault()
    }

    fn is_leaving(&self, name: &str) -> bool {
        self.hosts.get(name).is_some_and(|host| matches!(host.fitness, Fitness::Leaving(_)))
    }

    /// True if the node `name` may give up its vote in `shard` without a new voter. That includes a
    /// replaced node whose successor already has another node's vote there.
    fn may_drop(&self, shard: &Shard, name: &str) -> bool {
        let successor = self.hosts.get(name).and_then(|host| host.successor.as_deref());
        let is_fit =
            |name| self.hosts.get(name).is_some_and(|it: &Host| it.fitness == Fitness::Fit);
        self.is_leaving(name) || successor.is_some_and(|it| shard.has_voter(it) && is_fit(it))
    }

    fn zone(&self, name: &str) -> &str {
        self.hosts.get(name).map_or("", |host| &host.zone)
    }

    /// After a step: the voters by which zones exceed a minority, and whether the zone that should
    /// lead has none. A machine without a zone may be anywhere.
    fn zone_cost(&self, shard: &Shard, from: Option<&str>, to: Option<&str>) -> (usize, bool) {
        let staying = shard.voters.iter().map(String::as_str).filter(|name| Some(*name) != from);
        let spread = ZoneSpread::of(staying.chain(to).map(|name| self.zone(name)));
        (spread.voters_beyond_minority(self.voters), spread.is_missing(self.lead_in.as_deref()))
    }

    /// The machines that could vote in `shard`, if they answered and had room.
    fn others<'a>(&'a self, shard: &'a Shard) -> impl Iterator<Item = (&'a str, &'a Host)> {
        let all = self.hosts.iter().map(|(name, host)| (name.as_str(), host));
        all.filter(|(name, host)| host.fault().is_none() && !shard.has_voter(name))
    }

    /// Those of them that can.
    fn targets<'a>(&'a self, shard: &'a Shard) -> impl Iterator<Item = &'a str> {
        let others = self.others(shard);
        let fitting =
            others.filter(|(name, it)| it.lack(self.planned(name), shard.bytes).is_none());
        fitting.map(|(name, _)| name)
    }

    fn movable(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.shards.iter().filter(|(_, shard)| !shard.is_fixed).map(|(id, shard)| (*id, shard))
    }

    /// What some other machines lack for `shard`, when each has the load that `load` says.
    fn lacks(&self, shard: &Shard, load: impl Fn(&str) -> Load) -> Option<String> {
        let lack = |(name, host): (&str, &Host)| {
            Some((host.lack(load(name), shard.bytes)?, name.to_owned()))
        };
        let mut all = Vec::from_iter(self.others(shard).filter_map(lack));
        all.sort_by_key(|(why, _)| Reverse(*why));
        // The machines that are full must not hide the one that is silent.
        let some = all.chunk_by(|one, next| one.0 == next.0).flat_map(|same| same.iter().take(3));
        let lacks = Vec::from_iter(some.map(|(why, name)| format!("{name} {why}")));
        (!lacks.is_empty()).then(|| lacks.join(", "))
    }

    /// Why no other machine takes `shard`.
    fn why_none(&self, shard: &Shard) -> String {
        let Some(lacks) = self.lacks(shard, |name| self.planned(name)) else {
            return "no other machine may vote; let one join".to_owned();
        };
        let bytes = size::rounded(shard.bytes);
        format!("no other machine can take {bytes} ({lacks}); let one join, or make room")
    }

    /// After [`Cluster::repair`]: why a shard stays on a machine that it should leave, and that
    /// `matters`.
    pub(super) fn obstacle(&self, matters: impl Fn(&str) -> bool) -> Option<String> {
        self.movable().find_map(|(id, shard)| {
            let name = shard.voters.iter().find(|it| matters(it) && self.fault(it).is_some())?;
            let why = self.why_none(shard);
            Some(format!("shard {id} can't leave {name}: {why}"))
        })
    }

    /// What a machine that answers lacks for all the shards that a learner gets.
    pub(super) fn lack_as_learner(&self, name: &str) -> Option<&'static str> {
        let mut sizes = self.shards.values().take(MACHINE_SHARDS_MAX).map(|shard| shard.bytes);
        let first = sizes.next()?;
        let others = Load { count: sizes.len() as u64, bytes: sizes.sum() };
        self.hosts.get(name).filter(|host| host.fitness == Fitness::Fit)?.lack(others, first)
    }

    /// True if the machine that gets a vote by `it` has room: now, or else when the shards have
    /// followed the placement.
    pub(super) fn has_room(&self, it: &Move, moment: Moment) -> bool {
        let Some((to, shard)) = it.to.as_ref().zip(self.shards.get(&it.shard)) else { return true };
        let Some(host) = self.hosts.get(to) else { return false };
        match moment {
            Moment::Now if shard.is_on(to) => host.fitness == Fitness::Fit,
            Moment::Now => host.lack(self.present(to), shard.bytes).is_none(),
            Moment::Later if host.fitness == Fitness::Away => true,
            Moment::Later => host.lack(self.planned(to), shard.bytes).is_none(),
        }
    }

    /// The machines for the child of a split, as many as `parent` has. Each needs room for a whole
    /// copy of it. They are the parent's own as far as those have room.
    pub(super) fn machines_for_child(&self, parent: &Shard) -> Result<Vec<String>, String> {
        let (mut child, unit) = (Shard { bytes: parent.bytes, ..Shard::default() }, self.unit());
        while child.voters.len() < parent.voters.len() {
            let fits = |(name, host): &(&str, &Host)| {
                host.lack(self.present(name), parent.bytes).is_none()
            };
            let best = self.others(&child).filter(fits).map(|(name, _)| name).min_by_key(|name| {
                let zones = self.zone_cost(&child, None, Some(name));
                (!parent.has_voter(name), zones, self.weight(name, unit))
            });
            let lacks = || self.lacks(&child, |name| self.present(name));
            let why = || lacks().unwrap_or_else(|| "too few machines may vote".to_owned());
            let best = best.ok_or_else(why)?.to_owned();
            child.voters.push(best);
        }
        Ok(child.voters)
    }
}

/// When a machine must have room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    Now,
    Later,
}

/// Planning.
impl Cluster {
    /// Takes the steps that can't be avoided: away from machines that should not vote, and to the
    /// right number of voters. Large shards go first, while there is most room.
    pub(super) fn repair(&mut self) {
        let mut order = Vec::from_iter(self.movable().map(|(id, it)| (Reverse(it.bytes), id)));
        order.sort_unstable();
        // A shard that loses a voter may make room for one that came before it.
        while let Some(step) = order.iter().find_map(|(_, id)| self.next_repair(*id)) {
            self.take(step);
        }
    }

    /// Also spreads the shards over zones and machines.
    pub(super) fn balance(&mut self) {
        loop {
            // Each step may have made room for a repair.
            self.repair();
            let Some(step) = self.better_zones().or_else(|| self.more_even()) else { return };
            self.take(step);
        }
    }

    fn take(&mut self, (id, from, to): Step) {
        if let Some(shard) = self.shards.get_mut(&id) {
            shard.voters.retain(|name| Some(name) != from.as_ref());
            shard.voters.extend(to);
        }
    }

    /// Carries `it` out, unless it makes no sense any more. True if it has.
    pub(super) fn apply(&mut self, it: &Move) -> bool {
        let Some(shard) = self.shards.get(&it.shard) else { return false };
        let may_vote = |to: &String| self.others(shard).any(|(name, _)| name == to);
        let makes_sense = match (&it.from, &it.to) {
            (Some(from), _) if !shard.has_voter(from) => false,
            (Some(_), Some(to)) => may_vote(to),
            (Some(from), None) if self.may_drop(shard, from) => shard.voters.len() > 1,
            (Some(_), None) => shard.voters.len() > self.voters,
            (None, to) => to.as_ref().is_some_and(may_vote) && shard.voters.len() < self.voters,
        };
        if makes_sense {
            self.take((it.shard, it.from.clone(), it.to.clone()));
        }
        makes_sense
    }

    fn next_repair(&self, id: ShardId) -> Option<Step> {
        let shard = self.shards.get(&id)?;
        let voters = || shard.voters.iter().filter_map(|it| self.hosts.get_key_value(it));
        if shard.voters.len() > self.voters {
            let unit = self.unit();
            let (worst, _) = voters().min_by_key(|(name, host)| {
                let zones = self.zone_cost(shard, Some(name), None);
                let is_fit = host.fitness == Fitness::Fit;
                let may_stay = (!self.is_leaving(name), host.fault().is_none());
                (may_stay, zones, is_fit, Reverse(self.weight(name, unit)))
            })?;
            return Some(step(id, Some(worst), None));
        }
        let away = voters().filter(|(_, host)| host.fault().is_some()).find_map(|(name, _)| {
            let to = self.best_target(shard, Some(name));
            let is_last = self.others(shard).next().is_none() && shard.voters.len() > 1;
            let may_go = to.is_some() || (is_last && self.may_drop(shard, name));
            may_go.then(|| step(id, Some(name), to))
        });
        if away.is_some() || shard.voters.len() == self.voters {
            return away;
        }
        Some(step(id, None, Some(self.best_target(shard, None)?)))
    }

    fn best_target<'a>(&'a self, shard: &'a Shard, from: Option<&str>) -> Option<&'a str> {
        let successor = from.and_then(|from| self.hosts.get(from)?.successor.as_deref());
        // One that has just joined reports in a moment.
        if successor.and_then(|it| self.hosts.get(it)).is_some_and(|it| it.fitness == Fitness::Away)
        {
            return None;
        }
        let unit = self.unit();
        self.targets(shard).min_by_key(|to| {
            let zones = self.zone_cost(shard, from, Some(to));
            (Some(*to) != successor, zones, !shard.is_on(to), self.weight(to, unit))
        })
    }

    fn better_zones(&self) -> Option<Step> {
        let unit = self.unit();
        self.movable().find_map(|(id, shard)| {
            let now = Some(self.zone_cost(shard, None, None)).filter(|it| *it != (0, false))?;
            let pairs =
                self.targets(shard).flat_map(|to| shard.voters.iter().map(move |it| (it, to)));
            let cost = |from: &str, to: &str| self.zone_cost(shard, Some(from), Some(to));
            let (from, to) = pairs.filter(|(from, to)| cost(from, to) < now).min_by_key(|it| {
                (cost(it.0, it.1), self.weight(it.1, unit), Reverse(self.weight(it.0, unit)))
            })?;
            Some(step(id, Some(from), Some(to)))
        })
    }

    /// A step from the heaviest machine that has one to the lightest. The difference must be half
    /// as much again as the shard weighs, or sizes that drift would move shards back and forth.
    fn more_even(&self) -> Option<Step> {
        let unit = self.unit();
        let fit = self.hosts.iter().filter(|(_, host)| host.fitness == Fitness::Fit);
        let mut all = Vec::from_iter(
            fit.map(|(name, host)| (self.weight(name, unit), name, host, self.planned(name))),
        );
        all.sort_by_key(|(weight, ..)| *weight);
        let mut pairs = all.iter().rev().flat_map(|from| all.iter().map(move |to| (from, to)));
        pairs.find_map(|(&(heavy, from, ..), &(light, to, host, load))| {
            let difference = heavy.checked_sub(light).filter(|it| *it > unit)?;
            let fits = |(_, shard): &(ShardId, &Shard)| {
                2 * difference >= 3 * (shard.bytes + unit)
                    && shard.has_voter(from)
                    && !shard.has_voter(to)
                    && host.lack(load, shard.bytes).is_none()
                    && self.zone_cost(shard, Some(from), Some(to))
                        <= self.zone_cost(shard, None, None)
            };
            let (id, _) = self.movable().filter(fits).min_by_key(|(_, shard)| {
                // Nothing is copied for a shard that `to` has, or that `from` was only to get.
                let is_free = shard.is_on(to) || !shard.is_on(from);
                (!is_free, (difference / 2).abs_diff(shard.bytes + unit))
            })?;
            Some(step(id, Some(from), Some(to)))
        })
    }

    /// The moves that lead from this placement to that of `after`, without the steps in between.
    pub(super) fn moves_to(&self, after: &Self) -> Vec<Move> {
        let mut moves = Vec::new();
        for ((id, old), new) in self.shards.iter().zip(after.shards.values()) {
            let only = |one: &Shard, other: &Shard| {
                let mut names = one.voters.clone();
                names.retain(|name| !other.has_voter(name));
                // Then a move stays within its zone, if it can. Those that may go without a
                // successor come last, where there is none.
                names.sort_by_key(|name| (self.is_leaving(name), self.zone(name)));
                names.into_iter()
            };
            let (mut froms, mut tos) = (only(old, new), only(new, old));
            let is_for_zones = self.zone_cost(new, None, None) < self.zone_cost(old, None, None);
            loop {
                let (from, to) = (froms.next(), tos.next());
                let reason = match (&from, &to) {
                    (None, None) => break,
                    (Some(from), _) if let Some(why) = self.fault(from) => why.to_owned(),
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

    /// The voters of each shard, shard 1 first.
    pub(super) fn placement(&self) -> Vec<Vec<String>> {
        self.shards.values().map(|shard| shard.voters.clone()).collect()
    }
}
