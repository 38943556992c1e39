//! EVAL_RO, EVALSHA_RO and FCALL_RO run like other reads. One that takes long, or needs cold
//! records, restarts on a lane, where it delays only other such scripts.

pub(crate) mod state;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_api::acl::{AclVersion, Known};
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::{Args, OwnedArgs, Reply, Spec};
use quorate_engine::EngineError;
use quorate_env::{Clock, Mono};
use quorate_keyspace::{Budget, Frozen, Keyspace, Read, StoredCode};
use quorate_script::{Halt, Host, Interpreter, Limits, LogLevel};

use crate::entry::{Command, Part, Parts};
use crate::jobs::Job;
use crate::memory;
use crate::read::outcome::{Answered, Outcome, outcome_of};
use crate::scripts::Borrowed;
use crate::scripts::budget::{RECORDS_MAX, ScriptBudget, TIME_MAX};
use crate::scripts::code::Wanted;
use crate::scripts::context::{Called, ScriptContext};
use crate::scripts::node::ScriptNode;
use crate::scripts::state::{Scripts, limits};
use crate::scripts::trial;

impl Scripts {
    /// Executes a read with scripts on the loop, unless the scripts after `since` have used up the
    /// time.
    pub(crate) fn read(
        &mut self,
        on: &Borrowed<'_>,
        now_ms: u64,
        since: Mono,
        budget: &Budget,
        (part, parts): (&Part, &Parts<'_>),
    ) -> Result<Outcome, EngineError> {
        let keyspace = on.machine.keyspace();
        if keyspace.spent().records > RECORDS_MAX || on.env.clock.now().since(since) > TIME_MAX {
            return Err(EngineError::Cold);
        }
        let (clock, state) = (&*on.env.clock, At(on.machine.keyspace(), budget, now_ms));
        let reader = Reader {
            node: ScriptNode::of(on, &self.shared),
            lua: RefCell::new(self.lua.take()),
            limits: limits(on.settings.max_memory_bytes),
            on_loop: Some((keyspace, (clock, since))),
            killed: None,
            time_us: clock.wall_us(),
            seed: Cell::new(on.env.rng.next_u64()),
            format: on.machine.catalog().format(),
            user: on.machine.keyspace().users().of_acl_version(parts.acl_version()).cloned(),
        };
        let outcome =
            outcome_of(part, budget, |command| reader.read(&state, command, parts.args(command)));
        reader.node.end_attempt(matches!(outcome, Ok(Outcome::Reply(_))));
        self.lua = reader.lua.into_inner();
        outcome
    }

    /// Executes the read `number` on the lane, from a state as it is now.
    pub(crate) fn read_on_lane(
        &mut self,
        on: &Borrowed<'_>,
        number: u64,
        now_ms: u64,
        (bytes, acl_version): (Vec<u8>, AclVersion),
    ) {
        let killed = Arc::clone(self.reads.killed.entry(number).or_default());
        let (frozen, time_us) = (on.machine.keyspace().freeze(), on.env.clock.wall_us());
        let (format, limits) =
            (on.machine.catalog().format(), limits(on.settings.max_memory_bytes));
        let (seed, node) = (on.env.rng.next_u64(), ScriptNode::of(on, &self.shared));
        let memory_bytes =
            memory::spare_bytes(on.machine.keyspace(), on.settings).min(OUTPUT_BYTES_MAX as u64);
        let user = on.machine.keyspace().users().of_acl_version(acl_version).cloned();
        on.jobs.run(&*on.lanes.script_reads, move || {
            let reader = Reader {
                node,
                lua: RefCell::default(),
                limits,
                on_loop: None,
                killed: Some(&killed),
                time_us,
                seed: Cell::new(seed),
                format,
                user,
            };
            let budget = Budget::of_memory(memory_bytes);
            let outcome = read_frozen(&At(&frozen, &budget, now_ms), &bytes, &reader);
            reader.node.end_attempt(matches!(outcome, Ok(Outcome::Reply(_))));
            let end = |outcome| Answered::one(outcome, bytes.len(), frozen.end());
            let answered = outcome.map(end).map(Box::new);
            Job::ColdRead { number, now_ms, answered }
        });
    }
}

/// The outcome of the one read in `bytes`.
fn read_frozen(
    state: &At<'_, Frozen>,
    bytes: &[u8],
    reader: &Reader<'_>,
) -> Result<Outcome, EngineError> {
    let mut parts = Parts::bare(bytes, Vec::new());
    let part = parts.next().ok().flatten();
    let part = part.ok_or_else(|| EngineError::Io(std::io::Error::other("a read of ours")))?;
    outcome_of(&part, state.1, |command| reader.read(state, command, parts.args(command)))
}

/// A state that scripts read.
trait State {
    /// Answers a read command.
    fn read(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Read, EngineError>;
    /// Its scripts and functions.
    fn code(&self) -> StoredCode<'_>;
}

/// A state, a read budget, and the time.
struct At<'a, S>(&'a S, &'a Budget, u64);

impl State for At<'_, Keyspace> {
    fn read(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Read, EngineError> {
        self.0.read(self.1, self.2, db, spec, args)
    }

    fn code(&self) -> StoredCode<'_> {
        self.0.code()
    }
}

impl State for At<'_, Frozen> {
    fn read(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Read, EngineError> {
        self.0.read(self.1, self.2, db, spec, args)
    }

    fn code(&self) -> StoredCode<'_> {
        self.0.code()
    }
}

/// Executes the scripts of reads on one thread.
struct Reader<'a> {
    node: ScriptNode,
    /// Made for the first one.
    lua: RefCell<Option<Interpreter>>,
    limits: Limits,
    /// On the loop's thread: the state that counts the work, the clock, and when the first script
    /// began. Scripts that take long are stopped there.
    on_loop: Option<(&'a Keyspace, (&'a dyn Clock, Mono))>,
    killed: Option<&'a AtomicBool>,
    time_us: u64,
    /// For the random numbers of the next script.
    seed: Cell<u64>,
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
        let Some(wanted) = Wanted::of(command.spec, args) else {
            return state.read(command.db, command.spec, args);
        };
        let mut around = ScriptContext {
            db: command.db,
            time_us: self.time_us,
            may_write: false,
            full: None,
            format: self.format,
            user: self.user.clone(),
        };
        let admitted = wanted.find(state.code())?.and_then(|code| {
            let invocation = code.invocation(args)?;
            around.heed(code.flags()?)?;
            Ok((code, invocation.on_lane(self.on_loop.is_none().then_some(self.time_us))))
        });
        let (code, invocation) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => return Ok(Read::Reply(refusal)),
        };
        let budget =
            self.on_loop.map(|(keyspace, since)| (keyspace, ScriptBudget::new(keyspace, since)));
        let seed = self.seed.replace(self.seed.get().wrapping_add(1));
        let caller = Caller {
            state,
            node: &self.node,
            around,
            budget,
            killed: self.killed,
            seed,
            why: None,
        };
        let mut lua = self.lua.borrow_mut();
        let lua = lua.get_or_insert_with(|| Interpreter::new(self.limits));
        lua.set_limits(self.limits);
        let library = |function: &_| state.code().library_of(function);
        let (ran, caller) =
            lua.session(|lua| code.run(lua, invocation, library, (&self.node, caller)));
        match (ran, caller.why) {
            (Ok(reply), _) => Ok(Read::Reply(reply)),
            (Err(_), Some(why)) => why,
            (Err(Halt::Killed), None) => Ok(Read::Reply(trial::killed())),
            (Err(Halt::Exceeded(error)), None) => Ok(Read::Reply(Reply::Error(error))),
            (Err(Halt::Engine(text)), None) => Err(EngineError::Io(std::io::Error::other(text))),
            (Err(Halt::TooLong | Halt::Cold), None) => Err(EngineError::Cold),
        }
    }
}

struct Caller<'a, S> {
    state: &'a S,
    node: &'a ScriptNode,
    around: ScriptContext,
    budget: Option<(&'a Keyspace, ScriptBudget<'a>)>,
    killed: Option<&'a AtomicBool>,
    seed: u64,
    /// The outcome of the read, if it is not the script's reply.
    why: Option<Result<Read, EngineError>>,
}

impl<S: State> Caller<'_, S> {
    fn unless_killed(&self) -> Result<(), Halt> {
        let is_killed = self.killed.is_some_and(|killed| killed.load(Ordering::Relaxed));
        if is_killed { Err(Halt::Killed) } else { Ok(()) }
    }

    fn answer(&mut self, words: &[Bytes]) -> Result<Reply, Halt> {
        self.unless_killed()?;
        self.budget.as_ref().map_or(Ok(()), |(keyspace, budget)| budget.call(keyspace))?;
        let node = self.node;
        let spec = match self.around.call(words, node) {
            Called::Answered(reply) => return Ok(reply),
            Called::Command(spec) => spec,
            Called::Inquiry(inquiry) => return node.inquire(&inquiry, || self.go_on()),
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
}

impl<S: State> Host for Caller<'_, S> {
    fn call(&mut self, words: &[Bytes]) -> Result<Reply, Halt> {
        self.answer(words).inspect(|reply| self.node.note(words, reply))
    }

    fn may(&self, words: &[Bytes]) -> bool {
        self.around.may(words)
    }

    fn go_on(&mut self) -> Result<(), Halt> {
        self.unless_killed()?;
        self.budget.as_mut().map_or(Ok(()), |(keyspace, budget)| budget.question(keyspace))
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        trial::log(level, message);
    }
}
