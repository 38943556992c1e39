//! Computes the network links that each kind of partition cuts.

use super::kind::FaultKind;
use crate::world::{HostId, Random};

/// A link from one host to another.
pub type Link = (HostId, HostId);

fn links(hosts: &[HostId]) -> Vec<Link> {
    let from =
        |one: HostId| hosts.iter().filter(move |two| one != **two).map(move |two| (one, *two));
    hosts.iter().copied().flat_map(from).collect()
}

/// The links on which `host` receives from `others`.
pub(super) fn towards(host: HostId, others: &[HostId]) -> Vec<Link> {
    others.iter().filter(|other| **other != host).map(|other| (*other, host)).collect()
}

/// The links on which `others` receive from `host`.
pub(super) fn from(host: HostId, others: &[HostId]) -> Vec<Link> {
    towards(host, others).into_iter().map(|(other, host)| (host, other)).collect()
}

/// All links between `host` and `others`.
pub(super) fn around(host: HostId, others: &[HostId]) -> Vec<Link> {
    let there = towards(host, others);
    there.iter().flat_map(|(from, to)| [(*from, *to), (*to, *from)]).collect()
}

/// The links that a partition of this kind cuts. `host` is the affected node, if there is a single
/// one.
pub(super) fn cut(
    kind: FaultKind,
    hosts: &[HostId],
    host: HostId,
    random: &mut Random,
) -> Vec<Link> {
    let mut links = links(hosts);
    match kind {
        FaultKind::CutOneWay => return random.pick(&links).copied().into_iter().collect(),
        FaultKind::Deafen => {
            let hears = random.one_in(2);
            links.retain(|(from, to)| if hears { *from == host } else { *to == host });
        }
        FaultKind::Split | FaultKind::Bridge => {
            let bridge = (kind == FaultKind::Bridge).then_some(host);
            let left: Vec<HostId> = hosts.iter().copied().filter(|_| random.one_in(2)).collect();
            links.retain(|(from, to)| {
                let crosses = left.contains(from) != left.contains(to);
                crosses && Some(*from) != bridge && Some(*to) != bridge
            });
        }
        FaultKind::Ring => {
            let place = |host: &HostId| hosts.iter().position(|it| it == host).unwrap_or(0);
            let last = hosts.len().saturating_sub(1);
            links.retain(|(from, to)| {
                let apart = place(from).abs_diff(place(to));
                apart != 1 && apart != last
            });
        }
        FaultKind::CutAtRandom => links.retain(|_| random.one_in(2)),
        _ => links.retain(|(from, to)| *from == host || *to == host),
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(kind: FaultKind) -> Vec<Link> {
        let hosts: Vec<HostId> = (1..=5).map(HostId).collect();
        cut(kind, &hosts, HostId(2), &mut Random::new(3, "shape"))
    }

    #[test]
    fn ring_leaves_each_node_two_neighbours() {
        let cut = shape(FaultKind::Ring);
        assert_eq!(cut.len(), 10);
        assert!(!cut.contains(&(HostId(1), HostId(2))) && !cut.contains(&(HostId(5), HostId(1))));
    }

    #[test]
    fn bridge_node_keeps_all_its_links() {
        let cut = shape(FaultKind::Bridge);
        assert!(cut.iter().all(|(from, to)| *from != HostId(2) && *to != HostId(2)));
    }

    #[test]
    fn a_deaf_host_has_its_links_cut_in_one_direction() {
        let cut = shape(FaultKind::Deafen);
        assert_eq!(cut.len(), 4);
        assert!(cut.iter().all(|(from, to)| !cut.contains(&(*to, *from))));
    }

    #[test]
    fn an_isolated_host_has_its_links_cut_in_both_directions() {
        assert_eq!(shape(FaultKind::Isolate).len(), 8);
    }
}
