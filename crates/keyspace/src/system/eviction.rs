//! Implements the commands that store the cluster's eviction settings and delete the keys that the
//! leader has selected for eviction (`docs/design/memory.md`).
//!
//! Only the settings and the deletions are replicated. Tracking key usage and selecting keys are
//! local to a node, and the result of applying an entry never depends on them.

use quorate_api::key_events::Class;
use quorate_api::{Args, CommandId as Id, Reply, Spec, command};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::generic;
use crate::layout::system_space;
use crate::store::ElementCleanup;
use crate::store::event::KeyspaceEvent;
use crate::store::usage::KeyHash;
use crate::types::string;

/// Below this memory limit an evicted key leaves no tombstone for [`crate::system::watch`], because
/// the tombstones of one database can take megabytes, and would displace the keys.
const TOMBSTONES_FROM_BYTES: u64 = 64 << 20;

/// EVICTION.SET name value [name value ...].
pub(crate) fn set(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut eviction = on.store.system.eviction.clone();
    eviction.set(args.iter_from(1)).ok_or_else(Reply::syntax)?;
    on.store.put_copy(system_space::eviction_key().as_slice(), eviction.encode().as_bytes())?;
    eviction.fit_usage();
    on.store.system.eviction = eviction;
    Ok(Reply::Ok)
}

/// EVICT revision key [key ...]: deletes the keys that were chosen in the state of `revision`. It
/// skips keys that were written since, and keys that the current policy does not allow to evict.
pub(crate) fn evict(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let seen = number::parse_u64(args.at(1)).ok_or_else(Reply::not_an_integer)?;
    let (policy, mut evicted) = (on.store.system.eviction.settings.policy, 0);
    let buries = on.store.system.memory_limit >= TOMBSTONES_FROM_BYTES;
    for key in args.iter_from(2).filter(|_| policy.evicts()) {
        // The key may have been chosen before a split, or before a change of the cache list.
        if !on.store.system.databases.get().is_cached(on.db, key) {
            continue;
        }
        let place = on.place(key);
        let Some((old, revision)) = on.find_revision(&place)? else { continue };
        if revision > seen || (policy.is_volatile() && old.expire_ms().is_none()) {
            continue;
        }
        on.store.remove(
            &place,
            &old,
            ElementCleanup::Drop,
            if buries { on.revision } else { 0 },
        )?;
        on.notify(&place, KeyspaceEvent(Class::Evicted, "evicted"));
        evicted += 1;
    }
    if evicted > 0 && !buries {
        // Without tombstones, any watched absent key may have been created and evicted meanwhile.
        // Raising the floor aborts those watches.
        on.store.system.housekeeping.change().floor = on.revision;
    }
    on.store.system.eviction.evicted += evicted;
    Ok(Reply::Int(evicted.cast_signed()))
}

/// The write inside KV.USED, if it is a command that RESTORE is translated to, and names the same
/// key.
pub(crate) fn restoring(args: Args<'_>) -> Option<(&'static Spec, Args<'_>)> {
    let inner = args.inner(4);
    let spec = [Id::Set, Id::KvRestore, Id::KvLoad]
        .map(command::spec)
        .into_iter()
        .find(|spec| spec.name.as_bytes() == inner.at(0))?;
    (spec.arity_fits(inner.len()) && inner.at(1) == args.at(1)).then_some((spec, inner))
}

/// KV.USED key seconds frequency command key arg [arg ...]: RESTORE with IDLETIME or FREQ; the
/// other of the two is empty. Neither is part of the state, but they are logged so that every
/// member learns them.
pub(crate) fn restore(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (spec, inner) = restoring(args).ok_or_else(Reply::syntax)?;
    on.name = spec.name;
    let reply = match spec.id {
        Id::Set => string::set::set(on, inner)?,
        id => generic::restore::restore(on, id, inner)?,
    };
    if let Some(usage) = on.store.system.eviction.usage.as_ref().filter(|_| reply == Reply::Ok) {
        let hash = KeyHash::of(on.store.system.databases.get().row(on.db).physical, args.at(1));
        let [seconds, frequency] = [2, 3].map(|at| number::parse_u64(args.at(at)));
        usage.restore(hash, seconds, frequency.and_then(|it| u8::try_from(it).ok()));
    }
    Ok(reply)
}

#[cfg(test)]
mod tests;
