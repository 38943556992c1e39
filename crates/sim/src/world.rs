//! Simulates hosts on one thread and in virtual time, deterministically from one seed.
//!
//! Each host in a [`World`] runs at most one process at a time, and a process can access only its
//! [`Env`]. Events run in time order, and the seed chooses among tasks that are ready at the same
//! time. The world does not know what a process does. Faults such as kills, pauses and partitions
//! take effect between two steps, never during a poll. The only exception is a power failure at a
//! chosen disk operation.

mod clock;
pub mod disk;
mod executor;
pub mod host;
mod lane_queue;
mod lock;
mod logs;
pub mod net;
mod overlap;
pub mod rng;
mod shared;
pub(crate) mod tasks;
#[cfg(test)]
mod tests;
pub mod time;
mod timeline;
pub mod trace;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_env::tasks::Task;
use quorate_env::{Clock, Env, Mono};

pub use self::clock::EPOCH_MS;
use self::clock::SimClock;
pub use self::disk::DiskControl;
use self::disk::SimDisk;
use self::executor::{Executor, PollResult, panic_message};
use self::host::Incarnation;
pub use self::host::{ExitReason, HostId, KillMode, Pause};
use self::lane_queue::LaneQueue;
use self::lock::lock;
pub use self::logs::LogCollector;
use self::net::{NetControl, SimNet};
pub use self::rng::Random;
use self::rng::SimRng;
use self::shared::WorldState;
use self::tasks::{SimTasks, take_spawned};
pub use self::time::SimTime;
use self::timeline::Event;
pub use self::trace::TraceMode;

/// The simulated time that each poll takes, so that time advances even in a loop that only yields.
const POLL_COST: Duration = Duration::from_nanos(500);

/// A handle that reads the true simulated time from inside a task. It is for the clients' history,
/// not for nodes.
#[derive(Clone)]
pub struct TrueClock(TimeSource);

#[derive(Clone)]
enum TimeSource {
    World(Arc<WorldState>),
    Machine { clock: Arc<dyn Clock>, since: Mono },
}

impl TrueClock {
    /// Creates a handle that measures real time from this call, for clients of real processes. It
    /// counts no branches and records no trace.
    pub fn of_machine(clock: Arc<dyn Clock>) -> Self {
        let since = clock.now();
        Self(TimeSource::Machine { clock, since })
    }

    /// Returns the true simulated time.
    pub fn get(&self) -> SimTime {
        match &self.0 {
            TimeSource::World(shared) => shared.now(),
            TimeSource::Machine { clock, since } => SimTime::ZERO + clock.now().since(*since),
        }
    }

    /// Counts a reached branch for the coverage report.
    pub fn count(&self, branch: &str) {
        if let TimeSource::World(shared) = &self.0 {
            shared.count(branch);
        }
    }

    /// Records the bytes that are written to `addr` from now on. See [`World::take_written`].
    pub fn record_bytes_to(&self, addr: &str) {
        if let TimeSource::World(shared) = &self.0 {
            lock(&shared.written).entry(addr.to_owned()).or_default();
        }
    }

    /// Adds a line about the running host to the trace.
    pub fn tell(&self, what: &str) {
        if let TimeSource::World(shared) = &self.0 {
            let host = *lock(&shared.current);
            lock(&shared.trace).log(self.get(), host, what);
        }
    }
}

impl fmt::Debug for TrueClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TrueClock({})", self.get())
    }
}

/// The number of polls without an idle moment after which the running host is considered to be in
/// an endless loop.
const POLLS_MAX: u64 = 200_000;

/// The number of events and polls after which a run stops. A one-minute run needs tens of
/// thousands, but a run in which each message causes two more would never end.
const STEPS_MAX: u64 = 3_000_000;
const _: () = assert!(POLLS_MAX < STEPS_MAX);

struct HostState {
    name: String,
    incarnations: u64,
    /// The running process.
    life: Option<Arc<Incarnation>>,
    /// When the last process ended.
    died_at: Option<SimTime>,
    paused: Option<(SimTime, Pause)>,
    /// The worker threads whose jobs became due during a pause.
    parked: Vec<Arc<LaneQueue>>,
}

impl HostState {
    fn runs_tasks(&self) -> bool {
        let is_blocked = |life: &Arc<Incarnation>| life.is_blocked.load(Ordering::Relaxed);
        self.paused.is_none() && !self.life.as_ref().is_some_and(is_blocked)
    }
}

/// The simulated hosts, with their clocks, disks, network and tasks.
pub struct World {
    shared: Arc<WorldState>,
    executor: Executor,
    machines: BTreeMap<HostId, HostState>,
    /// The number of polls since all tasks were last idle.
    polls: u64,
    /// Events and polls so far.
    steps: u64,
    /// Polls so far.
    all_polls: u64,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "World(seed {}, at {})", self.shared.seed, self.now())
    }
}

impl World {
    /// An empty world.
    pub fn new(seed: u64, recording: TraceMode) -> Self {
        let shared = Arc::new(WorldState::new(seed, recording));
        let executor = Executor::new(seed, Arc::clone(&shared.ready));
        Self { shared, executor, machines: BTreeMap::new(), polls: 0, steps: 0, all_polls: 0 }
    }

    /// Adds a machine without a process. Others reach it by `name`.
    pub fn add_host(&mut self, name: &str) -> HostId {
        let number = u16::try_from(self.machines.len() + 1).unwrap_or(u16::MAX);
        let host = HostId(number);
        lock(&self.shared.clocks).add(host);
        lock(&self.shared.disks).add(host);
        lock(&self.shared.wire).add(host, name);
        self.shared.event(Some(host), format_args!("is {name}"));
        let machine = HostState {
            name: name.to_owned(),
            incarnations: 0,
            life: None,
            died_at: None,
            paused: None,
            parked: Vec::new(),
        };
        self.machines.insert(host, machine);
        host
    }

    /// The host's name.
    pub fn name(&self, host: HostId) -> &str {
        self.machines.get(&host).map_or("nobody", |machine| &machine.name)
    }

    /// The true time of the world.
    pub fn now(&self) -> SimTime {
        self.shared.now()
    }

    /// Returns a handle that reads the true simulated time.
    pub fn clock(&self) -> TrueClock {
        TrueClock(TimeSource::World(Arc::clone(&self.shared)))
    }

    /// Returns the seed's random number stream for `label`, for the code that controls the
    /// simulation.
    pub fn random(&self, label: &str) -> Random {
        Random::new(self.shared.seed, label)
    }

    /// True while a process runs on `host`.
    pub fn is_up(&self, host: HostId) -> bool {
        self.machines.get(&host).is_some_and(|machine| machine.life.is_some())
    }

    /// When the last process on `host` ended, if any has.
    pub fn died_at(&self, host: HostId) -> Option<SimTime> {
        self.machines.get(&host)?.died_at
    }

    /// Adds a random delay to each job of the named worker threads, on all hosts. Each name is
    /// paired with its maximum delay.
    pub fn set_slow_lanes(&self, lanes: Vec<(&'static str, Duration)>) {
        *lock(&self.shared.slow_lanes) = lanes;
    }

    /// The bytes that were written to each address of [`TrueClock::record_bytes_to`], even if
    /// nobody has read them.
    pub fn take_written(&self) -> BTreeMap<String, Vec<u8>> {
        std::mem::take(&mut *lock(&self.shared.written))
    }

    /// The environment of the process on `host`, for tests that use it from outside.
    pub fn env(&self, host: HostId) -> Option<Env> {
        let life = self.machines.get(&host)?.life.as_ref()?;
        Some(self.env_of(life))
    }

    fn env_of(&self, life: &Arc<Incarnation>) -> Env {
        let (shared, life) = (&self.shared, life);
        Env {
            clock: Arc::new(SimClock { shared: Arc::clone(shared), life: Arc::clone(life) }),
            rng: Arc::new(SimRng::new(shared.seed, life)),
            net: Arc::new(SimNet { shared: Arc::clone(shared), life: Arc::clone(life) }),
            disk: Arc::new(SimDisk { shared: Arc::clone(shared), life: Arc::clone(life) }),
            tasks: Arc::new(SimTasks { shared: Arc::clone(shared), life: Arc::clone(life) }),
        }
    }

    /// Starts a process on `host`. `main` returns its main task. A running process is killed first.
    /// When the main task returns, the process has ended.
    pub fn start(&mut self, host: HostId, main: impl FnOnce(Env) -> Task) {
        self.kill(host, KillMode::Process);
        let Some(machine) = self.machines.get_mut(&host) else { return };
        machine.incarnations += 1;
        let life = Arc::new(Incarnation::new(host, machine.incarnations));
        machine.life = Some(Arc::clone(&life));
        let timers = {
            let mut clocks = lock(&self.shared.clocks);
            clocks.restart(host, &mut lock(&self.shared.timeline))
        };
        drop(timers);
        self.shared.host_up(host);
        self.shared.event(Some(host), format_args!("start {}", life.incarnation));
        let env = self.env_of(&life);
        *lock(&self.shared.current) = Some(host);
        let made = catch_unwind(AssertUnwindSafe(|| main(env)));
        *lock(&self.shared.current) = None;
        match made {
            Ok(task) => self.executor.add(life, task, true),
            Err(payload) => self.end(&life, ExitReason::Panicked(panic_message(&*payload))),
        }
        self.take_spawned();
    }

    /// Kills the process on `host`, dropping its tasks and the jobs of its worker threads. `how`
    /// determines how its connections break, and `KillMode::Power` also loses unsynced data.
    pub fn kill(&mut self, host: HostId, how: KillMode) {
        let Some(life) = self.machines.get_mut(&host).and_then(|machine| machine.life.take())
        else {
            return;
        };
        self.shared.event(Some(host), format_args!("kill {how:?}"));
        self.tear_down(&life, how);
    }

    /// Cuts the power of `host`. Even if no process runs, an earlier process's unsynced data is
    /// lost.
    pub fn power_off(&mut self, host: HostId) {
        if self.is_up(host) {
            self.kill(host, KillMode::Power);
        } else {
            self.shared.power_failed(host);
        }
    }

    fn tear_down(&mut self, life: &Arc<Incarnation>, how: KillMode) {
        life.end();
        let host = life.host;
        if let Some(machine) = self.machines.get_mut(&host) {
            machine.died_at = Some(self.shared.now());
        }
        self.unpause(host);
        if how == KillMode::Power {
            self.shared.power_failed(host);
        }
        lock(&self.shared.disks).release_locks(host);
        self.shared.host_down(host, how);
        let timers = {
            let mut clocks = lock(&self.shared.clocks);
            clocks.restart(host, &mut lock(&self.shared.timeline))
        };
        drop(timers);
        // This runs the process's destructors, whose calls to the environment are all refused.
        let tasks = self.executor.take(host);
        if catch_unwind(AssertUnwindSafe(|| drop(tasks))).is_err() {
            self.shared.event(Some(host), format_args!("a destructor panicked"));
        }
        self.take_spawned();
    }

    /// Pauses `host` for `duration`, unless it is already paused for longer. Its network stack
    /// keeps working, because the kernel still responds.
    pub fn pause(&mut self, host: HostId, duration: Duration, what: Pause) {
        let until = self.now() + duration;
        let paused = self.machines.get(&host).and_then(|machine| machine.paused);
        if paused.is_some_and(|(end, _)| end >= until) {
            return;
        }
        self.shared.event(Some(host), format_args!("pause {what:?} until {until}"));
        self.unpause(host);
        if let Some(machine) = self.machines.get_mut(&host) {
            machine.paused = Some((until, what));
            self.shared.freeze_clock(host, what);
            self.shared.schedule(duration, Event::Resume(host));
        }
    }

    /// Pauses all running hosts for `duration`. Their clocks keep running, unless a longer pause
    /// has already stopped them.
    pub fn rest(&mut self, duration: Duration) {
        let running = self.machines.iter().filter(|(_, machine)| machine.life.is_some());
        for host in running.map(|(host, _)| *host).collect::<Vec<_>>() {
            self.pause(host, duration, Pause::Process);
        }
    }

    /// Ends a pause.
    pub fn resume(&mut self, host: HostId) {
        self.unpause(host);
    }

    fn unpause(&mut self, host: HostId) {
        if let Some(machine) = self.machines.get_mut(&host)
            && machine.paused.take().is_some()
        {
            let parked = std::mem::take(&mut machine.parked);
            self.shared.unfreeze_clock(host);
            for lane in parked {
                self.shared.schedule(POLL_COST, Event::Job(lane));
            }
        }
    }

    /// Returns the next process that has ended without being killed, and how it ended.
    pub fn take_ending(&mut self) -> Option<(HostId, ExitReason)> {
        lock(&self.shared.endings).pop_front()
    }

    /// Runs the simulation until `until`, and returns true. Returns false early if a process ends
    /// without being killed.
    pub fn run_until(&mut self, until: SimTime) -> bool {
        self.run_until_or(until, || false)
    }

    /// Like `run_until`, but also stops when `noticed` returns true. `noticed` is called after each
    /// event and each poll.
    pub fn run_until_or(&mut self, until: SimTime, noticed: impl Fn() -> bool) -> bool {
        while lock(&self.shared.endings).is_empty() && !noticed() {
            if !self.step(until) {
                self.shared.advance_to(until);
                return true;
            }
        }
        false
    }

    /// Returns true if the run has reached its step limit. Time still advances, but no events or
    /// tasks run.
    pub fn is_exhausted(&self) -> bool {
        self.steps >= STEPS_MAX
    }

    /// Resets the step count, for a run that is meant to exceed the normal limit.
    pub fn forget_steps(&mut self) {
        self.steps = 0;
    }

    /// Events and polls so far.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// How often a task was polled so far.
    pub fn all_polls(&self) -> u64 {
        self.all_polls
    }

    /// As [`World::run_until`], for `duration` from now on.
    pub fn run_for(&mut self, duration: Duration) -> bool {
        self.run_until(self.now() + duration)
    }

    /// Processes one event or poll. Returns false if nothing is due by `until`.
    fn step(&mut self, until: SimTime) -> bool {
        if self.now() > until || self.is_exhausted() {
            return false;
        }
        self.steps += 1;
        let due = lock(&self.shared.timeline).pop_due(self.now());
        if let Some(event) = due {
            self.happen(event);
            return true;
        }
        let machines = &self.machines;
        let runs = |host| machines.get(&host).is_some_and(HostState::runs_tasks);
        if let Some((task, host)) = self.executor.pick(runs) {
            lock(&self.shared.trace).count(task);
            self.polls += 1;
            self.all_polls += 1;
            self.poll(task, host);
            self.shared.advance_to(self.now() + POLL_COST);
            if self.polls > POLLS_MAX {
                self.end_spinning(host);
            }
            return true;
        }
        self.polls = 0;
        let next = lock(&self.shared.timeline).next_at().filter(|at| *at <= until);
        next.is_some_and(|at| {
            self.shared.advance_to(at);
            true
        })
    }

    fn poll(&mut self, task: u64, host: HostId) {
        *lock(&self.shared.current) = Some(host);
        let polled = self.executor.poll(task);
        *lock(&self.shared.current) = None;
        match polled {
            PollResult::Waits | PollResult::Done { main: false, .. } => {}
            PollResult::Done { life, main: true } => self.end(&life, ExitReason::Exited),
            PollResult::Panicked { life, message } => {
                self.end(&life, ExitReason::Panicked(message));
            }
        }
        self.take_spawned();
        self.end_powerless(host);
    }

    fn take_spawned(&mut self) {
        // Dropping a task may start another one.
        loop {
            let spawned = take_spawned(&self.shared);
            if spawned.is_empty() {
                return;
            }
            for it in spawned {
                if !it.life.is_dead() {
                    self.executor.add(it.life, it.task, false);
                }
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Timers(host) => {
                let due = {
                    let mut clocks = lock(&self.shared.clocks);
                    clocks.due(host, self.now(), &mut lock(&self.shared.timeline))
                };
                due.into_iter().for_each(std::task::Waker::wake);
            }
            Event::Job(lane) => self.run_job(&lane),
            Event::Resume(host) => {
                let paused = self.machines.get(&host).and_then(|machine| machine.paused);
                if paused.is_some_and(|(until, _)| until <= self.now()) {
                    self.shared.event(Some(host), format_args!("resume"));
                    self.unpause(host);
                }
            }
            Event::Wire(event) => self.shared.wire_event(event),
        }
    }

    fn run_job(&mut self, lane: &Arc<LaneQueue>) {
        let host = lane.life.host;
        if let Some(machine) = self.machines.get_mut(&host).filter(|it| it.paused.is_some()) {
            return machine.parked.push(Arc::clone(lane));
        }
        let Some(job) = lane.next() else { return };
        self.shared.count(&lane.branch);
        self.shared.detail(Some(host), format_args!("job {}", lane.name));
        *lock(&self.shared.current) = Some(host);
        let done = catch_unwind(AssertUnwindSafe(job));
        *lock(&self.shared.current) = None;
        if let Err(payload) = done {
            self.end(&lane.life, ExitReason::Panicked(panic_message(&*payload)));
        }
        self.take_spawned();
        self.end_powerless(host);
        if lane.goes_on() {
            self.shared.schedule_job(lane);
        }
    }

    /// Cleans up after a process that has exited or panicked.
    fn end(&mut self, life: &Arc<Incarnation>, ending: ExitReason) {
        if life.is_dead() {
            return;
        }
        self.shared.event(Some(life.host), format_args!("ended: {ending:?}"));
        lock(&self.shared.endings).push_back((life.host, ending));
        if let Some(machine) = self.machines.get_mut(&life.host) {
            machine.life = None;
        }
        self.tear_down(life, KillMode::Process);
    }

    fn end_spinning(&mut self, host: HostId) {
        self.polls = 0;
        let life = self.machines.get(&host).and_then(|machine| machine.life.clone());
        if let Some(life) = life {
            self.end(&life, ExitReason::Panicked("it never waits for anything".to_owned()));
        }
    }

    /// Ends the process on `host` if the power failed during the last step. The disk has then
    /// already lost its unsynced data.
    fn end_powerless(&mut self, host: HostId) {
        if !lock(&self.shared.disks).take_power_failure(host) {
            return;
        }
        let Some(life) = self.machines.get_mut(&host).and_then(|it| it.life.take()) else { return };
        self.shared.event(Some(host), format_args!("ended: power failed"));
        lock(&self.shared.endings).push_back((host, ExitReason::PowerFailed));
        self.tear_down(&life, KillMode::Power);
    }

    /// Returns a handle for injecting network faults.
    pub fn wire(&self) -> NetControl<'_> {
        NetControl::new(&self.shared)
    }

    /// Returns a handle for inspecting the disk of `host` and injecting faults into it.
    pub fn disk(&self, host: HostId) -> DiskControl<'_> {
        DiskControl::new(&self.shared, host)
    }

    /// Makes the clocks of `host` run faster by `ppm` parts per million. At -1,000,000 they stop.
    pub fn set_clock_rate(&self, host: HostId, ppm: i64) {
        self.shared.event(Some(host), format_args!("clock rate {ppm} ppm"));
        self.shared.bend_clock(host, ppm);
    }

    /// Ends the effect of one call of [`World::set_clock_rate`] with the same `ppm`.
    pub fn take_clock_rate_back(&self, host: HostId, ppm: i64) {
        self.shared.event(Some(host), format_args!("clock rate no longer {ppm} ppm"));
        self.shared.unbend_clock(host, ppm);
    }

    /// Makes `host`'s wall clock jump.
    pub fn jump_clock(&self, host: HostId, ms: i64) {
        self.shared.event(Some(host), format_args!("wall clock jumps {ms} ms"));
        self.shared.jump_wall(host, ms);
    }

    /// Ends the effect of one call of [`World::jump_clock`] with the same `ms`.
    pub fn take_clock_jump_back(&self, host: HostId, ms: i64) {
        self.shared.event(Some(host), format_args!("wall clock jumps {ms} ms back"));
        self.shared.unjump_wall(host, ms);
    }

    /// Corrects the wall clock of `host`, and its rate.
    pub fn set_clock_right(&self, host: HostId) {
        self.shared.set_clock_right(host);
    }

    /// Adds a line to the trace.
    pub fn note(&self, host: Option<HostId>, what: &str) {
        self.shared.event(host, format_args!("{what}"));
    }

    /// Returns the number of log messages and counted branches so far that contain `words`.
    pub fn times_said(&self, words: &str) -> u64 {
        let said = lock(&self.shared.said);
        said.iter().filter(|(text, _)| text.contains(words)).map(|(_, times)| times).sum()
    }

    /// Takes the counts of all log messages and other coverage branches.
    pub fn take_branches(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut *lock(&self.shared.said))
    }

    /// A digest of everything that happened.
    pub fn digest(&self) -> u64 {
        lock(&self.shared.trace).digest()
    }

    /// The number of lines in the trace, even if they were not recorded.
    pub fn trace_lines(&self) -> u64 {
        lock(&self.shared.trace).lines()
    }

    /// The text of the trace, if it was recorded.
    pub fn trace_text(&self) -> String {
        lock(&self.shared.trace).text().to_owned()
    }

    /// Listens for log messages that contain one of `words`. Only one listener can be active.
    pub fn listen_for(&self, words: Vec<&'static str>) -> LogCollector {
        LogCollector::new(&self.shared, words)
    }

    /// Captures the log messages of the code under test on this thread until the guard is dropped.
    /// They are added to the trace if it is recorded.
    pub fn capture_logs(&self) -> tracing::subscriber::DefaultGuard {
        logs::capture(&self.shared)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let hosts: Vec<HostId> = self.machines.keys().copied().collect();
        for host in hosts {
            self.kill(host, KillMode::Process);
        }
        // Break a reference cycle: events hold worker threads, which hold environments, which hold
        // the world.
        let timeline = std::mem::take(&mut *lock(&self.shared.timeline));
        drop(timeline);
    }
}
