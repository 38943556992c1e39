//! Tests that no acknowledged element is lost or delivered twice while workers, which are never
//! paused, pop through node deaths, partitions, outages and their own disconnections.

mod directed;
mod workers;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::versioned::first;
use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_sim::check::Violation;
use quorate_sim::check::queue::{PushOutcome, QueueHistory, check};
use quorate_sim::resp::Frame;
use quorate_sim::world::{HostId, KillMode, Pause, SimTime, TrueClock};
use tokio::io::AsyncWriteExt as _;

use crate::growth_faults::{grow_under_faults, growable};
use crate::queues::Connection;
use crate::random::check_seeds;
use crate::sim::{Sim, is_not_applied};

const WORKERS_PER_NODE: u64 = 3;
const SECOND: Duration = Duration::from_secs(1);
/// The maximum time for committing a pop that a node forwarded just before it died.
const COMMIT_TIME_MAX: Duration = Duration::from_millis(20);
/// How long a leader delays an entry for a node that does not confirm its blocked client.
const PROBE_WAIT: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A node can't reach the other members for a while, but still reaches its clients.
    CutOff,
    /// A node's process is killed, which closes its connections.
    Killed,
    /// A node freezes and is killed later, so no connection closes at first.
    SilentDeath,
    /// Both followers freeze for this many seconds.
    Outage(u32),
    /// The cluster gains shards and nodes while processes are killed.
    Growth,
}

/// The state that the clients of one run share.
struct SharedState {
    fault: Fault,
    keys: [&'static str; 2],
    now: TrueClock,
    queues: RefCell<QueueHistory>,
    /// When each worker sent its latest pop, by node and worker. A worker that has stopped is
    /// absent.
    pops: RefCell<BTreeMap<(u64, u64), SimTime>>,
    /// The longest time that a push has recently taken.
    slowest_push: Cell<Duration>,
    is_over: Cell<bool>,
}

async fn produce(env: Env, addr: String, node: u64, run: Rc<SharedState>) {
    let mut connection = Connection::open(&env, &addr).await;
    for number in (0..).take_while(|_| !run.is_over.get()) {
        let element = format!("{node}.{number}");
        let queue = run.keys[usize::from(env.rng.below(2) == 1)];
        let sent_at = run.now.get();
        run.queues.borrow_mut().sent_at.insert(element.clone(), sent_at);
        run.queues.borrow_mut().pushed.insert(element.clone(), PushOutcome::Unknown);
        let pushed = match connection.ask(&["RPUSH", queue, &element]).await {
            Some(Frame::Int(_)) => PushOutcome::Done,
            Some(frame) if is_not_applied(&frame) => PushOutcome::Refused,
            Some(Frame::Error(_)) => PushOutcome::Unknown,
            Some(other) => panic!("{other:?}"),
            None => {
                connection = Connection::open(&env, &addr).await;
                PushOutcome::Unknown
            }
        };
        run.slowest_push.update(|slowest| slowest.max(run.now.get() - sent_at));
        run.queues.borrow_mut().pushed.insert(element, pushed);
        env.clock.sleep(Duration::from_millis(env.rng.below(40))).await;
    }
}

/// Sends a pop, and disconnects after `patience`. The worker reads until the node closes too, so a
/// reply that the node has written counts as delivered.
async fn pop(
    env: &Env,
    connection: &mut Connection,
    words: &[&str],
    patience: Duration,
) -> Option<Frame> {
    connection.send(words).await?;
    let timeout = async {
        env.clock.sleep(patience).await;
        None
    };
    if let Some(reply) = first(async { Some(connection.hear().await) }, timeout).await {
        return reply;
    }
    connection.stream.shutdown().await.ok()?;
    connection.hear().await
}

async fn work(env: Env, addr: String, worker: (u64, u64), run: Rc<SharedState>) {
    let mut connection = Connection::open(&env, &addr).await;
    let may_disconnect = matches!(run.fault, Fault::CutOff | Fault::Outage(_));
    while !run.is_over.get() {
        let [first, second] = run.keys;
        let words: &[&str] = match env.rng.below(4) {
            0 => &["BRPOP", second, first, "0.3"],
            1 => &["BLMPOP", "0.2", "2", first, second, "LEFT"],
            _ => &["BLPOP", first, second, "1.5"],
        };
        let patience = match may_disconnect && env.rng.below(2) == 0 {
            true => Duration::from_micros(env.rng.below(60_000)),
            false => 100 * SECOND,
        };
        run.pops.borrow_mut().insert(worker, run.now.get());
        match pop(&env, &mut connection, words, patience).await {
            Some(Frame::Array(reply)) => {
                let element = match &reply[1] {
                    Frame::Array(elements) => &elements[0],
                    element => element,
                };
                run.queues.borrow_mut().popped.push(text(element));
                // The job takes some time, so that elements also wait for workers.
                env.clock.sleep(Duration::from_millis(env.rng.below(60))).await;
            }
            Some(Frame::Nil) => {}
            // The worker does not record the error, because an error reply never justifies a lost
            // element.
            Some(Frame::Error(_)) => env.clock.sleep(SECOND / 10).await,
            Some(other) => panic!("{other:?}"),
            None => {
                if run.fault == Fault::Growth {
                    run.queues.borrow_mut().interrupted_at.push(run.now.get() + COMMIT_TIME_MAX);
                }
                connection = Connection::open(&env, &addr).await;
            }
        }
    }
    run.pops.borrow_mut().remove(&worker);
}

fn text(frame: &Frame) -> String {
    let Frame::Bulk(text) = frame else { panic!("{frame:?}") };
    text.clone()
}

/// Runs a client of `node` on a host of its own, and returns that host.
pub(crate) fn start<F: Future + 'static>(
    sim: &mut Sim,
    node: u64,
    client: impl FnOnce(Env, String) -> F,
) -> HostId {
    let addr = sim.cluster.addresses()[usize::try_from(node - 1).unwrap()].clone();
    let host = sim.world.add_host("a client of queues");
    sim.world.start(host, move |env| -> Task {
        let running = client(env, addr);
        Box::pin(async move {
            running.await;
            std::future::pending::<()>().await;
        })
    });
    host
}

fn others(node: u64) -> [u64; 2] {
    [node % 3 + 1, (node + 1) % 3 + 1]
}

/// Freezes both followers of the current leader.
fn stall_majority(sim: &mut Sim, duration: Duration) {
    for follower in others(sim.leader().unwrap()) {
        sim.world.pause(sim.host(follower), duration, Pause::Process);
    }
}

fn inject(sim: &mut Sim, run: &SharedState, hits_leader: bool) {
    sim.run_for(SECOND * 3 / 4);
    run.slowest_push.take();
    sim.run_for(SECOND / 4);
    sim.until("one leads", |sim| sim.leader().is_some());
    let leader = sim.leader().unwrap();
    let victim = if hits_leader { leader } else { leader % 3 + 1 };
    match run.fault {
        Fault::Outage(seconds) => {
            stall_majority(sim, seconds * SECOND);
            sim.run_for(seconds * SECOND);
        }
        Fault::CutOff => {
            others(victim).iter().for_each(|other| sim.cut_both_ways(victim, *other));
            sim.run_for(if hits_leader { SECOND } else { 4 * SECOND });
            others(victim).iter().for_each(|other| sim.heal_both_ways(victim, *other));
        }
        Fault::Killed | Fault::SilentDeath | Fault::Growth => {
            for (_, sent_at) in run.pops.borrow().range((victim, 0)..(victim + 1, 0)) {
                // The victim's last pop or confirmation of a blocked client waits for the leader's
                // next entry, as a push does, and for one unanswered probe. Later pushes can join
                // that entry.
                let processed_at = sim.world.now() + run.slowest_push.get() + PROBE_WAIT;
                let death = processed_at.max(*sent_at + COMMIT_TIME_MAX);
                run.queues.borrow_mut().interrupted_at.push(death);
            }
            if run.fault == Fault::SilentDeath {
                sim.world.pause(sim.host(victim), 2 * SECOND, Pause::Process);
                sim.run_for(SECOND);
            }
            sim.stop(victim, KillMode::Process);
            sim.run_for(SECOND);
            sim.start(victim);
        }
    }
}

/// Injects `fault` several times, and checks what became of the elements.
fn play(seed: u64, engine: EngineKind, shards: u16, fault: Fault) -> Vec<Violation> {
    let grows = fault == Fault::Growth;
    let mut sim = match grows {
        true => growable(seed, engine, shards, |_, _| ()),
        false => Sim::of_three(seed, engine, shards, |_, _| ()),
    };
    let keys = ["first", if shards == 0 && !grows { "second" } else { "{first}second" }];
    let (queues, pops, slowest_push, is_over) = Default::default();
    let run = Rc::new(SharedState {
        fault,
        keys,
        now: sim.world.clock(),
        queues,
        pops,
        slowest_push,
        is_over,
    });
    sim.look_at("first");
    for node in 1..=3 {
        start(&mut sim, node, |env, addr| produce(env, addr, node, Rc::clone(&run)));
        for worker in 0..WORKERS_PER_NODE {
            start(&mut sim, node, |env, addr| work(env, addr, (node, worker), Rc::clone(&run)));
        }
    }
    match fault {
        Fault::Growth => grow_under_faults(seed, &mut sim, |sim| sim, Sim::run_for),
        _ => (0..4).for_each(|round| inject(&mut sim, &run, round % 2 == 0)),
    }
    sim.run_for(2 * SECOND);
    run.is_over.set(true);
    sim.until("all workers have stopped", |_| run.pops.borrow().is_empty());
    sim.run_for(5 * SECOND);
    let mut queues = run.queues.take();
    for queue in keys {
        let (Frame::Array(left), _) = sim.ask(1, &["LRANGE", queue, "0", "-1"]) else { panic!() };
        queues.left.extend(left.iter().map(text));
    }
    assert!(queues.popped.len() > 50, "{} of {}", queues.popped.len(), queues.pushed.len());
    check(&queues)
}

#[test]
fn popped_elements_are_never_duplicated_and_lost_only_if_a_node_dies_mid_delivery() {
    let runs = [
        (EngineKind::Memory, 0, Fault::CutOff),
        (EngineKind::Disk, 2, Fault::CutOff),
        (EngineKind::Memory, 0, Fault::Killed),
        (EngineKind::Disk, 0, Fault::SilentDeath),
        (EngineKind::Memory, 2, Fault::SilentDeath),
        (EngineKind::Disk, 0, Fault::Outage(25)),
        (EngineKind::Memory, 2, Fault::Outage(6)),
        (EngineKind::Memory, 0, Fault::Growth),
    ];
    check_seeds(runs.len() as u64, |seed| {
        let run @ (engine, shards, fault) = runs[usize::try_from(seed).unwrap() % runs.len()];
        let violations = play(seed, engine, shards, fault);
        if violations.is_empty() { Ok(()) } else { Err(format!("{run:?}: {violations:?}")) }
    });
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_checker_finds_a_planted_violation_of_each_rule() {
    use quorate_consensus::planted::{PlantedBug, plant};

    for (bug, fault, evidence) in [
        (PlantedBug::PopsUnconfirmed, Fault::SilentDeath, "is lost"),
        (PlantedBug::PopTimesOutEarly, Fault::Outage(6), "is lost"),
        (PlantedBug::ElementNotReturned, Fault::CutOff, "is lost"),
        (PlantedBug::ElementReturnedTwice, Fault::CutOff, "is there twice"),
    ] {
        plant(Some(bug));
        let finds =
            |seed| format!("{:?}", play(seed, EngineKind::Memory, 0, fault)).contains(evidence);
        let is_found = (1..=10).any(finds);
        plant(None);
        assert!(is_found, "{bug:?}");
    }
}
