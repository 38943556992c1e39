//! Stores Lua function libraries as system records (`docs/design/scripts.md`).
//!
//! The leader runs a library before proposing it, and the log entry lists the functions that the
//! library registered. Members can therefore store, list and remove functions without running Lua.
//! Looking up a function for a call reads only that function's small record.
//!
//! ```text
//! [01][23]                           libraries u64, functions u64, bytes u64
//! [01][23][01][library]              -> bytes u64, listing
//! [01][23][02][library]              -> code
//! [01][23][03][function, lower case] -> sha1 of the code, 40 digits | name | flags | library
//!
//! listing    { name | flags | 0, or 1 and description } ...      each text after its length, u32
//! ```

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::functions::{self, Library, OVERHEAD_BYTES, RestorePolicy};
use quorate_api::glob::Pattern;
use quorate_api::limits::{FUNCTION_NAME_BYTES_MAX, LIBRARIES_BYTES_MAX};
use quorate_api::{Args, CommandId, Reply, command};
use quorate_engine::{EngineError, FoundValue, Reader};

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::codec::{Decoder, put_slice};
use crate::layout::space::{KeyBuf, damaged};
use crate::layout::system_space;
use crate::store::Store;
use crate::system::scripts::{self, SHA_DIGITS};

/// The kinds of records: a library's list of functions, a library's code, and a single function.
const LISTING: u8 = 1;
const CODE: u8 = 2;
const FUNCTION: u8 = 3;

/// The number of arguments of FUNCTION.PUT for one library: name, SHA-1, code and list of
/// functions.
const LIBRARY_ARGS: usize = 4;
/// The memory of a function in the reply of FUNCTION LIST, besides its texts.
const LISTED_BYTES: usize = 16 * size_of::<Reply>();

fn key(kind: u8, name: &[u8]) -> KeyBuf {
    let mut key = system_space::functions_key();
    key.push(&[kind]).push(name);
    key
}

fn function_key(name: &[u8]) -> KeyBuf {
    key(FUNCTION, &name.to_ascii_lowercase())
}

/// True for the key of a record whose value is the code of a library.
#[must_use]
pub fn is_code(record: &[u8]) -> bool {
    record.starts_with(key(CODE, b"").as_slice())
}

/// The number and total size of the stored libraries and functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LibraryStats {
    /// The number of libraries.
    pub libraries: u64,
    /// The number of functions in all libraries.
    pub functions: u64,
    /// The total size that counts towards [`LIBRARIES_BYTES_MAX`].
    pub bytes: u64,
}

pub(crate) fn counts(reader: &dyn Reader) -> Result<LibraryStats, EngineError> {
    let Some(stored) = reader.get(system_space::functions_key().as_slice())? else {
        return Ok(LibraryStats::default());
    };
    let mut words = Decoder::new(&stored);
    let mut decode = || {
        Some(LibraryStats { libraries: words.u64()?, functions: words.u64()?, bytes: words.u64()? })
    };
    decode().ok_or_else(|| damaged("counts of functions"))
}

fn put_counts(store: &mut Store, counts: LibraryStats) -> Result<(), EngineError> {
    let words = [counts.libraries, counts.functions, counts.bytes].map(u64::to_be_bytes);
    store.put_copy(system_space::functions_key().as_slice(), words.as_flattened())
}

/// The metadata that FCALL needs in order to call a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    /// The name as it was registered, in its original case.
    pub name: Bytes,
    /// The function's flags, separated by commas.
    pub flags: Bytes,
    /// The name of the function's library.
    pub library: Bytes,
    /// The SHA-1 of the library's code.
    pub sha: Bytes,
}

pub(crate) fn function(reader: &dyn Reader, name: &[u8]) -> Result<Option<Function>, EngineError> {
    if name.len() > FUNCTION_NAME_BYTES_MAX {
        return Ok(None);
    }
    let Some(stored) = reader.get(function_key(name).as_slice())? else { return Ok(None) };
    let stored = stored.into_bytes();
    let mut decoder = Decoder::new(&stored);
    let mut decode =
        || Some([decoder.take(SHA_DIGITS)?, decoder.slice()?, decoder.slice()?, decoder.slice()?]);
    let parts = decode().ok_or_else(|| damaged("function"))?;
    let [sha, name, flags, library] = parts.map(|part| stored.slice_ref(part));
    Ok(Some(Function { name, flags, library, sha }))
}

pub(crate) fn has_library(reader: &dyn Reader, name: &[u8]) -> Result<bool, EngineError> {
    Ok(reader.get(key(LISTING, name).as_slice())?.is_some())
}

/// The code of a library that exists.
pub(crate) fn code(reader: &dyn Reader, library: &[u8]) -> Result<Bytes, EngineError> {
    let found = reader.get(key(CODE, library).as_slice())?;
    found.map(FoundValue::into_bytes).ok_or_else(|| damaged("library"))
}

/// The names and values of all records of a kind.
fn all(reader: &dyn Reader, kind: u8) -> Result<Vec<(Vec<u8>, Bytes)>, EngineError> {
    let (prefix, mut found) = (key(kind, b""), Vec::new());
    reader.visit(prefix.as_slice(), &prefix.end(), &mut |key, value| {
        let name = key.get(prefix.as_slice().len()..).unwrap_or_default();
        found.push((name.to_vec(), value.to_bytes()));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// The code of each library, in the order of their names.
pub(crate) fn libraries(reader: &dyn Reader) -> Result<Vec<Bytes>, EngineError> {
    Ok(all(reader, CODE)?.into_iter().map(|(_, code)| code).collect())
}

/// An entry in a library's stored list of functions.
struct ListedFunction<'a> {
    name: &'a [u8],
    flags: &'a [u8],
    description: Option<&'a [u8]>,
}

/// Decodes a library's list of functions one function at a time, so that the work for each is
/// counted before the next. A malformed function yields `None`.
fn listed(listing: &[u8]) -> impl Iterator<Item = Option<ListedFunction<'_>>> {
    fn next<'a>(decoder: &mut Decoder<'a>) -> Option<ListedFunction<'a>> {
        let name = decoder.slice().filter(|name| name.len() <= FUNCTION_NAME_BYTES_MAX)?;
        let flags = decoder.slice()?;
        let description = if decoder.u8()? == 0 { None } else { Some(decoder.slice()?) };
        Some(ListedFunction { name, flags, description })
    }
    let mut decoder = Decoder::new(listing);
    std::iter::from_fn(move || (!decoder.is_empty()).then(|| next(&mut decoder)))
}

/// Splits a listing record into the library's size and the list of its functions.
fn split_listing(record: &[u8]) -> Result<(u64, &[u8]), EngineError> {
    let mut decoder = Decoder::new(record);
    decoder.u64().map(|bytes| (bytes, decoder.rest())).ok_or_else(|| damaged("library"))
}

/// The command that stores `libraries`.
#[must_use]
pub fn put_command(policy: RestorePolicy, libraries: &[Library]) -> Vec<Bytes> {
    let mut words = vec![command::spec(CommandId::FunctionPut).name.into(), policy.word().into()];
    for Library { name, sha, code, functions } in libraries {
        let mut listing = Vec::new();
        for function in functions {
            put_slice(&mut listing, &function.name);
            put_slice(&mut listing, &function.flags);
            listing.push(function.description.is_some().into());
            function.description.iter().for_each(|text| put_slice(&mut listing, text));
        }
        words.extend([name.clone(), Bytes::copy_from_slice(sha), code.clone(), listing.into()]);
    }
    words
}

/// A library in FUNCTION.PUT.
struct NewLibrary<'a> {
    name: &'a [u8],
    sha: &'a [u8],
    code: &'a [u8],
    listing: &'a [u8],
}

fn added(args: Args<'_>) -> impl Iterator<Item = NewLibrary<'_>> {
    (2..args.len()).step_by(LIBRARY_ARGS).map(move |at| {
        let [name, sha, code, listing] = [0, 1, 2, 3].map(|nth| args.at(at + nth));
        NewLibrary { name, sha, code, listing }
    })
}

fn exists(library: &[u8]) -> Reply {
    Reply::err(format!("Library {} already exists", library.escape_ascii()))
}

/// Refuses the libraries of `args` unless all of them can be stored. Returns the size of each.
fn check(
    reader: &dyn Reader,
    policy: RestorePolicy,
    args: Args<'_>,
) -> Result<Vec<u64>, EarlyExit> {
    let mut bytes = if policy == RestorePolicy::Flush { 0 } else { counts(reader)?.bytes };
    let mut names = BTreeSet::new();
    for NewLibrary { name, sha, .. } in added(args) {
        if name.len() > FUNCTION_NAME_BYTES_MAX || sha.len() != SHA_DIGITS {
            return Err(Reply::syntax().into());
        }
        let before = reader.get(key(LISTING, name).as_slice())?;
        match (before, policy) {
            _ if !names.insert(name) => return Err(exists(name).into()),
            (Some(_), RestorePolicy::Append) => return Err(exists(name).into()),
            (Some(record), RestorePolicy::Replace) => bytes -= split_listing(&record)?.0,
            _ => {}
        }
    }
    let (mut taken, mut sizes) = (BTreeSet::new(), Vec::new());
    for library in added(args) {
        let mut size = OVERHEAD_BYTES + library.code.len();
        for one in listed(library.listing) {
            let ListedFunction { name, description, .. } = one.ok_or_else(Reply::syntax)?;
            let stays =
                |old: Function| policy != RestorePolicy::Flush && !names.contains(&*old.library);
            if function(reader, name)?.is_some_and(stays)
                || !taken.insert(name.to_ascii_lowercase())
            {
                let text = format!("Function {} already exists", name.escape_ascii());
                return Err(Reply::err(text).into());
            }
            size += OVERHEAD_BYTES + name.len() + description.map_or(0, <[u8]>::len);
        }
        sizes.push(size as u64);
    }
    if bytes + sizes.iter().sum::<u64>() > LIBRARIES_BYTES_MAX as u64 {
        return Err(Reply::err(functions::too_large()).into());
    }
    Ok(sizes)
}

/// `FUNCTION.PUT policy [name sha1 code listing] ...`: stores all these libraries, or none.
pub(crate) fn put(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is_whole = (args.len() - 2).is_multiple_of(LIBRARY_ARGS);
    let policy =
        RestorePolicy::from_word(args.at(1)).filter(|_| is_whole).ok_or_else(Reply::syntax)?;
    let sizes = check(on.store.engine(), policy, args)?;
    if policy == RestorePolicy::Flush {
        flush(on)?;
    }
    let mut counts = counts(on.store.engine())?;
    // Remove all old versions first, because a function may move from one of these libraries to
    // another.
    for library in added(args) {
        remove(on.store, library.name, &mut counts)?;
    }
    for (NewLibrary { name, sha, code, listing }, bytes) in added(args).zip(sizes) {
        for function in listed(listing).flatten() {
            let mut record = sha.to_vec();
            for text in [function.name, function.flags, name] {
                put_slice(&mut record, text);
            }
            on.store.put_copy(function_key(function.name).as_slice(), &record)?;
            counts.functions += 1;
        }
        let record = [&bytes.to_be_bytes()[..], listing].concat();
        on.store.put(key(LISTING, name).as_slice(), record.into())?;
        on.store.put(key(CODE, name).as_slice(), Bytes::copy_from_slice(code))?;
        (counts.libraries, counts.bytes) = (counts.libraries + 1, counts.bytes + bytes);
    }
    put_counts(on.store, counts)?;
    Ok(Reply::Ok)
}

/// Removes a library with its functions; false if there is none.
fn remove(
    store: &mut Store,
    library: &[u8],
    counts: &mut LibraryStats,
) -> Result<bool, EngineError> {
    let listing_key = key(LISTING, library);
    let Some(record) = store.engine().get(listing_key.as_slice())?.map(FoundValue::into_bytes)
    else {
        return Ok(false);
    };
    let (bytes, listing) = split_listing(&record)?;
    for function in listed(listing) {
        let function = function.ok_or_else(|| damaged("library"))?;
        store.delete(function_key(function.name).as_slice())?;
        counts.functions -= 1;
    }
    store.delete(listing_key.as_slice())?;
    store.delete(key(CODE, library).as_slice())?;
    (counts.libraries, counts.bytes) = (counts.libraries - 1, counts.bytes - bytes);
    Ok(true)
}

/// `FUNCTION.DELETE library`: removes the library.
pub(crate) fn delete(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (library, mut counts) = (args.at(1), counts(on.store.engine())?);
    if library.len() > FUNCTION_NAME_BYTES_MAX || !remove(on.store, library, &mut counts)? {
        return Ok(Reply::err(functions::NOT_FOUND));
    }
    put_counts(on.store, counts)?;
    Ok(Reply::Ok)
}

/// Removes all libraries.
pub(crate) fn flush(on: &mut WriteContext<'_>) -> CommandResult {
    let mut counts = counts(on.store.engine())?;
    if counts.libraries > 0 {
        for (library, _) in all(on.store.engine(), LISTING)? {
            remove(on.store, &library, &mut counts)?;
        }
        put_counts(on.store, counts)?;
    }
    Ok(Reply::Ok)
}

fn field(name: &'static str, value: Reply) -> (Reply, Reply) {
    (Reply::Bulk(name.into()), value)
}

/// `FUNCTION.LIST pattern [WITHCODE]`: builds the reply of FUNCTION LIST. Names are matched
/// case-insensitively.
pub(crate) fn list(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let pattern = args.at(1).to_ascii_lowercase();
    let (pattern, mut libraries) = (Pattern::new(&pattern), Vec::new());
    for (name, record) in all(on.reader, LISTING)? {
        if !on.matches(&pattern, &name.to_ascii_lowercase())? {
            continue;
        }
        let describe = |function: Option<ListedFunction<'_>>| {
            let ListedFunction { name, flags, description } =
                function.ok_or_else(|| damaged("library"))?;
            on.budgeted.spend_bytes(1, 0)?;
            on.budgeted.keep(LISTED_BYTES)?;
            let flags = flags.split(|byte| *byte == b',').filter(|flag| !flag.is_empty());
            let flags = flags.map(|flag| Reply::Simple(flag.escape_ascii().to_string().into()));
            Ok(Reply::Map(vec![
                field("name", Reply::Bulk(record.slice_ref(name))),
                field(
                    "description",
                    Reply::bulk_or_nil(description.map(|it| record.slice_ref(it))),
                ),
                field("flags", Reply::Set(flags.collect())),
            ]))
        };
        let functions: Result<_, EngineError> =
            listed(split_listing(&record)?.1).map(describe).collect();
        let mut fields = vec![
            field("library_name", Reply::bulk(&name)),
            field("engine", Reply::Bulk("LUA".into())),
            field("functions", Reply::Array(functions?)),
        ];
        if args.len() > 2 {
            let code = code(on.reader, &name)?;
            on.budgeted.keep(code.len())?;
            fields.push(field("library_code", Reply::Bulk(code)));
        }
        libraries.push(Reply::Map(fields));
    }
    Ok(Reply::Array(libraries))
}

/// FUNCTION.DUMP: returns the code of each library.
pub(crate) fn dump(on: &ReadContext<'_>) -> CommandResult {
    let libraries = libraries(on.reader)?;
    on.budgeted.keep(libraries.iter().map(Bytes::len).sum())?;
    Ok(Reply::Array(libraries.into_iter().map(Reply::Bulk).collect()))
}

/// The numbers of libraries and of functions, as FUNCTION STATS names them.
pub(crate) fn stats(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let LibraryStats { libraries, functions, .. } = counts(on.reader)?;
    let mut counts = vec![("libraries_count", libraries), ("functions_count", functions)];
    if args.at(1) == b"SCRIPTS" {
        counts.push(("scripts_count", scripts::count(on.reader)?));
    }
    let shown = |(name, count): (_, u64)| field(name, Reply::Int(count.cast_signed()));
    Ok(Reply::Map(counts.into_iter().map(shown).collect()))
}

#[cfg(test)]
mod tests;
