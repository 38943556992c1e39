//! Checks that, after the faults have ended, all administrative operations finish and every
//! acknowledged write is present and restorable.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::status::Wish;
use quorate_backup::archive::{self, Target};
use quorate_keyspace::snapshot::export;
use quorate_offline::archive::ReplayState;
use quorate_sim::resp::Frame;

use super::SECOND;
use super::fleet::TestCluster;
use crate::random::{Verdict, ensure};

/// Longer than the pause after a failed leadership transfer, and than the delay of any alarm.
const DEADLINE: Duration = Duration::from_secs(100);

/// Runs the cluster until `check` passes.
fn eventually(
    fleet: &mut TestCluster,
    interval: Duration,
    check: fn(&TestCluster) -> Verdict,
) -> Verdict {
    let deadline = fleet.sim.world.now() + DEADLINE;
    loop {
        fleet.run_for(interval);
        let violations = fleet.sim.cluster.watch().violations();
        ensure(violations.is_empty(), || format!("{violations:#?}"))?;
        match check(fleet) {
            Err(_) if fleet.sim.world.now() < deadline => {}
            verdict => return verdict,
        }
    }
}

/// Checks that every operation finishes, every group has the voters that the policy demands, and no
/// stray directory remains. All nodes are healthy at this point, so no reported obstacle justifies
/// an unfinished operation.
pub(super) fn converges(fleet: &mut TestCluster) -> Verdict {
    fleet.join_waiting_nodes();
    eventually(fleet, SECOND, has_converged)
        .map_err(|failure| format!("{failure}\n{}", describe_members(fleet)))?;
    fleet.pending_removals = 0;
    Ok(())
}

fn has_converged(fleet: &TestCluster) -> Verdict {
    let root = fleet.sim.status(fleet.sim.leader().ok_or("the root group has no leader")?);
    let nodes = BTreeSet::from_iter(fleet.nodes().into_iter().map(|number| fleet.address(number)));
    let members = BTreeSet::from_iter(root.members.iter().map(|member| member.addr.clone()));
    ensure(nodes == members, || format!("the nodes are {nodes:?}, the members {members:?}"))?;
    for member in &root.members {
        let is_settled = member.alive && !matches!(member.wish, Wish::Replaces(_));
        ensure(is_settled, || format!("the root group waits for {member:?}"))?;
    }
    // An interrupted removal can leave a learner, which the policy does not promote.
    let eligible = root.members.iter().filter(|member| member.wish == Wish::Vote).count();
    let wanted = root.policy.unwrap().voters.min(eligible);
    let voters = root.members.iter().filter(|member| member.voter).count();
    let watch = fleet.sim.cluster.watch();
    let placement = watch.layout().map(|layout| layout.placement.clone()).unwrap_or_default();
    // Without a placement, the policy never lowers the number of voters.
    ensure(voters == wanted || (voters > wanted && placement.is_empty()), || {
        format!("the root group has {voters} voters instead of {wanted}")
    })?;
    ensure(placement.iter().all(|names| names.len() == wanted), || {
        format!("the policy demands {wanted} voters, and the placement is {placement:?}")
    })?;
    let mut problems = [watch.differences(), watch.left_over(&fleet.sim.world)].concat();
    // Leaders are balanced slowly, and other tests check that.
    problems.retain(|problem| problem.property != "leads");
    ensure(problems.is_empty(), || format!("{problems:?}"))
}

/// One line for each running member of each group. Voters are marked with `*`.
fn describe_members(fleet: &TestCluster) -> String {
    let mut text = String::new();
    for (_, group, node) in fleet.sim.cluster.watch().members() {
        let status = node.status();
        let (id, number, role, term) = (status.id, status.node, status.role, status.term);
        write!(text, "{id} in group {group}: node {number}, {role:?}, term {term}, knows").unwrap();
        for member in status.members {
            let vote = if member.voter { "*" } else { "" };
            write!(text, " {}={}{vote}", member.node, member.peer_addr).unwrap();
        }
        text.push('\n');
    }
    text
}

/// No group has replaced a voter by first adding one. An additional voter raises the quorum while
/// the failed voter still counts.
pub(super) fn swapped_voters(fleet: &TestCluster) -> Verdict {
    let (most, wanted) = (fleet.sim.cluster.watch().most_voters(), fleet.most_voters_wanted);
    ensure(most <= wanted, || format!("a group had {most} voters, and the policy wants {wanted}"))
}

pub(super) fn keeps_acknowledged_writes(fleet: &mut TestCluster) -> Verdict {
    fleet.shared.stops_writing.set(true);
    fleet.run_for(SECOND);
    let keys = fleet.shared.acknowledged.borrow().clone();
    ensure(keys.len() > 50, || format!("only {} writes were acknowledged", keys.len()))?;
    let words = Vec::from_iter(["EXISTS"].into_iter().chain(keys.iter().map(String::as_str)));
    let address = fleet.address(fleet.running()[0]);
    let (found, _) = fleet.sim.ask_at(&address, &[&words]).remove(0);
    let expected = Frame::Int(keys.len().try_into().unwrap());
    ensure(found == expected, || format!("{found:?} of {} acknowledged keys exist", keys.len()))
}

/// Every acknowledged write can be restored. Only if some nodes have no backup location may an
/// alarm report the problem instead.
pub(super) fn restores_or_raises_alarm(fleet: &mut TestCluster) -> Verdict {
    eventually(fleet, 10 * SECOND, |fleet| {
        let members = fleet.sim.cluster.watch().members();
        let mut alarms = members.iter().flat_map(|(.., node)| node.status().alarms);
        if !fleet.all_archive && alarms.any(|alarm| alarm.kind.affects() == "backups") {
            return Ok(());
        }
        let restored = restore(fleet)?;
        let keys = fleet.shared.acknowledged.borrow();
        let missing = keys.iter().filter(|key| !restored.contains(*key)).count();
        ensure(missing == 0, || format!("a restore lacks {missing} of {} writes", keys.len()))
    })
}

/// Returns the records of all groups at the end of the archive, as text.
fn restore(fleet: &TestCluster) -> Result<String, String> {
    let mut records = Vec::new();
    let mut take = |replay: &ReplayState| {
        let mut append = |bytes: &[u8]| {
            records.extend_from_slice(bytes);
            ControlFlow::Continue(())
        };
        export(&*replay.keyspace().view(), &mut append).map(drop).map_err(std::io::Error::other)
    };
    let cluster = fleet.sim.status(fleet.running()[0]).cluster;
    archive::state_at(&fleet.location, (&cluster, Target::End), None, &mut take, &mut |_| ())
        .map_err(|error| format!("the restore fails: {error}"))?;
    Ok(String::from_utf8_lossy(&records).into_owned())
}
