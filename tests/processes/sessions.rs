//! Runs the simulator's clients against real processes, and then applies the simulator's checks to
//! the recorded history. The clients use RESP and HTTP over real sockets, from one thread that
//! records the time and the reply of each request.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_env::tasks::Task;
use quorate_env::{Env, Rng};
use quorate_sim::check::tokens::{self, LossCauses};
use quorate_sim::check::{CheckResult, Violation, judge};
use quorate_sim::client::probe::{ProbeTargets, Progress, probe};
use quorate_sim::client::workload::session;
use quorate_sim::client::{ClientContext, ReadLevel, swarm, web};
use quorate_sim::world::TrueClock;
use tokio::runtime::Builder;
use tokio::task::LocalSet;

use crate::cluster::Cluster;
use crate::patience::{LONG, say, until};
use crate::seed::Random;

/// The time to wait for outstanding replies after the sessions are told to stop.
const LAST_REPLIES: Duration = Duration::from_secs(4);
/// After the last fault every node must serve within this time.
const LIVENESS: Duration = Duration::from_secs(60);
/// Enough sessions to conflict with each other, but few enough not to overload the machine.
const FEW: u32 = 4;
/// One in this many sessions uses HTTP. Its responses contain revisions, which also help to check
/// the other sessions' replies.
const WEB_EVERY: u32 = 3;
const LOOK: Duration = Duration::from_millis(20);

/// The clients' statistics, and the results of the checks.
#[derive(Debug)]
pub(crate) struct SessionReport {
    pub(crate) violations: Vec<Violation>,
    /// The number of key groups for which the linearizability search gave up.
    pub(crate) undecided: u64,
    /// The number of operations that were checked against the revisions in replies.
    pub(crate) placed: u64,
    /// The number of operations on the same keys whose position in the revision order is unknown.
    pub(crate) loose: u64,
    pub(crate) done: u64,
    pub(crate) not_applied: u64,
    pub(crate) unknown: u64,
    /// The number of completed requests from the swarm's command families.
    pub(crate) swarm_done: usize,
}

/// A set of running client sessions.
pub(crate) struct Sessions {
    stop: Arc<StopState>,
    thread: Option<JoinHandle<SessionReport>>,
}

/// The stop flag, the nodes that must be serving at that time, and the number of completed
/// operations.
#[derive(Default)]
struct StopState {
    said: AtomicBool,
    nodes: Mutex<Vec<String>>,
    done: AtomicU64,
}

struct SeededRng(Mutex<Random>);

impl Rng for SeededRng {
    fn next_u64(&self) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).next()
    }
}

impl Sessions {
    /// Starts `count` sessions in the caller's network namespace. `nodes` lists all current and
    /// future node addresses.
    pub(crate) fn start(nodes: Vec<String>, count: u32, seed: u64) -> Self {
        Self::start_with(nodes, count, seed, |clients| clients)
    }

    /// Like [`Self::start`], with the client settings that `configure` returns.
    pub(crate) fn start_with(
        nodes: Vec<String>,
        count: u32,
        seed: u64,
        configure: impl FnOnce(ClientContext) -> ClientContext + Send + 'static,
    ) -> Self {
        let stop: Arc<StopState> = Arc::default();
        let asked = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            LocalSet::new().block_on(&runtime, play(nodes, count, seed, configure, &asked))
        });
        Self { stop, thread: Some(thread) }
    }

    /// Starts a few sessions against all current nodes of `cluster`, including stopped nodes.
    pub(crate) fn on(cluster: &Cluster) -> Self {
        Self::start(cluster.addrs(), FEW, cluster.seed())
    }

    /// Runs [`Self::judged`] with every running node, and asserts that there are no violations.
    #[track_caller]
    pub(crate) fn prove(self, cluster: &Cluster) {
        until("the sessions complete enough operations to check", LONG, || match self.done() {
            done @ ..=20 => Err(format!("they completed {done}")),
            _ => Ok(()),
        });
        let addrs = cluster.running().into_iter().map(|node| cluster.addr(node).to_owned());
        let verdict = self.judged(addrs.collect());
        say(&format!(
            "the simulator's clients: {} operations done, {} not applied, {} unknown",
            verdict.done, verdict.not_applied, verdict.unknown
        ));
        let wrong: Vec<_> = verdict.violations.iter().map(ToString::to_string).collect();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        assert!(verdict.undecided <= 1, "{} groups of keys are undecided", verdict.undecided);
        assert!(verdict.done > 20, "nothing was done, so nothing was proved");
    }

    /// Operations done so far.
    pub(crate) fn done(&self) -> u64 {
        self.stop.done.load(Ordering::Acquire)
    }

    /// Stops the sessions, reads the final state through each of `nodes`, and runs the checks. All
    /// faults must have ended.
    pub(crate) fn judged(mut self, nodes: Vec<String>) -> SessionReport {
        *self.stop.nodes.lock().unwrap() = nodes;
        self.stop.said.store(true, Ordering::Release);
        let thread = self.thread.take().expect("it is judged once");
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.stop.said.store(true, Ordering::Release);
    }
}

async fn play(
    nodes: Vec<String>,
    count: u32,
    seed: u64,
    configure: impl FnOnce(ClientContext) -> ClientContext,
    stop: &StopState,
) -> SessionReport {
    let rng = Arc::new(SeededRng(Mutex::new(Random::new(seed))));
    let env = Env { rng, ..quorate_env::real::env() };
    let clients =
        configure(ClientContext::new(TrueClock::of_machine(Arc::clone(&env.clock)), nodes));
    let (at_work, swarming) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
    let start = |at_work: &Rc<Cell<u32>>, session: Task| {
        at_work.set(at_work.get() + 1);
        let at_work = Rc::clone(at_work);
        env.tasks.spawn(Box::pin(async move {
            session.await;
            at_work.set(at_work.get() - 1);
        }));
    };
    for number in 1..=count {
        // Some sessions use stale reads. None relies on clocks, because these tests pause
        // processes.
        let trust = if number % 4 == 3 { ReadLevel::Nobody } else { ReadLevel::Quorum };
        let (clients, window) = (clients.clone(), env.clone());
        start(&swarming, swarm::session(clients.clone(), env.clone()));
        start(
            &at_work,
            match number % WEB_EVERY {
                0 => web::session(clients, number, trust, window),
                _ => session(clients, number, trust, window),
            },
        );
    }
    while !stop.said.load(Ordering::Acquire) {
        let (done, ..) = clients.history.borrow().outcomes();
        stop.done.store(done, Ordering::Release);
        env.clock.sleep(LOOK).await;
    }
    clients.stopping.set(true);
    let deadline = env.clock.now() + LAST_REPLIES;
    while at_work.get() > 0 && env.clock.now() < deadline {
        env.clock.sleep(LOOK).await;
    }
    // A pop that is still blocked could take an element while the probe reads the queues.
    let deadline = env.clock.now() + LIVENESS;
    while swarming.get() > 0 && env.clock.now() < deadline {
        env.clock.sleep(LOOK).await;
    }
    let progress = Rc::new(Cell::new(Progress::default()));
    let roll = ProbeTargets::settled(stop.nodes.lock().unwrap().clone());
    env.tasks.spawn(probe(clients.clone(), roll, env.clone(), Rc::clone(&progress)));
    let deadline = env.clock.now() + LIVENESS;
    while !progress.get().done && env.clock.now() < deadline {
        env.clock.sleep(LOOK).await;
    }
    // Operations that are still in progress keep an unknown outcome.
    let history = clients.history.take();
    let mut judgement = judge(&history);
    // These clients cannot see which node has died, or which replies were written.
    let incidents = LossCauses { affect_all: true, ..LossCauses::default() };
    let ledger = clients.ledger.take();
    judgement.violations.extend(tokens::check(&ledger, &incidents));
    let swarm_done = ledger.records.iter().filter(|record| record.is_done()).count();
    if !progress.get().done {
        let evidence = format!("the probe is at {:?} after {LIVENESS:?}", progress.get());
        judgement.violations.push(Violation::new("live", evidence));
    }
    let (done, not_applied, unknown) = history.outcomes();
    let CheckResult { violations, undecided, placed, loose } = judgement;
    SessionReport { violations, undecided, placed, loose, done, not_applied, unknown, swarm_done }
}
