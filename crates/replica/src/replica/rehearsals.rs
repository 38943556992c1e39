//! Runs a write that will probably change nothing as a linearizable read, so that it needs no log
//! entry (`docs/design/scripts.md#what-changes-nothing-is-not-logged`).
//!
//! Such a *rehearsal* waits for a read index, and then executes on a temporary layer. If it has
//! changed nothing, its reply is final, or it blocks like a logged pop. In every other case, the
//! result is discarded, and the command starts again as an ordinary write.

use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use quorate_api::command::Flags;
use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::{Call, Reply};
use quorate_keyspace::blocked_on;

use crate::commands::propose::free_space::GrowthAllowance;
use crate::commands::propose::trial::{self, TrialContext};
use crate::commands::read::reads::ReadBatch;
use crate::commands::scripts::code::LuaCodeRef;
use crate::commands::scripts::habits::WritePrediction;
use crate::commands::scripts::node::ScriptNodeInfo;
use crate::commands::scripts::{limited, limits};
use crate::context::effects::FatalError;
use crate::context::service::{Action, CommandClass};
use crate::context::session::SharedSession;
use crate::encoding::entry::{self, Part, PartDecoder};
use crate::encoding::tickets::REHEARSED_FORMAT;
use crate::replica::Replica;
use crate::state::error::ApplyError;
use crate::state::machine::is_nothing;

/// The size limit for a write that first runs as a read (a rehearsal). A larger command goes
/// straight to the log, because it might otherwise run on the event loop twice.
const BYTES_MAX: usize = KEY_BYTES_MAX;

impl Replica {
    /// Returns whether the write `call` should first run as a rehearsal.
    #[inline]
    pub(super) fn should_rehearse(&mut self, session: &SharedSession, call: &Call<'_>) -> bool {
        let Call { db, spec, args, .. } = *call;
        let is_script = spec.flags.has(Flags::TRIED);
        (is_script || self.keyspace().pops_nothing(db, spec, args))
            && session.may_rehearse()
            && call.idempotency.is_none()
            && args.payload_bytes() <= BYTES_MAX
            && self.service.action(CommandClass::GrowingWrite) == Action::Execute
            // Don't rehearse once a shard split is planned, because the root group must then keep a
            // copy of each write for resubmission.
            && self.layout().is_none()
            && if is_script {
                self.is_read_only_lately(session, call)
            } else {
                !spec.flags.has(Flags::BLOCKING) || self.format() >= REHEARSED_FORMAT
            }
    }

    #[inline(never)]
    fn is_read_only_lately(&mut self, session: &SharedSession, call: &Call<'_>) -> bool {
        // Don't rehearse above the memory limit, where a script's writes fail even if they would
        // change nothing. Nor while traffic is observed: the observer would see the calls of a
        // discarded run twice.
        if LuaCodeRef::of(call.spec, call.args).is_none()
            || self.limit.is_exceeded
            || self.scripts.shared.tap.is_active()
        {
            return false;
        }
        let (script, now) = (call.args.at(1), self.now());
        match self.scripts.habits.forecast(script, now) {
            WritePrediction::Reads => true,
            WritePrediction::Writes => false,
            // First run the script on the local state to see whether it writes, because a failed
            // rehearsal would cost the client a round trip to the leader.
            WritePrediction::Unsure => {
                let mut part = Vec::new();
                session.conditions().put(&mut part);
                entry::put_command(&mut part, call);
                let now_ms = self.local.now_ms();
                let replies = self.run_unchanging(&part.into(), now_ms, false);
                // Ignore an engine failure here: the command then runs as a write, which reports
                // the failure.
                let reads = replies.is_ok_and(|replies| !replies.is_empty());
                if !reads {
                    self.scripts.habits.record(script, false, now);
                }
                reads
            }
        }
    }

    /// Executes the rehearsals in `batch`, whose read index is applied. `now_ms` is the leader's
    /// time.
    pub(super) fn rehearse(&mut self, batch: ReadBatch, now_ms: u64) -> Result<(), FatalError> {
        let ReadBatch { parts: bytes, reply_handles, since, mut tickets, .. } = batch;
        let (bytes, now) = (Bytes::from(bytes), self.now());
        let mut parts = PartDecoder::bare(&bytes, Vec::new());
        // The replies of the commands that have been rehearsed in advance, followed by `None` for
        // the first command that must run as a write.
        let mut outcomes = Vec::new().into_iter().map(Some).chain(None);
        for mut reply_handle in reply_handles {
            let start = parts.position();
            let Ok(Some(Part::Command(command))) = parts.next() else {
                unreachable!("only single commands are rehearsed")
            };
            let (spec, args, part) = (command.spec, parts.args(&command), parts.since(start));
            let mut outcome = outcomes.next();
            if outcome.is_none() && !reply_handle.follows_returned() {
                let replies = self.run_unchanging(&bytes.slice(start..), now_ms, true);
                let replies = replies.map_err(|error| FatalError(error.to_string()))?;
                outcomes = replies.into_iter().map(Some).chain(Some(None));
                outcome = outcomes.next();
            }
            if let (Some(reply), true) = (&outcome, command.is_script()) {
                self.scripts.habits.record(args.at(1), reply.is_some(), now);
            }
            match outcome.flatten().filter(|_| !reply_handle.follows_returned()) {
                Some(reply) if !is_nothing(&reply) || blocked_on(spec, args).is_none() => {
                    self.reads.served += 1;
                    self.local.answer(reply_handle, Ok(reply));
                }
                Some(_)
                    if let Some(ticket) = tickets
                        .next()
                        .or_else(|| self.reads.take_tickets(&self.local, 1).next()) =>
                {
                    self.local.released.push(reply_handle.become_write());
                    self.tickets().begin_to_wait(reply_handle, ticket, part);
                }
                _ => self.local.take_back(vec![(reply_handle, part.to_vec())], since),
            }
        }
        Ok(())
    }

    /// Returns the replies of the leading commands in `parts` that change nothing. `counts` says
    /// whether their calls count in the statistics.
    fn run_unchanging(
        &mut self,
        parts: &Bytes,
        now_ms: u64,
        counts: bool,
    ) -> Result<Vec<Reply>, ApplyError> {
        let Self { local: on, scripts, .. } = self;
        scripts.advance_time(on.env.clock.wall_us());
        let node = ScriptNodeInfo::of(on, &scripts.shared);
        let lua = limited(&mut scripts.lua, limits(&on.settings));
        let (format, clock, seed) = (on.format(), &*on.env.clock, on.env.rng.next_u64());
        let (keyspace, catalog) = on.machine.keyspace_and_catalog();
        let inputs = TrialContext {
            loop_since: Some((clock, clock.now())),
            lane_since: None,
            has_ended_script: &AtomicBool::new(false),
            killed: &AtomicBool::new(false),
            is_given_up: &AtomicBool::new(false),
            time_us: &scripts.time_us,
            space: GrowthAllowance::UNLIMITED,
            large: None,
            is_large: false,
            known: None,
            clients: None,
            format,
            catalog,
            node: &node,
        };
        trial::run_unchanging(keyspace, lua, parts, (now_ms, seed), &inputs, counts)
    }
}
