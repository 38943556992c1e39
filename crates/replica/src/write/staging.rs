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

use quorate_api::acl::Grade;
use quorate_api::command::{self, Flags};
use quorate_api::{Answer, Args, Call, CommandId, Consistency, Error, OwnedArgs, Reply, Spec};
use quorate_engine::{EngineError, Fetch};
use quorate_keyspace::{Plan, Planned, Thawed};

use crate::apply::storage::stop_for_engine;
use crate::entry::{self, Part, Parts};
use crate::jobs::Job;
use crate::replica::{PATIENCE_TIMES, Replica, Stop};
use crate::session::{CommandKind, Pipeline, Turn, Waiter};
use crate::write::staging::state::{Build, Request, Step};

/// How often one step is sent. A change of leaders makes one attempt fail.
const ATTEMPTS_MAX: u32 = 3;

impl Replica {
    /// True for a write that is staged, or of whose sources only the disk knows the size. A named
    /// request is not staged, because its reply must be stored by the entry that executes it.
    #[inline]
    pub(crate) fn may_be_staged(&mut self, call: &Call<'_>) -> bool {
        let Call { db, spec, args, .. } = *call;
        spec.flags.has(Flags::COPIES)
            && call.idempotency.is_none()
            && (self.stores_much(db, spec, args) || self.fetch_sources(db, spec, args).is_some())
    }

    fn fetch_sources(&mut self, db: u8, spec: &Spec, args: Args<'_>) -> Option<Fetch> {
        self.storage.blocks().then(|| self.machine.keyspace_mut().fetch_sources(db, spec, args))?
    }

    #[inline]
    fn stores_much(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> bool {
        spec.flags.has(Flags::COPIES)
            && self.machine.keyspace().staged_reach(db, spec, args) > entry::LONG_ARGS as u64
    }

    /// The error for a command that is not staged, if its result is too large. Once it is in the
    /// log, a member that is killed for its memory would meet it again at every start.
    pub(crate) fn refusal_unstaged(
        &self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Option<Reply> {
        self.stores_much(db, spec, args).then_some(())?;
        self.machine.keyspace().refusal_unstaged(db, spec, args, self.spare_memory_bytes())
    }

    /// Queues the command in `part`. All earlier commands of its session are answered.
    pub(crate) fn stage(&mut self, waiter: Waiter, part: &[u8]) {
        let mut parts = Parts::bare(part, Vec::new());
        let Ok(Some(Part::Command(command))) = parts.next() else {
            unreachable!("only single commands are staged")
        };
        let request = Request {
            waiter,
            db: command.db,
            spec: command.spec,
            args: parts.args(&command).into(),
            grade: parts.grade(),
            since: self.now(),
            _load: self.writes.held.put(part.len()),
        };
        let Some(fetch) = self.fetch_sources(request.db, request.spec, request.args.as_args())
        else {
            return self.route(request);
        };
        self.staging.measured += 1;
        let number = self.staging.measured;
        self.staging.measuring.insert(number, request);
        self.read_elsewhere(move || Job::SourcesRead(number, fetch.run().into()));
    }

    /// The records of a command's sources come back from the lane.
    pub(crate) fn sources_read(&mut self, number: u64, thawed: Thawed) {
        self.machine.keyspace_mut().thaw(thawed);
        if let Some(request) = self.staging.measuring.remove(&number) {
            self.route(request);
        }
    }

    fn route(&mut self, request: Request) {
        if self.stores_much(request.db, request.spec, request.args.as_args()) {
            self.staging.waiting.push_back(request);
        } else {
            self.push_request(request);
        }
    }

    /// Sends the next step, if the last one is answered.
    pub(crate) fn advance_staging(&mut self, cx: &mut Context<'_>) {
        while self.staging.build.is_some() || !self.staging.waiting.is_empty() {
            if let Some(build) = self.staging.build.take() {
                let Poll::Ready(answer) = build.session.poll_answer(cx) else {
                    self.staging.build = Some(build);
                    return;
                };
                self.step_answered(build, answer);
            } else if let Some(request) = self.staging.waiting.pop_front() {
                let (step, session, cancelled) = (Step::Begin, Pipeline::default(), Arc::default());
                let build = Build { request, step, object: None, session, attempts: 0, cancelled };
                self.send_step(Box::new(build));
            }
            // The commands behind an answered one may go on.
            cx.waker().wake_by_ref();
        }
    }

    fn step_answered(&mut self, mut build: Box<Build>, answer: Answer) {
        match (answer, std::mem::replace(&mut build.step, Step::Plan)) {
            (Ok(Reply::Int(object)), Step::Begin) => self.plan(build, object.cast_unsigned()),
            (Ok(Reply::Ok), Step::Put(mut plan)) => {
                // Freeing a large block makes the allocator merge the millions of small ones that
                // the plan has left in the same arena.
                self.free(Box::new(plan.pieces.pop_front()));
                self.follow_plan(build, plan);
            }
            (Ok(Reply::Ok), Step::Publish(plan)) => {
                self.free(Box::new(plan.pieces));
                self.answer(build.request.waiter, Ok(plan.reply));
            }
            (answer, step) => {
                build.step = step;
                match answer {
                    Ok(_) => self.fall_back(*build),
                    Err(error) => self.step_failed(build, error),
                }
            }
        }
    }

    fn step_failed(&mut self, build: Box<Build>, error: Error) {
        let error = match (error, &build.step) {
            // It must not be repeated: nil would not tell whether the first attempt took effect.
            (unknown @ Error::Unknown { .. }, Step::Publish(_)) => unknown,
            _ if build.attempts < ATTEMPTS_MAX && self.leader().is_some() => {
                return self.send_step(build);
            }
            // No key has changed, whatever becomes of this step.
            (Error::Unknown { .. }, _) => self.no_leader(),
            (error, _) => error,
        };
        let request = self.give_up_build(*build);
        self.answer(request.waiter, Err(error));
    }

    /// Starts the plan. STAGE.BEGIN is applied here, so the state is recent.
    fn plan(&mut self, mut build: Box<Build>, object: u64) {
        build.object = Some(object);
        let cancelled = Arc::clone(&build.cancelled);
        let planner = self.machine.keyspace().planner(self.spare_memory_bytes(), cancelled);
        let (db, spec, args) = (build.request.db, build.request.spec, build.request.args.clone());
        self.jobs.run(&*self.lanes.staging, move || {
            Job::Planned(object, planner.plan(object, db, spec, args.as_args()))
        });
        self.staging.build = Some(build);
    }

    /// The plan for `object` comes back from the lane.
    pub(crate) fn planned(
        &mut self,
        object: u64,
        plan: Result<Planned, EngineError>,
    ) -> Result<(), Stop> {
        let plan = plan.map_err(|error| stop_for_engine(&error))?;
        match (self.staging.build.take_if(|build| build.object == Some(object)), plan) {
            (Some(build), Planned::Plan(plan)) => self.follow_plan(build, *plan),
            (Some(build), Planned::AsItIs) => self.fall_back(*build),
            (Some(build), Planned::StoresNothing) => {
                let request = self.give_up_build(*build);
                self.push_unchecked(request);
            }
            (Some(build), Planned::Refused(reply)) => {
                let request = self.give_up_build(*build);
                self.answer(request.waiter, Ok(reply));
            }
            (None, plan) => self.free(Box::new(plan)),
        }
        Ok(())
    }

    fn follow_plan(&mut self, mut build: Box<Build>, plan: Plan) {
        build.attempts = 0;
        build.step = if plan.pieces.is_empty() { Step::Publish(plan) } else { Step::Put(plan) };
        if self.is_outdated(&build) { self.fall_back(*build) } else { self.send_step(build) }
    }

    fn is_outdated(&self, build: &Build) -> bool {
        let Request { db, spec, args, .. } = &build.request;
        let keyspace = self.machine.keyspace();
        build
            .object
            .is_some_and(|since| keyspace.has_newer_source(*db, spec, args.as_args(), since))
    }

    fn send_step(&mut self, mut build: Box<Build>) {
        let begin = OwnedArgs::new([command::spec(CommandId::StageBegin).name]);
        let (id, args) = match &build.step {
            Step::Begin => (CommandId::StageBegin, &begin),
            Step::Put(plan) => (CommandId::StagePut, plan.pieces.front().expect("a piece is left")),
            Step::Publish(plan) => (CommandId::StagePublish, &plan.publish),
            Step::Plan => unreachable!("a plan is not sent"),
        };
        let Request { db, grade, .. } = build.request;
        self.push_write(write_in(&build.session), (grade, db), id, args.as_args());
        build.attempts += 1;
        self.staging.build = Some(build);
    }

    /// Queues a write. The limits of the node were checked when the client's command came in.
    fn push_write(
        &mut self,
        waiter: Waiter,
        (grade, db): (Grade, u8),
        id: CommandId,
        args: Args<'_>,
    ) {
        let (spec, consistency) = (command::spec(id), Consistency::Configured);
        let encode = |out: &mut Vec<u8>| {
            entry::put_grade(out, grade);
            entry::put_command(out, &Call { spec, db, args, consistency, idempotency: None });
        };
        self.writes.push(|| self.env.clock.now(), 1, waiter, encode);
    }

    /// Executes the command as one long entry. Invariant: no STAGE.PUBLISH can still take effect.
    fn fall_back(&mut self, build: Build) {
        let request = self.give_up_build(build);
        self.push_request(request);
    }

    fn push_request(&mut self, request: Request) {
        match self.refusal_unstaged(request.db, request.spec, request.args.as_args()) {
            Some(refusal) => self.answer(request.waiter, Ok(refusal)),
            None => self.push_unchecked(request),
        }
    }

    fn push_unchecked(&mut self, request: Request) {
        let Request { waiter, db, spec, args, grade, .. } = request;
        self.push_write(waiter, (grade, db), spec.id, args.as_args());
    }

    /// Has the pieces removed. Nobody waits for that: if it fails, housekeeping finds them later.
    fn give_up_build(&mut self, build: Build) -> Request {
        build.cancelled.store(true, Ordering::Relaxed);
        self.free(Box::new(build.step));
        if let Some(object) = build.object {
            let id = CommandId::StageDrop;
            let args = OwnedArgs::new([command::spec(id).name, &object.to_string()]);
            self.push_own_write(id, args.as_args());
        }
        build.request
    }

    /// Queues a write of the node itself, for whose answer nobody waits.
    pub(crate) fn push_own_write(&mut self, id: CommandId, args: Args<'_>) {
        let session = Pipeline::default();
        let grade = self.mark(&session).grade;
        self.push_write(write_in(&session), (grade, 0), id, args);
    }

    /// By the clock: ends a plan that is of no use any more, and the wait of commands behind it.
    pub(crate) fn tend_staging(&mut self) {
        let is_useless =
            |build: &Build| matches!(build.step, Step::Plan) && self.is_outdated(build);
        if self.staging.build.as_deref().is_some_and(is_useless)
            && let Some(build) = self.staging.build.take()
        {
            self.fall_back(*build);
        }
        // Without a leader, they must not wait for their errors one after the other.
        let (now, is_leaderless) = (self.now(), self.is_leaderless());
        let patience = self.settings.patience.saturating_mul(PATIENCE_TIMES);
        let is_over = |request: &mut Request| is_leaderless || now.since(request.since) > patience;
        while let Some(request) = self.staging.waiting.pop_front_if(is_over) {
            self.push_request(request);
        }
    }

    /// This node has stopped.
    pub(crate) fn end_staging(&mut self, stopped: &Error, unknown: &Error) {
        if let Some(build) = self.staging.build.take() {
            build.cancelled.store(true, Ordering::Relaxed);
            let error = if matches!(build.step, Step::Publish(_)) { unknown } else { stopped };
            self.answer(build.request.waiter, Err(error.clone()));
        }
        let measuring = std::mem::take(&mut self.staging.measuring).into_values();
        for request in measuring.chain(std::mem::take(&mut self.staging.waiting)) {
            self.answer(request.waiter, Err(stopped.clone()));
        }
    }
}

/// Numbers a write of a session that never reads.
fn write_in(session: &Pipeline) -> Waiter {
    let Turn::Go(waiter) = session.enter(CommandKind::Write) else {
        unreachable!("a write does not wait for writes")
    };
    waiter
}
