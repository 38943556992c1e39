//! Loads users and roles from their system records.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::{AclVersion, Role, Roles, StoredUser, User, Users};
use quorate_engine::{Engine, EngineError};

use crate::layout::codec::Decoder;
use crate::layout::space::damaged;
use crate::layout::system_space;

/// Reads all users and roles.
pub(crate) fn load(engine: &dyn Engine) -> Result<Arc<Users>, EngineError> {
    let prefix = system_space::users_prefix();
    let (mut users, mut wrong) = (Users::default(), false);
    users.set_roles(load_roles(engine)?);
    engine.visit(prefix.as_slice(), &prefix.end(), &mut |key, value| {
        let name = key.get(prefix.as_slice().len()..).unwrap_or_default();
        match decode(name, &value.to_bytes()) {
            Some(known) => users.put(known),
            None => wrong = true,
        }
        ControlFlow::Continue(())
    })?;
    if wrong { Err(damaged("user")) } else { Ok(Arc::new(users)) }
}

/// The user that `record` stores.
pub(crate) fn decode(name: &[u8], record: &[u8]) -> Option<StoredUser> {
    let mut decoder = Decoder::new(record);
    Some(StoredUser {
        name: Bytes::copy_from_slice(name),
        born: decoder.u64()?,
        acl_version: AclVersion(decoder.u64()?),
        changed: decoder.u64()?,
        user: User::decode(decoder.rest()),
    })
}

/// Reads the roles and their revisions.
pub(crate) fn load_roles(engine: &dyn Engine) -> Result<Roles, EngineError> {
    let mut roles = Roles::default();
    let Some(record) = engine.get(system_space::role_revisions_key().as_slice())? else {
        return Ok(roles);
    };
    let mut decoder = Decoder::new(&record);
    let mut next = || decoder.u64().ok_or_else(|| damaged("revisions of the roles"));
    (roles.changed, roles.narrowed, roles.enabled) = (next()?, next()?, next()?);
    let (prefix, mut is_whole) = (system_space::role_key(b""), true);
    engine.visit(prefix.as_slice(), &prefix.end(), &mut |key, record| {
        let role = Role::decode(&record.to_bytes());
        is_whole &= role.is_some();
        roles.set(key.get(prefix.as_slice().len()..).unwrap_or_default(), role);
        ControlFlow::Continue(())
    })?;
    if is_whole { Ok(roles) } else { Err(damaged("role")) }
}
