//! EVAL_RO and EVALSHA_RO run like other reads. A script that takes long, or needs cold records,
//! restarts on a lane, where it delays only other such scripts.

pub(crate) mod state;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::Known;
use quorate_api::{Args, CommandId, OwnedArgs, Reply, Spec};
use quorate_engine::EngineError;
use quorate_env::{Clock, Mono};
use quorate_keyspace::{Budget, Frozen, Keyspace, Read};
use quorate_script::{Halt, Host, Interpreter, LogLevel};

use crate::jobs::Job;
use crate::read::outcome::{Answered, Outcome, outcome_of};
use crate::read::reads::ReadBatch;
use crate::replica::Replica;
use crate::write::entry::{Command, Part, Parts};
use crate::write::scripts::state::limits;
use crate::write::surroundings::{Called, Surroundings};
use crate::write::trial;

/// How long one script may block the loop.
const TIME_MAX: Duration = Duration::from_millis(2);

impl Replica {
    /// Executes a read with scripts on the loop, unless the scripts after `since` have used up the
    /// time.
    pub(crate) fn read_script(
        &mut self,
        now_ms: u64,
        since: Mono,
        budget: &Budget,
        (part, parts): (&Part, &Parts<'_>),
    ) -> Result<Outcome, EngineError> {
        if self.now().since(since) > trial::ENTRY_TIME_MAX {
            return Err(EngineError::Cold);
        }
        let (clock, state) = (&*self.env.clock, At(self.machine.keyspace(), budget, now_ms));
        let reader = Reader {
            lua: RefCell::new(self.scripts.lua.take()),
            clock: Some(clock),
            killed: None,
            time_us: clock.wall_us(),
            format: self.format(),
            user: self.machine.keyspace().users().of_grade(parts.grade()).cloned(),
        };
        let outcome = outcome_of(part, |command| reader.read(&state, command, parts.args(command)));
        self.scripts.lua = reader.lua.into_inner();
        outcome
    }

    /// Executes reads with scripts on their lane, each from a state as it is now.
    pub(crate) fn read_scripts_elsewhere(&mut self, now_ms: u64, batch: ReadBatch) {
        let ReadBatch { parts, waiters, since } = batch;
        let (mut cut, mut start) = (Parts::bare(&parts, Vec::new()), 0);
        for waiter in waiters {
            if !matches!(cut.next(), Ok(Some(_))) {
                break;
            }
            let bytes = parts.get(start..cut.position()).unwrap_or_default().to_vec();
            start = cut.position();
            let batch = ReadBatch { parts: bytes.clone(), waiters: vec![waiter], since };
            let number = self.await_cold(batch);
            let killed = Arc::clone(self.scripts.reads.killed.entry(number).or_default());
            let (frozen, time_us) = (self.machine.keyspace().freeze(), self.env.clock.wall_us());
            let format = self.format();
            let user = self.machine.keyspace().users().of_grade(cut.grade()).cloned();
            self.jobs.run(&*self.lanes.script_reads, move || {
                let reader = Reader {
                    lua: RefCell::default(),
                    clock: None,
                    killed: Some(&killed),
                    time_us,
                    format,
                    user,
                };
                let outcome = read_frozen(&frozen, now_ms, &bytes, &reader);
                let end = |outcome| Answered::one(outcome, bytes.len(), frozen.end());
                let answered = outcome.map(end).map(Box::new);
                Job::ColdRead { number, now_ms, answered }
            });
        }
    }
}

/// The outcome of the one read in `bytes`.
fn read_frozen(
    frozen: &Frozen,
    now_ms: u64,
    bytes: &[u8],
    reader: &Reader<'_>,
) -> Result<Outcome, EngineError> {
    let mut parts = Parts::bare(bytes, Vec::new());
    let part = parts.next().ok().flatten();
    let part = part.ok_or_else(|| EngineError::Io(std::io::Error::other("a read of ours")))?;
    let (budget, parts) = (Budget::of_an_entry(), &parts);
    let state = At(frozen, &budget, now_ms);
    outcome_of(&part, |command| reader.read(&state, command, parts.args(command)))
}

/// A state that scripts read.
trait State {
    /// Answers a read command.
    fn read(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Read, EngineError>;
    /// The body of a script.
    fn script(&self, sha: &[u8]) -> Result<Option<Bytes>, EngineError>;
}

/// A state, a read budget, and the time.
struct At<'a, S>(&'a S, &'a Budget, u64);

impl State for At<'_, Keyspace> {
    fn read(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Read, EngineError> {
        self.0.read(self.1, self.2, db, spec, args)
    }

    fn script(&self, sha: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.script(sha)
    }
}

impl State for At<'_, Frozen> {
    fn read(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Read, EngineError> {
        self.0.read(self.1, self.2, db, spec, args)
    }

    fn script(&self, sha: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.script(sha)
    }
}

/// Executes the scripts of reads on one thread.
struct Reader<'a> {
    /// Made for the first one.
    lua: RefCell<Option<Interpreter>>,
    /// On the loop's thread: scripts that take long are stopped there.
    clock: Option<&'a dyn Clock>,
    killed: Option<&'a AtomicBool>,
    time_us: u64,
    format: u64,
    user: Option<Arc<Known>>,
}

impl Reader<'_> {
    /// Answers a read, which may be a script.
    fn read(
        &self,
        state: &impl State,
        command: &Command,
        args: Args<'_>,
    ) -> Result<Read, EngineError> {
        if !command.is_script() {
            return state.read(command.db, command.spec, args);
        }
        let body = match command.spec.id {
            CommandId::EvalshaRo => match state.script(args.at(1))? {
                Some(body) => body,
                None => return Ok(Read::Reply(trial::no_script())),
            },
            _ => Bytes::copy_from_slice(args.at(1)),
        };
        let (keys, rest) = match trial::arguments(args) {
            Ok(found) => found,
            Err(reply) => return Ok(Read::Reply(reply)),
        };
        let mut around = Surroundings {
            db: command.db,
            time_us: self.time_us,
            may_write: false,
            full: None,
            format: self.format,
            user: self.user.clone(),
        };
        if let Err(refusal) = around.heed(&body) {
            return Ok(Read::Reply(refusal));
        }
        let since = self.clock.map(|clock| (clock, clock.now()));
        let caller = Caller { state, around, since, killed: self.killed, why: None };
        let mut lua = self.lua.borrow_mut();
        let lua = lua.get_or_insert_with(|| Interpreter::new(limits()));
        let (ran, caller) = lua.session(|session| session.run(&body, keys, rest, caller));
        match (ran, caller.why) {
            (Ok(reply), _) => Ok(Read::Reply(reply)),
            (Err(_), Some(why)) => why,
            (Err(Halt::Killed), None) => Ok(Read::Reply(trial::killed())),
            (Err(Halt::Engine(text)), None) => Err(EngineError::Io(std::io::Error::other(text))),
            (Err(Halt::TooLong | Halt::Cold), None) => Err(EngineError::Cold),
        }
    }
}

struct Caller<'a, S> {
    state: &'a S,
    around: Surroundings,
    since: Option<(&'a dyn Clock, Mono)>,
    killed: Option<&'a AtomicBool>,
    /// The outcome of the read, if it is not the script's reply.
    why: Option<Result<Read, EngineError>>,
}

impl<S: State> Host for Caller<'_, S> {
    fn call(&mut self, words: &[Bytes]) -> Result<Reply, Halt> {
        let spec = match self.around.call(words) {
            Called::Answered(reply) => return Ok(reply),
            Called::Command(spec) => spec,
            Called::Message(_) => unreachable!("a script that only reads publishes nothing"),
        };
        let args = OwnedArgs::new(words);
        match self.state.read(self.around.db, spec, args.as_args()) {
            Ok(Read::Reply(reply)) => Ok(reply),
            other => {
                self.why = Some(other);
                Err(Halt::Killed)
            }
        }
    }

    fn may(&self, words: &[Bytes]) -> bool {
        self.around.may(words)
    }

    fn go_on(&mut self) -> Result<(), Halt> {
        if self.killed.is_some_and(|killed| killed.load(Ordering::Relaxed)) {
            return Err(Halt::Killed);
        }
        let late = |(clock, since): (&dyn Clock, Mono)| clock.now().since(since) > TIME_MAX;
        if self.since.is_some_and(late) { Err(Halt::TooLong) } else { Ok(()) }
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        trial::log(level, message);
    }
}
