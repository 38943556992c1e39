//! Entries that are tried out on the leader before they are proposed: those with scripts
//! (`docs/decisions/0019`), and those that may not fit into the memory (`docs/decisions/0032`).
//!
//! ```text
//!   as handed in   | SET a 1 | EVAL ... | INCR b |
//!                       |         |
//!                       v         v                    on a layer above the state, thrown away afterwards
//!   as proposed    | SET a 1 | tried: reply, SET c 1 | INCR b |
//! ```
//!
//! The trial runs the entry with its own index, time and seed. So the commands that a script has
//! written have the same results when they are applied. A part that is refused becomes a tried one
//! with the error and without commands.

mod calls;
mod lua;
mod memory;

use std::cell::{Cell, LazyCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_api::acl::{AclVersion, Known};
use quorate_api::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_COMMANDS_MAX};
use quorate_api::{ErrorCode, Message, Reply};
use quorate_consensus::planted::{self, Planted};
use quorate_engine::{Deferral, EngineError};
use quorate_env::{Clock, Mono};
use quorate_keyspace::{Keyspace, Moment, reply_codec, reply_size};
use quorate_script::{Interpreter, LogLevel, Session};

use self::calls::{Caller, Calls, EntrySpace};
use crate::apply::carry::{self, Name};
use crate::apply::error::ApplyError;
use crate::entry::{self, Command, EntryCost, Part, Parts, Work};
use crate::propose::carried::{Candidates, Carrier};
use crate::propose::free_space::{self, FreeSpace};
use crate::rights;
use crate::scripts::budget::ENTRY_RECORDS;
use crate::scripts::node::ScriptNode;
use crate::tickets::queue::Place;
use crate::write::batch::Cut;

/// Bytes that a script must leave free in its entry, for housekeeping and the heads of parts.
const SPARE_BYTES: usize = 64 * 1024;

/// The inputs and limits of a trial.
pub(crate) struct Inputs<'a> {
    /// On the loop's thread: its clock, and when it began. Scripts that take long are stopped
    /// there.
    pub(crate) loop_since: Option<(&'a dyn Clock, Mono)>,
    /// Somebody has asked for the end of the script.
    pub(crate) killed: &'a AtomicBool,
    /// Nobody wants the entry any more.
    pub(crate) is_given_up: &'a AtomicBool,
    /// The time of the next script. It is unique, because some scripts make names from it.
    pub(crate) time_us: &'a Cell<u64>,
    pub(crate) space: FreeSpace,
    /// The bounds of the parts without scripts, if they fit. Otherwise all parts are tried.
    pub(crate) known: Option<free_space::Bounds>,
    /// The blocked clients that its pushes may serve.
    pub(crate) candidates: &'a Candidates,
    pub(crate) format: u64,
    pub(crate) node: &'a ScriptNode,
}

/// The entry that a trial has made.
#[derive(Debug, Default)]
pub(crate) struct Made {
    pub(crate) entry: Vec<u8>,
    /// To be published when the entry is applied.
    pub(crate) messages: Vec<Message>,
    /// Everything after the cut did not fit, and goes into the next entry.
    pub(crate) cut: Option<Cut>,
    pub(crate) bounds: free_space::Bounds,
    /// The candidates whose attempts it has.
    pub(crate) carried: Vec<u64>,
}

/// Why one attempt has ended.
enum Break {
    /// The replica must stop, or the trial is [deferred](ApplyError::is_deferred).
    Failed(ApplyError),
    /// This part has no place in the entry; this is its reply. The others are tried anew without
    /// it.
    Without(usize, Reply),
    /// This part does not fit into the memory with the attempts so far, and the entry can't end
    /// before it. The entry is tried without attempts, which get entries of their own.
    Crowded(usize),
    /// The entry has become large, or has no space for this part: it ends there.
    Full(Ending),
    /// Applying the entry will take long, and its seed does not say so.
    Unmarked,
}

impl<E: Into<ApplyError>> From<E> for Break {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Makes the next entry from `input`, a sealed entry in which `scripts` parts have scripts.
/// `keyspace` stays unchanged.
pub(crate) fn make_entry(
    keyspace: &mut Keyspace,
    lua: &mut Interpreter,
    mut input: Bytes,
    scripts: usize,
    inputs: &Inputs<'_>,
) -> Result<Made, ApplyError> {
    let (mut refused, mut crowded, nobody) = (BTreeMap::new(), None, Candidates::default());
    loop {
        let attempt = keyspace.dry_run_here(|keyspace| {
            if inputs.loop_since.is_some() && !planted::is(Planted::NoBudget) {
                keyspace.limit_work();
            }
            let calls = RefCell::new(Calls::new(keyspace, inputs.space.memory));
            let mut out = Vec::with_capacity(input.len() + 256);
            let ran = lua.session(|lua| {
                let (input, refused, calls, out) = (&input, &refused, &calls, &mut out);
                let (ending, user, reply, growth) = (None, None, Vec::new(), 0);
                let carrier = Carrier::new(crowded.map_or(inputs.candidates, |_| &nobody));
                Run {
                    lua,
                    inputs,
                    input,
                    refused,
                    crowded,
                    calls,
                    out,
                    carrier,
                    reply,
                    ending,
                    user,
                    growth,
                    push_bytes: 0,
                }
                .run(scripts)
            });
            let Calls { keyspace, mut messages, .. } = calls.into_inner();
            let untried = inputs.known.map_or(0, |known| known.growth);
            let growth = untried.saturating_add(keyspace.growth(0));
            let cut = match ran {
                Ok(()) => None,
                Err(Break::Full(ending)) => {
                    out.truncate(ending.bytes);
                    messages.truncate(ending.messages);
                    Some(ending.cut)
                }
                Err(stop) => return Err(stop),
            };
            Ok(Made {
                carried: inputs.candidates.carried_by(&out),
                entry: out,
                messages,
                cut,
                bounds: free_space::Bounds { growth, renames: true },
            })
        });
        inputs.node.end_run(attempt.is_ok());
        match attempt {
            Ok(made) => return Ok(made),
            Err(Break::Failed(error)) => return Err(error),
            Err(Break::Full(_)) => unreachable!("that makes an entry"),
            Err(Break::Without(nth, reply)) => {
                refused.insert(nth, reply);
                // Without this part the attempts may fit.
                crowded = None;
            }
            Err(Break::Crowded(nth)) => crowded = Some(nth),
            Err(Break::Unmarked) => {
                let mut marked = input.to_vec();
                entry::mark(&mut marked, EntryCost::Long);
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

/// A client's part.
struct Request<'a> {
    /// Identifies it in each go at the entry.
    nth: usize,
    name: Option<Name<'a>>,
    /// The bytes of its name, and its own.
    encoded: [&'a [u8]; 2],
    /// The commands after it.
    behind: usize,
}

/// One go at an entry.
struct Run<'a, 's, 'c, 't> {
    lua: &'a mut Session<'s, Caller<'c, 't>>,
    inputs: &'c Inputs<'c>,
    input: &'a Bytes,
    refused: &'a BTreeMap<usize, Reply>,
    /// The part for which this go does without attempts.
    crowded: Option<usize>,
    /// Shared with the script that is running: no borrow may last while one runs.
    calls: &'c RefCell<Calls<'t>>,
    /// The entry so far.
    out: &'a mut Vec<u8>,
    carrier: Carrier<'c>,
    /// Reused memory for an encoded reply.
    reply: Vec<u8>,
    /// The last place where the entry may end.
    ending: Option<Ending>,
    /// The user of the current part, if the user's rights are limited.
    user: Option<Arc<Known>>,
    /// About how many bytes the parts so far have added to the data.
    growth: u64,
    /// While attempts follow their push: what the push was allowed for its own size. It may have
    /// taken the data beyond the ceiling, and its clients must not be refused for that.
    push_bytes: u64,
}

impl Run<'_, '_, '_, '_> {
    fn run(&mut self, scripts: usize) -> Result<(), Break> {
        let input = self.input;
        let (timestamp_ms, seed, mut parts) = Parts::of_entry(input, Vec::new())?;
        let index = self.calls.borrow().keyspace.applied() + 1;
        self.calls.borrow_mut().keyspace.begin(Moment { index, timestamp_ms, seed });
        let mut start = parts.position();
        self.out.extend_from_slice(input.get(..start).unwrap_or_default());
        // The commands after a script need positions, too.
        let requests = entry::requests(input.get(start..).unwrap_or_default());
        let mut behind: usize = requests.map(|(_, part)| part.commands().len()).sum();
        behind += self.inputs.candidates.len();
        let (mut done, mut nth, mut name) = (0, 0, None);
        let (mut attempts, mut writes, mut forwarded) = (0, 0, 0);
        while done < scripts || self.inputs.known.is_none() {
            if self.inputs.is_given_up.load(Ordering::Relaxed) {
                return Err(EngineError::from(Deferral::Cancelled).into());
            }
            if parts.read_ahead() {
                self.calls.borrow().keyspace.expect(parts.upcoming());
            }
            let name_end = parts.position();
            let Some(part) = parts.next()? else { break };
            let end = parts.position();
            if matches!(part, Part::Attempt { .. }) {
                self.may_end(Cut::Attempts(attempts), attempts, start)?;
                attempts += 1;
            } else if matches!(part, Part::Origin { .. }) {
                self.may_end(Cut::Forwarded(forwarded), writes + forwarded, start)?;
                forwarded += 1;
            } else if forwarded == 0 && name.is_none() {
                self.may_end(Cut::Own(writes), writes, start)?;
                writes += 1;
            }
            behind = behind.saturating_sub(part.commands().len());
            let bytes = |range| input.get(range).unwrap_or_default();
            match part {
                Part::Once { client, sequence, fingerprint } => {
                    name = Some((parts.client(client), sequence, fingerprint));
                    continue;
                }
                Part::Origin { .. } => self.out.extend_from_slice(bytes(start..end)),
                Part::Command(_) | Part::Transaction { .. } | Part::Attempt { .. } => {
                    let (name, encoded) =
                        (name.take(), [start..name_end, name_end..end].map(bytes));
                    self.take_part_and_attempts(
                        &Request { nth, name, encoded, behind },
                        (&parts, &part),
                    )?;
                    (done, nth) = (done + usize::from(part.is_tried()), nth + 1);
                }
                Part::Housekeep { .. } | Part::Tried { .. } => {
                    unreachable!("clients send no such part")
                }
            }
            start = end;
        }
        self.carrier.copy(input.get(start..).unwrap_or_default(), self.out);
        Ok(())
    }

    /// Takes a part, and the attempts of the clients that it serves.
    fn take_part_and_attempts(
        &mut self,
        request: &Request<'_>,
        (parts, push): (&Parts<'_>, &Part),
    ) -> Result<(), Break> {
        let (mut begins, was_full) = (self.out.len(), self.is_full());
        self.push_bytes = 0;
        self.take_part(request, (parts, push))?;
        // Found only once: that goes through all commands of a transaction.
        let push_bytes = LazyCell::new(|| Work::of(push, request.encoded[1].len()).memory_bytes());
        loop {
            // Of a script, only this shows what it has pushed.
            self.carrier.note(self.out.get(begins..).unwrap_or_default());
            let has_supply = |((db, key), kind): &Place, _| {
                self.calls.borrow().keyspace.has_supply_within(*db, key, kind)
            };
            let Some(attempt) = self.carrier.next_attempt(has_supply) else { return Ok(()) };
            if !was_full {
                self.push_bytes = *push_bytes;
            }
            let mut parts = Parts::bare(attempt, Vec::new());
            let part = parts.next()?.ok_or_else(|| parts.wrong("an empty attempt"))?;
            begins = self.out.len();
            let request = Request { name: None, encoded: [&[], attempt], ..*request };
            self.take_part(&request, (&parts, &part))?;
        }
    }

    /// Runs a client's part, and puts it into the entry: as it is, as what its scripts have done,
    /// or as its refusal.
    fn take_part(
        &mut self,
        request: &Request<'_>,
        (parts, part): (&Parts<'_>, &Part),
    ) -> Result<(), Break> {
        let &Request { nth, name, encoded: [name_bytes, part_bytes], .. } = request;
        let work = Work::of(part, part_bytes.len());
        // Applying the part will refuse it, or find its stored reply.
        let is_settled = {
            let keyspace = &*self.calls.borrow().keyspace;
            let stored = |(client, sequence, print)| keyspace.once_before(client, sequence, print);
            rights::check(keyspace, parts.acl_version()).is_err()
                || name.map(stored).transpose()?.flatten().is_some()
        };
        if !is_settled && let Some(refusal) = self.admit(nth, (parts, part), work)? {
            match (part, &refusal) {
                (Part::Attempt { ticket, .. }, Reply::Error(error)) => {
                    entry::put_refused_attempt(self.out, *ticket, &error.message);
                }
                // Without its name, so that it can be sent again.
                _ => put_reply(self.out, parts.acl_version(), &refusal),
            }
            return Ok(());
        }
        self.out.extend_from_slice(name_bytes);
        if !part.is_tried() {
            self.out.extend_from_slice(part_bytes);
        } else if is_settled {
            put_reply(self.out, parts.acl_version(), &Reply::Nil);
        }
        if is_settled {
            return Ok(());
        }
        let ran = if part.is_tried() {
            self.make_part(request, (parts, part))
        } else {
            self.calls.borrow_mut().run_as_it_is(parts, part).map_err(Break::from)
        };
        let stored = ran.and_then(|reply| {
            let Some((client, sequence, fingerprint)) = name else { return Ok(()) };
            let keyspace = &mut *self.calls.borrow_mut().keyspace;
            Ok(keyspace.once_after(client, sequence, fingerprint, &reply)?)
        });
        // The script may have hidden the cause. No other thread has more memory for this part.
        if self.calls.borrow().keyspace.exceeded() == Some(Deferral::OverMemory) {
            return Err(self.out_of_memory(nth));
        }
        stored?;
        let may_grow = |one: &Command| one.spec.may_grow(parts.args(one));
        let grows =
            part.commands().iter().any(may_grow) || (part.is_tried() && self.calls.borrow().grows);
        self.check_growth(nth, work, grows)
    }

    /// Marks a possible end of the entry, if there are commands or batches `before` it, which had
    /// `taken` bytes. The entry ends here if scripts have made it large or have kept the loop for
    /// long, because that delays all clients.
    fn may_end(&mut self, cut: Cut, before: usize, taken: usize) -> Result<(), Break> {
        let (bytes, messages) = (self.out.len(), self.calls.borrow().messages.len());
        self.ending = (before > 0).then_some(Ending { cut, bytes, messages });
        let is_large = bytes + self.calls.borrow().published_bytes > taken + ENTRY_BYTES_TARGET;
        let is_long = self.inputs.loop_since.is_some()
            && self.calls.borrow().keyspace.spent().records > ENTRY_RECORDS;
        self.ending
            .filter(|_| is_large || is_long)
            .map_or(Ok(()), |ending| Err(Break::Full(ending)))
    }

    /// There is no space for what this script writes, publishes or answers.
    fn full(&self, nth: usize) -> Break {
        self.ending.map_or_else(|| Break::Without(nth, too_much()), Break::Full)
    }

    /// Runs a part with scripts, and puts its result into the entry.
    fn make_part(
        &mut self,
        &Request { nth, behind, .. }: &Request<'_>,
        (parts, part): (&Parts<'_>, &Part),
    ) -> Result<Reply, Break> {
        let rest = self.input.len() - parts.position() + self.inputs.candidates.work.bytes;
        let position = ENTRY_COMMANDS_MAX.saturating_sub(behind) as u64;
        let taken = rest + self.out.len() + self.calls.borrow().published_bytes;
        let bytes = ENTRY_BYTES_MAX.saturating_sub(SPARE_BYTES + taken);
        self.calls.borrow_mut().begin(EntrySpace { bytes, position });
        let reply = self.execute(parts, part).map_err(|stop| match stop {
            Halted::Failed(error) => error.into(),
            Halted::Answered(_) => unreachable!("its command takes the reply"),
            Halted::Refused(reply) => Break::Without(nth, reply),
            Halted::Full => self.full(nth),
        })?;
        // Leaving out the attempts has not helped the script, so they go back in.
        let is_oom = matches!(&reply, Reply::Error(error) if error.code == ErrorCode::Oom);
        if is_oom && self.crowded == Some(nth) && self.is_held_back() {
            return Err(Break::Without(nth, reply));
        }
        let calls = &*self.calls.borrow();
        self.reply.clear();
        if !reply_codec::encode(&reply, &mut self.reply, bytes.saturating_sub(calls.out.len())) {
            return Err(self.full(nth));
        }
        if calls.is_long() && entry::cost(self.input) < EntryCost::Long {
            return Err(Break::Unmarked);
        }
        entry::put_acl_version(self.out, parts.acl_version());
        entry::put_tried(self.out, &self.reply, calls.count, &calls.out);
        Ok(reply)
    }

    fn execute(&mut self, parts: &Parts<'_>, part: &Part) -> Result<Reply, Halted> {
        self.user =
            self.calls.borrow().keyspace.users().of_acl_version(parts.acl_version()).cloned();
        match part {
            Part::Command(command) => self.command(parts, command),
            Part::Transaction { watches, commands } => {
                if !carry::watches_hold(self.calls.borrow().keyspace, watches)? {
                    return Ok(Reply::NilArray);
                }
                let replies =
                    commands.iter().map(|command| match self.command(parts, command)? {
                        // The commands after a script must not take effect without it.
                        Reply::Error(error)
                            if error.code == ErrorCode::Oom && self.is_held_back() =>
                        {
                            Err(Halted::Refused(Reply::Error(error)))
                        }
                        reply => Ok(self.calls.borrow_mut().keep(reply)?),
                    });
                reply_size::transaction_reply(replies)
            }
            _ => unreachable!("a part without a script"),
        }
    }

    /// True while the present part may not grow the data: they are at their limit, and it has not
    /// begun to write.
    fn is_held_back(&self) -> bool {
        self.is_full() && !self.calls.borrow().has_written
    }

    fn command(&mut self, parts: &Parts<'_>, command: &Command) -> Result<Reply, Halted> {
        let (db, spec, args) = (command.db, command.spec, parts.args(command));
        if command.is_script() {
            return self.with_lua(db, spec, args);
        }
        let words: Vec<_> = args.iter_from(0).collect();
        self.calls.borrow_mut().call(db, spec, &words)
    }
}

/// Appends a part that changes nothing, and has this reply unless applying it finds another.
fn put_reply(out: &mut Vec<u8>, acl_version: AclVersion, reply: &Reply) {
    let mut encoded = Vec::new();
    let fits = reply_codec::encode(reply, &mut encoded, ENTRY_BYTES_MAX);
    assert!(fits, "a refusal is short");
    entry::put_acl_version(out, acl_version);
    entry::put_tried(out, &encoded, 0, &[]);
}

/// Why a part was not completed.
enum Halted {
    Failed(EngineError),
    /// A command with Lua has ended early with this reply, and the part goes on.
    Answered(Reply),
    /// It leaves nothing behind, and this is its reply.
    Refused(Reply),
    /// The entry has no space for it.
    Full,
}

impl From<EngineError> for Halted {
    fn from(error: EngineError) -> Self {
        Self::Failed(error)
    }
}

fn too_much() -> Reply {
    Reply::err(format!(
        "nothing was changed: the writes, the messages and the reply of a script, with those of \
         others that were sent at the same time, have {ENTRY_BYTES_MAX} bytes at most; do less at \
         a time"
    ))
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
