//! Enumerates the keys that a search must test: from the postings and the queue, or by a scan.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, Reader};
use quorate_search::{Plan, WORDS_POSITION, WordTerms};

use crate::context::reading::ReadContext;
use crate::layout::record::Record;
use crate::layout::search_index::{Index, Schema};
use crate::layout::search_state::{IndexProgress, OVERSIZED_TERM, term};
use crate::layout::space::{self, KeyBuf};

/// The memory for one list of candidates. A search with more candidates scans instead.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// The memory for the first attempt to read the postings of a query.
const BYTES_MIN: usize = 2 * 1024;
/// The memory of a candidate in addition to its key.
pub(super) const OVERHEAD_BYTES: usize = 48;
/// The memory for each candidate in a list of limited length. Longer keys shorten the list.
const SHORT_CANDIDATE_BYTES: usize = 4 * OVERHEAD_BYTES;
/// A search that counts all documents falls back to a scan if more than this many expired keys
/// await removal.
const EXPIRED_KEYS_MAX: usize = 16 * 1024;
/// A batch of a scan ends at this many records or bytes.
const BATCH_RECORDS: usize = 64;
const BATCH_BYTES: usize = 1024 * 1024;

/// Keys with their records, in key order.
pub(super) type Batch = Vec<(Vec<u8>, Record<'static>)>;

/// Returns the next records under the schema's prefixes from the key `start` on, including expired
/// records and records of other types. The batch is empty only at the end.
pub(super) fn scan_from(
    reader: &dyn Reader,
    physical: u32,
    schema: &Schema,
    start: &[u8],
) -> Result<Batch, EngineError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let is_passed = |prefix: &&Vec<u8>| prefix.as_slice() < start && !start.starts_with(prefix);
    for prefix in schema.prefixes.iter().skip_while(is_passed) {
        let from = space::meta(physical, start.max(prefix));
        reader.visit(
            from.as_slice(),
            &space::meta(physical, prefix).end(),
            &mut |meta, value| {
                bytes += meta.len() + value.len();
                batch.push(space::user_key_of_meta(meta).and_then(|key| {
                    Ok((key.to_vec(), Record::decode(value.lend())?.into_owned()))
                }));
                continue_if(batch.len() < BATCH_RECORDS && bytes < BATCH_BYTES)
            },
        )?;
        if !batch.is_empty() {
            break;
        }
    }
    batch.into_iter().collect()
}

/// Returns the smallest key that is greater than `key`.
pub(super) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(super) fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Returns sorted, distinct keys that include all matches of `plan` among the documents whose
/// postings are up to date. Returns `None` if the postings cannot narrow the search enough.
pub(super) fn of_plan(
    on: &ReadContext<'_>,
    state: &IndexProgress,
    plan: &Plan,
) -> Result<Option<Vec<Vec<u8>>>, EngineError> {
    if *plan == Plan::Scan {
        return Ok(None);
    }
    // No statistics show which operand of an intersection is the most selective. With a growing
    // limit, the work for each operand is proportional to the size of the smallest operand.
    let mut list = CandidateList::new(on, state, BYTES_MIN);
    while !list.add_plan(plan)? {
        if list.bytes_max >= BYTES_MAX {
            return Ok(None);
        }
        list = CandidateList::new(on, state, 4 * list.bytes_max);
    }
    Ok(Some(list.into_distinct()))
}

/// Returns the *unsettled* keys, whose postings are outdated or incomplete: the queued keys and the
/// oversized documents. The keys are sorted and distinct. The result is `None` for too many keys.
pub(super) fn unsettled(
    on: &ReadContext<'_>,
    state: &IndexProgress,
) -> Result<Option<Vec<Vec<u8>>>, EngineError> {
    let mut list = CandidateList::new(on, state, BYTES_MAX);
    let oversized = state.posting_key(OVERSIZED_TERM, b"");
    let fits = list.add_postings(&oversized, &oversized.end())? && list.add_queue()?;
    Ok(fits.then(|| list.into_distinct()))
}

/// Like [`unsettled`], but adds the keys that have expired or have an expired field. Those keys
/// stay in the index until housekeeping removes them.
pub(super) fn unsettled_or_expired(
    on: &ReadContext<'_>,
    Index { schema, state }: &Index,
) -> Result<Option<Vec<Vec<u8>>>, EngineError> {
    let Some(mut keys) = unsettled(on, state)? else { return Ok(None) };
    let mut expired = Vec::new();
    let mut bytes = 0;
    for space in [space::EXPIRY, space::FIELDS] {
        let times = [0, on.expiry_clock().saturating_add(1)];
        let [start, end] = times.map(|ms| space::expiry_from(space, ms));
        on.reader.visit(start.as_slice(), end.as_slice(), &mut |record, _| {
            expired.push(record.to_vec());
            bytes += record.len();
            continue_if(expired.len() <= EXPIRED_KEYS_MAX && bytes <= BYTES_MAX)
        })?;
    }
    if expired.len() > EXPIRED_KEYS_MAX || bytes > BYTES_MAX {
        return Ok(None);
    }
    for record in &expired {
        let (_, physical, key) = space::parts_of_expiry(record)?;
        if physical == on.row().physical && schema.covers(on.db, key) {
            keys.push(key.to_vec());
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(keys))
}

/// Returns the keys at the start of the queue: `count` keys, or fewer if the keys are long.
pub(super) fn first_queued(
    on: &ReadContext<'_>,
    state: &IndexProgress,
    count: usize,
) -> Result<Vec<Vec<u8>>, EngineError> {
    let mut list = CandidateList::new(on, state, count * SHORT_CANDIDATE_BYTES);
    list.add_queue()?;
    list.keys.truncate(count);
    Ok(list.keys)
}

/// Returns up to `count` keys whose words are not indexed because the document is too large.
pub(super) fn first_oversized(
    on: &ReadContext<'_>,
    state: &IndexProgress,
    count: usize,
) -> Result<Vec<Vec<u8>>, EngineError> {
    let mut list = CandidateList::new(on, state, count * SHORT_CANDIDATE_BYTES);
    let texts = WordTerms::oversized().terms.into_iter().map(|it| term(WORDS_POSITION, &it));
    for term in texts.chain([OVERSIZED_TERM.to_vec()]) {
        let start = state.posting_key(&term, b"");
        list.add_postings(&start, &start.end())?;
    }
    list.keys.truncate(count);
    Ok(list.keys)
}

/// Returns the distinct keys whose postings are outdated, or `None` if there are too many.
pub(super) fn queued(
    on: &ReadContext<'_>,
    state: &IndexProgress,
) -> Result<Option<Vec<Vec<u8>>>, EngineError> {
    let mut list = CandidateList::new(on, state, BYTES_MAX);
    Ok(list.add_queue()?.then(|| list.into_distinct()))
}

/// A list of candidates. Each method that adds keys returns false if the keys exceed `bytes_max`.
struct CandidateList<'a> {
    on: &'a ReadContext<'a>,
    state: &'a IndexProgress,
    keys: Vec<Vec<u8>>,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> CandidateList<'a> {
    fn new(on: &'a ReadContext<'a>, state: &'a IndexProgress, bytes_max: usize) -> Self {
        Self { on, state, keys: Vec::new(), bytes: 0, bytes_max }
    }

    fn add_plan(&mut self, plan: &Plan) -> Result<bool, EngineError> {
        match plan {
            Plan::Scan => Ok(false),
            Plan::Terms { field, range } => {
                let start = self.state.posting_key(&term(*field, &range.start), b"");
                let end = self.state.posting_key(&term(*field, &range.end), b"");
                self.add_postings(&start, end.as_slice())
            }
            Plan::Union(operands) => {
                for operand in operands {
                    if !self.add_plan(operand)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Plan::Intersection(operands) => {
                let (count, bytes) = (self.keys.len(), self.bytes);
                for operand in operands {
                    if self.add_plan(operand)? {
                        return Ok(true);
                    }
                    self.keys.truncate(count);
                    self.bytes = bytes;
                }
                Ok(false)
            }
        }
    }

    fn add_postings(&mut self, start: &KeyBuf, end: &[u8]) -> Result<bool, EngineError> {
        self.add_range(start, end, self.state.posting_key(b"", b"").as_slice().len())
    }

    fn add_queue(&mut self) -> Result<bool, EngineError> {
        let start = self.state.queue_key(self.state.generation, &self.state.queue_cursor);
        let end = self.state.queue_key(self.state.generation + 2, b"");
        Ok(!self.state.has_queue || self.add_range(&start, end.as_slice(), end.as_slice().len())?)
    }

    /// Adds the document keys of the index records from `start` to `end`. In each record key, the
    /// document key follows `header_bytes` bytes and, in a posting, the term.
    fn add_range(
        &mut self,
        start: &KeyBuf,
        end: &[u8],
        header_bytes: usize,
    ) -> Result<bool, EngineError> {
        self.on.budgeted.check_interrupt()?;
        self.on.reader.visit(start.as_slice(), end, &mut |record, value| {
            let term_bytes = value.first().copied().map_or(0, usize::from);
            let (_, key) = record.split_at(header_bytes + term_bytes);
            self.keys.push(key.to_vec());
            self.bytes += OVERHEAD_BYTES + key.len();
            continue_if(self.bytes <= self.bytes_max)
        })?;
        Ok(self.bytes <= self.bytes_max)
    }

    fn into_distinct(mut self) -> Vec<Vec<u8>> {
        self.keys.sort_unstable();
        self.keys.dedup();
        self.keys
    }
}
