//! Collects per-command statistics for INFO: calls, duration and failures.
//!
//! Reading the clock is more expensive than many commands, so a [`LatencyMeter`] reads it once per
//! poll of the connection, and divides the busy time evenly among the completed commands. If a
//! pipeline of 1000 GETs takes a millisecond, each GET counts as a microsecond. The sum is the time
//! that clients waited for this node, excluding the network. Percentiles record the full
//! millisecond, because divided times would let a pipeline hide a slow disk.

use std::cell::{Cell, OnceCell};
use std::time::Duration;

use quorate_api::command::Flags;
use quorate_api::status::ScriptCalls;
use quorate_api::{CommandId, Histogram, Reply, Spec, command};
use quorate_env::Mono;

use crate::commands::subcommands::{self, SUBCOMMANDS, Subcommand};

/// The index of a command in the statistics. Subcommands are counted separately, as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandStatsIndex(usize);

/// Returns the highest command ID plus one, which is the index of the first subcommand.
fn commands() -> usize {
    command::all().map(|spec| spec.id as usize + 1).max().unwrap_or_default()
}

impl CommandStatsIndex {
    /// Excludes a command from the statistics, because it is counted elsewhere.
    pub(crate) const NONE: Self = Self(usize::MAX);

    /// Returns the index of a top-level command.
    #[inline]
    pub(crate) fn command(spec: &Spec) -> Self {
        Self(spec.id as usize)
    }

    pub(crate) fn is(self, id: CommandId) -> bool {
        self.0 == id as usize
    }

    fn has(self, flag: Flags) -> bool {
        let spec = u16::try_from(self.0).ok().and_then(command::by_id);
        spec.is_some_and(|spec| spec.flags.has(flag))
    }

    /// Returns whether RESP3 sends the command's map reply as an array of pairs.
    pub(crate) fn has_pairs(self) -> bool {
        self.has(Flags::PAIRS)
    }

    /// True if even a string or a null reply of the command has another shape in RESP3.
    #[inline]
    pub(crate) fn reshapes_scalars(self) -> bool {
        use CommandId::{JsonNumincrby, JsonNummultby, JsonNumpowby, JsonType};
        self.is(JsonType)
            || self.is(JsonNumincrby)
            || self.is(JsonNummultby)
            || self.is(JsonNumpowby)
    }

    /// Converts a reply of this command to its RESP3 form.
    pub(crate) fn resp3(self, reply: Reply) -> Reply {
        let spec = u16::try_from(self.0).ok().and_then(command::by_id);
        if let Some(spec) = spec { spec.resp3(reply) } else { reply }
    }

    /// Returns the index of a subcommand.
    pub(crate) fn subcommand(row: &'static Subcommand) -> Self {
        let at = SUBCOMMANDS.iter().position(|other| std::ptr::eq(other, row));
        Self(commands() + at.unwrap_or_default())
    }
}

/// The statistics of one command.
#[derive(Debug, Default)]
pub(crate) struct CommandStats {
    calls: Cell<u64>,
    /// Calls that turned out not to be executed after a connection thread had already reported
    /// them. They must still be subtracted from the node's total.
    excess_calls: Cell<u64>,
    rejected: Cell<u64>,
    failed: Cell<u64>,
    time: Cell<Duration>,
    latencies: OnceCell<Histogram>,
    /// The node's counts of calls and failures of this command inside scripts, at the time when
    /// they were last added to these statistics.
    of_scripts: Cell<(u64, u64)>,
}

impl CommandStats {
    /// Subtracts `count` calls that were counted but not executed. If the counter has been reset or
    /// reported in the meantime, the remainder goes to `excess_calls`.
    fn take_back(&self, count: u64) {
        let present = count.min(self.calls.get());
        self.calls.set(self.calls.get() - present);
        add(&self.excess_calls, count - present);
    }

    fn is_zero(&self) -> bool {
        [&self.calls, &self.rejected, &self.failed].iter().all(|count| count.get() == 0)
    }

    /// Formats the command's `cmdstat` line of INFO.
    pub(crate) fn stats(&self) -> String {
        let (calls, usec) = (self.calls.get(), self.time.get().as_micros());
        let (rejected, failed) = (self.rejected.get(), self.failed.get());
        let hundredths = self.time.get().as_nanos() / 10 / u128::from(calls.max(1));
        let (whole, part) = (hundredths / 100, hundredths % 100);
        format!(
            "calls={calls},usec={usec},usec_per_call={whole}.{part:02},\
             rejected_calls={rejected},failed_calls={failed}"
        )
    }

    /// Returns the latency histogram, or `None` if it is empty.
    pub(crate) fn latencies(&self) -> Option<&Histogram> {
        self.latencies.get().filter(|latencies| !latencies.is_empty())
    }

    /// The fields of Redis' `latency_percentiles_usec`; `None` when nothing was measured.
    pub(crate) fn percentiles(&self) -> Option<String> {
        let latencies = self.latencies()?;
        let show = |(name, thousandths)| {
            let ns = latencies.percentile(thousandths).as_nanos();
            format!("p{name}={}.{:03}", ns / 1000, ns % 1000)
        };
        Some([("50", 500), ("99", 990), ("99.9", 999)].map(show).join(","))
    }
}

/// The statistics of all commands and subcommands.
#[derive(Debug)]
pub(crate) struct CommandStatsTable(Vec<CommandStats>);

impl Default for CommandStatsTable {
    fn default() -> Self {
        Self(
            std::iter::repeat_with(CommandStats::default)
                .take(commands() + SUBCOMMANDS.len())
                .collect(),
        )
    }
}

fn add(counter: &Cell<u64>, count: u64) {
    counter.set(counter.get().wrapping_add(count));
}

impl CommandStatsTable {
    /// Counts a call that the front-end or the node executes.
    #[inline]
    pub(crate) fn begin(&self, of: CommandStatsIndex) {
        if let Some(tally) = self.0.get(of.0) {
            add(&tally.calls, 1);
        }
    }

    /// Subtracts a call that was counted but not executed.
    pub(crate) fn take_back(&self, of: CommandStatsIndex) {
        if let Some(tally) = self.0.get(of.0) {
            tally.take_back(1);
        }
    }

    /// Counts a call that was refused before it was executed.
    pub(crate) fn reject(&self, of: CommandStatsIndex) {
        if let Some(tally) = self.0.get(of.0) {
            add(&tally.rejected, 1);
        }
    }

    /// Counts a call that was executed and returned an error.
    pub(crate) fn fail(&self, of: CommandStatsIndex) {
        if let Some(tally) = self.0.get(of.0) {
            add(&tally.failed, 1);
        }
    }

    /// Adds the calls that scripts have made since the last update. Their duration is attributed to
    /// the script.
    pub(crate) fn follow_scripts(&self, all: &[ScriptCalls]) {
        for ScriptCalls { command, calls, failed } in all {
            let Some(tally) = self.0.get(*command as usize) else { continue };
            let (calls_before, failed_before) = tally.of_scripts.replace((*calls, *failed));
            add(&tally.calls, calls.saturating_sub(calls_before));
            add(&tally.failed, failed.saturating_sub(failed_before));
        }
    }

    fn took(
        &self,
        of: CommandStatsIndex,
        BatchDuration { share, whole }: BatchDuration,
        calls: u32,
    ) {
        if let Some(tally) = self.0.get(of.0) {
            tally.time.set(tally.time.get().saturating_add(share.saturating_mul(calls)));
            tally.latencies.get_or_init(Histogram::default).add(whole, calls.into());
        }
    }

    /// Returns the name and statistics of each command that has been called.
    pub(crate) fn all(&self) -> impl Iterator<Item = (String, &CommandStats)> {
        let rows = |spec: &'static Spec| {
            let own = (spec.name.to_ascii_lowercase(), CommandStatsIndex::command(spec));
            let more = subcommands::of(spec.id)
                .map(|row| (row.full_name(), CommandStatsIndex::subcommand(row)));
            std::iter::once(own).chain(more)
        };
        let tallies =
            command::all().flat_map(rows).filter_map(|(name, of)| Some((name, self.0.get(of.0)?)));
        tallies.filter(|(_, tally)| !tally.is_zero())
    }

    /// Returns the non-empty latency histograms. A subcommand is paired with its parent's `Spec`.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (&'static Spec, &Histogram)> {
        let commands = command::all().map(|spec| (spec, self.0.get(spec.id as usize)));
        let rows = SUBCOMMANDS.iter().zip(self.0.iter().skip(self::commands()));
        let rows = rows.map(|(row, tally)| (command::spec(row.container), Some(tally)));
        commands.chain(rows).filter_map(|(spec, tally)| Some((spec, tally?.latencies()?)))
    }

    /// Adds the statistics of `other`, and resets `other`.
    pub(crate) fn take_from(&self, other: &Self) {
        for (sum, tally) in self.0.iter().zip(&other.0) {
            add(&sum.calls, tally.calls.take());
            sum.take_back(tally.excess_calls.take());
            add(&sum.rejected, tally.rejected.take());
            add(&sum.failed, tally.failed.take());
            sum.time.set(sum.time.get().saturating_add(tally.time.take()));
            if let Some(latencies) = tally.latencies() {
                sum.latencies.get_or_init(Histogram::default).merge(latencies);
                latencies.clear();
            }
        }
    }

    /// Resets all statistics to zero.
    pub(crate) fn reset(&self) {
        for tally in &self.0 {
            for count in [&tally.calls, &tally.excess_calls, &tally.rejected, &tally.failed] {
                count.set(0);
            }
            tally.time.set(Duration::ZERO);
            if let Some(latencies) = tally.latencies.get() {
                latencies.clear();
            }
        }
    }
}

/// The duration of a batch of commands that completed together, and one call's share of it.
#[derive(Clone, Copy, Debug)]
struct BatchDuration {
    share: Duration,
    whole: Duration,
}

/// The calls of one command that have completed since the last `LatencyMeter::read`.
#[derive(Debug)]
struct CompletedCalls {
    of: CommandStatsIndex,
    calls: u32,
    /// The number of commands per call: the transaction's length for EXEC, and otherwise 1.
    commands: u32,
}

/// Measures how long the commands of one connection take.
#[derive(Debug, Default)]
pub(crate) struct LatencyMeter {
    /// The start of the connection's busy time that has not been attributed to commands yet.
    since: Option<Mono>,
    answered: Vec<CompletedCalls>,
    /// The number of commands among which the busy time is divided.
    commands: u32,
}

impl LatencyMeter {
    /// True while the connection is not busy.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.since.is_none()
    }

    /// Starts measuring the connection's busy time at `now`.
    pub(crate) fn start(&mut self, now: Mono) {
        self.since = Some(now);
    }

    /// Returns whether any completed command has not been assigned a duration yet.
    pub(crate) fn has_any(&self) -> bool {
        !self.answered.is_empty()
    }

    /// Records that a command has completed.
    #[inline]
    pub(crate) fn answered(&mut self, of: CommandStatsIndex) {
        self.commands = self.commands.saturating_add(1);
        self.add(of, 1);
    }

    /// Records that an EXEC with `commands` queued commands has completed. The caller records each
    /// of those commands separately.
    pub(crate) fn answered_transaction(&mut self, of: CommandStatsIndex, commands: u32) {
        if commands == 0 {
            return self.answered(of);
        }
        self.add(of, commands);
    }

    #[inline]
    fn add(&mut self, of: CommandStatsIndex, commands: u32) {
        let known = self.answered.iter_mut().find(|it| it.of == of && it.commands == commands);
        match known {
            Some(answered) => answered.calls = answered.calls.saturating_add(1),
            None => self.answered.push(CompletedCalls { of, calls: 1, commands }),
        }
    }

    /// Divides the busy time up to `now` among the completed commands. The measurement continues
    /// unless `is_idle`.
    pub(crate) fn read(&mut self, now: Mono, is_idle: bool, calls: &CommandStatsTable) {
        let time = self.since.map_or(Duration::ZERO, |since| now.since(since));
        let each = time / self.commands.max(1);
        for CompletedCalls { of, calls: count, commands } in self.answered.drain(..) {
            calls.took(
                of,
                BatchDuration { share: each.saturating_mul(commands), whole: time },
                count,
            );
        }
        if self.commands > 0 || is_idle {
            self.since = (!is_idle).then_some(now);
        }
        self.commands = 0;
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::CommandId as Id;

    use super::*;

    fn at(us: u64) -> Mono {
        Mono(Duration::from_micros(us))
    }

    fn of(id: Id) -> CommandStatsIndex {
        CommandStatsIndex::command(command::spec(id))
    }

    fn shown(calls: &CommandStatsTable) -> Vec<String> {
        calls.all().map(|(name, tally)| format!("{name}:{}", tally.stats())).collect()
    }

    #[test]
    fn resp3_uses_maps_for_hgetall_and_xread_but_arrays_for_hrandfield_and_xrange() {
        let map = || Reply::Map(vec![(Reply::Int(1), Reply::Int(2))]);
        assert_eq!(of(Id::Hgetall).resp3(map()), map());
        let pair = Reply::Array(vec![Reply::Int(1), Reply::Int(2)]);
        assert_eq!(of(Id::Hrandfield).resp3(map()), Reply::Array(vec![pair]));
        assert_eq!(of(Id::Hrandfield).resp3(Reply::Nil), Reply::Nil);
        let named = || Reply::Array(vec![Reply::Array(vec![Reply::Int(1), Reply::Int(2)])]);
        let map = Reply::Map(vec![(Reply::Int(1), Reply::Int(2))]);
        assert_eq!(of(Id::Xread).resp3(named()), map);
        assert_eq!(of(Id::Xrange).resp3(named()), named());
    }

    #[test]
    fn the_duration_of_a_batch_is_divided_among_its_commands_without_loss() {
        let (calls, mut meter) = (CommandStatsTable::default(), LatencyMeter::default());
        meter.start(at(100));
        for (id, count) in [(Id::Get, 3), (Id::Set, 1)] {
            for _ in 0..count {
                calls.begin(of(id));
                meter.answered(of(id));
            }
        }
        meter.read(at(140), false, &calls);
        // No command completed in this poll, so the poll's duration is charged to the next command
        // that completes.
        meter.read(at(150), false, &calls);
        calls.begin(of(Id::Get));
        meter.answered(of(Id::Get));
        meter.read(at(160), true, &calls);
        assert!(meter.is_idle() && !meter.has_any());
        assert_eq!(
            shown(&calls),
            [
                "get:calls=4,usec=50,usec_per_call=12.50,rejected_calls=0,failed_calls=0",
                "set:calls=1,usec=10,usec_per_call=10.00,rejected_calls=0,failed_calls=0",
            ]
        );
        let (_, get) = calls.all().next().unwrap();
        // Three of the four GETs waited for the whole 40 microseconds of their batch.
        assert_eq!(get.percentiles().unwrap(), "p50=40.959,p99=40.959,p99.9=40.959");
        calls.reset();
        assert_eq!(shown(&calls), Vec::<String>::new());
        assert_eq!(calls.0.iter().find_map(CommandStats::percentiles), None);
    }

    #[test]
    fn a_transaction_takes_as_long_as_its_commands() {
        let (calls, mut meter) = (CommandStatsTable::default(), LatencyMeter::default());
        meter.start(at(0));
        calls.begin(of(Id::Exec));
        (0..4).for_each(|_| calls.begin(of(Id::Set)));
        meter.answered_transaction(of(Id::Exec), 4);
        (0..4).for_each(|_| meter.answered(of(Id::Set)));
        meter.read(at(80), true, &calls);
        assert_eq!(
            shown(&calls),
            [
                "set:calls=4,usec=80,usec_per_call=20.00,rejected_calls=0,failed_calls=0",
                "exec:calls=1,usec=80,usec_per_call=80.00,rejected_calls=0,failed_calls=0",
            ]
        );
    }
}
