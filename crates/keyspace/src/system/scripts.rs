//! Stores the source of Lua scripts by SHA1 in the replicated state, so that EVALSHA works on every
//! member, after a leader change and after a restart.
//!
//! Most scripts arrive through EVAL, and some applications embed values in the source of every
//! script, so only a few EVAL scripts are retained. Clients expect scripts from SCRIPT LOAD to
//! persist, so these scripts have a separate, higher limit. If a script has been evicted, the
//! client receives NOSCRIPT and resends the source.
//!
//! Eviction uses a second-chance queue. Scripts are numbered in order of arrival, and the oldest
//! script is evicted first. If that script has been used since it was numbered, it receives a new
//! number instead. A script in active use therefore stays, and its use is logged only once per pass
//! through the queue.
//!
//! ```text
//! [01][21]                            for each origin: records u64, bytes u64, next number u64
//! [01][21][01][sha1, 40 digits]       -> origin u8 (0x80 added: used), number u64, body
//! [01][21][02][origin u8][number u64] -> bytes u64, sha1
//! ```

use bytes::Bytes;
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, FoundValue, Reader};

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::codec::Decoder;
use crate::layout::space::{KeyBuf, damaged};
use crate::layout::system_space;
use crate::store::{Store, first_keys, shares};

/// Digits of a SHA1.
pub const SHA_DIGITS: usize = 40;
/// The largest script that is kept without SCRIPT LOAD.
pub const SEEN_BYTES_MAX: usize = 1024 * 1024;
/// A flag in the origin byte: the script was used since it got its number.
const USED: u8 = 0x80;

/// The command through which a script was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ScriptOrigin {
    /// EVAL.
    Eval = 1,
    /// SCRIPT LOAD.
    Load = 2,
}

impl ScriptOrigin {
    const ALL: [Self; 2] = [Self::Eval, Self::Load];

    /// Returns the origin's keyword in SCRIPT.KEEP.
    #[must_use]
    pub fn word(self) -> &'static [u8] {
        match self {
            Self::Eval => b"eval",
            Self::Load => b"load",
        }
    }

    fn from_word(word: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|origin| origin.word() == word)
    }

    /// Returns the maximum number of scripts with this origin, and their maximum total size.
    fn bounds(self) -> (u64, u64) {
        match self {
            Self::Eval => (500, 16 * 1024 * 1024),
            Self::Load => (16 * 1024, 64 * 1024 * 1024),
        }
    }
}

/// The eviction queue of the scripts of one origin. The scripts are numbered without gaps, and only
/// the oldest is ever removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct EvictionQueue {
    records: u64,
    bytes: u64,
    next: u64,
}

impl EvictionQueue {
    /// True if the queue has no space for `more` scripts with a total size of `bytes`.
    fn overflows(
        &self,
        origin: ScriptOrigin,
        memory_limit: u64,
        (more, bytes): (u64, u64),
    ) -> bool {
        let (records, bytes) = (self.records + more, self.bytes + bytes);
        let (records_max, bytes_max) = origin.bounds();
        let memory = bytes + records * shares::OVERHEAD_BYTES;
        self.records > 0
            && (records > records_max
                || bytes > bytes_max
                || memory > shares::share_of_scripts(memory_limit))
    }
}

fn shelves(reader: &dyn Reader) -> Result<[EvictionQueue; 2], EngineError> {
    let Some(stored) = reader.get(system_space::scripts_key().as_slice())? else {
        return Ok(Default::default());
    };
    let mut decoder = Decoder::new(&stored);
    let mut shelf = || {
        Some(EvictionQueue { records: decoder.u64()?, bytes: decoder.u64()?, next: decoder.u64()? })
    };
    let found = shelf().zip(shelf()).map(|(eval, load)| [eval, load]);
    found.filter(|_| decoder.is_empty()).ok_or_else(|| damaged("scripts"))
}

pub(crate) fn count(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(shelves(reader)?.iter().map(|shelf| shelf.records).sum())
}

fn put_shelves(store: &mut Store, shelves: [EvictionQueue; 2]) -> Result<(), EngineError> {
    let words = shelves.iter().flat_map(|shelf| [shelf.records, shelf.bytes, shelf.next]);
    let bytes: Vec<u8> = words.flat_map(u64::to_be_bytes).collect();
    store.put(system_space::scripts_key().as_slice(), bytes.into())
}

/// A stored script: its position in its origin's queue, and its source.
struct StoredScript {
    origin: u8,
    is_used: bool,
    number: u64,
    body: Bytes,
}

fn kept(reader: &dyn Reader, key: &KeyBuf) -> Result<Option<StoredScript>, EngineError> {
    let Some(stored) = reader.get(key.as_slice())?.map(FoundValue::into_bytes) else {
        return Ok(None);
    };
    let mut decoder = Decoder::new(&stored);
    let head = decoder.u8().zip(decoder.u64());
    let (origin, number) = head.ok_or_else(|| damaged("script"))?;
    let body = stored.slice_ref(decoder.rest());
    Ok(Some(StoredScript { origin: origin & !USED, is_used: origin & USED != 0, number, body }))
}

/// The script `sha`, in upper or lower case.
fn find(reader: &dyn Reader, sha: &[u8]) -> Result<Option<StoredScript>, EngineError> {
    if sha.len() != SHA_DIGITS {
        return Ok(None);
    }
    kept(reader, &system_space::script_key(&sha.to_ascii_lowercase()))
}

/// The text of the script `sha`.
pub(crate) fn body(reader: &dyn Reader, sha: &[u8]) -> Result<Option<Bytes>, EngineError> {
    Ok(find(reader, sha)?.map(|kept| kept.body))
}

/// The text of the script `sha`, and whether its use must still be logged in cluster format
/// `format`.
pub(crate) fn for_use(
    reader: &dyn Reader,
    sha: &[u8],
    format: u64,
) -> Result<Option<(Bytes, bool)>, EngineError> {
    Ok(find(reader, sha)?.map(|kept| (kept.body, !kept.is_used && logs_use(format))))
}

/// Returns the SHA1, the text and the origin of each stored script.
pub(crate) fn all(store: &Store) -> Result<Vec<(Vec<u8>, Bytes, ScriptOrigin)>, EngineError> {
    let prefix = system_space::script_key(b"");
    let mut scripts = Vec::new();
    for key in first_keys(store, prefix.as_slice(), &prefix.end(), usize::MAX)? {
        let (_, sha) = key.split_at(prefix.as_slice().len());
        let script = find(store.engine(), sha)?.ok_or_else(|| damaged("script"))?;
        let origin = ScriptOrigin::ALL.into_iter().find(|origin| *origin as u8 == script.origin);
        scripts.push((sha.to_vec(), script.body, origin.ok_or_else(|| damaged("script"))?));
    }
    Ok(scripts)
}

fn logs_use(format: u64) -> bool {
    format >= quorate_api::command::spec(quorate_api::CommandId::ScriptUsed).format
}

/// `SCRIPT.USED sha`: records that a script is in use.
pub(crate) fn used(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let sha = args.at(1).to_ascii_lowercase();
    if let Some(kept) = find(on.store.engine(), &sha)?.filter(|kept| !kept.is_used) {
        put_script(on.store, &sha, (kept.origin | USED, kept.number), &kept.body)?;
    }
    Ok(Reply::Ok)
}

fn put_script(
    store: &mut Store,
    sha: &[u8],
    (origin, number): (u8, u64),
    body: &[u8],
) -> Result<(), EngineError> {
    let value = [&[origin], &number.to_be_bytes()[..], body].concat();
    store.put(system_space::script_key(sha).as_slice(), value.into())
}

/// Stores a script at the end of the eviction queue `shelf`, with the queue's next number.
fn append(
    store: &mut Store,
    (shelf, origin): (&mut EvictionQueue, ScriptOrigin),
    sha: &[u8],
    body: &[u8],
) -> Result<(), EngineError> {
    let (number, bytes) = (shelf.next, body.len() as u64);
    *shelf = EvictionQueue {
        records: shelf.records + 1,
        bytes: shelf.bytes + bytes,
        next: shelf.next + 1,
    };
    put_script(store, sha, (origin as u8, number), body)?;
    let order = [&bytes.to_be_bytes()[..], sha].concat();
    store.put(system_space::script_order_key(origin as u8, number).as_slice(), order.into())
}

/// Evicts scripts until the queue `shelf` has space for `more`, which is a number of scripts and
/// their total size.
fn make_space(
    store: &mut Store,
    (shelf, origin): (&mut EvictionQueue, ScriptOrigin),
    more: (u64, u64),
) -> Result<(), EngineError> {
    while shelf.overflows(origin, store.system.memory_limit, more) {
        if let Some((sha, kept)) = forget_oldest(store, shelf, origin)?.filter(|it| it.1.is_used) {
            append(store, (shelf, origin), &sha, &kept.body)?;
        }
    }
    Ok(())
}

/// Removes scripts until they are within their shares of the memory.
pub(crate) fn fit(store: &mut Store) -> Result<(), EngineError> {
    let mut shelves = shelves(store.engine())?;
    for origin in ScriptOrigin::ALL {
        make_space(store, (shelf_of(&mut shelves, origin), origin), (0, 0))?;
    }
    put_shelves(store, shelves)
}

/// `SCRIPT.KEEP sha body origin`: stores a script. A script that is already stored is left
/// unchanged, unless the new origin is SCRIPT LOAD.
pub(crate) fn keep(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (sha, body) = (args.at(1), args.at(2));
    let Some(origin) = ScriptOrigin::from_word(args.at(3)).filter(|_| sha.len() == SHA_DIGITS)
    else {
        return Ok(Reply::syntax());
    };
    let key = system_space::script_key(sha);
    let before = kept(on.store.engine(), &key)?;
    if before.is_some_and(|before| before.origin >= origin as u8) {
        return Ok(Reply::bulk(sha));
    }
    let mut shelves = shelves(on.store.engine())?;
    let shelf = shelf_of(&mut shelves, origin);
    // Make space first, or the new script would be evicted first if all others are in use. Older
    // formats append first, and their digest depends on that order.
    if logs_use(on.store.format()) {
        make_space(on.store, (shelf, origin), (1, body.len() as u64))?;
        append(on.store, (shelf, origin), sha, body)?;
    } else {
        append(on.store, (shelf, origin), sha, body)?;
        make_space(on.store, (shelf, origin), (0, 0))?;
    }
    put_shelves(on.store, shelves)?;
    Ok(Reply::bulk(sha))
}

fn shelf_of(shelves: &mut [EvictionQueue; 2], origin: ScriptOrigin) -> &mut EvictionQueue {
    let [eval, load] = shelves;
    match origin {
        ScriptOrigin::Eval => eval,
        ScriptOrigin::Load => load,
    }
}

/// Removes the oldest entry of the queue `shelf`. Returns the SHA1 and the script, if the script
/// was removed too.
fn forget_oldest(
    store: &mut Store,
    shelf: &mut EvictionQueue,
    origin: ScriptOrigin,
) -> Result<Option<(Vec<u8>, StoredScript)>, EngineError> {
    let number = shelf.next - shelf.records;
    let order = system_space::script_order_key(origin as u8, number);
    let stored =
        store.engine().get(order.as_slice())?.ok_or_else(|| damaged("order of scripts"))?;
    let mut decoder = Decoder::new(&stored);
    let bytes = decoder.u64().ok_or_else(|| damaged("order of scripts"))?;
    let sha = decoder.rest().to_vec();
    let key = system_space::script_key(&sha);
    drop(stored);
    shelf.records -= 1;
    shelf.bytes = shelf.bytes.saturating_sub(bytes);
    store.delete(order.as_slice())?;
    // SCRIPT LOAD may have moved the script to the queue of loaded scripts. Then the script must
    // stay.
    let place = (origin as u8, number);
    let kept = kept(store.engine(), &key)?.filter(|kept| (kept.origin, kept.number) == place);
    if kept.is_some() {
        store.delete(key.as_slice())?;
    }
    Ok(kept.map(|kept| (sha, kept)))
}

/// Removes all scripts.
pub(crate) fn flush(on: &mut WriteContext<'_>) -> CommandResult {
    let mut shelves = shelves(on.store.engine())?;
    if shelves.iter().all(|shelf| shelf.records == 0) {
        return Ok(Reply::Ok);
    }
    for origin in ScriptOrigin::ALL {
        let shelf = shelf_of(&mut shelves, origin);
        while shelf.records > 0 {
            forget_oldest(on.store, shelf, origin)?;
        }
    }
    put_shelves(on.store, shelves)?;
    Ok(Reply::Ok)
}

/// `SCRIPT.EXISTS sha ...`: returns whether each of these scripts is stored.
pub(crate) fn exist(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let is_there = |sha| Ok(Reply::Int(i64::from(body(on.reader, sha)?.is_some())));
    Ok(Reply::Array(args.iter_from(1).map(is_there).collect::<Result<_, EngineError>>()?))
}

#[cfg(test)]
mod tests;
