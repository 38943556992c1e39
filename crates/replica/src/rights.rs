//! The only check of rights in the replica. Front-ends check each command; this catches commands
//! whose user has lost rights since that check.

use quorate_api::Error;
use quorate_api::acl::AclVersion;
use quorate_keyspace::Keyspace;

/// Refuses a part that was checked under rights which no user has in this state.
#[inline]
pub(crate) fn check(keyspace: &Keyspace, checked_under: AclVersion) -> Result<(), Error> {
    if keyspace.users().uphold(checked_under) { Ok(()) } else { Err(changed()) }
}

/// The error for such a part.
#[cold]
pub(crate) fn changed() -> Error {
    Error::not_applied("the rights of this user have changed meanwhile; send it again")
}
