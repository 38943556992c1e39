//! Entries with scripts, tried out on the leader before they are proposed (`docs/decisions/0019`).
//!
//! ```text
//!   as handed in   | SET a 1 | EVAL ... | INCR b |
//!                       |         |
//!                       v         v                    on a layer above the state, thrown away afterwards
//!   as proposed    | SET a 1 | tried: reply, SET c 1 | INCR b |
//! ```
//!
//! The entry is carried out up to its last script, with its own index, time and seed: so the
//! commands that a script has written come to the same when they are applied.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::Known;
use quorate_api::command::Flags;
use quorate_api::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_COMMANDS_MAX};
use quorate_api::{Args, CommandId, ErrorCode, Message, Reply, Span, Spec, Topic, command};
use quorate_engine::EngineError;
use quorate_env::{Clock, Mono};
use quorate_keyspace::scripts::{Origin, SEEN_BYTES_MAX};
use quorate_keyspace::{Budget, Keyspace, Moment, reply_codec};
use quorate_script::{Halt, Host, LogLevel, Machine, sha1_hex};

use crate::apply::carry::{self, Name};
use crate::apply::error::ApplyError;
use crate::write::batch::Cut;
use crate::write::entry::{self, Command, Effort, EntryError, Part, Parts};
use crate::write::surroundings::{Called, Surroundings};

/// Kept free in an entry behind a script, for what else stands in it: housekeeping, heads of parts.
const SPARE_BYTES: usize = 64 * 1024;

/// One script may keep the loop for so long.
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(2);
/// So may all of an entry, or of a batch of reads: thousands of short ones, which would take as
/// long elsewhere. It is far below the time after which others miss a leader.
pub(crate) const ENTRY_TIME_MAX: Duration = Duration::from_millis(50);

/// What a trial is told of the world.
pub(crate) struct Bounds<'a> {
    /// On the loop's thread: its clock, and when it began. Scripts that take long are stopped
    /// there.
    pub(crate) loop_since: Option<(&'a dyn Clock, Mono)>,
    /// Somebody has asked for the end of the script.
    pub(crate) killed: &'a AtomicBool,
    /// Nobody wants the entry any more.
    pub(crate) is_given_up: &'a AtomicBool,
    /// The time of the next script. No two have the same: some make names of it.
    pub(crate) time_us: &'a Cell<u64>,
    /// Why what may grow the data is refused.
    pub(crate) full: Option<&'static str>,
    pub(crate) format: u64,
    /// How many hear what is published.
    pub(crate) listeners: &'a dyn Fn(&Topic) -> usize,
}

/// What a trial has made.
#[derive(Debug, Default)]
pub(crate) struct Made {
    pub(crate) entry: Vec<u8>,
    /// To be published when the entry is applied.
    pub(crate) messages: Vec<Message>,
    /// What lies behind it did not fit, and goes into the next entry.
    pub(crate) cut: Option<Cut>,
}

/// Why a trial has made no entry.
#[derive(Debug)]
pub(crate) enum End {
    /// It takes long, or needs what only the device has: it is to begin anew on a thread that may
    /// wait. Or it was given up.
    Elsewhere,
    /// The replica must stop.
    Failed(String),
}

/// Why one attempt has ended.
enum Stop {
    End(End),
    /// This script has no place in the entry; this is its reply. The others are tried anew without
    /// it.
    Without(usize, Reply),
    /// The entry has become large, or has no room for this script: it ends there.
    Full(Ending),
    /// What is applied may take so long, and the seed does not say so.
    Unmarked(Effort),
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::End(match error {
            EngineError::Cold => End::Elsewhere,
            error => End::Failed(error.to_string()),
        })
    }
}

impl From<EntryError> for Stop {
    fn from(error: EntryError) -> Self {
        Self::End(End::Failed(error.to_string()))
    }
}

impl From<ApplyError> for Stop {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Engine(error) => error.into(),
            error => Self::End(End::Failed(error.to_string())),
        }
    }
}

/// Makes an entry of `input`, a sealed one that holds `scripts` parts with scripts: the next one on
/// the state of `keyspace`, which stays as it is.
pub(crate) fn make_entry(
    keyspace: &mut Keyspace,
    lua: &mut Machine,
    mut input: Bytes,
    scripts: usize,
    bounds: &Bounds<'_>,
) -> Result<Made, End> {
    let mut refused = BTreeMap::new();
    loop {
        let attempt = keyspace.try_out(|keyspace| {
            let mut attempt = Attempt {
                lua: &mut *lua,
                bounds,
                input: &input,
                refused: &refused,
                calls: Calls {
                    keyspace,
                    out: Vec::new(),
                    count: 0,
                    args: 0,
                    walked: 0,
                    is_on_loop: bounds.loop_since.is_some(),
                    budget: match bounds.loop_since {
                        Some(_) => Budget::of_a_script(),
                        None => Budget::unlimited(),
                    },
                    room: Room::default(),
                    published_bytes: 0,
                },
                out: Vec::with_capacity(input.len() + 256),
                messages: Vec::new(),
                spans: Vec::new(),
                draws: 0,
                ending: None,
                user: None,
            };
            let cut = match attempt.run(scripts) {
                Ok(()) => None,
                Err(Stop::Full(Ending { cut, bytes, messages })) => {
                    attempt.out.truncate(bytes);
                    attempt.messages.truncate(messages);
                    Some(cut)
                }
                Err(stop) => return Err(stop),
            };
            Ok(Made { entry: attempt.out, messages: attempt.messages, cut })
        });
        match attempt {
            Ok(made) => return Ok(made),
            Err(Stop::End(end)) => return Err(end),
            Err(Stop::Full(_)) => unreachable!("that makes an entry"),
            Err(Stop::Without(script, reply)) => {
                refused.insert(script, reply);
            }
            Err(Stop::Unmarked(effort)) => {
                let mut marked = input.to_vec();
                entry::mark(&mut marked, effort);
                input = marked.into();
            }
        }
    }
}

/// Where an entry may end.
#[derive(Clone, Copy, Debug)]
struct Ending {
    cut: Cut,
    bytes: usize,
    messages: usize,
}

/// What a script may still write into its entry.
#[derive(Clone, Copy, Debug, Default)]
struct Room {
    bytes: usize,
    /// The highest position of a command.
    position: u64,
}

/// The commands of one part that have changed something.
struct Calls<'t> {
    keyspace: &'t mut Keyspace,
    out: Vec<u8>,
    count: usize,
    args: usize,
    /// Elements that commands among them have gone through.
    walked: u64,
    is_on_loop: bool,
    /// What each read may look at.
    budget: Budget,
    room: Room,
    /// What all parts so far publish takes memory, too.
    published_bytes: usize,
}

impl Calls<'_> {
    fn begin(&mut self, room: Room) {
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
        // What a read goes through, its budget limits.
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
    fn effort(&self) -> Effort {
        if self.args > entry::LONG_ARGS {
            Effort::Long
        } else if self.walked > entry::LONG_ARGS as u64 {
            Effort::ByState
        } else {
            Effort::Short
        }
    }

    /// Counts a message, which waits for its entry; false where there is no room for it.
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

/// One go at an entry.
struct Attempt<'t> {
    lua: &'t mut Machine,
    bounds: &'t Bounds<'t>,
    input: &'t Bytes,
    refused: &'t BTreeMap<usize, Reply>,
    calls: Calls<'t>,
    /// The entry so far.
    out: Vec<u8>,
    messages: Vec<Message>,
    /// Reused memory.
    spans: Vec<Span>,
    /// Reads so far: each has a chance of its own.
    draws: u64,
    /// The last place where the entry may end.
    ending: Option<Ending>,
    /// For whom the current part is tried, where his rights have limits.
    user: Option<Arc<Known>>,
}

impl Attempt<'_> {
    fn run(&mut self, scripts: usize) -> Result<(), Stop> {
        let input = self.input;
        let (stamp_ms, seed, mut parts) = Parts::of_entry(input, Vec::new())?;
        let index = self.calls.keyspace.applied() + 1;
        self.calls.keyspace.begin(Moment { index, stamp_ms, seed });
        let mut start = parts.position();
        self.out.extend_from_slice(input.get(..start).unwrap_or_default());
        let mut behind = commands_behind(input.get(start..).unwrap_or_default());
        let (mut done, mut name) = (0, None);
        let (mut writes, mut forwarded) = (0, 0);
        while done < scripts {
            let Some(part) = parts.next()? else { break };
            let end = parts.position();
            if matches!(part, Part::Origin { .. }) {
                self.may_end(Cut::Forwarded(forwarded), writes + forwarded, start)?;
                forwarded += 1;
            } else if forwarded == 0 && name.is_none() {
                self.may_end(Cut::Own(writes), writes, start)?;
                writes += 1;
            }
            behind = behind.saturating_sub(part.commands().len());
            if part.is_tried() {
                entry::put_grade(&mut self.out, parts.grade());
                self.make_part(done, name.take(), (&parts, &part), behind)?;
                done += 1;
                start = end;
                continue;
            }
            self.out.extend_from_slice(input.get(start..end).unwrap_or_default());
            start = end;
            let is_upheld = self.calls.keyspace.users().uphold(parts.grade());
            match part {
                Part::Once { client, sequence, fingerprint } => {
                    name = Some((parts.client(client), sequence, fingerprint));
                }
                Part::Origin { .. } | Part::Housekeep { .. } => {}
                // Who applies it refuses it, too.
                _ if !is_upheld => name = None,
                Part::Attempt { command, .. } => {
                    carry::command(self.calls.keyspace, &parts, &command)?;
                }
                Part::Command(_) | Part::Transaction { .. } | Part::Tried { .. } => {
                    let apply = |keyspace: &mut Keyspace| carry::apply(keyspace, &parts, &part);
                    carry::once(self.calls.keyspace, name.take(), apply)?;
                }
            }
        }
        self.out.extend_from_slice(input.get(start..).unwrap_or_default());
        Ok(())
    }

    /// The entry may end here, if there is something `before`: so many commands or batches, which
    /// had `taken` bytes. It does end where scripts have made it large: a large entry keeps
    /// everybody waiting.
    fn may_end(&mut self, cut: Cut, before: usize, taken: usize) -> Result<(), Stop> {
        let (bytes, messages) = (self.out.len(), self.messages.len());
        self.ending = (before > 0).then_some(Ending { cut, bytes, messages });
        let is_large = bytes + self.calls.published_bytes > taken + ENTRY_BYTES_TARGET;
        self.ending.filter(|_| is_large).map_or(Ok(()), |ending| Err(Stop::Full(ending)))
    }

    /// There is no room for what this script writes, publishes or answers.
    fn full(&self, script: usize) -> Stop {
        self.ending.map_or_else(|| Stop::Without(script, too_much()), Stop::Full)
    }

    /// Puts what a part with scripts comes to into the entry; so many commands lie `behind` it.
    fn make_part(
        &mut self,
        script: usize,
        name: Option<Name<'_>>,
        (parts, part): (&Parts<'_>, &Part),
        behind: usize,
    ) -> Result<(), Stop> {
        let rest = self.input.len() - parts.position();
        let position = ENTRY_COMMANDS_MAX.saturating_sub(behind) as u64;
        let taken = rest + self.out.len() + self.calls.published_bytes;
        let bytes = ENTRY_BYTES_MAX.saturating_sub(SPARE_BYTES + taken);
        self.calls.begin(Room { bytes, position });
        if !self.calls.keyspace.users().uphold(parts.grade()) {
            // Who applies it refuses it.
            put_nothing(&mut self.out, bytes);
            return Ok(());
        }
        if let Some((client, sequence, fingerprint)) = name
            && self.calls.keyspace.once_before(client, sequence, fingerprint)?.is_some()
        {
            // Who applies it finds the stored reply, too.
            put_nothing(&mut self.out, bytes);
            return Ok(());
        }
        let reply = match self.refused.get(&script) {
            Some(refusal) => refusal.clone(),
            None => self.execute(parts, part).map_err(|stop| match stop {
                Halted::Stop(stop) => stop,
                Halted::Refused(reply) => Stop::Without(script, reply),
                Halted::Full => self.full(script),
            })?,
        };
        let room = bytes.saturating_sub(self.calls.out.len());
        let Some(encoded) = encoded(&reply, room) else {
            return Err(self.full(script));
        };
        let effort = self.calls.effort();
        if effort > entry::effort(self.input) {
            return Err(Stop::Unmarked(effort));
        }
        entry::put_tried(&mut self.out, &encoded, self.calls.count, &self.calls.out);
        if let Some((client, sequence, fingerprint)) = name {
            self.calls.keyspace.once_after(client, sequence, fingerprint, &reply)?;
        }
        Ok(())
    }

    fn execute(&mut self, parts: &Parts<'_>, part: &Part) -> Result<Reply, Halted> {
        self.user = self.calls.keyspace.users().of_grade(parts.grade()).cloned();
        match part {
            Part::Command(command) => self.command(parts, command),
            Part::Transaction { watches, commands } => {
                if !carry::watches_hold(self.calls.keyspace, watches)? {
                    return Ok(Reply::NilArray);
                }
                let replies = commands.iter().map(|command| self.command(parts, command));
                Ok(Reply::Array(replies.collect::<Result<_, _>>()?))
            }
            Part::Once { .. }
            | Part::Origin { .. }
            | Part::Housekeep { .. }
            | Part::Tried { .. }
            | Part::Attempt { .. } => {
                unreachable!("a part without a script")
            }
        }
    }

    fn command(&mut self, parts: &Parts<'_>, command: &Command) -> Result<Reply, Halted> {
        let (db, spec, args) = (command.db, command.spec, parts.args(command));
        if command.is_script() {
            return self.script(db, spec, args);
        }
        let words: Vec<_> = args.iter_from(0).collect();
        self.plain(db, spec, &words)
    }

    /// Carries out a command on keys, which no script has called.
    fn plain(&mut self, db: u8, spec: &'static Spec, words: &[&[u8]]) -> Result<Reply, Halted> {
        let (start, mut spans) = (self.calls.out.len(), Vec::new());
        if !entry::put_words(&mut self.calls.out, db, spec.id, words, &mut spans) {
            return Err(Halted::Full);
        }
        self.draws += 1;
        let reply = self.calls.carry_out((start, db), spec, &spans, self.draws)?;
        if self.calls.is_full() { Err(Halted::Full) } else { Ok(reply) }
    }

    /// EVAL and its kin, and SCRIPT LOAD.
    fn script(&mut self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Reply, Halted> {
        let body = match self.body(db, spec, args)? {
            Ok(body) => body,
            Err(reply) => return Ok(reply),
        };
        let (keys, rest) = match arguments(args, |word| self.input.slice_ref(word)) {
            Ok(found) => found,
            Err(reply) => return Ok(reply),
        };
        let time_us = self.bounds.time_us.get();
        self.bounds.time_us.set(time_us + 1);
        let mut around = Surroundings {
            db,
            time_us,
            may_write: !spec.is_read(),
            full: self.bounds.full,
            format: self.bounds.format,
            user: self.user.clone(),
        };
        if let Err(refusal) = around.heed(&body) {
            return Ok(refusal);
        }
        let since = self.bounds.loop_since.map(|(clock, _)| clock.now());
        let mut caller = Caller {
            calls: &mut self.calls,
            around,
            bounds: self.bounds,
            since,
            was_asked: false,
            messages: &mut self.messages,
            draws: &mut self.draws,
            spans: &mut self.spans,
            why: None,
        };
        let ran = self.lua.run(&body, &keys, &rest, &mut caller);
        let why = caller.why.take();
        match (ran, why) {
            (Ok(reply), _) => Ok(reply),
            (Err(_), Some(why)) => Err(why),
            (Err(halt), None) => Err(of_halt(halt)),
        }
    }

    /// The body of the script that is called. One that is new is kept.
    fn body(
        &mut self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<Result<Bytes, Reply>, Halted> {
        let origin = match spec.id {
            CommandId::Evalsha | CommandId::EvalshaRo => {
                let found = self.calls.keyspace.script(args.at(1))?;
                return Ok(found.ok_or_else(no_script));
            }
            CommandId::ScriptLoad => Origin::Load,
            _ => Origin::Eval,
        };
        let body = self.input.slice_ref(args.at(1));
        let sha = sha1_hex(&body);
        if origin == Origin::Load || self.calls.keyspace.script(&sha)?.is_none() {
            if let Err(error) = self.lua.check(&body) {
                return Ok(Err(Reply::Error(error)));
            }
            if origin == Origin::Load || body.len() <= SEEN_BYTES_MAX {
                let spec = command::spec(CommandId::ScriptKeep);
                let words = [spec.name.as_bytes(), &sha, &body, origin.word()];
                self.plain(db, spec, &words)?;
            }
        }
        if origin == Origin::Load { Ok(Err(Reply::bulk(&sha))) } else { Ok(Ok(body)) }
    }
}

/// How many commands there are in `parts`: those behind a script need positions, too.
fn commands_behind(parts: &[u8]) -> usize {
    let (mut parts, mut count) = (Parts::bare(parts, Vec::new()), 0);
    while let Ok(Some(part)) = parts.next() {
        count += part.commands().len();
    }
    count
}

/// A part that changes nothing, for whoever finds another answer to it.
fn put_nothing(out: &mut Vec<u8>, bytes: usize) {
    entry::put_tried(out, &encoded(&Reply::Nil, bytes).unwrap_or_default(), 0, &[]);
}

/// Why a part is not what it would have been.
enum Halted {
    Stop(Stop),
    /// It leaves nothing behind, and this is its reply.
    Refused(Reply),
    /// The entry has no room for it.
    Full,
}

impl<E: Into<Stop>> From<E> for Halted {
    fn from(error: E) -> Self {
        Self::Stop(error.into())
    }
}

fn of_halt(halt: Halt) -> Halted {
    match halt {
        Halt::Killed => Halted::Refused(killed()),
        Halt::Engine(text) => Halted::Stop(Stop::End(End::Failed(text))),
        Halt::TooLong | Halt::Cold => Halted::Stop(Stop::End(End::Elsewhere)),
    }
}

/// The keys and the other arguments of a script that is called, each made by `share`.
pub(crate) fn arguments(
    args: Args<'_>,
    share: impl Fn(&[u8]) -> Bytes,
) -> Result<(Vec<Bytes>, Vec<Bytes>), Reply> {
    let count: Option<i64> =
        std::str::from_utf8(args.at(2)).ok().and_then(|text| text.parse().ok());
    let count = count.ok_or_else(Reply::not_an_integer)?;
    let count =
        usize::try_from(count).map_err(|_| Reply::err("Number of keys can't be negative"))?;
    if count > args.len() - 3 {
        return Err(Reply::err("Number of keys can't be greater than number of args"));
    }
    let mut words = args.iter_from(3).map(share);
    Ok((words.by_ref().take(count).collect(), words.collect()))
}

/// EVALSHA of a script that is not there.
pub(crate) fn no_script() -> Reply {
    Reply::error(ErrorCode::NoScript, "No matching script. Please use EVAL.")
}

/// What the client of a script hears that was ended.
pub(crate) fn killed() -> Reply {
    Reply::err("Error running script: Script killed by user with SCRIPT KILL. Nothing was changed.")
}

fn too_much() -> Reply {
    Reply::err(format!(
        "nothing was changed: the writes, the messages and the reply of a script, with those of \
         others that were sent at the same time, have {ENTRY_BYTES_MAX} bytes at most; do less at \
         a time"
    ))
}

fn encoded(reply: &Reply, bytes_max: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    reply_codec::encode(reply, &mut bytes, bytes_max).then_some(bytes)
}

/// A script's way to the state.
struct Caller<'c, 't> {
    calls: &'c mut Calls<'t>,
    around: Surroundings,
    bounds: &'c Bounds<'c>,
    /// When it began, where it must not take long.
    since: Option<Mono>,
    /// It was asked before whether it may go on.
    was_asked: bool,
    messages: &'c mut Vec<Message>,
    draws: &'c mut u64,
    spans: &'c mut Vec<Span>,
    why: Option<Halted>,
}

impl Caller<'_, '_> {
    fn carry_out(&mut self, spec: &'static Spec, words: &[Bytes]) -> Result<Reply, Halted> {
        let (start, db) = (self.calls.out.len(), self.around.db);
        if !entry::put_words(&mut self.calls.out, db, spec.id, words, self.spans) {
            return Err(Halted::Full);
        }
        *self.draws += 1;
        let reply = self.calls.carry_out((start, db), spec, self.spans, *self.draws)?;
        if self.calls.is_full() { Err(Halted::Full) } else { Ok(reply) }
    }
}

impl Host for Caller<'_, '_> {
    fn call(&mut self, words: &[Bytes]) -> Result<Reply, Halt> {
        match self.around.call(words) {
            Called::Answered(reply) => Ok(reply),
            Called::Message(message) if !self.calls.publish(&message) => {
                self.why = Some(Halted::Full);
                Err(Halt::Killed)
            }
            Called::Message(message) => {
                let listeners = (self.bounds.listeners)(&message.topic);
                self.messages.push(message);
                Ok(Reply::Int(i64::try_from(listeners).unwrap_or(i64::MAX)))
            }
            Called::Command(spec) => self.carry_out(spec, words).map_err(|why| {
                self.why = Some(why);
                Halt::Killed
            }),
        }
    }

    fn may(&self, words: &[Bytes]) -> bool {
        self.around.may(words)
    }

    fn go_on(&mut self) -> Result<(), Halt> {
        // Order matters: who ends one script only goes on with the others, which may have no end.
        if self.bounds.is_given_up.load(Ordering::Relaxed) {
            return Err(Halt::TooLong);
        }
        // Those behind it are tried again, and are not meant.
        if self.bounds.killed.load(Ordering::Relaxed)
            && self.bounds.killed.swap(false, Ordering::Relaxed)
        {
            return Err(Halt::Killed);
        }
        // Until it is asked again it has done little: if much time has passed, then others had it.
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

/// `redis.log`.
pub(crate) fn log(level: LogLevel, message: &[u8]) {
    let message = String::from_utf8_lossy(message);
    match level {
        LogLevel::Warning => tracing::warn!(%message, "a script says"),
        LogLevel::Notice => tracing::info!(%message, "a script says"),
        LogLevel::Debug | LogLevel::Verbose => tracing::debug!(%message, "a script says"),
    }
}

#[cfg(test)]
mod tests;
