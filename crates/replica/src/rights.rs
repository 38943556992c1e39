//! The only check of rights and of ownership in the replica. Front-ends check each command, and a
//! router chooses its group; this catches commands for which either no longer holds.

use quorate_api::Error;
use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_keyspace::Keyspace;

use crate::catalog::Catalog;
use crate::entry::Conditions;

/// Refuses a part that was checked under rights which no user has in this state, or that needs
/// data which this group does not own.
#[inline]
pub(crate) fn check(
    keyspace: &Keyspace,
    catalog: &Catalog,
    conditions: Conditions,
) -> Result<(), Error> {
    if !keyspace.users().uphold(conditions.acl_version) {
        return Err(changed());
    }
    conditions.scope.map_or(Ok(()), |scope| check_scope(catalog, scope))
}

/// The refusal is no reply, because the idempotency table would keep that.
#[inline(never)]
fn check_scope(catalog: &Catalog, scope: Scope) -> Result<(), Error> {
    let is_owned = match (scope, catalog.ownership()) {
        (Scope::Root, _) => catalog.shard_map().is_some(),
        (_, None) => false,
        (Scope::Databases, Some(owner)) => owner.shard == ShardId::FIRST,
        (Scope::Slots { first, last }, Some(owner)) => {
            owner.slots.ranges().iter().any(|it| it.contains(&first) && it.contains(&last))
        }
    };
    if is_owned { Ok(()) } else { Err(Error::moved()) }
}

/// The error for a part whose rights have changed.
#[cold]
pub(crate) fn changed() -> Error {
    Error::not_applied("the rights of this user have changed meanwhile; send it again")
}
