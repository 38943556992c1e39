//! Limits the records that a read may visit, so that a read of a million elements does not delay
//! other clients.
//!
//! The cost of a read depends on the data rather than on the arguments, so it is not known in
//! advance. A thread that also serves other clients therefore assigns a budget to its reads. A read
//! that exceeds the budget stops with [`DeferReason::OverBudget`] and is retried on another thread.
//! The retry is safe because reads do not modify the state.
//!
//! A read that may visit any number of records has a memory limit for its reply instead. That limit
//! is necessary because a collection on disk can be larger than memory, and the limit on a client's
//! unread replies is checked only after a reply is complete.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::{ErrorCode, Reply};
use quorate_engine::engine::{OwnedRecord, StepCallback, Visitor};
use quorate_engine::{DeferReason, EngineError, FoundValue, Reader};
use quorate_search::StopCondition;

use crate::layout::copies::{ELEMENT_BYTES, ReplyArena};
use crate::layout::list_reply::ListFormat;
use crate::store::meter::{WorkMeter, records_in, records_to_skip};

/// The number of records that every read may visit, even if earlier reads have used up the budget.
const FREE: usize = 64;
/// Steps of matching a pattern that count as one record.
const STEPS: usize = 128;
/// The maximum memory for a reply. A reply that needs more would also be too long to send.
const REPLY_BYTES_MAX: usize = 8 * OUTPUT_BYTES_MAX;
/// The memory overhead of a record that is included in a reply, which is the size of several nested
/// replies.
const KEPT_RECORD_BYTES: usize = 6 * ELEMENT_BYTES;

/// From this cluster format on, the memory limit applies to every read within a log entry.
const COUNTS_ALL_FORMAT: u64 = 3;

/// The error for a read whose reply does not fit into the memory.
#[must_use]
pub fn reply_too_large() -> Reply {
    let text = "the reply needs more memory than this node has for it; read it in smaller parts, \
                by ranges or with a cursor";
    Reply::error(ErrorCode::Oom, text)
}

/// The number of records that a sequence of reads may visit.
#[derive(Debug)]
pub struct ReadBudget {
    /// The maximum number of records that a single read may visit.
    each: usize,
    /// The records left for all remaining reads together.
    left: Cell<usize>,
    /// The maximum memory for the reply of a single read.
    reply_bytes: usize,
    /// False in older cluster formats, which leave some parts of a reply out of the memory count.
    /// All members must give the same reply, so those parts stay uncounted there.
    counts_all: bool,
    cancelled: Option<Arc<AtomicBool>>,
    interrupt: Option<StopCondition>,
    list_form: Cell<ListFormat>,
}

impl ReadBudget {
    fn new(each: usize, all: usize) -> Self {
        Self {
            each,
            left: Cell::new(all),
            reply_bytes: REPLY_BYTES_MAX,
            counts_all: true,
            cancelled: None,
            interrupt: None,
            list_form: Cell::new(ListFormat::Ordinary),
        }
    }

    /// The budget for the reads of one event loop iteration: about two milliseconds.
    #[must_use]
    pub fn of_a_turn() -> Self {
        Self::new(4 * 1024, 16 * 1024)
    }

    /// The budget for reads on a worker thread, where only other reads wait: about ten
    /// milliseconds.
    #[must_use]
    pub fn of_a_lane() -> Self {
        Self::new(32 * 1024, 64 * 1024)
    }

    /// The budget for the reads of scripts on the event loop. Each script's own work limit bounds
    /// the number of reads.
    #[must_use]
    pub fn of_a_script() -> Self {
        Self::of_one(4 * 1024)
    }

    /// A budget for any number of reads, each of which may visit `records` records.
    pub(crate) fn of_one(records: usize) -> Self {
        Self::new(records, usize::MAX)
    }

    /// The smallest budget, which allows only the `FREE` records that every read may visit.
    #[must_use]
    pub fn least() -> Self {
        Self::new(FREE, 0)
    }

    /// The budget for reads that delay nothing urgent: any number of records, but each reply may
    /// use at most `bytes` of memory.
    #[must_use]
    pub fn of_memory(bytes: u64) -> Self {
        let reply_bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(REPLY_BYTES_MAX);
        Self { reply_bytes, ..Self::of_one(usize::MAX) }
    }

    /// The budget for reads within an entry or a script: any number of records. The memory limit is
    /// fixed, because all members must return the same reply.
    #[must_use]
    pub fn of_an_entry() -> Self {
        Self::of_memory(OUTPUT_BYTES_MAX as u64)
    }

    /// As `of_an_entry`, but counts memory by the rules of the cluster format `format`.
    pub(crate) fn in_format(format: u64) -> Self {
        Self { counts_all: format >= COUNTS_ALL_FORMAT, ..Self::of_an_entry() }
    }

    /// Makes reads stop at their next record once another thread sets `cancelled`.
    #[must_use]
    pub fn cancelled_by(self, cancelled: Arc<AtomicBool>) -> Self {
        Self { cancelled: Some(cancelled), ..self }
    }

    /// Makes searches fail with a timeout soon after `is_due` becomes true, even in the middle of a
    /// large document.
    #[must_use]
    pub fn interrupted_by(self, is_due: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { interrupt: Some(StopCondition::new(is_due)), ..self }
    }

    /// Runs `read`, during which reads outside of log entries return lists in the format `form`.
    /// Reads from different sessions share one budget, so each read sets its own format.
    pub fn with_form<T>(&self, form: ListFormat, read: impl FnOnce() -> T) -> T {
        let before = self.list_form.replace(form);
        let result = read();
        self.list_form.set(before);
        result
    }

    pub(crate) fn list_form(&self) -> ListFormat {
        self.list_form.get()
    }

    /// Returns whether reads fail with [`DeferReason::Cancelled`].
    #[inline]
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.as_ref().is_some_and(|cancelled| cancelled.load(Ordering::Relaxed))
    }

    /// Returns the memory limit for the reply to one request.
    #[must_use]
    pub fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }
}

/// A reader that charges one read to its budget, and ends the read when the budget is used up.
pub(crate) struct BudgetedReader<'a> {
    reader: &'a dyn Reader,
    budget: &'a ReadBudget,
    meter: &'a WorkMeter,
    /// The number of records that this read may still visit.
    left: Cell<usize>,
    /// The reply's arena, which counts the memory of reply elements. `elements_before` is the
    /// arena's count at the start of this read.
    copies: &'a ReplyArena,
    elements_before: usize,
    /// True if every visited record becomes part of the reply.
    keeps_all: Cell<bool>,
    is_too_large: Cell<bool>,
}

impl<'a> BudgetedReader<'a> {
    /// Creates the reader for the next read, whose reply is built with `copies`.
    pub(crate) fn new(
        reader: &'a dyn Reader,
        budget: &'a ReadBudget,
        meter: &'a WorkMeter,
        copies: &'a ReplyArena,
    ) -> Self {
        let left = Cell::new(budget.left.get().max(FREE).min(budget.each));
        let (elements_before, (keeps_all, is_too_large)) =
            (copies.element_bytes(), Default::default());
        Self { reader, budget, meter, left, copies, elements_before, keeps_all, is_too_large }
    }

    /// From now on, each visited record counts as a part of the reply.
    pub(crate) fn keep_all(&self) {
        self.keeps_all.set(true);
    }

    /// Returns the memory limit for the reply.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.budget.reply_bytes
    }

    /// The error, if the read was ended because its reply had become too large.
    pub(crate) fn refusal(&self) -> Option<Reply> {
        self.is_too_large.get().then(reply_too_large)
    }

    /// Charges one visited record of size `bytes` to the budget.
    #[inline]
    fn spend_record(&self, bytes: usize) -> Result<(), EngineError> {
        if self.keeps_all.get() {
            self.copies.count_element(KEPT_RECORD_BYTES + bytes);
        }
        self.check_reply()?;
        self.spend_bytes(1, bytes)
    }

    /// Counts `bytes` that are about to be put into the reply without [`ReplyArena::reply`].
    pub(crate) fn keep(&self, bytes: usize) -> Result<(), EngineError> {
        if !self.budget.counts_all {
            return Ok(());
        }
        self.copies.count_element(bytes);
        self.check_reply()
    }

    /// Ends the read if its reply has become too large.
    #[inline]
    fn check_reply(&self) -> Result<(), EngineError> {
        if self.copies.element_bytes().wrapping_sub(self.elements_before) > self.reply_bytes() {
            self.is_too_large.set(true);
            return Err(DeferReason::OverMemory.into());
        }
        Ok(())
    }

    /// Charges `records` records, and the `bytes` that are about to be copied, to the budget.
    #[inline]
    pub(crate) fn spend_bytes(&self, records: u64, bytes: usize) -> Result<(), EngineError> {
        self.spend(records.saturating_add(records_in(bytes)))
    }

    /// Limits this read to at most `records` more records. Returns true if a larger budget would
    /// not help the read.
    pub(crate) fn restrict(&self, records: u64) -> bool {
        let records = usize::try_from(records).unwrap_or(usize::MAX);
        self.left.update(|left| left.min(records));
        self.left.get() == records
    }

    /// Returns the condition that stops a search, if there is one.
    pub(crate) fn interrupt(&self) -> Option<StopCondition> {
        self.budget.interrupt.clone()
    }

    /// Fails as if the budget were exhausted if a search must stop.
    pub(crate) fn check_interrupt(&self) -> Result<(), EngineError> {
        if self.budget.interrupt.as_ref().is_some_and(StopCondition::is_due) {
            return Err(DeferReason::OverBudget.into());
        }
        Ok(())
    }

    /// How many more records this read may spend.
    pub(crate) fn records_left(&self) -> u64 {
        self.meter.records_left().min(self.left.get() as u64)
    }

    /// Charges pattern matching steps to the budget, before they are executed.
    pub(crate) fn spend_steps(&self, steps: usize) -> Result<(), EngineError> {
        self.spend((steps / STEPS) as u64)
    }

    #[inline]
    fn spend(&self, records: u64) -> Result<(), EngineError> {
        let (all, count) = (&self.budget.left, usize::try_from(records).unwrap_or(usize::MAX));
        all.set(all.get().saturating_sub(count));
        let left = self.left.get().checked_sub(count);
        self.left.set(left.unwrap_or(0));
        left.ok_or(DeferReason::OverBudget)?;
        if self.budget.is_cancelled() {
            return Err(DeferReason::Cancelled.into());
        }
        self.meter.spend(records)
    }

    /// Runs the scan `visit` with `visitor`, and stops the scan when the budget is exhausted.
    fn visit_with(
        &self,
        visitor: Visitor<'_>,
        visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut spent = Ok(());
        visit(&mut |key, value| {
            // Assign only an error, because each assignment must first drop the previous result.
            if let Err(error) = self.spend_record(key.len() + value.len()) {
                spent = Err(error);
                return ControlFlow::Break(());
            }
            visitor(key, value)
        })?;
        spent
    }

    /// Runs `skip`, which skips `before` records and returns the next record, and charges that work
    /// to the budget.
    fn skip_with(
        &self,
        before: usize,
        skip: impl FnOnce() -> Result<Option<OwnedRecord>, EngineError>,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.spend(records_to_skip(before))?;
        let Some((key, value)) = skip()? else { return Ok(None) };
        self.spend_record(key.len() + value.len())?;
        Ok(Some((key, value)))
    }
}

impl Reader for BudgetedReader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        let found = self.reader.get(key)?;
        let weight = self.meter.weight(key, found.as_ref().map_or(0, FoundValue::len));
        if weight > 0 && self.budget.counts_all {
            self.check_reply()?;
        }
        // A value that was read from a disk is a copy, not shared with the engine, so its size is
        // charged, too.
        let read =
            if let Some(FoundValue::Given(bytes)) = &found { records_in(bytes.len()) } else { 0 };
        self.spend(1 + weight.max(read)).map(|()| found)
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.reader.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.reader.visit(from, to, visitor))
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.reader.visit_back(from, to, visitor))
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.reader.count(from, to, &mut || self.spend(1).and_then(|()| step()))
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.reader.sum(from, to, &mut || self.spend(1).and_then(|()| step()))
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.skip_with(before, || self.reader.nth(from, to, before))
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.skip_with(before, || self.reader.nth_back(from, to, before))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::{OwnedArgs, command};

    use super::*;
    use crate::keyspace::{Keyspace, ReadOutcome};
    use crate::testing::TestKeyspace;

    fn read(
        keyspace: &Keyspace,
        budget: &ReadBudget,
        words: &[&str],
    ) -> Result<ReadOutcome, EngineError> {
        let args = OwnedArgs::new(words);
        let spec = command::lookup(args.as_args().at(0)).unwrap();
        keyspace.read(budget, keyspace.timestamp_ms(), 0, spec, args.as_args())
    }

    #[test]
    fn a_read_stops_when_it_exceeds_its_budget_and_a_small_read_never_does() {
        let mut play = TestKeyspace::default();
        let names: Vec<String> = (0..300).map(|n| format!("k{n}")).collect();
        for name in &names {
            play.run(&format!("SET {name} v"));
        }
        let keyspace = &play.keyspace;
        let budget = ReadBudget::new;
        let many: Vec<&str> =
            std::iter::once("MGET").chain(names.iter().map(String::as_str)).collect();
        for words in [&["KEYS", "*"][..], &["SCAN", "0", "COUNT", "300"], &many] {
            assert!(read(keyspace, &budget(301, 1000), words).is_ok(), "{}", words[0]);
            let refused = read(keyspace, &budget(299, 1000), words);
            assert!(
                matches!(refused, Err(EngineError::Deferred(DeferReason::OverBudget))),
                "{}",
                words[0]
            );
        }
        // The earlier reads use up the shared budget.
        let shared = budget(300, 700);
        let is_answered = |words| read(keyspace, &shared, words).is_ok();
        assert!(is_answered(&["KEYS", "*"]) && is_answered(&["KEYS", "*"]));
        assert!(!is_answered(&["KEYS", "*"]), "100 are left");
        for _ in 0..100 {
            assert!(is_answered(&["GET", "k1"]) && is_answered(&["SCAN", "0", "COUNT", "60"]));
        }
    }

    #[test]
    fn matching_a_long_pattern_against_long_names_exhausts_the_read_budget() {
        let mut play = TestKeyspace::default();
        let (name, long) = ("a".repeat(20_000), format!("*{}b", "a".repeat(10_000)));
        play.run(&format!("SET {name} v"));
        play.run(&format!("SADD s {name}"));
        for command in [&["KEYS"][..], &["SCAN", "0", "MATCH"], &["SSCAN", "s", "0", "MATCH"]] {
            for (pattern, is_quick) in [("*b", true), (&long, false)] {
                let words = [command, &[pattern]].concat();
                let answer = read(&play.keyspace, &ReadBudget::of_a_turn(), &words);
                assert_eq!(answer.is_ok(), is_quick, "{command:?}");
            }
        }
    }

    #[test]
    fn reading_a_whole_collection_fails_with_oom_if_the_reply_exceeds_the_memory_budget() {
        let mut play = TestKeyspace::default();
        for n in 0..300 {
            let text = format!("{n:01000}");
            for write in ["RPUSH l #", "SADD s #", "ZADD z 1 #", "XADD x * f #", "SET # v"] {
                play.run(&write.replace('#', &text));
            }
            play.run(&format!("HSET h {n} {text}"));
        }
        let is_refused = |line: &str, bytes| {
            let words: Vec<_> = line.split(' ').collect();
            match read(&play.keyspace, &ReadBudget::of_memory(bytes), &words) {
                Ok(ReadOutcome::Reply(Reply::Error(error))) => {
                    assert_eq!(error.code, ErrorCode::Oom, "{line}");
                    true
                }
                Ok(ReadOutcome::Reply(_)) => false,
                other => panic!("{line}: {other:?}"),
            }
        };
        let wholes = "LRANGE l 0 -1,SMEMBERS s,SUNION s,SINTER s s,HGETALL h,HVALS h,ZRANGE z 0 -1,\
            ZUNION 2 z s,XRANGE x - +,XREAD STREAMS x 0,KV.CONTENT l,KV.CONTENT s,KV.CONTENT h,\
            KV.CONTENT z,KV.CONTENT x";
        for line in wholes.split(',') {
            assert!(is_refused(line, 100_000) && !is_refused(line, 2_000_000), "{line}");
        }
        // These commands include little of the visited data in their replies.
        for line in ["HKEYS h", "LPOS l none", "SINTERCARD 2 s s", "XRANGE x - + COUNT 50"] {
            assert!(!is_refused(line, 100_000), "{line}");
        }
        for line in ["KEYS *", "SCAN 0 COUNT 1000", "SRANDMEMBER s -1000", "HRANDFIELD h -9000"] {
            assert!(is_refused(line, 100_000) && !is_refused(line, 3_000_000), "{line}");
        }
    }

    #[test]
    fn large_values_are_charged_to_the_read_budget_by_their_size() {
        let mut play = TestKeyspace::default();
        for name in ["a", "b", "c"] {
            play.run(&format!("SET {name} {}", "v".repeat(10 * 2048)));
        }
        let keyspace = &play.keyspace;
        for (records, answers) in [(40, true), (30, false)] {
            let budget = ReadBudget::new(records, 1000);
            assert_eq!(read(keyspace, &budget, &["KEYS", "*"]).is_ok(), answers);
        }
    }
}
