//! Tests that an idle node's traffic and the cost of a command do not grow with the cluster, given
//! the same number of replicas per node. `bench/README.md` lists the measurements.
#![allow(clippy::print_stdout, reason = "the figures are for the manual")]

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_env::tasks::Task;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;
use quorate_sim::shards::tags_of;

use crate::healing::{in_zones, join, order};
use crate::queues::Connection;
use crate::sim::{Sim, ok};

const IDLE_SECONDS: u64 = 10;
const COMMANDS: u64 = 1_000;

/// The numbers of socket writes, bytes written, and task polls.
type IoCounts = [u64; 3];

#[derive(Debug)]
struct Costs {
    /// The mean cost per second of the nodes that do not vote in the root group. `of_leader` is the
    /// cost of the root group's leader. In both fields, the poll count is the mean of all nodes.
    idle: IoCounts,
    of_leader: IoCounts,
    /// The total cost of a thousand `SET` commands, across all nodes.
    set: IoCounts,
    get: IoCounts,
}

/// Creates a cluster of `machines` nodes with two shard replicas each.
fn of_size(machines: u64) -> Sim {
    let shards = u16::try_from(machines * 2 / 3).unwrap();
    let look = move |spec: &mut NodeSpec| spec.shards = shards;
    let mut sim = in_zones(1, machines - 3, look, |_, config| {
        // Use the settings of `quorate serve`, identically on all nodes.
        (config.scrub_every, config.io_threads) = (Duration::from_hours(24), 0);
        (config.segment_bytes, config.snapshot_log_bytes) = (16 << 20, 64 << 20);
    });
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    assert!(matches!(order(&mut sim, "BALANCE"), Frame::Array(_)));
    for number in 4..=machines {
        join(&mut sim, number);
        sim.until("it reports", |sim| sim.node(1).table().loads.len() as u64 == number);
        sim.world.forget_steps();
    }
    assert!(matches!(order(&mut sim, "BALANCE"), Frame::Array(_)));
    sim.run_for(Duration::from_secs(5));
    sim.until_shards_follow();
    // Wait until the connections that were opened for the moves have closed.
    sim.run_for(Duration::from_secs(5));
    sim.world.forget_steps();
    sim
}

/// Returns the counts of each node during `work`. The poll count is the total of all nodes.
fn count(sim: &mut Sim, work: impl FnOnce(&mut Sim)) -> Vec<IoCounts> {
    let counts = |sim: &Sim| {
        let (wire, polls) = (sim.world.wire(), sim.world.all_polls());
        let of = |host| [wire.writes_of(host), wire.bytes_of(host), polls];
        Vec::from_iter(sim.cluster.hosts().into_iter().map(of))
    };
    let before = counts(sim);
    work(sim);
    let less = |(after, before): (IoCounts, IoCounts)| [0, 1, 2].map(|at| after[at] - before[at]);
    counts(sim).into_iter().zip(before).map(less).collect()
}

fn sum(all: &[IoCounts]) -> IoCounts {
    let of = |at: usize| all.iter().map(|counts| counts[at]).sum();
    [of(0), of(1), all[0][2]]
}

/// Sends commands sequentially to a node without a replica of their shard. Returns their cost in
/// excess of `idle`, which is the whole cluster's idle cost in [`IDLE_SECONDS`].
fn cost_of(sim: &mut Sim, name: &'static str, idle: IoCounts) -> IoCounts {
    let layout = sim.cluster.watch().layout().unwrap();
    let (key, voters) = (tags_of(&layout.map).remove(0), ShardId::FIRST.pick(&layout.placement));
    let mut machines = sim.cluster.hosts().into_iter().zip(sim.cluster.staying());
    let (host, (_, addr)) = machines.rfind(|(_, (it, _))| !voters.unwrap().contains(it)).unwrap();
    // An existing link to the shard may end at a follower, which forwards commands, so break those
    // links. A new link goes to the leader only if the leader's node is reachable at that moment,
    // so keep the connections to that node.
    for (other, group, member) in sim.cluster.watch().members() {
        if group == ShardId::FIRST && member.status().role != Role::Leader {
            sim.world.wire().break_between(host, other);
        }
    }
    sim.run_for(Duration::from_secs(3));
    assert_eq!(sim.ask_at(&addr, &[&["SET", &key, "v"]])[0].0, ok());
    let (host, done, began) =
        (sim.world.add_host("counter"), Rc::new(Cell::new(0)), sim.world.now());
    let counted = Rc::clone(&done);
    sim.world.start(host, move |env| -> Task {
        Box::pin(async move {
            let mut connection = Connection::open(&env, &addr).await;
            let words = [name, &key, "v"];
            for _ in 0..COMMANDS {
                let reply = connection.ask(&words[..if name == "SET" { 3 } else { 2 }]).await;
                assert!(matches!(reply, Some(Frame::Simple(_) | Frame::Bulk(_))), "{reply:?}");
                counted.set(counted.get() + 1);
            }
            std::future::pending::<()>().await;
        })
    });
    let all = sum(&count(sim, |sim| sim.until("the replies", |_| done.get() == COMMANDS)));
    let ms = u64::try_from((sim.world.now() - began).as_millis()).unwrap();
    [0, 1, 2].map(|at| all[at] - idle[at] * ms / (1_000 * IDLE_SECONDS))
}

fn costs(machines: u64) -> Costs {
    let mut sim = of_size(machines);
    let each = count(&mut sim, |sim| sim.run_for(Duration::from_secs(IDLE_SECONDS)));
    let leader = sim.leader().unwrap();
    let rows = sim.status(leader).members;
    let is_spare =
        |number: &usize| rows.iter().any(|it| it.id == format!("n{number}") && !it.voter);
    let spares = Vec::from_iter((1..=each.len()).filter(is_spare).map(|number| each[number - 1]));
    let mean = |all: &[IoCounts]| {
        let ([writes, bytes, polls], count) = (sum(all), all.len() as u64);
        [writes / count, bytes / count, polls / machines].map(|it| it / IDLE_SECONDS)
    };
    let of_leader = mean(&[each[usize::try_from(leader - 1).unwrap()]]);
    let [set, get] = ["SET", "GET"].map(|name| cost_of(&mut sim, name, sum(&each)));
    let costs = Costs { idle: mean(&spares), of_leader, set, get };
    println!("{machines} machines: {costs:?}");
    costs
}

#[test]
fn an_idle_machine_and_a_command_cost_no_more_in_a_larger_cluster() {
    let is_all = std::env::var_os("QUORATE_TEST_ALL").is_some();
    let (small, sizes) = (costs(6), if is_all { &[12, 30][..] } else { &[12] });
    // Allow 20% more, because nodes lead different numbers of shards and messages randomly share
    // writes.
    let is_like = |large: u64, small: u64| large <= small + small / 5;
    for large in sizes.iter().copied().map(costs) {
        let pairs =
            [0, 1, 2].map(|at| [(large.set[at], small.set[at]), (large.get[at], small.get[at])]);
        let mut all = pairs.into_iter().flatten().chain([(large.idle[0], small.idle[0])]);
        assert!(all.all(|(large, small)| is_like(large, small)), "{small:?} and {large:?}");
        assert!(is_like(large.idle[1], small.idle[1]), "{small:?} and {large:?}");
        assert!(large.of_leader[0] > small.of_leader[0], "the count sees what does grow");
    }
}
