//! Stores etcd's roles, and whether etcd authentication is enabled, as system records
//! (`docs/design/etcd.md`).
//!
//! ```text
//! [01][24]       -> changed u64, narrowed u64, enabled u64
//! [01][25][name] -> permissions
//! ```

use std::sync::Arc;

use quorate_api::acl::{ROOT, Role, Roles};
use quorate_api::limits::{ROLES_BYTES_MAX, USER_NAME_BYTES_MAX};
use quorate_api::{Args, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::system_space;

/// ACL.ROLES. The reply is nil if the roles have changed since the change was prepared.
pub(crate) fn change(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(seen) = number::parse_u64(args.at(1)) else { return Ok(Reply::not_an_integer()) };
    let users = &on.store.system.users;
    if users.roles().changed != seen {
        return Ok(Reply::Nil);
    }
    let mut roles = Roles::clone(users.roles());
    match args.at(2) {
        b"PUT" => {
            let role = Some(args.at(4)).filter(|record| record.len() <= 2 * ROLES_BYTES_MAX);
            let role = role.and_then(Role::decode).ok_or_else(Reply::syntax)?;
            put(on, &mut roles, args.at(3), Some(role))?;
        }
        b"DELETE" => put(on, &mut roles, args.at(3), None)?,
        // Without a root user, nobody might be able to disable authentication again.
        b"ENABLE" if !users.get(ROOT).is_some_and(|known| known.user.is_root()) => {
            return Ok(Reply::Nil);
        }
        b"ENABLE" => roles.enabled = on.revision,
        b"DISABLE" => roles.enabled = 0,
        _ => return Ok(Reply::syntax()),
    }
    roles.changed = on.revision;
    let record = [roles.changed, roles.narrowed, roles.enabled].map(u64::to_be_bytes);
    on.store.put_copy(system_space::role_revisions_key().as_slice(), record.as_flattened())?;
    Arc::make_mut(&mut on.store.system.users).set_roles(roles);
    Ok(Reply::Ok)
}

fn put(
    on: &mut WriteContext<'_>,
    roles: &mut Roles,
    name: &[u8],
    role: Option<Role>,
) -> Result<(), EarlyExit> {
    let none = Role::default();
    if roles.get(name).is_some_and(|before| !role.as_ref().unwrap_or(&none).covers(before)) {
        roles.narrowed = on.revision;
    }
    let record = role.as_ref().map(Role::encode);
    roles.set(name, role);
    if name.len() > USER_NAME_BYTES_MAX || roles.bytes() > ROLES_BYTES_MAX {
        return Err(Reply::err(format!(
            "a role's name has at most {USER_NAME_BYTES_MAX} bytes, and all roles together \
             {ROLES_BYTES_MAX}: delete some, or grant prefixes in place of single keys"
        ))
        .into());
    }
    let key = system_space::role_key(name);
    Ok(match record {
        Some(record) => on.store.put(key.as_slice(), record.into()),
        None => on.store.delete(key.as_slice()),
    }?)
}
