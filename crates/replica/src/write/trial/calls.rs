//! The commands that scripts call during a trial: carried out, and collected for the entry.

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::command::{self, Flags};
use quorate_api::{Args, Message, Reply, Span, Spec};
use quorate_env::Mono;
use quorate_keyspace::{Budget, Keyspace};
use quorate_script::{Halt, Host, LogLevel};

use super::{Bounds, ENTRY_TIME_MAX, End, Halted, Stop, log};
use crate::write::entry::{self, Effort};
use crate::write::surroundings::{Called, Surroundings};

/// How long one script may block the loop.
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(2);

/// The space that a script has left in its entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EntrySpace {
    pub(super) bytes: usize,
    /// The highest position of a command.
    pub(super) position: u64,
}

/// The commands of one part that have changed something.
pub(super) struct Calls<'t> {
    pub(super) keyspace: &'t mut Keyspace,
    pub(super) out: Vec<u8>,
    pub(super) count: usize,
    args: usize,
    /// Elements that commands among them have gone through.
    walked: u64,
    is_on_loop: bool,
    /// The budget of each read.
    budget: Budget,
    room: EntrySpace,
    /// The memory of the messages that all parts have published so far.
    pub(super) published_bytes: usize,
    pub(super) messages: Vec<Message>,
    /// Reused memory.
    spans: Vec<Span>,
    /// Calls so far: each has a chance of its own.
    draws: u64,
}

impl<'t> Calls<'t> {
    pub(super) fn new(keyspace: &'t mut Keyspace, is_on_loop: bool) -> Self {
        Self {
            keyspace,
            out: Vec::new(),
            count: 0,
            args: 0,
            walked: 0,
            is_on_loop,
            budget: if is_on_loop { Budget::of_a_script() } else { Budget::of_an_entry() },
            room: EntrySpace::default(),
            published_bytes: 0,
            messages: Vec::new(),
            spans: Vec::new(),
            draws: 0,
        }
    }

    /// Carries out a command on keys.
    pub(super) fn call(
        &mut self,
        db: u8,
        spec: &'static Spec,
        words: &[impl AsRef<[u8]>],
    ) -> Result<Reply, Halted> {
        let (start, mut spans) = (self.out.len(), std::mem::take(&mut self.spans));
        if !entry::put_words(&mut self.out, db, spec.id, words, &mut spans) {
            return Err(Halted::Full);
        }
        self.draws += 1;
        let reply = self.carry_out((start, db), spec, &spans, self.draws)?;
        self.spans = spans;
        if self.is_full() { Err(Halted::Full) } else { Ok(reply) }
    }

    pub(super) fn begin(&mut self, room: EntrySpace) {
        self.out.clear();
        (self.count, self.args, self.walked, self.room) = (0, 0, 0, room);
    }

    /// Carries out a command that [`entry::put_words`] has put at the end of `out`, from `start`
    /// on, and takes it back if it has changed nothing.
    fn carry_out(
        &mut self,
        (start, db): (usize, u8),
        spec: &'static Spec,
        spans: &[Span],
        draw: u64,
    ) -> Result<Reply, Stop> {
        let Some(args) = Args::new(&self.out, spans) else {
            unreachable!("a span outside of what was just written")
        };
        let spec = spec.asked_for(args);
        // The budget limits how much a read visits.
        let walks =
            spec.flags.has(Flags::WALKS) && (spec.is_write() || spec.flags.has(Flags::SEEKS));
        let walked = if walks { self.keyspace.reach(db, spec, args) } else { 0 };
        if spec.flags.has(Flags::SEEKS) {
            // Each element may stand for a key in each of its patterns.
            if self.is_on_loop && walked * args.len() as u64 > entry::LONG_ARGS as u64 {
                return Err(Stop::End(End::Elsewhere));
            }
            let reply = self.keyspace.look(db, spec, args)?;
            let destination = spec.destination(args).filter(|_| spec.is_write());
            let destination = destination.map(|at| args.at(at).to_vec());
            self.out.truncate(start);
            return match (reply, destination) {
                (Reply::Array(elements), Some(key)) => self.store(db, &key, elements, draw),
                (reply, _) => Ok(reply),
            };
        }
        if self.is_on_loop && walked > entry::LONG_ARGS as u64 {
            return Err(Stop::End(End::Elsewhere));
        }
        let tried = self.keyspace.try_command(&self.budget, db, spec, args, draw)?;
        if tried.has_changed {
            self.count += 1;
            self.args += spans.len();
            self.walked += walked;
        } else {
            self.out.truncate(start);
        }
        Ok(tried.reply)
    }

    /// Puts what SORT has found under `key`.
    fn store(
        &mut self,
        db: u8,
        key: &[u8],
        elements: Vec<Reply>,
        draw: u64,
    ) -> Result<Reply, Stop> {
        let (count, mut spans) = (elements.len(), Vec::new());
        for (id, words) in quorate_keyspace::stored(key, elements) {
            let start = self.out.len();
            if self.is_full() || !entry::put_words(&mut self.out, db, id, &words, &mut spans) {
                break;
            }
            let reply = self.carry_out((start, db), command::spec(id), &spans, draw)?;
            if reply.is_error() {
                return Ok(reply);
            }
        }
        Ok(Reply::Int(i64::try_from(count).unwrap_or(i64::MAX)))
    }

    /// How long it may take to apply them.
    pub(super) fn effort(&self) -> Effort {
        if self.args > entry::LONG_ARGS {
            Effort::Long
        } else if self.walked > entry::LONG_ARGS as u64 {
            Effort::ByState
        } else {
            Effort::Short
        }
    }

    /// Counts a message, which waits for its entry; false if there is no room for it.
    fn publish(&mut self, message: &Message) -> bool {
        let bytes = message.weight();
        self.published_bytes += bytes;
        let left = self.room.bytes.checked_sub(bytes);
        self.room.bytes = left.unwrap_or(0);
        left.is_some() && !self.is_full()
    }

    /// True when the entry has no room for more.
    fn is_full(&self) -> bool {
        self.out.len() > self.room.bytes || self.keyspace.position() >= self.room.position
    }
}

/// A script's way to the state.
pub(super) struct Caller<'c, 't> {
    calls: &'c RefCell<Calls<'t>>,
    around: Surroundings,
    bounds: &'c Bounds<'c>,
    /// When it began, if its time is limited.
    since: Option<Mono>,
    /// It was asked before whether it may go on.
    was_asked: bool,
    pub(super) why: Option<Halted>,
}

impl<'c, 't> Caller<'c, 't> {
    pub(super) fn new(
        calls: &'c RefCell<Calls<'t>>,
        around: Surroundings,
        bounds: &'c Bounds<'c>,
    ) -> Self {
        let since = bounds.loop_since.map(|(clock, _)| clock.now());
        Self { calls, around, bounds, since, was_asked: false, why: None }
    }
}

impl Host for Caller<'_, '_> {
    fn call(&mut self, words: &[Bytes]) -> Result<Reply, Halt> {
        let mut calls = self.calls.borrow_mut();
        match self.around.call(words) {
            Called::Answered(reply) => Ok(reply),
            Called::Message(message) if !calls.publish(&message) => {
                self.why = Some(Halted::Full);
                Err(Halt::Killed)
            }
            Called::Message(message) => {
                let listeners = (self.bounds.listeners)(&message.topic);
                calls.messages.push(message);
                Ok(Reply::Int(i64::try_from(listeners).unwrap_or(i64::MAX)))
            }
            Called::Command(spec) => calls.call(self.around.db, spec, words).map_err(|why| {
                self.why = Some(why);
                Halt::Killed
            }),
        }
    }

    fn may(&self, words: &[Bytes]) -> bool {
        self.around.may(words)
    }

    fn go_on(&mut self) -> Result<(), Halt> {
        // Order matters: killing only this script would continue with the others, which may be
        // endless.
        if self.bounds.is_given_up.load(Ordering::Relaxed) {
            return Err(Halt::TooLong);
        }
        // The kill is not meant for later scripts, which are tried again.
        if self.bounds.killed.load(Ordering::Relaxed)
            && self.bounds.killed.swap(false, Ordering::Relaxed)
        {
            return Err(Halt::Killed);
        }
        // At the first check the script has done little. If much time has passed, others have used
        // it.
        let was_asked = std::mem::replace(&mut self.was_asked, true);
        let times = self.bounds.loop_since.zip(self.since).filter(|_| was_asked);
        let Some(((clock, began), since)) = times else {
            return Ok(());
        };
        let now = clock.now();
        let late = now.since(since) > SCRIPT_TIME_MAX || now.since(began) > ENTRY_TIME_MAX;
        if late { Err(Halt::TooLong) } else { Ok(()) }
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        log(level, message);
    }
}
