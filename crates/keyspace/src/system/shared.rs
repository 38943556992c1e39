//! Copies users, function libraries, and the settings for eviction and keyspace events from the
//! root group to the shards (`docs/design/shards.md`).
//!
//! The shard lists the hashes of its records, the root group computes the difference from its own
//! records, and the shard applies that difference:
//!
//! ```text
//!   shard: SHARED.LIST  ──►  root: SHARED.DIFF list  ──►  shard: SHARED.COPY difference
//!
//! list        copies u64 | { key | xxh3 of the value u64 } ...     keys and values after their
//! difference  copies u64 | revision u64 | is whole u8              lengths, u32
//!             | { key | 0, or 1 and value } ...
//! ```
//!
//! Any node may run these steps at any time. The shard ignores a difference if it has applied
//! another one since it produced the list, or if the difference comes from an older revision of the
//! root group than the previous one.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::DEFAULT_USER;
use quorate_api::{Args, CommandId, KeyEvents, Reply, command};
use quorate_engine::{EngineError, Reader};
use xxhash_rust::xxh3::xxh3_64;

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::codec::{Decoder, put_slice};
use crate::layout::space::{KeyBuf, damaged};
use crate::layout::system_space::{self, RootSyncProgress};
use crate::store::eviction::EvictionState;
use crate::store::{Store, users};
use crate::system::caches;

/// Once a difference has this many bytes, no more users are added. The remaining users follow in
/// the next difference.
const USERS_BYTES_MAX: usize = 1024 * 1024;

/// The key prefixes of the records that shards copy. A shard needs no roles, because roles apply
/// only to versioned keys. However, it needs the revisions of the roles, from which the ACL
/// versions of role holders are derived.
fn prefixes() -> [KeyBuf; 6] {
    [
        system_space::users_prefix(),
        system_space::functions_key(),
        system_space::role_revisions_key(),
        system_space::key_events_key(),
        system_space::eviction_key(),
        system_space::caches_key(),
    ]
}

fn user_name(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(system_space::users_prefix().as_slice())
}

fn visit(reader: &dyn Reader, mut take: impl FnMut(&[u8], &[u8])) -> Result<(), EngineError> {
    prefixes().iter().try_for_each(|prefix| {
        reader.visit(prefix.as_slice(), &prefix.end(), &mut |key, value| {
            take(key, value);
            ControlFlow::Continue(())
        })
    })
}

/// Records that the current command may change a record that shards copy.
pub(crate) fn changing<'a, 'b>(on: &'a mut WriteContext<'b>) -> &'a mut WriteContext<'b> {
    on.store.system.shared_revision = on.revision;
    on
}

/// SHARED.LIST, in a shard.
pub(crate) fn list(on: &ReadContext<'_>) -> CommandResult {
    let mut out = RootSyncProgress::load(on.reader)?.copies.to_be_bytes().to_vec();
    visit(on.reader, |key, value| {
        put_slice(&mut out, key);
        out.extend_from_slice(&xxh3_64(value).to_be_bytes());
    })?;
    Ok(Reply::Bulk(out.into()))
}

fn parse_list(list: &[u8]) -> Option<(u64, BTreeMap<&[u8], u64>)> {
    let (mut list, mut hashes) = (Decoder::new(list), BTreeMap::new());
    let copies = list.u64()?;
    while !list.is_empty() {
        hashes.insert(list.slice()?, list.u64()?);
    }
    Some((copies, hashes))
}

/// SHARED.DIFF list, in the root group.
pub(crate) fn diff(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let (copies, mut theirs) = parse_list(args.at(1)).ok_or_else(Reply::syntax)?;
    let (mut changes, mut is_whole) = (Vec::new(), true);
    visit(on.reader, |key, value| {
        if theirs.remove(key) == Some(xxh3_64(value)) {
            return;
        }
        // Each user is one record. The records of functions depend on each other, and must be
        // copied together.
        if changes.len() >= USERS_BYTES_MAX && user_name(key).is_some() {
            is_whole = false;
            return;
        }
        put_slice(&mut changes, key);
        changes.push(1);
        put_slice(&mut changes, value);
    })?;
    for key in theirs.keys() {
        put_slice(&mut changes, key);
        changes.push(0);
    }
    let head = [copies, on.seen].map(u64::to_be_bytes);
    Ok(Reply::Bulk([head.as_flattened(), &[is_whole.into()], &changes].concat().into()))
}

struct StateDiff<'a> {
    copies: u64,
    revision: u64,
    is_whole: bool,
    changes: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

impl<'a> StateDiff<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (mut bytes, mut changes, prefixes) = (Decoder::new(bytes), Vec::new(), prefixes());
        let (copies, revision, is_whole) = (bytes.u64()?, bytes.u64()?, bytes.u8()? == 1);
        while !bytes.is_empty() {
            let is_shared = |key: &&[u8]| prefixes.iter().any(|it| key.starts_with(it.as_slice()));
            let key = bytes.slice().filter(is_shared)?;
            changes.push((key, if bytes.u8()? == 0 { None } else { Some(bytes.slice()?) }));
        }
        Some(Self { copies, revision, is_whole, changes })
    }
}

/// SHARED.COPY difference, in a shard. Returns the root group's revision up to which the shard has
/// copied every change.
pub(crate) fn copy(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let StateDiff { copies, revision, is_whole, changes } =
        StateDiff::parse(args.at(1)).ok_or_else(Reply::syntax)?;
    // A shard raises its format after the root group. Until then, a member may run a version that
    // rejects the entire difference, and all members must do the same.
    if on.store.format() < command::spec(CommandId::CacheAdd).format
        && changes.iter().any(|(key, _)| *key == system_space::caches_key().as_slice())
    {
        return Ok(Reply::err(
            "this shard's cluster format is too old for the cache list: upgrade and start all of \
             its members",
        ));
    }
    let before = on.store.system.copied;
    if copies != before.copies || revision < before.begun {
        return Ok(Reply::Int(before.whole.cast_signed()));
    }
    let mut concerns_roles = false;
    for (key, value) in changes {
        match value {
            Some(value) => on.store.put(key, Bytes::copy_from_slice(value))?,
            None => on.store.delete(key)?,
        }
        reload(on.store, key, value)?;
        // Without a stored record, `default` may be the guest user that results from enabling etcd
        // authentication.
        concerns_roles |= key == system_space::role_revisions_key().as_slice()
            || user_name(key) == Some(DEFAULT_USER);
    }
    if concerns_roles {
        let roles = users::load_roles(on.store.engine())?;
        Arc::make_mut(&mut on.store.system.users).set_roles(roles);
    }
    let whole = if is_whole { revision } else { before.whole };
    let copied = RootSyncProgress { copies: copies + 1, begun: revision, whole };
    on.store.put_copy(system_space::copied_key().as_slice(), copied.encode().as_flattened())?;
    on.store.system.copied = copied;
    Ok(Reply::Int(whole.cast_signed()))
}

/// Updates the store's decoded copy of the record `key`.
fn reload(store: &mut Store, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
    if let Some(name) = user_name(key) {
        let all = Arc::make_mut(&mut store.system.users);
        match value {
            Some(record) => all.put(users::decode(name, record).ok_or_else(|| damaged("user"))?),
            None => _ = all.remove(name),
        }
    } else if key == system_space::key_events_key().as_slice() {
        let events = KeyEvents::parse(value.unwrap_or_default());
        store.set_key_events(events.ok_or_else(|| damaged("notify-keyspace-events"))?);
    } else if key == system_space::eviction_key().as_slice() {
        let EvictionState { settings, configured, .. } = EvictionState::load(store.engine())?;
        let eviction = &mut store.system.eviction;
        (eviction.settings, eviction.configured) = (settings, configured);
        eviction.fit_usage();
    } else if key == system_space::caches_key().as_slice() {
        caches::reload(store)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
