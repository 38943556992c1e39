//! Passes a connection's commands to the [diagnostics](crate::diagnostics).

use std::time::Duration;

use quorate_api::command::{Family, Flags};
use quorate_api::{Args, CommandId, OwnedArgs, Spec};
use quorate_env::Mono;

use super::Session;
use crate::blocked::StallReason;
use crate::commands::subcommands;
use crate::diagnostics::slow_log::SlowLogEntry;
use crate::diagnostics::unanswered::{ARGUMENTS_MAX, SlowCommand};
use crate::stats;

/// The slow log truncates a client's name to this many characters.
const NAME_CHARS_MAX: usize = 128;

impl Session {
    /// Starts timing a new command. Reads the clock, unless earlier commands are already being
    /// timed.
    #[inline]
    pub(super) fn begin_timing(&mut self) {
        if self.meter.is_idle() || self.unanswered.is_empty() {
            let now = self.server.env.clock.now();
            if self.meter.is_idle() {
                self.meter.start(now);
            }
            if self.unanswered.is_empty() {
                self.unanswered.since = Some(now);
            }
        }
    }

    /// Reports an executed or queued command to the hot key sampler and to MONITOR clients.
    #[inline]
    pub(super) fn note_command(&self, spec: &'static Spec, args: Args<'_>) {
        let diagnostics = &self.server.shared.diagnostics;
        if self.server.hot_keys.is_due() {
            self.sample_key(spec, args);
        }
        if diagnostics.monitors.may_be_any() {
            self.show_to_monitors(spec, args);
        }
    }

    #[inline(never)]
    fn sample_key(&self, spec: &'static Spec, args: Args<'_>) {
        // Skip MEMORY USAGE, or a scan for the largest keys would make those keys appear hot.
        let is_data =
            spec.flags.has(Flags::READ.with(Flags::WRITE)) && spec.id != CommandId::Memory;
        let key = spec.key_positions(args).next().filter(|_| is_data).map(|at| args.at(at));
        self.server.hot_keys.sample(self.db, key, self.server.env.clock.now());
    }

    /// Sends a command to the MONITOR clients. As in Redis, administrative commands are omitted.
    #[cold]
    fn show_to_monitors(&self, spec: &'static Spec, args: Args<'_>) {
        let row = subcommands::find(spec.id, args.at(1));
        if !row.map_or(spec.flags, |row| row.flags).has(Flags::ADMIN) {
            let (server, wall_us) = (&self.server, self.server.env.clock.wall_us());
            let closed =
                server.shared.diagnostics.monitors.show(wall_us, &self.profile, spec, args);
            stats::add(&server.counters.cut, closed);
        }
    }

    /// Returns the arguments that the slow log shows for a transaction: EXEC, followed by the name
    /// and the first key of each queued command.
    pub(super) fn outline_of_transaction(&self, exec: &[u8]) -> Option<OwnedArgs> {
        let commands = self.multi.as_ref()?.commands().take(ARGUMENTS_MAX);
        let words = commands.flat_map(|(spec, args)| {
            // Omit a shard channel: it has the position of a key, but key permissions don't cover
            // it.
            let at = spec.key_positions(args).next().filter(|_| spec.family != Family::PubSub);
            let key = at.map(|at| args.at(at));
            [args.at(0)].into_iter().chain(key)
        });
        Some(OwnedArgs::new([exec].into_iter().chain(words)))
    }

    /// Registers an executed command, so that the slow log can record it once it completes. The
    /// time for which a blocking command waits does not count.
    pub(super) fn time_command(&mut self, spec: &'static Spec, args: Args<'_>) {
        let waits = matches!(self.blocked, StallReason::Waiting { .. });
        self.note_unanswered(spec, args, if waits { 0 } else { self.replies.asked });
    }

    #[inline]
    pub(super) fn note_unanswered(&mut self, spec: &'static Spec, args: Args<'_>, answers: u64) {
        let takes_all = self.server.shared.diagnostics.records_all();
        self.unanswered.note(spec, args, answers, takes_all);
    }

    /// At the end of a poll of the connection, measures the commands that have completed, and
    /// records the slow commands.
    #[inline]
    pub(super) fn time_answered(&mut self, now: Mono) {
        let is_last_under_way = matches!(
            self.blocked,
            StallReason::Translating(_) | StallReason::Subscribing(_) | StallReason::Sleep { .. }
        );
        let count = self.unanswered.answered(self.replies.taken, is_last_under_way);
        if count > 0 {
            let took =
                self.unanswered.since.replace(now).map_or(Duration::ZERO, |it| now.since(it));
            if took >= self.server.shared.diagnostics.threshold() {
                self.note_slow(count, took);
            }
            self.unanswered.forget(count);
        }
    }

    #[cold]
    fn note_slow(&self, count: usize, took: Duration) {
        let diagnostics = &self.server.shared.diagnostics;
        let (at_s, threshold) = (self.server.env.clock.wall_ms() / 1000, diagnostics.threshold());
        let mut slow_log = diagnostics.slow_log.lock();
        let execution_time =
            |answer| self.node.execution_time(self.replies.taken.saturating_sub(answer));
        for slow in self.unanswered.slow(count, (took, threshold), execution_time) {
            let SlowCommand { spec, words, took, executed } = slow;
            let is_fast = spec.flags.has(Flags::FAST) && spec.id != CommandId::Exec;
            let event = if is_fast { "fast-command" } else { "command" };
            diagnostics.spikes.lock().note(event, at_s, took);
            if slow_log.threshold.is_some_and(|threshold| took >= threshold) {
                let name = self.profile.name.read().chars().take(NAME_CHARS_MAX).collect();
                slow_log.add(SlowLogEntry {
                    at_s,
                    took,
                    executed,
                    spec,
                    words,
                    addr: self.profile.addr.clone(),
                    name,
                });
            }
        }
    }
}
