//! Commands that store a large collection, executed as many short writes (`docs/decisions/0028`).
//!
//! ```text
//!   STAGE.BEGIN ─► plan, on a lane ─► STAGE.PUT, one at a time ─► STAGE.PUBLISH ─► the reply
//!                        └──── a source has changed: STAGE.DROP, and the command as it is ────►
//! ```
//!
//! The client's node sends the steps through a session of its own, like any other client. So they
//! reach whichever member leads. It stages one command at a time, because a plan is large.

pub(crate) mod state;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use quorate_api::command::{self, Flags};
use quorate_api::{Answer, Args, Call, CommandId, Error, OwnedArgs, Reply, Spec};
use quorate_consensus::Group;
use quorate_engine::EngineError;
use quorate_env::Clock;
use quorate_keyspace::{FetchedRecords, Keyspace, Plan, Planned};

use self::state::{Build, Request, Staging, Step};
use crate::apply::machine::Machine;
use crate::apply::storage::stop_for_engine;
use crate::availability::Availability;
use crate::entry::{self, Part, Parts};
use crate::jobs::{Job, Jobs};
use crate::lanes::Lanes;
use crate::memory;
use crate::replica::{PATIENCE_TIMES, Stop};
use crate::session::{Pipeline, Waiter};
use crate::settings::Settings;
use crate::write::batch::Writes;
use crate::write::own::write_in;

/// How often one step is sent. A change of leaders makes one attempt fail.
const ATTEMPTS_MAX: u32 = 3;

/// The other parts that staging reads or changes.
pub(crate) struct Borrowed<'a> {
    pub(crate) clock: &'a dyn Clock,
    pub(crate) settings: &'a Settings,
    pub(crate) group: Option<&'a Group>,
    pub(crate) availability: &'a Availability,
    pub(crate) jobs: &'a Jobs,
    pub(crate) lanes: &'a Lanes,
    pub(crate) machine: &'a mut Machine,
    pub(crate) writes: &'a mut Writes,
    pub(crate) released: &'a mut Vec<Pipeline>,
}

/// True for a write that is staged, or of whose sources only the disk knows the size. A request
/// with an idempotency key is not staged: the entry that executes it must store its reply.
#[inline]
pub(crate) fn may_be_staged(keyspace: &mut Keyspace, call: &Call<'_>) -> bool {
    let Call { db, spec, args, .. } = *call;
    spec.flags.has(Flags::COPIES)
        && call.idempotency.is_none()
        && (stores_much(keyspace, db, spec, args)
            || keyspace.fetch_sources(db, spec, args).is_some())
}

#[inline]
fn stores_much(keyspace: &Keyspace, db: u8, spec: &'static Spec, args: Args<'_>) -> bool {
    spec.flags.has(Flags::COPIES)
        && keyspace.staged_elements(db, spec, args) > entry::LONG_ARGS as u64
}

/// The error for a command that is not staged, if its result is too large. Once it is in the log, a
/// member that is killed for its memory would meet it again at every start.
pub(crate) fn refusal_unstaged(
    keyspace: &Keyspace,
    settings: &Settings,
    db: u8,
    spec: &'static Spec,
    args: Args<'_>,
) -> Option<Reply> {
    stores_much(keyspace, db, spec, args).then_some(())?;
    keyspace.refusal_unstaged(db, spec, args, memory::spare_bytes(keyspace, settings))
}

impl Staging {
    /// Queues the command in `part`. All earlier commands of its session are answered.
    pub(crate) fn stage(&mut self, on: &mut Borrowed<'_>, waiter: Waiter, part: &[u8]) {
        let mut parts = Parts::bare(part, Vec::new());
        let Ok(Some(Part::Command(command))) = parts.next() else {
            unreachable!("only single commands are staged")
        };
        let request = Request {
            waiter,
            db: command.db,
            spec: command.spec,
            args: parts.args(&command).into(),
            acl_version: parts.acl_version(),
            since: on.clock.now(),
            _load: on.writes.held.put(part.len()),
        };
        let Some(fetch) = on.machine.keyspace_mut().fetch_sources(
            request.db,
            request.spec,
            request.args.as_args(),
        ) else {
            return self.route(on, request);
        };
        self.measured += 1;
        let number = self.measured;
        self.measuring.insert(number, request);
        on.jobs.run(on.lanes.reader(), move || Job::SourcesRead(number, fetch.run().into()));
    }

    /// The records of a command's sources come back from the lane.
    pub(crate) fn sources_read(
        &mut self,
        on: &mut Borrowed<'_>,
        number: u64,
        fetched: FetchedRecords,
    ) {
        on.machine.keyspace_mut().admit(fetched);
        if let Some(request) = self.measuring.remove(&number) {
            self.route(on, request);
        }
    }

    fn route(&mut self, on: &mut Borrowed<'_>, request: Request) {
        if stores_much(on.machine.keyspace(), request.db, request.spec, request.args.as_args()) {
            self.waiting.push_back(request);
        } else {
            on.push_request(request);
        }
    }

    /// Sends the next step, if the last one is answered.
    pub(crate) fn advance(&mut self, on: &mut Borrowed<'_>, cx: &mut Context<'_>) {
        while self.build.is_some() || !self.waiting.is_empty() {
            if let Some(build) = self.build.take() {
                let Poll::Ready(answer) = build.session.poll_answer(cx) else {
                    self.build = Some(build);
                    return;
                };
                self.step_answered(on, build, answer);
            } else if let Some(request) = self.waiting.pop_front() {
                let (step, session, cancelled) = (Step::Begin, Pipeline::default(), Arc::default());
                let build = Build { request, step, object: None, session, attempts: 0, cancelled };
                self.send_step(on, Box::new(build));
            }
            // The commands behind an answered one may go on.
            cx.waker().wake_by_ref();
        }
    }

    fn step_answered(&mut self, on: &mut Borrowed<'_>, mut build: Box<Build>, answer: Answer) {
        match (answer, std::mem::replace(&mut build.step, Step::Plan)) {
            (Ok(Reply::Int(object)), Step::Begin) => self.plan(on, build, object.cast_unsigned()),
            (Ok(Reply::Ok), Step::Put(mut plan)) => {
                // Freeing a large block makes the allocator merge the millions of small ones that
                // the plan has left in the same arena.
                on.lanes.free(Box::new(plan.pieces.pop_front()));
                self.follow_plan(on, build, plan);
            }
            (Ok(Reply::Ok), Step::Publish(plan)) => {
                on.lanes.free(Box::new(plan.pieces));
                on.answer(build.request.waiter, Ok(plan.reply));
            }
            (answer, step) => {
                build.step = step;
                match answer {
                    Ok(_) => on.fall_back(*build),
                    Err(error) => self.step_failed(on, build, error),
                }
            }
        }
    }

    fn step_failed(&mut self, on: &mut Borrowed<'_>, build: Box<Build>, error: Error) {
        let error = match (error, &build.step) {
            // It must not be repeated: nil would not tell whether the first attempt took effect.
            (unknown @ Error::Unknown { .. }, Step::Publish(_)) => unknown,
            _ if build.attempts < ATTEMPTS_MAX && on.group.and_then(Group::leader).is_some() => {
                return self.send_step(on, build);
            }
            // No key has changed, whatever becomes of this step.
            (Error::Unknown { .. }, _) => {
                on.availability.no_leader(on.group, on.machine.catalog().members(), on.clock.now())
            }
            (error, _) => error,
        };
        let request = on.give_up_build(*build);
        on.answer(request.waiter, Err(error));
    }

    /// Starts the plan. STAGE.BEGIN is applied here, so the state is recent.
    fn plan(&mut self, on: &mut Borrowed<'_>, mut build: Box<Build>, object: u64) {
        build.object = Some(object);
        let cancelled = Arc::clone(&build.cancelled);
        let planner = on
            .machine
            .keyspace()
            .planner(memory::spare_bytes(on.machine.keyspace(), on.settings), cancelled);
        let (db, spec, args) = (build.request.db, build.request.spec, build.request.args.clone());
        on.jobs.run(&*on.lanes.staging, move || {
            Job::Planned(object, planner.plan(object, db, spec, args.as_args()))
        });
        self.build = Some(build);
    }

    /// The plan for `object` comes back from the lane.
    pub(crate) fn planned(
        &mut self,
        on: &mut Borrowed<'_>,
        object: u64,
        plan: Result<Planned, EngineError>,
    ) -> Result<(), Stop> {
        let plan = plan.map_err(|error| stop_for_engine(&error))?;
        match (self.build.take_if(|build| build.object == Some(object)), plan) {
            (Some(build), Planned::Plan(plan)) => self.follow_plan(on, build, *plan),
            (Some(build), Planned::AsItIs) => on.fall_back(*build),
            (Some(build), Planned::StoresNothing) => {
                let request = on.give_up_build(*build);
                on.push_unchecked(request);
            }
            (Some(build), Planned::Refused(reply)) => {
                let request = on.give_up_build(*build);
                on.answer(request.waiter, Ok(reply));
            }
            (None, plan) => on.lanes.free(Box::new(plan)),
        }
        Ok(())
    }

    fn follow_plan(&mut self, on: &mut Borrowed<'_>, mut build: Box<Build>, plan: Plan) {
        build.attempts = 0;
        build.step = if plan.pieces.is_empty() { Step::Publish(plan) } else { Step::Put(plan) };
        if on.is_outdated(&build) { on.fall_back(*build) } else { self.send_step(on, build) }
    }

    fn send_step(&mut self, on: &mut Borrowed<'_>, mut build: Box<Build>) {
        let begin = OwnedArgs::new([command::spec(CommandId::StageBegin).name]);
        let (id, args) = match &build.step {
            Step::Begin => (CommandId::StageBegin, &begin),
            Step::Put(plan) => (CommandId::StagePut, plan.pieces.front().expect("a piece is left")),
            Step::Publish(plan) => (CommandId::StagePublish, &plan.publish),
            Step::Plan => unreachable!("a plan is not sent"),
        };
        let Request { db, acl_version, .. } = build.request;
        on.writes.push_command(
            on.clock,
            write_in(&build.session),
            (acl_version, db),
            id,
            args.as_args(),
        );
        build.attempts += 1;
        self.build = Some(build);
    }

    /// By the clock: ends a plan that is of no use any more, and the wait of commands behind it.
    pub(crate) fn on_tick(&mut self, on: &mut Borrowed<'_>) {
        let is_useless = |build: &Build| matches!(build.step, Step::Plan) && on.is_outdated(build);
        if self.build.as_deref().is_some_and(is_useless)
            && let Some(build) = self.build.take()
        {
            on.fall_back(*build);
        }
        // Without a leader, they must not wait for their errors one after the other.
        let (now, is_leaderless) =
            (on.clock.now(), on.availability.is_leaderless(on.settings.pace));
        let patience = on.settings.patience.saturating_mul(PATIENCE_TIMES);
        let is_over = |request: &mut Request| is_leaderless || now.since(request.since) > patience;
        while let Some(request) = self.waiting.pop_front_if(is_over) {
            on.push_request(request);
        }
    }

    /// This node has stopped.
    pub(crate) fn fail_all(&mut self, on: &mut Borrowed<'_>, stopped: &Error, unknown: &Error) {
        if let Some(build) = self.build.take() {
            build.cancelled.store(true, Ordering::Relaxed);
            let error = if matches!(build.step, Step::Publish(_)) { unknown } else { stopped };
            on.answer(build.request.waiter, Err(error.clone()));
        }
        let measuring = std::mem::take(&mut self.measuring).into_values();
        for request in measuring.chain(std::mem::take(&mut self.waiting)) {
            on.answer(request.waiter, Err(stopped.clone()));
        }
    }
}

impl Borrowed<'_> {
    fn is_outdated(&self, build: &Build) -> bool {
        let Request { db, spec, args, .. } = &build.request;
        let keyspace = self.machine.keyspace();
        build
            .object
            .is_some_and(|since| keyspace.has_newer_source(*db, spec, args.as_args(), since))
    }

    /// Executes the command as one long entry.
    fn fall_back(&mut self, build: Build) {
        assert_eq!(build.session.outstanding(), 0, "no STAGE.PUBLISH can still take effect");
        let request = self.give_up_build(build);
        self.push_request(request);
    }

    fn push_request(&mut self, request: Request) {
        let Request { db, spec, args, .. } = &request;
        match refusal_unstaged(self.machine.keyspace(), self.settings, *db, spec, args.as_args()) {
            Some(refusal) => self.answer(request.waiter, Ok(refusal)),
            None => self.push_unchecked(request),
        }
    }

    fn push_unchecked(&mut self, request: Request) {
        let Request { waiter, db, spec, args, acl_version, .. } = request;
        self.writes.push_command(self.clock, waiter, (acl_version, db), spec.id, args.as_args());
    }

    /// Has the pieces removed. Nobody waits for that: if it fails, housekeeping finds them later.
    fn give_up_build(&mut self, build: Build) -> Request {
        build.cancelled.store(true, Ordering::Relaxed);
        self.lanes.free(Box::new(build.step));
        if let Some(object) = build.object {
            let id = CommandId::StageDrop;
            let args = OwnedArgs::new([command::spec(id).name, &object.to_string()]);
            self.writes.push_own(self.clock, self.machine.keyspace(), id, args.as_args());
        }
        build.request
    }

    fn answer(&mut self, waiter: Waiter, answer: Answer) {
        self.released.extend(waiter.answer(answer, self.machine.applied().0));
    }
}
