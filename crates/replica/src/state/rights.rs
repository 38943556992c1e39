//! Rechecks a command's permissions and slot ownership; no other module in the replica does. The
//! protocol front-ends check permissions and the router selects the shard, so this module catches
//! commands whose permissions or shard have changed since.

use quorate_api::Error;
use quorate_api::scope::{DataAccess, FullScope, Scope, reaches_keys};
use quorate_api::shards::ShardId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_keyspace::Keyspace;

use crate::encoding::entry::{Command, Part, PartDecoder};
use crate::state::catalog::Catalog;

/// Rejects a request if its user's permissions have changed since they were checked (no user has
/// that ACL version any more), or if the request needs data that this group does not own.
#[inline]
pub(crate) fn check(
    keyspace: &Keyspace,
    catalog: &Catalog,
    parts: &PartDecoder<'_>,
    part: &Part,
) -> Result<(), Error> {
    if !keyspace.users().uphold(parts.conditions().acl_version) {
        return Err(changed());
    }
    check_ownership(catalog, parts, part)
}

/// Performs only the ownership test of [`check`].
#[inline]
pub(crate) fn check_ownership(
    catalog: &Catalog,
    parts: &PartDecoder<'_>,
    part: &Part,
) -> Result<(), Error> {
    match parts.conditions().scope {
        Some(scope) => check_scope(catalog, scope),
        None if catalog.split().is_none() => Ok(()),
        None => check_without_scope(catalog, parts, part),
    }
}

/// Returns whether this replica will certainly reject the encoded request, because a split that it
/// has applied has moved the request's keys to another shard.
///
/// The answer is false for a request with an idempotency key, which may have a stored reply, and
/// for a request to a whole shard, which a replica also rejects while it lags behind the router.
pub(crate) fn has_moved(catalog: &Catalog, encoded: &[u8]) -> bool {
    let mut parts = PartDecoder::bare(encoded, Vec::new());
    let Ok(Some(part @ (Part::Command(_) | Part::Transaction { .. }))) = parts.next() else {
        return false;
    };
    let scope = parts.conditions().scope.map(|full| full.scope);
    !matches!(scope, Some(Scope::Shard { .. } | Scope::Root))
        && check_ownership(catalog, &parts, &part).is_err()
}

/// Checks a request that does not declare the slots that it needs, because its node had no router
/// yet or issued the request itself.
#[inline(never)]
fn check_without_scope(
    catalog: &Catalog,
    parts: &PartDecoder<'_>,
    part: &Part,
) -> Result<(), Error> {
    let uses_keys = |it: &Command| match DataAccess::of(it.db, it.spec, parts.args(it)) {
        Ok(need) => need != DataAccess::One(Scope::Root),
        Err(_) => reaches_keys(it.spec),
    };
    // The entry omits a script's reads, so assume that every script uses keys. The leader assumes
    // the same before it runs the script.
    let may_use_keys = || match part {
        Part::Tried { .. } => true,
        Part::Transaction { watches, .. } if !watches.is_empty() => true,
        _ => part.is_tried() || part.commands().iter().any(uses_keys),
    };
    if catalog.has_given_all_keys() && may_use_keys() { Err(Error::moved()) } else { Ok(()) }
}

/// Checks that this group owns the slots or other data that a request needs. Fails with an `Error`
/// instead of an error reply, because a reply would be cached in the idempotency table.
#[inline(never)]
fn check_scope(catalog: &Catalog, full: FullScope) -> Result<(), Error> {
    let FullScope { scope, namespace, mut version } = full;
    if planted::is(PlantedBug::OldVersionAccepted) {
        version = catalog.ownership().map_or(0, |owner| owner.version);
    }
    let is_owned = match (scope, catalog.ownership()) {
        (Scope::Root, _) => catalog.shard_map().is_some(),
        (_, None) => catalog.has_all_keys(),
        (_, Some(owner)) if namespace != owner.namespace || version < owner.version => false,
        // Require an exact match for a request to a whole shard: a replica that has not applied a
        // split yet still has the new shard's keys, which would be counted twice.
        (Scope::Shard { slots }, Some(owner)) => {
            owner.slots.count() == usize::from(slots) && version == owner.version
        }
        (Scope::Whole, Some(owner)) => owner.slots.is_all(),
        (Scope::Databases, Some(owner)) => owner.shard == ShardId::FIRST,
        (Scope::Slots { first, last }, Some(owner)) => {
            owner.slots.ranges().iter().any(|it| *it.start() <= first && last <= *it.end())
        }
    };
    if is_owned { Ok(()) } else { Err(Error::moved()) }
}

/// The error for a request whose user's permissions have changed.
#[cold]
pub(crate) fn changed() -> Error {
    Error::not_applied(
        "the user's permissions changed while the command was pending; retry the command",
    )
}
