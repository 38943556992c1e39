//! Provides the context of a read command, through which the handler sees one consistent state at a
//! fixed time.

use std::cell::Cell;
use std::ops::{ControlFlow, Range};

use quorate_api::encoded::ReplyShape;
use quorate_api::glob::Pattern;
use quorate_api::{Args, Kind, Reply};
use quorate_engine::{EngineError, Reader};
use xxhash_rust::xxh3::xxh3_64;

use crate::context::budget::BudgetedReader;
use crate::context::counts::CountCache;
use crate::context::expiry::{CommandTime, TimeBase};
use crate::context::stop::{CommandResult, EarlyExit, settle};
use crate::layout::copies::ReplyArena;
use crate::layout::database::{Database, Databases};
use crate::layout::list_reply::{ListFormat, ListReplyBuilder};
use crate::layout::record::Record;
use crate::layout::{space, system_space};
use crate::store::hint;
use crate::store::usage::AccessTable;

/// The context of a read command.
pub(crate) struct ReadContext<'a> {
    /// Reads the stored records.
    pub(crate) reader: &'a dyn Reader,
    /// The same reader as `reader`, with access to its budget.
    pub(crate) budgeted: &'a BudgetedReader<'a>,
    /// Copies of small values for the reply.
    pub(crate) copies: &'a ReplyArena,
    /// Whether a reply with many elements may be returned already encoded.
    pub(crate) list_form: ListFormat,
    /// The logical databases.
    pub(crate) databases: &'a Databases,
    /// The database the command runs in.
    pub(crate) db: u8,
    /// The last timestamp that was applied. Keys that had expired by then are permanently gone.
    pub(crate) timestamp_ms: u64,
    /// The time of the read, not before `timestamp_ms`.
    pub(crate) now_ms: u64,
    /// The revision of the state that is read.
    pub(crate) seen: u64,
    /// The random seed, see [`ReadContext::random`].
    pub(crate) chance: [u64; 2],
    /// The command's name, for error texts.
    pub(crate) name: &'static str,
    /// True if the read is part of a log entry, so that every replica must produce the same reply,
    /// whatever its version.
    pub(crate) is_replicated: bool,
    /// This node's key usage table (LRU or LFU data), if the node keeps one and the reply may
    /// depend on it.
    pub(crate) usage: Option<&'a AccessTable>,
    /// This node's cache of range counts and HyperLogLog estimates; `None` within an entry.
    pub(crate) counts: Option<&'a CountCache>,
    /// The hits, misses and expiries that this read has encountered so far.
    pub(crate) met: ReadStats,
}

/// The hits, misses and expiries that a read has encountered.
#[derive(Debug, Default)]
pub(crate) struct ReadStats {
    /// How many keys existed.
    pub(crate) hits: Cell<u64>,
    /// How many keys did not exist.
    pub(crate) misses: Cell<u64>,
    /// The latest expiry that the read has encountered between the applied timestamp and the time
    /// of the read; 0 if there was none.
    pub(crate) crossed_ms: Cell<u64>,
}

impl<'a> ReadContext<'a> {
    /// Returns the command's random number, which is the same in every call.
    pub(crate) fn random(&self) -> u64 {
        let mut bytes = [0; 16];
        for (target, word) in bytes.as_chunks_mut().0.iter_mut().zip(self.chance) {
            *target = word.to_le_bytes();
        }
        xxh3_64(&bytes)
    }

    /// Starts a reply with many elements.
    pub(crate) fn list_reply(&self, shape: ReplyShape) -> ListReplyBuilder<'a> {
        ListReplyBuilder::new(self.copies, self.list_form, shape)
    }

    /// True when `name` matches `pattern`. The work counts towards the read's budget.
    pub(crate) fn matches(&self, pattern: &Pattern<'_>, name: &[u8]) -> Result<bool, EngineError> {
        self.budgeted.spend_steps(pattern.cost(name))?;
        Ok(pattern.matches(name))
    }

    /// Converts the handler's outcome, including an early return, into the command's reply.
    pub(crate) fn settle(&self, outcome: CommandResult) -> Result<Reply, EngineError> {
        self.budgeted.refusal().map_or_else(|| settle(outcome), Ok)
    }

    /// True if the read may use behaviour that cluster format `format` introduced. Within an entry
    /// all versions must return the same reply, because the reply to a request with an idempotency
    /// key is stored in the state.
    pub(crate) fn may_answer_as_in(&self, format: u64) -> Result<bool, EngineError> {
        Ok(!self.is_replicated || system_space::cluster_format(self.reader)? >= format)
    }

    /// Returns the metadata of the database that is being read.
    pub(crate) fn row(&self) -> &Database {
        self.databases.row(self.db)
    }

    /// Returns false for a foreign key, which belongs to another Raft group after a split. Only
    /// commands that enumerate keys need this check.
    #[inline]
    pub(crate) fn owns(&self, key: &[u8]) -> bool {
        !self.databases.is_foreign(self.db, key)
    }

    /// Visits the slot index at `positions`, without foreign keys. `visitor` gets the length of
    /// each record's key, the position and the user's key.
    pub(crate) fn visit_slots(
        &self,
        positions: Range<u64>,
        mut visitor: impl FnMut(usize, u64, &[u8]) -> Result<ControlFlow<()>, EngineError>,
    ) -> Result<(), EngineError> {
        self.visit_slots_unfiltered(positions, |bytes, position, key| {
            if self.owns(key) {
                visitor(bytes, position, key)
            } else {
                Ok(ControlFlow::Continue(()))
            }
        })
    }

    /// Like [`ReadContext::visit_slots`], but skips only foreign slots. `visitor` also gets the
    /// keys of other namespaces, and can therefore limit how many of them are read.
    pub(crate) fn visit_slots_unfiltered(
        &self,
        positions: Range<u64>,
        mut visitor: impl FnMut(usize, u64, &[u8]) -> Result<ControlFlow<()>, EngineError>,
    ) -> Result<(), EngineError> {
        let (physical, mut flow) = (self.row().physical, Ok(ControlFlow::Continue(())));
        for own in self.databases.own_positions(self.db, positions) {
            let [from, to] = [own.start, own.end].map(|it| space::slot(physical, it, b""));
            self.reader.visit(from.as_slice(), to.as_slice(), &mut |index, _| {
                let parts = space::parts_of_slot(index);
                flow = parts.and_then(|(position, key)| visitor(index.len(), position, key));
                *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
            })?;
            if !matches!(flow, Ok(ControlFlow::Continue(()))) {
                break;
            }
        }
        flow.map(drop)
    }

    /// Call this at the `nth` key of `args`. Every few keys, it hints to the engine which keys come
    /// next.
    pub(crate) fn expect(&self, nth: usize, args: Args<'_>) {
        if hint::is_worth_it(nth, args) {
            let physical = self.row().physical;
            let keys = args.iter_from(1 + nth);
            hint::give(self.reader, keys.map(|key| space::meta(physical, key)));
        }
    }

    /// The record of `key`, unless it has expired; counted as a hit or a miss.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Option<Record<'a>>, EngineError> {
        let found = self.peek(key)?;
        let count = if found.is_some() { &self.met.hits } else { &self.met.misses };
        count.set(count.get() + 1);
        Ok(found)
    }

    /// Like [`ReadContext::find`], but counts neither a hit nor a miss.
    pub(crate) fn peek(&self, key: &[u8]) -> Result<Option<Record<'a>>, EngineError> {
        let meta = space::meta(self.row().physical, key);
        let record = self.reader.get(meta.as_slice())?.map(Record::decode).transpose()?;
        Ok(record.filter(|record| self.visible(record)))
    }

    /// The record of `key` if it is a string; the WRONGTYPE error if it is something else.
    pub(crate) fn find_string(&self, key: &[u8]) -> Result<Option<Record<'a>>, EarlyExit> {
        self.find_kind(key, Kind::String)
    }

    /// The record of `key` if it is of this type; the WRONGTYPE error if it is of another one.
    pub(crate) fn find_kind(
        &self,
        key: &[u8],
        kind: Kind,
    ) -> Result<Option<Record<'a>>, EarlyExit> {
        match self.find(key)? {
            Some(record) if record.kind() != kind => Err(crate::context::stop::wrong_type()),
            found => Ok(found),
        }
    }

    /// False when `record` has expired. If it has expired only since the last applied timestamp,
    /// this is noted in [`ReadStats::crossed_ms`], and the reply must not be used.
    pub(crate) fn visible(&self, record: &Record<'_>) -> bool {
        record.expire_ms().is_none_or(|expire_ms| !self.has_passed(expire_ms))
    }

    /// Returns true if `expire_ms` has passed. Records a recent expiry as [`ReadContext::visible`]
    /// does.
    pub(crate) fn has_passed(&self, expire_ms: u64) -> bool {
        let has_passed = expire_ms <= self.expiry_clock();
        if has_passed && expire_ms > self.timestamp_ms {
            self.met.crossed_ms.set(self.met.crossed_ms.get().max(expire_ms));
        }
        has_passed
    }

    pub(crate) fn now(&self) -> CommandTime {
        CommandTime { log_ms: self.now_ms, offset: self.databases.clock_offset }
    }

    /// Returns the milliseconds from `origin` to a deadline of the key with `revision`, on the wall
    /// clock.
    pub(crate) fn report(&self, deadline_ms: u64, revision: u64, origin: TimeBase) -> i64 {
        let now = self.now();
        let ms = match origin {
            TimeBase::Timestamp => now.offset.to_wall(deadline_ms).saturating_sub(now.wall_ms()),
            TimeBase::Epoch => self.databases.offset_of(revision).to_wall(deadline_ms),
        };
        i64::try_from(ms).unwrap_or(i64::MAX)
    }

    /// The time with which deadlines are compared: [`ReadContext::now_ms`], unless an import has
    /// suspended expiry.
    #[inline]
    pub(crate) fn expiry_clock(&self) -> u64 {
        self.databases.expiry_clock(self.now_ms)
    }
}
